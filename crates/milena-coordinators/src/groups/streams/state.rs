//! The persistent state of a Streams group. It changes only by applying records, so replaying the log
//! restores it exactly.

use std::collections::BTreeMap;
use std::sync::Arc;

use crate::groups::log::TargetEpoch;
use crate::groups::log::streams::{
    CurrentTasks, GroupEpoch, MemberMetadata, Role, StreamsRecord, Task, Tasks, Topology,
};
use crate::groups::memory::{ASSIGNED_BYTES, MEMBER_BYTES, SUBTOPOLOGY_BYTES, TOPIC_BYTES};

/// The initial group epoch and target assignment epoch. Member epoch 0 means "joining", so starting at 1
/// gives a member a nonzero epoch in its first response.
const FIRST_EPOCH: i32 = 1;

#[derive(Debug, Default)]
pub(crate) struct State {
    pub(super) epoch: Option<GroupEpoch>,
    pub(super) topology: Option<Arc<Topology>>,
    /// For each input topic of the topology, the id of the subtopology that reads it.
    pub(super) readers: BTreeMap<String, Arc<str>>,
    pub(super) target_epoch: Option<TargetEpoch>,
    /// The members by id. They are boxed because a B-tree node allocates 11 entries, and many groups have
    /// only 1 or 2.
    pub(super) members: BTreeMap<Arc<str>, Box<Member>>,
    targets: BTreeMap<Arc<str>, Arc<Tasks>>,
    /// For each task, the members that have it assigned or pending revocation.
    holders: BTreeMap<Task, Vec<(Role, Arc<str>)>>,
}

/// The persistent state of a member.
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
            + self.readers.len() * TOPIC_BYTES
    }

    /// Applies a record.
    pub(crate) fn apply(&mut self, record: StreamsRecord) {
        match record {
            StreamsRecord::Epoch(epoch) => self.epoch = epoch,
            StreamsRecord::Topology(topology) => {
                self.readers = topology.as_deref().map(Topology::readers).unwrap_or_default();
                self.topology = topology;
            }
            StreamsRecord::TargetEpoch(epoch) => self.target_epoch = epoch,
            StreamsRecord::Member(id, Some(metadata)) => {
                self.members.entry(id).or_default().metadata = *metadata
            }
            StreamsRecord::Member(id, None) => {
                self.set_current(&id, CurrentTasks::default());
                self.members.remove(&id);
            }
            StreamsRecord::Current(id, Some(current)) => {
                // Create the member if needed. In a compacted log, its assignment record may come before its
                // metadata record.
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

    /// Returns whether `__consumer_offsets` holds no Streams state for this group.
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

    /// Returns a member's target assignment.
    pub(super) fn target(&self, id: &str) -> Arc<Tasks> {
        self.targets.get(id).cloned().unwrap_or_default()
    }

    /// Returns the static member with `instance_id`. Tries `member_id` first, because it usually matches.
    pub(super) fn static_member(&self, instance_id: &str, member_id: &str) -> Option<(&Arc<str>, &Member)> {
        let mut members = self.members.get_key_value(member_id).into_iter().chain(&self.members);
        let found = members.find(|(_, member)| member.metadata.instance_id.as_deref() == Some(instance_id));
        found.map(|(id, member)| (id, &**member))
    }

    /// Returns whether the member `id` must wait before it takes `task` in `role`. It must wait if it wants
    /// the active role and another member still has that role. It must also wait if another member in the
    /// same Streams process has the task in any role, because that member holds the task's state.
    pub(super) fn is_held_by_other(&self, id: &str, role: Role, task: &Task) -> bool {
        let process = |id: &str| self.members.get(id).map(|member| &member.metadata.process_id);
        let mut others = self.holders.get(task).into_iter().flatten().filter(|(_, holder)| **holder != *id);
        others.any(|(held, holder)| {
            (role == Role::Active && *held == Role::Active) || process(holder) == process(id)
        })
    }

    /// Returns tombstones for all of the group's records.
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
