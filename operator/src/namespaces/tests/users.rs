//! Tests of the writes that are planned for users in other namespaces.

use std::collections::{BTreeMap, BTreeSet, HashMap};

use milena_crds::KafkaUser;
use milena_crds::user::AclPatternType;

use super::super::acls::restrict;
use super::super::users::{UserInputs, plan};
use super::*;

const SCRAM: &str = "authentication: {type: scram-sha-512}";
const TLS: &str = "authentication: {type: tls}";

fn original(at: &str, fields: &str) -> KafkaUser {
    object(at, &format!("spec: {{cluster: kafka/demo, {fields}}}"))
}

fn alice(of: &str, edit: impl FnOnce(&mut DelegateRecord)) -> Arc<Delegate<KafkaUser>> {
    delegate(of, &format!("spec: {{cluster: demo, userName: alice, {SCRAM}}}"), edit)
}

/// Returns the planned writes for KafkaUsers in other namespaces. The cluster has the super user `admin`, a
/// password set with Kafka's tools for `dave`, and the KafkaUsers `own` in its own namespace.
fn decide(
    originals: Vec<KafkaUser>,
    delegates: Vec<Arc<Delegate<KafkaUser>>>,
    own: &[&str],
) -> Vec<Job<KafkaUser>> {
    let rules = r"'RULE:^CN=(.*)\.example$/$1/,DEFAULT'";
    let listener =
        format!("{{name: a, port: 9093, authentication: {{type: tls, principalMappingRules: {rules}}}}}");
    let fields = format!("{SELECTOR}, authorization: {{superUsers: [admin]}}, listeners: [{listener}]");
    let own =
        own.iter().map(|fields| Arc::new(object("kafka/own", &format!("spec: {{cluster: demo, {fields}}}"))));
    let known = UserInputs {
        topics: &KindCache::default(),
        all: &own.collect::<Vec<_>>(),
        passwords: &["dave".to_owned()].into(),
        secrets: &BTreeMap::new(),
        given: &HashMap::new(),
    };
    with_inputs(&fields, |inputs| plan(inputs, &kind_cache(originals, delegates), &known))
}

fn is_stripped(jobs: &[Job<KafkaUser>]) -> bool {
    written(jobs)["spec"].get("authentication") == Some(&Value::Null)
}

#[test]
fn taken_and_reserved_names_are_rejected() {
    for (name, how, said) in [
        ("bob", SCRAM, "create"),
        ("alice", SCRAM, "NameTaken"),
        ("CN=Alice", TLS, "NameTaken"),
        ("alice.example", TLS, "NameTaken"),
        ("alice.example", SCRAM, "create"),
        ("erin", TLS, "NameTaken"),
        ("dave", "", "NameTaken"),
        ("admin", SCRAM, "NameReserved"),
        ("admin.example", TLS, "NameReserved"),
        ("*", "", "NameReserved"),
        ("ANONYMOUS", "", "NameReserved"),
        ("system:serviceaccount:shop:a", "", "create"),
        ("system:serviceaccount:shop:a", SCRAM, "NameReserved"),
        ("system:serviceaccount:shop-eu:a", "", "NameReserved"),
    ] {
        let held = alice("billing/alice", |record| record.delegate_uid = None);
        let jobs = decide(
            vec![original("shop/a", &format!("userName: '{name}', {how}"))],
            vec![held],
            &["userName: CN=erin"],
        );
        assert_eq!(words(&jobs), [said], "{name} {how}");
    }
    let both = vec![original("billing/a", SCRAM), original("shop/a", TLS)];
    assert_eq!(words(&decide(both, Vec::new(), &[])), ["create", "NameTaken"]);
}

#[test]
fn later_cluster_user_adds_acls_or_takes_the_name() {
    let beside =
        |own: &str| decide(vec![original("shop/alice", SCRAM)], vec![alice("shop/alice", |_| {})], &[own]);
    assert!(beside("userName: alice").is_empty());
    let jobs = beside(&format!("userName: alice, {SCRAM}"));
    assert!(words(&jobs) == ["patch", "NameTaken"] && is_stripped(&jobs));
}

#[test]
fn credentials_are_revoked_with_original_or_namespace() {
    let alone = |of: &str, edit: fn(&mut DelegateRecord)| decide(Vec::new(), vec![alice(of, edit)], &[]);
    assert_eq!(words(&alone("shop/alice", |_| {})), ["delete"]);
    assert!(is_stripped(&alone("shop/alice", |record| record.has_certificate = true)));
    let restored: fn(&mut DelegateRecord) = |record| record.delegate_uid = Some("before".to_owned());
    assert!(alone("shop/alice", restored).is_empty());
    assert!(is_stripped(&alone("other/alice", restored)) && is_stripped(&alone("gone/alice", restored)));

    let mut paused = original("other/alice", SCRAM);
    paused.annotations_mut().insert(milena_crds::names::PAUSED.to_owned(), "true".to_owned());
    assert!(is_stripped(&decide(vec![paused], vec![alice("other/alice", |_| {})], &[])));
}

#[test]
fn delegate_has_no_password_reference() {
    let brought = "authentication: {type: scram-sha-512, password: {valueFrom: {secretKeyRef: {name: demo-ca, key: ca.key}}}}";
    let jobs = decide(vec![original("shop/a", brought)], Vec::new(), &[]);
    assert_eq!(written(&jobs)["spec"], yaml(&format!("{{cluster: demo, userName: a, {SCRAM}}}")));
}

/// Restricts the ACLs of a user in the namespace `shop` to that namespace's resources. Returns the resulting
/// spec, and whether any dropped ACLs are reported.
fn restricted_spec(cluster: &str, fields: &str, topics: &[&str]) -> (milena_crds::KafkaUserSpec, bool) {
    let (mut spec, cluster) = (original("shop/a", fields).spec, policy(cluster, Scope::All).cluster.unwrap());
    let reported =
        restrict(&mut spec, &cluster.spec, "shop", &topics.iter().copied().collect::<BTreeSet<_>>());
    (spec, reported.is_some())
}

#[test]
fn acls_are_restricted_to_own_resources() {
    for (resource, left) in [
        ("type: topic, name: orders", "orders"),
        ("type: topic, name: order", ""),
        ("type: topic, name: salaries", ""),
        ("type: topic, name: '*'", "baskets orders orders.v2"),
        ("type: topic, name: o, patternType: prefix", "orders orders.v2"),
        ("type: topic, name: '*', patternType: prefix", ""),
        ("type: group, name: shop.a", "shop.a"),
        ("type: group, name: shop-eu.a", ""),
        ("type: group, name: '*'", "shop shop.* shop_*"),
        ("type: group, name: sh, patternType: prefix", "shop shop.* shop_*"),
        ("type: transactionalId, name: shop_a, patternType: prefix", "shop_a*"),
        ("type: transactionalId, name: billing", ""),
        ("type: cluster", ""),
    ] {
        let fields = format!("authorization: {{acls: [{{resource: {{{resource}}}, operations: [All]}}]}}");
        let (spec, is_reported) = restricted_spec(SELECTOR, &fields, &["orders", "orders.v2", "baskets"]);
        let name = |rule: milena_crds::user::AclRule| {
            let rest = if rule.resource.pattern_type == AclPatternType::Prefix { "*" } else { "" };
            rule.resource.name.unwrap() + rest
        };
        let names: Vec<String> = spec.authorization.unwrap().acls.into_iter().map(name).collect();
        assert_eq!((names.join(" ").as_str(), is_reported), (left, left.is_empty()), "{resource}");
        let any = restricted_spec("namespaces: {selector: {}, rights: Any}", &fields, &[]);
        assert_eq!(any, (original("shop/a", &fields).spec, false));
    }
}

#[test]
fn quotas_and_acl_size_are_limited() {
    let quotas = "quotas: {producerByteRate: 1000000}";
    assert!(restricted_spec(SELECTOR, quotas, &[]).0.quotas.is_some());
    let (spec, is_reported) = restricted_spec("quotas: {users: {producerByteRate: 1}}", quotas, &[]);
    assert!(spec.quotas.is_none() && is_reported);

    let topics: Vec<String> = (0..10_000).map(|number| format!("topic-{number}")).collect();
    let all = "authorization: {acls: [{resource: {type: topic, name: '*'}, operations: [Read]}]}";
    let (spec, is_reported) =
        restricted_spec(SELECTOR, all, &topics.iter().map(String::as_str).collect::<Vec<_>>());
    assert!(is_reported && (300_000..500_000).contains(&json!(spec).to_string().len()));
}
