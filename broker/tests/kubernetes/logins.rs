//! Tokens of ServiceAccounts, as a real API server issues them and checks them, and while it is away.

use k8s_openapi::api::{
    authentication::v1::{TokenRequest, TokenRequestSpec},
    core::v1::ServiceAccount,
};
use kube::{
    Api,
    api::{DeleteParams, PostParams},
};
use milena_broker::login::Tokens;
use milena_crds::listeners::ServedListener;
use milena_test_support::{control_plane, control_plane::ControlPlane};
use serde_json::json;
use tempfile::TempDir;

use crate::scene::wait_for;

const ORDERS: &str = "system:serviceaccount:default:orders";

/// A listener for ServiceAccounts; none: the usual audience.
fn listener(audience: Option<&str>) -> ServedListener {
    let authentication = json!({"type": "serviceaccount", "audience": audience});
    serde_json::from_value(json!({"name": "test", "port": 9, "authentication": authentication})).unwrap()
}

/// A token as the kubelet puts it into a pod.
pub async fn token(plane: &ControlPlane, audience: &str) -> String {
    let accounts: Api<ServiceAccount> = Api::namespaced(plane.client.clone(), "default");
    let spec = TokenRequestSpec { audiences: vec![audience.to_owned()], ..TokenRequestSpec::default() };
    let request = TokenRequest { spec, ..TokenRequest::default() };
    let answer = accounts.create_token_request("orders", &PostParams::default(), &request).await.unwrap();
    answer.status.unwrap().token
}

pub async fn make_account(plane: &ControlPlane) {
    let accounts: Api<ServiceAccount> = Api::namespaced(plane.client.clone(), "default");
    let account = serde_json::from_value(json!({"metadata": {"name": "orders"}})).unwrap();
    // The API server makes the namespace in its first moments.
    wait_for("there is a ServiceAccount", async || accounts.create(&PostParams::default(), &account).await)
        .await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn an_application_is_its_service_account() {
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

    // Tokens for others, the one for the API server among them, open nothing here; nor does one that was changed.
    let for_others = token(&plane, "other").await;
    assert!(tokens.check(&usual, &for_others).await.unwrap_err().to_string().contains("wrong audience"));
    assert!(tokens.check(&listener(Some("other")), &for_others).await.is_ok());
    let (signed, _) = first.rsplit_once('.').unwrap();
    let (_, signature) = for_others.rsplit_once('.').unwrap();
    let changed = format!("{signed}.{signature}");
    let before = reviews(&plane).await;
    let refused = tokens.check(&usual, &changed).await.unwrap_err();
    assert!(refused.to_string().contains("invalid signature"), "{refused}");
    assert_eq!(reviews(&plane).await, before, "a forged token costs the API server nothing");

    // A ServiceAccount that is gone is nobody, for a broker that has not seen it before.
    let accounts: Api<ServiceAccount> = Api::namespaced(plane.client.clone(), "default");
    accounts.delete("orders", &DeleteParams::default()).await.unwrap();
    // The API server itself remembers for some seconds.
    wait_for("its token is refused", async || match checks().check(&usual, &first).await {
        Ok(proven) => Err(proven),
        Err(refused) => Ok(refused),
    })
    .await;
    make_account(&plane).await;

    // What a broker knows already, and what it has not seen yet; one that has been started meanwhile, too.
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

/// How often the API server was asked whose a token is.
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
