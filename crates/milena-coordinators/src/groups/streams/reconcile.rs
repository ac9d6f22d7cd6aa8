//! Moves a Streams group member's tasks toward its target assignment. The member first revokes the tasks that
//! it must give up, then gets the new tasks that no other member holds.
//!
//! If only a task's role (active, standby or warm-up) changes, the task stays open on the member, so that the
//! member does not have to restore its in-memory state again.

use crate::groups::log::streams::{CurrentTasks, HeldTasks, MemberState, Role, Task, Tasks};

/// The inputs of one reconciliation step.
pub(super) struct Step<'a> {
    pub(super) target_epoch: i32,
    pub(super) target: &'a Tasks,
    /// The tasks that the member reports as owned.
    pub(super) owned: Option<&'a Tasks>,
    /// Returns whether this member must wait before it takes a task in a role, because another member still
    /// holds the task.
    pub(super) is_held: &'a dyn Fn(Role, &Task) -> bool,
}

/// An error that means the member is fenced and must rejoin.
pub(super) struct Fenced;

impl Step<'_> {
    /// Returns the member's next assignment, or `None` if it is unchanged.
    pub(super) fn take(&self, current: &CurrentTasks) -> Result<Option<CurrentTasks>, Fenced> {
        let epoch = match current.state {
            MemberState::Stable if current.epoch == self.target_epoch => return Ok(None),
            MemberState::UnrevokedTasks if self.may_hold_any(&current.revoking) => return Ok(None),
            MemberState::Stable | MemberState::UnreleasedTasks => current.epoch,
            MemberState::UnrevokedTasks => current.epoch.saturating_add(1),
            MemberState::Unknown if self.owned.is_some_and(Tasks::is_empty) => self.target_epoch,
            MemberState::Unknown => return Err(Fenced),
        };
        let next = self.advance(current, epoch);
        Ok((next != *current).then_some(next))
    }

    fn may_hold_any(&self, tasks: &HeldTasks) -> bool {
        self.owned.is_none_or(|owned| tasks.keys().any(|task| owned.contains(task)))
    }

    /// Moves the assignment toward the target. `epoch` is the member epoch to use while it revokes tasks.
    fn advance(&self, current: &CurrentTasks, epoch: i32) -> CurrentTasks {
        let (mut assigned, mut revoking) = (HeldTasks::new(), HeldTasks::new());
        let is_wanted = |role, task: &Task| self.target.contains(&(role, task.clone()));
        for ((role, task), since) in &current.assigned {
            // Keep the task if the target has it in the same role. Also keep a standby or warm-up task that
            // is going to become active on this member.
            if is_wanted(*role, task) || is_wanted(Role::Active, task) {
                assigned.insert((*role, task.clone()), *since);
                continue;
            }
            let copy = [Role::Standby, Role::Warmup]
                .into_iter()
                .find(|copy| is_wanted(*copy, task) && !(self.is_held)(*copy, task));
            assigned.extend(copy.map(|copy| ((copy, task.clone()), 0)));
            if *role == Role::Active || copy.is_none() {
                revoking.insert((*role, task.clone()), *since);
            }
        }
        let previous_epoch = current.epoch;
        if !revoking.is_empty() && self.may_hold_any(&revoking) {
            return CurrentTasks {
                epoch,
                previous_epoch,
                state: MemberState::UnrevokedTasks,
                assigned,
                revoking,
            };
        }
        let mut state = MemberState::Stable;
        for wanted @ (role, task) in self.target {
            if assigned.contains_key(wanted) {
                continue;
            }
            if (self.is_held)(*role, task) {
                state = MemberState::UnreleasedTasks;
                continue;
            }
            for other in Role::ALL {
                assigned.remove(&(other, task.clone()));
            }
            assigned.insert(wanted.clone(), if *role == Role::Active { self.target_epoch } else { 0 });
        }
        CurrentTasks { epoch: self.target_epoch, previous_epoch, state, assigned, revoking: HeldTasks::new() }
    }
}
