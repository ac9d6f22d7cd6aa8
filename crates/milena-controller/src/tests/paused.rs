//! Tests that pausing a KafkaCluster or KafkaTopic defers changes but keeps partitions available.

use k8s_openapi::apimachinery::pkg::apis::meta::v1::Condition;
use k8s_openapi::jiff::SignedDuration;
use milena_crds::names;

use super::World;
use super::moves::{counts, create, replicas, request_moves, set_brokers, settle};
use crate::{Cluster, Removal};

fn pause_cluster(world: &mut World, paused: bool) {
    let cluster = world.cluster.clone().unwrap();
    world.set_cluster(Some(Cluster { paused, ..cluster }));
}

fn pause_topic(world: &mut World, paused: bool) {
    annotate(world, "a", names::PAUSED, &paused.to_string());
}

pub(super) fn annotate(world: &mut World, topic: &str, name: &str, value: &str) {
    world.change(topic, |topic| {
        topic.metadata.annotations.get_or_insert_default().insert(name.to_owned(), value.to_owned());
    });
}

pub(super) fn condition(world: &World, topic: &str, type_: &str) -> Option<Condition> {
    let conditions = &world.topics[topic].status.as_ref().unwrap().conditions;
    conditions.iter().find(|condition| condition.type_ == type_).cloned()
}

type Pause = fn(&mut World, bool);

const PAUSES: [(Pause, &str); 2] = [(pause_cluster, "KafkaCluster"), (pause_topic, "KafkaTopic")];

#[test]
fn leaders_are_elected_and_statuses_written_during_a_pause() {
    for (pause, kind) in PAUSES {
        let mut world = World::new(3);
        create(&mut world, "a", 3, 2);
        pause(&mut world, true);
        world.kill(0);
        settle(&mut world);
        assert!(world.states("a").iter().all(|state| state.leader.is_some_and(|id| id != 0)), "{kind}");
        (1..3).for_each(|id| world.kill(id));
        world.settle();
        assert_eq!(world.reason("a"), "PartitionsOffline");
        (0..3).for_each(|id| world.start(id, true));
        settle(&mut world);
        assert_eq!(world.reason("a"), "Ready");
        assert_eq!(condition(&world, "a", "Paused").is_some(), kind == "KafkaTopic");
        assert_eq!(condition(&world, "a", "SpecApplied"), None, "no change is deferred");
    }
}

#[test]
fn moves_wait_for_the_end_of_a_pause_and_the_topic_says_so() {
    for (pause, kind) in PAUSES {
        let mut world = World::new(3);
        create(&mut world, "a", 2, 1);
        let before = replicas(&world, "a");
        pause(&mut world, true);
        request_moves(&mut world, "a", &[(0, &[2, 1])]);
        world.change("a", |topic| topic.spec.replicas = Some(2));
        settle(&mut world);
        assert_eq!(replicas(&world, "a"), before);
        let waits = condition(&world, "a", "SpecApplied").unwrap();
        assert_eq!((waits.status.as_str(), waits.reason.as_str()), ("False", "Paused"));
        assert!(
            waits.message.ends_with(&format!("{kind}: spec.replicas: 2, milena.dev/reassign")),
            "{waits:?}"
        );
        pause(&mut world, false);
        settle(&mut world);
        let after = replicas(&world, "a");
        assert_eq!((after[0].as_slice(), after[1].len()), (&[2, 1][..], 2));
        assert_eq!((condition(&world, "a", "SpecApplied"), condition(&world, "a", "Paused")), (None, None));
    }
}

#[test]
fn running_reassignment_completes_during_pause() {
    for (pause, _) in PAUSES {
        let mut world = World::new(2);
        create(&mut world, "a", 1, 1);
        let other = 1 - replicas(&world, "a")[0][0];
        request_moves(&mut world, "a", &[(0, &[other])]);
        world.settle();
        pause(&mut world, true);
        settle(&mut world);
        assert_eq!(replicas(&world, "a"), [[other]]);
    }
}

#[test]
fn paused_cluster_neither_drains_nor_fills_brokers() {
    let mut world = World::new(2);
    create(&mut world, "a", 6, 1);
    pause_cluster(&mut world, true);
    world.start(2, true);
    set_brokers(&mut world, 3, &[0]);
    settle(&mut world);
    assert_eq!(counts(&world, &["a"]), [3, 3, 0]);
    // Topics are still created during a pause, because consumer groups need their internal topic.
    create(&mut world, "b", 1, 1);
    assert_eq!(world.reason("b"), "Ready");
    pause_cluster(&mut world, false);
    settle(&mut world);
    assert_eq!(counts(&world, &["a"])[0], 0);
    assert!(counts(&world, &["a"])[2] > 0);
}

#[test]
fn a_paused_topic_gets_no_partitions_and_is_not_ready_without_any() {
    let mut world = World::new(1);
    world.create("a", 1);
    pause_topic(&mut world, true);
    world.settle();
    assert!(world.chunks.is_empty());
    assert_eq!((world.condition("a").status.as_str(), world.reason("a").as_str()), ("False", "Paused"));
    pause_topic(&mut world, false);
    world.settle();
    pause_topic(&mut world, true);
    world.change("a", |topic| topic.spec.partitions = 2);
    world.settle();
    assert_eq!((world.states("a").len(), world.reason("a").as_str()), (1, "Ready"));
    assert!(condition(&world, "a", "SpecApplied").unwrap().message.ends_with("spec.partitions: 2"));
}

#[test]
fn no_topic_expires_while_cluster_is_paused() {
    let mut world = World::new(1);
    let cluster = world.cluster.clone().unwrap();
    world.set_cluster(Some(Cluster { deleted_kept: SignedDuration::from_hours(24), ..cluster }));
    for name in ["a", "b"] {
        create(&mut world, name, 1, 1);
    }
    pause_cluster(&mut world, true);
    world.delete("a", Removal::Seen);
    world.delete("b", Removal::FoundMissing);
    world.settle();
    world.now += SignedDuration::from_hours(48);
    let kept = |world: &mut World| {
        world.settle();
        (world.controller.summary().deleted, world.controller.summary().missing.len())
    };
    assert_eq!((kept(&mut world), world.next_deadline()), ((1, 1), None));
    pause_cluster(&mut world, false);
    assert_eq!(kept(&mut world), (0, 0));
}
