//! Tests of the steps without I/O: validate, build and diff.

mod hibernation;
mod pods;
mod pools;
mod services;
mod template_revisions;

use std::collections::BTreeSet;
use std::sync::Arc;

use kube::ResourceExt as _;
use kube::core::DynamicObject;
use milena_controller::Evictable;
use milena_crds::names;
use milena_crds::v1alpha1::KafkaCluster;
use serde_json::{Value, json};

use super::build::{DesiredObject, build};
use super::diff::{self, Applied, ApplyCause, decide};
use super::stateful_sets::{STATEFUL_SETS, StatefulSets};
use super::validate::{Invalid, ResolvedCluster, validate};
use crate::context::Defaults;

fn cluster(spec: Value) -> KafkaCluster {
    let metadata =
        json!({ "name": "demo", "namespace": "ns", "uid": "d61732e2-c1cd-442e-850b-2792d347ea96" });
    let whole = json!({
        "apiVersion": "milena.dev/v1alpha1", "kind": "KafkaCluster", "metadata": metadata, "spec": spec,
    });
    serde_json::from_value(whole).unwrap()
}

fn defaults() -> Defaults {
    Defaults {
        image: "broker:1".to_owned(),
        pull_policy: None,
        pull_secrets: Vec::new(),
        log: "info".to_owned(),
        log_format: "text",
    }
}

fn validate_new(cluster: &KafkaCluster) -> Result<ResolvedCluster, Invalid> {
    validate(cluster, &defaults(), &StatefulSets::default(), &BTreeSet::new())
}

pub(crate) fn resolved(spec: Value) -> ResolvedCluster {
    validate_new(&cluster(spec)).unwrap()
}

/// Treats these StatefulSets as live.
fn live(all: impl IntoIterator<Item = DynamicObject>) -> StatefulSets {
    let named = |set: DynamicObject| ((STATEFUL_SETS.to_owned(), set.name_any()), Arc::new(set));
    StatefulSets::among(&all.into_iter().map(named).collect())
}

fn objects(spec: Value) -> Vec<DesiredObject> {
    build(&resolved(spec), Evictable::Any, None).unwrap()
}

fn find(desired: &[DesiredObject], kind: &str, name: &str) -> DynamicObject {
    let found =
        desired.iter().find(|desired| desired.resource.kind == kind && desired.object.name_any() == name);
    found.unwrap_or_else(|| panic!("no {kind} {name}")).object.clone()
}

fn stateful_set(spec: Value) -> DynamicObject {
    find(&objects(spec), "StatefulSet", "demo")
}

const SMALL: &str = r#"{"brokers": 3, "storage": {"size": "1Gi"}}"#;

fn small() -> Value {
    serde_json::from_str(SMALL).unwrap()
}

#[test]
fn object_names_are_stable() {
    let all = objects(small());
    for (kind, name) in [
        ("StatefulSet", "demo"),
        ("Service", "demo"),
        ("Service", "demo-bootstrap"),
        ("Service", "demo-broker-0"),
        ("Service", "demo-broker-2"),
        ("ConfigMap", "demo"),
        ("PodDisruptionBudget", "demo"),
        ("ServiceAccount", "demo-broker"),
        ("Role", "demo-broker"),
        ("RoleBinding", "demo-broker"),
    ] {
        let object = find(&all, kind, name);
        assert_eq!(object.namespace().as_deref(), Some("ns"));
        assert_eq!(object.labels().get(names::CLUSTER).map(String::as_str), Some("demo"));
        let owner = &object.owner_references()[0];
        assert_eq!((owner.kind.as_str(), owner.controller), ("KafkaCluster", Some(true)));
    }
    assert_eq!(all.len(), 11);
    assert_eq!(all.last().unwrap().resource.kind, "StatefulSet", "pods come after what they need");
}

#[test]
fn min_ready_seconds_changes_no_object() {
    let mut slow = small();
    slow["minReadySeconds"] = json!(120);
    let built = |spec| objects(spec).into_iter().map(|desired| desired.object).collect::<Vec<_>>();
    assert_eq!(built(slow), built(small()));
}

#[test]
fn brokers_can_only_write_their_own_leases_and_cluster() {
    let role = find(&objects(small()), "Role", "demo-broker");
    let rules = role.data["rules"].as_array().unwrap();
    let renews = rules.iter().find(|rule| rule["verbs"] == json!(["update", "patch"])).unwrap();
    assert_eq!(renews["resourceNames"], json!(["demo-0", "demo-1", "demo-2"]));
    assert!(rules.iter().all(|rule| !rule.to_string().contains('*')));
    let cluster = rules.iter().find(|rule| rule["verbs"] == json!(["patch"])).unwrap();
    assert_eq!(
        (&cluster["resources"], &cluster["resourceNames"]),
        (&json!(["kafkaclusters"]), &json!(["demo"]))
    );
}

#[test]
fn listeners_change_services_and_role_but_not_pods() {
    let listeners =
        json!([{ "name": "plain", "port": 9092 }, { "name": "secure", "port": 9093, "tls": true }]);
    let with = json!({ "brokers": 3, "storage": { "size": "1Gi" }, "listeners": listeners });
    let (before, after) = (objects(small()), objects(with));
    assert_eq!(find(&before, "StatefulSet", "demo").data, find(&after, "StatefulSet", "demo").data);
    for name in ["demo", "demo-bootstrap", "demo-broker-0"] {
        let ports = |all| find(all, "Service", name).data["spec"]["ports"].clone();
        assert_eq!(ports(&before)[0]["targetPort"], json!("kafka"));
        let numbers =
            ports(&after).as_array().unwrap().iter().map(|port| port["port"].clone()).collect::<Vec<_>>();
        assert_eq!(numbers[..2], [json!(9092), json!(9093)], "{name}");
    }
    let rules = |all| find(all, "Role", "demo-broker").data["rules"].clone();
    let secrets = |rules: &Value| {
        let rules = rules.as_array().unwrap().iter().filter(|rule| rule["resources"] == json!(["secrets"]));
        rules.map(|rule| json!([rule["resourceNames"], rule["verbs"]])).collect::<Vec<_>>()
    };
    assert!(secrets(&rules(&before)).is_empty());
    let names = json!(["demo-listeners", "demo-credentials"]);
    let wanted = [json!([names, ["get", "list", "watch"]]), json!([["demo-credentials"], ["patch"]])];
    assert_eq!(secrets(&rules(&after)), wanted);
    let role = after.iter().find(|desired| desired.resource.kind == "Role").unwrap();
    let fallback = role.fallback.as_ref().unwrap();
    assert_eq!(
        fallback.data["rules"],
        rules(&before),
        "an operator with older RBAC roles grants the same permissions as before"
    );
}

#[test]
fn only_static_config_changes_pods() {
    let template = |config: Value| {
        let set = stateful_set(json!({ "brokers": 3, "storage": { "size": "1Gi" }, "config": config }));
        set.data["spec"]["template"].clone()
    };
    let plain = template(json!({}));
    assert_eq!(plain, template(json!({ "log.retention.ms": 1000 })));
    let restart = milena_crds::configs::BROKER_SETTINGS
        .iter()
        .find(|setting| {
            setting.update == milena_crds::configs::Update::Restart
                && setting.effect == milena_crds::configs::Effect::Works
                && setting.default.is_some()
        })
        .expect("some setting needs a restart");
    assert_ne!(plain, template(json!({ restart.name: restart.default.unwrap() })));
}

#[test]
fn schema_registry_is_opt_in() {
    let without = stateful_set(small()).data["spec"]["template"].clone();
    assert!(!without.to_string().to_lowercase().contains("schemas"));
    let mut spec = small();
    spec["schemaRegistry"] = json!({});
    let all = objects(spec.clone());
    let ports = find(&all, "Service", "demo-bootstrap").data["spec"]["ports"].clone();
    assert_eq!((&ports[1]["port"], &ports[1]["targetPort"]), (&json!(8081), &json!("schemas")));
    let mut template = find(&all, "StatefulSet", "demo").data["spec"]["template"].clone();
    let container = &mut template["spec"]["containers"][0];
    let variable = container["env"].as_array_mut().unwrap().pop().unwrap();
    assert_eq!(variable, json!({ "name": "MILENA_SCHEMAS_LISTEN", "value": "0.0.0.0:8081" }));
    assert_eq!(container["ports"].as_array_mut().unwrap().pop().unwrap()["name"], "schemas");
    assert_eq!(template, without);

    let url = |spec: &Value| cluster(spec.clone()).spec.schema_registry_url("demo", "ns").unwrap();
    spec["listeners"] =
        json!([{ "name": "open", "port": 9092 }, { "name": "safe", "port": 9093, "tls": true }]);
    assert_eq!(url(&spec), "https://demo-bootstrap.ns.svc:8081");
    spec["schemaRegistry"] = json!({ "port": 8085, "listener": "open" });
    assert_eq!(url(&spec), "http://demo-bootstrap.ns.svc:8085");
    assert!(stateful_set(spec).data.to_string().contains(r#""MILENA_SCHEMAS_LISTENER","value":"open""#));
}

#[test]
fn zookeeper_is_opt_in() {
    let spec =
        |zookeeper: Value| json!({ "brokers": 3, "storage": { "size": "1Gi" }, "zookeeper": zookeeper });
    let without = stateful_set(small()).data["spec"]["template"].clone();
    assert!(!without.to_string().to_lowercase().contains("zookeeper"));
    let all = objects(spec(json!({})));
    let service = find(&all, "Service", "demo-zookeeper").data["spec"].clone();
    assert_eq!(
        (&service["ports"][0]["port"], &service["ports"][0]["targetPort"]),
        (&json!(2181), &json!("zookeeper"))
    );
    assert_eq!(service["selector"]["statefulset.kubernetes.io/pod-name"], json!("demo-0"));
    let mut template = find(&all, "StatefulSet", "demo").data["spec"]["template"].clone();
    assert_eq!(
        template,
        stateful_set(spec(json!({ "port": 12181 }))).data["spec"]["template"],
        "the Service's port"
    );
    let container = &mut template["spec"]["containers"][0];
    let added =
        [container["env"].as_array_mut().unwrap().pop(), container["ports"].as_array_mut().unwrap().pop()];
    assert_eq!(added[0].as_ref().unwrap()["value"], json!("0.0.0.0:2181"));
    assert_eq!(added[1].as_ref().unwrap()["containerPort"], json!(2181));
    assert_eq!(template, without);
    // The operator rejects `spec.zookeeper` together with `spec.authorization`, in case the installed CRD is
    // too old to reject it.
    let both = cluster(
        json!({ "storage": { "size": "1Gi" }, "zookeeper": {}, "authorization": { "type": "simple" } }),
    );
    let refused = validate_new(&both).unwrap_err();
    assert!(refused.message.contains("--bootstrap-server"), "{refused}");
}

#[test]
fn per_broker_config_is_validated_and_restarts_nothing() {
    let spec = |settings: Value| json!({ "brokers": 3, "storage": { "size": "1Gi" }, "configByBroker": { "1": settings } });
    let good = spec(json!({ "log.retention.ms": 1000 }));
    assert_eq!(stateful_set(small()).data["spec"]["template"], stateful_set(good).data["spec"]["template"]);
    let wrong = cluster(spec(json!({ "log.retention.ms": "-2" })));
    let refused = validate_new(&wrong).unwrap_err();
    assert!(refused.message.starts_with("spec.configByBroker[1]: "), "{refused}");
}

#[test]
fn per_group_config_is_validated_and_restarts_nothing() {
    let spec = |settings: Value| json!({ "brokers": 3, "storage": { "size": "1Gi" }, "configByGroup": { "a b": settings } });
    let good = spec(json!({ "consumer.session.timeout.ms": 50000 }));
    assert_eq!(stateful_set(small()).data["spec"]["template"], stateful_set(good).data["spec"]["template"]);
    let wrong = cluster(spec(json!({ "consumer.session.timeout.ms": "70000" })));
    let refused = validate_new(&wrong).unwrap_err();
    let says = "spec.configByGroup[a b]: consumer.session.timeout.ms must be in the range 45000 to 60000";
    assert!(refused.message.starts_with(says), "{refused}");
}

/// Returns the names and sizes of the claim templates, the broker's mounts, and its log directories.
fn storage_of(set: &DynamicObject) -> Value {
    let spec = &set.data["spec"];
    let container = &spec["template"]["spec"]["containers"][0];
    let claims = spec["volumeClaimTemplates"].as_array().unwrap().iter();
    let mounts = container["volumeMounts"].as_array().unwrap().iter();
    let environment = container["env"].as_array().unwrap();
    let directories = environment.iter().find(|one| one["name"] == json!("MILENA_DATA_DIR")).unwrap();
    let claims: Vec<Value> = claims
        .map(|claim| json!([claim["metadata"]["name"], claim["spec"]["resources"]["requests"]["storage"]]))
        .collect();
    let mounts: Vec<Value> = mounts.map(|mount| json!([mount["name"], mount["mountPath"]])).collect();
    json!([claims, mounts, directories["value"]])
}

#[test]
fn a_broker_has_a_log_directory_on_each_volume() {
    let config = ["config", "/etc/milena"];
    assert_eq!(
        storage_of(&stateful_set(small())),
        json!([[["data", "1Gi"]], [["data", "/var/lib/milena"], config], "/var/lib/milena"])
    );
    let set = stateful_set(json!({ "brokers": 3, "storage": { "size": "1Gi", "volumes": 3 } }));
    let mounts = [
        ["data", "/var/lib/milena"],
        ["data-1", "/var/lib/milena-1"],
        ["data-2", "/var/lib/milena-2"],
        config,
    ];
    assert_eq!(
        storage_of(&set),
        json!([
            [["data", "1Gi"], ["data-1", "1Gi"], ["data-2", "1Gi"]],
            mounts,
            "/var/lib/milena,/var/lib/milena-1,/var/lib/milena-2"
        ])
    );
    assert_eq!(super::volumes::count(&set), 3);
}

#[test]
fn invalid_specs_are_rejected() {
    let reason = |cluster: KafkaCluster| validate_new(&cluster).map(|_| ()).unwrap_err().reason.as_str();
    for name in ["1demo", "de.mo", "demo-", &"d".repeat(53)] {
        let mut named = cluster(small());
        named.metadata.name = Some(name.to_owned());
        assert_eq!(reason(named), "InvalidName", "{name}");
    }
    let unknown = json!({ "storage": { "size": "1Gi" }, "config": { "no.such.setting": 1 } });
    assert_eq!(reason(cluster(unknown)), "InvalidConfig");
    assert_eq!(reason(cluster(json!({ "brokers": -1, "storage": { "size": "1Gi" } }))), "InvalidSpec");
    for volumes in [0, 17] {
        assert_eq!(
            reason(cluster(json!({ "storage": { "size": "1Gi", "volumes": volumes } }))),
            "InvalidSpec"
        );
    }
}

/// Returns `desired` as the API server would return it after an apply: with the hash annotation, a defaulted
/// field and a status.
fn applied(desired: &DynamicObject) -> DynamicObject {
    let mut live = desired.clone();
    live.annotations_mut().insert(names::APPLIED.to_owned(), diff::format_hash(diff::hash(desired)));
    live.data["spec"]["revisionHistoryLimit"] = json!(10);
    live.data["status"] = json!({ "replicas": 0 });
    live
}

#[test]
fn up_to_date_object_is_not_applied() {
    let desired = stateful_set(small());
    let sent = diff::hash(&desired);
    let live = applied(&desired);
    assert_eq!(decide(&desired, sent, None, None), Some(ApplyCause::Absent));
    // The object counts as up to date whether or not the operator remembers its last apply. It does not
    // remember it after a restart.
    assert_eq!(decide(&desired, sent, Some(&live), None), None);
    let last = Applied { sent, got: diff::fingerprint(&live) };
    assert_eq!(decide(&desired, sent, Some(&live), Some(last)), None);
    // A status or another controller's annotation does not make the operator apply the object again.
    let mut noted = live.clone();
    noted.data["status"] = json!({ "replicas": 3 });
    noted.annotations_mut().insert("deployment.kubernetes.io/revision".to_owned(), "1".to_owned());
    assert_eq!(decide(&desired, sent, Some(&noted), Some(last)), None);
}

#[test]
fn drift_is_reverted_and_spec_changes_are_applied() {
    let desired = stateful_set(small());
    let sent = diff::hash(&desired);
    let live = applied(&desired);
    let last = Applied { sent, got: diff::fingerprint(&live) };
    let mut edits = Vec::new();
    let mut edit = |change: &dyn Fn(&mut DynamicObject)| {
        let mut edited = live.clone();
        change(&mut edited);
        edits.push(edited);
    };
    edit(&|set| set.data["spec"]["replicas"] = json!(5));
    edit(&|set| set.data["spec"]["template"]["spec"]["containers"][0]["image"] = json!("other"));
    edit(&|set| set.data["spec"]["template"]["spec"]["containers"].as_array_mut().unwrap().push(json!({})));
    edit(&|set| drop(set.labels_mut().remove(names::APP_NAME)));
    edit(&|set| set.metadata.owner_references = None);
    for edited in &edits {
        assert_eq!(decide(&desired, sent, Some(edited), Some(last)), Some(ApplyCause::Edited));
        assert_eq!(
            decide(&desired, sent, Some(edited), None),
            Some(ApplyCause::Edited),
            "detected after an operator restart"
        );
        assert!(diff::reverted_drift(ApplyCause::Edited, true, Some(edited), &live));
    }
    let more = stateful_set(json!({ "brokers": 4, "storage": { "size": "1Gi" } }));
    assert_eq!(decide(&more, diff::hash(&more), Some(&live), Some(last)), Some(ApplyCause::SpecChanged));
}

#[test]
fn fields_of_other_managers_are_not_drift() {
    let desired = stateful_set(small());
    let sent = diff::hash(&desired);
    let mut live = applied(&desired);
    live.data["spec"]["revisionHistoryLimit"] = json!(7);
    let last = Applied { sent, got: diff::fingerprint(&live) };
    assert_eq!(decide(&desired, sent, Some(&live), Some(last)), None);
}

#[test]
fn only_reverted_drift_is_reported() {
    let live = applied(&stateful_set(small()));
    let mut restarted = live.clone();
    restarted.data["spec"]["template"]["metadata"]["annotations"]["kubectl.kubernetes.io/restartedAt"] =
        json!("now");
    assert!(
        !diff::reverted_drift(ApplyCause::Edited, true, Some(&restarted), &restarted),
        "kubectl rollout restart"
    );
    assert!(!diff::reverted_drift(ApplyCause::Absent, false, None, &live), "it is new");
    assert!(diff::reverted_drift(ApplyCause::Absent, true, None, &live), "it was deleted");
}

#[test]
fn update_strategy_is_on_delete() {
    let set = stateful_set(small());
    assert_eq!(set.data["spec"]["updateStrategy"], json!({ "type": "OnDelete" }));
}

#[test]
fn disruption_budget_omits_drained_brokers() {
    for (drained, evictable, protected, min_available) in [
        (&[1, 3, 7][..], Evictable::Any, &["demo-0", "demo-2"][..], 1),
        (&[1, 3], Evictable::None, &["demo-0", "demo-2"], 2),
        (&[0, 1, 2, 3], Evictable::Any, &[""], 0),
    ] {
        let mut cluster = resolved(json!({ "brokers": 4, "storage": { "size": "1Gi" } }));
        cluster.drained = drained.iter().copied().collect();
        let all = build(&cluster, evictable, None).unwrap();
        let spec = &find(&all, "PodDisruptionBudget", "demo").data["spec"];
        assert_eq!(spec["selector"]["matchExpressions"][0]["values"], json!(protected));
        assert_eq!((&spec["minAvailable"], &spec["maxUnavailable"]), (&json!(min_available), &Value::Null));
    }
}

#[test]
fn disruption_budget_follows_partition_health() {
    for (evictable, at_once, unready) in [
        (Evictable::Any, 1, "IfHealthyBudget"),
        (Evictable::Unready, 0, "AlwaysAllow"),
        (Evictable::None, 0, "IfHealthyBudget"),
    ] {
        let all = build(&resolved(small()), evictable, None).unwrap();
        let spec = &find(&all, "PodDisruptionBudget", "demo").data["spec"];
        assert_eq!(
            (&spec["maxUnavailable"], &spec["unhealthyPodEvictionPolicy"]),
            (&json!(at_once), &json!(unready))
        );
    }
}
