//! Resets group offsets in two steps: plan the changes, then commit them.

use std::collections::BTreeMap;

use bytes::Bytes;
use kafka_protocol::{
    messages::{
        OffsetCommitRequest,
        offset_commit_request::{OffsetCommitRequestPartition, OffsetCommitRequestTopic},
    },
    protocol::StrBytes,
};
use milena_protocol::tags::RESET_TAG;
use serde::Serialize;

use crate::{Cluster, Error, OffsetSpec, Offsets, Resource, Result, Topic};

/// The target of an offset reset.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Destination {
    /// The earliest offset, the latest offset, or the offset for a timestamp.
    Place(OffsetSpec),
    /// An absolute offset.
    Offset(i64),
    /// A shift from the committed offset. A negative shift moves back.
    Shift(i64),
}

/// The planned offset change for one partition.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
#[serde(rename_all = "camelCase")]
pub struct Change {
    /// The topic name.
    pub topic: String,
    /// The partition number.
    pub partition: i32,
    /// The current committed offset, if any.
    pub from: Option<i64>,
    /// The new offset, clamped to the partition's offset range.
    pub to: i64,
}

impl Cluster {
    /// Plans an offset reset. If `topics` is empty, covers the partitions with committed offsets. The result
    /// includes partitions that are already at the target.
    ///
    /// # Errors
    /// Fails if a topic does not exist, or a broker does not respond.
    pub async fn plan_reset(
        &self,
        group: &str,
        topics: &[&str],
        destination: Destination,
    ) -> Result<Vec<Change>> {
        let committed = self.group_offsets(group).await?;
        let topics: Vec<Topic> = match topics {
            [] => {
                let mut names: Vec<&str> = committed.keys().map(|(topic, _)| topic.as_str()).collect();
                names.sort_unstable();
                names.dedup();
                let mut topics = self.topics_that_exist(&names).await?;
                for topic in &mut topics {
                    let is_read = |partition: i32| committed.contains_key(&(topic.name.clone(), partition));
                    topic.partitions.retain(|partition| is_read(partition.partition));
                }
                topics
            }
            names => self.topics_named(names).await?,
        };
        let earliest = self.offsets(&topics, OffsetSpec::Earliest, false).await?;
        let latest = self.offsets(&topics, OffsetSpec::Latest, false).await?;
        let at_time = match destination {
            Destination::Place(place @ OffsetSpec::Time(_)) => self.offsets(&topics, place, false).await?,
            _ => Offsets::new(),
        };
        let mut changes = Vec::new();
        for (place, first) in earliest {
            let Some(end) = latest.get(&place).copied() else { continue };
            let from = committed.get(&place).copied().flatten();
            let to = match destination {
                Destination::Place(OffsetSpec::Earliest) => first,
                Destination::Place(OffsetSpec::Latest) => end,
                Destination::Place(OffsetSpec::Time(_)) => at_time.get(&place).copied().unwrap_or(end),
                Destination::Offset(offset) => offset,
                Destination::Shift(offsets) => match from {
                    Some(from) => from.saturating_add(offsets),
                    None => continue,
                },
            };
            let (topic, partition) = place;
            changes.push(Change { topic, partition, from, to: to.clamp(first, end.max(first)) });
        }
        Ok(changes)
    }

    /// Plans a reset to a separate offset in each partition. The result has one change per offset, in order.
    ///
    /// # Errors
    /// Fails if a partition does not exist or is offline, or a broker does not respond.
    pub async fn plan_reset_to_offsets(&self, group: &str, offsets: &Offsets) -> Result<Vec<Change>> {
        let mut partitions: BTreeMap<&str, Vec<i32>> = BTreeMap::new();
        for (topic, partition) in offsets.keys() {
            partitions.entry(topic).or_default().push(*partition);
        }
        let mut topics = Vec::new();
        for (name, partitions) in partitions {
            topics.push(self.topic(name).await?.with_only(&partitions)?);
        }
        let committed = self.group_offsets(group).await?;
        let earliest = self.offsets(&topics, OffsetSpec::Earliest, false).await?;
        let latest = self.offsets(&topics, OffsetSpec::Latest, false).await?;
        let mut changes = Vec::new();
        for (key, &offset) in offsets {
            let (topic, partition) = key.clone();
            let (Some(&first), Some(&end)) = (earliest.get(key), latest.get(key)) else {
                return Err(Error::leaderless(Resource::Partition(topic.to_string(), partition)));
            };
            let from = committed.get(key).copied().flatten();
            changes.push(Change { topic, partition, from, to: offset.min(end).max(first) });
        }
        Ok(changes)
    }

    /// Returns a group's committed offsets. Only a share group can have a partition without an offset.
    ///
    /// # Errors
    /// Fails if the user may not describe the group, or its coordinator does not respond.
    pub async fn group_offsets(&self, group: &str) -> Result<BTreeMap<(String, i32), Option<i64>>> {
        if let Some(share) = self.find_share_group(group).await? {
            return Ok(share
                .progress
                .into_iter()
                .map(|it| ((it.topic, it.partition), it.committed))
                .collect());
        }
        let mut committed = BTreeMap::new();
        for (coordinator, names) in self.coordinators(&[group.to_owned()]).await? {
            let offsets = self.committed(coordinator, names).await?.into_values().flatten();
            committed.extend(offsets.map(|(topic, partition, offset)| ((topic, partition), Some(offset))));
        }
        Ok(committed)
    }

    /// Commits new offsets for a group that has no members.
    ///
    /// # Errors
    /// Fails if the group has active members, or its coordinator does not respond.
    pub async fn reset(&self, group: &str, changes: &[Change]) -> Result<()> {
        if self.find_share_group(group).await?.is_some() {
            return self.reset_share_group(group, changes).await;
        }
        self.commit_offsets(group, &commit_request(group, changes)).await
    }

    pub(super) async fn commit_offsets(&self, group: &str, request: &OffsetCommitRequest) -> Result<()> {
        let names = [group.to_owned()];
        self.retry(async || {
            for coordinator in self.coordinators(&names).await?.into_keys() {
                for topic in self.ask(coordinator, request, 9).await?.topics {
                    for partition in &topic.partitions {
                        Error::check(partition.error_code, None, || Resource::Group(group.to_string()))?;
                    }
                }
            }
            Ok(())
        })
        .await
    }
}

pub(super) fn commit_request(group: &str, changes: &[Change]) -> OffsetCommitRequest {
    let mut topics: BTreeMap<&str, Vec<OffsetCommitRequestPartition>> = BTreeMap::new();
    for change in changes {
        let partition = OffsetCommitRequestPartition::default()
            .with_partition_index(change.partition)
            .with_committed_offset(change.to)
            .with_committed_metadata(Some(StrBytes::default()));
        topics.entry(&change.topic).or_default().push(partition);
    }
    let topics = topics.into_iter().map(|(name, partitions)| {
        let name = StrBytes::from_string(name.to_owned());
        OffsetCommitRequestTopic::default().with_name(name.into()).with_partitions(partitions)
    });
    // Commit without a member id or generation, as Kafka's tools do.
    OffsetCommitRequest::default()
        .with_group_id(StrBytes::from_string(group.to_owned()).into())
        .with_generation_id_or_member_epoch(-1)
        .with_topics(topics.collect())
        .with_unknown_tagged_field(RESET_TAG, Bytes::new())
}
