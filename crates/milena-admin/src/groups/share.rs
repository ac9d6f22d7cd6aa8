//! Share groups (KIP-932): their members, where they stand, what is in flight, and what they have given up.

use std::collections::{BTreeMap, BTreeSet, HashMap};

use futures::future::join_all;
use kafka_protocol::{ResponseError, protocol::StrBytes};
use milena_protocol::messages::{
    AlterShareGroupOffsetsRequest, DescribeShareGroupOffsetsRequest, ShareGroupDescribeRequest,
    alter_share_group_offsets_request::{
        AlterShareGroupOffsetsRequestPartition, AlterShareGroupOffsetsRequestTopic,
    },
    describe_share_group_offsets_request::DescribeShareGroupOffsetsRequestGroup,
    share_group_describe_response as described,
};
use serde::{Deserialize, Serialize};

use super::{Change, GroupDetails, Member, Owned, Progress};
use crate::{Cluster, Error, Place, Query, Record, Resource, Result, Topics};

/// What Kafka calls this kind of group.
pub(super) const SHARE: &str = "share";
/// The setting of a group by which each broker of Milena tells what it has in flight.
const IN_FLIGHT_SETTING: &str = "milena.share.partitions";
const DEAD_LETTER_TOPIC_SETTING: &str = "errors.deadletterqueue.topic.name";
/// So many of a dead-letter topic's newest records are looked through: other groups may write there, too.
const SEARCHED_DEAD_LETTERS: usize = 200;
/// So many of a group's own are shown.
const SHOWN_DEAD_LETTERS: usize = 10;

/// Neighbouring records of a share group that have been delivered, and that the group is not past yet.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct InFlight {
    /// The offset of the first.
    pub first: i64,
    /// The offset of the last.
    pub last: i64,
    /// `acquired`, `available` (to be delivered again), `acknowledged`, `archiving` or `archived` (given up).
    pub state: String,
    /// How often each has been delivered.
    pub deliveries: i16,
    /// The id of the member that holds them.
    pub member: Option<String>,
}

/// The newest records that a share group has given up.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
pub struct DeadLetters {
    /// The group's dead-letter topic.
    pub topic: String,
    /// The newest first.
    pub newest: Vec<DeadLetter>,
    /// Why the topic cannot be read.
    pub problem: Option<String>,
}

/// A record of a dead-letter topic (KIP-1191).
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
pub struct DeadLetter {
    /// The topic of the record that was given up.
    pub topic: String,
    /// Its partition.
    pub partition: i32,
    /// Its offset.
    pub offset: i64,
    /// How often it was delivered.
    pub deliveries: Option<i16>,
    /// Why it was given up.
    pub reason: Option<String>,
    /// When, in milliseconds since 1970.
    pub time: Option<i64>,
}

/// What one broker knows of a share partition.
#[derive(Deserialize)]
#[serde(rename_all = "camelCase")]
struct SharePartition {
    topic: String,
    partition: i32,
    /// Whether the leader tells: the share coordinator does not know what is acquired.
    live: bool,
    in_flight: Vec<InFlight>,
}

impl Cluster {
    /// Those of these groups that are share groups, with their start offsets and lag.
    pub(super) async fn share_groups(&self, coordinator: i32, names: &[String]) -> Result<Vec<GroupDetails>> {
        if names.is_empty() {
            return Ok(Vec::new());
        }
        let request = ShareGroupDescribeRequest {
            group_ids: names.iter().map(|name| text(name)).collect(),
            include_authorized_operations: false,
        };
        self.persist(async || {
            let (connection, mut groups) = (self.broker(coordinator).await?, Vec::new());
            if connection.version::<ShareGroupDescribeRequest>(i16::MAX).is_err() {
                return Ok(groups);
            }
            for group in connection.ask(&request, i16::MAX).await?.groups {
                groups.extend(share_group(group, coordinator)?);
            }
            if groups.is_empty() {
                return Ok(groups);
            }
            let mut progress = self.start_offsets(coordinator, &groups).await?;
            for group in &mut groups {
                group.progress = progress.remove(&group.name).unwrap_or_default();
            }
            Ok(groups)
        })
        .await
    }

    /// The share group of that name, if it is one.
    pub(super) async fn find_share_group(&self, name: &str) -> Result<Option<GroupDetails>> {
        let Some((coordinator, names)) = self.coordinators(&[name.to_owned()]).await?.pop_first() else {
            return Ok(None);
        };
        match self.share_groups(coordinator, &names).await {
            Ok(mut groups) => Ok(groups.pop()),
            // A user that may not describe a group may still commit its offsets.
            Err(error) if error.kafka().is_some_and(|it| it.is(ResponseError::GroupAuthorizationFailed)) => {
                Ok(None)
            }
            Err(error) => Err(error),
        }
    }

    async fn start_offsets(
        &self,
        coordinator: i32,
        groups: &[GroupDetails],
    ) -> Result<HashMap<String, Vec<Progress>>> {
        let all = |group: &GroupDetails| DescribeShareGroupOffsetsRequestGroup {
            group_id: text(&group.name),
            topics: None,
        };
        let request = DescribeShareGroupOffsetsRequest { groups: groups.iter().map(all).collect() };
        let mut found: HashMap<String, Vec<Progress>> = HashMap::new();
        for group in self.ask(coordinator, &request, i16::MAX).await?.groups {
            let name = group.group_id.to_string();
            Error::check(group.error_code, group.error_message.as_deref(), || format!("group {name}"))?;
            let progress = found.entry(name).or_default();
            for topic in group.topics {
                progress.extend(topic.partitions.iter().map(|partition| Progress {
                    committed: Some(partition.start_offset).filter(|offset| *offset >= 0),
                    lag: Some(partition.lag).filter(|lag| *lag >= 0),
                    ..Progress::without_offset(&topic.topic_name, partition.partition_index)
                }));
            }
        }
        let names: BTreeSet<&str> =
            found.values().flatten().map(|progress| progress.topic.as_str()).collect();
        let topics = self.topics_that_exist(&names.into_iter().collect::<Vec<_>>()).await?;
        let ends = self.offsets(&topics, Place::Latest, false).await?;
        for progress in found.values_mut().flatten() {
            progress.end = ends.get(&(progress.topic.clone(), progress.partition)).copied();
            // Before Kafka 4.2 no lag is told.
            let ahead = progress.end.zip(progress.committed).map(|(end, start)| (end - start).max(0));
            progress.lag = progress.lag.or(ahead);
        }
        Ok(found)
    }

    /// Adds what share groups among these have in flight, as far as brokers tell, and what they have given up.
    pub(super) async fn add_deliveries(&self, groups: &mut [GroupDetails]) -> Result<()> {
        let shares = groups.iter().filter(|group| group.kind == SHARE);
        let resources: Vec<Resource> = shares.map(|group| Resource::Group(group.name.clone())).collect();
        if resources.is_empty() {
            return Ok(());
        }
        let mut asking = Vec::new();
        for broker in self.metadata(&Topics::None).await?.brokers {
            let broker = broker.node_id.0;
            asking.push(self.json_lists::<SharePartition>(broker, resources.clone(), IN_FLIGHT_SETTING));
        }
        let mut in_flight = HashMap::new();
        for (group, partitions) in join_all(asking).await.into_iter().flatten().flatten() {
            for SharePartition { topic, partition, live, in_flight: records } in partitions {
                let key = (group.clone(), topic, partition);
                if live || !in_flight.contains_key(&key) {
                    in_flight.insert(key, records);
                }
            }
        }
        // Settings take a right of their own.
        let mut settings =
            self.settings(&resources, Some(&[DEAD_LETTER_TOPIC_SETTING])).await.unwrap_or_default();
        for group in groups {
            let Some(resource) = resources.iter().find(|it| **it == Resource::Group(group.name.clone()))
            else {
                continue;
            };
            for progress in &mut group.progress {
                let key = (group.name.clone(), progress.topic.clone(), progress.partition);
                progress.in_flight = in_flight.remove(&key).unwrap_or_default();
            }
            let setting = settings.remove(resource).and_then(|mut settings| settings.pop());
            if let Some(topic) = setting.and_then(|setting| setting.value).filter(|topic| !topic.is_empty()) {
                group.dead_letters = Some(self.dead_letters(&group.name, topic).await);
            }
        }
        Ok(())
    }

    async fn dead_letters(&self, group: &str, topic: String) -> DeadLetters {
        let (records, problem) = match self.read(&Query::newest(&topic, SEARCHED_DEAD_LETTERS)).await {
            Ok(records) => (records, None),
            Err(error) => (Vec::new(), Some(error.to_string())),
        };
        let own = records.iter().rev().filter_map(|record| dead_letter(group, record));
        DeadLetters { topic, newest: own.take(SHOWN_DEAD_LETTERS).collect(), problem }
    }

    /// Has a share group without members begin anew at these offsets. It is made if there is no group of that name.
    ///
    /// # Errors
    /// The group has members or is of another kind, or its coordinator does not answer.
    pub async fn reset_share_group(&self, group: &str, changes: &[Change]) -> Result<()> {
        let mut topics: BTreeMap<&str, Vec<_>> = BTreeMap::new();
        for change in changes {
            let partition = AlterShareGroupOffsetsRequestPartition {
                partition_index: change.partition,
                start_offset: change.to,
            };
            topics.entry(&change.topic).or_default().push(partition);
        }
        let topics = topics.into_iter().map(|(name, partitions)| AlterShareGroupOffsetsRequestTopic {
            topic_name: text(name),
            partitions,
        });
        let request = AlterShareGroupOffsetsRequest { group_id: text(group), topics: topics.collect() };
        let names = [group.to_owned()];
        self.persist(async || {
            for coordinator in self.coordinators(&names).await?.into_keys() {
                let answer = self.ask(coordinator, &request, i16::MAX).await?;
                // For a group with members there are words here that say what to do.
                let is_not_empty = answer.error_code == ResponseError::NonEmptyGroup.code();
                let message = answer.error_message.as_deref().filter(|_| !is_not_empty);
                Error::check(answer.error_code, message, || format!("group {group}"))?;
                for topic in &answer.responses {
                    for it in &topic.partitions {
                        let what =
                            || format!("partition {} of topic {}", it.partition_index, topic.topic_name);
                        Error::check(it.error_code, it.error_message.as_deref(), what)?;
                    }
                }
            }
            Ok(())
        })
        .await
    }
}

fn text(text: &str) -> StrBytes {
    StrBytes::from_string(text.to_owned())
}

/// None where there is no such share group.
fn share_group(group: described::DescribedGroup, coordinator: i32) -> Result<Option<GroupDetails>> {
    let name = group.group_id.to_string();
    let other =
        [ResponseError::GroupIdNotFound, ResponseError::UnsupportedVersion, ResponseError::InvalidGroupId];
    if other.iter().any(|error| error.code() == group.error_code) {
        return Ok(None);
    }
    Error::check(group.error_code, group.error_message.as_deref(), || format!("group {name}"))?;
    let owned = |topic: described::TopicPartitions| Owned {
        topic: topic.topic_name.to_string(),
        partitions: topic.partitions,
    };
    let member = |member: described::Member| Member {
        id: member.member_id.to_string(),
        instance: None,
        client: member.client_id.to_string(),
        host: member.client_host.trim_start_matches('/').to_owned(),
        partitions: member.assignment.topic_partitions.into_iter().map(owned).collect(),
    };
    Ok(Some(GroupDetails {
        name,
        state: group.group_state.to_string(),
        kind: SHARE.to_owned(),
        assignor: group.assignor_name.to_string(),
        coordinator,
        members: group.members.into_iter().map(member).collect(),
        progress: Vec::new(),
        dead_letters: None,
        streams: None,
    }))
}

/// None for a record of another group, or one that no broker wrote.
fn dead_letter(group: &str, record: &Record) -> Option<DeadLetter> {
    let header = |name: &str| {
        let header =
            record.headers.iter().rfind(|header| header.key.strip_prefix("__dlq.errors.") == Some(name))?;
        str::from_utf8(header.value.as_ref()?).ok()
    };
    header("group").filter(|name| *name == group)?;
    Some(DeadLetter {
        topic: header("topic")?.to_owned(),
        partition: header("partition")?.parse().ok()?,
        offset: header("offset")?.parse().ok()?,
        deliveries: header("delivery.count").and_then(|count| count.parse().ok()),
        reason: header("message").map(str::to_owned),
        time: record.timestamp,
    })
}
