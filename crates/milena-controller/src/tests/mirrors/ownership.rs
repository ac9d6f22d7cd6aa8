//! Tests how a mirror takes over topics that already exist in this cluster. Also tests a mirror whose stored
//! progress (`MirrorRecord`) is older than the states of its partitions.

use std::time::Duration;

use milena_crds::mirror::ClaimOutcome::{self, Differs, Follows, Matches};
use milena_crds::mirror::Phase::{Following, Here, Returning};
use milena_crds::mirror::{ComparedPartition, Serving, TopicsReport};

use super::fixture::{Fixture, NAME};

/// Advances the mirror by a step in which every broker reports the same findings about topic ownership.
fn step_with(fixture: &mut Fixture, topics: &TopicsReport) {
    let mut reports = fixture.reports(&[]);
    reports.values_mut().for_each(|all| all[0].found.topics = topics.clone());
    fixture.step(&reports);
}

/// Returns a fixture in which the mirror has started to take over `existing`, a local topic with two
/// partitions.
fn claiming() -> Fixture {
    let mut fixture = Fixture::new();
    fixture.world.create("existing", 2);
    fixture.world.settle();
    let candidates = [fixture.world.id("existing")].into();
    step_with(&mut fixture, &TopicsReport { candidates, ..TopicsReport::default() });
    assert_eq!(fixture.plan().claims.topics.len(), 1);
    fixture
}

fn outcomes(fixture: &Fixture, outcomes: &[ClaimOutcome]) -> TopicsReport {
    let states = fixture.world.controller.partitions(fixture.world.id("existing")).into_iter();
    let partitions = states
        .map(|(index, state)| ComparedPartition(fixture.world.id("existing"), index, state.partition_epoch));
    let outcomes = partitions.zip(outcomes.iter().copied()).collect();
    TopicsReport { claim_round: fixture.plan().claims.round, outcomes, ..TopicsReport::default() }
}

#[test]
fn claim_waits_for_every_leader_before_and_after_the_switch() {
    let mut fixture = claiming();
    let earlier_round = TopicsReport { claim_round: 0, ..outcomes(&fixture, &[Matches; 2]) };
    let earlier_epoch = outcomes(&fixture, &[Matches; 2]);
    step_with(&mut fixture, &earlier_round);
    fixture.world.start(fixture.world.states("existing")[0].leader.unwrap(), true);
    fixture.world.settle();
    step_with(&mut fixture, &earlier_epoch);
    assert_eq!(fixture.flags("existing"), [false; 2]);
    for (reported, is_blocked) in [([Matches; 2], true), ([Follows, Matches], true), ([Follows; 2], false)] {
        let report = outcomes(&fixture, &reported);
        step_with(&mut fixture, &report);
        assert_eq!(
            (fixture.flags("existing"), !fixture.plan().claims.topics.is_empty()),
            (vec![true; 2], is_blocked)
        );
    }
}

#[test]
fn claim_is_dropped_if_a_log_differs_or_a_leader_is_silent() {
    for (reported, seconds) in [(&[Matches, Differs][..], 0), (&[Matches], 5)] {
        let mut fixture = claiming();
        fixture.clock += Duration::from_secs(seconds);
        let report = outcomes(&fixture, reported);
        step_with(&mut fixture, &report);
        assert_eq!((fixture.flags("existing"), fixture.plan().claims.topics.len()), (vec![false; 2], 0));
    }
}

#[test]
fn backup_from_before_the_cutover_starts_no_failback() {
    let mut fixture = Fixture::new();
    let backup = (fixture.records.clone(), fixture.wanted.clone());
    fixture.set_serving(Serving::Here, false);
    fixture.steps(4, &[]);
    (fixture.records, fixture.wanted) = backup;
    assert_eq!((fixture.steps(2, &[]), fixture.flags("orders")), (vec![Following; 2], vec![false; 2]));
    step_with(&mut fixture, &TopicsReport { all_cut_over: true, ..TopicsReport::default() });
    assert_eq!((fixture.steps(2, &[]), fixture.ready().0), (vec![Here; 2], "AlreadyCutOver"));
    fixture.set_serving(Serving::Here, false);
    fixture.steps(1, &[]);
    fixture.set_serving(Serving::Source, false);
    assert_eq!(fixture.steps(3, &[]), [Returning, Returning, Following]);
}

#[test]
fn topic_that_joins_at_the_end_of_a_failback_is_compared_too() {
    let mut fixture = super::cut_over();
    fixture.create_mirrored("orders-late", 1);
    fixture.world.settle();
    fixture.set_serving(Serving::Source, false);
    fixture.steps(1, &[]);
    fixture.records.get_mut(NAME).unwrap().decided = true;
    let still_returning = fixture.reports(&["orders-late"]);
    fixture.step(&still_returning);
    let record = fixture.records.get_mut(NAME).unwrap();
    (record.plan.phase, record.decided) = (Following, false);
    fixture.step(&still_returning);
    assert_eq!((fixture.plan().phase, fixture.flags("orders-late")), (Returning, vec![false]));
    assert_eq!(
        (fixture.steps(2, &[]), fixture.flags("orders-late")),
        (vec![Returning, Following], vec![true])
    );
}

#[test]
fn divergence_is_recorded_until_a_leader_reports_recovery() {
    let mut fixture = Fixture::new();
    let (id, mut report) = (fixture.world.id("orders"), TopicsReport::default());
    report.diverged.insert(id, 1);
    step_with(&mut fixture, &report);
    fixture.steps(1, &[]);
    assert_eq!(fixture.plan().diverged, report.diverged);
    step_with(&mut fixture, &TopicsReport { recovered: report.diverged, ..TopicsReport::default() });
    assert!(!fixture.plan().diverged.contains(id, 1));
}
