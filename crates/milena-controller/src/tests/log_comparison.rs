//! The choice among replicas that are not known to have every committed record (safety rule 8).

use milena_cluster_protocol::log_ends::{self, Deletion, History, PartitionRequest};
use milena_crds::configs::retention::UNCLEAN_ELECTION;
use milena_crds::elections::{ElectionRequest, ElectionType};
use milena_crds::names;
use milena_crds::partition::Report;
use milena_reasons::Reason;

use super::World;
use crate::Liveness;

/// The last leader epoch, log start offset, high watermark and log end offset of a replica.
type Log = (i32, i64, i64, i64);
const EMPTY: Log = (-1, 0, 0, 0);
const TRIGGERS: [fn(&mut World); 3] = [request, annotate, enable];

fn request(world: &mut World) {
    let leader_epoch = Some(world.states("a")[0].leader_epoch);
    let request = ElectionRequest { kind: ElectionType::Unclean, partition: 0, leader_epoch };
    world.controller.ask_elections(world.id("a"), [request]);
    world.settle();
}

fn annotate(world: &mut World) {
    let annotations = [(names::ELECT_LEADERS.to_owned(), "unclean:0".to_owned())];
    world.change("a", |topic| topic.metadata.annotations = Some(annotations.into()));
    world.settle();
}

fn enable(world: &mut World) {
    world.change("a", |topic| drop(topic.spec.config.insert(UNCLEAN_ELECTION.to_owned(), "true".into())));
    world.settle();
}

/// Returns a partition and its replicas. The first replica is the only member, and is down.
fn offline() -> (World, [i32; 3]) {
    let mut world = World::new(3);
    world.create_with("a", milena_crds::KafkaTopicSpec { replicas: Some(3), ..World::spec(1) }, None);
    world.settle();
    let state = world.states("a").remove(0);
    let next = state.change_isr(state.leader_epoch, state.isr[..1].to_vec(), 1).unwrap();
    let (chunk, spec) = world.chunks.iter_mut().next().unwrap();
    spec.partitions.values_mut().for_each(|text| *text = next.to_string());
    world.controller.apply_chunk(*chunk, spec.clone());
    world.kill(state.replicas[0]);
    world.settle();
    (world, state.replicas.try_into().unwrap())
}

fn respond(world: &mut World, id: i32, log: Log) {
    respond_with_epochs(world, id, log, Vec::new());
}

fn respond_with_epochs(world: &mut World, id: i32, log: Log, epochs: Vec<(i32, i64)>) {
    respond_with_history(world, id, log, History::new(log.2, epochs));
}

fn respond_with_history(world: &mut World, id: i32, log: Log, history: History) {
    let (last_epoch, log_start, _, log_end) = log;
    let (key, PartitionRequest { leader_epoch: refuses, .. }) = world.controller.wanted_log_ends()[&id][0];
    let report =
        Report { generation: world.brokers[&id].generation, last_epoch, log_start, log_end, refuses };
    world.controller.apply_log_end(id, key, log_ends::Report { position: report, history });
    world.settle();
}

fn leader(world: &World) -> Option<i32> {
    world.states("a")[0].leader
}

#[test]
fn every_unclean_election_takes_the_most_complete_log() {
    for (worse, better) in [
        (EMPTY, (0, 0, 0, 1000)),
        ((0, 0, 9, 9), (0, 0, 9, 10)),
        ((0, 0, 5, 99), (1, 0, 5, 10)),
        // The worse log has missed a deletion.
        ((0, 0, 10, 10), (0, 5, 10, 10)),
        ((0, 0, 10, 10), (-1, 10, 10, 10)),
    ] {
        for (trigger, (loser, winner)) in TRIGGERS.into_iter().flat_map(|it| [(it, (1, 2)), (it, (2, 1))]) {
            let (mut world, replicas) = offline();
            assert!(world.controller.wanted_log_ends().is_empty());
            trigger(&mut world);
            respond(&mut world, replicas[loser], worse);
            respond(&mut world, replicas[winner], better);
            assert_eq!((leader(&world), world.unclean), (Some(replicas[winner]), 1), "{better:?}");
            assert!(world.events.iter().all(|event| event.reason != Reason::ElectionNotHeld));
        }
    }
}

#[test]
fn unclean_election_waits_for_a_silent_replica_until_it_is_down() {
    for trigger in TRIGGERS {
        let (mut world, [_, empty, silent]) = offline();
        trigger(&mut world);
        respond(&mut world, empty, EMPTY);
        assert!(world.condition("a").message.ends_with(&format!("log end offset of broker {silent}")));
        assert!(!world.controller.is_dirty());
        for (liveness, expected) in [(Liveness::Unknown, None), (Liveness::Dead, Some(empty))] {
            world.set_liveness(silent, liveness);
            world.settle();
            assert_eq!(leader(&world), expected);
        }
    }
}

#[test]
fn pending_request_ends_when_a_member_returns() {
    for trigger in [request, annotate] {
        let (mut world, [member, ..]) = offline();
        trigger(&mut world);
        world.start(member, true);
        world.settle();
        assert_eq!((leader(&world), world.unclean), (Some(member), 0));
        world.kill(member);
        world.settle();
        assert!(world.controller.wanted_log_ends().is_empty());
    }
}

#[test]
fn pending_annotation_survives_a_restart_and_can_be_withdrawn() {
    let (mut world, _) = offline();
    annotate(&mut world);
    world.restart_controller();
    world.settle();
    let [_, second, third] = world.states("a")[0].replicas[..] else { panic!() };
    respond(&mut world, second, EMPTY);
    world.change("a", |topic| topic.metadata.annotations = None);
    respond(&mut world, third, EMPTY);
    assert_eq!(leader(&world), None);
}

#[test]
fn recovery_elects_a_nonmember_only_if_its_log_extends_the_members() {
    for (kept, other, is_elected) in [
        (EMPTY, (0, 0, 0, 9), true),
        ((1, 0, 5, 5), (1, 0, 0, 9), true),
        ((1, 0, 5, 5), (2, 0, 8, 9), true),
        ((1, 0, 5, 5), (1, 0, 5, 5), false),
        // It led briefly, and may have other records at offset 4.
        ((1, 0, 5, 5), (2, 0, 4, 9), false),
        // An earlier unclean election gave up its records.
        ((1, 0, 5, 5), (0, 7, 9, 9), false),
        // It has missed a deletion.
        ((1, 3, 5, 5), (1, 0, 5, 9), false),
    ] {
        let (mut world, [member, empty, nonmember]) = offline();
        world.start(member, false);
        world.settle();
        for (id, log) in [(member, kept), (empty, EMPTY), (nonmember, other)] {
            respond(&mut world, id, log);
        }
        assert_eq!(leader(&world), Some(if is_elected { nonmember } else { member }), "{other:?}");
        assert_eq!(world.states("a")[0].in_elr(member).is_some(), is_elected);
        assert!(world.events.iter().any(|event| event.reason == Reason::PossibleLoss));
    }
}

#[test]
fn recovery_stops_waiting_for_silent_nonmembers() {
    let (mut world, [member, ..]) = offline();
    world.start(member, false);
    world.settle();
    respond(&mut world, member, EMPTY);
    assert_eq!(leader(&world), None);
    world.now = world.next_deadline().unwrap();
    world.settle();
    assert_eq!((leader(&world), world.next_deadline()), (Some(member), None));
}

#[test]
fn leader_epochs_show_whether_a_rebooted_nonmember_extends_the_members() {
    for (second_epoch_start, is_elected) in [(4, false), (5, true), (6, true)] {
        let (mut world, [member, empty, nonmember]) = offline();
        world.start(member, false);
        world.settle();
        respond(&mut world, member, (1, 0, 0, 5));
        respond(&mut world, empty, EMPTY);
        respond_with_epochs(
            &mut world,
            nonmember,
            (3, 0, 0, 9),
            vec![(1, 0), (2, second_epoch_start), (3, 8)],
        );
        assert_eq!(leader(&world), Some(if is_elected { nonmember } else { member }));
    }
}

#[test]
fn only_an_automatic_unclean_election_with_records_stops_waiting() {
    for (is_automatic, log, ends) in
        [(true, (0, 0, 0, 1), true), (true, EMPTY, false), (false, (0, 0, 0, 1), false)]
    {
        let (mut world, [_, replica, _]) = offline();
        if is_automatic {
            enable(&mut world)
        } else {
            request(&mut world)
        }
        respond(&mut world, replica, log);
        assert_eq!(leader(&world), None);
        world.now = world.next_deadline().unwrap_or(world.now);
        world.settle();
        assert_eq!(leader(&world), ends.then_some(replica));
    }
}

#[test]
fn automatic_unclean_election_waits_for_a_member_that_may_be_alive() {
    let (mut world, [member, stale, empty]) = offline();
    world.set_liveness(member, Liveness::Unknown);
    enable(&mut world);
    respond(&mut world, stale, (0, 0, 0, 1));
    respond(&mut world, empty, EMPTY);
    assert_eq!((leader(&world), world.next_deadline()), (None, None));
    world.kill(member);
    world.settle();
    assert_eq!(leader(&world), Some(stale));
}

#[test]
fn winner_applies_a_missed_deletion_unless_it_is_down_or_cannot_apply_deletions() {
    let history = |offset| History::default().with_deletion(Deletion { leader_epoch: 0, offset });
    for (trigger, is_down) in TRIGGERS.into_iter().flat_map(|it| [(it, false), (it, true)]) {
        let (mut world, [_, short, long]) = offline();
        trigger(&mut world);
        respond_with_history(&mut world, short, (0, 5, 0, 7), history(5));
        respond_with_history(&mut world, long, (0, 0, 0, 9), history(0));
        assert_eq!(leader(&world), None);
        let [(_, request)] = world.controller.wanted_log_ends()[&long][..] else { panic!("one request") };
        assert_eq!(request.missed_deletion, history(5).deletion());
        if is_down {
            world.kill(long);
            world.settle();
        } else {
            respond_with_history(&mut world, long, (0, 5, 0, 9), history(5));
        }
        assert_eq!(leader(&world), Some(if is_down { short } else { long }));
    }
    let (mut world, [_, short, without_history]) = offline();
    request(&mut world);
    respond_with_history(&mut world, short, (0, 5, 0, 7), history(5));
    respond(&mut world, without_history, (0, 0, 0, 9));
    assert_eq!(leader(&world), Some(without_history));
}
