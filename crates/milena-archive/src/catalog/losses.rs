//! Finds the records that a restore point has and the next one lacks (safety rule 23).
//!
//! End offsets alone do not show every loss, because producers may have filled the offsets again. The leaders
//! therefore report where the leader epoch of the previous restore point ends in their logs.

use std::{collections::BTreeSet, ops::Range};

use milena_cluster_protocol::restore_points::LedPartition;
use serde::{Deserialize, Serialize};
use uuid::Uuid;

use super::RestorePoint;
use crate::layout::PartitionFolder;

/// Maximum number of partitions whose lost records a restore point lists.
pub(super) const MAX_LISTED: usize = 100;

/// Records that a partition has lost, and that a restore point still has.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct LostRecords {
    /// The topic's name.
    pub topic: String,
    /// The partition index.
    pub partition: i32,
    /// The offsets of the records in the restore point.
    pub offsets: Range<i64>,
    /// The time of the restore point, in milliseconds since the Unix epoch.
    pub restore_point_ms: i64,
}

impl LostRecords {
    /// Describes lost group offsets. Restore points list them by group, so they have no partition or offset range.
    pub(super) fn of_group_offsets(restore_point_ms: i64) -> LostRecords {
        LostRecords { topic: "__consumer_offsets".to_owned(), partition: -1, offsets: 0..0, restore_point_ms }
    }

    /// Returns whether consumer groups have lost committed offsets. `partition` and `offsets` are then unused.
    pub fn is_group_offsets(&self) -> bool {
        self.partition < 0
    }
}

impl RestorePoint {
    /// Returns the partitions that have had an election since this restore point, with their earlier epochs.
    pub(super) fn ended_epochs(&self, marked: &[LedPartition]) -> Vec<(Uuid, i32, i32)> {
        let ended = |&LedPartition { topic_id, partition, leader_epoch, .. }: &LedPartition| {
            let earlier = self.records.leader_epoch_of(PartitionFolder { topic_id, partition })?;
            (earlier < leader_epoch).then_some((topic_id, partition, earlier))
        };
        marked.iter().filter_map(ended).collect()
    }

    /// Returns whether a coordinator has had an unclean election since the `previous` restore point, and offsets
    /// that were committed then are missing or lower now.
    pub(super) fn has_lost_offsets_since(&self, previous: &RestorePoint) -> bool {
        let topics: BTreeSet<Uuid> = self.catalog.topics.values().map(|topic| topic.id).collect();
        let offset = |group: &str, topic: &str, partition: &i32| {
            Some(self.catalog.groups.get(group)?.get(topic)?.get(partition)?.offset)
        };
        self.records.epoch_ends.keys().any(|(topic_id, _)| !topics.contains(topic_id))
            && previous.catalog.groups.iter().any(|(group, topics)| {
                topics.iter().any(|(topic, partitions)| {
                    partitions
                        .iter()
                        .any(|(partition, earlier)| offset(group, topic, partition) < Some(earlier.offset))
                })
            })
    }

    /// Returns the records of the `previous` restore point that this new restore point lacks.
    pub(super) fn lost_since(&self, previous: &RestorePoint) -> Vec<LostRecords> {
        let mut lost = Vec::new();
        for (name, topic) in &self.catalog.topics {
            // A mirror or `remote.log.copy.disable` can lower an end offset without a loss.
            let is_comparable = !topic.inconsistent || self.records.damaged.contains(name);
            let before = previous.catalog.topics.get(name).filter(|one| is_comparable && one.id == topic.id);
            let Some(before) = before else { continue };
            for (partition, (end, earlier_end)) in (0..).zip(topic.ends.iter().zip(&before.ends)) {
                let epoch_end = self.records.epoch_ends.get(&(topic.id, partition)).unwrap_or(end);
                let (offsets, restore_point_ms) = (*end.min(epoch_end)..*earlier_end, previous.time_ms);
                if !offsets.is_empty() {
                    lost.push(LostRecords { topic: name.clone(), partition, offsets, restore_point_ms });
                }
            }
        }
        lost
    }
}
