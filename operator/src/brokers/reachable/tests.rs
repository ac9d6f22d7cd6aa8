//! Tests of withdrawing broker 0 of 2.

use std::time::Duration;

use milena_controller::Liveness;
use serde_json::json;

use super::RoutingChange::{AddLabel, ClearWithdrawn, MarkWithdrawn, RemoveLabel};
use super::*;
use crate::brokers::tests::{lease, pod, terminated};

const START: Instant = Duration::ZERO;
const EXPIRED: Instant = Duration::from_secs(3);
const DEAD: (&str, &str) = (names::BELIEVED_DEAD, "1");
const WITHDRAWN: (&str, &str) = (names::WITHDRAWN, "key");

fn apply_lease(brokers: &mut Brokers, broker: i32, now: Instant, annotations: &[(&str, &str)]) {
    let mut lease = lease(broker, 1, u32::try_from(now.as_secs()).unwrap());
    lease
        .annotations_mut()
        .extend(annotations.iter().map(|&(name, value)| (name.to_owned(), value.to_owned())));
    brokers.apply_lease("demo", &lease, true, now);
}

fn declared_dead() -> Brokers {
    let mut brokers = Brokers::default();
    apply_lease(&mut brokers, 0, START, &[DEAD]);
    apply_lease(&mut brokers, 1, EXPIRED, &[]);
    for broker in 0..2 {
        brokers.apply_pod("demo", &pod(broker, json!({})), START);
    }
    brokers
}

fn withdrawn() -> Brokers {
    let mut brokers = declared_dead();
    apply_lease(&mut brokers, 0, START, &[DEAD, WITHDRAWN]);
    assert!(matches!(changes(&brokers)[..], [(0, RemoveLabel(_))]));
    brokers.apply_label(0, "", false);
    brokers
}

fn changes(brokers: &Brokers) -> Vec<(i32, RoutingChange)> {
    brokers.routing_changes("key", |_| false, EXPIRED)
}

#[test]
fn withdrawal_needs_failed_probe_expired_lease_and_finished_elections() {
    let mut brokers = declared_dead();
    assert_eq!(changes(&brokers), []);
    brokers.apply_reachability(0, true, START);
    assert_eq!(changes(&brokers), []);
    brokers.apply_reachability(0, false, START);
    assert_eq!(brokers.routing_changes("key", |_| false, EXPIRED / 2), []);
    assert_eq!(brokers.routing_changes("key", |_| true, EXPIRED), []);
    assert!(matches!(changes(&brokers)[..], [(0, MarkWithdrawn(_))]));
}

#[test]
fn crashed_and_replaced_pods_stay_in_their_services() {
    let (mut crashed, mut replaced) = (declared_dead(), declared_dead());
    crashed.apply_pod("demo", &pod(0, terminated("2026-01-01T00:02:00Z")), START);
    replaced.remove_pod("demo", "demo-0", START);
    replaced.apply_pod("demo", &pod(0, json!({})), START);
    for mut brokers in [crashed, replaced] {
        brokers.apply_reachability(0, false, START);
        assert_eq!(changes(&brokers), []);
    }
}

#[test]
fn withdrawal_ends_when_no_other_broker_is_up() {
    let mut brokers = withdrawn();
    apply_lease(&mut brokers, 1, START, &[DEAD]);
    (0..2).for_each(|broker| brokers.apply_reachability(broker, false, START));
    assert!(matches!(changes(&brokers)[..], [(0, AddLabel(_))]));
}

#[test]
fn new_operator_keeps_withdrawal_until_broker_responds() {
    let mut brokers = withdrawn();
    assert_eq!(changes(&brokers), []);
    assert!(matches!(brokers.routing_changes("new", |_| false, START)[..], [(0, MarkWithdrawn(_))]));
    brokers.apply_reachability(0, true, START);
    assert!(matches!(changes(&brokers)[..], [(0, AddLabel(_))]));
}

#[test]
fn returning_broker_is_electable_only_after_its_label_is_back() {
    let mut brokers = withdrawn();
    apply_lease(&mut brokers, 0, EXPIRED, &[WITHDRAWN]);
    assert_eq!(brokers.evaluate(EXPIRED)[&0].liveness, Liveness::Unknown);
    assert!(matches!(changes(&brokers)[..], [(0, AddLabel(_))]));
    brokers.apply_label(0, "", true);
    assert_eq!(changes(&brokers), [(0, ClearWithdrawn)]);
    apply_lease(&mut brokers, 0, EXPIRED, &[]);
    assert_eq!(brokers.evaluate(EXPIRED)[&0].liveness, Liveness::Alive);
}
