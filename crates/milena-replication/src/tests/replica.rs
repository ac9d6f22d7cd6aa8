use super::world::*;
use crate::{
    FollowerFetch, LeaderResponse, Learned, LogView, Outcome, PeerHealth, Refusal, Replica, Role, Source,
};

fn at(leader: i32, leader_epoch: i32, partition_epoch: i32) -> milena_crds::partition::PartitionState {
    state(&format!(
        "replicas=0,1,2 leader={leader} leaderEpoch={leader_epoch} partitionEpoch={partition_epoch} isr={ME},{B},{C} elr="
    ))
}

fn new() -> Replica {
    Replica::new(member(ME), -1, false)
}

fn learn(replica: &mut Replica, leader: i32, leader_epoch: i32, partition_epoch: i32) -> Learned {
    replica.learn(&at(leader, leader_epoch, partition_epoch), Source::Cache, conditions(10))
}

#[test]
fn role_follows_partition_state() {
    let mut replica = new();
    assert_eq!(learn(&mut replica, 0, 3, 5), Learned::Leads);
    assert_eq!(learn(&mut replica, 0, 3, 6), Learned::Unchanged { moved: false });
    assert_eq!(learn(&mut replica, 1, 4, 7), Learned::Follows);
    assert_eq!(replica.follower().unwrap().leader(), 1);
    assert_eq!(learn(&mut replica, 2, 5, 8), Learned::Follows);
    assert_eq!(learn(&mut replica, 0, 6, 9), Learned::Leads);
    let offline = state(&at(0, 7, 10).to_string().replace("leader=0", "leader=none"));
    assert_eq!(replica.learn(&offline, Source::Cache, conditions(10)), Learned::Idles);
}

#[test]
fn older_state_is_rejected() {
    let mut replica = new();
    learn(&mut replica, 1, 4, 7);
    assert_eq!(learn(&mut replica, 0, 3, 9), Learned::Refused);
    assert_eq!(learn(&mut replica, 1, 4, 6), Learned::Refused);
    assert_eq!(learn(&mut replica, 1, 4, 7), Learned::Unchanged { moved: false });
}

#[test]
fn leader_of_a_reassignment_waits_only_for_its_own_next_epoch() {
    let mut replica = new();
    let moving = at(0, 3, 5).reassign(&[0, 1]).unwrap();
    replica.learn(&moving, Source::Cache, conditions(10));
    for (leader_epoch, keeps_leading) in [(4, true), (5, false)] {
        let request = FollowerFetch { leader_epoch, ..fetch(B, 10) };
        let answer = replica.fetch_with_committed(&request, 0, &log(), 0).answer;
        assert_eq!(answer, LeaderResponse::Refused(Refusal::HigherEpoch { current: 3 }));
        assert_eq!(replica.leader().is_some(), keeps_leading);
    }
}

#[test]
fn pause_lasts_until_another_broker_may_have_led() {
    let mut replica = new();
    learn(&mut replica, 0, 3, 5);
    replica.leader_mut().unwrap().pause_appends(2000);
    for (leader_epoch, remaining_ms) in [(4, Some(2000)), (6, None)] {
        learn(&mut replica, 0, leader_epoch, 10 + leader_epoch);
        assert_eq!(replica.leader().unwrap().remaining_pause_ms(0), remaining_ms);
    }
}

#[test]
fn a_higher_epoch_ends_a_leadership() {
    let mut replica = new();
    learn(&mut replica, 0, 3, 5);
    let mut request = fetch(B, 10);
    request.leader_epoch = 4;
    assert_eq!(
        replica.fetch_with_committed(&request, 0, &log(), 0).answer,
        LeaderResponse::Refused(Refusal::HigherEpoch { current: 3 })
    );
    assert!(replica.leader().is_none());
    assert_eq!(learn(&mut replica, 0, 3, 6), Learned::Refused, "its own epoch is over");
    assert_eq!(
        replica.fetch_with_committed(&fetch(B, 10), 0, &log(), 0).answer,
        LeaderResponse::Refused(Refusal::NotLeader)
    );
    assert_eq!(learn(&mut replica, 1, 4, 6), Learned::Follows);
    assert!(!replica.saw_epoch(4));
    assert!(replica.saw_epoch(5));
    assert!(matches!(replica.role(), Role::Idle));
}

#[test]
fn restarted_leader_resumes_in_previous_epoch() {
    let mut replica = Replica::new(member(ME), 3, false);
    assert_eq!(learn(&mut replica, 0, 2, 4), Learned::Refused);
    assert_eq!(learn(&mut replica, 0, 3, 5), Learned::Leads);
    let leader = replica.leader_mut().unwrap();
    fetched(leader, B, 10);
    assert_eq!(leader.propose(1_000_000, 1, dead(|_| true)), None);
    assert_eq!(learn(&mut replica, 0, 4, 6), Learned::Leads);
    let leader = replica.leader_mut().unwrap();
    assert!(leader.propose(1_000_000, 1, dead(|id| id == 1)).is_some());
}

#[test]
fn a_leader_that_stood_down_leads_the_same_epoch_as_after_a_restart() {
    let mut replica = new();
    learn(&mut replica, 0, 3, 5);
    assert!(replica.stand_down());
    assert_eq!(learn(&mut replica, 0, 3, 5), Learned::Leads);
    assert_eq!(replica.leader_mut().unwrap().propose(1_000_000, 1, dead(|_| true)), None);
}

#[test]
fn changed_generation_requires_uncached_read() {
    let mut replica = Replica::new(member(ME), -1, true);
    for source in [Source::Memory, Source::Cache] {
        assert_eq!(replica.learn(&at(1, 4, 7), source, conditions(10)), Learned::Refused);
    }
    assert_eq!(replica.learn(&at(1, 4, 7), Source::Store, conditions(10)), Learned::Follows);
    assert_eq!(learn(&mut replica, 2, 5, 8), Learned::Follows);
}

#[test]
fn log_end_report_fences_epochs_up_to_stored_epoch() {
    let mut replica = new();
    learn(&mut replica, 1, 4, 7);
    assert_eq!(replica.report(4, &log()), None, "another broker leads");
    let offline = milena_crds::partition::PartitionState { leader: None, ..at(1, 5, 8) };
    replica.learn(&offline, Source::Cache, conditions(10));
    assert_eq!(replica.report(6, &log()), None, "the replica has not learned epoch 6 yet");
    let report = replica.report(5, &log()).unwrap();
    assert_eq!((report.last_epoch, report.log_end, report.refuses), (2, 10, 5));
    assert!(matches!(replica.role(), Role::Idle));
    assert_eq!(replica.report(3, &log()).unwrap().refuses, 5, "the fenced epoch never decreases");
    assert_eq!(learn(&mut replica, 1, 5, 9), Learned::Refused);
    assert_eq!(learn(&mut replica, 1, 6, 9), Learned::Follows);
    assert_eq!(replica.report(5, &log()), None, "there is a leader again");
}

#[test]
fn successful_change_becomes_known_state() {
    let mut replica = new();
    learn(&mut replica, 0, 3, 5);
    let change = replica.leader_mut().unwrap().propose(0, 1, dead(|id| id == 2)).unwrap();
    replica.answered(&change, Outcome::Succeeded);
    assert_eq!(replica.state().unwrap().partition_epoch, 6);
    assert_eq!(learn(&mut replica, 0, 3, 5), Learned::Refused);
    assert_eq!(learn(&mut replica, 1, 4, 7), Learned::Follows);
    assert!(!replica.answered(&change, Outcome::Succeeded), "too late to matter");
}

#[test]
fn last_epoch_ignores_epochs_without_records() {
    assert_eq!(FakeLog::of(&[1, 1]).last_epoch(), 1);
    assert_eq!(FakeLog { start: 4, epochs: vec![] }.last_epoch(), -1);
}

#[test]
fn suspended_leader_resumes_with_pending_change() {
    let mut replica = new();
    learn(&mut replica, 0, 3, 5);
    let leader = replica.leader_mut().unwrap();
    let change =
        leader.propose(0, 1000, |id| if id == 2 { PeerHealth::Dead } else { PeerHealth::Well }).unwrap();
    assert!(replica.suspend() && replica.leader().is_none() && !replica.suspend());
    // While its leadership is suspended, the replica keeps its pending ISR change and still handles the
    // response to that change.
    assert!(!replica.answered(&change, Outcome::Unknown));
    assert_eq!(learn(&mut replica, 0, 3, 5), Learned::Leads);
    let leader = replica.leader_mut().unwrap();
    assert!(leader.has_pending_change());
    assert_eq!(leader.propose(0, 1000, |_| PeerHealth::Well), Some(change), "the change is retried");
    replica.suspend();
    assert_eq!(learn(&mut replica, 1, 4, 9), Learned::Follows);
}

#[test]
fn frozen_replica_accepts_only_newer_epochs() {
    let mut replica = new();
    learn(&mut replica, 0, 3, 5);
    assert_eq!(replica.freeze(2), 3);
    assert!(matches!(replica.role(), Role::Idle));
    assert_eq!(replica.freeze(1), 3, "a repeated request gets the same response");
    assert_eq!(learn(&mut replica, 0, 3, 6), Learned::Refused);
    assert_eq!(replica.freeze(7), 7);
    assert_eq!(learn(&mut replica, 1, 7, 9), Learned::Refused);
    assert_eq!(learn(&mut replica, 0, 8, 9), Learned::Leads);
    assert_eq!(replica.freeze(1), 8);
}

#[test]
fn late_freeze_does_not_fence_recovered_state() {
    let mut replica = Replica::new(member(ME), 2, false);
    assert_eq!(replica.freeze(0), 2);
    // Simulate a restart, after which the replica sees leader epoch 4 in a message from a follower. The
    // operator has already recovered the partition in that epoch. A repeated call to `freeze` must therefore
    // fence only the epochs up to 3, so that the replica can still lead in epoch 4.
    let mut replica = Replica::new(member(ME), 2, false);
    replica.saw_epoch(4);
    assert_eq!(replica.freeze(0), 3);
    assert_eq!(learn(&mut replica, 0, 4, 5), Learned::Leads);
}
