//! Tests KafkaSchemas that cannot be registered. No broker runs here; `tests/cluster` tests registration.

use k8s_openapi::api::core::v1::Namespace;
use kube::api::{ApiResource, DeleteParams, DynamicObject, Patch, PatchParams};
use kube::core::GroupVersionKind;
use kube::{Api, Client};
use milena_crds::{GROUP, KafkaCluster, KafkaSchema, VERSION};
use serde_json::{Value, json};

use crate::operator::{apply, until};

const WAITING: &str = "WaitingForRegistry";

pub(crate) async fn rejections_are_reported(client: &Client) {
    let orders = json!({ "cluster": "typed", "topic": "orders", "schema": "\"string\"" });
    put(client, "default", "KafkaSchema", "orders", &orders).await;
    wait_for_reason(client, "default", "orders", "ClusterNotFound").await;
    let mut cluster = json!({ "storage": { "size": "1Gi" } });
    apply(client, "KafkaCluster", "typed", cluster.clone()).await;
    assert!(wait_for_reason(client, "default", "orders", "NoRegistry").await.contains("schemaRegistry: {}"));

    cluster["schemaRegistry"] = json!({});
    cluster["namespaces"] = json!({ "selector": { "matchLabels": { "kafka": "typed" } } });
    apply(client, "KafkaCluster", "typed", cluster).await;
    wait_for_reason(client, "default", "orders", WAITING).await;
    let clusters: Api<KafkaCluster> = Api::default_namespaced(client.clone());
    let url = until("the status has the registry URL", async || {
        clusters.get("typed").await.unwrap().status?.schema_registry_url
    });
    assert_eq!(url.await, "http://typed-bootstrap.default.svc:8081");

    put(client, "default", "KafkaSchema", "twice", &orders).await;
    assert!(wait_for_reason(client, "default", "twice", "SubjectTaken").await.contains("default/orders"));
    let schemas: Api<KafkaSchema> = Api::default_namespaced(client.clone());
    schemas.delete("orders", &DeleteParams::default()).await.unwrap();
    wait_for_reason(client, "default", "twice", WAITING).await;

    another_namespace_has_its_own_subjects(client).await;
}

async fn another_namespace_has_its_own_subjects(client: &Client) {
    let label = async |value: &str| {
        let metadata = json!({ "name": "team", "labels": { "kafka": value } });
        let body = json!({ "apiVersion": "v1", "kind": "Namespace", "metadata": metadata });
        let all: Api<Namespace> = Api::all(client.clone());
        all.patch("team", &PatchParams::apply("test"), &Patch::Apply(body)).await.unwrap();
    };
    label("other").await;
    let spec = json!({ "cluster": "default/typed", "topic": "baskets", "schema": "\"string\"" });
    put(client, "team", "KafkaSchema", "baskets", &spec).await;
    wait_for_reason(client, "team", "baskets", "NamespaceNotAllowed").await;
    label("typed").await;
    wait_for_reason(client, "team", "baskets", "SubjectNotAllowed").await;
    put(client, "team", "KafkaTopic", "baskets", &json!({ "cluster": "default/typed" })).await;
    wait_for_reason(client, "team", "baskets", WAITING).await;
}

async fn put(client: &Client, namespace: &str, kind: &str, name: &str, spec: &Value) {
    let resource = ApiResource::from_gvk(&GroupVersionKind::gvk(GROUP, VERSION, kind));
    let api: Api<DynamicObject> = Api::namespaced_with(client.clone(), namespace, &resource);
    let body = json!({ "apiVersion": "milena.dev/v1alpha1", "kind": kind, "metadata": { "name": name }, "spec": spec });
    api.patch(name, &PatchParams::apply("test"), &Patch::Apply(body)).await.unwrap();
}

/// Waits until the `Ready` condition is false with `reason`, and returns its message.
async fn wait_for_reason(client: &Client, namespace: &str, name: &str, reason: &str) -> String {
    let api: Api<KafkaSchema> = Api::namespaced(client.clone(), namespace);
    until(&format!("{name} has the reason {reason}"), async || {
        let ready = api.get(name).await.unwrap().status?.conditions.pop()?;
        (ready.reason == reason && ready.status == "False").then_some(ready.message)
    })
    .await
}
