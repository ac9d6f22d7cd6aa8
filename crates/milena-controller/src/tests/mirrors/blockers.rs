//! Failed checks block a cutover or a failback without starting a round.

use milena_crds::mirror::{Blocker, Patterns};

use super::*;

fn blocker(check: &str) -> Blocker {
    Blocker::new("PreflightFailed", check, format!("raise {check}"))
}

/// Takes steps in which both brokers report the blockers, and returns the last phase.
fn step_blocked(scene: &mut Scene, steps: usize, blockers: &[Blocker]) -> milena_crds::mirror::Phase {
    for _ in 0..steps {
        let mut reports = scene.reports(&[]);
        reports.values_mut().flatten().for_each(|report| report.found.blockers = blockers.to_vec());
        scene.step(&reports);
    }
    scene.plan().phase
}

fn condition(scene: &Scene) -> Option<&str> {
    let found = scene.status().conditions.iter().find(|one| one.type_ == "PreflightFailed");
    found.map(|one| one.message.as_str())
}

#[test]
fn blockers_are_reported_early_and_start_no_round_until_each_is_fixed_or_skipped() {
    let (mut scene, both) = (Scene::new(), [blocker("a.ms"), blocker("b.bytes")]);
    step_blocked(&mut scene, 2, &both);
    assert_eq!(scene.ready().0, "Following");
    assert!(condition(&scene).unwrap().contains("blocked. [a.ms] raise a.ms. [b.bytes] raise b.bytes. To"));

    let round = scene.plan().round;
    scene.wish(Serving::Here, false);
    scene.object().spec.skip_checks = Patterns(vec!["a.*".to_owned()]);
    assert_eq!(step_blocked(&mut scene, 3, &both), Following);
    assert_eq!((scene.plan().round, scene.ready().0), (round, "PreflightFailed"));
    assert!(!scene.ready().1.contains("a.ms"));

    assert_eq!(step_blocked(&mut scene, 4, &both[..1]), Here);
    assert_eq!(condition(&scene), None);
}

#[test]
fn a_blocker_found_during_a_round_ends_it() {
    let mut scene = Scene::new();
    scene.wish(Serving::Here, false);
    assert_eq!(scene.steps(2, &[]), [Draining, Holding]);
    assert_eq!(step_blocked(&mut scene, 1, &[blocker("a.ms")]), Following);

    let mut scene = cut();
    scene.wish(Serving::Source, false);
    assert_eq!(scene.steps(1, &[]), [Returning]);
    assert_eq!(step_blocked(&mut scene, 1, &[blocker("group/a")]), Here);
    scene.clock += Duration::from_secs(600);
    assert_eq!(step_blocked(&mut scene, 1, &[blocker("group/a")]), Here);
    assert!(scene.ready().1.starts_with("Failback is blocked"), "{:?}", scene.ready());
}

#[test]
fn a_forced_cutover_ignores_blockers_and_still_uses_a_reachable_source() {
    let mut scene = Scene::new();
    scene.wish(Serving::Here, true);
    assert_eq!(step_blocked(&mut scene, 4, &[blocker("a.ms")]), Here);
    assert!(!scene.plan().without_source);
}

#[test]
fn a_topic_blocker_outlives_its_report_but_not_its_topic() {
    let mut scene = Scene::new();
    let of_topic = |topic_id| Blocker { topic_id: Some(topic_id), ..blocker("topic/orders") };
    let (deleted, live) = (of_topic(uuid::Uuid::max()), of_topic(scene.world.id("orders")));
    step_blocked(&mut scene, 2, &[deleted, live.clone()]);
    scene.wish(Serving::Here, false);
    assert_eq!(step_blocked(&mut scene, 2, &[]), Following);
    assert_eq!(scene.records[NAME].topic_blockers, [live]);
}
