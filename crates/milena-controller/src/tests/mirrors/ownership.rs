//! Claims of existing topics, and mirror records that are older than their partitions' states.

use std::time::Duration;

use milena_crds::mirror::ClaimOutcome::{self, Differs, Follows, Matches};
use milena_crds::mirror::Phase::{Following, Here, Returning};
use milena_crds::mirror::{ComparedPartition, Serving, TopicsReport};

use super::scene::{NAME, Scene};

/// Takes a step in which every broker sends the same topics report.
fn step_with(scene: &mut Scene, topics: &TopicsReport) {
    let mut reports = scene.reports(&[]);
    reports.values_mut().for_each(|all| all[0].found.topics = topics.clone());
    scene.step(&reports);
}

/// Returns a scene in which the mirror has started to claim `existing`, a topic with two partitions.
fn claiming() -> Scene {
    let mut scene = Scene::new();
    scene.world.create("existing", 2);
    scene.world.settle();
    let candidates = [scene.world.id("existing")].into();
    step_with(&mut scene, &TopicsReport { candidates, ..TopicsReport::default() });
    assert_eq!(scene.plan().claims.topics.len(), 1);
    scene
}

fn outcomes(scene: &Scene, outcomes: &[ClaimOutcome]) -> TopicsReport {
    let states = scene.world.controller.partitions(scene.world.id("existing")).into_iter();
    let partitions = states
        .map(|(index, state)| ComparedPartition(scene.world.id("existing"), index, state.partition_epoch));
    let outcomes = partitions.zip(outcomes.iter().copied()).collect();
    TopicsReport { claim_round: scene.plan().claims.round, outcomes, ..TopicsReport::default() }
}

#[test]
fn claim_waits_for_every_leader_before_and_after_the_switch() {
    let mut scene = claiming();
    let earlier_round = TopicsReport { claim_round: 0, ..outcomes(&scene, &[Matches; 2]) };
    let earlier_epoch = outcomes(&scene, &[Matches; 2]);
    step_with(&mut scene, &earlier_round);
    scene.world.start(scene.world.states("existing")[0].leader.unwrap(), true);
    scene.world.settle();
    step_with(&mut scene, &earlier_epoch);
    assert_eq!(scene.flags("existing"), [false; 2]);
    for (reported, is_blocked) in [([Matches; 2], true), ([Follows, Matches], true), ([Follows; 2], false)] {
        let report = outcomes(&scene, &reported);
        step_with(&mut scene, &report);
        assert_eq!(
            (scene.flags("existing"), !scene.plan().claims.topics.is_empty()),
            (vec![true; 2], is_blocked)
        );
    }
}

#[test]
fn claim_is_dropped_if_a_log_differs_or_a_leader_is_silent() {
    for (reported, seconds) in [(&[Matches, Differs][..], 0), (&[Matches], 5)] {
        let mut scene = claiming();
        scene.clock += Duration::from_secs(seconds);
        let report = outcomes(&scene, reported);
        step_with(&mut scene, &report);
        assert_eq!((scene.flags("existing"), scene.plan().claims.topics.len()), (vec![false; 2], 0));
    }
}

#[test]
fn backup_from_before_the_cutover_starts_no_failback() {
    let mut scene = Scene::new();
    let backup = (scene.records.clone(), scene.wanted.clone());
    scene.wish(Serving::Here, false);
    scene.steps(4, &[]);
    (scene.records, scene.wanted) = backup;
    assert_eq!((scene.steps(2, &[]), scene.flags("orders")), (vec![Following; 2], vec![false; 2]));
    step_with(&mut scene, &TopicsReport { all_cut_over: true, ..TopicsReport::default() });
    assert_eq!((scene.steps(2, &[]), scene.ready().0), (vec![Here; 2], "AlreadyCutOver"));
    scene.wish(Serving::Here, false);
    scene.steps(1, &[]);
    scene.wish(Serving::Source, false);
    assert_eq!(scene.steps(3, &[]), [Returning, Returning, Following]);
}

#[test]
fn topic_that_joins_at_the_end_of_a_failback_is_compared_too() {
    let mut scene = super::cut();
    scene.create_mirrored("orders-late", 1);
    scene.world.settle();
    scene.wish(Serving::Source, false);
    scene.steps(1, &[]);
    scene.records.get_mut(NAME).unwrap().decided = true;
    let still_returning = scene.reports(&["orders-late"]);
    scene.step(&still_returning);
    let record = scene.records.get_mut(NAME).unwrap();
    (record.plan.phase, record.decided) = (Following, false);
    scene.step(&still_returning);
    assert_eq!((scene.plan().phase, scene.flags("orders-late")), (Returning, vec![false]));
    assert_eq!((scene.steps(2, &[]), scene.flags("orders-late")), (vec![Returning, Following], vec![true]));
}

#[test]
fn divergence_is_recorded_until_a_leader_reports_recovery() {
    let mut scene = Scene::new();
    let (id, mut report) = (scene.world.id("orders"), TopicsReport::default());
    report.diverged.insert(id, 1);
    step_with(&mut scene, &report);
    scene.steps(1, &[]);
    assert_eq!(scene.plan().diverged, report.diverged);
    step_with(&mut scene, &TopicsReport { recovered: report.diverged, ..TopicsReport::default() });
    assert!(!scene.plan().diverged.contains(id, 1));
}
