use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use super::{VERSION, begin_value, end_struct, put_list, read_list, skip_tags, versioned_reader};
use crate::groups::log::codec::{
    DecodeError, EncodeError, Reader, put_compact_length, put_compact_string, put_i32, put_tagged_field,
};

/// A Streams task: one partition number of all input topics of a subtopology.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub struct Task {
    /// The subtopology's id.
    pub subtopology: Arc<str>,
    /// The partition.
    pub partition: i32,
}

/// A member's role for a task.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum Role {
    /// The member processes the records.
    Active,
    /// The member keeps a replica of the state.
    Standby,
    /// The member restores the state in order to take over the task.
    Warmup,
}

impl Role {
    /// All roles, in the order used by records and protocol messages.
    pub const ALL: [Self; 3] = [Self::Active, Self::Standby, Self::Warmup];
}

/// Tasks with their roles.
pub type Tasks = BTreeSet<(Role, Task)>;

/// Tasks with their roles and assignment epochs. The epoch is 0 unless the task is active.
pub type HeldTasks = BTreeMap<(Role, Task), i32>;

/// A member's reconciliation state.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub enum MemberState {
    /// The member has its full target assignment.
    #[default]
    Stable = 1,
    /// The member must revoke tasks first.
    UnrevokedTasks = 2,
    /// The member waits for other members to release tasks.
    UnreleasedTasks = 3,
    /// A state written by a later release.
    Unknown = 127,
}

/// A member's current assignment and epoch.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct CurrentTasks {
    /// The member's epoch.
    pub epoch: i32,
    /// The previous member epoch, which the member still uses if it missed a response.
    pub previous_epoch: i32,
    /// The reconciliation state.
    pub state: MemberState,
    /// The assigned tasks.
    pub assigned: HeldTasks,
    /// The tasks pending revocation.
    pub revoking: HeldTasks,
}

/// Returns the partitions of the tasks that have `role`, grouped by subtopology.
#[must_use]
pub fn by_subtopology(tasks: &Tasks, role: Role) -> Vec<(&Arc<str>, Vec<i32>)> {
    let mut lists: Vec<(&Arc<str>, Vec<i32>)> = Vec::new();
    for (_, task) in tasks.iter().filter(|(own, _)| *own == role) {
        match lists.last_mut() {
            Some((id, partitions)) if **id == task.subtopology => partitions.push(task.partition),
            _ => lists.push((&task.subtopology, vec![task.partition])),
        }
    }
    lists
}

const EPOCHS_TAG: u32 = 0;

impl CurrentTasks {
    /// Returns the assigned tasks without their epochs.
    #[must_use]
    pub(crate) fn tasks(&self) -> Tasks {
        without_epochs(&self.assigned)
    }

    pub(super) fn encode(&self) -> Result<Vec<u8>, EncodeError> {
        let mut out = begin_value();
        put_i32(&mut out, self.epoch);
        put_i32(&mut out, self.previous_epoch);
        out.push(self.state as u8);
        for held in [&self.assigned, &self.revoking] {
            put_tasks(&mut out, &without_epochs(held), Some(held))?;
        }
        end_struct(&mut out);
        Ok(out)
    }

    pub(super) fn decode(bytes: &[u8]) -> Result<Self, DecodeError> {
        let reader = &mut versioned_reader(bytes, VERSION)?;
        let (epoch, previous_epoch) = (reader.i32()?, reader.i32()?);
        let state = match reader.i8()? {
            1 => MemberState::Stable,
            2 => MemberState::UnrevokedTasks,
            3 => MemberState::UnreleasedTasks,
            _ => MemberState::Unknown,
        };
        let (assigned, revoking) = (read_tasks(reader, epoch)?, read_tasks(reader, epoch)?);
        skip_tags(reader)?;
        Ok(Self { epoch, previous_epoch, state, assigned, revoking })
    }
}

pub(super) fn encode_target(tasks: &Tasks) -> Result<Vec<u8>, EncodeError> {
    let mut out = begin_value();
    put_tasks(&mut out, tasks, None)?;
    end_struct(&mut out);
    Ok(out)
}

pub(super) fn decode_target(bytes: &[u8]) -> Result<Tasks, DecodeError> {
    let reader = &mut versioned_reader(bytes, VERSION)?;
    let tasks = read_tasks(reader, 0)?;
    skip_tags(reader)?;
    Ok(without_epochs(&tasks))
}

fn without_epochs(held: &HeldTasks) -> Tasks {
    let mut tasks = Tasks::new();
    tasks.extend(held.keys().cloned());
    tasks
}

/// Writes one task list per role.
fn put_tasks(out: &mut Vec<u8>, tasks: &Tasks, held: Option<&HeldTasks>) -> Result<(), EncodeError> {
    for role in Role::ALL {
        let lists = by_subtopology(tasks, role);
        put_compact_length(out, lists.len())?;
        // Only active tasks have assignment epochs. They sort first in `held`, in the same order as in
        // `lists`, so their epochs can be read off in sequence.
        let mut epochs = held.filter(|_| role == Role::Active).map(HeldTasks::values);
        for (id, partitions) in lists {
            put_compact_string(out, id)?;
            put_numbers(out, &partitions)?;
            let mut tagged = Vec::new();
            if let Some(epochs) = &mut epochs {
                put_numbers(&mut tagged, &epochs.take(partitions.len()).copied().collect::<Vec<i32>>())?;
            }
            put_tagged_field(out, (!tagged.is_empty()).then_some((EPOCHS_TAG, &tagged)))?;
        }
    }
    Ok(())
}

/// Reads assigned tasks. Records before Kafka 4.2 have no per-task epochs, so the member epoch is used.
fn read_tasks(reader: &mut Reader<'_>, member_epoch: i32) -> Result<HeldTasks, DecodeError> {
    let mut held = HeldTasks::new();
    for role in Role::ALL {
        for _ in 0..reader.compact_list_length()? {
            let subtopology: Arc<str> = reader.compact_string()?.into();
            let partitions = read_list(reader, |reader| reader.i32())?;
            let mut epochs = Vec::new();
            reader.tagged_fields(|tag, field| {
                if tag == EPOCHS_TAG {
                    epochs = read_list(field, |reader| reader.i32())?;
                }
                Ok(())
            })?;
            for (place, partition) in partitions.into_iter().enumerate() {
                let since = epochs.get(place).copied().unwrap_or(member_epoch);
                let task = Task { subtopology: subtopology.clone(), partition };
                held.insert((role, task), if role == Role::Active { since } else { 0 });
            }
        }
    }
    Ok(held)
}

fn put_numbers(out: &mut Vec<u8>, numbers: &[i32]) -> Result<(), EncodeError> {
    put_list(out, numbers, |out, number| {
        put_i32(out, *number);
        Ok(())
    })
}
