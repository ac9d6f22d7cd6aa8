//! How far groups are: what they have committed, and where partitions end.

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

use super::{InFlight, Waiting};
use crate::{Cluster, Error, Place, Result, Topic};

/// How far a group is in a partition.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
#[serde(rename_all = "camelCase")]
pub struct Progress {
    /// The topic.
    pub topic: String,
    /// The partition.
    pub partition: i32,
    /// The offset at which the group goes on; none where it has committed nothing.
    pub committed: Option<i64>,
    /// Where the partition ends; none where it is gone or has no leader.
    pub end: Option<i64>,
    /// How many offsets are between both.
    pub lag: Option<i64>,
    /// Where nothing is committed: how many offsets there are. From where a group begins its clients decide.
    pub unread: Option<i64>,
    /// The client that reads it now.
    pub client: Option<String>,
    /// The record at which the group stands, once a [`crate::GroupWatch`] has looked; none where it has read all.
    pub waiting: Option<Waiting>,
    /// What a share group has delivered from its start offset on, which stands in the place of the committed one.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub in_flight: Vec<InFlight>,
}

impl Progress {
    /// The lag of all of them; none where it is not known of any, as before a group's first commit.
    #[must_use]
    pub fn sum(all: &[Progress]) -> Option<i64> {
        all.iter().filter_map(|progress| progress.lag).reduce(|sum, lag| sum + lag)
    }

    /// Of a partition where nothing is committed.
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

/// In how many partitions a group has begun, of those of its topics that hold records.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize)]
#[serde(rename_all = "camelCase")]
pub struct Begun {
    /// Partitions with a committed offset: only these have a lag.
    pub begun_partitions: usize,
    /// All of them.
    pub partitions: usize,
    /// How many offsets the others have.
    pub unread: i64,
}

impl Begun {
    /// Of what is known of a group.
    #[must_use]
    pub fn of(all: &[Progress]) -> Begun {
        let begun = all.iter().filter(|progress| progress.committed.is_some()).count();
        let others = all.iter().filter_map(|progress| progress.unread.filter(|unread| *unread > 0));
        Begun { begun_partitions: begun, partitions: begun + others.clone().count(), unread: others.sum() }
    }

    /// Whether there are records in partitions where it has not begun.
    #[must_use]
    pub fn is_partly(&self) -> bool {
        self.begun_partitions < self.partitions
    }
}

impl fmt::Display for Begun {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{} of {} partitions begun", self.begun_partitions, self.partitions)
    }
}

/// Committed offsets by topic and partition.
type Committed = Vec<(String, i32, i64)>;

/// Adds the partitions of a group's topics where it has committed nothing.
fn add_others(progress: &mut Vec<Progress>, topics: &[Topic]) {
    let known: HashSet<(String, i32)> = progress.iter().map(|it| (it.topic.clone(), it.partition)).collect();
    let names: HashSet<&str> = known.iter().map(|(topic, _)| topic.as_str()).collect();
    for topic in topics.iter().filter(|topic| names.contains(topic.name.as_str())) {
        let numbers = topic.partitions.iter().map(|partition| partition.partition);
        let others = numbers.filter(|number| !known.contains(&(topic.name.clone(), *number)));
        progress.extend(others.map(|partition| Progress::without_offset(&topic.name, partition)));
    }
}

impl Cluster {
    /// How far each group is, by name. However many they are, each coordinator and each leader is asked once.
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
        let ends = self.offsets(&topics, Place::Latest, false).await?;
        let progress = |(topic, partition, committed): (String, i32, i64)| {
            let end = ends.get(&(topic.clone(), partition)).copied();
            let lag = end.map(|end| (end - committed).max(0));
            Progress { committed: Some(committed), end, lag, ..Progress::without_offset(&topic, partition) }
        };
        let group = |(name, offsets): (String, Committed)| {
            let mut all: Vec<Progress> = offsets.into_iter().map(progress).collect();
            add_others(&mut all, &topics);
            (name, all)
        };
        let mut groups: BTreeMap<_, _> = groups.into_iter().map(group).collect();
        self.find_unread(groups.values_mut().flatten().collect(), &topics).await?;
        Ok(groups)
    }

    /// Finds out of partitions where nothing is committed what they hold.
    pub(super) async fn find_unread(&self, mut progress: Vec<&mut Progress>, topics: &[Topic]) -> Result<()> {
        progress.retain(|progress| progress.committed.is_none() && progress.unread.is_none());
        let mut places: Vec<_> = progress.iter().map(|it| (it.topic.clone(), it.partition)).collect();
        places.sort_unstable();
        places.dedup();
        let at = async |place| {
            let wanted = places.iter().map(|(topic, partition)| (topic.clone(), *partition, place));
            self.offsets_at(topics, wanted.collect(), false).await
        };
        let (firsts, ends) = (at(Place::Earliest).await?, at(Place::Latest).await?);
        for progress in progress {
            let place = (progress.topic.clone(), progress.partition);
            progress.end = ends.get(&place).copied();
            progress.unread = progress.end.zip(firsts.get(&place)).map(|(end, first)| (end - first).max(0));
        }
        Ok(())
    }

    /// What groups of one coordinator have committed.
    pub(super) async fn committed(
        &self,
        coordinator: i32,
        names: Vec<String>,
    ) -> Result<BTreeMap<String, Committed>> {
        let id = |name: &String| StrBytes::from_string(name.clone()).into();
        self.persist(async || {
            let connection = self.broker(coordinator).await?;
            let mut groups = BTreeMap::new();
            if connection.version::<OffsetFetchRequest>(i16::MAX)? >= 8 {
                let wanted = |name| OffsetFetchRequestGroup::default().with_group_id(id(name)).with_topics(None);
                let request = OffsetFetchRequest::default().with_groups(names.iter().map(wanted).collect());
                for group in connection.ask(&request, i16::MAX).await?.groups {
                    let name = group.group_id.to_string();
                    Error::check(group.error_code, None, || format!("group {name}"))?;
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
                Error::check(response.error_code, None, || format!("group {name}"))?;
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
