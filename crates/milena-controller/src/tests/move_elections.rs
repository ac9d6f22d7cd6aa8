//! Preferred leader elections at the end of moves.

use k8s_openapi::jiff::{SignedDuration, Timestamp};

use super::World;
use super::moves::{create, lead, replicas, request_moves, set_brokers, settle};
use crate::Broker;

/// Returns 3 brokers with the topic `a`. Time passes only if a test advances it.
fn cluster(partitions: i32, auto_rebalance: &str) -> World {
    let mut world = World::new(3);
    let mut cluster = world.cluster.clone().unwrap();
    cluster.config.insert("auto.leader.rebalance.enable".to_owned(), auto_rebalance.into());
    world.set_cluster(Some(cluster));
    create(&mut world, "a", partitions, 3);
    set_brokers(&mut world, 4, &[]);
    world.start(3, true);
    world
}

fn led_by(world: &World, broker: i32) -> usize {
    world.states("a").iter().filter(|state| state.leader == Some(broker)).count()
}

/// Moves partition 0 so that its leader stays a replica, and broker 3 becomes its preferred leader. Returns the leader.
fn start_move_to_broker_3(world: &mut World) -> i32 {
    settle(world);
    let before = replicas(world, "a").remove(0);
    request_moves(world, "a", &[(0, &[3, before[0], before[1]])]);
    world.settle();
    before[0]
}

#[test]
fn new_broker_leads_its_share_when_the_moves_end() {
    let mut world = cluster(200, "true");
    settle(&mut world);
    assert_eq!([0, 1, 2, 3].map(|id| led_by(&world, id)), [50; 4]);
}

#[test]
fn requested_move_elects_unless_auto_rebalance_is_disabled() {
    for auto_rebalance in ["true", "false"] {
        let mut world = cluster(1, auto_rebalance);
        let old_leader = start_move_to_broker_3(&mut world);
        settle(&mut world);
        assert_eq!(world.states("a")[0].leader, Some(if auto_rebalance == "true" { 3 } else { old_leader }));
    }
}

#[test]
fn requested_reorder_waits_for_the_periodic_round() {
    let mut world = cluster(1, "true");
    settle(&mut world);
    let mut order = replicas(&world, "a").remove(0);
    order.reverse();
    request_moves(&mut world, "a", &[(0, &order)]);
    settle(&mut world);
    assert_eq!(replicas(&world, "a")[0], order);
    assert_eq!(world.states("a")[0].leader, Some(order[2]));
    world.now += SignedDuration::from_mins(5);
    world.settle();
    assert_eq!(world.states("a")[0].leader, Some(order[0]));
}

#[test]
fn election_waits_for_the_handover_and_survives_a_failed_write() {
    let mut world = cluster(1, "true");
    let old_leader = start_move_to_broker_3(&mut world);
    world.set_broker(old_leader, Broker { supports_handover: true, ..world.brokers[&old_leader].clone() });
    settle(&mut world);
    assert_eq!(led_by(&world, 3), 0);
    let requests = world.controller.take_handover_requests();
    world.controller.finish_handovers(&requests[&old_leader]);
    world.step_with_conflict(0);
    world.settle();
    assert_eq!(led_by(&world, 3), 1);
}

#[test]
fn restart_after_a_move_waits_for_the_periodic_round() {
    let mut world = cluster(12, "true");
    settle(&mut world);
    world.kill(3);
    settle(&mut world);
    world.start(3, true);
    settle(&mut world);
    assert_eq!(led_by(&world, 3), 0);
}

#[test]
fn new_broker_leads_only_after_min_ready_seconds() {
    let mut world = cluster(40, "true");
    let from = world.now + SignedDuration::from_secs(90);
    world.controller.set_available_from([(3, from)].into());
    loop {
        world.settle();
        assert_eq!(led_by(&world, 3), 0);
        if !lead(&mut world) {
            break;
        }
    }
    assert_eq!((world.controller.summary().moving, world.next_deadline()), (0, Some(from)));
    world.now = from;
    world.settle();
    assert_eq!(led_by(&world, 3), 10);
    assert!(world.next_deadline() > Some(from));
}

#[test]
fn new_broker_leads_when_its_pod_becomes_ready() {
    let mut world = cluster(40, "true");
    world.controller.set_available_from([(3, Timestamp::MAX)].into());
    settle(&mut world);
    assert_eq!(led_by(&world, 3), 0);
    world.controller.set_available_from([(3, world.now)].into());
    world.settle();
    assert_eq!(led_by(&world, 3), 10);
}

#[test]
fn removed_leader_hands_over_to_an_unready_broker_if_no_election_would_follow() {
    for (auto_rebalance, keeps_followers) in [("false", true), ("true", false)] {
        let mut world = cluster(1, auto_rebalance);
        world.controller.set_available_from([(3, Timestamp::MAX)].into());
        settle(&mut world);
        let mut target = replicas(&world, "a").remove(0);
        target[0] = 3;
        target.truncate(if keeps_followers { 3 } else { 1 });
        request_moves(&mut world, "a", &[(0, &target)]);
        world.change("a", |topic| topic.spec.replicas = Some(target.len().try_into().unwrap()));
        settle(&mut world);
        assert_eq!((replicas(&world, "a"), led_by(&world, 3)), (vec![target], 1));
    }
}
