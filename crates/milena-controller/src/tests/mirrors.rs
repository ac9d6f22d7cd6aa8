//! Cutover and failback, step by step.

mod blockers;
mod ownership;
mod random;
mod scene;
mod sources;

use std::time::Duration;

use milena_crds::mirror::Phase::{Draining, Following, Here, Holding, Returning};
use milena_crds::mirror::{Lag, Serving, Trouble};
use milena_crds::names;

use crate::mirrors::{Mirrors, Reports, is_status_due, new_troubles};
use crate::{Broker, Removal};
use scene::{NAME, Scene, mirror};

fn with_trouble(mut reports: Reports, reason: &str, stops_cut: bool) -> Reports {
    let trouble = Trouble { reason: reason.to_owned(), message: format!("{reason}."), stops_cut };
    reports.get_mut(&1).unwrap()[0].found.troubles.push(trouble);
    reports
}

fn with_lag(mut reports: Reports, records: i64, seconds: i64) -> Reports {
    reports.get_mut(&0).unwrap()[0].found.lag.insert("orders".to_owned(), Lag { records, seconds });
    reports
}

fn cut() -> Scene {
    let mut scene = Scene::new();
    scene.wish(Serving::Here, false);
    assert_eq!(scene.steps(4, &[]), [Draining, Holding, Holding, Here]);
    scene
}

#[test]
fn partitions_follow_until_the_cut_and_keep_their_leader_epochs() {
    let mut scene = Scene::new();
    scene.world.change("orders", |topic| topic.spec.partitions = 3);
    scene.world.kill(0);
    scene.steps(1, &[]);
    scene.world.start(0, true);
    scene.steps(1, &[]);
    assert_eq!(scene.flags("own"), [false]);
    scene.steps(1, &[]);
    let before = scene.world.states("orders");
    assert_eq!((scene.flags("orders"), scene.ready().0), (vec![true; 3], "Following"));
    scene.wish(Serving::Here, false);
    assert_eq!(scene.steps(4, &[]), [Draining, Holding, Holding, Here]);
    let epochs = |states: &[milena_crds::partition::PartitionState]| {
        states.iter().map(|one| one.leader_epoch).collect::<Vec<_>>()
    };
    assert_eq!(epochs(&scene.world.states("orders")), epochs(&before));
    assert_eq!((scene.status().serving, scene.ready().0), (Serving::Here, "Here"));
    scene.world.change("orders", |topic| topic.spec.partitions = 4);
    scene.create_mirrored("orders-late", 1);
    scene.world.settle();
    assert_eq!((scene.flags("orders"), scene.flags("orders-late")), (vec![false; 4], vec![false]));
}

#[test]
fn each_phase_waits_for_its_partitions() {
    for (late, phase, words) in [
        ("__transaction_state", Draining, "still open"),
        ("__consumer_offsets", Holding, "its groups"),
        ("orders", Holding, "orders-0 lacks records"),
        ("own", Here, "serves"),
    ] {
        let mut scene = Scene::new();
        scene.wish(Serving::Here, false);
        assert_eq!(scene.steps(6, &[late])[5], phase, "{late}");
        assert!(scene.ready().1.contains(words), "{:?}", scene.ready());
    }
}

#[test]
fn what_was_ready_in_another_round_or_leader_epoch_does_not_count() {
    let mut scene = Scene::new();
    scene.wish(Serving::Here, false);
    scene.steps(2, &[]);
    let first_round = scene.reports(&[]);
    scene.world.start(0, true);
    scene.world.settle();
    scene.step(&first_round);
    assert!(!scene.records[NAME].decided);
    let first_round = scene.reports(&[]);
    scene.wish(Serving::Source, false);
    assert_eq!(scene.steps(1, &[]), [Following]);
    scene.wish(Serving::Here, false);
    assert_eq!(scene.steps(2, &[]), [Draining, Holding]);
    scene.step(&first_round);
    let mut one_is_silent = scene.reports(&[]);
    one_is_silent.remove(&1);
    scene.step(&one_is_silent);
    assert_eq!((scene.records[NAME].decided, scene.flags("orders")), (false, vec![true; 2]));
}

#[test]
fn no_round_begins_that_would_only_make_clients_wait() {
    let mut scene = Scene::new();
    scene.wish(Serving::Here, false);
    let mut awaited = scene.reports(&[]);
    awaited.get_mut(&0).unwrap()[0].found.waits_for.push("topics".to_owned());
    for (reports, reason) in [
        (with_lag(scene.reports(&[]), 5_000, 3), "CatchingUp"),
        (awaited, "CatchingUp"),
        (with_trouble(scene.reports(&[]), "SourceUnreachable", true), "SourceUnreachable"),
        (Reports::new(), "WaitingForBrokers"),
    ] {
        scene.step(&reports);
        assert_eq!((scene.plan().phase, scene.ready().0), (Following, reason));
    }
    scene.step(&with_trouble(with_lag(scene.reports(&[]), 5_000, 1), "RightsNotRead", false));
    assert_eq!(scene.plan().phase, Draining);
    assert!(scene.status().conditions.iter().any(|one| one.type_ == "RightsNotRead" && one.status == "True"));
}

#[test]
fn a_round_is_given_up_and_the_next_waits_longer() {
    let mut scene = Scene::new();
    scene.wish(Serving::Here, false);
    scene.steps(2, &[]);
    scene.step(&with_trouble(scene.reports(&[]), "SourceStillWritten", true));
    assert_eq!((scene.steps(1, &[]), scene.ready().0), (vec![Following], "CutGivenUp"));
    scene.clock += Duration::from_secs(1);
    assert_eq!(scene.steps(3, &["orders"]), [Draining, Holding, Holding]);
    scene.clock += Duration::from_secs(9);
    assert_eq!(scene.steps(1, &["orders"]), [Holding]);
    scene.clock += Duration::from_secs(1);
    assert_eq!(scene.steps(1, &["orders"]), [Following]);
    assert!(scene.ready().1.contains("after 10 s, partition orders-0"), "{:?}", scene.ready());
    scene.clock += Duration::from_secs(1);
    assert_eq!((scene.steps(1, &[]), scene.flags("orders")), (vec![Following], vec![true; 2]));
    scene.clock += Duration::from_secs(1);
    assert_eq!(scene.steps(4, &[])[3], Here);
    let reasons: Vec<&str> = scene.notes.iter().map(|note| note.reason.as_str()).collect();
    assert_eq!(reasons, ["CutGivenUp", "CutGivenUp", "CutDone"]);
}

#[test]
fn a_cut_that_is_decided_is_carried_out_whatever_happens() {
    for is_deleted in [false, true] {
        let mut scene = Scene::new();
        scene.wish(Serving::Here, false);
        scene.steps(2, &[]);
        // The operator stops after the decision is stored but before the partitions are switched.
        let reports = scene.reports(&[]);
        let step = Mirrors::default().step(
            &scene.world.controller,
            &scene.wanted,
            &scene.records,
            &reports,
            scene.now(),
        );
        (scene.records, scene.rounds) = (step.records, Mirrors::default());
        scene.world.restart_controller();
        scene.wish(Serving::Source, false);
        scene.wanted.retain(|_| !is_deleted);
        scene.step(&Reports::new());
        scene.step(&Reports::new());
        assert_eq!(scene.flags("orders"), [false; 2]);
        assert_eq!(scene.records.get(NAME).map(|record| record.plan.phase), (!is_deleted).then_some(Here));
    }
}

#[test]
fn a_cut_without_the_source_names_what_may_be_missing() {
    let mut scene = Scene::new();
    scene.wish(Serving::Here, true);
    let orders = scene.world.id("orders");
    for _ in 0..3 {
        let mut reports =
            with_trouble(with_lag(scene.reports(&["orders"]), 7, 60), "SourceUnreachable", true);
        reports.get_mut(&0).unwrap()[0].ends.push((orders, 0, 120));
        scene.step(&reports);
    }
    assert_eq!(
        (scene.plan().phase, scene.plan().without_source, scene.flags("orders")),
        (Here, true, vec![false; 2])
    );
    let [missing] = scene.status().may_be_missing.as_slice() else { panic!("{:?}", scene.status()) };
    assert_eq!(
        (missing.topic.as_str(), missing.records, missing.from_offsets.as_str()),
        ("orders", 7, "0:120,1:unknown")
    );
    assert!(scene.world.now.duration_since(missing.since.as_ref().unwrap().0).as_secs() >= 60);
    assert!(scene.notes[0].warning && scene.notes[0].message.contains("7 records"), "{:?}", scene.notes);
}

#[test]
fn the_source_is_not_done_without_while_it_answers() {
    let mut scene = Scene::new();
    scene.wish(Serving::Here, true);
    assert_eq!(scene.steps(4, &[]), [Draining, Holding, Holding, Here]);
    assert!(!scene.plan().without_source && scene.status().may_be_missing.is_empty());
}

#[test]
fn the_way_back_takes_a_source_that_is_kept_in_step() {
    let mut scene = cut();
    scene.object().spec.keep_source_in_step = false;
    scene.wish(Serving::Source, false);
    assert_eq!((scene.steps(2, &[]), scene.ready().0), (vec![Here; 2], "SourceNotInStep"));
    scene.object().spec.keep_source_in_step = true;
    assert_eq!(scene.steps(2, &["orders"]), [Returning; 2]);
    assert_eq!((scene.status().serving, scene.flags("orders")), (Serving::Here, vec![false; 2]));
    assert_eq!(scene.steps(2, &[]), [Returning, Following]);
    assert_eq!((scene.status().serving, scene.flags("orders")), (Serving::Source, vec![true; 2]));
}

#[test]
fn an_operator_that_slept_through_the_way_back_cuts_nothing() {
    let mut scene = Scene::new();
    scene.wish(Serving::Here, false);
    scene.steps(2, &[]);
    let late = scene.step(&scene.reports(&[])).switches;
    scene.wish(Serving::Source, false);
    assert_eq!(scene.steps(4, &[]), [Here, Returning, Returning, Following]);
    assert_eq!(late.len(), 2);
    scene.world.controller.permit_switches(late);
    scene.world.settle();
    assert_eq!(scene.flags("orders"), [true; 2]);
}

#[test]
fn a_leader_that_is_new_since_the_way_back_was_decided_has_to_be_ready_itself() {
    let mut scene = cut();
    scene.wish(Serving::Source, false);
    scene.steps(1, &[]);
    let before = scene.reports(&[]);
    scene.records.get_mut(NAME).unwrap().decided = true;
    scene.world.start(scene.world.states("orders")[0].leader.unwrap(), true);
    scene.world.settle();
    scene.step(&before);
    assert_eq!(scene.flags("orders"), [false, true]);
    assert_eq!(scene.steps(2, &[]), [Returning, Following]);
}

#[test]
fn a_mirror_that_is_deleted_before_the_cut_leaves_topics_that_say_so() {
    let mut scene = Scene::new();
    let wanted = std::mem::take(&mut scene.wanted);
    scene.step(&Reports::new());
    assert_eq!((scene.records.len(), scene.flags("orders")), (0, vec![true; 2]));
    assert_eq!(
        (scene.world.reason("orders").as_str(), scene.notes[0].reason.as_str()),
        ("MirrorMissing", "MirrorMissing")
    );
    scene.wanted = wanted;
    scene.step(&Reports::new());
    assert_eq!((scene.plan().phase, scene.world.reason("orders").as_str()), (Following, "Ready"));
}

#[test]
fn topics_that_were_cut_do_not_follow_a_mirror_that_is_made_again() {
    let mut scene = cut();
    scene.wanted.clear();
    scene.step(&Reports::new());
    assert_eq!(scene.world.reason("orders"), "Ready");
    scene.wanted.push(mirror(NAME, &["*"]));
    scene.object().spec.keep_source_in_step = false;
    scene.step(&Reports::new());
    assert_eq!((scene.steps(1, &[]), scene.flags("orders")), (vec![Here], vec![false; 2]));
    scene.world.delete("orders", Removal::Seen);
    assert_eq!(scene.steps(1, &[]), [Following]);
}

#[test]
fn annotations_alone_change_no_partition() {
    let mut scene = Scene::new();
    scene.world.change("orders", |topic| topic.metadata.annotations = None);
    let given = [(names::MIRROR.to_owned(), NAME.to_owned())];
    scene.world.change("own", |topic| topic.metadata.annotations = Some(given.into()));
    scene.steps(1, &[]);
    assert_eq!((scene.flags("orders"), scene.flags("own")), (vec![true; 2], vec![false]));
    scene.wish(Serving::Here, false);
    assert_eq!(scene.steps(4, &["own"])[3], Here);
    assert_eq!((scene.flags("orders"), scene.flags("own")), (vec![false; 2], vec![false]));
}

#[test]
fn what_is_refused_does_not_begin_and_what_runs_goes_on() {
    let mut scene = Scene::new();
    let reason = |scene: &mut Scene, name: &str| {
        scene.step(&scene.reports(&[])).statuses[name].conditions[0].reason.clone()
    };
    scene.wanted.push(mirror("another", &["*"]));
    assert_eq!(
        [reason(&mut scene, "another"), reason(&mut scene, NAME)],
        ["TopicsClaimedTwice", "Following"]
    );
    scene.wanted[1] = mirror("another", &["!orders*"]);
    let new = scene.world.brokers[&1].clone();
    scene.world.set_broker(1, Broker { follows_mirrors: false, ..new.clone() });
    assert_eq!((reason(&mut scene, "another").as_str(), scene.records.len()), ("BrokersTooOld", 1));
    scene.world.set_broker(1, new);
    scene.steps(2, &[]);
    assert!(scene.status().conditions.iter().any(|one| one.type_ == "GroupsClaimedTwice"));
    let before = scene.records.clone();
    scene.wanted[0].client = Err("no Secret".to_owned());
    scene.object().spec.bytes_per_second = Some(1);
    assert_eq!((reason(&mut scene, NAME).as_str(), &scene.records), ("InvalidSource", &before));
}

#[test]
fn a_status_is_bounded_and_written_only_for_a_reason() {
    let mut scene = Scene::new();
    (0..300).for_each(|number| scene.create_mirrored(&format!("a{number}"), 1));
    scene.world.settle();
    scene.step(&with_lag(scene.reports(&[]), 5, 1));
    let first = scene.status().clone();
    assert_eq!((first.topic_count, first.topics.len(), first.topics[0].name.as_str()), (301, 200, "orders"));
    assert_eq!((first.records_behind, first.seconds_behind), (5, 1));
    scene.world.now += Duration::from_secs(60);
    scene.step(&with_lag(scene.reports(&[]), 5, 1));
    assert!(!is_status_due(Some(&first), scene.status(), Duration::MAX));
    scene.step(&with_lag(scene.reports(&[]), 6, 1));
    let is_due = |scene: &Scene, age| is_status_due(Some(&first), scene.status(), Duration::from_secs(age));
    assert!(!is_due(&scene, 1) && is_due(&scene, 5));
    scene.step(&with_trouble(scene.reports(&[]), "SourceUnreachable", true));
    assert!(is_due(&scene, 0));
    assert_eq!(new_troubles(NAME, Some(&first), scene.status()).len(), 1);
    assert_eq!(new_troubles(NAME, Some(scene.status()), scene.status()), []);
}
