//! Tests a server-side apply, as Helm 4 sends it, after a broker has changed the KafkaTopic for a client.

use kube::api::{Patch, PatchParams};
use kube::{Api, Client};
use milena_crds::{KafkaTopic, managed_fields::release_patch};
use serde_json::{Value, json};

const BROKER: &str = "milena-broker";

pub(crate) async fn check_all(client: &Client) {
    let api: Api<KafkaTopic> = Api::default_namespaced(client.clone());
    let config = |name: &str, value: &str| json!({ "config": { name: value } });
    let retention = |value: &str| config("retention.ms", value);
    // Each case has two parts: the changes that a Kafka client makes to the KafkaTopic's spec, and the config
    // key on which Helm's next apply must conflict (`None` if the apply must succeed).
    let cases = [
        (vec![json!({ "partitions": 6 }), config("max.message.bytes", "2000000")], None),
        (vec![retention("1000")], None),
        (vec![config("retention.bytes", "1000000")], None),
        (vec![retention("9000")], Some("retention.ms")),
        (vec![retention("-1"), json!({ "partitions": 6 })], Some("retention.ms")),
        (vec![retention("9000"), retention("7000")], Some("retention.ms")),
        (vec![config("cleanup.policy", "compact")], Some("cleanup.policy")),
    ];
    for (number, (changes, conflict)) in cases.into_iter().enumerate() {
        let name = format!("applied-{number}");
        let installed = apply(&api, &name, false).await.unwrap();
        for spec in &changes {
            change(&api, &name, spec).await;
        }
        let upgraded = match (apply(&api, &name, false).await, conflict) {
            (Ok(topic), None) => topic,
            (Err(kube::Error::Api(status)), Some(config)) => {
                let message = &status.message;
                assert!(message.contains("1 conflict") && message.contains(config), "{changes:?}: {message}");
                apply(&api, &name, true).await.unwrap()
            }
            (response, _) => panic!("{changes:?}: {response:?}"),
        };
        assert_eq!(upgraded.spec, installed.spec, "{changes:?}");
    }
}

async fn apply(api: &Api<KafkaTopic>, name: &str, force: bool) -> kube::Result<KafkaTopic> {
    let config = json!({
        "cleanup.policy": "delete", "max.message.bytes": 1_000_000, "retention.bytes": -1, "retention.ms": 5000,
    });
    let topic = json!({
        "apiVersion": "milena.dev/v1alpha1", "kind": "KafkaTopic", "metadata": { "name": name },
        "spec": { "cluster": "demo", "partitions": 3, "config": config },
    });
    api.patch(name, &PatchParams { force, ..PatchParams::apply("helm") }, &Patch::Apply(topic)).await
}

/// Patches a KafkaTopic's spec and then gives up ownership of the changed fields, as a broker does for a
/// Kafka client.
async fn change(api: &Api<KafkaTopic>, name: &str, spec: &Value) {
    let parameters = PatchParams { field_manager: Some(BROKER.to_owned()), ..PatchParams::default() };
    let before = api.get(name).await.unwrap();
    let after = api.patch(name, &parameters, &Patch::Merge(json!({ "spec": spec }))).await.unwrap();
    let Some(patch) = release_patch(BROKER, &before, &after) else { return };
    let released = api.patch(name, &parameters, &Patch::Merge(patch)).await.unwrap();
    assert_eq!((&released.spec, released.metadata.generation), (&after.spec, after.metadata.generation));
    assert_eq!(release_patch(BROKER, &before, &released), None);
}
