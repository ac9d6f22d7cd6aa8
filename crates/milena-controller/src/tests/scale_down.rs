//! A confirmed scale-down lowers the internal topics and the topics without `spec.replicas`.

use std::collections::BTreeSet;

use milena_crds::names;
use proptest::prelude::*;

use super::World;
use super::copies::{change, configure, create, factor, finish, min_in_sync, scale};
use super::moves::{lead, settle};
use super::paused::annotate;
use crate::{BlockingTopics, Cluster, Removal};

const OFFSETS: &str = "__consumer_offsets";
const TRANSACTIONS: &str = "__transaction_state";
const TOPICS: [&str; 3] = ["a", OFFSETS, TRANSACTIONS];

/// Returns a cluster with the topic `a`, and with internal topics that have `spec.replicas`, as brokers create them.
fn with_topics(brokers: i32) -> World {
    let mut world = World::new(1);
    scale(&mut world, brokers);
    create(&mut world, "a", 6, None);
    create(&mut world, OFFSETS, 3, Some(3));
    create(&mut world, TRANSACTIONS, 3, Some(3));
    finish(&mut world);
    world
}

fn confirm(world: &mut World, value: Option<&str>) {
    change(world, |cluster| cluster.scale_down_confirmation = value.map(str::to_owned));
}

fn blockers(world: &World, brokers: i32) -> BlockingTopics {
    world.controller.scale_down_blockers(&Cluster { brokers, ..world.cluster.clone().unwrap() })
}

fn factors(world: &World) -> [usize; 3] {
    TOPICS.map(|name| factor(world, name))
}

#[test]
fn topics_fall_with_the_cluster_and_rise_again() {
    for (from, to) in [(3, 1), (3, 2), (6, 1), (6, 2)] {
        let mut world = with_topics(from);
        configure(&mut world, "min.insync.replicas", "2");
        annotate(&mut world, "a", names::PINNED, "0");
        assert_eq!(blockers(&world, to).unconfirmed.len(), 3);
        let value = format!("{to}#2");
        confirm(&mut world, Some(&value));
        finish(&mut world);
        assert_eq!(factors(&world), [3; 3], "the annotation alone lowers nothing");
        assert_eq!(world.controller.completed_scale_down(), None);
        let staying = usize::try_from(to).unwrap();
        assert_eq!(blockers(&world, to), BlockingTopics { staying, ..BlockingTopics::default() });

        let spec = world.topics["a"].spec.clone();
        scale(&mut world, to);
        assert_eq!(world.controller.completed_scale_down(), None);
        finish(&mut world);
        assert_eq!(world.controller.completed_scale_down(), Some(value.as_str()));
        assert_eq!(world.controller.summary().brokers_in_use, (0..to).collect());
        confirm(&mut world, None);
        finish(&mut world);
        assert_eq!((factors(&world), &world.topics["a"].spec), ([staying; 3], &spec));
        for name in TOPICS {
            assert_eq!(
                (world.reason(name).as_str(), min_in_sync(&world, name)),
                ("Ready", staying),
                "{name}"
            );
        }

        scale(&mut world, 3);
        finish(&mut world);
        assert_eq!(factors(&world), [3; 3]);
    }
}

#[test]
fn only_the_target_count_confirms() {
    for value in [None, Some("2"), Some("0"), Some("true"), Some("")] {
        let mut world = with_topics(3);
        confirm(&mut world, value);
        assert_eq!(blockers(&world, 1).unconfirmed.len(), 3, "{value:?}");
        assert_eq!(blockers(&world, 0).too_wide.len(), 3, "{value:?}");
        scale(&mut world, 1);
        finish(&mut world);
        assert_eq!(
            (factors(&world), world.controller.summary().blocking_topics.unconfirmed.len()),
            ([3; 3], 3)
        );
    }
}

#[test]
fn explicit_and_paused_topics_keep_their_replicas() {
    let mut world = with_topics(3);
    create(&mut world, "explicit", 2, Some(3));
    annotate(&mut world, "a", names::PAUSED, "true");
    settle(&mut world);
    confirm(&mut world, Some("1"));
    let found = blockers(&world, 1);
    assert_eq!((found.explicit, found.paused), (["explicit".to_owned()].into(), ["a".to_owned()].into()));
    scale(&mut world, 1);
    finish(&mut world);
    assert_eq!((factors(&world), factor(&world, "explicit")), ([3, 1, 1], 3));
    assert_eq!(world.controller.completed_scale_down(), None);
}

#[test]
fn request_and_running_drain_name_each_topic_under_one_remedy() {
    let mut world = with_topics(3);
    create(&mut world, "explicit", 2, Some(3));
    create(&mut world, "gone", 2, None);
    settle(&mut world);
    let expected = BlockingTopics {
        staying: 1,
        unconfirmed: TOPICS.map(str::to_owned).into(),
        explicit: ["explicit".to_owned()].into(),
        missing: [world.id("gone").to_string()].into(),
        ..BlockingTopics::default()
    };
    world.delete("gone", Removal::FoundMissing);
    settle(&mut world);
    assert_eq!(blockers(&world, 1), expected);
    scale(&mut world, 1);
    finish(&mut world);
    assert_eq!(world.controller.summary().blocking_topics, expected);
}

#[test]
fn missing_topic_blocks_until_it_is_adopted_or_dropped() {
    for is_adopted in [true, false] {
        let mut world = with_topics(3);
        let id = world.id("a");
        let object = world.topics["a"].clone();
        world.delete("a", Removal::FoundMissing);
        confirm(&mut world, Some("1"));
        assert_eq!(blockers(&world, 1).missing, [id.to_string()].into());
        scale(&mut world, 1);
        finish(&mut world);
        assert_eq!(world.controller.summary().blocking_topics.missing, [id.to_string()].into());

        if is_adopted {
            world.topics.insert("a".to_owned(), object);
            world.change("a", |_| {});
        } else {
            change(&mut world, |cluster| cluster.drop = [id].into());
        }
        finish(&mut world);
        assert_eq!(world.controller.completed_scale_down(), Some("1"), "adopted: {is_adopted}");
        assert_eq!(world.controller.summary().blocking_topics.missing, BTreeSet::new());
    }
}

#[test]
fn drain_of_a_remaining_broker_lowers_nothing() {
    for brokers in [3, 2] {
        let mut world = with_topics(3);
        confirm(&mut world, Some(&brokers.to_string()));
        change(&mut world, |cluster| cluster.leaving = [1].into());
        scale(&mut world, brokers);
        finish(&mut world);
        assert_eq!(
            (factors(&world), world.controller.summary().blocking_topics.unconfirmed.len()),
            ([3; 3], 0)
        );
    }
}

#[test]
fn smaller_pool_replaces_the_brokers() {
    let mut world = with_topics(3);
    confirm(&mut world, Some("2"));
    change(&mut world, |cluster| cluster.pooled = [10, 11].into());
    world.start(10, true);
    world.start(11, true);
    change(&mut world, |cluster| cluster.brokers = 0);
    finish(&mut world);
    assert_eq!((factors(&world), world.controller.summary().brokers_in_use), ([2; 3], [10, 11].into()));
}

#[test]
fn queued_moves_stop_if_the_confirmation_is_withdrawn() {
    let mut world = with_topics(6);
    create(&mut world, "large", 300, None);
    settle(&mut world);
    confirm(&mut world, Some("1"));
    scale(&mut world, 1);
    while world.controller.summary().moving == 0 {
        assert!(!world.step(), "no move has started");
    }
    let lowered = |world: &World| world.states("large").iter().filter(|it| it.target().len() == 1).count();
    let before = lowered(&world);
    assert!(before < 300);
    confirm(&mut world, None);
    finish(&mut world);
    assert_eq!(lowered(&world), before);
}

#[test]
fn replicas_stay_until_the_remaining_broker_is_in_sync() {
    let mut world = with_topics(3);
    world.kill(0);
    settle(&mut world);
    confirm(&mut world, Some("1"));
    scale(&mut world, 1);
    finish(&mut world);
    assert!(world.states("a").iter().all(|state| state.isr.len() == 2));
    assert_eq!(world.controller.completed_scale_down(), None);
    world.start(0, false);
    finish(&mut world);
    assert_eq!((factors(&world), world.controller.completed_scale_down()), ([1; 3], Some("1")));
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(16))]

    #[test]
    fn scale_down_finishes_whatever_interrupts_it(events in prop::collection::vec((0..5u8, 0..4i32), 1..30)) {
        let mut world = with_topics(4);
        confirm(&mut world, Some("2"));
        scale(&mut world, 2);
        for (event, broker) in events {
            match event {
                0 => world.kill(broker),
                1 => world.start(broker, true),
                2 => world.restart_controller(),
                _ => _ = lead(&mut world),
            }
            world.step();
            for state in TOPICS.iter().flat_map(|name| world.states(name)) {
                prop_assert!(state.target().len() >= 2, "{state}");
            }
        }
        (0..4).for_each(|broker| world.start(broker, true));
        finish(&mut world);
        prop_assert_eq!(factors(&world), [2; 3]);
        prop_assert_eq!(world.controller.summary().brokers_in_use, BTreeSet::from([0, 1]));
        prop_assert_eq!(world.unclean, 0);
    }
}
