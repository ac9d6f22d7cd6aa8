use milena_crds::partition::{Generation, Offline, PartitionKey};
use milena_reasons::Reason;

use super::World;
use crate::{Broker, Liveness};

#[test]
fn a_restarted_leader_leads_again_in_a_new_epoch() {
    let mut world = World::new(1);
    world.create("a", 3);
    world.settle();
    let writes = world.writes.0;
    world.start(0, true);
    world.settle();
    assert_eq!(world.writes.0, writes + 1, "one write for all partitions of an object");
    for state in world.states("a") {
        assert_eq!((state.leader, state.leader_epoch, state.partition_epoch), (Some(0), 1, 1));
    }
    // Restarting a partition's leader raises the leader epoch, even if the broker restarted while no operator
    // was running.
    world.start(0, true);
    world.restart_controller();
    world.settle();
    assert!(world.states("a").iter().all(|state| state.leader_epoch == 2));
}

#[test]
fn topic_on_a_lost_node_does_not_advise_starting_its_broker() {
    let mut world = World::new(2);
    world.create("a", 2);
    super::moves::create(&mut world, "wide", 1, 2);
    let message = |world: &mut World, topic: &str, lost: &[i32]| {
        world.controller.set_lost_nodes(lost.iter().map(|id| (*id, "gone".to_owned())).collect());
        world.settle();
        world.condition(topic).message
    };
    world.kill(0);
    assert!(message(&mut world, "a", &[]).contains("start it"));
    let lost = message(&mut world, "a", &[0]);
    assert!(lost.contains("broker 0 are on the lost node gone") && !lost.contains("start"), "{lost}");
    assert!(lost.contains("milena.dev/reassign=0=1") && lost.contains("unclean:0"), "{lost}");
    assert!(message(&mut world, "a", &[]).contains("start it"), "the node is back");

    world.kill(1);
    let partly = message(&mut world, "wide", &[0]);
    assert!(partly.contains("broker 1 is down, so start it") && !partly.contains("unclean"), "{partly}");
    let lost = message(&mut world, "wide", &[0, 1]);
    assert!(lost.contains("unclean election") && !lost.contains("start"), "{lost}");
}

#[test]
fn a_dead_broker_takes_its_partitions_offline_and_brings_them_back() {
    let mut world = World::new(2);
    world.create("a", 2);
    world.settle();
    world.kill(0);
    world.settle();
    let leaders: Vec<_> = world.states("a").iter().map(|state| state.leader).collect();
    assert_eq!(leaders, [None, Some(1)]);
    assert_eq!(world.reason("a"), "PartitionsOffline");
    assert_eq!(
        world.condition("a").message,
        "1 of 2 partitions have no leader; partition 0: broker 0 is down, so start it"
    );
    assert_eq!(world.controller.summary().offline, 1);
    world.start(0, true);
    world.settle();
    assert_eq!(world.reason("a"), "Ready");
    assert_eq!(world.states("a")[0].leader_epoch, 2);
    assert_eq!(world.controller.summary().offline, 0);
}

#[test]
fn unknown_liveness_causes_no_election() {
    let mut world = World::new(1);
    world.create("a", 1);
    world.settle();
    let state = world.states("a");
    world.set_liveness(0, Liveness::Unknown);
    world.settle();
    assert_eq!(world.states("a"), state);
}

#[test]
fn a_machine_that_lost_power_is_recovered_from_and_reported() {
    let mut world = World::new(1);
    world.create("a", 1);
    world.settle();
    world.kill(0);
    world.settle();
    world.start(0, false);
    world.settle();
    let state = &world.states("a")[0];
    assert_eq!((state.leader, state.isr[0].generation.unclean_starts), (Some(0), 1));
    let loss = world.events.iter().find(|event| event.reason == Reason::PossibleLoss).unwrap();
    assert_eq!(loss.topic.as_deref(), Some("a"));
}

#[test]
fn partition_stays_offline_after_its_only_disk_is_replaced() {
    let mut world = World::new(1);
    world.create("a", 1);
    world.settle();
    let broker = world.brokers[&0].clone();
    let generation = Generation { disk: 7, unclean_starts: 0 };
    world.set_broker(0, Broker { generation, epoch: broker.epoch + 1, ..broker });
    world.settle();
    assert_eq!(world.states("a")[0].leader, None);
    assert!(world.condition("a").message.contains("a different disk"));
    assert!(world.condition("a").message.contains("delete the topic"));
}

#[test]
fn a_draining_broker_gets_no_new_partitions() {
    let mut world = World::new(2);
    let broker = world.brokers[&0].clone();
    world.set_broker(0, Broker { draining: true, ..broker });
    world.create("a", 4);
    world.settle();
    assert!(world.states("a").iter().all(|state| state.leader == Some(1)));
}

#[test]
fn five_thousand_partitions_fail_over_in_twenty_writes() {
    let mut world = World::new(1);
    for index in 0..50 {
        world.create(&format!("t{index}"), 100);
    }
    world.settle();
    let writes = world.writes.0;
    world.kill(0);
    world.step();
    assert_eq!(world.controller.summary().offline, 5000);
    assert!(world.writes.0 - writes <= 25, "{}", world.writes.0 - writes);
}

#[test]
fn partition_has_no_leader_while_its_log_is_offline() {
    let mut world = World::new(1);
    world.create("a", 2);
    world.settle();
    let (id, broker) = (world.id("a"), world.brokers[&0].clone());
    let key = PartitionKey { topic_id: id, partition: 1 };
    world.set_broker(0, Broker { offline: Offline::named([key].into()), ..broker.clone() });
    world.settle();
    let leaders: Vec<Option<i32>> = world.states("a").iter().map(|state| state.leader).collect();
    assert_eq!(leaders, [Some(0), None], "partition 0 stays online");
    assert!(world.condition("a").message.contains("is offline"), "{}", world.condition("a").message);
    world.set_broker(0, broker);
    world.settle();
    assert!(world.states("a").iter().all(|state| state.leader == Some(0)));
}

#[test]
fn election_is_reported_once_when_it_is_stored() {
    let mut world = World::new(1);
    world.create("a", 3);
    world.settle();
    world.start(0, true);
    let mut timed_out = Vec::new();
    for _ in 0..2 {
        let plan = world.controller.plan(world.now);
        assert!(plan.events.is_empty());
        world.controller.chunk_failed(&plan.partitions[0]);
        assert_eq!(world.controller.report_stored_elections(), crate::ElectionReport::default());
        timed_out = plan.partitions;
    }
    world.controller.apply_chunk(0, timed_out.remove(0).spec);
    let report = world.controller.report_stored_elections();
    assert_eq!((report.events.len(), report.partitions), (1, [(Reason::LeadersRestarted, 3)].into()));
    assert_eq!(world.controller.report_stored_elections(), crate::ElectionReport::default());
}
