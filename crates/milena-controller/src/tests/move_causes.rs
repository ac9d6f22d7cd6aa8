//! The cause of a move is stored with its start.

use milena_crds::partition::{MoveCause, MoveRecord, PartitionState};

use super::World;
use super::moves::{create, replicas, request_moves, set_brokers, settle};

/// Returns the distinct causes of the running moves, each of which must have a record.
fn causes(world: &World) -> Vec<MoveCause> {
    let mut causes = Vec::new();
    for spec in world.chunks.values() {
        for (key, text) in &spec.partitions {
            let state: PartitionState = text.parse().unwrap();
            if !state.adding.is_empty() {
                let record: MoveRecord = spec.moves[key].parse().unwrap();
                assert!(record.is_running_in(&state));
                causes.push(record.cause);
            }
        }
    }
    causes.dedup();
    causes
}

#[test]
fn joins_and_drains_record_their_cause() {
    let mut world = World::new(3);
    create(&mut world, "a", 8, 2);
    set_brokers(&mut world, 4, &[]);
    world.start(3, true);
    world.settle();
    assert_eq!(causes(&world), [MoveCause::Join]);
    settle(&mut world);
    set_brokers(&mut world, 4, &[0]);
    world.settle();
    assert_eq!(causes(&world), [MoveCause::Drain]);
}

#[test]
fn more_replicas_are_never_a_request() {
    let mut world = World::new(3);
    create(&mut world, "a", 1, 1);
    world.change("a", |topic| topic.spec.replicas = Some(2));
    world.settle();
    assert_eq!(causes(&world), [MoveCause::ReplicationFactor]);
    settle(&mut world);
    request_moves(&mut world, "a", &[(0, &[0, 1, 2])]);
    world.change("a", |topic| topic.spec.replicas = Some(3));
    world.settle();
    assert_eq!(causes(&world), [MoveCause::ReplicationFactor]);
}

#[test]
fn record_of_a_request_is_removed_after_its_move() {
    let mut world = World::new(3);
    create(&mut world, "a", 1, 1);
    let other = (replicas(&world, "a")[0][0] + 1) % 3;
    request_moves(&mut world, "a", &[(0, &[other])]);
    world.settle();
    assert_eq!(causes(&world), [MoveCause::Request]);
    settle(&mut world);
    create(&mut world, "b", 1, 1);
    assert!(world.chunks.values().all(|spec| spec.moves.is_empty()));
}
