//! The sticky assignor. Members' numbers of active tasks differ by one at most; within that a task stays where it is, else
//! goes where its state is, else to the member that has least to do. No process has a task twice.

use std::cmp::Reverse;

use super::assignment::Candidate;
use crate::groups::log::streams::{Role, Task, Tasks};

/// What each member is to have. `tasks` are in order, each with whether it has state.
pub(super) fn assign(tasks: &[(Task, bool)], members: &[Candidate], standby_replicas: usize) -> Vec<Tasks> {
    let mut board = Board::new(members);
    let mut jobs = jobs(tasks, members);
    // Members that have too many give up the last ones: those whose state a new member brings, then some of each subtopology.
    let is_new = |seat: usize| members.get(seat).is_some_and(|member| member.target.is_empty());
    let rank = |job: &Job<'_>| (job.holders.iter().any(|(.., seat)| is_new(*seat)), job.task.partition);
    let mut order: Vec<((bool, i32), usize)> = jobs.iter().map(rank).zip(0..).collect();
    order.sort_unstable();

    board.set_quota(jobs.len());
    for takes_copies in [false, true] {
        for (_, index) in &order {
            let Some(job) = jobs.get_mut(*index).filter(|job| job.processes.is_empty()) else { continue };
            board.place_with_state(job, Role::Active, takes_copies);
        }
    }
    for job in jobs.iter_mut().filter(|job| job.processes.is_empty()) {
        board.place_anywhere(job, Role::Active);
    }

    let copies = standby_replicas.min(board.processes.len().saturating_sub(1));
    let stateful = jobs.iter().filter(|job| job.has_state).count();
    board.set_quota(jobs.len().saturating_add(stateful.saturating_mul(copies)));
    for (_, index) in order.iter().rev() {
        let Some(job) = jobs.get_mut(*index).filter(|job| job.has_state) else { continue };
        while job.processes.len() <= copies && board.place_with_state(job, Role::Standby, true) {}
    }
    for job in jobs.iter_mut().rev().filter(|job| job.has_state) {
        while job.processes.len() <= copies && board.place_anywhere(job, Role::Standby) {}
    }
    board.seats.into_iter().map(|seat| seat.tasks).collect()
}

/// A task while it is placed.
struct Job<'a> {
    task: &'a Task,
    has_state: bool,
    /// Members that have its state, the best first.
    holders: Vec<(Claim, Reverse<i64>, usize)>,
    /// The processes that have it by now.
    processes: Vec<usize>,
}

/// Why a member should have a task, the best reason first.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum Claim {
    /// It was chosen to take the task over.
    Warmup,
    Active,
    Standby,
    /// It has told of state on its disk.
    Disk,
}

fn jobs<'a>(tasks: &'a [(Task, bool)], members: &[Candidate]) -> Vec<Job<'a>> {
    let job = |(task, has_state): &'a (Task, bool)| Job {
        task,
        has_state: *has_state,
        holders: Vec::new(),
        processes: Vec::new(),
    };
    let mut jobs: Vec<Job<'a>> = tasks.iter().map(job).collect();
    for (seat, member) in members.iter().enumerate() {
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
            let holder = (claim, Reverse(offsets.and_then(|all| all.get(task)).copied().unwrap_or(0)), seat);
            job.holders.insert(job.holders.partition_point(|other| *other < holder), holder);
        }
    }
    jobs
}

/// The members, and what they have by now.
struct Board {
    seats: Vec<Seat>,
    processes: Vec<Process>,
    /// How many tasks each member may have.
    share: usize,
    /// How many members may still get one more.
    spare: usize,
}

struct Seat {
    process: usize,
    tasks: Tasks,
}

#[derive(Default)]
struct Process {
    threads: usize,
    tasks: usize,
}

impl Board {
    fn new(members: &[Candidate]) -> Self {
        let mut ids: Vec<&str> = members.iter().map(|member| member.process_id.as_str()).collect();
        ids.sort_unstable();
        ids.dedup();
        let mut processes: Vec<Process> = ids.iter().map(|_| Process::default()).collect();
        let mut seats = Vec::with_capacity(members.len());
        for member in members {
            let process = ids.partition_point(|id| **id < *member.process_id);
            if let Some(process) = processes.get_mut(process) {
                process.threads += 1;
            }
            seats.push(Seat { process, tasks: Tasks::new() });
        }
        Self { seats, processes, share: 0, spare: 0 }
    }

    /// There will be so many tasks in all.
    fn set_quota(&mut self, total: usize) {
        self.share = total.checked_div(self.seats.len()).unwrap_or(0);
        let above = self.seats.iter().filter(|seat| seat.tasks.len() > self.share).count();
        self.spare = total.checked_rem(self.seats.len()).unwrap_or(0).saturating_sub(above);
    }

    /// Gives a task to the first member that has its state, and room. Without `takes_copies` only its last place will do.
    fn place_with_state(&mut self, job: &mut Job<'_>, role: Role, takes_copies: bool) -> bool {
        let fits = |seat: &Seat| {
            let count = seat.tasks.len();
            (count < self.share || (count == self.share && self.spare > 0))
                && !job.processes.contains(&seat.process)
        };
        let holders = job.holders.iter().filter(|(claim, ..)| takes_copies || *claim <= Claim::Active);
        let seat = holders.map(|(.., seat)| *seat).find(|seat| self.seats.get(*seat).is_some_and(fits));
        self.place(job, role, seat)
    }

    /// Gives a task to the member with the fewest, in the process with the fewest for each thread.
    fn place_anywhere(&mut self, job: &mut Job<'_>, role: Role) -> bool {
        let load = |seat: &Seat| {
            let process = self.processes.get(seat.process);
            (seat.tasks.len(), process.and_then(|process| (process.tasks << 10).checked_div(process.threads)))
        };
        let free = self.seats.iter().enumerate().filter(|(_, seat)| !job.processes.contains(&seat.process));
        let seat = free.min_by_key(|(_, seat)| load(seat)).map(|(index, _)| index);
        self.place(job, role, seat)
    }

    /// Says whether there was such a member.
    fn place(&mut self, job: &mut Job<'_>, role: Role, seat: Option<usize>) -> bool {
        let Some(seat) = seat.and_then(|index| self.seats.get_mut(index)) else { return false };
        if seat.tasks.len() == self.share {
            self.spare = self.spare.saturating_sub(1);
        }
        seat.tasks.insert((role, job.task.clone()));
        job.processes.push(seat.process);
        if let Some(process) = self.processes.get_mut(seat.process) {
            process.tasks += 1;
        }
        true
    }
}

#[cfg(test)]
mod tests;
