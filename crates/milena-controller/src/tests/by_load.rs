//! Load-based balancing: which partitions move, when they move, and which never move.

mod random;
mod scene;
mod zones;

use k8s_openapi::jiff::SignedDuration;
use milena_crds::names;

use super::moves::{ask, set_brokers, settle};
use super::paused::{annotate, condition};
use scene::{GIB, LONG, MIB, Partition, Scene};

fn times(count: usize, replicas: &[i32], size: u64, traffic: u64) -> Vec<Partition> {
    vec![(replicas.to_vec(), size, traffic); count]
}

/// Returns a cluster in which broker 0 leads every partition.
fn one_leads() -> Scene {
    Scene::new(&[100; 3], &times(6, &[0, 1, 2], GIB, 4 * MIB))
}

#[test]
fn leaders_move_once_traffic_has_differed_for_long_and_stay_there() {
    let mut scene = one_leads();
    scene.pass(LONG);
    assert_eq!((scene.reason(), scene.moves().len()), ("Uneven", 0));
    assert!(scene.message().starts_with("broker 0 has 24.0 MiB/s of traffic and broker 1 has 0 B/s"));
    scene.pass(1);
    assert_eq!(
        (scene.reason(), scene.moves()[0].as_str()),
        (
            "Balancing",
            "LeaderMoves: a-5 (4.0 MiB/s) changes leader from broker 0 to 1: broker 0 has 24.0 MiB/s of traffic and \
             broker 1 has 0 B/s"
        )
    );
    scene.pass(10);
    assert_eq!((scene.reason(), scene.traffic(), scene.moves().len()), ("Balanced", vec![8, 8, 8], 4));
    // The leaders stay through many automatic preferred leader elections.
    let writes = scene.world.writes;
    scene.pass(60);
    assert_eq!(scene.world.writes, writes);
}

#[test]
fn replicas_move_for_traffic_only_where_leaders_are_not_enough() {
    let mut scene = Scene::new(&[100; 4], &times(8, &[0, 1], GIB, 4 * MIB));
    scene.pass(100);
    assert_eq!((scene.reason(), scene.traffic()), ("Balanced", vec![8; 4]));
    let moves = scene.moves();
    assert!(moves.iter().take(4).all(|one| one.starts_with("LeaderMoves")), "{moves:?}");
    assert!(scene.states().iter().all(|state| state.replicas.len() == 2));
}

#[test]
fn disks_are_compared_by_the_share_that_is_used() {
    let all = [times(30, &[0], 2 * GIB, 0), times(30, &[1], 2 * GIB, 0)].concat();
    let mut scene = Scene::new(&[100, 400], &all);
    scene.pass(LONG + 1);
    assert_eq!(
        scene.moves()[0],
        "ReplicaMoves: a-29 (2.0 GiB) moves from broker 0 to 1: disk usage is 60% on broker 0 and 15% on broker 1"
    );
    scene.pass(60);
    assert_eq!((scene.reason(), scene.percentages()), ("Balanced", vec![30, 22]));
    let all = [times(10, &[0], 6 * GIB, 0), times(40, &[1], 6 * GIB, 0)].concat();
    let mut scene = Scene::new(&[100, 400], &all);
    scene.pass(60);
    assert_eq!((scene.reason(), scene.moves().len()), ("Balanced", 0));
}

#[test]
fn nothing_moves_where_that_would_not_help() {
    let beside = |mut scene: Scene, broker: i32, other: u64| {
        scene.disks.get_mut(&broker).unwrap().1 = other;
        scene
    };
    let hot = [times(1, &[0, 1], GIB, 100 * MIB), times(20, &[0, 1], GIB, 1000)].concat();
    for (what, mut scene, reason) in [
        ("little traffic", Scene::new(&[100; 2], &times(6, &[0, 1], GIB, MIB / 8)), "Balanced"),
        ("low disk usage", Scene::new(&[100; 2], &times(12, &[0], 2 * GIB, 0)), "Balanced"),
        (
            "a disk filled by other data",
            beside(Scene::new(&[100; 2], &times(6, &[0], MIB, 0)), 0, 80 * GIB),
            "Balanced",
        ),
        ("one hot partition", Scene::new(&[100; 2], &hot), "NoMoveHelps"),
        ("one large partition", Scene::new(&[100; 2], &times(1, &[0], 70 * GIB, 0)), "NoMoveHelps"),
        (
            "no free space",
            beside(Scene::new(&[100; 2], &times(16, &[0], 6 * GIB, MIB)), 1, 80 * GIB),
            "NoMoveHelps",
        ),
    ] {
        scene.pass(3 * LONG);
        assert_eq!((scene.reason(), scene.moves()), (reason, vec![]), "{what}");
    }
}

#[test]
fn bursts_move_nothing_and_a_lull_does_not_hold_a_move_up_for_long() {
    let run = |is_busy: fn(usize) -> bool| {
        let mut scene = one_leads();
        for minute in 0..4 * LONG {
            scene.loads.fill((GIB, if is_busy(minute) { 40 * MIB } else { 0 }));
            scene.pass(1);
        }
        scene.moves().len()
    };
    assert_eq!(run(|minute| minute % 20 < 10), 0);
    assert!(run(|minute| minute % 10 != 0) > 0);
}

#[test]
fn a_clock_that_jumps_makes_no_difference_last_and_no_look_wait() {
    let mut scene = one_leads();
    scene.pass(2);
    scene.world.now += SignedDuration::from_hours(100);
    scene.pass(2);
    assert_eq!(scene.reason(), "Uneven");
    scene.world.now -= SignedDuration::from_hours(100);
    scene.pass(LONG);
    assert!(!scene.moves().is_empty());
}

#[test]
fn nothing_moves_while_something_stands_in_the_way() {
    type Change = fn(&mut Scene, bool);
    let cases: [(&str, &str, Change); 9] = [
        ("Off", "spec.balance.enabled", |scene, is| scene.change_cluster(|it| it.balance.enabled = !is)),
        ("Paused", "milena.dev/paused", |scene, is| scene.change_cluster(|it| it.paused = is)),
        ("OlderBrokers", "broker 2", |scene, is| {
            scene.change_brokers(|id, it| it.tells_usage = id != 2 || !is)
        }),
        ("WaitingForBrokers", "broker 2 does not", |scene, is| scene.silent = is.then_some(2)),
        ("WaitingForBrokers", "broker 2 is catching up", |scene, is| {
            scene.change_brokers(|id, it| it.draining = id == 2 && is);
        }),
        ("WaitingForBrokers", "broker 2 is down", |scene, is| {
            scene.world.start(2, true);
            scene.change_brokers(|_, it| it.tells_usage = true);
            is.then(|| scene.world.kill(2));
        }),
        ("NoMoveHelps", "paused", |scene, is| {
            annotate(&mut scene.world, "a", names::PAUSED, &is.to_string())
        }),
        ("NoMoveHelps", "pinned", |scene, is| {
            annotate(&mut scene.world, "a", names::PINNED, &is.to_string())
        }),
        // Broker 2 keeps its replicas, because no other broker can take them.
        ("WaitingForBrokers", "broker 2 is being drained", |scene, is| {
            set_brokers(&mut scene.world, 3, if is { &[2] } else { &[] });
        }),
    ];
    for (reason, words, change) in cases {
        let mut scene = one_leads();
        change(&mut scene, true);
        scene.pass(3 * LONG);
        assert_eq!((scene.reason(), scene.moves()), (reason, vec![]), "{words}");
        assert!(scene.message().contains(words), "{}", scene.message());
        if ["Off", "Paused", "OlderBrokers"].contains(&reason) {
            assert_eq!(scene.asked, 0, "{reason}");
        }
        change(&mut scene, false);
        scene.pass(3 * LONG);
        assert_eq!((scene.reason(), scene.traffic()), ("Balanced", vec![8, 8, 8]), "{words}");
    }
}

#[test]
fn a_difference_has_to_last_anew_after_each_restart_of_a_roll() {
    let mut scene = one_leads();
    for broker in [2, 1, 0] {
        scene.pass(LONG - 1);
        scene.world.start(broker, true);
        scene.change_brokers(|_, broker| broker.tells_usage = true);
    }
    scene.pass(LONG);
    assert_eq!(scene.moves().len(), 0);
}

#[test]
fn a_broker_that_joins_takes_its_share_first() {
    let mut scene = Scene::new(&[100; 3], &times(40, &[0], 2 * GIB, 0));
    scene.pass(LONG);
    scene.world.start(3, true);
    scene.disks.insert(3, (100 * GIB, 0));
    scene.change_brokers(|_, broker| broker.tells_usage = true);
    set_brokers(&mut scene.world, 4, &[]);
    scene.ask();
    assert!(scene.message().contains("broker 3 is receiving its share"), "{}", scene.message());
    scene.pass(LONG - 1);
    assert_eq!(scene.moves().len(), 0);
}

#[test]
fn no_move_begins_before_the_last_has_ended() {
    let mut scene = Scene::new(&[100; 3], &times(12, &[0], 6 * GIB, 0));
    scene.pass(LONG);
    (0..3 * LONG).for_each(|_| scene.ask());
    assert_eq!(
        (scene.reason(), scene.moves().len(), scene.world.controller.summary().moving),
        ("Balancing", 3, 3)
    );
}

#[test]
fn leadership_that_goes_back_by_itself_is_left_to_that() {
    for (goes_back, moves) in [("true", 0), ("false", 2)] {
        let all = [times(2, &[0, 1], GIB, 4 * MIB), times(2, &[1, 0], GIB, 4 * MIB)].concat();
        let mut scene = Scene::new(&[100; 2], &all);
        scene.change_cluster(|cluster| {
            cluster.config.insert("auto.leader.rebalance.enable".to_owned(), goes_back.into());
            cluster.config.insert("leader.imbalance.check.interval.seconds".to_owned(), "3000".into());
        });
        scene.world.kill(0);
        settle(&mut scene.world);
        scene.world.start(0, true);
        scene.change_brokers(|_, broker| broker.tells_usage = true);
        settle(&mut scene.world);
        assert_eq!(scene.traffic(), [0, 16]);
        scene.pass(60);
        assert_eq!((scene.traffic(), scene.moves().len()), (vec![8, 8], moves), "{goes_back}");
    }
}

#[test]
fn partitions_that_a_person_has_placed_stay_until_they_are_given_back() {
    let mut scene = Scene::new(&[100; 2], &times(4, &[1], 10 * GIB, 0));
    ask(&mut scene.world, "a", &[(0, &[0]), (1, &[0]), (2, &[0]), (3, &[0]), (9, &[0])]);
    settle(&mut scene.world);
    assert_eq!(scene.world.topics["a"].metadata.annotations.as_ref().unwrap()[names::PINNED], "0-3");
    scene.world.restart_controller();
    scene.pass(3 * LONG);
    assert_eq!((scene.reason(), scene.percentages()), ("NoMoveHelps", vec![40, 0]));
    annotate(&mut scene.world, "a", names::PINNED, "0;1");
    scene.pass(LONG);
    assert_eq!(condition(&scene.world, "a", "SpecApplied").unwrap().reason, "AllPinned");
    annotate(&mut scene.world, "a", names::PINNED, "0,2-3");
    scene.pass(LONG);
    let replicas: Vec<Vec<i32>> = scene.states().into_iter().map(|state| state.replicas).collect();
    assert_eq!(replicas, [[0], [1], [0], [0]]);
}

#[test]
fn partitions_that_are_made_on_named_brokers_are_pinned() {
    let mut world = super::World::new(2);
    world.create("a", 3);
    annotate(&mut world, "a", names::ASSIGN, "0=1;2=1");
    world.settle();
    assert_eq!(world.topics["a"].metadata.annotations.as_ref().unwrap()[names::PINNED], "0,2");
}

#[test]
fn replicas_stay_in_racks_and_on_nodes_apart() {
    let places: [fn(&mut crate::Broker) -> &mut Option<String>; 2] = [|it| &mut it.rack, |it| &mut it.node];
    for place in places {
        let mut scene = Scene::new(&[100; 3], &times(10, &[0, 1], 6 * GIB, 0));
        scene.change_brokers(|id, broker| *place(broker) = Some(if id == 0 { "a" } else { "b" }.to_owned()));
        scene.pass(4 * LONG);
        assert_eq!((scene.reason(), scene.percentages()), ("NoMoveHelps", vec![60, 30, 30]));
    }
}

#[test]
fn a_partition_does_not_follow_the_load_of_day_and_night() {
    let all = [times(2, &[0, 1], GIB, 0), times(1, &[1, 0], GIB, 0)].concat();
    let mut scene = Scene::new(&[100; 2], &all);
    for _ in 0..3 {
        for traffic in [[4, 4, 0], [0, 4, 4], [4, 0, 4]] {
            scene.loads = traffic.map(|traffic| (GIB, traffic * MIB)).into();
            scene.pass(2 * LONG);
        }
    }
    let mut moved: Vec<String> =
        scene.moves().iter().map(|one| one.split(' ').nth(1).unwrap().to_owned()).collect();
    let count = moved.len();
    moved.sort();
    moved.dedup();
    assert!(count > 0 && moved.len() == count, "{:?}", scene.moves());
}

#[test]
fn a_broker_whose_disk_is_full_is_relieved() {
    let mut scene = Scene::new(&[100; 3], &times(10, &[0], 10 * GIB, 0));
    scene.change_brokers(|id, broker| broker.draining = id == 0);
    scene.pass(LONG + 1);
    assert_eq!(scene.percentages()[0], 70);
}

#[test]
fn logs_that_are_on_their_way_out_of_a_disk_move_no_others() {
    let mut scene = Scene::new(&[100; 2], &times(6, &[0], 10 * GIB, 0));
    scene.pass(LONG + 1);
    assert_eq!(scene.percentages(), [30, 30]);
    scene.disks.get_mut(&0).unwrap().1 = 30 * GIB;
    scene.pass(8);
    assert_eq!(scene.moves().len(), 3);
}

#[test]
fn a_move_that_was_not_written_is_not_told() {
    let mut scene = one_leads();
    scene.pass(LONG);
    scene.world.now += SignedDuration::from_mins(1);
    scene.world.settle();
    for broker in 0..3 {
        let answer = scene.answer(broker);
        scene.world.controller.apply_usage(answer);
    }
    let plan = scene.world.controller.plan(scene.world.now);
    scene.world.controller.chunk_failed(&plan.chunks[0]);
    scene.world.settle();
    assert_eq!((plan.notes, scene.moves(), scene.traffic()), (vec![], vec![], vec![24, 0, 0]));
    scene.pass(LONG);
    assert_eq!(scene.traffic(), [8, 8, 8]);
}

#[test]
fn figures_that_waver_cause_no_writes_of_the_status() {
    let mut scene = one_leads();
    scene.pass(1);
    let first = scene.world.controller.summary();
    scene.loads.fill((GIB, 5 * MIB));
    scene.pass(5);
    assert_eq!(scene.world.controller.summary(), first);
}
