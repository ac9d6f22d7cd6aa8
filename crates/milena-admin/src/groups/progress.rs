//! Computes group lag from committed offsets and log end offsets.

use std::{
    collections::{BTreeMap, BTreeSet, HashSet},
    fmt,
};

use futures::future::join_all;
use kafka_protocol::{
    messages::{OffsetFetchRequest, offset_fetch_request::OffsetFetchRequestGroup},
    protocol::StrBytes,
};
use serde::Serialize;

use super::{InFlight, PendingRecord};
use crate::{Cluster, Error, OffsetSpec, Resource, Result, Topic};

/// A group's position and lag in one partition.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
#[serde(rename_all = "camelCase")]
pub struct Progress {
    /// The topic name.
    pub topic: String,
    /// The partition number.
    pub partition: i32,
    /// The committed offset, if there is one.
    pub committed: Option<i64>,
    /// The log end offset, or `None` if the partition was deleted or has no leader.
    pub end: Option<i64>,
    /// The end offset minus the committed offset.
    pub lag: Option<i64>,
    /// The number of offsets in the log, set only if the group has no committed offset. This is not lag,
    /// because the consumer's `auto.offset.reset` decides where it starts.
    pub unread: Option<i64>,
    /// The `client.id` of the assigned member.
    pub client: Option<String>,
    /// The next record that the group has to consume, or `None` if the group has caught up.
    /// [`crate::GroupWatch`] fills in this field.
    pub waiting: Option<PendingRecord>,
    /// For a share group, the ranges of records that were delivered to its members, at or after the group's
    /// start offset. The start offset itself is in the field `committed`.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub in_flight: Vec<InFlight>,
}

impl Progress {
    /// Returns the total lag, or `None` if no partition has a known lag, such as before the first commit.
    #[must_use]
    pub(crate) fn sum(all: &[Progress]) -> Option<i64> {
        all.iter().filter_map(|progress| progress.lag).reduce(|sum, lag| sum + lag)
    }

    /// Creates the `Progress` of a partition without a committed offset.
    pub(super) fn without_offset(topic: &str, partition: i32) -> Progress {
        let topic = topic.to_owned();
        Progress {
            topic,
            partition,
            committed: None,
            end: None,
            lag: None,
            unread: None,
            client: None,
            waiting: None,
            in_flight: Vec::new(),
        }
    }
}

/// How many of the partitions in a group's topics have a committed offset.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize)]
#[serde(rename_all = "camelCase")]
pub struct CommitCoverage {
    /// The number of partitions with a committed offset. Lag is known only for these partitions.
    pub begun_partitions: usize,
    /// The number of partitions that have a committed offset or hold records.
    pub partitions: usize,
    /// The sum of the log lengths, in offsets, of the partitions in which the group has no committed offset.
    pub unread: i64,
}

impl CommitCoverage {
    /// Counts one group's partitions with and without a committed offset.
    #[must_use]
    pub(crate) fn of(all: &[Progress]) -> CommitCoverage {
        let begun = all.iter().filter(|progress| progress.committed.is_some()).count();
        let others = all.iter().filter_map(|progress| progress.unread.filter(|unread| *unread > 0));
        CommitCoverage {
            begun_partitions: begun,
            partitions: begun + others.clone().count(),
            unread: others.sum(),
        }
    }

    /// Returns true if the group has no committed offset in at least one partition that holds records.
    #[must_use]
    pub fn is_partly(&self) -> bool {
        self.begun_partitions < self.partitions
    }
}

impl fmt::Display for CommitCoverage {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let missing = self.partitions.saturating_sub(self.begun_partitions);
        let verb = if missing == 1 { "has" } else { "have" };
        write!(f, "{missing} of {} partitions {verb} no committed offset", self.partitions)
    }
}

/// Committed offsets as topic, partition and offset.
type Committed = Vec<(String, i32, i64)>;

/// Adds the partitions of the group's topics that have no committed offset.
fn add_uncommitted_partitions(progress: &mut Vec<Progress>, topics: &[Topic]) {
    let known: HashSet<(String, i32)> = progress.iter().map(|it| (it.topic.clone(), it.partition)).collect();
    let names: HashSet<&str> = known.iter().map(|(topic, _)| topic.as_str()).collect();
    for topic in topics.iter().filter(|topic| names.contains(topic.name.as_str())) {
        let numbers = topic.partitions.iter().map(|partition| partition.partition);
        let others = numbers.filter(|number| !known.contains(&(topic.name.clone(), *number)));
        progress.extend(others.map(|partition| Progress::without_offset(&topic.name, partition)));
    }
}

impl Cluster {
    /// Returns each group's offsets and lag, keyed by group id. Requests are batched per coordinator and per
    /// leader.
    pub(super) async fn progress(
        &self,
        coordinators: &BTreeMap<i32, Vec<String>>,
    ) -> Result<BTreeMap<String, Vec<Progress>>> {
        let committed =
            |(coordinator, names): (&i32, &Vec<String>)| self.committed(*coordinator, names.clone());
        let mut groups: BTreeMap<String, Committed> = BTreeMap::new();
        for found in join_all(coordinators.iter().map(committed)).await {
            groups.extend(found?);
        }
        let names: BTreeSet<&str> = groups.values().flatten().map(|(topic, _, _)| topic.as_str()).collect();
        let topics = self.topics_that_exist(&names.into_iter().collect::<Vec<_>>()).await?;
        let ends = self.offsets(&topics, OffsetSpec::Latest, false).await?;
        let progress = |(topic, partition, committed): (String, i32, i64)| {
            let end = ends.get(&(topic.clone(), partition)).copied();
            let lag = end.map(|end| (end - committed).max(0));
            Progress { committed: Some(committed), end, lag, ..Progress::without_offset(&topic, partition) }
        };
        let group = |(name, offsets): (String, Committed)| {
            let mut all: Vec<Progress> = offsets.into_iter().map(progress).collect();
            add_uncommitted_partitions(&mut all, &topics);
            (name, all)
        };
        let mut groups: BTreeMap<_, _> = groups.into_iter().map(group).collect();
        self.find_unread(groups.values_mut().flatten().collect(), &topics).await?;
        Ok(groups)
    }

    /// Fills in `end` and `unread` for partitions without a committed offset.
    pub(super) async fn find_unread(&self, mut progress: Vec<&mut Progress>, topics: &[Topic]) -> Result<()> {
        progress.retain(|progress| progress.committed.is_none() && progress.unread.is_none());
        let mut places: Vec<_> = progress.iter().map(|it| (it.topic.clone(), it.partition)).collect();
        places.sort_unstable();
        places.dedup();
        let at = async |place| {
            let wanted = places.iter().map(|(topic, partition)| (topic.clone(), *partition, place));
            self.offsets_at(topics, wanted.collect(), false).await
        };
        let (firsts, ends) = (at(OffsetSpec::Earliest).await?, at(OffsetSpec::Latest).await?);
        for progress in progress {
            let place = (progress.topic.clone(), progress.partition);
            progress.end = ends.get(&place).copied();
            progress.unread = progress.end.zip(firsts.get(&place)).map(|(end, first)| (end - first).max(0));
        }
        Ok(())
    }

    /// Fetches the committed offsets of groups that share a coordinator.
    pub(super) async fn committed(
        &self,
        coordinator: i32,
        names: Vec<String>,
    ) -> Result<BTreeMap<String, Committed>> {
        let id = |name: &String| StrBytes::from_string(name.clone()).into();
        self.retry(async || {
            let connection = self.broker(coordinator).await?;
            let mut groups = BTreeMap::new();
            if connection.version::<OffsetFetchRequest>(i16::MAX)? >= 8 {
                let wanted = |name| OffsetFetchRequestGroup::default().with_group_id(id(name)).with_topics(None);
                let request = OffsetFetchRequest::default().with_groups(names.iter().map(wanted).collect());
                for group in connection.ask(&request, i16::MAX).await?.groups {
                    let name = group.group_id.to_string();
                    Error::check(group.error_code, None, || Resource::Group(name.to_string()))?;
                    let offsets = group.topics.into_iter().flat_map(|topic| {
                        let name = topic.name.to_string();
                        let offset = |it: &kafka_protocol::messages::offset_fetch_response::OffsetFetchResponsePartitions| {
                            (name.clone(), it.partition_index, it.committed_offset)
                        };
                        topic.partitions.iter().map(offset).collect::<Vec<_>>()
                    });
                    groups.insert(name, offsets.filter(|(_, _, offset)| *offset >= 0).collect());
                }
                return Ok(groups);
            }
            for name in &names {
                let request = OffsetFetchRequest::default().with_group_id(id(name)).with_topics(None);
                let response = connection.ask(&request, i16::MAX).await?;
                Error::check(response.error_code, None, || Resource::Group(name.to_string()))?;
                let mut offsets = Vec::new();
                for topic in response.topics {
                    for it in topic.partitions.iter().filter(|it| it.committed_offset >= 0) {
                        offsets.push((topic.name.to_string(), it.partition_index, it.committed_offset));
                    }
                }
                groups.insert(name.clone(), offsets);
            }
            Ok(groups)
        })
        .await
    }
}
