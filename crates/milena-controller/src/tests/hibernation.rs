//! Tests that a sleep changes no partition, and that each of its holds ends.

use k8s_openapi::jiff::SignedDuration;
use milena_crds::cluster::Hibernation;

use super::World;
use super::moves::{counts, create, replicas, request_moves, set_brokers, settle};
use crate::{Cluster, Removal};

fn enter(world: &mut World, hibernation: Hibernation) {
    let cluster = world.cluster.clone().unwrap();
    world.set_cluster(Some(Cluster { hibernation, ..cluster }));
    world.settle();
}

fn sleep(world: &mut World) {
    enter(world, Hibernation::Asleep);
    for id in 0..3 {
        world.kill(id);
        world.settle();
    }
}

fn start(world: &mut World, brokers: &[i32]) {
    for id in brokers {
        world.start(*id, true);
        world.settle();
    }
}

fn wake(world: &mut World) {
    enter(world, Hibernation::Waking);
    start(world, &[0, 1, 2]);
    enter(world, Hibernation::Awake);
}

fn pass(world: &mut World, time: SignedDuration) {
    world.now += time;
    world.settle();
}

fn leaders(world: &World) -> Vec<Option<i32>> {
    world.states("a").iter().map(|state| state.leader).collect()
}

#[test]
fn sleep_writes_nothing_and_leaders_return_in_a_new_epoch() {
    let mut world = World::new(3);
    create(&mut world, "a", 6, 3);
    let before = world.states("a");
    let writes = world.writes;
    sleep(&mut world);
    world.restart_controller();
    pass(&mut world, SignedDuration::from_hours(30 * 24));
    assert_eq!(world.writes, writes);
    enter(&mut world, Hibernation::Waking);
    pass(&mut world, SignedDuration::from_mins(5));
    start(&mut world, &[2, 1, 0]);
    for (before, after) in before.iter().zip(world.states("a")) {
        assert_eq!((after.leader, &after.isr), (before.leader, &before.isr));
        assert!(after.leader_epoch > before.leader_epoch);
    }
    assert_eq!(world.events.iter().find(|event| event.warning), None);
}

#[test]
fn leader_that_does_not_wake_is_replaced() {
    let mut world = World::new(3);
    create(&mut world, "a", 3, 3);
    sleep(&mut world);
    enter(&mut world, Hibernation::Waking);
    start(&mut world, &[0, 1]);
    assert!(leaders(&world).contains(&Some(2)));
    let deadline = world.controller.next_deadline().unwrap();
    assert!(deadline <= world.now + SignedDuration::from_secs(30));
    pass(&mut world, SignedDuration::from_secs(30));
    assert!(leaders(&world).iter().all(|leader| matches!(leader, Some(0 | 1))));
}

#[test]
fn dead_leader_is_replaced_if_the_other_brokers_do_not_stop() {
    let mut world = World::new(3);
    create(&mut world, "a", 3, 3);
    enter(&mut world, Hibernation::Asleep);
    world.kill(2);
    // A stop may take the whole grace period.
    pass(&mut world, SignedDuration::from_secs(120));
    assert!(leaders(&world).contains(&Some(2)));
    let deadline = world.controller.next_deadline().unwrap();
    assert!(deadline <= world.now + SignedDuration::from_secs(30));
    pass(&mut world, SignedDuration::from_secs(30));
    let elected = leaders(&world);
    assert!(elected.iter().all(|leader| matches!(leader, Some(0 | 1))));

    // The hold returns once the brokers have stopped, and the wake gets its own timeout.
    world.kill(0);
    world.kill(1);
    pass(&mut world, SignedDuration::from_hours(8));
    enter(&mut world, Hibernation::Waking);
    start(&mut world, &[0]);
    assert_eq!(leaders(&world), elected);
}

#[test]
fn automatic_unclean_election_waits_until_the_cluster_is_awake() {
    let mut world = World::new(3);
    world.reports_empty_logs = true;
    create(&mut world, "a", 1, 3);
    world.change("a", |topic| {
        topic.spec.config.insert("unclean.leader.election.enable".to_owned(), "true".into());
    });
    world.kill(0);
    settle(&mut world);
    sleep(&mut world);
    enter(&mut world, Hibernation::Waking);
    start(&mut world, &[0]);
    pass(&mut world, SignedDuration::from_mins(5));
    assert_eq!((leaders(&world), world.unclean), (vec![None], 0));
    enter(&mut world, Hibernation::Awake);
    assert_eq!((leaders(&world), world.unclean), (vec![Some(0)], 1));
}

#[test]
fn moves_drains_and_new_topics_wait_for_the_wake() {
    let mut world = World::new(3);
    create(&mut world, "a", 6, 1);
    create(&mut world, "moved", 1, 1);
    let before = (replicas(&world, "a"), replicas(&world, "moved"));
    // Brokers are still alive while they stop.
    enter(&mut world, Hibernation::Asleep);
    set_brokers(&mut world, 3, &[0]);
    let target = if before.1 == [[2]] { 1 } else { 2 };
    request_moves(&mut world, "moved", &[(0, &[target])]);
    world.create("new", 1);
    settle(&mut world);
    assert_eq!((replicas(&world, "a"), replicas(&world, "moved")), before);
    assert_eq!((world.reason("a").as_str(), world.reason("new").as_str()), ("Ready", "Hibernated"));
    wake(&mut world);
    settle(&mut world);
    assert_eq!(counts(&world, &["a"])[0], 0);
    assert_eq!(replicas(&world, "moved"), [[target]]);
    assert_eq!(world.reason("new"), "Ready");
}

#[test]
fn sleep_does_not_count_toward_the_retention_of_deleted_topics() {
    let mut world = World::new(3);
    let cluster = world.cluster.clone().unwrap();
    world.set_cluster(Some(Cluster { deleted_kept: SignedDuration::from_hours(24), ..cluster }));
    create(&mut world, "a", 1, 1);
    world.delete("a", Removal::Seen);
    world.settle();
    for expected in [1, 1, 0] {
        sleep(&mut world);
        pass(&mut world, SignedDuration::from_hours(30 * 24));
        world.restart_controller();
        wake(&mut world);
        assert_eq!(world.controller.summary().deleted, 1);
        pass(&mut world, SignedDuration::from_hours(9));
        assert_eq!(world.controller.summary().deleted, expected);
    }
}

#[test]
fn missing_topic_gets_another_day_after_a_sleep() {
    let mut world = World::new(3);
    create(&mut world, "a", 1, 1);
    world.delete("a", Removal::FoundMissing);
    world.settle();
    sleep(&mut world);
    world.now += SignedDuration::from_hours(30 * 24);
    wake(&mut world);
    assert_eq!(world.controller.summary().partitions, 1);
    pass(&mut world, SignedDuration::from_hours(24));
    assert_eq!(world.controller.summary().partitions, 0);
}
