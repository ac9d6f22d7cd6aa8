//! Brokers that return from a drain restore the spread over the zones. A single broker in a new zone does not.

use milena_crds::names;

use super::cluster::{GIB, Simulation};
use super::{annotate, replicas};
use crate::Broker;

fn cluster(brokers: i32, zones: &'static str) -> Simulation {
    println!("{brokers} brokers in {zones}");
    let mut sim = Simulation::new(brokers, zones);
    for (topic, partitions) in [1, 1, 1, 2, 3, 5, 8, 12, 17, 50].into_iter().enumerate() {
        sim.create(&format!("t{topic}"), partitions, 3, GIB << (topic % 4));
    }
    sim.settle();
    sim
}

fn brokers_in(sim: &Simulation, zone: char) -> Vec<i32> {
    sim.brokers().into_iter().filter(|id| sim.zone(*id) == zone).collect()
}

fn drain(sim: &mut Simulation, ids: &[i32]) {
    sim.change(|cluster| cluster.leaving = ids.iter().copied().collect());
    sim.settle();
    assert!(ids.iter().all(|id| hosted(sim, *id) == 0));
}

fn hosted(sim: &Simulation, broker: i32) -> usize {
    sim.world.controller.inputs.chunks.in_use(broker)
}

#[test]
fn zone_that_returns_from_a_drain_gets_every_partition_back() {
    for (brokers, zones) in [(6, "abc"), (9, "abc"), (8, "abc"), (5, "abc"), (7, "abababc"), (5, "aaacc")] {
        let mut sim = cluster(brokers, zones);
        let zone = brokers_in(&sim, 'c');
        drain(&mut sim, &zone);
        sim.create("during", 7, 3, GIB);
        sim.settle();
        sim.world.restart_controller();
        drain(&mut sim, &[]);
        sim.assert_spread();
        assert!(sim.world.cluster.as_ref().unwrap().returning.is_empty());
        assert_eq!(sim.wait(2), 0);
    }
}

#[test]
fn spread_is_restored_if_the_brokers_return_one_by_one() {
    let mut sim = cluster(9, "abc");
    for leaving in [&[2][..], &[2, 5, 8], &[5, 8]] {
        drain(&mut sim, leaving);
    }
    assert!((30..55).contains(&hosted(&sim, 2)), "{} of 100 partitions", hosted(&sim, 2));
    drain(&mut sim, &[8]);
    assert!(hosted(&sim, 2) + hosted(&sim, 5) < 100);
    drain(&mut sim, &[]);
    sim.assert_spread();
}

#[test]
fn broker_that_returns_in_another_zone_gets_only_its_share() {
    let mut sim = cluster(6, "ab");
    drain(&mut sim, &[5]);
    sim.world.set_broker(5, Broker { rack: Some("c".to_owned()), ..sim.world.brokers[&5].clone() });
    sim.settle();
    drain(&mut sim, &[]);
    assert!((40..60).contains(&hosted(&sim, 5)), "{} of 100 partitions", hosted(&sim, 5));
    assert!(sim.world.cluster.as_ref().unwrap().returning.is_empty());
}

#[test]
fn spread_is_restored_if_a_few_partitions_lacked_the_zone() {
    let mut sim = cluster(5, "abc");
    sim.world.kill(2);
    sim.create("during", 1, 3, GIB);
    sim.settle();
    assert!(!replicas(&sim.world, "during")[0].contains(&2));
    sim.start(2);
    drain(&mut sim, &[2]);
    drain(&mut sim, &[]);
    sim.assert_zones_spread();
}

#[test]
fn first_broker_to_start_does_not_receive_its_whole_zone() {
    let mut sim = cluster(9, "abc");
    drain(&mut sim, &[2, 5, 8]);
    [5, 8].into_iter().for_each(|id| sim.world.kill(id));
    drain(&mut sim, &[]);
    assert!(hosted(&sim, 2) < 50, "{}", hosted(&sim, 2));
    [5, 8].into_iter().for_each(|id| sim.start(id));
    sim.settle();
    sim.assert_zones_spread();
}

#[test]
fn single_broker_in_a_new_zone_gets_only_its_share_also_after_drains() {
    for (brokers, zones) in [(4, "ababc"), (6, "abababc"), (3, "aaac"), (3, "aabc")] {
        let mut sim = cluster(brokers, zones);
        sim.grow(1);
        sim.settle();
        let is_share = |sim: &Simulation| (30..85).contains(&hosted(sim, brokers));
        assert!(is_share(&sim), "{} of 100 partitions", hosted(&sim, brokers));
        drain(&mut sim, &[brokers]);
        drain(&mut sim, &[]);
        assert!(is_share(&sim), "{} of 100 partitions", hosted(&sim, brokers));
    }
}

#[test]
fn return_of_another_broker_does_not_fill_a_single_broker_in_a_new_zone() {
    let mut sim = cluster(6, "abababc");
    sim.grow(1);
    sim.settle();
    drain(&mut sim, &[1]);
    let before = hosted(&sim, 6);
    drain(&mut sim, &[]);
    assert!(hosted(&sim, 6) <= before && before < 100, "{before} and {}", hosted(&sim, 6));
}

#[test]
fn restoring_the_spread_respects_pins_and_space() {
    let mut sim = cluster(7, "abababc");
    drain(&mut sim, &[6]);
    annotate(&mut sim.world, "t7", names::PINNED, "all");
    let pinned = replicas(&sim.world, "t7");
    sim.volume = sim.bytes().into_values().max().unwrap() / 4 * 5;
    drain(&mut sim, &[]);
    assert_eq!(replicas(&sim.world, "t7"), pinned);
    assert!((1..88).contains(&hosted(&sim, 6)), "{}", hosted(&sim, 6));
    assert!(sim.world.controller.summary().settled.contains(&6));
}
