use kube::core::error_boundary::InvalidObject;

use super::*;

fn lease(name: &str) -> Guarded<Lease> {
    let mut lease = Lease::default();
    lease.metadata.name = Some(name.to_owned());
    Guarded(Ok(lease))
}

fn unreadable(name: &str) -> Guarded<Lease> {
    let metadata = lease(name).0.unwrap().metadata;
    Guarded(Err(InvalidObject { error: "spec: no such type".into(), metadata }))
}

fn seen<K>(objects: &mut Objects<K>, events: Vec<Event<Guarded<K>>>) -> Vec<String>
where
    K: Resource<DynamicType = ()>,
{
    events.into_iter().flat_map(|event| objects.apply_event(Ok(event))).map(show).collect()
}

fn show<K: Resource<DynamicType = ()>>(change: ObjectChange<K>) -> String {
    match change {
        ObjectChange::Applied(object) => format!("applied {}", object.name_any()),
        ObjectChange::Gone(name) => format!("gone {name}"),
        ObjectChange::Listed => "listed".to_owned(),
        ObjectChange::Reached(version) => format!("reached {version}"),
        ObjectChange::Broken => "broken".to_owned(),
        ObjectChange::Refused => "refused".to_owned(),
    }
}

fn topic(name: &str) -> Guarded<KafkaTopic> {
    let spec = serde_json::from_value(serde_json::json!({ "cluster": "demo" })).unwrap();
    Guarded(Ok(KafkaTopic::new(name, spec)))
}

#[test]
fn objects_deleted_with_their_crd_keep_their_state() {
    let mut objects = Objects::new();
    let first =
        vec![Event::Init, Event::InitApply(topic("a")), Event::InitApply(topic("b")), Event::InitDone];
    assert_eq!(seen(&mut objects, first), ["applied a", "applied b", "listed"]);
    assert!(seen(&mut objects, vec![Event::Delete(topic("a")), Event::Delete(topic("b"))]).is_empty());
    assert!(objects.settle(None).is_empty() && objects.crd_check_at.is_some(), "the check is repeated");
    assert!(objects.settle(Some(false)).is_empty() && objects.crd_check_at.is_none());
    // The deleted CRD is installed again, and only topic `a` has been re-created so far.
    let again = vec![Event::Init, Event::InitApply(topic("a")), Event::InitDone];
    assert_eq!(seen(&mut objects, again), ["applied a", "listed"]);
    assert!(objects.settle(Some(true)).is_empty(), "the other object may be re-created soon");
    // A deletion is reported only after a check has found that the CRD still exists. If the object is
    // re-created before that check, its deletion is not reported.
    seen(&mut objects, vec![Event::Delete(topic("a")), Event::Delete(topic("b")), Event::Apply(topic("a"))]);
    assert_eq!(objects.settle(Some(true)).into_iter().map(show).collect::<Vec<_>>(), ["gone b"]);
}

#[test]
fn a_relist_reports_missed_deletions() {
    let mut objects = Objects::new();
    let first = vec![
        Event::Init,
        Event::InitApply(lease("a")),
        Event::InitApply(lease("b")),
        Event::InitDone,
        Event::Apply(lease("c")),
        Event::Delete(lease("a")),
        Event::Delete(lease("never seen")),
    ];
    assert_eq!(seen(&mut objects, first), ["applied a", "applied b", "listed", "applied c", "gone a"]);
    let again = vec![Event::Init, Event::InitApply(lease("c")), Event::InitDone];
    assert_eq!(seen(&mut objects, again), ["applied c", "gone b", "listed"]);
}

#[test]
fn a_version_is_reached_after_its_change_and_after_the_end_of_a_list() {
    let at = |mut object: Guarded<Lease>, version: &str| {
        object.meta_mut().resource_version = Some(version.to_owned());
        object
    };
    let events = vec![
        Event::Init,
        Event::InitApply(at(lease("a"), "9")),
        Event::InitApply(at(lease("b"), "7")),
        Event::InitDone,
        Event::Apply(at(unreadable("c"), "10")),
        Event::Delete(at(lease("a"), "11")),
    ];
    let expected = ["applied a", "applied b", "listed", "reached 9", "reached 10", "gone a", "reached 11"];
    assert_eq!(seen(&mut Objects::new(), events), expected);
}

#[test]
fn an_unreadable_object_does_not_affect_others() {
    let mut objects = Objects::new();
    let list =
        vec![Event::Init, Event::InitApply(unreadable("a")), Event::InitApply(lease("b")), Event::InitDone];
    assert_eq!(seen(&mut objects, list), ["applied b", "listed"]);
    assert!(seen(&mut objects, vec![Event::Apply(unreadable("b"))]).is_empty());
    assert_eq!(seen(&mut objects, vec![Event::Delete(unreadable("b"))]), ["gone b"]);
}
