//! Kafka Streams warm-up tasks. If a task with large state is assigned to a new member, it keeps running on
//! its current member until the new member has restored that state.
//!
//! The size of a task's state is not known in advance, because members do not report the changelog end
//! offsets of their active tasks. The number of input records that the task has processed serves as an
//! estimate, and decides whether the task needs a warm-up. The changelog offsets that the new member reports
//! then show when the warm-up is done.

use std::collections::BTreeMap;

use super::assignment::Candidate;
use super::config::GroupConfig;
use super::requests::TaskOffsets;
use crate::groups::log::streams::{Role, Task, Tasks};

/// The task offsets that a member has reported.
#[derive(Debug, Clone, Default)]
pub(super) struct Progress {
    pub(super) offsets: TaskOffsets,
    pub(super) end_offsets: TaskOffsets,
}

impl Progress {
    /// Returns the member's lag for a task, if known.
    fn lag(&self, task: &Task) -> Option<i64> {
        Some(known(&self.end_offsets, task)?.saturating_sub(known(&self.offsets, task)?))
    }
}

/// Returns the offset that a member reported for `task`, or `None` if it is unknown. Kafka Streams reports an
/// unknown offset as `i64::MAX`.
fn known(offsets: &TaskOffsets, task: &Task) -> Option<i64> {
    offsets.get(task).copied().filter(|offset| (0..i64::MAX).contains(offset))
}

/// Returns whether a warm-up task has restored enough state. If the lag is unknown, the task counts as warm
/// once the member has had enough time to report it (`is_overdue`). The report may never come, because Kafka
/// Streams never learns the end offset of an empty changelog.
pub(super) fn is_warm(
    task: &Task,
    progress: Option<&Progress>,
    is_overdue: bool,
    config: &GroupConfig,
) -> bool {
    progress.and_then(|progress| progress.lag(task)).map_or(is_overdue, |lag| lag <= config.acceptable_lag)
}

/// Changes the new target assignments (`targets`) so that a task does not move yet if its new member has too
/// much state to restore. The task stays active on its current member meanwhile.
pub(super) fn hold_back_moves(
    tasks: &[(Task, bool)],
    members: &[Candidate],
    processed: &TaskOffsets,
    config: &GroupConfig,
    targets: &mut [Tasks],
) {
    let moves = cold_moves(tasks, members, processed, config, targets);
    // Warm-ups in progress take priority.
    let (mut begun, waiting): (Vec<Move>, Vec<Move>) = moves.into_iter().partition(|one| one.has_begun);
    begun.extend(waiting);
    for (place, Move { task, from, to, .. }) in begun.into_iter().enumerate() {
        let process = members.get(from).map(|member| &member.process_id);
        let mut had_standby = false;
        for (_, target) in
            members.iter().zip(&mut *targets).filter(|(one, _)| Some(&one.process_id) == process)
        {
            had_standby |= target.remove(&(Role::Standby, task.clone()));
        }
        if let Some(target) = targets.get_mut(from) {
            target.insert((Role::Active, task.clone()));
        }
        let Some(target) = targets.get_mut(to) else { continue };
        target.remove(&(Role::Active, task.clone()));
        if place < config.warmup_replicas {
            target.insert((Role::Warmup, task));
        } else if had_standby {
            target.insert((Role::Standby, task));
        }
    }
}

/// A task that moves to another process. `from` and `to` are member indexes.
struct Move {
    task: Task,
    from: usize,
    to: usize,
    has_begun: bool,
}

fn cold_moves(
    tasks: &[(Task, bool)],
    members: &[Candidate],
    processed: &TaskOffsets,
    config: &GroupConfig,
    targets: &[Tasks],
) -> Vec<Move> {
    let mut moves = Vec::new();
    if config.warmup_replicas == 0 {
        return moves;
    }
    let (mut runners, mut ends) = (BTreeMap::new(), TaskOffsets::new());
    for (slot, member) in members.iter().enumerate() {
        for (_, task) in member.running.iter().filter(|(role, _)| *role == Role::Active) {
            runners.insert(task, (slot, member));
        }
        for reported in member.progress.iter().flat_map(|progress| [&progress.offsets, &progress.end_offsets])
        {
            for task in reported.keys() {
                let end = ends.entry(task.clone()).or_default();
                *end = known(reported, task).unwrap_or(0).max(*end);
            }
        }
    }
    for (to, (member, target)) in members.iter().zip(targets).enumerate() {
        for (_, task) in target.iter().filter(|(role, _)| *role == Role::Active) {
            let Some((from, runner)) = runners.get(task).copied() else { continue };
            let has_state = tasks.binary_search(&(task.clone(), true)).is_ok();
            // If the previous target assignment already made the task active on its new member, the task is
            // already moving. Do not delay it for a warm-up.
            let is_decided = member.target.contains(&(Role::Active, task.clone()));
            if !has_state || is_decided || runner.process_id == member.process_id {
                continue;
            }
            let has_begun = member.target.contains(&(Role::Warmup, task.clone()));
            let is_ready = match member.progress.as_deref() {
                progress if has_begun => is_warm(task, progress, member.is_overdue, config),
                Some(progress) => expected_lag(task, progress, &ends, processed) <= config.acceptable_lag,
                // The member reports no task offsets, so a warm-up would never appear to finish. Move the
                // task immediately.
                None => true,
            };
            if !is_ready {
                moves.push(Move { task: task.clone(), from, to, has_begun });
            }
        }
    }
    moves
}

/// Estimates how many changelog records a member must restore before it can run a task. `ends` has the
/// highest changelog offset that any member reported for each task.
fn expected_lag(task: &Task, progress: &Progress, ends: &TaskOffsets, processed: &TaskOffsets) -> i64 {
    let end = known(ends, task).unwrap_or(0);
    progress.lag(task).unwrap_or_else(|| match known(&progress.offsets, task) {
        // The member has restored part of the changelog, so estimate the lag from changelog offsets alone.
        // `processed` counts input records, and cannot be compared with changelog offsets.
        Some(reached) if reached > 0 => end.saturating_sub(reached),
        _ => end.max(known(processed, task).unwrap_or(0)),
    })
}
