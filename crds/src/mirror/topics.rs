//! State that the controller and the brokers exchange to protect a mirror's topics (rule 15).

use std::collections::{BTreeMap, BTreeSet};

use serde::{Deserialize, Serialize};
use uuid::Uuid;

/// Existing topics that a mirror is about to take over, so that they follow the source. Brokers block writes
/// to them, and leaders compare their logs with the source's.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub struct Claims {
    /// Number of the attempt to take over existing topics. Log comparisons from earlier attempts do not
    /// count.
    pub round: i64,
    /// Ids of the topics that the mirror is taking over. Empty if no attempt is in progress.
    pub topics: BTreeSet<Uuid>,
    /// Whether the takeover is final because all logs matched the source's. The operator then marks the
    /// partitions as mirrored (`mirror=` in their states).
    pub decided: bool,
}

/// The partition state in which a leader compared its log with the source's. It is identified by the
/// partition epoch, because a cutover does not change the leader epoch.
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
/// take over.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum ClaimOutcome {
    /// Writes are blocked, and the log is a prefix of the source's.
    Matches,
    /// The log differs from the source's, so the partition must not follow the mirror.
    Differs,
    /// The leader has seen that the partition is now marked as mirrored (`mirror=` in its state).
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

/// A broker's findings about which cluster owns a mirror's topics.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub struct TopicsReport {
    /// Existing topics that the mirror may take over, because their logs looked like prefixes of the
    /// source's. Writes were still allowed during that comparison.
    pub candidates: BTreeSet<Uuid>,
    /// The number of the takeover attempt ([`Claims::round`]) that `outcomes` belongs to.
    pub claim_round: i64,
    /// Results of comparing the logs with the source's, for the partitions that this broker leads, each valid
    /// for one partition state.
    pub outcomes: Vec<(ComparedPartition, ClaimOutcome)>,
    /// Whether all topics of the mirror were cut over although the mirror plan says that the source serves
    /// them.
    pub all_cut_over: bool,
    /// Partitions with records that the source no longer has.
    pub diverged: PartitionSet,
    /// Partitions that the mirror plan lists as diverged and that match the source again.
    pub recovered: PartitionSet,
}

impl TopicsReport {
    /// Adds the findings of another task of the same broker.
    pub fn merge(&mut self, other: &TopicsReport) {
        self.candidates.extend(&other.candidates);
        self.claim_round = self.claim_round.max(other.claim_round);
        self.outcomes.extend(&other.outcomes);
        self.all_cut_over |= other.all_cut_over;
        self.diverged.merge(&other.diverged);
        self.recovered.merge(&other.recovered);
    }
}
