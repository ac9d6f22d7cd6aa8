//! The limits on each broker's concurrent moves.

use std::collections::BTreeMap;

use super::cluster::{GIB, Simulation};
use crate::{Broker, Liveness};

const MIB: u64 = 1 << 20;

/// The most moves that ran at once.
#[derive(Debug, Default, PartialEq, Eq)]
struct Peak {
    in_cluster: usize,
    from_one_broker: usize,
    to_one_broker: usize,
}

/// Runs the cluster until it has settled.
fn peak(sim: &mut Simulation) -> Peak {
    let mut peak = Peak::default();
    while sim.round() {
        let running = sim.world.controller.inputs.chunks.reassigning();
        let mut sent: BTreeMap<_, usize> = BTreeMap::new();
        let mut received: BTreeMap<_, usize> = BTreeMap::new();
        for state in running.values() {
            *sent.entry(state.leader).or_default() += 1;
            state.adding.iter().for_each(|id| *received.entry(*id).or_default() += 1);
        }
        peak.in_cluster = peak.in_cluster.max(running.len());
        peak.from_one_broker = sent.into_values().fold(peak.from_one_broker, usize::max);
        peak.to_one_broker = received.into_values().fold(peak.to_one_broker, usize::max);
    }
    peak
}

fn cluster(brokers: i32, partitions: i32, replicas: i32, size: u64) -> Simulation {
    let mut sim = Simulation::new(brokers, "a");
    sim.create("a", partitions, replicas, size);
    sim.settle();
    sim
}

#[test]
fn broker_receives_more_moves_at_once_if_they_are_small() {
    for (size, expected) in [(MIB, 64..=64), (50 * MIB, 14..=41), (10 * GIB, 8..=8)] {
        let mut sim = cluster(3, 200, 3, size);
        sim.grow(1);
        let peak = peak(&mut sim);
        assert!(expected.contains(&peak.to_one_broker), "{size}: {peak:?}");
        sim.assert_even_totals();
    }
}

/// Returns a cluster with long tiered logs, and with `change` applied to the topic's config.
fn tiered_cluster(change: (&str, &str)) -> Simulation {
    let tiered = [("remote.storage.enable", "true"), ("local.retention.ms", "7200000")];
    let mut sim = Simulation::new(3, "a");
    sim.change(|cluster| cluster.has_bucket = true);
    sim.create("a", 100, 3, 10 * GIB);
    let config = tiered.into_iter().chain([change]).map(|(key, value)| (key.to_owned(), value.into()));
    sim.world.change("a", |topic| topic.spec.config.extend(config));
    sim.settle();
    sim.traffic = Some(10_000);
    sim
}

#[test]
fn history_that_moves_skip_does_not_count() {
    for (change, expected) in [
        (("retention.ms", "-1"), 64),
        (("retention.ms", "7200000"), 8),
        (("local.retention.ms", "-2"), 8),
        (("remote.storage.enable", "false"), 8),
        (("remote.log.copy.disable", "true"), 8),
        (("milena.replica.skip.history", "never"), 8),
    ] {
        let mut sim = tiered_cluster(change);
        sim.grow(1);
        assert_eq!(peak(&mut sim).to_one_broker, expected, "{change:?}");
    }
}

#[test]
fn history_counts_until_all_brokers_can_skip_it() {
    let mut sim = tiered_cluster(("retention.ms", "-1"));
    sim.world.set_broker(1, Broker { can_skip_history: false, ..sim.world.brokers[&1].clone() });
    sim.grow(1);
    assert_eq!(peak(&mut sim).to_one_broker, 8);
}

#[test]
fn leader_sends_a_limited_number_of_moves() {
    for (size, expected) in [(MIB, 64), (10 * GIB, 8)] {
        let mut sim = cluster(4, 400, 1, size);
        sim.change(|cluster| cluster.leaving = [0].into());
        assert_eq!(peak(&mut sim).in_cluster, expected);
        assert_eq!(sim.bytes()[&0], 0);
    }
}

#[test]
fn more_brokers_run_more_moves() {
    let mut sim = cluster(6, 120, 3, 10 * GIB);
    sim.grow(6);
    let peak = peak(&mut sim);
    assert!(peak.in_cluster >= 24 && peak.to_one_broker == 8, "{peak:?}");
}

#[test]
fn stuck_receiver_does_not_hold_up_the_others() {
    let mut sim = cluster(3, 60, 3, 10 * GIB);
    sim.grow(2);
    // The simulated leaders no longer hear from broker 3, and the controller does not know it.
    sim.world.brokers.get_mut(&3).unwrap().liveness = Liveness::Unknown;
    sim.settle();
    let chunks = &sim.world.controller.inputs.chunks;
    assert_eq!(chunks.in_use(3), 8);
    let is_only_on_4 = |ids: &[i32]| ids.contains(&4) && !ids.contains(&3);
    assert!(sim.states().filter(|(_, state)| is_only_on_4(&state.replicas)).count() > 8);
    sim.world.brokers.get_mut(&3).unwrap().liveness = Liveness::Alive;
    sim.settle();
    sim.assert_spread();
}
