//! The schema registry in Kubernetes: the operator registers schemas, and RBAC authorizes ServiceAccounts.

use std::{
    io::{Read as _, Write as _},
    net::TcpStream,
};

use k8s_openapi::api::{
    core::v1::Secret,
    rbac::v1::{Role, RoleBinding},
};
use kube::{
    ResourceExt as _,
    api::{Patch, PatchParams, PostParams},
};
use milena_cluster_protocol::schemas::{Request, Response};
use milena_crds::{KafkaCluster, KafkaTopic, listeners::LISTENERS_KEY, names};
use milena_test_support::{control_plane, wire::free_ports};
use serde_json::{Value, from_value, json};

use crate::{
    scene::{Scene, wait_for},
    service_accounts::{make_account, token},
};

/// Returns the response's status and JSON body. The body is null if the registry does not respond yet.
fn send_request(port: u16, token: &str, line: &str, body: &str) -> (u16, Value) {
    let exchange = || {
        let mut stream = TcpStream::connect(("127.0.0.1", port)).ok()?;
        let length = body.len();
        write!(
            stream,
            "{line} HTTP/1.0\r\nAuthorization: Bearer {token}\r\nContent-Length: {length}\r\n\r\n{body}"
        )
        .ok()?;
        let mut response = String::new();
        stream.read_to_string(&mut response).ok()?;
        let (head, body) = response.split_once("\r\n\r\n")?;
        Some((head.split(' ').nth(1)?.parse().ok()?, serde_json::from_str(body).ok()?))
    };
    exchange().unwrap_or_default()
}

impl Scene {
    /// Adds a ServiceAccount listener and allows the account `orders` to write to the topic `orders`.
    async fn let_orders_write(&self, port: u16) {
        make_account(&self.plane).await;
        let params = PostParams::default();
        let rule = json!({
            "apiGroups": ["kafka.milena.dev"], "resources": ["topics"], "verbs": ["write"], "resourceNames": ["orders"],
        });
        let role = json!({"metadata": {"name": "orders"}, "rules": [rule]});
        self.api::<Role>().create(&params, &from_value(role).unwrap()).await.unwrap();
        let binding = json!({
            "metadata": {"name": "orders"},
            "roleRef": {"apiGroup": "rbac.authorization.k8s.io", "kind": "Role", "name": "orders"},
            "subjects": [{"kind": "ServiceAccount", "name": "orders", "namespace": "default"}],
        });
        self.api::<RoleBinding>().create(&params, &from_value(binding).unwrap()).await.unwrap();
        let way = json!({"type": "serviceaccount", "allowPlainText": true});
        let listener = json!({"name": "apps", "port": port, "authentication": way});
        let secret = json!({
            "metadata": {"name": names::listeners_secret("demo")},
            "stringData": {LISTENERS_KEY: json!({"listeners": [listener]}).to_string()},
        });
        self.api::<Secret>().create(&params, &from_value(secret).unwrap()).await.unwrap();
        let spec = Patch::Merge(json!({"spec": {"listeners": [listener], "authorization": {}}}));
        self.api::<KafkaCluster>().patch("demo", &PatchParams::default(), &spec).await.unwrap();
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn subject_access_follows_topic_permissions() {
    let Some(assets) = control_plane::assets() else { return };
    let (scene, internal_port) = (Scene::new(&assets).await, free_ports(3));
    let port = internal_port + 1;
    let _process =
        scene.start_process_with(internal_port, &[("MILENA_SCHEMAS_LISTEN", &format!("127.0.0.1:{port}"))]);
    // Add the ServiceAccount listener only after the broker has started. It replaces the default plaintext
    // listener, whose port the test waits for at startup.
    scene.let_orders_write(internal_port + 2).await;
    let lease = scene.registered_in("demo-1", 1).await;
    // Give the KafkaTopic the resource name that the broker would choose. If a request arrives before the
    // broker sees the topic, the broker then cannot create a second KafkaTopic for `_schemas`.
    let object = names::object_name("_schemas");
    scene.make(&object, "demo", Some("_schemas")).await;
    let id = scene.api::<KafkaTopic>().get(&object).await.unwrap().topic_id().unwrap();
    scene.lead_by(1, &lease.annotations()[names::LOG_GENERATION], id, 1, 1).await;

    let schema = |kind: &str| json!({"schema": json!(kind).to_string()}).to_string();
    let target = "/subjects/salaries-value/versions".to_owned();
    let question = Request { method: "POST".to_owned(), target, body: schema("long") }.encode();
    wait_for("the operator has registered a schema", async || {
        let response = Response::decode(&scene.call_as_operator(internal_port, &question).await?).unwrap();
        if response.status == 200 { Ok(()) } else { Err(response.body) }
    })
    .await;

    wait_for("another token is refused", async || match send_request(port, "other", "GET /subjects", "") {
        (401, _) => Ok(()),
        got => Err(got),
    })
    .await;
    let token = token(&scene.plane, "milena").await;
    for (line, body, status, expected) in [
        ("POST /subjects/orders-value/versions", schema("string"), 200, None),
        ("GET /subjects", String::new(), 200, Some(json!(["orders-value"]))),
        ("GET /schemas/ids/2/schema", String::new(), 200, Some(json!("string"))),
        ("GET /schemas/ids/1", String::new(), 403, None),
        ("DELETE /subjects/orders-value?permanent=true", String::new(), 403, None),
    ] {
        wait_for(line, async || {
            let got = send_request(port, &token, line, &body);
            if got.0 == status && expected.as_ref().is_none_or(|json| *json == got.1) {
                Ok(())
            } else {
                Err(got)
            }
        })
        .await;
    }
}
