//! Reassignments caused by annotations, replication factor changes, and adding or removing brokers.

use milena_crds::moves::Moves;
use milena_crds::names;
use milena_crds::partition::{Member, PartitionState};
use milena_reasons::Reason;

use super::World;
use crate::{BlockingTopics, Cluster, Liveness};

/// Simulates the leaders: adds every live replica to the ISR and completes reassignments. Returns whether
/// anything changed.
pub(super) fn lead(world: &mut World) -> bool {
    let mut changed = false;
    for (chunk, mut spec) in world.chunks.clone() {
        for text in spec.partitions.values_mut() {
            let state: PartitionState = text.parse().unwrap();
            let alive = |id: &&i32| world.brokers[*id].liveness == Liveness::Alive;
            let member = |id: &i32| Member { broker: *id, generation: world.brokers[id].generation };
            let isr = state.replicas.iter().filter(alive).map(member).collect();
            let next =
                state.change_isr(state.leader_epoch, isr, 1).or_else(|_| state.complete(state.leader_epoch));
            if let Ok(next) = next {
                *text = next.to_string();
                changed = true;
            }
        }
        let write = crate::ChunkWrite { chunk, create: false, spec };
        world.store(&write);
        world.controller.apply_chunk(chunk, write.spec);
    }
    changed
}

/// Alternates between the operator and the leaders until nothing changes. Returns the peak number of
/// concurrent reassignments.
pub(super) fn settle(world: &mut World) -> usize {
    let mut most = 0;
    for _ in 0..500 {
        world.settle();
        most = most.max(world.controller.summary().moving);
        if !lead(world) {
            return most;
        }
    }
    panic!("the reassignments do not converge");
}

pub(super) fn request_moves(world: &mut World, topic: &str, moves: &[(i32, &[i32])]) {
    let moves = Moves(moves.iter().map(|(partition, ids)| (*partition, ids.to_vec())).collect());
    world.change(topic, |topic| {
        let annotations = topic.metadata.annotations.get_or_insert_default();
        annotations.insert(names::REASSIGN.to_owned(), moves.to_string());
    });
}

pub(super) fn replicas(world: &World, topic: &str) -> Vec<Vec<i32>> {
    world.states(topic).into_iter().map(|state| state.replicas).collect()
}

pub(super) fn create(world: &mut World, name: &str, partitions: i32, replicas: i32) {
    let spec = milena_crds::KafkaTopicSpec { replicas: Some(replicas), ..World::spec(partitions) };
    world.create_with(name, spec, None);
    settle(world);
}

pub(super) fn set_brokers(world: &mut World, brokers: i32, leaving: &[i32]) {
    let leaving = leaving.iter().copied().collect();
    let cluster = world.cluster.clone().unwrap();
    world.set_cluster(Some(Cluster { brokers, leaving, ..cluster }));
}

/// Returns each broker's replica count.
pub(super) fn counts(world: &World, topics: &[&str]) -> Vec<usize> {
    let all: Vec<i32> = topics.iter().flat_map(|topic| replicas(world, topic)).flatten().collect();
    world.brokers.keys().map(|id| all.iter().filter(|other| *other == id).count()).collect()
}

#[test]
fn annotation_starts_reassignment_and_is_removed() {
    let mut world = World::new(3);
    create(&mut world, "a", 2, 2);
    let before = replicas(&world, "a");
    let target: Vec<i32> = (0..3).filter(|id| *id != before[0][0]).rev().collect();
    request_moves(&mut world, "a", &[(0, &target)]);
    world.settle();
    let state = world.states("a").remove(0);
    assert_eq!((state.target(), state.removing.as_slice()), (target.clone(), &before[0][..1]));
    assert!(!world.topics["a"].metadata.annotations.as_ref().unwrap().contains_key(names::REASSIGN));
    assert_eq!(world.topics["a"].status.as_ref().unwrap().reassigning_partitions, 1);
    // The replica being removed is still the leader. It hands over leadership before the reassignment
    // completes.
    assert_eq!(state.leader, Some(before[0][0]));
    settle(&mut world);
    let state = world.states("a").remove(0);
    assert_eq!((&state.replicas, state.is_reassigning()), (&target, false));
    assert!(target.contains(&state.leader.unwrap()));
    assert_eq!(replicas(&world, "a")[1], before[1]);
    let status = world.topics["a"].status.as_ref().unwrap();
    assert_eq!((status.reassigning_partitions, status.replicas), (0, 2));
}

#[test]
fn reassignment_to_original_replicas_cancels() {
    let mut world = World::new(3);
    create(&mut world, "a", 1, 1);
    let before = replicas(&world, "a");
    let other = (before[0][0] + 1) % 3;
    world.kill(other);
    request_moves(&mut world, "a", &[(0, &[other])]);
    settle(&mut world);
    assert!(world.states("a")[0].is_reassigning());
    request_moves(&mut world, "a", &[(0, &before[0])]);
    settle(&mut world);
    assert_eq!((replicas(&world, "a"), world.states("a")[0].is_reassigning()), (before, false));
}

#[test]
fn invalid_reassignment_is_reported_and_removed() {
    let mut world = World::new(3);
    create(&mut world, "a", 1, 1);
    let before = replicas(&world, "a");
    request_moves(&mut world, "a", &[(0, &[9]), (5, &[1])]);
    settle(&mut world);
    let events: Vec<_> =
        world.events.iter().filter(|event| event.reason == Reason::ReassignmentRefused).collect();
    assert!(events.iter().any(|event| event.message.contains("broker 9 does not exist")), "{events:?}");
    assert!(events.iter().any(|event| event.message.contains("partition 5")), "{events:?}");
    world.change("a", |topic| {
        let annotations = topic.metadata.annotations.as_mut().unwrap();
        annotations.insert(names::REASSIGN.to_owned(), "all of it".to_owned());
    });
    settle(&mut world);
    assert!(world.topics["a"].metadata.annotations.as_ref().unwrap().is_empty());
    assert_eq!(replicas(&world, "a"), before);
}

#[test]
fn replicas_are_added_and_removed() {
    let mut world = World::new(4);
    create(&mut world, "a", 8, 1);
    world.change("a", |topic| topic.spec.replicas = Some(3));
    settle(&mut world);
    assert!(replicas(&world, "a").iter().all(|replicas| replicas.len() == 3));
    let spread = |counts: Vec<usize>| counts.iter().max().unwrap() - counts.iter().min().unwrap();
    assert!(spread(counts(&world, &["a"])) <= 2);
    let first: Vec<i32> = replicas(&world, "a").iter().map(|replicas| replicas[0]).collect();
    world.change("a", |topic| topic.spec.replicas = Some(2));
    settle(&mut world);
    let now = replicas(&world, "a");
    assert!(now.iter().all(|replicas| replicas.len() == 2));
    // Each partition keeps its preferred leader, so leadership stays evenly spread over the brokers.
    assert_eq!(now.iter().map(|replicas| replicas[0]).collect::<Vec<_>>(), first);
    assert!(spread(counts(&world, &["a"])) <= 2);
    let status = world.topics["a"].status.clone().unwrap();
    assert_eq!((status.replicas, status.under_replicated_partitions), (2, 0));
}

#[test]
fn added_replicas_use_other_racks_and_dead_replicas_are_removed_first() {
    let mut world = World::new(4);
    for (id, rack) in [(0, "a"), (1, "a"), (2, "b"), (3, "b")] {
        let broker = crate::Broker { rack: Some(rack.to_owned()), ..world.brokers[&id].clone() };
        world.set_broker(id, broker);
    }
    create(&mut world, "a", 4, 1);
    world.change("a", |topic| topic.spec.replicas = Some(2));
    settle(&mut world);
    for replicas in replicas(&world, "a") {
        assert_ne!(replicas[0] / 2, replicas[1] / 2, "{replicas:?}");
    }
    let gone = replicas(&world, "a")[0][0];
    world.kill(gone);
    settle(&mut world);
    world.change("a", |topic| topic.spec.replicas = Some(1));
    settle(&mut world);
    assert!(replicas(&world, "a").iter().all(|replicas| replicas != &[gone]));
}

#[test]
fn too_many_replicas_are_refused_until_there_are_brokers() {
    let mut world = World::new(2);
    create(&mut world, "a", 2, 2);
    world.change("a", |topic| topic.spec.replicas = Some(3));
    settle(&mut world);
    assert_eq!(world.reason("a"), "TooFewBrokers");
    assert!(world.condition("a").message.contains("3 brokers are needed but only 2 are available"));
    set_brokers(&mut world, 3, &[]);
    world.start(2, true);
    settle(&mut world);
    assert_eq!((world.reason("a").as_str(), counts(&world, &["a"])), ("Ready", vec![2, 2, 2]));
}

#[test]
fn removed_brokers_are_drained() {
    let mut world = World::new(4);
    create(&mut world, "a", 20, 2);
    set_brokers(&mut world, 3, &[]);
    assert_eq!(settle(&mut world), 10);
    assert_eq!(counts(&world, &["a"])[3], 0);
    let summary = world.controller.summary();
    assert_eq!((summary.brokers_in_use.len(), summary.moving, summary.to_move), (3, 0, 0));
    assert!(replicas(&world, "a").iter().all(|replicas| replicas[0] != replicas[1]));
    // Drain broker 1, which is not the last broker, as a user would before replacing it.
    set_brokers(&mut world, 3, &[1]);
    settle(&mut world);
    assert_eq!(counts(&world, &["a"])[..3], [20, 0, 20]);
    set_brokers(&mut world, 3, &[]);
    settle(&mut world);
    assert!(counts(&world, &["a"])[1] >= 8);
}

#[test]
fn topics_with_too_many_replicas_block_scale_down() {
    let mut world = World::new(3);
    create(&mut world, "wide", 2, 3);
    create(&mut world, "narrow", 3, 1);
    set_brokers(&mut world, 2, &[]);
    settle(&mut world);
    let summary = world.controller.summary();
    assert_eq!(
        (summary.blocking_topics.explicit, summary.brokers_in_use.len()),
        (["wide".to_owned()].into(), 3)
    );
    assert!(replicas(&world, "narrow").iter().all(|replicas| replicas != &[2]));
    world.change("wide", |topic| topic.spec.replicas = Some(2));
    settle(&mut world);
    let summary = world.controller.summary();
    assert_eq!((summary.blocking_topics.explicit.len(), summary.brokers_in_use.len()), (0, 2));
}

#[test]
fn temporarily_down_broker_does_not_mark_topics_as_blocking() {
    let mut world = World::new(3);
    create(&mut world, "a", 6, 2);
    world.kill(0);
    settle(&mut world);
    set_brokers(&mut world, 2, &[]);
    settle(&mut world);
    let summary = world.controller.summary();
    assert_eq!(summary.blocking_topics, BlockingTopics { staying: 2, ..BlockingTopics::default() });
    assert_eq!(summary.brokers_in_use.len(), 3);
    assert!(summary.to_move > 0);
    world.start(0, true);
    settle(&mut world);
    assert_eq!(world.controller.summary().brokers_in_use.len(), 2);
}
