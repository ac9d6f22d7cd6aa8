//! Checks on seeded random clusters that balancing converges, violates no constraint, and then stops.

use std::collections::BTreeSet;

use k8s_openapi::jiff::SignedDuration;
use milena_crds::partition::PartitionState;
use proptest::prelude::*;
use proptest::test_runner::RngSeed;

use super::scene::{GIB, LONG, MIB, Partition, Scene};

#[derive(Clone, Debug)]
struct Cluster {
    /// By broker: the disk size in GiB, and the rack.
    brokers: Vec<(u64, u8)>,
    partitions: Vec<Partition>,
}

/// Generates a cluster with skewed sizes, traffic and placement. Brokers with low ids host more replicas.
fn cluster() -> impl Strategy<Value = Cluster> {
    let broker = (prop::sample::select(vec![100u64, 200, 400]), 0..3u8);
    prop::collection::vec(broker, 2..6).prop_flat_map(|brokers| {
        let count = i32::try_from(brokers.len()).unwrap();
        let replicas = prop::collection::vec((0..count, 0..count), 1..4).prop_map(|pairs| {
            let mut seen = BTreeSet::new();
            pairs.into_iter().map(|(one, other)| one.min(other)).filter(|id| seen.insert(*id)).collect()
        });
        let size = (0..8u64, 1..4u64).prop_map(|(one, other)| one * other * GIB / 2);
        let traffic = (0..8u64, 0..8u64).prop_map(|(one, other)| one * other * MIB / 4);
        prop::collection::vec((replicas, size, traffic), 4..20)
            .prop_map(move |partitions| Cluster { brokers: brokers.clone(), partitions })
    })
}

fn scene(cluster: &Cluster) -> Scene {
    let disks: Vec<u64> = cluster.brokers.iter().map(|(size, _)| *size).collect();
    let mut scene = Scene::new(&disks, &cluster.partitions);
    scene.change_brokers(|id, broker| {
        broker.rack = Some(cluster.brokers[usize::try_from(id).unwrap()].1.to_string())
    });
    scene
}

/// Advances one minute. Checks that moves keep the rack spread, fill no disk, and return to no broker in
/// `left`.
fn pass_checked(scene: &mut Scene, left: &mut BTreeSet<(usize, i32)>) {
    let (before, filled) = (scene.states(), scene.percentages());
    scene.pass(1);
    let racks = |state: &PartitionState| {
        state.replicas.iter().map(|id| &scene.world.brokers[id].rack).collect::<BTreeSet<_>>().len()
    };
    for (partition, (old, new)) in before.iter().zip(scene.states()).enumerate() {
        assert!(racks(&new) >= racks(old) && new.replicas.len() == old.replicas.len(), "{old} became {new}");
        assert_eq!(new.leader, new.replicas.first().copied());
        let came = new.replicas.iter().filter(|id| !old.replicas.contains(id));
        let leads = new.leader.iter().filter(|_| new.leader != old.leader);
        assert!(came.chain(leads).all(|id| !left.contains(&(partition, *id))), "{:?}", scene.moves());
        let gone = old.replicas.iter().filter(|id| !new.replicas.contains(id));
        left.extend(
            gone.chain(old.leader.iter().filter(|_| new.leader != old.leader)).map(|id| (partition, *id)),
        );
    }
    assert!(filled.iter().zip(scene.percentages()).all(|(old, new)| new <= *old || new <= 85));
}

/// Runs until nothing has moved for longer than an imbalance must persist. Returns the number of moves.
fn converge(scene: &mut Scene) -> usize {
    let (first, mut left) = (scene.moves().len(), BTreeSet::new());
    let mut quiet = 0;
    for _ in 0..1000 {
        let before = scene.moves().len();
        pass_checked(scene, &mut left);
        quiet = if scene.moves().len() == before { quiet + 1 } else { 0 };
        if quiet > LONG + 5 {
            return scene.moves().len() - first;
        }
    }
    panic!("balancing does not converge: {:?}", scene.moves());
}

/// Returns the number of test cases: a few by default, or `PROPTEST_CASES`.
fn cases() -> u32 {
    std::env::var("PROPTEST_CASES").ok().and_then(|text| text.parse().ok()).unwrap_or(16)
}

proptest! {
    #![proptest_config(ProptestConfig { cases: cases(), rng_seed: RngSeed::Fixed(1), ..ProptestConfig::default() })]

    #[test]
    fn it_converges_and_rests_also_for_an_operator_that_remembers_nothing(cluster in cluster()) {
        let mut scene = scene(&cluster);
        converge(&mut scene);
        // Partitions may now return to brokers that they left.
        let rests = (0..4).any(|_| {
            scene.world.now += SignedDuration::from_hours(8 * 24);
            scene.world.restart_controller();
            converge(&mut scene) == 0
        });
        prop_assert!(rests, "{:?}", scene.moves());
        prop_assert!(["Balanced", "NoMoveHelps"].contains(&scene.reason()), "{}", scene.message());
        prop_assert!(scene.moves().len() <= 3 * cluster.partitions.len(), "{:?}", scene.moves());
    }

    #[test]
    fn traffic_that_wavers_sends_nothing_to_and_fro(cluster in cluster(), noise in prop::collection::vec(70..130u64, 97)) {
        let (mut scene, mut left, mut noise) = (scene(&cluster), BTreeSet::new(), noise.into_iter().cycle());
        for _ in 0..4 * LONG {
            let waver = |(_, size, traffic): &Partition| (*size, traffic * noise.next().unwrap() / 100);
            scene.loads = cluster.partitions.iter().map(waver).collect();
            pass_checked(&mut scene, &mut left);
        }
    }
}

#[test]
fn many_light_partitions_end_within_the_tolerances() {
    for (brokers, replicas) in [(2, &[0][..]), (3, &[0, 1]), (4, &[0, 1])] {
        let mut scene = Scene::new(&vec![100; brokers], &vec![(replicas.to_vec(), 3 * GIB, MIB); 24]);
        converge(&mut scene);
        let ends = |all: Vec<u64>| (*all.iter().max().unwrap(), *all.iter().min().unwrap());
        let (disks, traffic) = (ends(scene.percentages()), ends(scene.traffic()));
        assert!(disks.0 - disks.1 <= 15, "{:?}", scene.percentages());
        assert!((traffic.0 - traffic.1) * 100 <= traffic.0 * 30, "{:?}", scene.traffic());
        assert_eq!(scene.reason(), "Balanced");
    }
}
