//! The placement goals, checked on a simulated cluster that the real controller manages.

mod cluster;
mod growth;
mod large_topics;
mod limits;
mod zones;

use std::ops::Range;
use std::time::{Duration, Instant};

use k8s_openapi::apimachinery::pkg::apis::meta::v1::Condition;
use milena_crds::cluster::KafkaClusterStatus;
use milena_crds::moves::Moves;
use milena_crds::names;
use milena_reasons::Reason;
use milena_test_support::random::Random;

use super::moves::replicas;
use super::paused::annotate;
use crate::Removal;
use crate::load_balancing::bytes;
use cluster::{GIB, Simulation};

/// Even zones, uneven zones, one zone, and fewer and more zones than replicas.
const LAYOUTS: [&str; 5] = ["abc", "abcaab", "a", "ab", "abcd"];

fn between(random: &mut Random, low: i32, high: i32) -> i32 {
    random.within(low.into(), high.into()).try_into().unwrap()
}

fn create_random(sim: &mut Simulation, random: &mut Random, brokers: i32) {
    let most = random.one_of(&[3, brokers, 3 * brokers]);
    let (partitions, size) = (between(random, 1, most), (GIB / 64) << random.below(12));
    sim.create(&format!("t{}", sim.sizes.len()), partitions, random.one_of(&[2, 3, 3]), size);
}

/// Adds brokers, and checks the bytes that this copies.
fn scale_out(sim: &mut Simulation, count: i32) {
    let new = sim.grow(count);
    let (copied, bytes) = (sim.settle(), sim.bytes());
    assert_eq!(copied, new.iter().map(|id| bytes[id]).sum::<u64>());
}

/// Creates, deletes or grows a topic, or adds, drains, loses or restarts brokers. Then lets the cluster settle.
fn random_operation(sim: &mut Simulation, random: &mut Random, brokers: i32) {
    let (all, operation) = (sim.brokers(), random.below(8));
    let broker = random.one_of(&all);
    let is_spare = all.len() > 3 && all.iter().any(|id| *id != broker && sim.zone(*id) == sim.zone(broker));
    let topic = sim.world.topics.keys().nth(random.below(sim.world.topics.len())).unwrap().clone();
    println!("operation {operation} with broker {broker} or topic {topic}");
    match operation {
        0 if sim.world.topics.len() > 1 => sim.world.delete(&topic, Removal::Seen),
        1 => sim.world.change(&topic, |topic| topic.spec.partitions += between(random, 1, brokers)),
        2 if sim.world.controller.summary().drain_shortfall.is_none() => {
            scale_out(sim, between(random, 1, 4))
        }
        3 | 4 if is_spare => {
            if operation == 4 {
                sim.world.kill(broker);
            }
            sim.change(|cluster| cluster.leaving.extend([broker]));
        }
        5 => {
            sim.world.kill(broker);
            sim.settle();
            sim.start(broker);
            sim.world.restart_controller();
        }
        6 => {
            sim.world.kill(broker);
            create_random(sim, random, brokers);
            sim.settle();
            sim.start(broker);
            sim.wait(2);
        }
        _ => create_random(sim, random, brokers),
    }
    sim.settle();
}

/// Returns a cluster with random topics for each seed.
fn random_clusters(
    brokers: i32,
    topics: usize,
    seeds: Range<u64>,
) -> impl Iterator<Item = (Simulation, Random)> {
    seeds.zip(LAYOUTS.into_iter().cycle()).map(move |(seed, zones)| {
        println!("{brokers} brokers in {zones}, seed {seed}");
        let mut sim = Simulation::new(brokers.max(if zones == "abcd" { 4 } else { 3 }), zones);
        let mut random = Random::new(seed);
        (0..topics).for_each(|_| create_random(&mut sim, &mut random, brokers));
        sim.settle();
        (sim, random)
    })
}

/// Checks the goals where neither space nor load balancing overrides them.
fn run_random_operations(brokers: i32, seeds: Range<u64>) {
    for (mut sim, mut random) in random_clusters(brokers, 8, seeds) {
        sim.tolerate_any_load();
        for _ in 0..10 {
            random_operation(&mut sim, &mut random, brokers);
            sim.assert_spread();
            assert_eq!(sim.wait(1), 0);
        }
    }
}

/// Runs with load balancing, and with volumes of which the fullest is kept at 80%.
fn run_with_little_space(brokers: i32, seeds: Range<u64>) {
    let mut moves = 0;
    for (mut sim, mut random) in random_clusters(brokers, 8, seeds) {
        sim.change(|cluster| cluster.balance.enabled = true);
        let balance = |sim: &mut Simulation| {
            sim.volume = sim.bytes().into_values().max().unwrap() / 4 * 5;
            sim.wait(25);
        };
        balance(&mut sim);
        for _ in 0..6 {
            random_operation(&mut sim, &mut random, brokers);
            let controller = &sim.world.controller;
            assert!(controller.summary().to_move == 0 || controller.summary().drain_shortfall.is_some());
            balance(&mut sim);
        }
        moves += sim.balancing_moves();
    }
    assert!(moves > 0);
}

#[test]
fn random_operations_and_load_balancing_fill_no_volume() {
    run_with_little_space(6, 0..3);
}

#[test]
#[ignore = "takes minutes"]
fn random_operations_and_load_balancing_fill_no_volume_in_large_clusters() {
    run_with_little_space(12, 0..5);
    run_with_little_space(30, 0..2);
    run_with_little_space(100, 0..2);
}

#[test]
#[ignore = "takes minutes"]
fn random_operations_keep_failovers_spread() {
    for (mut sim, mut random) in random_clusters(12, 80, 0..5) {
        sim.tolerate_any_load();
        for _ in 0..10 {
            random_operation(&mut sim, &mut random, 12);
            // The target applies from 12 brokers with 100 leaderships each.
            if sim.brokers().len() < 12 {
                scale_out(&mut sim, 1);
            }
            while sim.states().count() < 100 * sim.brokers().len() {
                (0..5).for_each(|_| create_random(&mut sim, &mut random, 12));
                sim.settle();
            }
            assert!(sim.worst_failover() <= 25, "{}", sim.worst_failover());
        }
    }
}

#[test]
fn random_operations_keep_topics_spread() {
    [3, 6, 12].into_iter().for_each(|brokers| run_random_operations(brokers, 0..5));
}

#[test]
#[ignore = "takes minutes"]
fn random_operations_keep_topics_spread_in_large_clusters() {
    [3, 6, 12].into_iter().for_each(|brokers| run_random_operations(brokers, 5..15));
    run_random_operations(30, 0..5);
    run_random_operations(100, 0..5);
}

/// Checks failovers with 100 leaderships per broker: at first, after a scale-out and after a drain.
fn check_failovers(brokers: i32, zones: &'static str, partitions: i32) {
    let mut sim = Simulation::new(brokers, zones);
    for topic in 0..(brokers + 1) * 100 / partitions {
        sim.create(&format!("t{topic}"), partitions, 3, GIB << (topic % 5));
    }
    sim.settle();
    let mut worst = vec![sim.worst_failover()];
    let inherited: Vec<_> = sim.states().filter(|(_, state)| state.leader == Some(0)).collect();
    sim.world.kill(0);
    sim.settle();
    for (key, before) in inherited {
        assert_eq!(sim.world.controller.inputs.chunks.find(key).unwrap().1.leader, Some(before.replicas[1]));
    }
    sim.start(0);
    scale_out(&mut sim, 1);
    worst.push(sim.worst_failover());
    sim.change(|cluster| cluster.leaving = [0].into());
    sim.settle();
    worst.push(sim.worst_failover());
    println!("{brokers} brokers in {zones}, topics of {partitions} partitions: {worst:?}");
    assert!(worst.iter().all(|percent| *percent <= 25));
}

#[test]
fn failover_raises_no_leader_count_by_more_than_a_quarter() {
    check_failovers(12, "abc", 12);
}

#[test]
#[ignore = "takes minutes"]
fn failover_is_spread_with_any_zones_and_topics() {
    for zones in LAYOUTS {
        [1, 6, 100].into_iter().for_each(|partitions| check_failovers(12, zones, partitions));
    }
    check_failovers(30, "abcaab", 30);
    check_failovers(100, "abc", 50);
}

#[test]
fn new_brokers_get_their_share_of_the_bytes_of_small_topics() {
    let mut sim = Simulation::new(9, "abc");
    (0..90).for_each(|topic| sim.create(&format!("t{topic}"), 1 + topic % 2, 3, GIB << (topic % 7)));
    sim.settle();
    scale_out(&mut sim, 3);
    let bytes = sim.bytes();
    let average = bytes.values().sum::<u64>() / 12;
    assert!((9..12).all(|id| bytes[&id].abs_diff(average) < average / 4), "{bytes:?}");
}

#[test]
fn brokers_that_start_one_by_one_copy_little_twice() {
    let mut sim = Simulation::new(3, "abc");
    (0..4).for_each(|topic| sim.create(&format!("t{topic}"), 10 + topic, 3, GIB << topic));
    sim.settle();
    sim.change(|cluster| cluster.brokers = 12);
    let mut copied = 0;
    for id in 3..12 {
        sim.start(id);
        copied += sim.settle();
    }
    sim.assert_spread();
    assert!(copied * 10 <= sim.bytes().split_off(&3).values().sum::<u64>() * 12);
}

/// Returns 6 brokers whose volumes are about 60% full.
fn mostly_full(replicas: i32) -> Simulation {
    let mut sim = Simulation::new(6, "abc");
    sim.volume = 100 * GIB;
    sim.create("a", 120 / replicas, replicas, 3 * GIB);
    sim.wait(2);
    sim
}

#[test]
fn soft_deleted_topics_do_not_block_a_drain() {
    let mut sim = mostly_full(3);
    sim.purgeable = sim.volume;
    sim.volume *= 2;
    sim.change(|cluster| cluster.leaving = [0].into());
    sim.wait(2);
    assert_eq!((sim.world.controller.summary().drain_shortfall, sim.bytes()[&0]), (None, 0));
}

#[test]
fn drain_that_does_not_fit_starts_only_once_it_does() {
    let remedies: [fn(&mut Simulation); 3] = [
        |sim| sim.volume *= 2,
        |sim| _ = sim.grow(1),
        |sim| sim.sizes.values_mut().for_each(|size| *size /= 2),
    ];
    for remedy in remedies {
        let mut sim = mostly_full(3);
        sim.change(|cluster| cluster.leaving = [0].into());
        assert_eq!(sim.wait(2), 0);
        assert!(sim.world.controller.summary().drain_shortfall.unwrap().contains("broker 3 would need"));
        remedy(&mut sim);
        sim.wait(1);
        assert_eq!((sim.world.controller.summary().drain_shortfall, sim.bytes()[&0]), (None, 0));
        sim.assert_spread();
    }
}

#[test]
fn drain_of_a_lost_broker_makes_the_moves_that_fit() {
    let mut sim = mostly_full(3);
    ["tiny", "paused"].into_iter().for_each(|name| sim.create(name, 8, 3, 10));
    sim.settle();
    annotate(&mut sim.world, "paused", names::PAUSED, "true");
    let hosted = |sim: &Simulation, broker| {
        ["a", "tiny", "paused"]
            .map(|name| sim.world.controller.inputs.chunks.topic_replicas(sim.world.id(name), broker))
    };
    sim.change(|cluster| cluster.leaving = [0, 1].into());
    for _ in 0..2 {
        sim.world.kill(0);
        sim.settle();
        sim.world.now += Duration::from_secs(27);
        assert_eq!(sim.settle(), 0, "a restart must move nothing");
        sim.start(0);
        assert_eq!(sim.wait(1), 0);
    }
    sim.world.kill(0);
    for seconds in [0, 27, 3] {
        sim.world.now += Duration::from_secs(seconds);
        sim.settle();
    }
    assert!(matches!(hosted(&sim, 0), [1..20, 0, 4]), "{:?}", hosted(&sim, 0));
    assert_eq!(hosted(&sim, 1), [20, 4, 4]);
    assert!(sim.bytes()[&3] > 82 * GIB && sim.world.controller.summary().drain_shortfall.is_some());
    assert_eq!(sim.wait(2), 0);
    annotate(&mut sim.world, "paused", names::PAUSED, "false");
    sim.volume *= 2;
    sim.wait(1);
    sim.assert_spread();
}

#[test]
fn partitions_without_a_leader_do_not_stall_a_drain() {
    for (volume, leaderless_moves) in [(100 * GIB, 0), (200 * GIB, 8)] {
        let mut sim = mostly_full(3);
        sim.volume = volume;
        sim.create("single", 72, 1, 10);
        sim.create("tiny", 8, 3, 10);
        sim.settle();
        sim.world.kill(0);
        sim.change(|cluster| cluster.leaving = [0].into());
        sim.wait(3);
        assert!(sim.world.states("tiny").iter().all(|it| it.isr.len() == 3 && !it.replicas.contains(&0)));
        assert_eq!(sim.world.controller.summary().moving, leaderless_moves);
        sim.volume *= 2;
        sim.start(0);
        sim.wait(2);
        assert_eq!(sim.world.controller.inputs.chunks.in_use(0), 0);
    }
}

#[test]
fn drain_stops_if_logs_outgrow_its_plan() {
    let mut sim = mostly_full(3);
    sim.volume = 150 * GIB;
    sim.change(|cluster| cluster.leaving = [0].into());
    while sim.world.controller.summary().moving == 0 {
        sim.round();
    }
    sim.sizes.values_mut().for_each(|size| *size += *size / 10);
    sim.wait(2);
    assert!(sim.world.controller.summary().drain_shortfall.is_some());
}

#[test]
fn higher_replication_factor_waits_for_space() {
    let mut sim = mostly_full(2);
    sim.world.change("a", |topic| topic.spec.replicas = Some(3));
    assert_eq!(sim.wait(1), 0);
    sim.world.restart_controller();
    assert_eq!(sim.wait(1), 0);
    assert!(sim.world.condition("a").message.contains("do not fit"));
    sim.volume *= 2;
    assert!(sim.wait(1) > 0);
    assert_eq!(sim.world.reason("a"), "Ready");
    sim.assert_spread();
}

#[test]
fn scale_out_can_be_taken_back_on_full_volumes() {
    let mut sim = Simulation::new(3, "abc");
    sim.create("a", 11, 3, 8 * GIB);
    sim.settle();
    sim.volume = 100 * GIB;
    sim.grow(1);
    sim.round();
    sim.world.step();
    assert!(sim.world.controller.summary().moving > 0);
    sim.world.kill(3);
    sim.change(|cluster| cluster.brokers = 3);
    sim.wait(1);
    assert_eq!(sim.bytes()[&3], 0);
}

#[test]
fn new_broker_takes_only_its_share_of_an_uneven_topic() {
    let mut sim = Simulation::new(9, "abc");
    create_unpinned(&mut sim, "a", vec![vec![0, 1, 2]; 24]);
    scale_out(&mut sim, 3);
    assert_eq!([9, 10, 11].map(|id| sim.world.controller.inputs.chunks.in_use(id)), [6; 3]);
}

#[test]
fn rebalance_scatters_topics_with_one_partition() {
    let mut sim = Simulation::new(12, "abc");
    (0..240).for_each(|topic| create_unpinned(&mut sim, &format!("t{topic}"), vec![fixed_set(topic)]));
    sim.world.controller.request_rebalance(Some("start"));
    sim.settle();
    assert!(sim.worst_failover() <= 25, "{}", sim.worst_failover());
}

#[test]
fn drain_keeps_the_preferred_leaders_of_other_brokers() {
    let mut sim = Simulation::new(6, "abc");
    create_unpinned(&mut sim, "a", vec![vec![1, 0, 2]; 4]);
    sim.change(|cluster| cluster.leaving = [0].into());
    sim.settle();
    assert!(sim.states().all(|(_, state)| state.replicas[0] == 1));
}

#[test]
fn silent_broker_does_not_block_a_higher_replication_factor() {
    let mut sim = Simulation::new(3, "abc");
    sim.create("a", 3, 2, GIB);
    sim.settle();
    sim.silent = Some(1);
    sim.world.restart_controller();
    sim.world.change("a", |topic| topic.spec.replicas = Some(3));
    assert!(sim.settle() > 0);
}

#[test]
fn silent_broker_does_not_block_a_drain() {
    let mut sim = Simulation::new(6, "abc");
    sim.create("a", 6, 3, GIB);
    sim.settle();
    sim.silent = Some(3);
    sim.world.restart_controller();
    sim.change(|cluster| cluster.leaving = [0].into());
    sim.settle();
    sim.assert_spread();
}

#[test]
fn drain_waits_for_a_broker_instead_of_giving_up_a_zone() {
    let mut sim = Simulation::new(6, "abc");
    sim.create("a", 6, 3, GIB);
    sim.settle();
    sim.world.kill(3);
    sim.change(|cluster| cluster.leaving = [0].into());
    assert_eq!((sim.settle(), sim.world.controller.summary().unavailable_receivers), (0, [3].into()));
    sim.start(3);
    sim.settle();
    sim.assert_spread();
}

/// Returns the replicas that version 0.2.1 chose among 12 brokers: 4 sets, and one successor per leader.
fn fixed_set(partition: i32) -> Vec<i32> {
    (0..3).map(|next| partition % 12 / 3 * 3 + (partition + next) % 3).collect()
}

fn create_unpinned(sim: &mut Simulation, name: &str, replicas: Vec<Vec<i32>>) {
    sim.create(name, replicas.len().try_into().unwrap(), 3, GIB);
    annotate(&mut sim.world, name, names::ASSIGN, &Moves((0..).zip(replicas).collect()).to_string());
    sim.world.settle();
    annotate(&mut sim.world, name, names::PINNED, "");
}

fn in_fixed_sets(partitions: i32) -> Simulation {
    let mut sim = Simulation::new(12, "abc");
    create_unpinned(&mut sim, "a", (0..partitions).map(fixed_set).collect());
    sim
}

#[test]
fn existing_placement_changes_only_on_request_and_as_previewed() {
    let mut sim = in_fixed_sets(240);
    let before = replicas(&sim.world, "a");
    sim.change(|cluster| cluster.balance.enabled = true);
    sim.world.restart_controller();
    sim.wait(20);
    sim.world.controller.request_rebalance(Some("preview"));
    sim.wait(1);
    let preview = sim.world.controller.summary().rebalance.unwrap();
    assert_eq!((preview.reason, replicas(&sim.world, "a")), (Reason::RebalancePreview, before));
    sim.world.controller.request_rebalance(Some("start#2"));
    let copied = bytes(sim.settle());
    assert!(preview.message.contains(&copied), "{copied}: {preview:?}");
    assert_eq!(sim.world.controller.summary().rebalance.unwrap().completed.as_deref(), Some("start#2"));
    sim.assert_spread();
    assert!(sim.worst_failover() <= 25, "{}", sim.worst_failover());
}

#[test]
fn rebalance_repairs_a_topic_that_was_created_while_a_zone_was_down() {
    let mut sim = Simulation::new(6, "abc");
    [2, 5].into_iter().for_each(|id| sim.world.kill(id));
    sim.create("a", 12, 3, GIB);
    sim.world.controller.request_rebalance(Some("start"));
    sim.wait(2);
    assert_eq!(sim.world.controller.summary().rebalance.unwrap().reason, Reason::RebalancePending);
    [2, 5].into_iter().for_each(|id| sim.start(id));
    assert!(sim.settle() > 0);
    sim.assert_spread();
}

#[test]
fn rebalance_spreads_all_partitions_over_an_added_zone() {
    for (zones, before, added) in [("ababc", 4, 1), ("ababcc", 4, 2), ("abababccc", 6, 3)] {
        let mut sim = Simulation::new(before, zones);
        (0..8).for_each(|topic| sim.create(&format!("t{topic}"), 8, 3, GIB));
        sim.settle();
        scale_out(&mut sim, added);
        let lacks_zone = sim.states().any(|(_, state)| state.replicas.iter().all(|id| *id < before));
        assert!(lacks_zone || added > 1);
        // The request changes the KafkaCluster, so a replica may return to a broker that it has left.
        sim.change(|_| {});
        sim.world.controller.request_rebalance(Some("start"));
        sim.settle();
        sim.assert_spread();
    }
}

#[test]
fn rebalance_elects_the_leaders_that_it_reorders() {
    let mut sim = Simulation::new(3, "abc");
    sim.change(|cluster| _ = cluster.config.insert("auto.leader.rebalance.enable".to_owned(), "true".into()));
    create_unpinned(&mut sim, "a", vec![vec![0, 1, 2]; 6]);
    sim.world.controller.request_rebalance(Some("start"));
    assert_eq!(sim.settle(), 0);
    let led_by = |id| sim.states().filter(|(_, state)| state.leader == Some(id)).count();
    assert_eq!([0, 1, 2].map(led_by), [2; 3]);
}

#[test]
fn only_partitions_created_during_an_outage_are_spread_after_it() {
    for is_balanced in [true, false] {
        let mut sim = Simulation::new(6, "abc");
        if is_balanced {
            sim.tolerate_any_load();
        }
        let old = vec![vec![0, 1, 2]; 4];
        create_unpinned(&mut sim, "old", old.clone());
        [2, 5].into_iter().for_each(|id| sim.world.kill(id));
        sim.create("new", 12, 3, GIB);
        sim.world.change("old", |topic| topic.spec.partitions = 8);
        sim.settle();
        [2, 5].into_iter().for_each(|id| sim.start(id));
        assert_eq!(sim.settle(), 0);
        assert_eq!(sim.wait(2) > 0, is_balanced);
        assert_eq!((&replicas(&sim.world, "old")[..4], sim.wait(2)), (&old[..], 0));
        if is_balanced {
            sim.assert_spread();
            let new = replicas(&sim.world, "new");
            assert!((0..6).all(|id| new.iter().any(|replicas| replicas[0] == id)), "{new:?}");
        }
    }
}

#[test]
fn explicit_assignments_keep_their_order() {
    let mut sim = in_fixed_sets(24);
    annotate(&mut sim.world, "a", names::PINNED, "all");
    let before = replicas(&sim.world, "a");
    sim.grow(3);
    sim.world.controller.request_rebalance(Some("start"));
    sim.change(|cluster| cluster.leaving = [0].into());
    sim.settle();
    for (old, new) in before.iter().flatten().zip(replicas(&sim.world, "a").iter().flatten()) {
        assert_eq!(old != new, *old == 0);
    }
}

#[test]
fn pins_are_named_while_they_keep_a_new_broker_below_its_share() {
    for zones in ["a", "abc", "abcd"] {
        for (pins, blocks) in [("all", true), ("0-10", true), ("0-1", false)] {
            let mut sim = Simulation::new(3, zones);
            ["free", "held"].into_iter().for_each(|name| sim.create(name, 12, 3, GIB));
            annotate(&mut sim.world, "held", names::PINNED, pins);
            sim.settle();
            assert_eq!(sim.world.controller.summary().rebalance, None);
            scale_out(&mut sim, 1);
            let status = sim.world.controller.summary().rebalance;
            assert_eq!(status.is_some(), blocks, "{zones} {pins}: {status:?}");
            let Some(status) = status else { continue };
            assert!(status.message.starts_with("broker 3 "), "{status:?}");
            assert!(status.message.contains(&format!("including held ({pins}).")), "{status:?}");
            let (type_, reason) = ("Rebalanced".to_owned(), status.reason.to_string());
            let conditions = vec![Condition { type_, reason, ..sim.world.condition("held") }];
            let stored =
                KafkaClusterStatus { conditions, settled_brokers: Some(sim.brokers()), ..Default::default() };
            sim.world.restart_controller();
            sim.world.controller.resume_pin_advice(&stored);
            sim.world.controller.activate(0);
            sim.settle();
            assert_eq!(sim.world.controller.summary().rebalance, Some(status));
            annotate(&mut sim.world, "held", names::PINNED, "");
            sim.wait(1);
            assert_eq!(sim.world.controller.summary().rebalance, None);
            sim.world.controller.request_rebalance(Some("start"));
            assert!(sim.settle() > 0);
            sim.assert_spread();
        }
    }
}

/// Returns a cluster that is about to plan for 3 new brokers.
fn about_to_plan(brokers: i32, topics: i32) -> Simulation {
    let mut sim = Simulation::new(brokers - 3, "abc");
    (0..topics).for_each(|topic| sim.create(&format!("t{topic}"), 500, 3, GIB));
    sim.settle();
    sim.grow(3);
    sim.round();
    sim
}

#[test]
fn election_does_not_wait_for_a_plan() {
    let Simulation { mut world, .. } = about_to_plan(12, 3);
    assert!(world.controller.plan(world.now).partitions.is_empty() && world.is_planning());
    world.kill(0);
    world.step();
    assert!(!world.controller.leads_any(0) && world.is_planning());
}

#[test]
#[ignore = "prints times"]
fn planning_for_100_000_partitions_is_sliced() {
    let Simulation { mut world, .. } = about_to_plan(100, 200);
    let mut slices = Vec::new();
    while slices.is_empty() || world.is_planning() {
        let start = Instant::now();
        world.controller.plan(world.now);
        slices.push(start.elapsed());
    }
    world.kill(0);
    let start = Instant::now();
    world.controller.plan(world.now);
    let (election, total) = (start.elapsed(), slices.iter().sum::<Duration>());
    println!(
        "{} slices take {total:?}, at most {:?}; an election takes {election:?}",
        slices.len(),
        slices.iter().max()
    );
    assert!(slices.len() > 100);
}
