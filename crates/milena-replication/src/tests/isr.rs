use super::world::*;
use crate::{Leader, Leadership, Outcome, PeerHealth};

/// `replica.lag.time.max.ms` in these tests.
const LAG: i64 = 30_000;

fn lead_two() -> Leader {
    let mut leader = lead(&three(5, &[ME, B]), 2);
    fetched(&mut leader, B, 10);
    leader
}

#[test]
fn a_follower_joins_at_the_high_watermark_and_not_before() {
    let mut leader = lead_two();
    assert!(!fetched(&mut leader, C, 9).may_join);
    assert_eq!(leader.propose(0, LAG, all_healthy), None);
    assert!(fetched(&mut leader, C, 10).may_join);
    let change = leader.propose(0, LAG, all_healthy).unwrap();
    assert_eq!(change.old, three(5, &[ME, B]));
    assert_eq!(change.new, three(6, &[ME, B, C]));
}

#[test]
fn a_follower_joins_only_at_the_start_of_the_leader_epoch() {
    // The follower is past the high watermark, which is still 0. It may join the ISR only once it has also
    // reached offset 10, where the current leader epoch starts.
    let mut leader = lead(&three(5, &[ME, B]), 2);
    assert!(!fetched(&mut leader, C, 9).may_join);
    assert!(fetched(&mut leader, C, 10).may_join);
}

#[test]
fn new_log_generation_replaces_isr_entry() {
    let mut leader = lead_two();
    let renewed = "1.0000000b-2";
    assert!(!fetched(&mut leader, renewed, 4).may_join);
    leader.appended(12, 12, 0);
    assert!(fetched(&mut leader, renewed, 12).may_join);
    let change = leader.propose(0, LAG, all_healthy).unwrap();
    assert_eq!(change.new, three(6, &[ME, renewed]));
    assert_eq!(leader.high_watermark(), 10, "it waits for both generations while the change is pending");
    assert!(leader.answered(&change, Outcome::Succeeded));
    assert_eq!(leader.high_watermark(), 12);
}

#[test]
fn new_generation_joins_an_idle_partition_after_the_old_one_is_removed() {
    let mut leader = lead_two();
    let renewed = "1.0000000b-2";
    fetched(&mut leader, renewed, 10);
    let removal = leader.propose(LAG + 1, LAG, all_healthy).unwrap();
    assert!(removal.new.in_isr(1).is_none());
    leader.answered(&removal, Outcome::Succeeded);
    assert!(leader.needs_isr_check(), "no further fetch will arrive");
    let addition = leader.propose(LAG + 1, LAG, all_healthy).unwrap();
    assert_eq!(addition.new, three(7, &[ME, renewed]));
}

#[test]
fn high_watermark_waits_for_proposed_member() {
    let mut leader = lead_two();
    fetched(&mut leader, C, 10);
    let change = leader.propose(0, LAG, all_healthy).unwrap();
    leader.appended(12, 12, 0);
    assert!(!fetched(&mut leader, B, 12).moved, "the change may already be stored");
    assert_eq!(leader.high_watermark(), 10);
    assert!(fetched(&mut leader, C, 12).moved);
    assert_eq!(leader.propose(0, LAG, all_healthy), None, "only one change is pending at a time");
    assert!(!leader.answered(&change, Outcome::Succeeded));
    assert_eq!(leader.state(), &three(6, &[ME, B, C]));
}

#[test]
fn a_leader_waits_for_a_replica_that_leaves_until_the_change_has_succeeded() {
    let mut leader = lead(&three(5, &[ME, B, C]), 2);
    fetched(&mut leader, B, 10);
    let change = leader.propose(0, LAG, dead(|id| id == 2)).unwrap();
    assert_eq!(change.new, three(6, &[ME, B]));
    assert_eq!(leader.high_watermark(), 0);
    assert!(leader.answered(&change, Outcome::Succeeded));
    assert_eq!(leader.high_watermark(), 10);
}

#[test]
fn change_with_unknown_outcome_is_retried_until_later_state_is_seen() {
    for lost in [Outcome::Unknown, Outcome::Conflict] {
        let mut leader = lead_two();
        fetched(&mut leader, C, 10);
        let change = leader.propose(0, LAG, all_healthy).unwrap();
        assert!(!leader.answered(&change, lost));
        leader.appended(12, 12, 0);
        assert!(!fetched(&mut leader, B, 12).moved, "a proposal is never withdrawn");
        assert!(!leader.committed(&three(5, &[ME, B])), "the old state proves nothing");
        assert!(leader.has_pending_change() && leader.needs_isr_check());
        assert_eq!(
            leader.propose(0, LAG, dead(|_| true)),
            Some(change.clone()),
            "the same change is retried"
        );
        assert_eq!(leader.propose(0, LAG, dead(|_| true)), None);
        assert!(leader.committed(&three(6, &[ME, B])), "the change can no longer succeed");
        assert!(!leader.has_pending_change());
        assert_eq!(leader.high_watermark(), 12);
    }
}

#[test]
fn response_to_old_change_does_not_affect_pending_change() {
    let mut leader = lead_two();
    fetched(&mut leader, C, 10);
    let old = leader.propose(0, LAG, all_healthy).unwrap();
    leader.committed(&three(6, &[ME, B]));
    let new = leader.propose(0, LAG, all_healthy).unwrap();
    assert_eq!(new.new, three(7, &[ME, B, C]));
    leader.answered(&old, Outcome::Unknown);
    assert_eq!(leader.propose(0, LAG, all_healthy), None, "the new change is still pending");
    assert!(!leader.answered(&old, Outcome::Succeeded));
    assert!(leader.has_pending_change());
}

#[test]
fn a_follower_that_is_behind_for_too_long_leaves() {
    let mut leader = lead(&three(5, &[ME, B, C]), 2);
    fetched_at(&mut leader, B, 10, 1_000);
    fetched_at(&mut leader, C, 10, 1_000);
    assert_eq!(leader.propose(1_000_000, LAG, all_healthy), None, "a caught-up follower never lags");
    leader.appended(11, 11, 1_000_000);
    assert!(leader.needs_isr_check());
    assert_eq!(leader.propose(1_000_000 + LAG, LAG, all_healthy), None);
    fetched_at(&mut leader, B, 11, 1_000_000 + LAG);
    let change = leader.propose(1_000_001 + LAG, LAG, all_healthy).unwrap();
    assert_eq!(change.new, three(6, &[ME, B]));
    leader.answered(&change, Outcome::Succeeded);
    assert_eq!(
        leader.propose(1_000_002 + LAG, LAG, all_healthy),
        None,
        "a removed replica joins only once it fetches"
    );
    assert!(!leader.needs_isr_check());
}

#[test]
fn a_follower_that_keeps_up_with_a_busy_leader_stays() {
    let mut leader = lead(&three(5, &[ME, B]), 2);
    for step in 0..10 {
        let now = step * LAG / 2;
        leader.appended(11 + step, 11 + step, now);
        fetched_at(&mut leader, B, 10 + step, now);
        assert_eq!(leader.propose(now, LAG, all_healthy), None, "the follower lags by only one record");
    }
}

#[test]
fn follower_that_never_fetched_leaves_after_max_lag() {
    let mut leader = lead_at(&three(5, &[ME, B, C]), Leadership::Elected, 2, 500);
    fetched_at(&mut leader, B, 10, 600);
    assert_eq!(leader.propose(500 + LAG, LAG, all_healthy), None);
    assert_eq!(leader.propose(501 + LAG, LAG, all_healthy).unwrap().new, three(6, &[ME, B]));
}

#[test]
fn dead_followers_move_to_elr_in_one_change() {
    let mut leader = lead(&three(5, &[ME, B, C]), 2);
    let change = leader.propose(0, LAG, dead(|id| id != 0)).unwrap();
    let mut expected = three(6, &[ME]);
    expected.elr = vec![member(B), member(C)];
    assert_eq!(change.new, expected);
    leader.answered(&change, Outcome::Succeeded);
    fetched(&mut leader, B, 10);
    assert_eq!(
        leader.propose(0, LAG, dead(|id| id != 0)),
        None,
        "a broker that is considered dead does not join"
    );
    let back = leader.propose(0, LAG, all_healthy).unwrap();
    assert_eq!(back.new, three(7, &[ME, B]), "the ELR is cleared");
}

#[test]
fn nothing_is_committed_while_elr_has_members() {
    let mut alone = three(5, &[ME]);
    alone.elr = vec![member(B)];
    let mut leader = lead(&alone, 2);
    assert!(!leader.set_min_in_sync(1), "B would be elected without the newly committed records");
    assert!(!leader.acknowledges(9));
    assert!(leader.needs_isr_check());
    let change = leader.propose(0, LAG, all_healthy).unwrap();
    assert_eq!(change.new, three(6, &[ME]), "the same ISR, and no ELR");
    assert!(leader.answered(&change, Outcome::Succeeded));
    assert_eq!(leader.high_watermark(), 10);
    assert!(!leader.needs_isr_check());
}

#[test]
fn a_leader_never_removes_itself() {
    let mut leader = lead_two();
    assert_eq!(leader.propose(0, LAG, dead(|id| id == 0)), None);
}

/// Returns a leader with three in-sync replicas and `min.insync.replicas=2`.
fn lead_three() -> Leader {
    let mut leader = lead(&three(5, &[ME, B, C]), 2);
    for follower in [B, C] {
        fetched(&mut leader, follower, 10);
    }
    leader.appended(12, 12, 0);
    leader
}

#[test]
fn a_follower_that_cannot_append_leaves_at_once_and_comes_back_once_it_can() {
    let mut leader = lead_three();
    fetched(&mut leader, B, 12);
    assert!(leader.cannot_append(&fetch(C, 10)));
    assert!(!leader.cannot_append(&fetch(C, 10)), "already marked as stuck");
    let change = leader.propose(1, LAG, all_healthy).unwrap();
    assert_eq!(change.new, three(6, &[ME, B]));
    fetched(&mut leader, C, 10);
    assert_eq!(leader.high_watermark(), 10, "the leader waits for C until its removal succeeds");
    assert!(leader.answered(&change, Outcome::Succeeded));
    assert_eq!(leader.high_watermark(), 12);
    assert!(!fetched(&mut leader, C, 10).may_join);
    assert!(fetched(&mut leader, C, 12).may_join);
    assert_eq!(leader.propose(2, LAG, all_healthy).unwrap().new, three(7, &[ME, B, C]));
}

#[test]
fn stuck_follower_at_high_watermark_does_not_flap() {
    let mut leader = lead_three();
    leader.cannot_append(&fetch(C, 10));
    let change = leader.propose(1, LAG, all_healthy).unwrap();
    leader.answered(&change, Outcome::Succeeded);
    assert_eq!(leader.high_watermark(), 10, "B does not have the rest yet");
    assert!(!fetched(&mut leader, C, 10).may_join, "C refetches the offset that it could not append");
    assert_eq!(leader.propose(2, LAG, all_healthy), None);
    assert!(fetched(&mut leader, C, 11).may_join, "C has made progress");
}

#[test]
fn stale_cannot_append_reports_are_ignored() {
    let mut leader = lead_three();
    fetched(&mut leader, C, 11);
    assert!(!leader.cannot_append(&fetch(C, 10)), "the report is outdated");
    assert!(!leader.cannot_append(&fetch("2.0000000c-2", 11)), "another generation");
    let earlier = crate::FollowerFetch { leader_epoch: 2, ..fetch(C, 11) };
    assert!(!leader.cannot_append(&earlier));
    assert_eq!(leader.propose(1, LAG, all_healthy), None);
}

#[test]
fn slow_follower_is_not_removed_early_below_min_isr() {
    let mut leader = lead(&three(5, &[ME, B]), 2);
    fetched(&mut leader, B, 10);
    leader.appended(12, 12, 0);
    assert!(leader.cannot_append(&fetch(B, 10)));
    let silent = |_| PeerHealth::Silent { patience_ms: 4, unheard_ms: 4 };
    assert_eq!(leader.propose(LAG, LAG, silent), None);
    assert_eq!(leader.propose(LAG + 1, LAG, silent).unwrap().new.isr, three(6, &[ME]).isr, "as in Kafka");

    let mut leader = lead_three();
    assert_eq!(
        leader.propose(LAG, LAG, silent),
        None,
        "a leader that hears no follower is the one that is cut off"
    );
}

#[test]
fn silent_follower_leaves_after_shorter_lag_limit() {
    let mut leader = lead_three();
    fetched(&mut leader, B, 12);
    let silent = |id| {
        if id == 2 { PeerHealth::Silent { patience_ms: 4_000, unheard_ms: 1_000 } } else { PeerHealth::Well }
    };
    assert_eq!(leader.propose(4_000, LAG, silent), None);
    assert_eq!(leader.propose(4_001, LAG, all_healthy), None);
    assert_eq!(leader.propose(4_001, LAG, silent).unwrap().new, three(6, &[ME, B]));
}

#[test]
fn a_new_leader_does_not_wait_long_for_a_follower_that_fell_silent_before() {
    let mut leader = lead(&three(5, &[ME, B, C]), 2);
    fetched(&mut leader, B, 10);
    leader.appended(12, 12, 0);
    fetched(&mut leader, B, 12);
    let silent = |id| {
        if id == 2 { PeerHealth::Silent { patience_ms: 4_000, unheard_ms: 1_000 } } else { PeerHealth::Well }
    };
    assert_eq!(leader.propose(1_000, LAG, silent), None);
    assert_eq!(leader.propose(1_001, LAG, silent).unwrap().new, three(6, &[ME, B]));
}

#[test]
fn caught_up_silent_follower_stays_in_isr() {
    let mut leader = lead_three();
    for follower in [B, C] {
        fetched(&mut leader, follower, 12);
    }
    assert_eq!(leader.propose(LAG * 2, LAG, |_| PeerHealth::Silent { patience_ms: 0, unheard_ms: 0 }), None);
}

fn third_is_sick(broker: i32) -> PeerHealth {
    if broker == 2 { PeerHealth::Sick } else { PeerHealth::Well }
}

#[test]
fn sick_follower_stays_out_of_the_isr_and_returns_without_another_fetch() {
    let mut leader = lead_three();
    fetched(&mut leader, C, 12);
    let change = leader.propose(0, LAG, third_is_sick).unwrap();
    assert_eq!(change.new, three(6, &[ME, B]));
    leader.answered(&change, Outcome::Succeeded);
    assert_eq!(leader.propose(1, LAG, third_is_sick), None);
    assert!(leader.needs_isr_check());
    assert_eq!(leader.propose(2, LAG, all_healthy).unwrap().new, three(7, &[ME, B, C]));
}

#[test]
fn sick_follower_is_in_the_isr_while_writes_need_it() {
    let mut leader = lead(&three(5, &[ME, C]), 2);
    fetched(&mut leader, C, 10);
    assert_eq!(leader.propose(0, LAG, third_is_sick), None);

    let mut leader = lead(&three(5, &[ME, B]), 3);
    fetched(&mut leader, C, 10);
    assert_eq!(leader.propose(0, LAG, third_is_sick).unwrap().new, three(6, &[ME, B, C]));
}

#[test]
fn log_is_shortened_only_for_a_running_copy_beside_replicas_in_sync() {
    let slowest = |leader: &Leader| leader.slowest_copy(|id| id == 2, 0);
    let mut leader = lead_two();
    assert_eq!(slowest(&leader), None, "the new replica has not fetched");
    fetched(&mut leader, C, 0);
    assert_eq!(slowest(&leader), None, "the new replica has copied nothing");
    fetched(&mut leader, C, 3);
    assert_eq!(slowest(&leader), Some((member(C), 3)));
    fetched(&mut leader, "1.0000000b-2", 4);
    assert_eq!(slowest(&leader), None, "the ISR lists an earlier log of the old replica");

    let mut leader = lead(&three(5, &[ME]), 1);
    fetched(&mut leader, B, 9);
    fetched(&mut leader, C, 3);
    assert_eq!(slowest(&leader), None, "the old replica is out of sync");

    let mut leader = lead_two();
    fetched(&mut leader, C, 3);
    leader.propose(0, LAG, dead(|id| id == 1)).unwrap();
    assert_eq!(slowest(&leader), None, "the old replica is about to leave the ISR");
}
