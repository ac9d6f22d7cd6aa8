//! Cutover and failback, step by step.

mod blockers;
mod fixture;
mod ownership;
mod random;
mod sources;

use std::time::Duration;

use milena_crds::mirror::Phase::{Draining, Following, Here, Holding, Returning};
use milena_crds::mirror::{Lag, MirrorIssue, Serving};
use milena_crds::names;

use crate::Removal;
use crate::mirrors::{Mirrors, Reports, is_status_due, new_troubles};
use fixture::{Fixture, NAME, mirror};

fn with_trouble(mut reports: Reports, reason: &str, stops_cut: bool) -> Reports {
    let trouble = MirrorIssue { reason: reason.to_owned(), message: format!("{reason}."), stops_cut };
    reports.get_mut(&1).unwrap()[0].found.troubles.push(trouble);
    reports
}

fn with_lag(mut reports: Reports, records: i64, seconds: i64) -> Reports {
    reports.get_mut(&0).unwrap()[0].found.lag.insert("orders".to_owned(), Lag { records, seconds });
    reports
}

fn cut_over() -> Fixture {
    let mut fixture = Fixture::new();
    fixture.set_serving(Serving::Here, false);
    assert_eq!(fixture.steps(4, &[]), [Draining, Holding, Holding, Here]);
    fixture
}

#[test]
fn partitions_follow_until_cutover_and_keep_leader_epochs() {
    let mut fixture = Fixture::new();
    fixture.world.change("orders", |topic| topic.spec.partitions = 3);
    fixture.world.kill(0);
    fixture.steps(1, &[]);
    fixture.world.start(0, true);
    fixture.steps(1, &[]);
    assert_eq!(fixture.flags("own"), [false]);
    fixture.steps(1, &[]);
    let before = fixture.world.states("orders");
    assert_eq!((fixture.flags("orders"), fixture.ready().0), (vec![true; 3], "Following"));
    fixture.set_serving(Serving::Here, false);
    assert_eq!(fixture.steps(4, &[]), [Draining, Holding, Holding, Here]);
    let epochs = |states: &[milena_crds::partition::PartitionState]| {
        states.iter().map(|one| one.leader_epoch).collect::<Vec<_>>()
    };
    assert_eq!(epochs(&fixture.world.states("orders")), epochs(&before));
    assert_eq!((fixture.status().serving, fixture.ready().0), (Serving::Here, "Here"));
    fixture.world.change("orders", |topic| topic.spec.partitions = 4);
    fixture.create_mirrored("orders-late", 1);
    fixture.world.settle();
    assert_eq!((fixture.flags("orders"), fixture.flags("orders-late")), (vec![false; 4], vec![false]));
}

#[test]
fn each_phase_waits_for_its_partitions() {
    for (late, phase, words) in [
        ("__transaction_state", Draining, "still open"),
        ("__consumer_offsets", Holding, "its groups"),
        ("orders", Holding, "orders-0 lacks records"),
        ("own", Here, "serves"),
    ] {
        let mut fixture = Fixture::new();
        fixture.set_serving(Serving::Here, false);
        assert_eq!(fixture.steps(6, &[late])[5], phase, "{late}");
        assert!(fixture.ready().1.contains(words), "{:?}", fixture.ready());
    }
}

#[test]
fn readiness_from_another_round_or_epoch_is_ignored() {
    let mut fixture = Fixture::new();
    fixture.set_serving(Serving::Here, false);
    fixture.steps(2, &[]);
    let first_round = fixture.reports(&[]);
    fixture.world.start(0, true);
    fixture.world.settle();
    fixture.step(&first_round);
    assert!(!fixture.records[NAME].decided);
    let first_round = fixture.reports(&[]);
    fixture.set_serving(Serving::Source, false);
    assert_eq!(fixture.steps(1, &[]), [Following]);
    fixture.set_serving(Serving::Here, false);
    assert_eq!(fixture.steps(2, &[]), [Draining, Holding]);
    fixture.step(&first_round);
    let mut one_is_silent = fixture.reports(&[]);
    one_is_silent.remove(&1);
    fixture.step(&one_is_silent);
    assert_eq!((fixture.records[NAME].decided, fixture.flags("orders")), (false, vec![true; 2]));
}

#[test]
fn no_round_begins_that_would_only_make_clients_wait() {
    let mut fixture = Fixture::new();
    fixture.set_serving(Serving::Here, false);
    let mut awaited = fixture.reports(&[]);
    awaited.get_mut(&0).unwrap()[0].found.waits_for.push("topics".to_owned());
    for (reports, reason) in [
        (with_lag(fixture.reports(&[]), 5_000, 3), "CatchingUp"),
        (awaited, "CatchingUp"),
        (with_trouble(fixture.reports(&[]), "SourceUnreachable", true), "SourceUnreachable"),
        (Reports::new(), "WaitingForBrokers"),
    ] {
        fixture.step(&reports);
        assert_eq!((fixture.plan().phase, fixture.ready().0), (Following, reason));
    }
    fixture.step(&with_trouble(with_lag(fixture.reports(&[]), 5_000, 1), "RightsNotRead", false));
    assert_eq!(fixture.plan().phase, Draining);
    assert!(
        fixture.status().conditions.iter().any(|one| one.type_ == "RightsNotRead" && one.status == "True")
    );
}

#[test]
fn aborted_round_is_retried_with_longer_timeout() {
    let mut fixture = Fixture::new();
    fixture.set_serving(Serving::Here, false);
    fixture.steps(2, &[]);
    fixture.step(&with_trouble(fixture.reports(&[]), "SourceStillWritten", true));
    assert_eq!((fixture.steps(1, &[]), fixture.ready().0), (vec![Following], "CutGivenUp"));
    fixture.clock += Duration::from_secs(1);
    assert_eq!(fixture.steps(3, &["orders"]), [Draining, Holding, Holding]);
    fixture.clock += Duration::from_secs(9);
    assert_eq!(fixture.steps(1, &["orders"]), [Holding]);
    fixture.clock += Duration::from_secs(1);
    assert_eq!(fixture.steps(1, &["orders"]), [Following]);
    assert!(fixture.ready().1.contains("after 10 s, partition orders-0"), "{:?}", fixture.ready());
    fixture.clock += Duration::from_secs(1);
    assert_eq!((fixture.steps(1, &[]), fixture.flags("orders")), (vec![Following], vec![true; 2]));
    fixture.clock += Duration::from_secs(1);
    assert_eq!(fixture.steps(4, &[])[3], Here);
    let reasons: Vec<&str> = fixture.events.iter().map(|event| event.reason.as_str()).collect();
    assert_eq!(reasons, ["CutGivenUp", "CutGivenUp", "CutDone"]);
}

#[test]
fn decided_cutover_always_completes() {
    for is_deleted in [false, true] {
        let mut fixture = Fixture::new();
        fixture.set_serving(Serving::Here, false);
        fixture.steps(2, &[]);
        // The operator stops after the decision to cut over is stored but before the partitions are switched.
        let reports = fixture.reports(&[]);
        let step = Mirrors::default().step(
            &fixture.world.controller,
            &fixture.wanted,
            &fixture.records,
            &reports,
            fixture.now(),
        );
        (fixture.records, fixture.rounds) = (step.records, Mirrors::default());
        fixture.world.restart_controller();
        fixture.set_serving(Serving::Source, false);
        fixture.wanted.retain(|_| !is_deleted);
        fixture.step(&Reports::new());
        fixture.step(&Reports::new());
        assert_eq!(fixture.flags("orders"), [false; 2]);
        assert_eq!(fixture.records.get(NAME).map(|record| record.plan.phase), (!is_deleted).then_some(Here));
    }
}

#[test]
fn forced_cutover_lists_possibly_missing_records() {
    let mut fixture = Fixture::new();
    fixture.set_serving(Serving::Here, true);
    let orders = fixture.world.id("orders");
    for _ in 0..3 {
        let mut reports =
            with_trouble(with_lag(fixture.reports(&["orders"]), 7, 60), "SourceUnreachable", true);
        reports.get_mut(&0).unwrap()[0].ends.push((orders, 0, 120));
        fixture.step(&reports);
    }
    assert_eq!(
        (fixture.plan().phase, fixture.plan().without_source, fixture.flags("orders")),
        (Here, true, vec![false; 2])
    );
    let [missing] = fixture.status().may_be_missing.as_slice() else { panic!("{:?}", fixture.status()) };
    assert_eq!(
        (missing.topic.as_str(), missing.records, missing.from_offsets.as_str()),
        ("orders", 7, "0:120,1:unknown")
    );
    assert!(fixture.world.now.duration_since(missing.since.as_ref().unwrap().0).as_secs() >= 60);
    assert!(
        fixture.events[0].warning && fixture.events[0].message.contains("7 records"),
        "{:?}",
        fixture.events
    );
}

#[test]
fn cutover_is_not_forced_while_source_is_reachable() {
    let mut fixture = Fixture::new();
    fixture.set_serving(Serving::Here, true);
    assert_eq!(fixture.steps(4, &[]), [Draining, Holding, Holding, Here]);
    assert!(!fixture.plan().without_source && fixture.status().may_be_missing.is_empty());
}

#[test]
fn failback_requires_keep_source_in_step() {
    let mut fixture = cut_over();
    fixture.object().spec.keep_source_in_step = false;
    fixture.set_serving(Serving::Source, false);
    assert_eq!((fixture.steps(2, &[]), fixture.ready().0), (vec![Here; 2], "SourceNotInStep"));
    fixture.object().spec.keep_source_in_step = true;
    assert_eq!(fixture.steps(2, &["orders"]), [Returning; 2]);
    assert_eq!((fixture.status().serving, fixture.flags("orders")), (Serving::Here, vec![false; 2]));
    assert_eq!(fixture.steps(2, &[]), [Returning, Following]);
    assert_eq!((fixture.status().serving, fixture.flags("orders")), (Serving::Source, vec![true; 2]));
}

#[test]
fn stale_cutover_switches_are_ignored_after_failback() {
    let mut fixture = Fixture::new();
    fixture.set_serving(Serving::Here, false);
    fixture.steps(2, &[]);
    let late = fixture.step(&fixture.reports(&[])).switches;
    fixture.set_serving(Serving::Source, false);
    assert_eq!(fixture.steps(4, &[]), [Here, Returning, Returning, Following]);
    assert_eq!(late.len(), 2);
    fixture.world.controller.permit_switches(late);
    fixture.world.settle();
    assert_eq!(fixture.flags("orders"), [true; 2]);
}

#[test]
fn leader_elected_after_failback_decision_must_report_ready() {
    let mut fixture = cut_over();
    fixture.set_serving(Serving::Source, false);
    fixture.steps(1, &[]);
    let before = fixture.reports(&[]);
    fixture.records.get_mut(NAME).unwrap().decided = true;
    fixture.world.start(fixture.world.states("orders")[0].leader.unwrap(), true);
    fixture.world.settle();
    fixture.step(&before);
    assert_eq!(fixture.flags("orders"), [false, true]);
    assert_eq!(fixture.steps(2, &[]), [Returning, Following]);
}

#[test]
fn topics_report_mirror_deleted_before_cutover() {
    let mut fixture = Fixture::new();
    let wanted = std::mem::take(&mut fixture.wanted);
    fixture.step(&Reports::new());
    assert_eq!((fixture.records.len(), fixture.flags("orders")), (0, vec![true; 2]));
    assert_eq!(
        (fixture.world.reason("orders").as_str(), fixture.events[0].reason.as_str()),
        ("MirrorMissing", "MirrorMissing")
    );
    fixture.wanted = wanted;
    fixture.step(&Reports::new());
    assert_eq!((fixture.plan().phase, fixture.world.reason("orders").as_str()), (Following, "Ready"));
}

#[test]
fn cut_over_topics_do_not_follow_recreated_mirror() {
    let mut fixture = cut_over();
    fixture.wanted.clear();
    fixture.step(&Reports::new());
    assert_eq!(fixture.world.reason("orders"), "Ready");
    fixture.wanted.push(mirror(NAME, &["*"]));
    fixture.object().spec.keep_source_in_step = false;
    fixture.step(&Reports::new());
    assert_eq!((fixture.steps(1, &[]), fixture.flags("orders")), (vec![Here], vec![false; 2]));
    fixture.world.delete("orders", Removal::Seen);
    assert_eq!(fixture.steps(1, &[]), [Following]);
}

#[test]
fn annotations_alone_change_no_partition() {
    let mut fixture = Fixture::new();
    fixture.world.change("orders", |topic| topic.metadata.annotations = None);
    let given = [(names::MIRROR.to_owned(), NAME.to_owned())];
    fixture.world.change("own", |topic| topic.metadata.annotations = Some(given.into()));
    fixture.steps(1, &[]);
    assert_eq!((fixture.flags("orders"), fixture.flags("own")), (vec![true; 2], vec![false]));
    fixture.set_serving(Serving::Here, false);
    assert_eq!(fixture.steps(4, &["own"])[3], Here);
    assert_eq!((fixture.flags("orders"), fixture.flags("own")), (vec![false; 2], vec![false]));
}

#[test]
fn invalid_spec_blocks_new_mirror_but_not_running_mirror() {
    let mut fixture = Fixture::new();
    let reason = |fixture: &mut Fixture, name: &str| {
        fixture.step(&fixture.reports(&[])).statuses[name].conditions[0].reason.clone()
    };
    fixture.wanted.push(mirror("another", &["*"]));
    assert_eq!(
        [reason(&mut fixture, "another"), reason(&mut fixture, NAME)],
        ["TopicsClaimedTwice", "Following"]
    );
    fixture.wanted[1] = mirror("another", &["!orders*"]);
    fixture.steps(2, &[]);
    assert!(fixture.status().conditions.iter().any(|one| one.type_ == "GroupsClaimedTwice"));
    let before = fixture.records.clone();
    fixture.wanted[0].client = Err("no Secret".to_owned());
    fixture.object().spec.bytes_per_second = Some(1);
    assert_eq!((reason(&mut fixture, NAME).as_str(), &fixture.records), ("InvalidSource", &before));
}

#[test]
fn a_status_is_bounded_and_written_only_for_a_reason() {
    let mut fixture = Fixture::new();
    (0..300).for_each(|number| fixture.create_mirrored(&format!("a{number}"), 1));
    fixture.world.settle();
    fixture.step(&with_lag(fixture.reports(&[]), 5, 1));
    let first = fixture.status().clone();
    assert_eq!((first.topic_count, first.topics.len(), first.topics[0].name.as_str()), (301, 200, "orders"));
    assert_eq!((first.records_behind, first.seconds_behind), (5, 1));
    fixture.world.now += Duration::from_secs(60);
    fixture.step(&with_lag(fixture.reports(&[]), 5, 1));
    assert!(!is_status_due(Some(&first), fixture.status(), Duration::MAX));
    fixture.step(&with_lag(fixture.reports(&[]), 6, 1));
    let is_due =
        |fixture: &Fixture, age| is_status_due(Some(&first), fixture.status(), Duration::from_secs(age));
    assert!(!is_due(&fixture, 1) && is_due(&fixture, 5));
    fixture.step(&with_trouble(fixture.reports(&[]), "SourceUnreachable", true));
    assert!(is_due(&fixture, 0));
    assert_eq!(new_troubles(NAME, Some(&first), fixture.status()).len(), 1);
    assert_eq!(new_troubles(NAME, Some(fixture.status()), fixture.status()), []);
}

#[test]
fn slow_write_back_is_explained_in_round_trips() {
    let explained = |fixture: &Fixture| -> Vec<String> {
        let conditions = fixture.status().conditions.iter();
        conditions.filter(|one| one.message.contains("round trip")).map(|one| one.type_.clone()).collect()
    };
    let mut fixture = cut_over();
    fixture.step(&with_lag(fixture.reports(&[]), 5_000, 60));
    assert_eq!(explained(&fixture), ["CaughtUp"]);
    fixture.set_serving(Serving::Source, false);
    fixture.step(&with_lag(fixture.reports(&[]), 5_000, 60));
    assert_eq!(explained(&fixture), ["Ready", "CaughtUp"]);
    assert_eq!(fixture.steps(2, &["orders"]), [Returning; 2]);
    fixture.clock += Duration::from_secs(5);
    fixture.step(&with_lag(fixture.reports(&["orders"]), 500, 60));
    assert_eq!(fixture.ready().0, "ReturnGivenUp");
    assert_eq!(explained(&fixture), ["Ready"]);
}
