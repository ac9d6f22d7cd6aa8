//! Checks on seeded random clusters that balancing converges, violates no constraint, and then stops.

use std::collections::BTreeSet;

use k8s_openapi::jiff::SignedDuration;
use milena_crds::partition::PartitionState;
use proptest::prelude::*;
use proptest::test_runner::RngSeed;

use super::fixture::{Fixture, GIB, LONG, MIB, Partition};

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

fn build_fixture(cluster: &Cluster) -> Fixture {
    let disks: Vec<u64> = cluster.brokers.iter().map(|(size, _)| *size).collect();
    let mut fixture = Fixture::new(&disks, &cluster.partitions);
    fixture.change_brokers(|id, broker| {
        broker.rack = Some(cluster.brokers[usize::try_from(id).unwrap()].1.to_string())
    });
    fixture
}

/// Advances one minute. Checks that moves keep each partition spread over racks and fill no disk, and that no
/// partition returns to a broker that it has left. `left` collects those (partition, broker) pairs.
fn pass_checked(fixture: &mut Fixture, left: &mut BTreeSet<(usize, i32)>) {
    let (before, filled) = (fixture.states(), fixture.percentages());
    fixture.pass(1);
    let racks = |state: &PartitionState| {
        state.replicas.iter().map(|id| &fixture.world.brokers[id].rack).collect::<BTreeSet<_>>().len()
    };
    for (partition, (old, new)) in before.iter().zip(fixture.states()).enumerate() {
        assert!(racks(&new) >= racks(old) && new.replicas.len() == old.replicas.len(), "{old} became {new}");
        assert_eq!(new.leader, new.replicas.first().copied());
        let came = new.replicas.iter().filter(|id| !old.replicas.contains(id));
        let leads = new.leader.iter().filter(|_| new.leader != old.leader);
        assert!(came.chain(leads).all(|id| !left.contains(&(partition, *id))), "{:?}", fixture.moves());
        let gone = old.replicas.iter().filter(|id| !new.replicas.contains(id));
        left.extend(
            gone.chain(old.leader.iter().filter(|_| new.leader != old.leader)).map(|id| (partition, *id)),
        );
    }
    assert!(filled.iter().zip(fixture.percentages()).all(|(old, new)| new <= *old || new <= 85));
}

/// Runs load balancing until it has stopped moving partitions, and returns the number of moves. Balancing
/// reacts only to an imbalance that lasts `LONG` minutes, so the quiet period must be longer than that.
fn converge(fixture: &mut Fixture) -> usize {
    let (first, mut left) = (fixture.moves().len(), BTreeSet::new());
    let mut quiet = 0;
    for _ in 0..1000 {
        let before = fixture.moves().len();
        pass_checked(fixture, &mut left);
        quiet = if fixture.moves().len() == before { quiet + 1 } else { 0 };
        if quiet > LONG + 5 {
            return fixture.moves().len() - first;
        }
    }
    panic!("balancing does not converge: {:?}", fixture.moves());
}

/// Returns the number of test cases: a few by default, or `PROPTEST_CASES`.
fn cases() -> u32 {
    std::env::var("PROPTEST_CASES").ok().and_then(|text| text.parse().ok()).unwrap_or(16)
}

proptest! {
    #![proptest_config(ProptestConfig { cases: cases(), rng_seed: RngSeed::Fixed(1), ..ProptestConfig::default() })]

    #[test]
    fn balancing_converges_across_operator_restarts(cluster in cluster()) {
        let mut fixture = build_fixture(&cluster);
        converge(&mut fixture);
        // For a week, balancing does not move a partition back to a broker that it left. Skip ahead 8 days at
        // a time to lift that restriction, and check that the moves still stop.
        let rests = (0..4).any(|_| {
            fixture.world.now += SignedDuration::from_hours(8 * 24);
            fixture.world.restart_controller();
            converge(&mut fixture) == 0
        });
        prop_assert!(rests, "{:?}", fixture.moves());
        prop_assert!(["Balanced", "NoMoveHelps"].contains(&fixture.reason()), "{}", fixture.message());
        prop_assert!(fixture.moves().len() <= 3 * cluster.partitions.len(), "{:?}", fixture.moves());
    }

    #[test]
    fn noisy_traffic_causes_no_flapping(cluster in cluster(), noise in prop::collection::vec(70..130u64, 97)) {
        let (mut fixture, mut left, mut noise) = (build_fixture(&cluster), BTreeSet::new(), noise.into_iter().cycle());
        for _ in 0..4 * LONG {
            let waver = |(_, size, traffic): &Partition| (*size, traffic * noise.next().unwrap() / 100);
            fixture.loads = cluster.partitions.iter().map(waver).collect();
            pass_checked(&mut fixture, &mut left);
        }
    }
}

#[test]
fn many_light_partitions_end_within_the_tolerances() {
    for (brokers, replicas) in [(2, &[0][..]), (3, &[0, 1]), (4, &[0, 1])] {
        let mut fixture = Fixture::new(&vec![100; brokers], &vec![(replicas.to_vec(), 3 * GIB, MIB); 24]);
        converge(&mut fixture);
        let ends = |all: Vec<u64>| (*all.iter().max().unwrap(), *all.iter().min().unwrap());
        let (disks, traffic) = (ends(fixture.percentages()), ends(fixture.traffic()));
        assert!(disks.0 - disks.1 <= 15, "{:?}", fixture.percentages());
        assert!((traffic.0 - traffic.1) * 100 <= traffic.0 * 30, "{:?}", fixture.traffic());
        assert_eq!(fixture.reason(), "Balanced");
    }
}
