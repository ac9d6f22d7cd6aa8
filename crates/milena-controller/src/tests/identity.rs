//! A topic id stays with its KafkaTopic through backups and exported manifests, and never passes to another
//! topic.

use milena_crds::partition::{PartitionState, RememberedState};
use milena_crds::{KafkaTopicSpec, names};
use milena_reasons::Reason;

use super::World;
use crate::{Cluster, Removal};

/// Returns a cluster of three brokers with a topic `a` that has a replica on each. As in Kubernetes, the
/// controller writes each topic's id to an annotation of its KafkaTopic.
fn world() -> World {
    let mut world = World::new(3);
    let cluster = world.cluster.clone().unwrap();
    world.set_cluster(Some(Cluster { names_ids: true, ..cluster }));
    world.create_with("a", wide(), None);
    world.settle();
    world
}

fn wide() -> KafkaTopicSpec {
    KafkaTopicSpec { replicas: Some(3), ..World::spec(2) }
}

fn noted(world: &World, name: &str) -> Option<String> {
    world.topics[name].metadata.annotations.as_ref()?.get(names::TOPIC_ID).cloned()
}

#[test]
fn topic_id_annotation_is_written_once() {
    let mut world = world();
    assert_eq!(noted(&world, "a"), Some(world.id("a").to_string()));
    assert_eq!(world.writes, (1, 1));
    world.restart_controller();
    world.settle();
    assert_eq!(world.writes, (1, 1));
}

#[test]
fn a_topic_of_an_older_release_is_given_the_annotation() {
    let mut world = world();
    let id = world.id("a");
    world.change("a", |topic| topic.metadata.annotations = None);
    world.restart_controller();
    world.settle();
    assert_eq!((noted(&world, "a"), world.reason("a")), (Some(id.to_string()), "Ready".to_owned()));
}

#[test]
fn a_restored_object_has_its_partitions() {
    let mut world = world();
    let (id, states) = (world.id("a"), world.states("a"));
    // Simulate a restore from a backup that includes the KafkaPartitions objects. The restored KafkaTopic has
    // a new uid and no status, and a new operator starts.
    world.create_with("a", wide(), Some(id));
    world.restart_controller();
    world.settle();
    assert_eq!(
        (world.id("a"), world.states("a"), world.reason("a")),
        (id, states.clone(), "Ready".to_owned())
    );
    // Replacing the resource with a manifest without annotations keeps the same topic.
    world.change("a", |topic| topic.metadata.annotations = None);
    world.settle();
    assert_eq!((noted(&world, "a"), world.states("a")), (Some(id.to_string()), states));
}

#[test]
fn restored_topic_without_states_recovers_them_from_brokers() {
    let mut world = world();
    let (id, states) = (world.id("a"), world.states("a"));
    world.chunks.clear();
    world.create_with("a", wide(), Some(id));
    world.restart_controller();
    world.settle();
    assert_eq!(world.reason("a"), "Restoring");
    for (broker, requested) in world.controller.wanted_known_states() {
        let generation = world.brokers[&broker].generation;
        for (key, _) in requested {
            let state = states[usize::try_from(key.partition).unwrap()].clone();
            let refuses = state.leader_epoch;
            world.controller.apply_known_state(
                broker,
                generation,
                key,
                RememberedState { state: Some(state), refuses },
            );
        }
    }
    world.settle();
    assert_eq!((world.id("a"), world.reason("a")), (id, "Ready".to_owned()));
    for (now, then) in world.states("a").iter().zip(&states) {
        assert!(now.is_successor_of(then) && now.isr == then.isr, "{now} after {then}");
    }
}

/// Applies a concurrent ISR change by a partition's leader.
fn change_in_sync(world: &mut World) {
    let Some((chunk, mut spec)) = world.chunks.iter().next().map(|(chunk, spec)| (*chunk, spec.clone()))
    else {
        return;
    };
    let Some((key, text)) = spec.partitions.pop_first() else { return };
    let state: PartitionState = text.parse().unwrap();
    let next = state.change_isr(state.leader_epoch, vec![state.isr[0]], 1).unwrap();
    spec.partitions.insert(key, next.to_string());
    world.chunks.insert(chunk, spec.clone());
    world.controller.apply_chunk(chunk, spec);
}

/// Simulates `kubectl get -o yaml` and `kubectl replace --force`, so the new resource has the deleted topic's
/// id.
#[test]
fn recreated_topic_with_deleted_id_starts_empty() {
    for is_seen_to_go in [false, true] {
        for restarts in [false, true] {
            let mut world = world();
            let old = world.id("a");
            if is_seen_to_go {
                world.delete("a", Removal::Seen);
            }
            if restarts {
                world.settle();
                world.restart_controller();
            }
            world.create_with("a", wide(), Some(old));
            change_in_sync(&mut world);
            world.settle();
            assert_ne!(world.id("a"), old);
            assert!(world.controller.partitions(old).is_empty());
            assert!(world.chunks.values().any(|spec| spec.deleted.contains_key(&old.to_string())));
            assert_eq!((world.states("a").len(), world.reason("a")), (2, "Ready".to_owned()));
            assert!(world.events.iter().any(|event| event.reason == Reason::TopicDeleted));
        }
    }
}

#[test]
fn a_copy_under_another_name_is_another_topic() {
    let mut world = world();
    let (id, states) = (world.id("a"), world.states("a"));
    world.create_with("b", World::spec(1), Some(id));
    world.settle();
    assert_eq!((world.id("a"), world.states("a")), (id, states));
    assert_ne!(world.id("b"), id);
    assert_eq!((world.states("b").len(), world.reason("b")), (1, "Ready".to_owned()));
    assert_eq!(noted(&world, "b"), Some(world.id("b").to_string()));
}
