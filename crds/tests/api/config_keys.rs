//! Unknown config keys are rejected for clients without strict field validation, such as Helm 3.

use kube::api::{ApiResource, DynamicObject, Patch, PatchParams, PostParams};
use kube::core::GroupVersionKind;
use kube::{Api, Client};
use milena_crds::settings::{BROKER_SETTINGS, GROUP_SETTINGS, Setting, TOPIC_SETTINGS};
use milena_crds::{GROUP, VERSION};
use serde_json::{Value, json};

pub async fn check_all(client: &Client) {
    let topic = json!({ "cluster": "demo", "config": defaults(TOPIC_SETTINGS) });
    check(client, "KafkaTopic", topic, &[("/config", "retention.msec"), ("/config", "log.cleanup.policy")])
        .await;

    // Large maps must stay within the API server's cost limit.
    let by_id =
        |count, config: Value| (0..count).map(|id: u32| (id.to_string(), config.clone())).collect::<Value>();
    let throttle =
        json!({ "leader.replication.throttled.rate": 1, "follower.replication.throttled.rate": 1 });
    let mut cluster = json!({
        "storage": { "size": "1Gi" },
        "config": defaults(BROKER_SETTINGS),
        "configByBroker": by_id(1000, throttle),
        "configByGroup": by_id(11_000, json!({ "consumer.session.timeout.ms": 50_000 })),
    });
    cluster["configByGroup"]["0"] = defaults(GROUP_SETTINGS);
    let mistakes = [
        ("/config", "retention.ms"),
        ("/configByBroker/7", "num.partitions"),
        ("/configByGroup/7", "share.session.timeout"),
    ];
    check(client, "KafkaCluster", cluster, &mistakes).await;
}

fn defaults(table: &[Setting]) -> Value {
    table.iter().filter_map(|setting| Some((setting.name, setting.default?))).collect()
}

/// Checks that `spec` is accepted, and that creating or patching it with each mistaken key is not.
async fn check(client: &Client, kind: &str, spec: Value, mistakes: &[(&str, &str)]) {
    let resource = ApiResource::from_gvk(&GroupVersionKind::gvk(GROUP, VERSION, kind));
    let api: Api<DynamicObject> = Api::default_namespaced_with(client.clone(), &resource);
    let object = |name, spec: &Value| DynamicObject::new(name, &resource).data(json!({ "spec": spec }));
    api.create(&PostParams::default(), &object("keys", &spec)).await.unwrap();
    for (path, key) in mistakes {
        let mut spec = spec.clone();
        spec.pointer_mut(path).unwrap()[key] = json!(1);
        let created = api.create(&PostParams::default(), &object("mistyped", &spec)).await;
        let patched =
            api.patch("keys", &PatchParams::default(), &Patch::Merge(json!({ "spec": spec }))).await;
        for response in [created, patched] {
            let error = response.map(drop).unwrap_err().to_string();
            assert!(error.contains("unknown field") && error.contains(key), "{error}");
        }
    }
}
