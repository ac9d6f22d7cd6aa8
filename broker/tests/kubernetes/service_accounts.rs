//! ServiceAccount token authentication against a real API server, including during an outage.

use k8s_openapi::api::{
    authentication::v1::{TokenRequest, TokenRequestSpec},
    core::v1::ServiceAccount,
};
use kube::{
    Api,
    api::{DeleteParams, PostParams},
};
use milena_broker::authentication::Tokens;
use milena_crds::listeners::ServedListener;
use milena_test_support::{control_plane, control_plane::ControlPlane};
use serde_json::json;
use tempfile::TempDir;

use crate::scene::wait_for;

const ORDERS: &str = "system:serviceaccount:default:orders";

/// Returns a ServiceAccount listener. `None` selects the default audience.
fn listener(audience: Option<&str>) -> ServedListener {
    let authentication = json!({"type": "serviceaccount", "audience": audience});
    serde_json::from_value(json!({"name": "test", "port": 9, "authentication": authentication})).unwrap()
}

/// Requests a token like the one that the kubelet projects into a pod.
pub(crate) async fn token(plane: &ControlPlane, audience: &str) -> String {
    let accounts: Api<ServiceAccount> = Api::namespaced(plane.client.clone(), "default");
    let spec = TokenRequestSpec { audiences: vec![audience.to_owned()], ..TokenRequestSpec::default() };
    let request = TokenRequest { spec, ..TokenRequest::default() };
    let response = accounts.create_token_request("orders", &PostParams::default(), &request).await.unwrap();
    response.status.unwrap().token
}

pub(crate) async fn make_account(plane: &ControlPlane) {
    let accounts: Api<ServiceAccount> = Api::namespaced(plane.client.clone(), "default");
    let account = serde_json::from_value(json!({"metadata": {"name": "orders"}})).unwrap();
    // The API server creates the namespace shortly after it starts.
    wait_for("there is a ServiceAccount", async || accounts.create(&PostParams::default(), &account).await)
        .await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn service_account_token_authenticates_a_client() {
    let Some(assets) = control_plane::assets() else { return };
    let (mut plane, folder) = (ControlPlane::start(&assets).await, TempDir::new().unwrap());
    make_account(&plane).await;
    let client = plane.client.clone();
    let checks = || {
        let tokens = Tokens::default();
        tokens.ask(client.clone().into(), folder.path());
        tokens
    };
    let (tokens, usual) = (checks(), listener(None));
    let first = token(&plane, "milena").await;
    let proven = tokens.check(&usual, &first).await.unwrap();
    assert_eq!(proven.principal.name(), ORDERS);
    let groups = ["system:serviceaccounts", "system:serviceaccounts:default", "system:authenticated"];
    assert_eq!(proven.principal.groups(), groups);
    assert!((3000..=3600).contains(&proven.lifetime.unwrap().as_secs()), "{proven:?}");

    // Tokens for other audiences, including the API server's, are rejected, and so are modified tokens.
    let for_others = token(&plane, "other").await;
    assert!(tokens.check(&usual, &for_others).await.unwrap_err().to_string().contains("wrong audience"));
    assert!(tokens.check(&listener(Some("other")), &for_others).await.is_ok());
    let (signed, _) = first.rsplit_once('.').unwrap();
    let (_, signature) = for_others.rsplit_once('.').unwrap();
    let changed = format!("{signed}.{signature}");
    let before = reviews(&plane).await;
    let refused = tokens.check(&usual, &changed).await.unwrap_err();
    assert!(refused.to_string().contains("invalid signature"), "{refused}");
    assert_eq!(reviews(&plane).await, before, "a forged token must not cause a TokenReview");

    // A broker with an empty cache rejects the token of a deleted ServiceAccount.
    let accounts: Api<ServiceAccount> = Api::namespaced(plane.client.clone(), "default");
    accounts.delete("orders", &DeleteParams::default()).await.unwrap();
    // The API server caches token reviews for a few seconds.
    wait_for("its token is refused", async || match checks().check(&usual, &first).await {
        Ok(proven) => Err(proven),
        Err(refused) => Ok(refused),
    })
    .await;
    make_account(&plane).await;

    // While the API server is down, both cached and previously unseen tokens are accepted, even by a broker
    // that has just restarted.
    let second = token(&plane, "milena").await;
    wait_for("the API server's keys are kept", async || {
        let kept = std::fs::read_dir(folder.path()).unwrap().count();
        (kept > 0).then_some(()).ok_or(kept)
    })
    .await;
    let restarted = checks();
    plane.stop_api_server();
    for tokens in [&tokens, &restarted] {
        for token in [&first, &second] {
            let proven = tokens.check(&usual, token).await.unwrap();
            assert_eq!(
                (proven.principal.name(), proven.principal.groups()),
                (ORDERS, &groups.map(str::to_owned)[..])
            );
        }
        assert!(tokens.check(&usual, &changed).await.is_err());
    }
}

/// Returns the number of TokenReviews that the API server has served.
async fn reviews(plane: &ControlPlane) -> u64 {
    let request = hyper::Request::get("/metrics").body(Vec::new()).unwrap();
    let metrics = plane.client.request_text(request).await.unwrap();
    let of_reviews =
        |line: &&str| line.starts_with("apiserver_request_total{") && line.contains("\"tokenreviews\"");
    metrics
        .lines()
        .filter(of_reviews)
        .map(|line| line.rsplit(' ').next().unwrap().parse::<u64>().unwrap())
        .sum()
}
