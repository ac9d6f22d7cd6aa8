use std::collections::BTreeMap;
use std::time::Duration;

use crate::Liveness::{Alive, Dead, Unknown};
use crate::lease::{LeaseSnapshot, LeaseTracker, Verdict};

const DURATION: Duration = Duration::from_secs(3);

fn at(millis: u64) -> Duration {
    Duration::from_millis(millis)
}

fn sight(epoch: i64, stamp: &str) -> LeaseSnapshot<'_> {
    LeaseSnapshot { epoch, stamp, duration: DURATION }
}

fn verdict_of<const N: usize>(brokers: [(i32, crate::Liveness); N]) -> Verdict {
    Verdict::Brokers(BTreeMap::from(brokers))
}

#[test]
fn listed_lease_is_unknown_until_renewed() {
    let mut leases = LeaseTracker::default();
    leases.observe(0, &sight(1, "a"), false, at(0));
    assert_eq!(leases.evaluate(at(1000)), verdict_of([(0, Unknown)]));
    leases.observe(0, &sight(1, "a"), true, at(1500));
    assert_eq!(leases.evaluate(at(1500)), verdict_of([(0, Unknown)]), "an unchanged Lease is not a renewal");
    leases.observe(0, &sight(1, "b"), true, at(2000));
    assert_eq!(leases.evaluate(at(2000)), verdict_of([(0, Alive)]));
    assert_eq!(leases.next_expiry(at(2000)), Some(at(5000)));
    assert_eq!(leases.evaluate(at(4999)), verdict_of([(0, Alive)]));
    assert_eq!(leases.evaluate(at(5000)), verdict_of([(0, Dead)]));
}

#[test]
fn a_new_broker_is_alive_at_once() {
    let mut leases = LeaseTracker::default();
    leases.observe(0, &sight(1, "a"), true, at(0));
    assert_eq!(leases.evaluate(at(0)), verdict_of([(0, Alive)]));
}

#[test]
fn watch_failure_restarts_expiry_timer() {
    let mut leases = LeaseTracker::default();
    leases.observe(0, &sight(1, "a"), true, at(0));
    leases.watch_broken(at(2900));
    assert_eq!(leases.evaluate(at(3100)), verdict_of([(0, Unknown)]));
    assert_eq!(leases.evaluate(at(5900)), verdict_of([(0, Dead)]));
}

#[test]
fn a_process_that_is_gone_is_dead_at_once_and_stays_so_through_a_late_renewal() {
    let mut leases = LeaseTracker::default();
    leases.observe(0, &sight(1, "a"), true, at(0));
    leases.record_exit(0, 1);
    assert_eq!(leases.evaluate(at(10)), verdict_of([(0, Dead)]));
    leases.observe(0, &sight(1, "b"), true, at(20));
    assert_eq!(leases.evaluate(at(20)), verdict_of([(0, Dead)]));
    leases.observe(0, &sight(1, "c"), true, at(1020));
    assert_eq!(leases.evaluate(at(1020)), verdict_of([(0, Alive)]), "two renewals overrule the signal");
    leases.record_exit(0, 1);
    leases.observe(0, &sight(2, "d"), true, at(1100));
    leases.record_exit(0, 1);
    assert_eq!(
        leases.evaluate(at(1100)),
        verdict_of([(0, Alive)]),
        "a signal for an old broker epoch is ignored"
    );
}

#[test]
fn simultaneous_expiries_suggest_api_server_problem() {
    let mut leases = LeaseTracker::default();
    for id in 0..3 {
        leases.observe(id, &sight(1, "a"), true, at(0));
    }
    leases.observe(2, &sight(1, "b"), true, at(1000));
    assert_eq!(leases.evaluate(at(3500)), Verdict::Suspicious(vec![0, 1]));
    leases.record_probe_response(0, at(3500));
    leases.record_exit(1, 1);
    assert_eq!(leases.evaluate(at(3500)), verdict_of([(0, Alive), (1, Dead), (2, Alive)]));
    leases.remove(1);
    assert_eq!(leases.evaluate(at(3500)), verdict_of([(0, Alive), (2, Alive)]));
}

#[test]
fn one_of_two_is_a_single_fault() {
    let mut leases = LeaseTracker::default();
    leases.observe(0, &sight(1, "a"), true, at(0));
    leases.observe(1, &sight(1, "a"), true, at(0));
    leases.observe(1, &sight(1, "b"), true, at(2000));
    assert_eq!(leases.evaluate(at(3000)), verdict_of([(0, Dead), (1, Alive)]));
}

/// Simulates three brokers for two minutes in 100 ms steps, and returns when each is first considered dead.
/// `renews` and `responses` say whether a broker renews its Lease or responds to a probe at a given time.
fn deaths(renews: impl Fn(i32, u64) -> bool, responses: impl Fn(i32, u64) -> bool) -> BTreeMap<i32, u64> {
    let (mut leases, mut deaths) = (LeaseTracker::default(), BTreeMap::new());
    for now in (0..120_000).step_by(100) {
        for id in (0..3).filter(|id| now == 0 || renews(*id, now)) {
            leases.observe(id, &sight(1, &now.to_string()), true, at(now));
        }
        for id in leases.begin_probes(at(now)).into_iter().filter(|id| responses(*id, now)) {
            leases.record_running(id, 1, at(now));
        }
        let Verdict::Brokers(all) = leases.evaluate(at(now)) else { panic!("most have expired at {now}") };
        for (id, _) in all.into_iter().filter(|(_, liveness)| *liveness != Alive) {
            assert!(!leases.has_expired_unprobed(id, at(now)));
            deaths.entry(id).or_insert(now);
        }
    }
    deaths
}

/// Returns true once every `millis`, with a different offset for each broker.
fn every(millis: u64, id: i32, now: u64) -> bool {
    (now + u64::from(id.unsigned_abs()) * (millis / 300) * 100).is_multiple_of(millis)
}

#[test]
fn probe_responses_keep_brokers_alive_during_slow_renewals() {
    for gap in [2_500, 3_000, 7_000, 21_000, 61_000, 1_000_000] {
        let renews = |id, now| every(if (10_000..80_000).contains(&now) { gap } else { 1_000 }, id, now);
        assert_eq!(deaths(renews, |_, _| true), BTreeMap::new(), "{gap}");
    }
}

#[test]
fn a_silent_machine_is_noticed_within_three_seconds_however_slow_writes_are() {
    for gap in [1_000, 7_000, 61_000] {
        let runs = |id, now| id != 1 || now < 50_000;
        let deaths = deaths(|id, now| runs(id, now) && every(gap, id, now), runs);
        assert!(deaths.len() == 1 && (50_000..=53_000).contains(&deaths[&1]), "{gap}: {deaths:?}");
    }
}

#[test]
fn only_broker_that_cannot_renew_is_dead_despite_probes() {
    let deaths = deaths(|id, now| (id != 1 || now < 50_000) && every(1_000, id, now), |_, _| true);
    assert!(deaths.len() == 1 && (59_000..=63_000).contains(&deaths[&1]), "{deaths:?}");
}

#[test]
fn probe_does_not_replace_first_renewal_while_others_renew() {
    for (others_renew, verdict) in [(true, Unknown), (false, Alive)] {
        let mut leases = LeaseTracker::default();
        for now in (0..=4_000).step_by(1_000) {
            leases.observe(0, &sight(1, "a"), false, at(now));
            let stamp = if others_renew { now.to_string() } else { String::new() };
            leases.observe(1, &sight(1, &stamp), false, at(now));
            (0..2).for_each(|id| leases.record_running(id, 1, at(now)));
        }
        assert_eq!(leases.evaluate(at(4_000)), verdict_of([(0, verdict), (1, Alive)]));
    }
}

#[test]
fn broker_is_probed_before_lease_expiry_counts() {
    let mut leases = LeaseTracker::default();
    leases.observe(0, &sight(1, "a"), true, at(0));
    assert_eq!((leases.begin_probes(at(1_000)), leases.next_overdue(at(1_000))), (vec![], Some(at(1_500))));
    assert!(leases.has_expired_unprobed(0, at(5_000)), "the operator was stalled");
    leases.record_exit(0, 1);
    assert!(!leases.has_expired_unprobed(0, at(5_000)), "no election waits for a process that is gone");
}
