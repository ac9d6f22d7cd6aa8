//! A leader loses committed records but keeps its log generation, so that only its followers can notice (safety
//! rule 6).

use milena_test_support::random::Random;

use super::profile::{Odds, Profile};
use super::rules::BASE;
use super::world::World;
use crate::LogView;
use crate::rules::{self, Rule};

/// Returns whether every replica has every committed record in the end.
fn records_survive(seed: u64) -> bool {
    let mut rng = Random::new(seed);
    let brokers = 2 + rng.below(2);
    let profile =
        Profile { brokers, replicas: brokers, in_sync: brokers, odds: Odds::default(), records: 5, ..BASE };
    let mut world = World::new(profile, rng, None, false);
    (0..30).for_each(|round| world.round(round < 20));
    let committed = world.nodes[0].disk.logs[0].clone();
    assert!(committed.log_end() > 0);

    // Followers that stop early leave the ISR. The last of them stays in the ELR.
    let leader = usize::try_from(world.store.state(0).leader.unwrap()).unwrap();
    for broker in (0..brokers).filter(|broker| *broker != leader).chain([leader]) {
        world.stop(broker);
        (0..world.rng.below(6)).for_each(|_| world.round(false));
    }
    world.nodes[leader].disk.logs[0].truncate(world.rng.within(0, committed.log_end() - 1), true);
    let mut stopped: Vec<usize> = (0..brokers).collect();
    while !stopped.is_empty() {
        let broker = stopped.swap_remove(world.rng.below(stopped.len()));
        world.start(broker);
        (0..world.rng.below(20)).for_each(|_| world.round(true));
    }
    (0..60).for_each(|round| world.round(round < 30));
    assert_eq!(world.convergence_error(), None, "seed {seed}");
    let is_kept =
        |offset| world.nodes.iter().all(|node| node.disk.logs[0].record(offset) == committed.record(offset));
    (0..committed.log_end()).all(is_kept)
}

#[test]
fn complete_replica_is_elected_in_any_order_of_restarts() {
    (0..200).for_each(|seed| assert!(records_survive(seed), "seed {seed}"));
}

#[test]
fn records_are_lost_without_the_rule() {
    rules::disable(Some(Rule::KeepsCommitted));
    assert!(!(0..200).all(records_survive));
}
