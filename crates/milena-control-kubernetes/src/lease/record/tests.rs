use milena_cluster_protocol::{
    features::{CHECKED_TIMESTAMPS, Features},
    lease::ClusterStop,
};
use milena_crds::deleted::PermanentDeletions;
use uuid::Uuid;

use super::*;

fn life(identity: &str) -> Incarnation {
    Incarnation {
        place: BrokerIdentity {
            cluster: "demo".into(),
            namespace: "kafka".into(),
            pod: "demo-1".into(),
            broker: 1,
            pod_ip: Some("10.0.0.7".into()),
            rack: None,
            features: Features::supported(false),
        },
        generation: Generation { disk: 0x9f2c_41d7, unclean_starts: 2 },
        identity: identity.into(),
        endpoint: endpoint(),
    }
}

fn endpoint() -> Endpoint {
    Endpoint { port: 9091, key: "5c".repeat(32).parse().unwrap() }
}

fn serving() -> LeaseReport {
    life("any").initial_report()
}

fn leaving() -> LeaseReport {
    LeaseReport { draining: true, ..serving() }
}

fn owner() -> OwnerReference {
    OwnerReference { kind: "KafkaCluster".into(), name: "demo".into(), ..OwnerReference::default() }
}

fn annotation<'a>(lease: &'a Lease, name: &str) -> Option<&'a str> {
    lease.metadata.annotations.as_ref()?.get(name).map(String::as_str)
}

#[test]
fn a_lease_has_the_holder_address_and_log_generation() {
    let lease = life("demo-1/a").first(1, owner(), Timestamp::UNIX_EPOCH);
    assert_eq!(annotation(&lease, names::ENDPOINT), Some("demo-broker-1.kafka.svc:9092"));
    assert_eq!(annotation(&lease, names::POD_IP), Some("10.0.0.7"));
    assert_eq!(annotation(&lease, names::LOG_GENERATION), Some("9f2c41d7-2"));
    assert_eq!(annotation(&lease, names::INTERNAL_ENDPOINT), Some(&*endpoint().annotation(1)));
    assert_eq!(annotation(&lease, names::RACK), None);
    assert_eq!(annotation(&lease, names::DRAINING), None);
    assert_eq!(lease.metadata.labels.as_ref().unwrap()[names::BROKER], "1");
    let spec = lease.spec.as_ref().unwrap();
    assert_eq!((spec.lease_transitions, spec.lease_duration_seconds), (Some(1), Some(3)));
    assert_eq!(life("demo-1/a").holder(&lease), Holder::Me);
}

#[test]
fn a_renewal_changes_only_the_renew_time() {
    let life = life("demo-1/a");
    let first = life.first(4, owner(), Timestamp::UNIX_EPOCH);
    let later = Timestamp::from_second(1).unwrap();
    let mut renewed = life.renewed(first.clone(), 4, &serving(), later);
    renewed.spec.as_mut().unwrap().renew_time = Some(MicroTime(Timestamp::UNIX_EPOCH));
    assert_eq!(renewed, first);
}

#[test]
fn a_new_incarnation_raises_the_epoch_and_drops_old_annotations() {
    let (old, new) = (life("demo-1/a"), life("demo-1/b"));
    let mut draining =
        old.renewed(old.first(4, owner(), Timestamp::UNIX_EPOCH), 4, &leaving(), Timestamp::UNIX_EPOCH);
    draining.metadata.annotations.as_mut().unwrap().insert("mine".into(), "stays".into());
    assert_eq!(new.holder(&draining), Holder::Other { identity: "demo-1/a".into(), epoch: 4 });
    let epoch = next_epoch(Some(&draining), 0);
    let later = Timestamp::from_second(9).unwrap();
    let taken = new.renewed(draining, epoch, &serving(), later);
    assert_eq!(annotation(&taken, names::DRAINING), None);
    assert_eq!(annotation(&taken, "mine"), Some("stays"));
    let spec = taken.spec.unwrap();
    assert_eq!((spec.lease_transitions, spec.acquire_time), (Some(5), Some(MicroTime(later))));
}

#[test]
fn a_released_lease_is_free_and_keeps_its_epoch() {
    let life = life("demo-1/a");
    let lease =
        life.released(life.first(4, owner(), Timestamp::UNIX_EPOCH), 4, &serving(), Timestamp::UNIX_EPOCH);
    assert_eq!(life.holder(&lease), Holder::Free);
    assert_eq!(annotation(&lease, names::DRAINING), Some("true"));
    assert_eq!(next_epoch(Some(&lease), 0), 5);
}

#[test]
fn the_epoch_is_above_what_the_disk_remembers_too() {
    assert_eq!(next_epoch(None, 0), 1);
    assert_eq!(next_epoch(None, 7), 8);
    assert_eq!(next_epoch(None, i32::MAX), i32::MAX);
    assert_eq!(next_epoch(None, -3), 1);
}

#[test]
fn a_lease_names_what_its_broker_cannot_serve() {
    let life = life("demo-1/a");
    let first = life.first(4, owner(), Timestamp::UNIX_EPOCH);
    assert_eq!(annotation(&first, names::OFFLINE_PARTITIONS), None);
    let text = "67e55044-10b1-426f-9247-bb680e5fe0c8/0,12";
    let report = LeaseReport { offline: text.parse().unwrap(), ..serving() };
    let troubled = life.renewed(first, 4, &report, Timestamp::UNIX_EPOCH);
    assert_eq!(annotation(&troubled, names::OFFLINE_PARTITIONS), Some(text));
    assert_eq!(annotation(&troubled, names::DRAINING), None);
    let recovered = life.renewed(troubled, 4, &serving(), Timestamp::UNIX_EPOCH);
    assert_eq!(annotation(&recovered, names::OFFLINE_PARTITIONS), None);
}

#[test]
fn a_lease_reports_remaining_bytes_during_a_reassignment() {
    let life = life("demo-1/a");
    let report = LeaseReport { bytes_to_send: 7, ..serving() };
    let moving =
        life.renewed(life.first(4, owner(), Timestamp::UNIX_EPOCH), 4, &report, Timestamp::UNIX_EPOCH);
    assert_eq!(annotation(&moving, names::BYTES_TO_SEND), Some("7"));
    let over = life.renewed(moving, 4, &serving(), Timestamp::UNIX_EPOCH);
    assert_eq!(annotation(&over, names::BYTES_TO_SEND), None);
}

#[test]
fn a_renewal_clears_the_dead_mark() {
    let life = life("demo-1/a");
    let mut lease = life.first(4, owner(), Timestamp::UNIX_EPOCH);
    assert!(!is_marked_dead(&lease));
    lease.metadata.annotations.get_or_insert_default().insert(names::BELIEVED_DEAD.into(), "4".into());
    assert!(is_marked_dead(&lease));
    assert!(!is_marked_dead(&life.renewed(lease, 4, &serving(), Timestamp::UNIX_EPOCH)));
}

#[test]
fn stale_directories_are_detected_by_the_broker_epoch() {
    let lease = life("demo-1/a").first(4, owner(), Timestamp::UNIX_EPOCH);
    assert_eq!(later_incarnation(&lease, 4), None, "the last incarnation used these directories");
    assert_eq!(later_incarnation(&lease, 3), Some(4));
    assert_eq!(later_incarnation(&lease, 5), None, "etcd was restored");
    assert_eq!(later_incarnation(&lease, 0), None, "a new disk has another id");
}

#[test]
fn only_an_unchanged_lease_is_labeled_as_a_renewal() {
    let (me, now, serving) = (life("demo-1/a"), Timestamp::UNIX_EPOCH, serving());
    let first = me.first(1, owner(), now);
    let write = |life: &Incarnation, before: &Lease, report: &LeaseReport| {
        let mut lease = life.renewed(before.clone(), 1, report, now);
        label_renewal(&mut lease, before, first.annotations());
        lease
    };
    let is_renewal = |lease: Lease| lease.labels().contains_key(names::RENEWAL);
    let renewed = write(&me, &first, &serving);
    assert!(!is_renewal(first.clone()) && is_renewal(renewed.clone()));
    assert!(is_renewal(write(&me, &renewed, &LeaseReport { bytes_to_send: 7, ..serving.clone() })));
    let measured = LeaseReport { disks: Some(Default::default()), ..serving.clone() };
    assert!(is_renewal(write(&me, &renewed, &measured)));
    assert!(!is_renewal(write(&me, &renewed, &leaving())));
    assert!(!is_renewal(write(&life("demo-1/b"), &renewed, &serving)));
    assert!(!is_renewal(me.released(renewed.clone(), 1, &serving, now)));
    let noted = |lease: &Lease, name: &str| {
        let mut lease = lease.clone();
        lease.annotations_mut().insert(name.to_owned(), "1".to_owned());
        lease
    };
    assert!(!is_renewal(write(&me, &noted(&renewed, names::ZONE), &serving)), "no broker has seen that");
    assert!(is_renewal(write(&me, &noted(&first, names::ZONE), &serving)), "all brokers have seen that");
    assert!(
        !is_renewal(write(&me, &noted(&first, names::BELIEVED_DEAD), &serving)),
        "the broker is alive after all"
    );
}

/// Other releases read these Leases during an upgrade.
#[test]
fn leases_match_the_golden_file() {
    let text = include_str!("golden.json").replace("VERSION", env!("CARGO_PKG_VERSION"));
    let golden: BTreeMap<String, Lease> = serde_json::from_str(&text).unwrap();
    let (mut life, now, topic) = (life("demo-1/a"), Timestamp::UNIX_EPOCH, Uuid::from_u128(7));
    life.place.features = Features::supported(true);
    let idle = life.first(4, owner(), now);
    assert_eq!(idle, golden["idle"]);
    assert_eq!(LeaseReport::decode(4, golden["idle"].annotations()), life.initial_report());

    life.place.rack = Some("north".into());
    let report = LeaseReport {
        draining: true,
        offline: format!("{topic}/0,12").parse().unwrap(),
        older: format!("{topic}/3").parse().unwrap(),
        deleted_for_good: PermanentDeletions([(topic, Uuid::from_u128(8))].into()),
        bytes_to_send: 700,
        object_storage: Some("Denied: 403".into()),
        is_startup_blocked: true,
        damage: Some("Repairing: 1 log".into()),
        owner_tokens: vec![Uuid::from_u128(1), Uuid::from_u128(2)],
        rollback: Some(r#"{"number":2,"rolledBack":true}"#.into()),
        ..life.initial_report()
    };
    let full = life.renewed(idle, 4, &report, now);
    assert_eq!(full, golden["full"]);
    assert_eq!(LeaseReport::decode(4, golden["full"].annotations()), report);
    assert_eq!(life.released(full, 4, &report, now), golden["released"]);
}

#[test]
fn a_released_lease_does_not_restore_a_removed_feature() {
    let (life, now, mut features) = (life("demo-1/a"), Timestamp::UNIX_EPOCH, serving().features);
    features.remove(CHECKED_TIMESTAMPS);
    let last = LeaseReport { features: features.clone(), ..serving() };
    let released = life.released(life.first(4, owner(), now), 4, &last, now);
    assert_eq!(LeaseReport::decode(4, released.annotations()).features, features);
}

#[test]
fn a_released_lease_keeps_the_outcome_of_a_cluster_stop_for_its_epoch() {
    let life = life("demo-1/a");
    let now = Timestamp::UNIX_EPOCH;
    for stop in [ClusterStop::ClientsClosed, ClusterStop::Saved, ClusterStop::Unsaved("no bucket".into())] {
        let last = LeaseReport { cluster_stop: Some(stop), ..serving() };
        let released = life.released(life.first(4, owner(), now), 4, &last, now);
        assert_eq!(LeaseReport::decode(4, released.annotations()).cluster_stop, last.cluster_stop);
        assert_eq!(LeaseReport::decode(5, released.annotations()).cluster_stop, None);
    }
}
