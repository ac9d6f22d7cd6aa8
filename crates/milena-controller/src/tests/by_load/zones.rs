//! Leaders move to the zone of their producers.

use milena_crds::names;

use super::scene::{GIB, LONG, MIB, Partition, Scene};
use super::times;
use crate::tests::paused::annotate;

/// Returns a cluster with brokers 0, 1 and 2 in zones a, b and c.
fn in_three_zones(partitions: &[Partition]) -> Scene {
    let mut scene = Scene::new(&[1000; 3], partitions);
    scene.change_brokers(|id, broker| {
        broker.rack = Some(["a", "b", "c"][usize::try_from(id).unwrap()].into())
    });
    scene.change_cluster(|cluster| cluster.leads_near_producers = true);
    scene
}

fn leaders(scene: &Scene) -> Vec<i32> {
    scene.states().iter().map(|state| state.leader.unwrap()).collect()
}

#[test]
fn leaders_follow_producers_there_and_back_whether_or_not_load_is_balanced() {
    for is_balanced in [true, false] {
        let mut scene = in_three_zones(&times(4, &[0, 1, 2], GIB, 4 * MIB));
        scene.change_cluster(|cluster| cluster.balance.enabled = is_balanced);
        scene.producers = (0..4).map(|partition| (partition, vec![("a", MIB), ("c", 3 * MIB)])).collect();
        scene.pass(LONG);
        assert_eq!(scene.moves(), [""; 0]);
        scene.pass(200);
        assert_eq!(leaders(&scene), [2; 4], "load-based balancing moves no leader out of the zone");
        assert_eq!(scene.reason(), if is_balanced { "NoMoveHelps" } else { "Off" });
        let first = "LeaderMoves: a-0 (3.0 MiB/s) changes leader from broker 0 to 2: producers in zone c write 3.0 MiB/s to \
                     it, and producers in broker 0's zone write 1.0 MiB/s";
        assert_eq!((scene.moves().len(), scene.moves()[0].as_str()), (4, first));
        scene.producers.insert(1, vec![("a", 4 * MIB)]);
        scene.pass(LONG + 5);
        assert_eq!(leaders(&scene), [2, 0, 2, 2]);
    }
}

#[test]
fn leaders_stay_unless_it_is_allowed_clear_and_lasting() {
    let mut scene = in_three_zones(&times(4, &[0, 1, 2], GIB, 100));
    annotate(&mut scene.world, "a", names::PINNED, "0");
    scene.producers = [(0, vec![("b", 100)]), (1, vec![("a", 47), ("b", 53)])].into();
    for zone in ["b", "c", "b", "c"] {
        scene.producers.insert(2, vec![(zone, 100)]);
        scene.pass(LONG - 1);
    }
    scene.change_cluster(|cluster| cluster.leads_near_producers = false);
    scene.producers.insert(3, vec![("b", 100)]);
    scene.pass(3 * LONG);
    assert_eq!(leaders(&scene), [0; 4]);
}

#[test]
fn a_log_is_copied_to_a_zone_without_a_replica_where_that_pays_within_a_day() {
    let mut scene = in_three_zones(&[(vec![0, 1], GIB, MIB / 2), (vec![0, 1], GIB, 100)]);
    scene.producers = [(0, vec![("c", MIB / 2)]), (1, vec![("c", 100)])].into();
    scene.pass(3 * LONG);
    let replicas: Vec<Vec<i32>> = scene.states().into_iter().map(|state| state.replicas).collect();
    assert_eq!((replicas, leaders(&scene)), (vec![vec![2, 1], vec![0, 1]], vec![2, 0]));
}
