use std::collections::BTreeMap;

use uuid::Uuid;

use super::{AssignorMember, Topic};
use crate::groups::log::Partitions;

/// The assignors' working state: all partitions and the owner of each.
pub(super) struct AssignmentTable {
    pub(super) slots: Vec<Slot>,
    /// For each topic, the table index of its first partition, and its partition count.
    topics: BTreeMap<Uuid, (usize, usize)>,
    /// The number of partitions per member.
    pub(super) loads: Vec<usize>,
}

pub(super) struct Slot {
    topic_id: Uuid,
    partition: i32,
    pub(super) owner: Option<usize>,
}

impl AssignmentTable {
    /// Creates a table in which every partition is unassigned.
    pub(super) fn new(topics: impl Iterator<Item = Topic>, members: usize) -> Self {
        let mut table = Self { slots: Vec::new(), topics: BTreeMap::new(), loads: vec![0; members] };
        for topic in topics {
            let first = table.slots.len();
            let slot = |partition| Slot { topic_id: topic.id, partition, owner: None };
            table.slots.extend((0..topic.partitions).map(slot));
            table.topics.insert(topic.id, (first, table.slots.len() - first));
        }
        table
    }

    /// Gives each member the partitions of its previous target assignment, except those that no longer exist
    /// or whose topic it no longer subscribes to.
    pub(super) fn keep_targets(
        &mut self,
        members: &[AssignorMember],
        is_subscribed: impl Fn(&AssignorMember, Uuid) -> bool,
    ) {
        for (index, member) in members.iter().enumerate() {
            for (topic_id, partitions) in member.target.iter().filter(|(id, _)| is_subscribed(member, **id)) {
                for partition in partitions {
                    if let Some(slot) = self.find(*topic_id, *partition)
                        && self.slots.get(slot).is_some_and(|slot| slot.owner.is_none())
                    {
                        self.give(slot, Some(index));
                    }
                }
            }
        }
    }

    fn find(&self, topic_id: Uuid, partition: i32) -> Option<usize> {
        let (first, count) = self.topics.get(&topic_id)?;
        let partition = usize::try_from(partition).ok().filter(|partition| partition < count)?;
        Some(first + partition)
    }

    /// Returns the table indexes of a topic's partitions.
    pub(super) fn slots_of(&self, topic_id: Uuid) -> std::ops::Range<usize> {
        self.topics.get(&topic_id).map_or(0..0, |(first, count)| *first..first + count)
    }

    pub(super) fn owner(&self, slot: usize) -> Option<usize> {
        self.slots.get(slot)?.owner
    }

    pub(super) fn load(&self, member: usize) -> usize {
        self.loads.get(member).copied().unwrap_or(0)
    }

    /// Assigns a partition to `member`, or unassigns it for `None`.
    pub(super) fn give(&mut self, slot: usize, member: Option<usize>) {
        let Some(slot) = self.slots.get_mut(slot) else { return };
        let last = std::mem::replace(&mut slot.owner, member);
        if let Some(load) = last.and_then(|member| self.loads.get_mut(member)) {
            *load = load.saturating_sub(1);
        }
        if let Some(load) = member.and_then(|member| self.loads.get_mut(member)) {
            *load += 1;
        }
    }

    /// Returns the assignment of each member.
    pub(super) fn into_targets(self) -> Vec<Partitions> {
        let mut targets = vec![Partitions::new(); self.loads.len()];
        for slot in self.slots {
            if let Some(target) = slot.owner.and_then(|member| targets.get_mut(member)) {
                target.entry(slot.topic_id).or_default().insert(slot.partition);
            }
        }
        targets
    }
}
