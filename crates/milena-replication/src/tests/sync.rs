//! Tests of the rule that replicas sync unless the ISR spans two zones.

use milena_crds::partition::PartitionState;

use super::world::{B, C, ME, all_healthy, conditions, dead, fetched, fetched_at, member, state, three};
use crate::{BrokerZones, Conditions, Leader, Leadership, Outcome, Replica, Source};

const MAX_LAG_MS: i64 = 1000;

/// Returns the zones of brokers 0, 1 and so on, one letter each. A question mark is an unknown zone.
fn zones(letters: &str) -> BrokerZones {
    let known = (0..).zip(letters.chars()).filter(|(_, letter)| *letter != '?');
    known.map(|(id, letter)| (id, letter.to_string().into())).collect()
}

/// Returns a leader whose 10 records are committed, but not synced.
fn lead(state: &PartitionState, letters: &str) -> Leader {
    let conditions = Conditions { min_in_sync: 1, high_watermark: 10, ..conditions(10) };
    let leader = Leader::new(member(ME), state, Leadership::Elected, &conditions, Some(zones(letters)));
    let mut leader = leader.unwrap();
    for follower in [B, C] {
        fetched(&mut leader, follower, 10);
    }
    leader
}

fn report_sync(leader: &mut Leader, end: i64) {
    leader.synced(end, 0);
    leader.appended(end, end, 0);
}

fn removing_c() -> PartitionState {
    PartitionState { removing: vec![2], ..three(5, &[ME, B, C]) }
}

#[test]
fn every_replica_syncs_unless_the_isr_spans_two_known_zones() {
    let all = three(5, &[ME, B, C]);
    let without_leader = state(&all.to_string().replace("leader=0", "leader=none"));
    for (state, letters, must_sync) in [
        (all.clone(), "abc", false),
        (all.clone(), "?ab", false),
        (all.clone(), "aaa", true),
        (all.clone(), "aa?", true),
        (all.clone(), "???", true),
        (three(5, &[ME, B]), "abc", false),
        (three(5, &[ME, B]), "aab", true),
        (three(5, &[ME]), "abc", true),
        (removing_c(), "abc", false),
        (removing_c(), "aab", true),
        (without_leader, "aaa", true),
    ] {
        for me in [ME, B, C] {
            let mut replica = Replica::new(member(me), -1, false);
            replica.learn(&state, Source::Store, conditions(10));
            assert!(!replica.must_sync(), "milena.acks.mode=kafka");
            replica.set_zones(Some(zones(letters)));
            assert_eq!(replica.must_sync(), must_sync, "{me} in {letters}: {state}");
        }
    }
}

#[test]
fn stored_shrink_to_one_zone_commits_only_synced_records() {
    let mut leader = lead(&three(5, &[ME, B, C]), "aab");
    leader.appended(12, 12, 0);
    fetched(&mut leader, B, 12);
    assert!(!leader.committed(&three(6, &[ME, B])));
    assert_eq!(leader.high_watermark(), 10);
    report_sync(&mut leader, 12);
    assert_eq!(leader.high_watermark(), 12);
}

#[test]
fn running_leader_follows_a_change_of_zones() {
    for letters in ["aaa", "???"] {
        let mut leader = lead(&three(5, &[ME, B, C]), "abc");
        leader.appended(12, 12, 0);
        leader.set_zones(Some(zones(letters)));
        for follower in [B, C] {
            fetched(&mut leader, follower, 12);
        }
        assert_eq!((leader.high_watermark(), leader.must_sync()), (10, true));
        assert!(leader.set_zones(Some(zones("abc"))));
        assert_eq!((leader.high_watermark(), leader.must_sync()), (12, false));
    }
}

#[test]
fn expansion_to_two_zones_commits_without_a_sync() {
    let mut leader = lead(&three(5, &[ME]), "abc");
    leader.appended(12, 12, 0);
    fetched(&mut leader, B, 12);
    assert!(leader.committed(&three(6, &[ME, B])));
    assert_eq!((leader.high_watermark(), leader.must_sync()), (12, false));
}

/// Returns a leader whose only follower in another zone has lagged for too long at `2 * MAX_LAG_MS`.
fn lead_with_lagging_zone() -> Leader {
    let mut leader = lead(&three(5, &[ME, B, C]), "aab");
    leader.appended(12, 12, 0);
    fetched_at(&mut leader, B, 12, 2 * MAX_LAG_MS);
    leader
}

#[test]
fn lagging_zone_is_dropped_after_the_leader_has_synced() {
    let mut leader = lead_with_lagging_zone();
    assert_eq!(leader.propose(2 * MAX_LAG_MS, MAX_LAG_MS, all_healthy), None);
    assert!(leader.must_sync() && leader.needs_isr_check());
    report_sync(&mut leader, 12);
    let change = leader.propose(2 * MAX_LAG_MS, MAX_LAG_MS, all_healthy).unwrap();
    assert_eq!(change.new, three(6, &[ME, B]));
    // The change may already be stored, so the other zone's copy no longer protects a record.
    leader.answered(&change, Outcome::Unknown);
    leader.appended(14, 14, 0);
    fetched(&mut leader, B, 14);
    fetched(&mut leader, C, 14);
    assert_eq!(leader.high_watermark(), 12);
}

#[test]
fn syncing_ends_if_the_lagging_zone_catches_up() {
    let mut leader = lead_with_lagging_zone();
    assert_eq!(leader.propose(2 * MAX_LAG_MS, MAX_LAG_MS, all_healthy), None);
    fetched_at(&mut leader, C, 12, 2 * MAX_LAG_MS);
    assert!(leader.needs_isr_check());
    assert_eq!(leader.propose(2 * MAX_LAG_MS, MAX_LAG_MS, all_healthy), None);
    assert!(!leader.must_sync() && !leader.needs_isr_check());
    leader.appended(12, 12, 0);
    assert_eq!(leader.high_watermark(), 12);
}

#[test]
fn dead_zone_is_dropped_at_once() {
    let mut leader = lead(&three(5, &[ME, B, C]), "aab");
    assert!(leader.propose(0, MAX_LAG_MS, dead(|id| id == 2)).is_some());
    assert!(leader.must_sync());
}

#[test]
fn move_out_of_a_zone_completes_after_the_leader_has_synced() {
    let mut leader = lead(&removing_c(), "aab");
    assert_eq!(leader.propose(0, MAX_LAG_MS, all_healthy), None);
    assert!(leader.needs_isr_check());
    report_sync(&mut leader, 10);
    assert_eq!(leader.propose(0, MAX_LAG_MS, all_healthy).unwrap().new.replicas, [0, 1]);
}

#[test]
fn only_writes_that_wait_for_a_sync_count_as_stalled() {
    let mut leader = lead(&three(5, &[ME]), "abc");
    let stalled = |leader: &Leader, now_ms| leader.stalled_replica(now_ms, MAX_LAG_MS, |_| false);
    assert_eq!(stalled(&leader, 5000), None);
    leader.appended(12, 12, 5000);
    assert_eq!((stalled(&leader, 5500), stalled(&leader, 7000)), (None, Some(0)));
    leader.synced(11, 6900);
    assert_eq!(stalled(&leader, 7000), None);
}
