//! What the log says of a group. Every change of it is a record that is applied, so a coordinator that reads the log
//! finds the group as the last one left it.

use std::collections::BTreeMap;
use std::sync::Arc;

use crate::groups::log::TargetEpoch;
use crate::groups::log::streams::{
    CurrentTasks, GroupEpoch, MemberMetadata, Role, StreamsRecord, Task, Tasks, Topology,
};
use crate::groups::memory::{ASSIGNED_BYTES, MEMBER_BYTES, SUBTOPOLOGY_BYTES};

/// The epoch of a group and of its targets before there are any. Members that join are past epoch 0 at once.
const FIRST_EPOCH: i32 = 1;

#[derive(Debug, Default)]
pub(crate) struct State {
    pub(super) epoch: Option<GroupEpoch>,
    pub(super) topology: Option<Arc<Topology>>,
    pub(super) target_epoch: Option<TargetEpoch>,
    /// In boxes: a tree begins with room for eleven, and many groups have one or two.
    pub(super) members: BTreeMap<Arc<str>, Box<Member>>,
    targets: BTreeMap<Arc<str>, Arc<Tasks>>,
    /// The members that have a task, or have not confirmed to have given it up.
    holders: BTreeMap<Task, Vec<(Role, Arc<str>)>>,
}

/// A member as its records tell.
#[derive(Debug, Clone, Default)]
pub(super) struct Member {
    pub(super) metadata: MemberMetadata,
    pub(super) current: CurrentTasks,
}

impl State {
    /// Estimates the memory of the members and their assignments, in bytes.
    pub(crate) fn memory_bytes(&self) -> usize {
        let subtopologies = self.topology.as_ref().map_or(0, |topology| topology.subtopologies.len());
        self.members.len() * MEMBER_BYTES
            + self.holders.len() * ASSIGNED_BYTES
            + subtopologies * SUBTOPOLOGY_BYTES
    }

    /// Takes over a record.
    pub(crate) fn apply(&mut self, record: StreamsRecord) {
        match record {
            StreamsRecord::Epoch(epoch) => self.epoch = epoch,
            StreamsRecord::Topology(topology) => self.topology = topology,
            StreamsRecord::TargetEpoch(epoch) => self.target_epoch = epoch,
            StreamsRecord::Member(id, Some(metadata)) => {
                self.members.entry(id).or_default().metadata = *metadata
            }
            StreamsRecord::Member(id, None) => {
                self.set_current(&id, CurrentTasks::default());
                self.members.remove(&id);
            }
            StreamsRecord::Current(id, Some(current)) => {
                // Compaction may have left a newer record of what the member says about itself: that one comes later.
                self.members.entry(id.clone()).or_default();
                self.set_current(&id, current);
            }
            StreamsRecord::Current(id, None) => self.set_current(&id, CurrentTasks::default()),
            StreamsRecord::Target(id, Some(target)) => _ = self.targets.insert(id, Arc::new(target)),
            StreamsRecord::Target(id, None) => _ = self.targets.remove(&id),
        }
    }

    fn set_current(&mut self, id: &Arc<str>, current: CurrentTasks) {
        let Some(member) = self.members.get_mut(id) else { return };
        let last = std::mem::replace(&mut member.current, current);
        for (_, task) in last.assigned.keys().chain(last.revoking.keys()) {
            let Some(holders) = self.holders.get_mut(task) else { continue };
            holders.retain(|(_, holder)| holder != id);
            if holders.is_empty() {
                self.holders.remove(task);
            }
        }
        for (role, task) in member.current.assigned.keys().chain(member.current.revoking.keys()) {
            self.holders.entry(task.clone()).or_default().push((*role, id.clone()));
        }
    }

    /// Whether the log has nothing of such a group.
    pub(crate) fn is_gone(&self) -> bool {
        self.epoch.is_none()
            && self.topology.is_none()
            && self.target_epoch.is_none()
            && self.members.is_empty()
            && self.targets.is_empty()
    }

    pub(super) fn epoch(&self) -> i32 {
        self.epoch.as_ref().map_or(FIRST_EPOCH, |epoch| epoch.epoch)
    }

    pub(super) fn target_epoch(&self) -> i32 {
        self.target_epoch.map_or(FIRST_EPOCH, |epoch| epoch.epoch)
    }

    /// What a member is to have.
    pub(super) fn target(&self, id: &str) -> Arc<Tasks> {
        self.targets.get(id).cloned().unwrap_or_default()
    }

    /// The static member of that instance id. Members name theirs in each heartbeat, so `member_id` is tried first.
    pub(super) fn static_member(&self, instance_id: &str, member_id: &str) -> Option<(&Arc<str>, &Member)> {
        let mut members = self.members.get_key_value(member_id).into_iter().chain(&self.members);
        let found = members.find(|(_, member)| member.metadata.instance_id.as_deref() == Some(instance_id));
        found.map(|(id, member)| (id, &**member))
    }

    /// Whether a member has to wait for a task: another member runs it, or another thread of its process has its state.
    pub(super) fn is_held_by_other(&self, id: &str, role: Role, task: &Task) -> bool {
        let process = |id: &str| self.members.get(id).map(|member| &member.metadata.process_id);
        let mut others = self.holders.get(task).into_iter().flatten().filter(|(_, holder)| **holder != *id);
        others.any(|(held, holder)| {
            (role == Role::Active && *held == Role::Active) || process(holder) == process(id)
        })
    }

    /// Takes everything back that the log says.
    pub(super) fn tombstones(&self) -> Vec<StreamsRecord> {
        let mut records: Vec<StreamsRecord> =
            self.members.keys().map(|id| StreamsRecord::Current(id.clone(), None)).collect();
        records.extend(self.targets.keys().map(|id| StreamsRecord::Target(id.clone(), None)));
        records.push(StreamsRecord::TargetEpoch(None));
        records.extend(self.members.keys().map(|id| StreamsRecord::Member(id.clone(), None)));
        records.extend([StreamsRecord::Epoch(None), StreamsRecord::Topology(None)]);
        records
    }
}
