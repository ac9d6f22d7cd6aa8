//! Tests CRD validation against a real API server.
#![allow(clippy::expect_used, clippy::indexing_slicing, clippy::panic, clippy::unwrap_used)]

mod argo_cd;
mod cases;
mod converted;
mod default_status;
mod field_conflicts;

use milena_test_support::control_plane::{self, ControlPlane};

use kube::api::{ApiResource, DynamicObject, Patch, PatchParams};
use kube::core::GroupVersionKind;
use kube::{Api, Client, ResourceExt as _};
use milena_crds::{GROUP, KafkaTopic, VERSION, configs::MAX_VALUE};

#[tokio::test(flavor = "current_thread")]
async fn api_server_accepts_valid_and_rejects_invalid_objects() {
    let Some(assets) = control_plane::assets() else { return };
    let plane = ControlPlane::start(&assets).await;
    plane.install().await;
    let mut wrong = Vec::new();
    for case in cases::CASES {
        let response = apply(&plane.client, case.kind, case.name, case.spec).await;
        match (case.refused, response) {
            (None, Ok(_)) => {}
            (Some(message), Err(error)) if error.contains(message) => {}
            (expected, response) => {
                wrong.push(format!("{} {}: expected {expected:?}, found {response:?}", case.name, case.spec));
            }
        }
    }
    assert!(wrong.is_empty(), "{}", wrong.join("\n"));
    long_values(&plane.client).await;
    subresources(&plane.client).await;
    converted::check_all(&plane.client).await;
    default_status::check_all(&plane.client).await;
    field_conflicts::check_all(&plane.client).await;
}

/// Checks that a topic config value may be as long as in Kafka, but no longer. Such long values come from
/// `kafka-reassign-partitions.sh --throttle`, which lists every replica.
async fn long_values(client: &Client) {
    let of = |bytes: usize| {
        let others = "0:1,".repeat(bytes / 4 - 1);
        let list = format!("{others}0:{}", "1".repeat(bytes - others.len() - 2));
        assert_eq!(list.len(), bytes);
        format!("{{cluster: demo, config: {{leader.replication.throttled.replicas: '{list}'}}}}")
    };
    apply(client, "KafkaTopic", "throttled", &of(MAX_VALUE)).await.unwrap();
    let refused = apply(client, "KafkaTopic", "throttled", &of(MAX_VALUE + 1)).await.unwrap_err();
    assert!(refused.contains("Too long"), "{}", refused.chars().take(300).collect::<String>());
}

/// Checks the scale subresource, the field selector and the defaults.
async fn subresources(client: &Client) {
    let clusters: Api<milena_crds::KafkaCluster> = Api::default_namespaced(client.clone());
    let scale = serde_json::json!({ "spec": { "replicas": 5 } });
    clusters.patch_scale("k", &PatchParams::default(), &Patch::Merge(scale)).await.unwrap();
    assert_eq!(clusters.get("k").await.unwrap().spec.brokers, 5);
    let topics: Api<KafkaTopic> = Api::default_namespaced(client.clone());
    let of = |cluster: &str| kube::api::ListParams::default().fields(&format!("spec.cluster={cluster}"));
    let names: Vec<_> =
        topics.list(&of("other")).await.unwrap().iter().map(|topic| topic.name_any()).collect();
    assert_eq!(names, ["minimal"]);
    let minimal = topics.get("minimal").await.unwrap();
    assert_eq!((minimal.spec.partitions, minimal.spec.replicas), (1, None));
    assert!(minimal.topic_id().is_some());
}

/// Applies an object like `kubectl apply --server-side`, rejecting unknown fields.
async fn apply(client: &Client, kind: &str, name: &str, spec: &str) -> Result<DynamicObject, String> {
    let resource = ApiResource::from_gvk(&GroupVersionKind::gvk(GROUP, VERSION, kind));
    let api: Api<DynamicObject> = Api::default_namespaced_with(client.clone(), &resource);
    let spec: serde_json::Value = serde_yaml::from_str(spec).unwrap();
    let body = serde_json::json!({
        "apiVersion": format!("{GROUP}/{VERSION}"), "kind": kind, "metadata": { "name": name }, "spec": spec
    });
    let params = PatchParams::apply("test").force().validation_strict();
    api.patch(name, &params, &Patch::Apply(body)).await.map_err(|error| error.to_string())
}
