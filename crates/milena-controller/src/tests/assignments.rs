//! Manual replica assignments, and partitions whose replica count differs from their topic's.

use milena_crds::names;

use super::World;
use crate::Liveness;

fn annotate(world: &mut World, topic: &str, all: &[(&str, &str)]) {
    world.change(topic, |topic| {
        let annotations = topic.metadata.annotations.get_or_insert_default();
        annotations.extend(all.iter().map(|(name, text)| ((*name).to_owned(), (*text).to_owned())));
    });
}

/// Creates a topic with an assignment annotation, as a broker does.
fn create(world: &mut World, partitions: i32, replicas: i32, assignment: &str) {
    let spec = milena_crds::KafkaTopicSpec { replicas: Some(replicas), ..World::spec(partitions) };
    world.create_with("a", spec, None);
    annotate(world, "a", &[(names::ASSIGN, assignment)]);
}

fn replicas(world: &World) -> Vec<Vec<i32>> {
    world.states("a").into_iter().map(|state| state.replicas).collect()
}

/// Returns the number of annotations on the KafkaTopic `a`, not counting `milena.dev/pinned`.
fn annotations(world: &World) -> usize {
    world.topics["a"].metadata.annotations.iter().flatten().filter(|(name, _)| *name != names::PINNED).count()
}

#[test]
fn new_partitions_go_where_the_annotation_says() {
    let mut world = World::new(3);
    create(&mut world, 3, 2, "0=2,1;2=1,0");
    world.settle();
    // Partition 1 has no manual assignment, so it is placed to even out the load of partitions 0 and 2.
    assert_eq!(replicas(&world), [vec![2, 1], vec![0, 2], vec![1, 0]]);
    assert_eq!((world.reason("a").as_str(), annotations(&world)), ("Ready", 0));
    assert!(world.states("a").iter().all(|state| state.leader == state.replicas.first().copied()));
    world.change("a", |topic| topic.spec.partitions = 5);
    annotate(&mut world, "a", &[(names::ASSIGN, "0=0,1;3=2,1;4=2,1")]);
    world.settle();
    // Existing partitions are not reassigned.
    assert_eq!(replicas(&world)[0], [2, 1]);
    assert_eq!(replicas(&world)[3..], [vec![2, 1], vec![2, 1]]);
    assert_eq!((annotations(&world), world.events.len()), (0, 0));
}

#[test]
fn invalid_assignment_is_reported_until_corrected() {
    let mut world = World::new(3);
    create(&mut world, 1, 2, "");
    for (wrong, why) in [
        ("", "expected a replica assignment"),
        ("all of it", "expected a replica assignment"),
        ("0=0,0", "expected a replica assignment"),
        ("0=0,9", "broker 9"),
        ("0=0", "replicas is 2"),
        ("0=0,1;1=0,1", "partition 1"),
    ] {
        annotate(&mut world, "a", &[(names::ASSIGN, wrong)]);
        world.settle();
        let condition = world.condition("a");
        assert_eq!((condition.status.as_str(), condition.reason.as_str()), ("False", "InvalidAssignment"));
        assert!(condition.message.contains(why), "{wrong}: {}", condition.message);
        assert!(world.states("a").is_empty());
    }
    annotate(&mut world, "a", &[(names::ASSIGN, "0=2,0")]);
    world.settle();
    assert_eq!((replicas(&world), world.reason("a").as_str()), (vec![vec![2, 0]], "Ready"));
    // An assignment annotation that comes after all partitions exist is removed, with an `InvalidAssignment`
    // Event.
    world.events.clear();
    for late in ["all of it", "1=0,1"] {
        annotate(&mut world, "a", &[(names::ASSIGN, late)]);
        world.settle();
        assert_eq!((annotations(&world), world.reason("a").as_str()), (0, "Ready"));
        assert_eq!(world.events.pop().unwrap().reason.as_str(), "InvalidAssignment");
    }
}

#[test]
fn a_partition_waits_for_one_of_its_brokers() {
    let mut world = World::new(3);
    world.create("other", 1);
    world.settle();
    world.kill(1);
    world.kill(2);
    create(&mut world, 1, 2, "0=1,2");
    world.settle();
    assert_eq!((world.reason("a").as_str(), world.states("a").len()), ("WaitingForBrokers", 0));
    world.set_liveness(2, Liveness::Alive);
    world.settle();
    let state = world.states("a").remove(0);
    assert_eq!((state.replicas.as_slice(), state.leader), (&[1, 2][..], Some(2)));
}

#[test]
fn per_partition_replica_count_stays_until_spec_changes() {
    let mut world = World::new(3);
    create(&mut world, 2, 2, "0=2;1=1,0");
    annotate(&mut world, "a", &[(names::OWN_REPLICAS, "2=0")]);
    world.settle();
    assert_eq!(replicas(&world), [vec![2], vec![1, 0]]);
    world.restart_controller();
    world.settle();
    assert_eq!((replicas(&world)[0].len(), annotations(&world)), (1, 1));
    world.change("a", |topic| topic.spec.replicas = Some(3));
    world.settle();
    assert!(world.states("a").iter().all(|state| state.target().len() == 3));
    assert_eq!(annotations(&world), 0);
}
