//! Tests of the writes that are planned for topics in other namespaces.

use milena_controller::TopicIdUse;
use milena_crds::names;
use milena_reasons::Reason;

use super::super::plan::Rejection;
use super::super::topics::{by_namespace, dispose, plan};
use super::*;
use crate::delegates::delegate_name;

const ID: &str = "11111111-2222-3333-4444-555555555555";
const NEW: &str = "spec: {cluster: kafka/demo}";

fn topic_with_id() -> String {
    format!("{{metadata: {{annotations: {{{}: {ID}}}}}, {NEW}}}", names::TOPIC_ID)
}

/// Returns a delegate (the copy in the cluster's namespace) for the KafkaTopic `of`. Its topic is named `a`
/// and already has a partition.
fn served(of: &str, fields: &str, edit: impl FnOnce(&mut DelegateRecord)) -> Arc<Delegate<KafkaTopic>> {
    let status = format!("{{cluster: demo, topicName: a, partitions: 1, topicId: {ID}}}");
    delegate(of, &format!("{{spec: {{cluster: demo, topicName: a, {fields}}}, status: {status}}}"), edit)
}

fn decide(originals: Vec<KafkaTopic>, delegates: Vec<Arc<Delegate<KafkaTopic>>>) -> Vec<Job<KafkaTopic>> {
    with_inputs(SELECTOR, |inputs| plan(inputs, &kind_cache(originals, delegates), &|_| TopicIdUse::Unknown))
}

#[test]
fn only_one_original_gets_a_topic_name() {
    let at = |time: &str| format!("{{metadata: {{creationTimestamp: '2026-01-{time}T00:00:00Z'}}, {NEW}}}");
    let jobs = decide(vec![object("billing/a", &at("02")), object("shop/a", &at("01"))], Vec::new());
    assert_eq!(words(&jobs), ["create", "NameTaken"]);
    assert_eq!(written(&jobs)["metadata"]["annotations"][DELEGATE_OF], "shop/a");

    // A Kafka client deleted the topic. Its name goes back to `shop/a`, the KafkaTopic that had it before,
    // even though `billing/a` asks for the same name and is older.
    let mut had_it: KafkaTopic = object("shop/a", &at("02"));
    had_it.status = serde_yaml::from_str("{cluster: kafka/demo, topicName: a, partitions: 1}").unwrap();
    let jobs = decide(vec![object("billing/a", &at("01")), had_it], Vec::new());
    assert_eq!(written(&jobs)["metadata"]["annotations"][DELEGATE_OF], "shop/a");

    let released = served("other/a", "", |record| record.delegate_uid = None);
    assert_eq!(words(&decide(vec![object("shop/a", NEW)], vec![released])), ["NameTaken"]);
    assert_eq!(words(&decide(vec![object("shop/own", NEW)], Vec::new())), ["NameTaken"]);
    assert_eq!(words(&decide(vec![object("other/b", NEW)], Vec::new())), ["NamespaceNotAllowed"]);
}

#[test]
fn topic_id_is_reused_only_by_its_owner() {
    let deleted = |namespace: &str| TopicIdUse::Restorable {
        object: delegate_name("demo", &(namespace.to_owned(), "a".to_owned()), "a"),
        topic: "a".to_owned(),
    };
    let had_it = format!("{{{NEW}, status: {{cluster: kafka/demo, partitions: 1, topicId: {ID}}}}}");
    for (rest, use_of, said, is_passed) in [
        (topic_with_id(), deleted("shop"), &["create"][..], true),
        (topic_with_id(), deleted("billing"), &["create"], false),
        (topic_with_id(), TopicIdUse::Taken, &["create"], false),
        (topic_with_id(), TopicIdUse::Unknown, &["create"], false),
        (topic_with_id(), TopicIdUse::Missing, &["TopicIdNotGiven"], false),
        (topic_with_id(), TopicIdUse::Going, &[], false),
        (had_it.clone(), TopicIdUse::Missing, &["create"], true),
        (had_it.replace("kafka/demo, p", "elsewhere, p"), TopicIdUse::Missing, &["create"], false),
        (had_it.clone(), TopicIdUse::Going, &["create"], false),
        (had_it, deleted("shop"), &["create"], false),
    ] {
        let cache = kind_cache(vec![object("shop/a", &rest)], Vec::new());
        let jobs = with_inputs(SELECTOR, |inputs| plan(inputs, &cache, &|_| use_of.clone()));
        assert_eq!(words(&jobs), said, "{rest} {use_of:?}");
        let passed = said == ["create"] && written(&jobs)["metadata"]["annotations"][names::TOPIC_ID] == ID;
        assert_eq!(passed, is_passed, "{rest} {use_of:?}");
    }
}

#[test]
fn only_bound_delegate_is_deleted_with_its_original() {
    let alone = |edit: fn(&mut DelegateRecord)| decide(Vec::new(), vec![served("shop/a", "", edit)]);
    assert_eq!(words(&alone(|_| {})), ["dispose"]);
    assert!(alone(|record| record.delegate_uid = None).is_empty(), "its namespace was not allowed");
    assert!(
        alone(|record| record.delegate_uid = Some("before".to_owned())).is_empty(),
        "it is from a backup"
    );
    assert!(alone(|record| record.of.0 = "billing".to_owned()).is_empty(), "it was reassigned");

    let replaced = |rest: &str| {
        decide(
            vec![object("shop/a", rest)],
            vec![served("shop/a", "", |record| record.uid = "before".to_owned())],
        )
    };
    assert_eq!(words(&replaced(NEW)), ["dispose"]);
    assert_eq!(words(&replaced(&topic_with_id())), ["patch"]);
}

#[test]
fn data_is_deleted_only_on_request() {
    let why = || Rejection::new(Reason::NamespaceNotAllowed, String::new());
    let recreated = |rest: &str| {
        let mut topic: KafkaTopic = object("shop/a", rest);
        topic.metadata.uid = Some("another".to_owned());
        Some(topic)
    };
    for (found, permit, said) in [
        (None, Permit::Allowed, Some("delete")),
        (None, Permit::NoNamespace, Some("delete")),
        (None, Permit::Denied(why()), Some("patch")),
        (None, Permit::Unknown(why()), None),
        (Some(object("shop/a", "spec: {cluster: kafka/other}")), Permit::Allowed, Some("patch")),
        (recreated(NEW), Permit::Allowed, Some("delete")),
        (recreated(&topic_with_id()), Permit::Allowed, Some("patch")),
    ] {
        let write = dispose(&served("shop/a", "", |_| {}), found.as_ref(), &permit);
        assert_eq!(write.as_ref().map(word), said, "{found:?} {permit:?}");
    }
}

#[test]
fn changes_of_both_sides_are_kept() {
    let agreed = "{cluster: demo, topicName: a, partitions: 1, config: {a: 1, b: 1, c: 1, d: 1}}";
    let by_client = served("shop/a", "partitions: 2, config: {a: 2, b: 1, c: 2, e: 2}", |record| {
        record.agreed = serde_yaml::from_str(agreed).unwrap();
    });
    let by_team =
        topic_with_id().replace("kafka/demo", "kafka/demo, replicas: 3, config: {a: 1, c: 3, d: 1}");
    let jobs = decide(vec![object("shop/a", &by_team)], vec![by_client]);
    assert_eq!(words(&jobs), ["write back", "patch"]);
    let merged = "{cluster: demo, topicName: a, partitions: 2, replicas: 3, config: {a: '2', b: null, c: '3', e: '2'}}";
    assert_eq!(written(&jobs)["spec"], yaml(merged));
}

#[test]
fn requests_move_one_at_a_time_and_not_while_paused() {
    let with_annotations = |annotations: &str, pending: Option<&str>| {
        let original = object(
            "shop/a",
            &topic_with_id().replace("annotations: {", &format!("annotations: {{{annotations}, ")),
        );
        let agreed = serde_yaml::from_str("{cluster: demo, topicName: a}").unwrap();
        let mut topic = served("shop/a", "", |record| record.agreed = agreed).object.clone();
        topic.annotations_mut().extend(pending.map(|text| (names::REASSIGN.to_owned(), text.to_owned())));
        decide(vec![original], vec![Delegate::read(&topic).unwrap()])
    };
    let request = "milena.dev/reassign: '0=1'";
    assert_eq!(words(&with_annotations(request, None)), ["patch", "take out"]);
    assert_eq!(words(&with_annotations(request, Some("0=1"))), ["take out"]);
    assert!(with_annotations(request, Some("0=2")).is_empty());
    assert!(with_annotations(&format!("{request}, milena.dev/paused: 'true'"), None).is_empty());
}

#[test]
fn new_delegate_does_not_repeat_handled_requests() {
    let requested = "metadata: {annotations: {milena.dev/elect-leaders: 'unclean:0,unclean:1'}}";
    let done = "status: {carriedOut: {milena.dev/elect-leaders: ['unclean:0']}}";
    let jobs = decide(vec![object("shop/a", &format!("{{{requested}, {NEW}, {done}}}"))], Vec::new());
    assert_eq!(written(&jobs)["metadata"]["annotations"][names::ELECT_LEADERS], "unclean:1");
}

#[test]
fn renamed_original_keeps_its_topic_within_its_namespace() {
    let renamed = |to| {
        decide(
            vec![object(to, "spec: {cluster: kafka/demo, topicName: a}")],
            vec![served("shop/a", "", |_| {})],
        )
    };
    assert_eq!(written(&renamed("shop/b"))["metadata"]["annotations"][DELEGATE_OF], "shop/b");
    assert_eq!(words(&renamed("billing/b")), ["dispose", "NameTaken"]);
}

#[test]
fn renamed_or_transferred_topic_is_restored_only_in_its_namespace() {
    let named = |namespace: &str| delegate_name("demo", &(namespace.to_owned(), "old.v1".to_owned()), "a");
    // Records of 0.2.1 have no owner.
    for (former, owner, is_restored) in [
        (named("shop"), None, true),
        (named("billing"), None, false),
        (names::object_name("shop.Private"), None, false),
        ("transferred".to_owned(), Some("shop"), true),
        (named("shop"), Some("billing"), false),
    ] {
        let cache = kind_cache(vec![object("shop/a", &topic_with_id())], Vec::new());
        let deleted = TopicIdUse::Restorable { object: former, topic: "a".to_owned() };
        let recorded = |_| owner.map(str::to_owned);
        let jobs = with_inputs(SELECTOR, |inputs| {
            let inputs = PlanInputs { deleted_topic_owner: &recorded, now: inputs.now.clone(), ..*inputs };
            plan(&inputs, &cache, &|_| deleted.clone())
        });
        let id = &written(&jobs)["metadata"]["annotations"][names::TOPIC_ID];
        assert_eq!(*id == ID, is_restored, "{deleted:?} {owner:?}");
    }
}

#[test]
fn topics_that_milena_uses_are_reserved() {
    for (at, topic, expected) in [
        ("shop/a", "_schemas", "create"),
        ("shop/a", ".schemas", "NameReserved"),
        ("shop/a", "__consumer_offsets", "NameReserved"),
        ("shop/a", "_.transaction.state", "NameReserved"),
        ("shop/a", "work-offsets", "NameReserved"),
        ("billing/a", "work-offsets", "create"),
        ("shop/a", "_schemas2", "create"),
        ("kafka/a", "_schemas", "create"),
    ] {
        let original = object(at, &format!("spec: {{cluster: kafka/demo, topicName: '{topic}'}}"));
        assert_eq!(words(&decide(vec![original], Vec::new())), [expected], "{at} {topic}");
    }
}

#[test]
fn existing_schemas_topic_is_detached_if_the_cluster_has_a_registry() {
    let rest = "{spec: {cluster: demo, topicName: _schemas}, status: {partitions: 1}}";
    let cache = |originals| kind_cache::<KafkaTopic>(originals, vec![delegate("shop/a", rest, |_| {})]);
    let declared = cache(vec![object("shop/a", "spec: {cluster: kafka/demo, topicName: _schemas}")]);
    let deleted = cache(Vec::new());
    let new =
        kind_cache(vec![object("shop/a", "spec: {cluster: kafka/demo, topicName: _schemas}")], Vec::new());
    with_inputs(&format!("{SELECTOR}, schemaRegistry: {{}}"), |inputs| {
        assert_eq!(words(&plan(inputs, &declared, &|_| TopicIdUse::Taken)), ["patch", "NameReserved"]);
        assert_eq!(words(&plan(inputs, &deleted, &|_| TopicIdUse::Taken)), ["patch"]);
        assert_eq!(words(&plan(inputs, &new, &|_| TopicIdUse::Taken)), ["NameReserved"]);
        assert!(by_namespace(inputs, &declared).is_empty());
    });
    with_inputs(SELECTOR, |inputs| {
        assert_eq!(words(&plan(inputs, &deleted, &|_| TopicIdUse::Taken)), ["dispose"]);
        assert!(by_namespace(inputs, &declared)["shop"].contains("_schemas"));
    });
}
