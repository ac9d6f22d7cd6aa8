//! Tests of broker liveness based on Leases, pods and connections.

use std::collections::BTreeMap;
use std::time::Duration;

use k8s_openapi::api::coordination::v1::Lease;
use k8s_openapi::api::core::v1::Pod;
use k8s_openapi::apimachinery::pkg::apis::meta::v1::Time;
use k8s_openapi::jiff::Timestamp;
use kube::ResourceExt as _;
use milena_cluster_protocol::operator_annotation;
use milena_controller::Liveness;
use milena_crds::{KafkaPartitions, names};
use serde_json::json;

use super::{Brokers, MembershipChanges, MissingOperatorKey, UnverifiedBroker};

const SECOND: Duration = Duration::from_secs(1);

pub(crate) fn lease(broker: i32, epoch: i32, renewed: u32) -> Lease {
    serde_json::from_value(json!({
        "metadata": {
            "name": format!("demo-{broker}"),
            "annotations": {
                "milena.dev/log-generation": "9f2c41d7-0",
                "milena.dev/pod-ip": "127.0.0.1",
                "milena.dev/version": "0.2.2",
            },
        },
        "spec": {
            "holderIdentity": "demo-0_1", "leaseDurationSeconds": 3, "leaseTransitions": epoch,
            "acquireTime": "2026-01-01T00:00:10.500000Z",
            "renewTime": format!("2026-01-01T00:01:{renewed:02}.000000Z"),
        },
    }))
    .unwrap()
}

pub(crate) fn pod(broker: i32, state: serde_json::Value) -> Pod {
    serde_json::from_value(json!({
        "metadata": { "name": format!("demo-{broker}"), "labels": { "milena.dev/reachable": "true" } },
        "status": { "containerStatuses": [{
            "name": "broker", "image": "", "imageID": "", "ready": false, "restartCount": 0,
            "state": state,
        }] },
    }))
    .unwrap()
}

pub(crate) fn terminated(at: &str) -> serde_json::Value {
    json!({ "terminated": { "exitCode": 137, "finishedAt": at } })
}

fn liveness(brokers: &Brokers, broker: i32, now: Duration) -> Liveness {
    brokers.evaluate(now).get(&broker).map_or(Liveness::Dead, |broker| broker.liveness)
}

/// Returns the state of a cluster whose only broker has just renewed its Lease.
fn running() -> Brokers {
    let mut brokers = Brokers::default();
    assert!(brokers.apply_lease("demo", &lease(0, 1, 0), true, Duration::ZERO));
    assert_eq!(liveness(&brokers, 0, Duration::ZERO), Liveness::Alive);
    brokers
}

#[test]
fn final_restore_point_is_outdated_once_another_broker_starts() {
    let mut brokers = Brokers::default();
    let mut saved = lease(0, 1, 0);
    saved.annotations_mut().insert("milena.dev/cluster-stop".to_owned(), "1 Saved".to_owned());
    let mut other = lease(1, 1, 30);
    for lease in [&saved, &other] {
        brokers.apply_lease("demo", lease, true, SECOND);
    }
    assert!(brokers.cluster_stop().is_some());
    let spec = other.spec.as_mut().unwrap();
    spec.acquire_time = spec.renew_time.clone();
    brokers.apply_lease("demo", &other, true, SECOND);
    assert_eq!(brokers.cluster_stop(), None);
}

#[test]
fn restored_lease_is_no_renewal() {
    let mut brokers = running();
    for _ in 0..2 {
        brokers.apply_lease("demo", &lease(0, 1, 0), true, SECOND);
        assert!(!brokers.has_renewed(0));
        brokers.apply_lease("demo", &lease(0, 1, 1), true, SECOND);
        assert!(brokers.has_renewed(0));
        brokers.remove_lease("demo", "demo-0");
    }
}

#[test]
fn broker_that_waits_for_a_bucket_decision_gets_no_partitions() {
    let unchecked = "Denied: this cluster is new, and starts once it has checked its bucket for backups: 403";
    for (status, blocked, expected) in [
        ("Denied: any wording", Some("1 true"), Liveness::Unknown),
        (unchecked, Some("1 false"), Liveness::Alive),
        ("Ready", Some("0 true"), Liveness::Alive),
    ] {
        let (mut brokers, mut waiting) = (running(), lease(0, 1, 1));
        let annotations = waiting.metadata.annotations.as_mut().unwrap();
        annotations.insert("milena.dev/object-storage".to_owned(), status.to_owned());
        annotations.extend(blocked.map(|text| ("milena.dev/startup-blocked".to_owned(), text.to_owned())));
        assert!(brokers.apply_lease("demo", &waiting, true, SECOND));
        assert_eq!(liveness(&brokers, 0, SECOND), expected);
    }
}

#[test]
fn renewal_is_not_a_change() {
    let mut brokers = running();
    for second in 1..10 {
        assert!(!brokers.apply_lease("demo", &lease(0, 1, second), true, SECOND * second));
    }
    assert!(
        brokers.apply_lease("demo", &lease(0, 2, 10), true, SECOND * 10),
        "a new incarnation is a change"
    );
    let mut draining = lease(0, 2, 11);
    draining
        .metadata
        .annotations
        .as_mut()
        .unwrap()
        .insert("milena.dev/draining".to_owned(), "true".to_owned());
    assert!(brokers.apply_lease("demo", &draining, true, SECOND * 11));
    assert!(brokers.evaluate(SECOND * 11)[&0].draining);
}

#[test]
fn listed_lease_has_unknown_liveness() {
    let mut brokers = Brokers::default();
    brokers.apply_lease("demo", &lease(0, 1, 0), false, Duration::ZERO);
    assert_eq!(liveness(&brokers, 0, Duration::ZERO), Liveness::Unknown);
    assert!(
        brokers.apply_lease("demo", &lease(0, 1, 1), true, SECOND),
        "the first observed renewal is a change"
    );
    assert_eq!(liveness(&brokers, 0, SECOND), Liveness::Alive);
}

#[test]
fn unrenewed_lease_expires() {
    let brokers = running();
    assert_eq!(brokers.next_expiry(Duration::ZERO), Some(SECOND * 3));
    assert_eq!(liveness(&brokers, 0, SECOND * 2), Liveness::Alive);
    assert_eq!(liveness(&brokers, 0, SECOND * 3), Liveness::Dead);
    assert_eq!(brokers.expired(SECOND * 3).keys().collect::<Vec<_>>(), [&0]);
}

#[test]
fn released_lease_means_dead_immediately() {
    let mut brokers = running();
    let mut released = lease(0, 1, 1);
    released.spec.as_mut().unwrap().holder_identity = None;
    assert!(brokers.apply_lease("demo", &released, true, SECOND));
    assert_eq!(liveness(&brokers, 0, SECOND), Liveness::Dead);
}

#[test]
fn connected_broker_survives_foreign_lease_release_or_deletion() {
    let mut given_back = lease(0, 1, 1);
    given_back.spec.as_mut().unwrap().holder_identity = None;
    let mut short = lease(0, 1, 1);
    short.spec.as_mut().unwrap().lease_duration_seconds = Some(0);
    let mut brokers = running();
    brokers.apply_lease("demo", &short, true, SECOND);
    assert_eq!(liveness(&brokers, 0, SECOND * 3), Liveness::Alive);
    let changes: [&dyn Fn(&mut Brokers) -> bool; 2] =
        [&|brokers| brokers.apply_lease("demo", &given_back, true, SECOND), &|brokers| {
            brokers.remove_lease("demo", "demo-0")
        }];
    for change in changes {
        let mut brokers = running();
        let connection = brokers.connected().hold(0);
        assert!(change(&mut brokers));
        assert_eq!(liveness(&brokers, 0, SECOND), Liveness::Unknown, "the process is still connected");
        assert!(brokers.next_expiry(SECOND).is_some());
        drop(connection);
        assert_eq!(liveness(&brokers, 0, SECOND), Liveness::Dead, "the process has disconnected");
        // A broker whose Lease was released or deleted must acquire it again in time. Otherwise it counts as
        // dead, even if it is still connected to the operator.
        let _connection = brokers.connected().hold(0);
        assert_eq!(liveness(&brokers, 0, SECOND * 4), Liveness::Dead);
    }
}

#[test]
fn simultaneous_expiries_are_suspicious() {
    let mut brokers = running();
    brokers.apply_lease("demo", &lease(1, 1, 0), true, Duration::ZERO);
    let late = SECOND * 3;
    assert!(brokers.is_suspicious(late));
    assert_eq!(brokers.expired(late).len(), 2);
    assert_eq!(liveness(&brokers, 0, late), Liveness::Unknown);
    brokers.apply_probe_response(0, late);
    brokers.apply_exit(1, 1, late);
    assert_eq!((liveness(&brokers, 0, late), liveness(&brokers, 1, late)), (Liveness::Alive, Liveness::Dead));
}

#[test]
fn terminated_container_means_dead() {
    for (finished, dead) in [("2026-01-01T00:00:12Z", true), ("2026-01-01T00:00:10Z", false)] {
        let mut brokers = running();
        assert_eq!(brokers.apply_pod("demo", &pod(0, terminated(finished)), SECOND), dead, "{finished}");
        assert_eq!(liveness(&brokers, 0, SECOND) == Liveness::Dead, dead);
        // The old container's termination does not make the restarted broker count as dead.
        brokers.apply_lease("demo", &lease(0, 2, 2), true, SECOND);
        assert_eq!(liveness(&brokers, 0, SECOND), Liveness::Alive);
    }
    let mut brokers = running();
    assert!(!brokers.apply_pod("demo", &pod(0, json!({ "running": {} })), SECOND));
    assert!(
        !brokers.apply_pod("demo", &pod(7, terminated("2026-01-01T00:00:12Z")), SECOND),
        "unknown broker"
    );
    assert!(brokers.remove_pod("demo", "demo-0", SECOND));
}

#[test]
fn reachable_label_follows_pod_termination() {
    let mut brokers = running();
    let (is_running, mut goes) = (pod(0, json!({ "running": {} })), pod(0, json!({ "running": {} })));
    assert!(!brokers.apply_pod("demo", &is_running, SECOND));
    goes.metadata.deletion_timestamp = Some(Time(Timestamp::UNIX_EPOCH));
    assert!(brokers.apply_pod("demo", &goes, SECOND), "the label must be removed");
    goes.metadata.labels = None;
    assert!(!brokers.apply_pod("demo", &goes, SECOND), "the label is already removed");
    goes.metadata.deletion_timestamp = None;
    assert!(brokers.apply_pod("demo", &goes, SECOND), "a running pod needs the label");
}

#[test]
fn invalid_leases_are_ignored() {
    let mut brokers = Brokers::default();
    let mut wrong = lease(0, 1, 0);
    wrong.metadata.annotations = None;
    assert!(!brokers.apply_lease("demo", &wrong, true, Duration::ZERO));
    let mut other = lease(0, 1, 0);
    other.metadata.name = Some("demo-x".to_owned());
    assert!(!brokers.apply_lease("demo", &other, true, Duration::ZERO));
    assert!(brokers.evaluate(Duration::ZERO).is_empty());
}

#[test]
fn version_is_reported_only_if_uniform() {
    let mut brokers = running();
    assert_eq!(brokers.version(&[0].into()).as_deref(), Some("0.2.2"));
    assert_eq!(brokers.version(&[0, 1].into()), None, "one is missing");
    let mut newer = lease(1, 1, 0);
    newer.metadata.annotations.as_mut().unwrap().insert("milena.dev/version".to_owned(), "0.3.0".to_owned());
    brokers.apply_lease("demo", &newer, true, Duration::ZERO);
    assert_eq!(brokers.version(&[0, 1].into()), None, "they differ");
    assert_eq!(brokers.version(&[].into()), None);
}

#[test]
fn offline_partitions_annotation_is_applied() {
    let mut brokers = running();
    let mut with_offline_partitions = lease(0, 1, 1);
    let text = "67e55044-10b1-426f-9247-bb680e5fe0c8/3,4";
    with_offline_partitions
        .metadata
        .annotations
        .get_or_insert_default()
        .insert("milena.dev/offline-partitions".into(), text.into());
    assert!(brokers.apply_lease("demo", &with_offline_partitions, true, SECOND), "more than a renewal");
    let offline = brokers.evaluate(SECOND)[&0].offline.clone();
    assert_eq!(offline.to_string(), text);
    assert_eq!(brokers.with_offline_partitions().into_iter().collect::<Vec<_>>(), [(0, offline)]);
    assert!(brokers.apply_lease("demo", &lease(0, 1, 2), true, 2 * SECOND));
    assert!(brokers.with_offline_partitions().is_empty(), "repaired");
}

#[test]
fn dead_broker_is_marked_once_per_epoch() {
    let mut brokers = running();
    assert!(brokers.unmarked(SECOND).is_empty());
    brokers.apply_exit(0, 1, SECOND);
    let reported: Vec<_> = brokers.unmarked(SECOND).into_iter().map(|one| (one.broker, one.epoch)).collect();
    assert_eq!(reported, [(0, 1)]);
    let mut noted = lease(0, 1, 0);
    noted.metadata.annotations.get_or_insert_default().insert("milena.dev/believed-dead".into(), "1".into());
    brokers.apply_lease("demo", &noted, true, SECOND);
    assert_eq!(liveness(&brokers, 0, SECOND), Liveness::Dead, "an annotation is not a renewal");
    assert!(brokers.unmarked(SECOND).is_empty());
    // After the broker restarts, its Lease briefly keeps the `believed-dead` annotation of the old process.
    // That annotation must not apply to the new process.
    let mut next = lease(0, 2, 1);
    next.metadata.annotations.clone_from(&noted.metadata.annotations);
    brokers.apply_lease("demo", &next, true, SECOND);
    assert!(brokers.unmarked(SECOND).is_empty());
    assert_eq!(brokers.unmarked(SECOND * 4)[0].epoch, 2);
}

#[test]
fn cleanly_stopped_broker_is_not_marked() {
    let mut brokers = running();
    let mut released = lease(0, 1, 1);
    released.spec.as_mut().unwrap().holder_identity = None;
    brokers.apply_lease("demo", &released, true, SECOND);
    assert_eq!(liveness(&brokers, 0, SECOND), Liveness::Dead);
    assert!(brokers.unmarked(SECOND).is_empty(), "the Lease is already released");
}

#[test]
fn rack_defaults_to_node_zone() {
    let mut brokers = Brokers::default();
    let mut placed = pod(0, json!({ "running": {} }));
    placed.spec.get_or_insert_default().node_name = Some("north-1".to_owned());
    assert!(brokers.apply_pod("demo", &placed, Duration::ZERO), "the node's zone must be read");
    assert!(!brokers.apply_pod("demo", &placed, Duration::ZERO));
    brokers.apply_zone("north-1".to_owned(), Some("north".to_owned()));
    brokers.apply_lease("demo", &lease(0, 1, 0), true, Duration::ZERO);
    assert_eq!(brokers.evaluate(Duration::ZERO)[&0].rack.as_deref(), Some("north"));
    assert_eq!(brokers.zone_updates().len(), 1, "the zone must be written to the Lease");

    let noted = |name: &str, zone: &str| {
        let mut lease = lease(0, 1, 1);
        lease.metadata.annotations.as_mut().unwrap().insert(name.to_owned(), zone.to_owned());
        lease
    };
    brokers.apply_lease("demo", &noted("milena.dev/zone", "south"), true, SECOND);
    assert_eq!(brokers.zone_updates().len(), 1, "it ran elsewhere before");
    assert_eq!(brokers.evaluate(SECOND)[&0].rack.as_deref(), Some("north"));
    brokers.apply_lease("demo", &noted("milena.dev/zone", "north"), true, SECOND);
    assert_eq!(brokers.zone_updates(), vec![]);
    brokers.apply_lease("demo", &noted("milena.dev/rack", "north"), true, SECOND);
    assert_eq!(brokers.zone_updates(), vec![], "the pod knows its zone");
}

/// Returns a cluster whose broker runs on the node `n`, and whose pod was created in the zone `north`.
fn created_in_north() -> (Brokers, Lease) {
    let mut brokers = Brokers::default();
    let mut placed = pod(0, json!({ "running": {} }));
    placed.spec.get_or_insert_default().node_name = Some("n".to_owned());
    brokers.apply_pod("demo", &placed, Duration::ZERO);
    let mut lease = lease(0, 1, 0);
    lease.annotations_mut().insert(names::RACK.to_owned(), "north".to_owned());
    brokers.apply_lease("demo", &lease, true, Duration::ZERO);
    (brokers, lease)
}

fn rack(brokers: &Brokers) -> Option<String> {
    brokers.evaluate(Duration::ZERO)[&0].rack.clone()
}

#[test]
fn node_label_overrides_the_zone_of_the_pod() {
    let (mut brokers, mut lease) = created_in_north();
    brokers.apply_zone("n".to_owned(), Some("north".to_owned()));
    for label in [Some("south"), None, Some("north")] {
        let label = label.map(str::to_owned);
        brokers.apply_watched_zones(|_| label.clone());
        assert_eq!(brokers.unread_nodes(), ["n"]);
        brokers.apply_zone("n".to_owned(), label.clone());
        assert_eq!((rack(&brokers), brokers.unread_nodes()), (label.clone(), vec![]));
        let update = brokers.zone_updates().remove(0);
        assert_eq!(update.zone, label);
        lease.annotations_mut().insert(names::ZONE.to_owned(), label.unwrap_or_default());
        lease.annotations_mut().insert(names::ZONE_OF_POD.to_owned(), update.pod_ip);
        brokers.apply_lease("demo", &lease, true, Duration::ZERO);
        assert_eq!(brokers.zone_updates(), vec![]);
    }
}

#[test]
fn zone_in_the_pod_labels_of_the_spec_is_kept() {
    let (mut brokers, _) = created_in_north();
    brokers.apply_zone("n".to_owned(), None);
    for (label, expected) in [("topology.kubernetes.io/zone", Some("north")), ("team", None)] {
        let spec = serde_json::json!({ "brokers": 1, "storage": { "size": "1Gi" }, "pod": { "labels": { label: "north" } } });
        brokers.apply_configured_zones(&serde_json::from_value(spec).unwrap());
        assert_eq!(rack(&brokers).as_deref(), expected);
        assert_eq!(brokers.zone_updates().is_empty(), expected.is_some());
    }
}

#[test]
fn override_of_the_zone_ends_with_the_pod() {
    let (mut brokers, mut lease) = created_in_north();
    lease.annotations_mut().insert(names::ZONE.to_owned(), "south".to_owned());
    for (pod_ip, expected) in [("127.0.0.1", "south"), ("127.0.0.9", "north")] {
        lease.annotations_mut().insert(names::ZONE_OF_POD.to_owned(), pod_ip.to_owned());
        brokers.apply_lease("demo", &lease, true, Duration::ZERO);
        assert_eq!(rack(&brokers).as_deref(), Some(expected));
    }
}

#[test]
fn failed_read_of_a_node_changes_no_zone() {
    for fail in [Brokers::apply_missing_node, Brokers::apply_forbidden_node] {
        for was_read in [false, true] {
            let (mut brokers, _) = created_in_north();
            if was_read {
                brokers.apply_zone("n".to_owned(), Some("north".to_owned()));
            }
            brokers.apply_watched_zones(|_| None);
            fail(&mut brokers, "n");
            assert_eq!((rack(&brokers).as_deref(), brokers.zone_updates()), (Some("north"), vec![]));
            brokers.apply_watched_zones(|_| Some("south".to_owned()));
            assert_eq!(brokers.unread_nodes(), ["n"]);
        }
    }
}

#[test]
fn forbidden_read_is_retried_only_if_the_label_has_changed() {
    let (mut brokers, _) = created_in_north();
    brokers.apply_watched_zones(|_| None);
    brokers.apply_forbidden_node("n");
    assert!(brokers.unread_nodes().is_empty());
    brokers.apply_zone("n".to_owned(), Some("north".to_owned()));
    brokers.apply_forbidden_node("n");
    assert_eq!(brokers.unread_nodes(), ["n"]);
}

#[test]
fn bytes_to_send_are_summed_without_reconcile() {
    let mut brokers = running();
    brokers.apply_lease("demo", &lease(1, 1, 0), true, Duration::ZERO);
    for (broker, bytes) in [(0, "700"), (1, "300"), (1, "200")] {
        let mut lease = lease(broker, 1, 1);
        lease
            .metadata
            .annotations
            .as_mut()
            .unwrap()
            .insert("milena.dev/bytes-to-send".to_owned(), bytes.to_owned());
        assert!(!brokers.apply_lease("demo", &lease, true, SECOND));
    }
    assert_eq!(brokers.bytes_to_send(), 900);
    brokers.apply_lease("demo", &lease(0, 1, 2), true, SECOND);
    brokers.remove_lease("demo", "demo-1");
    assert_eq!(brokers.bytes_to_send(), 0);
}

#[test]
fn zone_follows_current_node() {
    let mut brokers = running();
    let on = |node: Option<&str>| {
        let mut pod = pod(0, json!({ "running": {} }));
        pod.spec.get_or_insert_default().node_name = node.map(str::to_owned);
        pod
    };
    assert!(!brokers.apply_pod("demo", &on(None), Duration::ZERO), "not scheduled yet");
    assert!(brokers.apply_pod("demo", &on(Some("a")), Duration::ZERO));
    assert!(!brokers.apply_pod("demo", &on(Some("a")), Duration::ZERO));
    assert_eq!((rack(&brokers), brokers.unread_nodes()), (None, vec!["a".to_owned()]));
    brokers.apply_zone("a".to_owned(), Some("north".to_owned()));
    assert_eq!((rack(&brokers).as_deref(), brokers.unread_nodes()), (Some("north"), vec![]));
    assert!(brokers.apply_pod("demo", &on(Some("b")), Duration::ZERO), "elsewhere");
    assert_eq!(rack(&brokers), None);
    brokers.apply_zone("b".to_owned(), None);
    assert_eq!(
        (rack(&brokers), brokers.unread_nodes()),
        (None, vec![]),
        "a node without a zone is not read again"
    );
    brokers.remove_pod("demo", "demo-0", Duration::ZERO);
    assert!(brokers.apply_pod("demo", &on(Some("a")), Duration::ZERO));
    assert_eq!(rack(&brokers).as_deref(), Some("north"));
}

#[test]
fn operator_key_is_published_once_per_epoch() {
    let (mine, other) = ("5c".repeat(32).parse().unwrap(), "a0".repeat(32).parse().unwrap());
    let mut brokers = running();
    let missing_key = |broker, epoch| vec![MissingOperatorKey { broker, epoch }];
    assert_eq!(brokers.lacking_operator_key(mine), missing_key(0, 1));
    let reported = |epoch: i32, key, life: i32| {
        let mut lease = lease(0, epoch, 1);
        let note = operator_annotation(key, life);
        lease.metadata.annotations.as_mut().unwrap().insert("milena.dev/operator-key".to_owned(), note);
        lease
    };
    brokers.apply_lease("demo", &reported(1, other, 1), true, SECOND);
    assert_eq!(
        brokers.lacking_operator_key(mine),
        missing_key(0, 1),
        "another replica was the leader before"
    );
    assert!(brokers.apply_lease("demo", &reported(1, mine, 1), true, SECOND));
    assert_eq!(brokers.lacking_operator_key(mine), []);
    brokers.apply_lease("demo", &reported(2, mine, 1), true, SECOND);
    assert_eq!(brokers.lacking_operator_key(mine), missing_key(0, 2), "the broker has restarted");
    let mut released = lease(0, 2, 2);
    released.spec.as_mut().unwrap().holder_identity = None;
    brokers.apply_lease("demo", &released, true, SECOND);
    assert_eq!(brokers.lacking_operator_key(mine), [], "the broker has stopped");
}

#[test]
fn broker_without_a_key_for_its_epoch_is_not_contacted() {
    let mut brokers = running();
    let address =
        |brokers: &Brokers| brokers.processes()[&0].target().map(|(address, _)| address.to_string());
    assert_eq!(address(&brokers), None);
    let mut newer = lease(0, 2, 1);
    let note = format!("epoch=2 port=9091 key={}", "5c".repeat(32));
    newer.metadata.annotations.as_mut().unwrap().insert("milena.dev/internal-endpoint".to_owned(), note);
    brokers.apply_lease("demo", &newer, true, SECOND);
    assert_eq!(address(&brokers).as_deref(), Some("127.0.0.1:9091"));
    newer.spec.as_mut().unwrap().lease_transitions = Some(3);
    brokers.apply_lease("demo", &newer, true, SECOND);
    assert_eq!(address(&brokers), None);
}

#[test]
fn late_response_restores_no_old_epoch_or_deleted_lease() {
    let at = |epoch, version: &str| {
        let mut lease = lease(0, epoch, 1);
        lease.metadata.resource_version = Some(version.to_owned());
        lease
    };
    let (mut brokers, now) = (Brokers::default(), crate::clock::Clock::start().now());
    let epochs =
        |brokers: &Brokers| brokers.processes().into_values().map(|one| one.epoch).collect::<Vec<_>>();
    brokers.apply_lease("demo", &at(2, "10"), true, now);
    brokers.apply_lease_response("demo", &at(1, "9"), now);
    assert_eq!(epochs(&brokers), [2]);
    brokers.apply_lease_response("demo", &at(3, "11"), now);
    assert_eq!(epochs(&brokers), [3]);
    brokers.remove_lease("demo", "demo-0");
    brokers.apply_lease_response("demo", &at(3, "11"), now);
    assert!(epochs(&brokers).is_empty());
}

/// Returns the KafkaPartitions object `demo-members`, whose annotations register the brokers' addresses and
/// keys.
pub(crate) fn members(annotations: &[(&str, &str)]) -> KafkaPartitions {
    let annotations: BTreeMap<_, _> = annotations.iter().copied().collect();
    let metadata = json!({ "name": "demo-members", "annotations": annotations });
    serde_json::from_value(json!({
        "apiVersion": "milena.dev/v1alpha1", "kind": "KafkaPartitions", "metadata": metadata, "spec": { "cluster": "demo" },
    }))
    .unwrap()
}

pub(crate) fn pod_at(address: &str) -> Pod {
    let mut pod = pod(0, json!({ "running": {} }));
    pod.spec.get_or_insert_default().service_account_name = Some("demo-broker".to_owned());
    pod.status.get_or_insert_default().pod_ip = Some(address.to_owned());
    pod
}

#[test]
fn registration_overrides_lease_address_and_key() {
    let (own, strangers) = ("5c".repeat(32), "a0".repeat(32));
    let mut brokers = running();
    let mut forged = lease(0, 1, 1);
    let endpoint = format!("epoch=1 port=9099 key={strangers}");
    forged.metadata.annotations.as_mut().unwrap().insert("milena.dev/internal-endpoint".to_owned(), endpoint);
    brokers.apply_lease("demo", &forged, true, SECOND);
    let process = |brokers: &Brokers| {
        let process = &brokers.processes()[&0];
        (
            process.target().map(|(address, _)| address.to_string()),
            process.internal.map(|endpoint| endpoint.key.to_string()),
        )
    };
    assert_eq!(
        process(&brokers),
        (Some("127.0.0.1:9099".to_owned()), Some(strangers)),
        "the members are not registered yet"
    );
    brokers.set_members_known(true);
    assert_eq!(process(&brokers), (None, None), "the broker is not registered");
    let registration = format!("epoch=1 address=10.0.0.5 port=9091 key={own}");
    brokers.apply_members(Some(&members(&[("milena.dev/broker-0", &registration)])));
    assert_eq!(process(&brokers), (Some("10.0.0.5:9091".to_owned()), Some(own)));
    brokers.apply_members(Some(&members(&[("milena.dev/broker-0", "epoch=1 address=10.0.0.5")])));
    assert_eq!(process(&brokers), (None, None), "the registration has no key");
}

#[test]
fn restored_objects_do_not_point_to_original_brokers() {
    let in_clone = |endpoint: &str, epoch| {
        let mut lease = lease(0, epoch, 1);
        lease.metadata.namespace = Some("clone".to_owned());
        lease.metadata.annotations.as_mut().unwrap().insert("milena.dev/endpoint".into(), endpoint.into());
        lease
    };
    let mut brokers = Brokers::default();
    brokers.set_members_known(true);
    let registration = format!("epoch=1 address=10.0.0.5 port=9091 key={}", "5c".repeat(32));
    brokers.apply_members(Some(&members(&[("milena.dev/broker-0", &registration)])));
    brokers.apply_lease("demo", &in_clone("demo-broker-0.first.svc:9092", 1), true, SECOND);
    assert!(brokers.processes().is_empty());
    brokers.apply_lease("demo", &in_clone("demo-broker-0.clone.svc:9092", 2), true, SECOND);
    assert_eq!(brokers.processes()[&0].target(), None);
}

#[test]
fn changed_key_must_be_verified() {
    let (mine, key, next) = ("5c".repeat(32), "a0".repeat(32), "b1".repeat(32));
    let operator = mine.parse().unwrap();
    let parsed = |epoch: i32, key: Option<&str>| {
        let mut lease = lease(0, epoch, 1);
        let endpoint = key.map(|key| format!("epoch={epoch} port=9091 key={key}"));
        let annotations = lease.metadata.annotations.as_mut().unwrap();
        annotations.extend(endpoint.map(|endpoint| ("milena.dev/internal-endpoint".to_owned(), endpoint)));
        lease
    };
    let mut brokers = Brokers::default();
    brokers.apply_lease("demo", &parsed(1, Some(&key)), true, SECOND);
    assert_eq!(brokers.membership_changes(operator, &[0].into()).unverified, [], "no pod runs");
    assert!(brokers.apply_pod("demo", &pod_at("10.0.0.5"), SECOND), "the new address is a change");
    let unverified =
        |epoch, port| vec![UnverifiedBroker { broker: 0, epoch, address: "10.0.0.5".parse().unwrap(), port }];
    let missing = brokers.membership_changes(operator, &[0].into());
    assert!(missing.operator && missing.unverified == unverified(1, 9091) && !brokers.has_all_members());

    let known = format!("epoch=1 address=10.0.0.5 port=9091 key={key}");
    brokers.apply_members(Some(&members(&[("milena.dev/operator", &mine), ("milena.dev/broker-0", &known)])));
    assert_eq!(brokers.membership_changes(operator, &[0].into()), MembershipChanges::default());
    assert!(brokers.has_all_members());
    brokers.apply_lease("demo", &parsed(2, Some(&next)), true, SECOND);
    assert_eq!(
        brokers.membership_changes(operator, &[0].into()).unverified,
        unverified(2, 9091),
        "another process"
    );
    brokers.apply_lease("demo", &parsed(3, None), true, SECOND);
    assert_eq!(
        brokers.membership_changes(operator, &[0].into()).unverified,
        [],
        "a broker without a key cannot be verified"
    );
    brokers.remove_pod("demo", "demo-0", SECOND);
    assert!(brokers.membership_changes(operator, &[].into()).departed.is_empty(), "its Lease is still held");
    brokers.remove_lease("demo", "demo-0");
    assert_eq!(
        (
            brokers.membership_changes(operator, &[0].into()).departed,
            brokers.membership_changes(operator, &[].into()).departed
        ),
        (vec![], vec![0])
    );
}
