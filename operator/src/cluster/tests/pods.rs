//! Tests of building and reading the brokers' pods.

use k8s_openapi::api::core::v1::Pod;
use milena_controller::roll::{Pod as Known, Stage};

use super::*;

fn pod_with(options: Value) -> Value {
    stateful_set(json!({ "storage": { "size": "1Gi" }, "pod": options })).data["spec"]["template"]["spec"]
        .clone()
}

#[test]
fn pods_meet_restricted_security_standard() {
    let set = stateful_set(small());
    let pod = &set.data["spec"]["template"]["spec"];
    assert_eq!(pod["securityContext"]["runAsNonRoot"], json!(true));
    assert_eq!(pod["securityContext"]["seccompProfile"]["type"], json!("RuntimeDefault"));
    let container = &pod["containers"][0]["securityContext"];
    assert_eq!(container["allowPrivilegeEscalation"], json!(false));
    assert_eq!(container["readOnlyRootFilesystem"], json!(true));
    assert_eq!(container["capabilities"]["drop"], json!(["ALL"]));
}

#[test]
fn pod_options_do_not_override_operator_labels() {
    let set = stateful_set(json!({
        "brokers": 1, "storage": { "size": "1Gi", "deleteWithCluster": true },
        "pod": { "labels": { "team": "a", (names::CLUSTER): "other" }, "nodeSelector": { "disk": "fast" } },
    }));
    let template = &set.data["spec"]["template"];
    assert_eq!(template["metadata"]["labels"]["team"], json!("a"));
    assert_eq!(template["metadata"]["labels"][names::CLUSTER], json!("demo"));
    assert_eq!(template["spec"]["nodeSelector"], json!({ "disk": "fast" }));
    let retention = &set.data["spec"]["persistentVolumeClaimRetentionPolicy"];
    assert_eq!(retention, &json!({ "whenDeleted": "Delete", "whenScaled": "Retain" }));
}

#[test]
fn brokers_have_default_resource_requests() {
    let resources = |spec: Value| {
        stateful_set(spec).data["spec"]["template"]["spec"]["containers"][0]["resources"].clone()
    };
    assert_eq!(resources(small()), json!({ "requests": { "cpu": "100m", "memory": "128Mi" } }));
    let own = json!({ "limits": { "memory": "64Mi" } });
    assert_eq!(resources(json!({ "storage": { "size": "1Gi" }, "resources": own })), own);
}

#[test]
fn object_storage_config_reaches_pods_only_if_set() {
    let identity = json!({ "azure.workload.identity/client-id": "client" });
    let set = stateful_set(json!({
        "storage": { "size": "1Gi" },
        "objectStorage": { "url": "az://b/pr", "credentialsSecret": "keys", "serviceAccountAnnotations": identity },
        "copyOf": { "url": "az://b/prod", "moment": "2026-03-01 13:00+01:00", "topics": ["a*", "b"] },
    }));
    let template = &set.data["spec"]["template"];
    let broker = &template["spec"]["containers"][0];
    let variable = |name: &str| {
        broker["env"].as_array().unwrap().iter().find(|one| one["name"] == name).unwrap()["value"].clone()
    };
    let variables =
        ["MILENA_OBJECT_STORAGE", "MILENA_COPY_OF", "MILENA_MOMENT", "MILENA_TOPICS"].map(variable);
    assert_eq!(variables, ["az://b/pr", "az://b/prod", "2026-03-01T12:00:00Z", "a*,b"]);
    assert_eq!(template["spec"]["volumes"][1]["secret"]["secretName"], "keys");
    assert_eq!(broker["volumeMounts"][2]["mountPath"], variable("MILENA_OBJECT_STORAGE_CREDENTIALS"));
    assert_eq!(template["metadata"]["labels"]["azure.workload.identity/use"], "true");
    let plain = stateful_set(small()).data.to_string().to_lowercase();
    assert!(
        !plain.contains("object_storage") && !plain.contains("object-storage") && !plain.contains("identity")
    );
}

#[test]
fn sidecars_volumes_and_variables_are_added() {
    let sidecar = json!({ "name": "agent", "image": "agent:1", "resources": { "requests": { "cpu": 0.5 } } });
    let pod = pod_with(json!({
        "sidecars": [sidecar], "initContainers": [{ "name": "wait", "image": "wait:1" }],
        "volumes": [{ "name": "scratch", "emptyDir": {} }], "volumeMounts": [{ "name": "scratch", "mountPath": "/tmp" }],
        "env": [{ "name": "MILENA_LOG", "value": "debug" }],
    }));
    let broker = &pod["containers"][0];
    assert_eq!((&broker["name"], &pod["containers"][1]), (&json!("broker"), &sidecar));
    assert_eq!(
        (&pod["initContainers"][0]["name"], &pod["volumes"][1]["name"]),
        (&json!("wait"), &json!("scratch"))
    );
    assert_eq!(broker["volumeMounts"][2]["mountPath"], "/tmp");
    let levels = broker["env"].as_array().unwrap().iter().filter(|one| one["name"] == "MILENA_LOG");
    assert_eq!(levels.map(|one| &one["value"]).collect::<Vec<_>>(), ["debug"]);
}

#[test]
fn reserved_names_are_rejected() {
    for (field, name) in
        [("env", "MILENA_DATA_DIR"), ("volumes", "data"), ("volumes", "data-1"), ("sidecars", "broker")]
    {
        let wrong = cluster(json!({ "storage": { "size": "1Gi" }, "pod": { field: [{ "name": name }] } }));
        let message = validate_new(&wrong).unwrap_err().message;
        assert!(message.starts_with(&format!("spec.pod.{field}: ")) && message.contains(name), "{message}");
    }
    assert_eq!(pod_with(json!({ "volumes": [{ "name": "data-old" }] }))["volumes"][1]["name"], "data-old");
}

#[test]
fn security_context_is_merged() {
    let pod = pod_with(json!({
        "securityContext": { "runAsUser": 1000 }, "containerSecurityContext": { "readOnlyRootFilesystem": false },
    }));
    let (of_pod, of_broker) = (&pod["securityContext"], &pod["containers"][0]["securityContext"]);
    assert_eq!((&of_pod["runAsUser"], &of_pod["fsGroup"]), (&json!(1000), &json!(65532)));
    assert_eq!(
        (&of_broker["readOnlyRootFilesystem"], &of_broker["capabilities"]["drop"][0]),
        (&json!(false), &json!("ALL"))
    );
    let open = pod_with(json!({ "securityContext": {} }))["securityContext"].clone();
    assert!(!open.to_string().contains("65532") && open["runAsNonRoot"] == true, "{open}");
}

#[test]
fn default_pull_secrets_are_appended() {
    let mut cluster =
        resolved(json!({ "storage": { "size": "1Gi" }, "pod": { "imagePullSecrets": [{ "name": "own" }] } }));
    cluster.defaults.pull_secrets = ["chart", "", "own"].map(str::to_owned).into();
    let set = find(&build(&cluster, Evictable::Any, None).unwrap(), "StatefulSet", "demo");
    assert_eq!(
        set.data["spec"]["template"]["spec"]["imagePullSecrets"],
        json!([{ "name": "own" }, { "name": "chart" }])
    );
}

/// Returns a StatefulSet with `updated` pods at the revision `new`.
fn rolling(updated: i32, available: i32) -> DynamicObject {
    let mut set = stateful_set(small());
    set.data["status"] = json!({
        "replicas": 3, "updatedReplicas": updated, "availableReplicas": available, "updateRevision": "new",
        "currentRevision": "old",
    });
    set
}

#[test]
fn pod_stage_and_revision_are_read() {
    let now = "2026-01-01T00:10:00Z";
    let pod = |broker: i32, revision: &str, ready: &str, deleted: Option<&str>| -> Pod {
        let metadata = json!({
            "name": format!("demo-{broker}"), "labels": { "controller-revision-hash": revision },
            "deletionTimestamp": deleted,
        });
        let status = json!({ "conditions": [{ "type": "Ready", "status": ready }] });
        serde_json::from_value(json!({ "metadata": metadata, "status": status })).unwrap()
    };
    let found = [
        pod(0, "old", "True", None),
        pod(1, "new", "False", None),
        pod(2, "old", "True", Some("2026-01-01T00:11:30Z")),
        // Pod 3 is ignored, because a scale-down is about to remove it.
        pod(3, "old", "True", None),
    ];
    let pods = live([rolling(1, 1)]).read_pods(&found, now.parse().unwrap());
    let known = |is_current, stage| Known { is_current, stage };
    let wanted = [known(false, Stage::Ready), known(true, Stage::Unready), known(false, Stage::Ending)];
    assert_eq!(pods.by_broker, (0..).zip(wanted).collect());
    assert!(pods.settled && pods.wanted.len() == 3);
    let lost = [pod(2, "old", "False", Some("2026-01-01T00:08:30Z")), pod(0, "new", "True", None)];
    let pods = live([rolling(1, 0)]).read_pods(&lost, now.parse().unwrap());
    assert_eq!(pods.by_broker[&2].stage, Stage::Lost);
    assert!(!pods.settled, "broker 0 has not been ready for long");
}

#[test]
fn outdated_pods_require_a_roll() {
    let is_due = |set| live([set]).have_old_pods();
    assert!(is_due(rolling(0, 3)) && is_due(rolling(2, 3)));
    // With `OnDelete`, the StatefulSet's `currentRevision` is never updated.
    assert!(!is_due(rolling(3, 3)) && !is_due(stateful_set(small())));
}
