//! Failed checks block a cutover or a failback before any attempt starts.

use milena_crds::mirror::{Blocker, Patterns, plans_of};

use super::*;

fn blocker(check: &str) -> Blocker {
    Blocker::new("PreflightFailed", check, format!("raise {check}"))
}

/// Advances the mirror by `steps` steps in which both brokers report the blockers, and returns the last
/// phase.
fn step_blocked(fixture: &mut Fixture, steps: usize, blockers: &[Blocker]) -> milena_crds::mirror::Phase {
    for _ in 0..steps {
        let mut reports = fixture.reports(&[]);
        reports.values_mut().flatten().for_each(|report| report.found.blockers = blockers.to_vec());
        fixture.step(&reports);
    }
    fixture.plan().phase
}

fn condition(fixture: &Fixture) -> Option<&str> {
    let found = fixture.status().conditions.iter().find(|one| one.type_ == "PreflightFailed");
    found.map(|one| one.message.as_str())
}

#[test]
fn blockers_are_reported_early_and_start_no_round_until_each_is_fixed_or_skipped() {
    let (mut fixture, both) = (Fixture::new(), [blocker("a.ms"), blocker("b.bytes")]);
    step_blocked(&mut fixture, 2, &both);
    assert_eq!(fixture.ready().0, "Following");
    assert!(condition(&fixture).unwrap().contains("blocked. [a.ms] raise a.ms. [b.bytes] raise b.bytes. To"));

    let round = fixture.plan().round;
    fixture.set_serving(Serving::Here, false);
    fixture.object().spec.skip_checks = Patterns(vec!["a.*".to_owned()]);
    assert_eq!(step_blocked(&mut fixture, 3, &both), Following);
    assert_eq!((fixture.plan().round, fixture.ready().0), (round, "PreflightFailed"));
    assert!(!fixture.ready().1.contains("a.ms"));

    assert_eq!(step_blocked(&mut fixture, 4, &both[..1]), Here);
    assert_eq!(condition(&fixture), None);
}

#[test]
fn a_blocker_found_during_a_round_ends_it() {
    let mut fixture = Fixture::new();
    fixture.set_serving(Serving::Here, false);
    assert_eq!(fixture.steps(2, &[]), [Draining, Holding]);
    assert_eq!(step_blocked(&mut fixture, 1, &[blocker("a.ms")]), Following);

    let mut fixture = cut_over();
    fixture.set_serving(Serving::Source, false);
    assert_eq!(fixture.steps(1, &[]), [Returning]);
    assert_eq!(step_blocked(&mut fixture, 1, &[blocker("group/a")]), Here);
    fixture.clock += Duration::from_secs(600);
    assert_eq!(step_blocked(&mut fixture, 1, &[blocker("group/a")]), Here);
    assert!(fixture.ready().1.starts_with("Failback is blocked"), "{:?}", fixture.ready());
}

#[test]
fn a_forced_cutover_ignores_blockers_and_still_uses_a_reachable_source() {
    let mut fixture = Fixture::new();
    fixture.set_serving(Serving::Here, true);
    assert_eq!(step_blocked(&mut fixture, 4, &[blocker("a.ms")]), Here);
    assert!(!fixture.plan().without_source);
}

#[test]
fn a_topic_blocker_outlives_its_report_but_not_its_topic() {
    let mut fixture = Fixture::new();
    let of_topic = |topic_id| Blocker { topic_id: Some(topic_id), ..blocker("topic/orders") };
    let (deleted, live) = (of_topic(uuid::Uuid::max()), of_topic(fixture.world.id("orders")));
    step_blocked(&mut fixture, 2, &[deleted, live.clone()]);
    fixture.set_serving(Serving::Here, false);
    assert_eq!(step_blocked(&mut fixture, 2, &[]), Following);
    assert_eq!(fixture.records[NAME].topic_blockers, [live]);
}

#[test]
fn a_topic_blocker_outlives_its_mirror() {
    let mut fixture = Fixture::new();
    let failed = Blocker { topic_id: Some(fixture.world.id("orders")), ..blocker("topic/orders") };
    step_blocked(&mut fixture, 2, std::slice::from_ref(&failed));
    let wanted = std::mem::take(&mut fixture.wanted);
    for _ in 0..2 {
        fixture.step(&Reports::new());
        assert!(plans_of(&fixture.records).is_empty());
        assert_eq!(fixture.world.reason("orders").as_str(), "MirrorMissing");
    }

    fixture.wanted = wanted;
    fixture.step(&Reports::new());
    fixture.set_serving(Serving::Here, false);
    assert_eq!(step_blocked(&mut fixture, 4, &[]), Following);
    assert_eq!(fixture.ready().0, "PreflightFailed");
    assert_eq!(fixture.records[NAME].topic_blockers, [failed]);
}
