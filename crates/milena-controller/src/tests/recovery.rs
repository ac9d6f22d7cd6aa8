//! Recovery elections after all replicas lost power (safety rule 8).

use milena_cluster_protocol::log_ends::PartitionRequest;
use milena_crds::partition::{Generation, PartitionState, Report};
use milena_reasons::Reason;

use super::World;
use crate::Broker;

/// Returns a leaderless topic on three brokers that have all lost power.
fn power_outage() -> (World, PartitionState) {
    let mut world = World::new(3);
    world.create_with("a", milena_crds::KafkaTopicSpec { replicas: Some(3), ..World::spec(1) }, None);
    world.settle();
    (0..3).for_each(|id| world.kill(id));
    world.settle();
    let state = world.states("a").remove(0);
    assert_eq!((state.leader, state.isr.len()), (None, 3));
    (world, state)
}

fn report(world: &World, id: i32, last_epoch: i32, log_end: i64, refuses: i32) -> Report {
    Report { generation: world.brokers[&id].generation, last_epoch, log_start: 0, log_end, refuses }
}

/// Responds to all log end requests for a broker.
fn respond(world: &mut World, id: i32, last_epoch: i32, log_end: i64) {
    for (key, PartitionRequest { leader_epoch: epoch, .. }) in
        world.controller.wanted_log_ends().remove(&id).unwrap_or_default()
    {
        let report = report(world, id, last_epoch, log_end, epoch);
        world.controller.apply_log_end(id, key, report.into());
    }
    world.settle();
}

fn queried_brokers(world: &World) -> Vec<i32> {
    world.controller.wanted_log_ends().into_keys().collect()
}

#[test]
fn longest_log_is_elected_once_all_members_respond() {
    let (mut world, before) = power_outage();
    for id in 0..2 {
        world.start(id, false);
        world.settle();
        assert!(queried_brokers(&world).is_empty(), "the third broker may still have all records");
    }
    world.start(2, false);
    world.settle();
    assert_eq!(queried_brokers(&world), [0, 1, 2]);
    respond(&mut world, 0, 3, 10);
    respond(&mut world, 2, 2, 50);
    assert_eq!((queried_brokers(&world), &world.states("a")[0]), (vec![1], &before));
    respond(&mut world, 1, 3, 11);
    let state = world.states("a").remove(0);
    assert_eq!((state.leader, state.leader_epoch), (Some(1), before.leader_epoch + 1));
    for (old, new) in before.isr.iter().zip(&state.isr) {
        let now = if old.broker == 1 { world.brokers[&1].generation } else { old.generation };
        assert_eq!(new.generation, now, "one entry changes");
    }
    assert_eq!((state.isr.len(), queried_brokers(&world)), (3, vec![]));
    let events: Vec<_> = world.events.iter().filter(|event| event.reason == Reason::PossibleLoss).collect();
    assert!(events.len() == 1 && events[0].topic.as_deref() == Some("a"), "{events:?}");
}

#[test]
fn the_new_epoch_is_above_all_that_are_refused() {
    let (mut world, before) = power_outage();
    (0..3).for_each(|id| world.start(id, false));
    world.settle();
    for id in 0..3 {
        for (key, PartitionRequest { leader_epoch: epoch, .. }) in
            world.controller.wanted_log_ends().remove(&id).unwrap()
        {
            let report = report(&world, id, 1, 1, epoch + 5 * id);
            world.controller.apply_log_end(id, key, report.into());
        }
    }
    world.settle();
    assert_eq!(world.states("a")[0].leader_epoch, before.leader_epoch + 11);
}

#[test]
fn replaced_disk_responds_but_is_not_elected() {
    let (mut world, _) = power_outage();
    (0..3).for_each(|id| world.start(id, false));
    let broker = world.brokers[&0].clone();
    world.set_broker(0, Broker { generation: Generation { disk: 7, unclean_starts: 0 }, ..broker });
    world.settle();
    // A replica whose disk was replaced is never elected, however long its log is, because the origin of its
    // records is unknown.
    respond(&mut world, 0, 9, 90);
    respond(&mut world, 1, 1, 1);
    respond(&mut world, 2, 1, 2);
    assert_eq!(world.states("a")[0].leader, Some(2));
}

#[test]
fn no_recovery_election_while_a_member_is_down() {
    let (mut world, before) = power_outage();
    (0..3).for_each(|id| world.start(id, false));
    world.settle();
    respond(&mut world, 0, 1, 1);
    respond(&mut world, 1, 1, 1);
    world.kill(2);
    world.settle();
    assert_eq!((queried_brokers(&world), &world.states("a")[0]), (vec![], &before));
    // Brokers 1 and 2 restart, and the controller asks both for their log end offsets. Broker 1 has responded
    // before, but its restart invalidates that response.
    world.start(1, false);
    world.start(2, false);
    world.settle();
    assert_eq!(queried_brokers(&world), [1, 2]);
    respond(&mut world, 1, 1, 0);
    respond(&mut world, 2, 1, 0);
    assert_eq!(world.states("a")[0].leader, Some(0));
}

#[test]
fn member_with_intact_log_is_elected_normally() {
    let (mut world, before) = power_outage();
    (0..3).for_each(|id| world.start(id, false));
    world.settle();
    respond(&mut world, 0, 1, 1);
    respond(&mut world, 1, 1, 1);
    // Broker 2's response has the same log generation as its ISR entry, which proves that it has lost no
    // records. Its Lease shows a different generation, but the Lease is stale.
    for (key, PartitionRequest { leader_epoch: epoch, .. }) in
        world.controller.wanted_log_ends().remove(&2).unwrap()
    {
        let kept = Report { generation: before.in_isr(2).unwrap(), ..report(&world, 2, 1, 1, epoch) };
        world.controller.apply_log_end(2, key, kept.into());
    }
    world.settle();
    assert_eq!(world.states("a")[0], before);
    let broker = world.brokers[&2].clone();
    world.set_broker(2, Broker { generation: before.in_isr(2).unwrap(), ..broker });
    world.settle();
    assert_eq!(world.states("a")[0].leader, Some(2));
    assert!(world.events.iter().all(|event| event.reason != Reason::PossibleLoss));
}

#[test]
fn a_recovery_goes_before_an_unclean_election_that_is_allowed() {
    let (mut world, _) = power_outage();
    world.change("a", |object| {
        object.spec.config.insert("unclean.leader.election.enable".to_owned(), "true".into());
    });
    // All brokers restart at once, as after a power outage.
    (0..3).for_each(|id| world.start(id, false));
    world.settle();
    assert_eq!((world.states("a")[0].leader, world.unclean), (None, 0));
    (0..3).for_each(|id| respond(&mut world, id, 1, i64::from(id)));
    assert_eq!((world.states("a")[0].leader, world.unclean), (Some(2), 0));
}

#[test]
fn log_ending_before_another_starts_is_shorter() {
    let (mut world, _) = power_outage();
    (0..3).for_each(|id| world.start(id, false));
    world.settle();
    // Retention has emptied broker 1's log. It has no last epoch, but all offsets below 9 were committed.
    for (id, last_epoch, log_start, log_end) in [(0, 3, 0, 8), (1, -1, 9, 9), (2, 4, 2, 7)] {
        for (key, PartitionRequest { leader_epoch: epoch, .. }) in
            world.controller.wanted_log_ends().remove(&id).unwrap()
        {
            let report = Report { log_start, ..report(&world, id, last_epoch, log_end, epoch) };
            world.controller.apply_log_end(id, key, report.into());
        }
    }
    world.settle();
    assert_eq!(world.states("a")[0].leader, Some(1));
}
