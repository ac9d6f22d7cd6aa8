use super::world::*;
use crate::{Belief, Leader, Leadership, Outcome};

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
    assert_eq!(leader.propose(0, LAG, all_well), None);
    assert!(fetched(&mut leader, C, 10).may_join);
    let change = leader.propose(0, LAG, all_well).unwrap();
    assert_eq!(change.old, three(5, &[ME, B]));
    assert_eq!(change.new, three(6, &[ME, B, C]));
}

#[test]
fn a_follower_joins_only_at_the_start_of_the_leader_epoch() {
    // The high watermark is still 0, so only the epoch's start offset keeps the follower out.
    let mut leader = lead(&three(5, &[ME, B]), 2);
    assert!(!fetched(&mut leader, C, 9).may_join);
    assert!(fetched(&mut leader, C, 10).may_join);
}

#[test]
fn a_new_generation_is_an_entry_to_renew() {
    let mut leader = lead_two();
    let renewed = "1.0000000b-2";
    assert!(!fetched(&mut leader, renewed, 4).may_join);
    leader.appended(12, 12, 0);
    assert!(fetched(&mut leader, renewed, 12).may_join);
    let change = leader.propose(0, LAG, all_well).unwrap();
    assert_eq!(change.new, three(6, &[ME, renewed]));
    assert_eq!(leader.high_watermark(), 10, "it waits for both generations while the change is pending");
    assert!(leader.answered(&change, Outcome::Succeeded));
    assert_eq!(leader.high_watermark(), 12);
}

#[test]
fn a_proposed_member_is_waited_for() {
    let mut leader = lead_two();
    fetched(&mut leader, C, 10);
    let change = leader.propose(0, LAG, all_well).unwrap();
    leader.appended(12, 12, 0);
    assert!(!fetched(&mut leader, B, 12).moved, "the change may already be stored");
    assert_eq!(leader.high_watermark(), 10);
    assert!(fetched(&mut leader, C, 12).moved);
    assert_eq!(leader.propose(0, LAG, all_well), None, "only one change is pending at a time");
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
fn a_change_of_unknown_outcome_is_repeated_and_counts_until_a_later_state_is_seen() {
    for lost in [Outcome::Unknown, Outcome::Conflict] {
        let mut leader = lead_two();
        fetched(&mut leader, C, 10);
        let change = leader.propose(0, LAG, all_well).unwrap();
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
fn an_answer_to_an_old_change_touches_no_new_one() {
    let mut leader = lead_two();
    fetched(&mut leader, C, 10);
    let old = leader.propose(0, LAG, all_well).unwrap();
    leader.committed(&three(6, &[ME, B]));
    let new = leader.propose(0, LAG, all_well).unwrap();
    assert_eq!(new.new, three(7, &[ME, B, C]));
    leader.answered(&old, Outcome::Unknown);
    assert_eq!(leader.propose(0, LAG, all_well), None, "the new change is still pending");
    assert!(!leader.answered(&old, Outcome::Succeeded));
    assert!(leader.has_pending_change());
}

#[test]
fn a_follower_that_is_behind_for_too_long_leaves() {
    let mut leader = lead(&three(5, &[ME, B, C]), 2);
    fetched_at(&mut leader, B, 10, 1_000);
    fetched_at(&mut leader, C, 10, 1_000);
    assert_eq!(
        leader.propose(1_000_000, LAG, all_well),
        None,
        "a caught-up follower never lags"
    );
    leader.appended(11, 11, 1_000_000);
    assert!(leader.needs_isr_check());
    assert_eq!(leader.propose(1_000_000 + LAG, LAG, all_well), None);
    fetched_at(&mut leader, B, 11, 1_000_000 + LAG);
    let change = leader.propose(1_000_001 + LAG, LAG, all_well).unwrap();
    assert_eq!(change.new, three(6, &[ME, B]));
    leader.answered(&change, Outcome::Succeeded);
    assert_eq!(
        leader.propose(1_000_002 + LAG, LAG, all_well),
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
        assert_eq!(leader.propose(now, LAG, all_well), None, "the follower lags by only one record");
    }
}

#[test]
fn a_follower_that_was_never_heard_leaves_after_the_same_time() {
    let mut leader = lead_at(&three(5, &[ME, B, C]), Leadership::Elected, 2, 500);
    fetched_at(&mut leader, B, 10, 600);
    assert_eq!(leader.propose(500 + LAG, LAG, all_well), None);
    assert_eq!(leader.propose(501 + LAG, LAG, all_well).unwrap().new, three(6, &[ME, B]));
}

#[test]
fn the_dead_leave_at_once_and_together_and_join_the_elr() {
    let mut leader = lead(&three(5, &[ME, B, C]), 2);
    let change = leader.propose(0, LAG, dead(|id| id != 0)).unwrap();
    let mut expected = three(6, &[ME]);
    expected.elr = vec![member(B), member(C)];
    assert_eq!(change.new, expected);
    leader.answered(&change, Outcome::Succeeded);
    fetched(&mut leader, B, 10);
    assert_eq!(leader.propose(0, LAG, dead(|id| id != 0)), None, "a broker that is considered dead does not join");
    let back = leader.propose(0, LAG, all_well).unwrap();
    assert_eq!(back.new, three(7, &[ME, B]), "the ELR is cleared");
}

#[test]
fn while_a_replica_can_be_elected_from_the_elr_nothing_is_committed_without_it() {
    let mut alone = three(5, &[ME]);
    alone.elr = vec![member(B)];
    let mut leader = lead(&alone, 2);
    assert!(!leader.set_min_in_sync(1), "B would be elected without the newly committed records");
    assert!(!leader.acknowledges(9));
    assert!(leader.needs_isr_check());
    let change = leader.propose(0, LAG, all_well).unwrap();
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
    let change = leader.propose(1, LAG, all_well).unwrap();
    assert_eq!(change.new, three(6, &[ME, B]));
    fetched(&mut leader, C, 10);
    assert_eq!(leader.high_watermark(), 10, "the leader waits for C until its removal succeeds");
    assert!(leader.answered(&change, Outcome::Succeeded));
    assert_eq!(leader.high_watermark(), 12);
    assert!(!fetched(&mut leader, C, 10).may_join);
    assert!(fetched(&mut leader, C, 12).may_join);
    assert_eq!(leader.propose(2, LAG, all_well).unwrap().new, three(7, &[ME, B, C]));
}

#[test]
fn a_follower_that_cannot_append_and_has_the_high_watermark_does_not_come_and_go() {
    let mut leader = lead_three();
    leader.cannot_append(&fetch(C, 10));
    let change = leader.propose(1, LAG, all_well).unwrap();
    leader.answered(&change, Outcome::Succeeded);
    assert_eq!(leader.high_watermark(), 10, "B does not have the rest yet");
    assert!(!fetched(&mut leader, C, 10).may_join, "C refetches the offset that it could not append");
    assert_eq!(leader.propose(2, LAG, all_well), None);
    assert!(fetched(&mut leader, C, 11).may_join, "C has made progress");
}

#[test]
fn what_is_late_or_of_another_log_says_nothing_of_what_can_be_appended() {
    let mut leader = lead_three();
    fetched(&mut leader, C, 11);
    assert!(!leader.cannot_append(&fetch(C, 10)), "the report is outdated");
    assert!(!leader.cannot_append(&fetch("2.0000000c-2", 11)), "another generation");
    let earlier = crate::FollowerFetch { leader_epoch: 2, ..fetch(C, 11) };
    assert!(!leader.cannot_append(&earlier));
    assert_eq!(leader.propose(1, LAG, all_well), None);
}

#[test]
fn a_follower_that_holds_the_others_up_stays_where_too_few_would_be_left() {
    let mut leader = lead(&three(5, &[ME, B]), 2);
    fetched(&mut leader, B, 10);
    leader.appended(12, 12, 0);
    assert!(leader.cannot_append(&fetch(B, 10)));
    let silent = |_| Belief::Silent { patience_ms: 4, unheard_ms: 4 };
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
fn a_silent_follower_leaves_once_it_is_behind_for_its_time() {
    let mut leader = lead_three();
    fetched(&mut leader, B, 12);
    let silent =
        |id| if id == 2 { Belief::Silent { patience_ms: 4_000, unheard_ms: 1_000 } } else { Belief::Well };
    assert_eq!(leader.propose(4_000, LAG, silent), None);
    assert_eq!(leader.propose(4_001, LAG, all_well), None);
    assert_eq!(leader.propose(4_001, LAG, silent).unwrap().new, three(6, &[ME, B]));
}

#[test]
fn a_new_leader_does_not_wait_long_for_a_follower_that_fell_silent_before() {
    let mut leader = lead(&three(5, &[ME, B, C]), 2);
    fetched(&mut leader, B, 10);
    leader.appended(12, 12, 0);
    fetched(&mut leader, B, 12);
    let silent =
        |id| if id == 2 { Belief::Silent { patience_ms: 4_000, unheard_ms: 1_000 } } else { Belief::Well };
    assert_eq!(leader.propose(1_000, LAG, silent), None);
    assert_eq!(leader.propose(1_001, LAG, silent).unwrap().new, three(6, &[ME, B]));
}

#[test]
fn a_silent_follower_that_has_everything_stays() {
    let mut leader = lead_three();
    for follower in [B, C] {
        fetched(&mut leader, follower, 12);
    }
    assert_eq!(leader.propose(LAG * 2, LAG, |_| Belief::Silent { patience_ms: 0, unheard_ms: 0 }), None);
}
