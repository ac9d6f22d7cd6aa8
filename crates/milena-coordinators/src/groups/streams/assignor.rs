//! The sticky task assignor.
//!
//! Active task counts differ by at most 1 between members. Within that limit, a task prefers its current
//! member, then a member that has its state, then the least-loaded member. No process gets the same task
//! twice.

use std::cmp::Reverse;

use super::assignment::Candidate;
use crate::groups::log::streams::{Role, Task, Tasks};

/// Computes the target assignments. `tasks` is sorted, and the flag marks stateful tasks.
pub(super) fn assign(tasks: &[(Task, bool)], members: &[Candidate], standby_replicas: usize) -> Vec<Tasks> {
    let mut table = AssignmentTable::new(members);
    let mut jobs = jobs(tasks, members);
    // Choose the order in which tasks are placed. If a member has more than its fair share of tasks, those
    // that are placed last move to other members. Tasks therefore come last if a new member already has their
    // state, because they are cheap to move. Apart from that, sort by partition number, so that the tasks
    // that move are spread over all subtopologies.
    let is_new = |slot: usize| members.get(slot).is_some_and(|member| member.target.is_empty());
    let rank =
        |job: &TaskPlacement<'_>| (job.holders.iter().any(|(.., slot)| is_new(*slot)), job.task.partition);
    let mut order: Vec<((bool, i32), usize)> = jobs.iter().map(rank).zip(0..).collect();
    order.sort_unstable();

    table.set_quota(jobs.len());
    for allows_standby_state in [false, true] {
        for (_, index) in &order {
            let Some(job) = jobs.get_mut(*index).filter(|job| job.processes.is_empty()) else { continue };
            table.place_with_state(job, Role::Active, allows_standby_state);
        }
    }
    for job in jobs.iter_mut().filter(|job| job.processes.is_empty()) {
        table.place_anywhere(job, Role::Active);
    }

    let copies = standby_replicas.min(table.processes.len().saturating_sub(1));
    let stateful = jobs.iter().filter(|job| job.has_state).count();
    table.set_quota(jobs.len().saturating_add(stateful.saturating_mul(copies)));
    for (_, index) in order.iter().rev() {
        let Some(job) = jobs.get_mut(*index).filter(|job| job.has_state) else { continue };
        while job.processes.len() <= copies && table.place_with_state(job, Role::Standby, true) {}
    }
    for job in jobs.iter_mut().rev().filter(|job| job.has_state) {
        while job.processes.len() <= copies && table.place_anywhere(job, Role::Standby) {}
    }
    table.loads.into_iter().map(|slot| slot.tasks).collect()
}

/// A task that is being placed.
struct TaskPlacement<'a> {
    task: &'a Task,
    has_state: bool,
    /// The members that have the task's state, best candidate first. Each entry holds the way in which the
    /// member has the state, the offset that it reported for the task, and the member's index.
    holders: Vec<(Claim, Reverse<i64>, usize)>,
    /// The Kafka Streams processes that already have this task in any role, so must not get it again.
    processes: Vec<usize>,
}

/// Why a member is a preferred candidate for a task, strongest reason first.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum Claim {
    /// The member is warming up the task's state in order to take over the task.
    Warmup,
    Active,
    Standby,
    /// The member reported state on its disk.
    Disk,
}

fn jobs<'a>(tasks: &'a [(Task, bool)], members: &[Candidate]) -> Vec<TaskPlacement<'a>> {
    let job = |(task, has_state): &'a (Task, bool)| TaskPlacement {
        task,
        has_state: *has_state,
        holders: Vec::new(),
        processes: Vec::new(),
    };
    let mut jobs: Vec<TaskPlacement<'a>> = tasks.iter().map(job).collect();
    for (slot, member) in members.iter().enumerate() {
        let offsets = member.progress.as_ref().map(|progress| &progress.offsets);
        let held = member.target.iter().map(|(role, task)| match role {
            Role::Active => (Claim::Active, task),
            Role::Standby => (Claim::Standby, task),
            Role::Warmup => (Claim::Warmup, task),
        });
        let on_disk = offsets.into_iter().flat_map(|offsets| offsets.keys()).map(|task| (Claim::Disk, task));
        for (claim, task) in held.chain(on_disk) {
            let found = tasks.binary_search_by(|(known, _)| known.cmp(task)).ok();
            let Some(job) = found.and_then(|index| jobs.get_mut(index)) else { continue };
            let holder = (claim, Reverse(offsets.and_then(|all| all.get(task)).copied().unwrap_or(0)), slot);
            job.holders.insert(job.holders.partition_point(|other| *other < holder), holder);
        }
    }
    jobs
}

/// The assignor's working state: the members and their tasks so far.
struct AssignmentTable {
    loads: Vec<MemberLoad>,
    processes: Vec<Process>,
    /// The number of tasks that every member may get: the total divided by the member count, rounded down.
    share: usize,
    /// The number of members that may still get one task more than `share`, because the tasks do not divide
    /// evenly.
    spare: usize,
}

struct MemberLoad {
    process: usize,
    tasks: Tasks,
}

#[derive(Default)]
struct Process {
    threads: usize,
    tasks: usize,
}

impl AssignmentTable {
    fn new(members: &[Candidate]) -> Self {
        let mut ids: Vec<&str> = members.iter().map(|member| member.process_id.as_str()).collect();
        ids.sort_unstable();
        ids.dedup();
        let mut processes: Vec<Process> = ids.iter().map(|_| Process::default()).collect();
        let mut loads = Vec::with_capacity(members.len());
        for member in members {
            let process = ids.partition_point(|id| **id < *member.process_id);
            if let Some(process) = processes.get_mut(process) {
                process.threads += 1;
            }
            loads.push(MemberLoad { process, tasks: Tasks::new() });
        }
        Self { loads, processes, share: 0, spare: 0 }
    }

    /// Sets the per-member quota for `total` tasks.
    fn set_quota(&mut self, total: usize) {
        self.share = total.checked_div(self.loads.len()).unwrap_or(0);
        let above = self.loads.iter().filter(|slot| slot.tasks.len() > self.share).count();
        self.spare = total.checked_rem(self.loads.len()).unwrap_or(0).saturating_sub(above);
    }

    /// Assigns a task to the best member that already has the task's state and does not have its full share
    /// of tasks yet. If `allows_standby_state` is false, considers only members that run the task or are
    /// warming it up. If it is true, also considers members that have a standby replica or state on disk.
    fn place_with_state(
        &mut self,
        job: &mut TaskPlacement<'_>,
        role: Role,
        allows_standby_state: bool,
    ) -> bool {
        let fits = |slot: &MemberLoad| {
            let count = slot.tasks.len();
            (count < self.share || (count == self.share && self.spare > 0))
                && !job.processes.contains(&slot.process)
        };
        let holders =
            job.holders.iter().filter(|(claim, ..)| allows_standby_state || *claim <= Claim::Active);
        let slot = holders.map(|(.., slot)| *slot).find(|slot| self.loads.get(*slot).is_some_and(fits));
        self.place(job, role, slot)
    }

    /// Assigns a task to the member with the fewest tasks. Ties go to the process with the fewest tasks per
    /// thread.
    fn place_anywhere(&mut self, job: &mut TaskPlacement<'_>, role: Role) -> bool {
        let load = |slot: &MemberLoad| {
            let process = self.processes.get(slot.process);
            (slot.tasks.len(), process.and_then(|process| (process.tasks << 10).checked_div(process.threads)))
        };
        let free = self.loads.iter().enumerate().filter(|(_, slot)| !job.processes.contains(&slot.process));
        let slot = free.min_by_key(|(_, slot)| load(slot)).map(|(index, _)| index);
        self.place(job, role, slot)
    }

    /// Assigns a task to a member. Returns false if there is no such member.
    fn place(&mut self, job: &mut TaskPlacement<'_>, role: Role, slot: Option<usize>) -> bool {
        let Some(slot) = slot.and_then(|index| self.loads.get_mut(index)) else { return false };
        if slot.tasks.len() == self.share {
            self.spare = self.spare.saturating_sub(1);
        }
        slot.tasks.insert((role, job.task.clone()));
        job.processes.push(slot.process);
        if let Some(process) = self.processes.get_mut(slot.process) {
            process.tasks += 1;
        }
        true
    }
}

#[cfg(test)]
mod tests;
