//! The persistent state of a share group. It changes only by applying records.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use crate::groups::consumer::{Topic, Topics};
use crate::groups::log::{
    GroupEpoch, Partitions, ShareAssignment, ShareMember, ShareRecord, StatePartitions, TargetEpoch,
};
use crate::groups::memory::{MEMBER_BYTES, TOPIC_BYTES};

/// The initial group epoch and target assignment epoch. It cannot be 0, because a member that sends epoch 0
/// asks to join. A member that has joined needs a higher epoch even before the first assignment is computed.
const FIRST_EPOCH: i32 = 1;

/// Names of topics.
pub(super) type Subscription = Arc<BTreeSet<String>>;

#[derive(Debug, Default)]
pub(crate) struct State {
    /// The group epoch, or `None` if the log has no such group.
    pub(super) epoch: Option<GroupEpoch>,
    target_epoch: Option<TargetEpoch>,
    /// The members by id. Boxing them saves memory in small groups, because a `BTreeMap` always allocates
    /// room for 11 entries at a time.
    pub(super) members: BTreeMap<Arc<str>, Box<Member>>,
    targets: BTreeMap<Arc<str>, Arc<Partitions>>,
    /// The distinct subscriptions, with the number of members that use each.
    subscriptions: BTreeMap<Subscription, usize>,
    pub(super) partitions: Option<StatePartitions>,
}

/// The persistent state of a member.
#[derive(Debug)]
pub(super) struct Member {
    pub(super) metadata: ShareMember,
    pub(super) current: ShareAssignment,
}

impl State {
    /// Estimates the memory of the members and their assignments, in bytes.
    pub(crate) fn memory_bytes(&self) -> usize {
        let member = self.members.values().next().map_or(0, |member| {
            MEMBER_BYTES + member.metadata.client_id.len() + member.metadata.topics.len() * TOPIC_BYTES
        });
        let topics = self.partitions.as_ref().map_or(0, |partitions| partitions.initialized.len());
        self.members.len() * member + topics * TOPIC_BYTES
    }

    /// Updates the group's state with one of its records from `__consumer_offsets`.
    pub(crate) fn apply(&mut self, record: ShareRecord) {
        match record {
            ShareRecord::Epoch(epoch) => self.epoch = epoch,
            ShareRecord::TargetEpoch(epoch) => self.target_epoch = epoch,
            ShareRecord::Member(id, Some(metadata)) => self.set_metadata(id, metadata),
            ShareRecord::Member(id, None) => {
                if let Some(member) = self.members.remove(&id) {
                    self.unsubscribe(&member.metadata.topics);
                }
            }
            ShareRecord::Current(id, current) => {
                // After compaction, the member's metadata record may come after its assignment record.
                if current.is_some() && !self.members.contains_key(&id) {
                    self.set_metadata(id.clone(), ShareMember::default());
                }
                if let Some(member) = self.members.get_mut(&id) {
                    member.current = current.unwrap_or_default();
                }
            }
            ShareRecord::Target(id, Some(target)) => _ = self.targets.insert(id, Arc::new(target)),
            ShareRecord::Target(id, None) => _ = self.targets.remove(&id),
            ShareRecord::StatePartitions(partitions) => self.partitions = partitions,
        }
    }

    fn set_metadata(&mut self, id: Arc<str>, mut metadata: ShareMember) {
        if let Some((shared, _)) = self.subscriptions.get_key_value(&metadata.topics) {
            metadata.topics = shared.clone();
        }
        *self.subscriptions.entry(metadata.topics.clone()).or_default() += 1;
        match self.members.get_mut(&id) {
            Some(member) => {
                let last = std::mem::replace(&mut member.metadata, metadata);
                self.unsubscribe(&last.topics);
            }
            None => _ = self.members.insert(id, Box::new(Member { metadata, current: Default::default() })),
        }
    }

    fn unsubscribe(&mut self, topics: &Subscription) {
        if let Some(count) = self.subscriptions.get_mut(topics) {
            *count = count.saturating_sub(1);
            if *count == 0 {
                self.subscriptions.remove(topics);
            }
        }
    }

    /// Returns whether nothing is left of this group in `__consumer_offsets`. Checking the group epoch alone
    /// is not enough, because after compaction a group's other records can be replayed before its epoch
    /// record.
    pub(crate) fn is_gone(&self) -> bool {
        self.epoch.is_none()
            && self.target_epoch.is_none()
            && self.partitions.is_none()
            && self.members.is_empty()
            && self.targets.is_empty()
    }

    pub(super) fn epoch(&self) -> i32 {
        self.epoch.map_or(FIRST_EPOCH, |epoch| epoch.epoch)
    }

    pub(super) fn target_epoch(&self) -> i32 {
        self.target_epoch.map_or(FIRST_EPOCH, |epoch| epoch.epoch)
    }

    /// Returns a member's target assignment.
    pub(super) fn target(&self, id: &str) -> Arc<Partitions> {
        self.targets.get(id).cloned().unwrap_or_default()
    }

    /// Returns the distinct subscriptions.
    pub(super) fn subscriptions(&self) -> impl Iterator<Item = &Subscription> {
        self.subscriptions.keys()
    }

    /// Returns the subscribed topics that exist, by name.
    pub(super) fn subscribed(&self, topics: &dyn Topics) -> BTreeMap<&str, Topic> {
        let names = self.subscriptions().flat_map(|names| names.iter());
        names.filter_map(|name| Some((name.as_str(), topics.topic(name)?))).collect()
    }

    /// Returns the partitions of a topic for which the share coordinator has initialized this group's state.
    pub(super) fn initialized(&self, topic: &Topic) -> Option<&BTreeSet<i32>> {
        self.partitions.as_ref()?.initialized.get(&topic.id).map(|(_, partitions)| partitions)
    }

    /// Returns tombstones for all of the group's records.
    pub(super) fn tombstones(&self) -> Vec<ShareRecord> {
        let mut records: Vec<ShareRecord> =
            self.members.keys().map(|id| ShareRecord::Current(id.clone(), None)).collect();
        records.extend(self.targets.keys().map(|id| ShareRecord::Target(id.clone(), None)));
        records.push(ShareRecord::TargetEpoch(None));
        records.extend(self.members.keys().map(|id| ShareRecord::Member(id.clone(), None)));
        records.extend([ShareRecord::StatePartitions(None), ShareRecord::Epoch(None)]);
        records
    }
}
