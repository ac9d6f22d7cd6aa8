//! State that the controller and the brokers exchange so that a mirror claims existing topics, and
//! switches them between clusters, only when that is safe (safety rule 15).

use std::collections::{BTreeMap, BTreeSet};

use serde::{Deserialize, Serialize};
use uuid::Uuid;

/// Existing topics that a mirror is about to claim, so that they follow the source. Brokers block writes
/// to them, and leaders compare their logs with the source's.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub struct Claims {
    /// Sequence number of the mirror's attempt to claim existing local topics. Log comparisons that
    /// leaders made for an earlier attempt are ignored.
    pub round: i64,
    /// Ids of the topics that the mirror is claiming. Empty if no attempt is in progress.
    pub topics: BTreeSet<Uuid>,
    /// Whether the operator has made the final decision to claim `topics`, because every local log
    /// matched the source cluster's. It then marks the partitions as mirrored (`mirror=` in their states).
    pub decided: bool,
}

/// Identifies a partition whose leader compared its log with the source cluster's, and the partition epoch at
/// that time. The partition epoch shows when the result is outdated. The leader epoch would not, because a
/// cutover does not change it.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct ComparedPartition(
    /// Topic id.
    pub Uuid,
    /// Partition number.
    pub i32,
    /// Partition epoch.
    pub i32,
);

/// The result of a leader's comparison of its log with the source's, for a topic that a mirror is about to
/// claim.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum ClaimOutcome {
    /// Writes to the partition are blocked, and its local log is a prefix of the source cluster's log.
    Matches,
    /// The local log differs from the source cluster's, so the mirror must not claim the partition.
    Differs,
    /// The claim of the partition is complete: its leader has seen `mirror=` in the partition state.
    Follows,
}

/// Partition numbers by topic id.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(transparent)]
pub struct PartitionSet(pub BTreeMap<Uuid, BTreeSet<i32>>);

impl PartitionSet {
    /// Returns whether the set has the partition.
    #[must_use]
    pub fn contains(&self, topic: Uuid, partition: i32) -> bool {
        self.0.get(&topic).is_some_and(|partitions| partitions.contains(&partition))
    }

    /// Adds a partition.
    pub fn insert(&mut self, topic: Uuid, partition: i32) {
        self.0.entry(topic).or_default().insert(partition);
    }

    fn merge(&mut self, other: &PartitionSet) {
        for (topic, partitions) in &other.0 {
            self.0.entry(*topic).or_default().extend(partitions);
        }
    }
}

/// A broker's report on a mirror's topics: whether the local logs match the source cluster's, and whether the
/// topics were already cut over to this cluster.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub struct TopicsReport {
    /// Existing local topics that the mirror may claim, because their logs looked like prefixes of the
    /// source cluster's. The result is preliminary, because clients could still write to the topics.
    pub candidates: BTreeSet<Uuid>,
    /// The number of the claim ([`Claims::round`]) that `outcomes` belongs to.
    pub claim_round: i64,
    /// For each partition that this broker leads, the result of comparing its log with the source cluster's.
    /// A result is valid only in the partition epoch that it names.
    pub outcomes: Vec<(ComparedPartition, ClaimOutcome)>,
    /// Whether the mirror's topics were already cut over to this cluster, although the mirror plan says that
    /// the source cluster still serves them. This can happen after an etcd restore.
    pub all_cut_over: bool,
    /// Mirrored partitions whose local log has records that the source cluster no longer has.
    pub diverged: PartitionSet,
    /// Partitions whose local log had diverged from the source cluster's, according to the mirror plan, and
    /// now matches it again.
    pub recovered: PartitionSet,
}

impl TopicsReport {
    /// Merges in the report of another mirroring task of the same broker.
    pub(crate) fn merge(&mut self, other: &TopicsReport) {
        self.candidates.extend(&other.candidates);
        self.claim_round = self.claim_round.max(other.claim_round);
        self.outcomes.extend(&other.outcomes);
        self.all_cut_over |= other.all_cut_over;
        self.diverged.merge(&other.diverged);
        self.recovered.merge(&other.recovered);
    }
}
