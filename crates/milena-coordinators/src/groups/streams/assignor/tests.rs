use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use proptest::prelude::*;

use super::*;
use crate::groups::streams::warmup::Progress;

fn task(subtopology: usize, partition: i32) -> Task {
    Task { subtopology: subtopology.to_string().into(), partition }
}

/// Builds tasks from each subtopology's partition count and stateful flag.
fn tasks(parts: &[(i32, bool)]) -> Vec<(Task, bool)> {
    let each =
        |(id, (count, has_state)): (usize, (i32, bool))| (0..count).map(move |at| (task(id, at), has_state));
    parts.iter().copied().enumerate().flat_map(each).collect()
}

/// Builds group members from their process ids and previous target assignments.
fn members(processes: &[u8], last: &[Tasks]) -> Vec<Candidate> {
    let member = |(slot, process): (usize, &u8)| Candidate {
        process_id: process.to_string(),
        target: Arc::new(last.get(slot).cloned().unwrap_or_default()),
        ..Candidate::default()
    };
    processes.iter().enumerate().map(member).collect()
}

fn active(tasks: &Tasks) -> BTreeSet<Task> {
    tasks.iter().filter(|(role, _)| *role == Role::Active).map(|(_, task)| task.clone()).collect()
}

#[test]
fn each_member_gets_some_of_each_subtopology() {
    let tasks = tasks(&[(4, true), (4, false)]);
    let alone = assign(&tasks, &members(&[0], &[]), 0);
    for last in [&[][..], &alone] {
        for target in assign(&tasks, &members(&[0, 1], last), 0) {
            assert_eq!(active(&target).iter().filter(|task| &*task.subtopology == "0").count(), 2);
        }
    }
}

#[test]
fn the_tasks_of_a_member_that_is_gone_go_to_their_standbys() {
    let tasks = tasks(&[(3, true)]);
    let last = assign(&tasks, &members(&[0, 1, 2], &[]), 1);
    for (slot, target) in assign(&tasks, &members(&[0, 1], &last), 1).iter().enumerate() {
        let had: BTreeSet<Task> = last[slot].iter().map(|(_, task)| task.clone()).collect();
        assert!(active(target).is_subset(&had), "{target:?} after {last:?}");
    }
}

#[test]
fn after_a_restart_tasks_go_where_most_of_their_state_is() {
    let mut members = members(&[0, 1], &[]);
    for (member, offsets) in members.iter_mut().zip([[5, 90], [80, 7]]) {
        let offsets = (0..).zip(offsets).map(|(partition, offset)| (task(0, partition), offset)).collect();
        member.progress = Some(Arc::new(Progress { offsets, ..Progress::default() }));
    }
    let targets = assign(&tasks(&[(2, true)]), &members, 0);
    assert_eq!(
        targets,
        [Tasks::from([(Role::Active, task(0, 1))]), Tasks::from([(Role::Active, task(0, 0))])]
    );
}

#[test]
fn an_instance_that_comes_back_gets_the_tasks_that_it_has_on_its_disk() {
    let tasks = tasks(&[(4, true)]);
    let mut members = members(&[0, 1], &assign(&tasks, &members(&[0], &[]), 0));
    let offsets = [(task(0, 0), 9), (task(0, 2), 9)].into();
    members[1].progress = Some(Arc::new(Progress { offsets, ..Progress::default() }));
    assert_eq!(active(&assign(&tasks, &members, 0)[1]), [task(0, 0), task(0, 2)].into());
}

proptest! {
    #[test]
    fn targets_are_complete_balanced_and_sticky(
        parts in prop::collection::vec((1..9, any::<bool>()), 0..4),
        processes in prop::collection::vec(0..4_u8, 2..8),
        standbys in 0..3_usize,
    ) {
        let tasks = tasks(&parts);
        // Assign without the last member, then again after it has joined.
        let last = assign(&tasks, &members(&processes[..processes.len() - 1], &[]), standbys);
        let targets = assign(&tasks, &members(&processes, &last), standbys);

        let mut places: BTreeMap<Task, Vec<(Role, u8)>> = BTreeMap::new();
        for (target, process) in targets.iter().zip(&processes) {
            target.iter().for_each(|(role, task)| places.entry(task.clone()).or_default().push((*role, *process)));
        }
        prop_assert_eq!(places.len(), tasks.len());
        let others = processes.iter().collect::<BTreeSet<_>>().len() - 1;
        for (task, has_state) in &tasks {
            let places = &places[task];
            prop_assert_eq!(places.iter().filter(|(role, _)| *role == Role::Active).count(), 1);
            prop_assert_eq!(places.len(), 1 + if *has_state { standbys.min(others) } else { 0 });
            prop_assert_eq!(places.iter().map(|(_, process)| process).collect::<BTreeSet<_>>().len(), places.len());
        }
        let counts: Vec<usize> = targets.iter().map(|target| active(target).len()).collect();
        prop_assert!(counts.iter().max().unwrap() - counts.iter().min().unwrap() <= 1, "{:?}", counts);
        // No more tasks move than the new member needs.
        let moved: usize = last.iter().zip(&targets).map(|(last, now)| active(last).difference(&active(now)).count()).sum();
        prop_assert_eq!(moved, tasks.len() / processes.len());
    }
}
