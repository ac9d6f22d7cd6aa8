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

fn report(cluster: &mut KafkaCluster, observed: i64, conditions: &[(&str, &str)]) {
    let condition = |(type_, message): &(&str, &str)| json!({ "type": type_, "message": message, "lastTransitionTime": "2026-01-01T00:00:00Z" });
    let conditions: Vec<_> = conditions.iter().map(condition).collect();
    cluster.status =
        serde_json::from_value(json!({ "observedGeneration": observed, "conditions": conditions })).unwrap();
}

fn annotate(cluster: &mut KafkaCluster, name: &str, text: Option<String>) {
    cluster.annotations_mut().insert(name.to_owned(), text.unwrap());
}

fn found(cluster: &KafkaCluster) -> Option<(i64, i32)> {
    cluster.accepted(None).map(|it| (it.generation, it.spec.brokers))
}

/// Returns generation 5 of a cluster whose generation 3 was accepted.
fn waiting() -> KafkaCluster {
    let mut cluster = cluster(5, json!({ "brokers": 1 }));
    let text = cluster.annotation_for(&accept(3, json!({ "brokers": 3 })));
    let digests = cluster.digests(text.as_deref());
    report(&mut cluster, 5, &[(CONDITION, ""), (condition_type::RECORDED, &digests)]);
    annotate(&mut cluster, ACCEPTED_SPEC, text);
    cluster
}

#[test]
fn accepted_spec_survives_restores_but_not_copies() {
    let mut cluster = waiting();
    assert_eq!(found(&cluster), Some((3, 3)));
    (cluster.metadata.uid, cluster.status) = (Some("restored".to_owned()), None);
    assert_eq!(found(&cluster), Some((1, 3)));
    let mut edited = cluster.clone();
    edited.spec.brokers = 2;
    assert_eq!(found(&edited), None);
    cluster.metadata.name = Some("copy".to_owned());
    assert_eq!(found(&cluster), None);
}

#[test]
fn handwritten_annotations_are_ignored() {
    let mut cluster = waiting();
    let configs = accept(3, json!({ "config": { "log.retention.ms": "1" } })).next_configs();
    annotate(&mut cluster, ACCEPTED_CONFIG, configs.to_annotation());
    assert!(cluster.accepted(None).unwrap().spec.config.is_empty());
    let text = cluster.annotation_for(&accept(5, json!({})));
    annotate(&mut cluster, ACCEPTED_SPEC, text);
    assert_eq!(found(&cluster), None);
    cluster.status = None;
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
    report(&mut cluster, 4, &[(condition_type::READY, "")]);
    assert_eq!(found(&cluster), None);
    report(&mut cluster, 4, &[(condition_type::READY, ""), (CONDITION, "")]);
    assert_eq!(found(&cluster), Some((3, 3)));
}

#[test]
fn access_without_acls_changes_together_with_authorization() {
    let spec = |users: &[&str], allows: bool| json!({ "authorization": { "superUsers": users }, "config": { "allow.everyone.if.no.acl.found": allows } });
    for (old, new, revokes) in [
        (json!({ "listeners": [] }), spec(&[], true), true),
        (spec(&[], true), spec(&[], false), true),
        (spec(&["alice"], false), spec(&[], true), false),
    ] {
        let (accepted, mut requested) = (accept(1, old), cluster(2, new));
        requested.spec.listeners.clone_from(&accepted.spec.listeners);
        let effective = requested.in_effect(Some(&accepted)).spec;
        assert_eq!(effective, if revokes { requested.spec } else { accepted.spec });
    }
}

/// Returns changes of access: the field, its old and new value, and whether the change only removes access.
fn access_changes() -> Vec<(&'static str, Value, Value, bool)> {
    let (a, b) = (json!({ "name": "a", "port": 9093 }), json!({ "name": "b", "port": 9094 }));
    let with = |field: &str, value: Value| json!([{ "name": "a", "port": 9093, "tls": true, field: value }]);
    let ranges = |all: &[&str]| with("configuration", json!({ "loadBalancerSourceRanges": all }));
    let trusting = |names: &[&str]| {
        let all: Vec<_> = names.iter().map(|it| json!({ "secretName": it, "certificate": "ca" })).collect();
        with("authentication", json!({ "type": "tls", "tlsTrustedCertificates": all }))
    };
    let users = |all: &[&str]| json!({ "superUsers": all });
    let teams = |all: &[&str], rights: &str| {
        let requirement = json!({ "key": "team", "operator": "In", "values": all });
        json!({ "selector": { "matchExpressions": [requirement] }, "rights": rights })
    };
    vec![
        ("listeners", json!([a, b]), json!([a]), true),
        ("listeners", json!([a]), json!([b]), false),
        ("listeners", json!([a]), Value::Null, false),
        ("listeners", Value::Null, trusting(&[]), false),
        ("listeners", json!([a]), trusting(&[]), true),
        ("listeners", trusting(&[]), json!([a]), false),
        ("listeners", trusting(&["old", "new"]), trusting(&["new"]), true),
        ("listeners", trusting(&["old"]), trusting(&["new"]), false),
        ("listeners", ranges(&[]), ranges(&["10.0.0.0/8"]), true),
        ("listeners", ranges(&[]), ranges(&["10.0.0/8"]), false),
        ("listeners", ranges(&["10.0.0.0/8"]), ranges(&["10.1.0.0/16"]), true),
        ("listeners", ranges(&["10.0.0.0/16"]), ranges(&["10.0.0.0/8"]), false),
        ("listeners", ranges(&["10.0.0.0/8"]), ranges(&[]), false),
        ("authorization", Value::Null, users(&["alice"]), true),
        ("authorization", users(&["alice", "bob"]), users(&["bob"]), true),
        ("authorization", users(&["alice"]), users(&["bob"]), false),
        ("authorization", users(&[]), Value::Null, false),
        ("namespaces", teams(&["a", "b"], "Any"), teams(&["a"], "Own"), true),
        ("namespaces", teams(&["a", "b"], "Own"), teams(&["a"], "Any"), false),
        ("namespaces", teams(&["a"], "Own"), teams(&["b"], "Own"), false),
        ("namespaces", teams(&["a"], "Own"), Value::Null, true),
        ("restApi", json!({}), Value::Null, true),
        ("schemaRegistry", Value::Null, json!({}), false),
    ]
}

#[test]
fn access_is_entirely_old_or_new_for_each_pair_of_changes() {
    for (field, old, new, revokes) in access_changes() {
        for (other, other_old, other_new, other_revokes) in
            access_changes().into_iter().filter(|it| it.0 != field)
        {
            let accepted = accept(1, json!({ field: old, other: other_old }));
            let requested = cluster(2, json!({ field: new, other: other_new }));
            let revoked = (revokes && other_revokes).then(|| requested.spec.clone());
            assert_eq!(accepted.spec.with_revocations(&requested.spec), revoked, "{new} {other_new}");
            let effective = requested.in_effect(Some(&accepted)).spec;
            assert!(effective == accepted.spec || Some(effective) == revoked, "{new} {other_new}");
        }
    }
}

#[test]
fn field_outside_the_checksum_is_recorded_and_restored() {
    let accepted = accept(3, json!({ "brokers": 3, "minReadySeconds": 120 }));
    let mut restored = cluster(1, json!({ "brokers": 1, "minReadySeconds": 30 }));
    let text = restored.annotation_for(&accepted);
    annotate(&mut restored, ACCEPTED_SPEC, text);
    restored.metadata.uid = Some("restored".to_owned());
    let effective = restored.in_effect(restored.accepted(None).as_ref()).spec;
    assert_eq!((effective.brokers, effective.min_ready_seconds), (3, Some(120)));
    // This is how a release that does not know the field sees the resource.
    restored.spec.min_ready_seconds = None;
    assert_eq!(found(&restored), Some((1, 3)));
}

/// Checks that the resource's record is `golden`, and that the record is trusted after a restore.
fn check_golden_record<K: Recorded + DeserializeOwned>(resource: serde_yaml::Value, golden: &str) {
    let mut resource: K = serde_json::from_value(json!(resource)).unwrap();
    let accepted = Accepted::new(resource.meta(), resource.requested_settings());
    assert_eq!(resource.annotation_for(&accepted).unwrap(), golden);
    resource.meta_mut().uid = Some("restored".to_owned());
    resource.annotations_mut().insert(ACCEPTED_SPEC.to_owned(), golden.to_owned());
    assert_eq!(json!(record::read(&resource).unwrap().spec), json!(accepted.spec));
}

/// Another release must be able to verify a record. If this test fails, fix the code, not the records.
#[test]
fn records_match_the_golden_file() {
    let mut resources: serde_yaml::Value =
        serde_yaml::from_str(include_str!("../../tests/accepted/resources.yaml")).unwrap();
    resources.apply_merge().unwrap();
    let mut records = include_str!("../../tests/accepted/records.jsonl").lines();
    for resource in resources.as_sequence().unwrap() {
        let check = match resource["kind"].as_str().unwrap() {
            "KafkaCluster" => check_golden_record::<KafkaCluster>,
            "KafkaTopic" => check_golden_record::<KafkaTopic>,
            _ => check_golden_record::<KafkaConnect>,
        };
        check(resource.clone(), records.next().unwrap());
    }
    assert_eq!(records.next(), None);
}
