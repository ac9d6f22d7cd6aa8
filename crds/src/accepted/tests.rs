use kube::ResourceExt as _;
use kube::core::SelectorExt as _;
use serde_json::{Value, json};

use super::*;

fn cluster(generation: i64, mut spec: Value) -> KafkaCluster {
    spec["storage"] = json!({ "size": "1Gi" });
    let mut cluster = KafkaCluster::new("demo", serde_json::from_value(spec).unwrap());
    (cluster.metadata.uid, cluster.metadata.generation) = (Some("uid".to_owned()), Some(generation));
    cluster
}

fn accept(generation: i64, spec: Value) -> Accepted<KafkaClusterSpec> {
    let cluster = cluster(generation, spec);
    Accepted::new(&cluster.metadata, cluster.spec_to_accept())
}

/// Returns generation 5 of a cluster whose generation 3 was accepted.
fn waiting() -> KafkaCluster {
    let mut cluster = cluster(5, json!({ "brokers": 1 }));
    let text = accept(3, json!({ "brokers": 3 })).to_annotation().unwrap();
    cluster.annotations_mut().insert(ACCEPTED_SPEC.to_owned(), text);
    cluster
}

#[test]
fn accepted_spec_survives_restores_but_not_copies() {
    let found = |cluster: &KafkaCluster| cluster.accepted(None).map(|it| (it.generation, it.spec.brokers));
    let mut cluster = waiting();
    assert_eq!(found(&cluster), Some((3, 3)));
    cluster.metadata.uid = Some("restored".to_owned());
    assert_eq!(found(&cluster), Some((1, 3)));
    cluster.metadata.name = Some("copy".to_owned());
    assert_eq!(found(&cluster), None);
}

#[test]
fn remembered_spec_replaces_a_missing_or_older_annotation() {
    let newer = Some(accept(4, json!({})));
    assert_eq!(waiting().accepted(newer.clone()), newer);
    assert_eq!(cluster(5, json!({})).accepted(newer.clone()), newer);
    assert_eq!(waiting().accepted(Some(accept(6, json!({})))).unwrap().generation, 3, "etcd was restored");
}

#[test]
fn annotation_is_ignored_after_an_operator_downgrade() {
    let mut cluster = waiting();
    let mut status = json!({ "observedGeneration": 4 });
    cluster.status = serde_json::from_value(status.clone()).unwrap();
    assert_eq!(cluster.accepted(None), None);
    status["conditions"] = json!([{ "type": CONDITION, "lastTransitionTime": "2026-01-01T00:00:00Z" }]);
    cluster.status = serde_json::from_value(status).unwrap();
    assert!(cluster.accepted(None).is_some());
}

#[test]
fn revocations_take_effect_and_grants_wait() {
    let spec = |users: [&str; 2], label: &str, rights: &str| {
        let namespaces = json!({ "selector": { "matchLabels": { label: "yes" } }, "rights": rights });
        json!({ "authorization": { "superUsers": users }, "namespaces": namespaces })
    };
    let accepted = accept(1, spec(["alice", "bob"], "old", "Any"));
    let effective = cluster(2, spec(["bob", "carol"], "new", "Own")).in_effect(Some(&accepted)).spec;
    assert_eq!(effective.authorization.unwrap().super_users, ["bob"]);
    let namespaces = effective.namespaces.unwrap();
    assert_eq!(namespaces.rights, NamespaceRights::Own);
    let selector = Selector::try_from(namespaces.selector).unwrap();
    let allows =
        |keys: &[&str]| selector.matches(&keys.iter().map(|key| (key.to_string(), "yes".into())).collect());
    assert!(allows(&["old", "new"]) && !allows(&["old"]) && !allows(&["new"]));

    let effective = cluster(2, json!({})).in_effect(Some(&accepted)).spec;
    assert_eq!((effective.authorization, effective.namespaces), (accepted.spec.authorization, None));
}
