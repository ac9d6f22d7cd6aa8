//! Deletes a topic's oldest records in two steps: plan the deletion, then send exactly the planned offsets.

use std::collections::BTreeMap;

use futures::future::join_all;
use jiff::Timestamp;
use kafka_protocol::{
    ResponseError,
    messages::{
        DeleteRecordsRequest, TopicName,
        delete_records_request::{DeleteRecordsPartition, DeleteRecordsTopic},
    },
};
use serde::Serialize;

use crate::{Cluster, ConfigResource, Error, OffsetSpec, Offsets, Resource, Result, Topic};

/// Time that a leader waits for its followers and the bucket, in milliseconds.
const DELETE_RECORDS_TIMEOUT_MS: i32 = 15_000;

/// The first record to keep in each partition.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum DeleteBefore {
    /// The first record that is written after the plan.
    End,
    /// The record at this offset.
    Offset(i64),
    /// The first record with at least this timestamp, in milliseconds since the Unix epoch.
    Time(i64),
}

/// A planned deletion of records.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct RecordDeletion {
    /// The topic name.
    pub topic: String,
    /// The selected partitions that have a leader.
    pub partitions: Vec<PartitionDeletion>,
    /// The selected partitions without a leader, whose records stay.
    pub unavailable: Vec<i32>,
    /// Warnings to show before the user confirms.
    pub warnings: Vec<String>,
    topic_id: Option<String>,
}

/// The planned deletion in one partition.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize)]
#[non_exhaustive]
pub struct PartitionDeletion {
    /// The partition number.
    pub partition: i32,
    /// The log start offset.
    pub start: i64,
    /// The offset below which records are deleted.
    pub before: i64,
    /// The high watermark.
    pub end: i64,
}

impl PartitionDeletion {
    /// Returns the number of offsets to delete. Compaction and transactions leave some offsets without a record.
    #[must_use]
    pub fn records(&self) -> i64 {
        self.before.saturating_sub(self.start).max(0)
    }
}

impl RecordDeletion {
    /// Returns the sum of [`PartitionDeletion::records`].
    #[must_use]
    pub fn records(&self) -> i64 {
        self.partitions.iter().map(PartitionDeletion::records).fold(0, i64::saturating_add)
    }

    fn resource(&self, partition: i32) -> Resource {
        Resource::Partition(self.topic.clone(), partition)
    }
}

impl Cluster {
    /// Plans a deletion in `partitions`, or in all partitions if the list is empty.
    ///
    /// # Errors
    /// Fails if a partition does not exist, the offset is past its end, the time is in the future, or the topic is
    /// internal, compacted or mirrored.
    pub async fn plan_record_deletion(
        &self,
        topic: &str,
        partitions: &[i32],
        before: DeleteBefore,
    ) -> Result<RecordDeletion> {
        if matches!(before, DeleteBefore::Time(time) if time > Timestamp::now().as_millisecond()) {
            return Err(Error::Setting("the time is in the future, so nothing was deleted".to_owned()));
        }
        let found = self.topic(topic).await?.with_only(partitions)?;
        let mut plan = RecordDeletion {
            topic: topic.to_owned(),
            partitions: Vec::new(),
            unavailable: Vec::new(),
            warnings: self.check_deletable(&found).await?.into_iter().collect(),
            topic_id: found.id.clone(),
        };
        let topics = std::slice::from_ref(&found);
        let starts = self.offsets(topics, OffsetSpec::Earliest, false).await?;
        // A time lookup without a match falls back to the end offset, and can then cover records that have just
        // arrived. These earlier end offsets limit it.
        let ends = self.offsets(topics, OffsetSpec::Latest, false).await?;
        let targets: Offsets = match before {
            DeleteBefore::End => ends.clone(),
            DeleteBefore::Offset(offset) => ends.keys().map(|key| (key.clone(), offset)).collect(),
            DeleteBefore::Time(time) => self.offsets(topics, OffsetSpec::Time(time), false).await?,
        };
        for partition in found.partitions.iter().map(|it| it.partition) {
            let (key, name) = ((topic.to_owned(), partition), plan.resource(partition));
            let (Some(&start), Some(&end), Some(&target)) =
                (starts.get(&key), ends.get(&key), targets.get(&key))
            else {
                plan.unavailable.push(partition);
                plan.warnings.push(format!("{name} has no leader, so its records stay"));
                continue;
            };
            if target > end && matches!(before, DeleteBefore::Offset(_)) {
                return Err(Error::Setting(format!(
                    "offset {target} is out of range, because {name} ends at offset {end}; nothing was deleted"
                )));
            }
            plan.partitions.push(PartitionDeletion { partition, start, before: target.min(end), end });
        }
        Ok(plan)
    }

    /// Rejects internal, compacted and mirrored topics. Returns a warning if the user may not read the configs.
    async fn check_deletable(&self, topic: &Topic) -> Result<Option<String>> {
        let name = &topic.name;
        let refuse = |why: &str| Err(Error::Setting(format!("cannot delete records of topic {name}: {why}")));
        if topic.internal || name == "_schemas" {
            return refuse("it is an internal topic");
        }
        let (resources, keys) = ([ConfigResource::Topic(name.clone())], ["cleanup.policy"]);
        let configs = match self.settings(&resources, Some(&keys[..])).await {
            Err(error) if error.is(ResponseError::TopicAuthorizationFailed) => {
                return Ok(Some(format!(
                    "you may not read the configs of topic {name}; if it is mirrored, its source cluster loses the \
                     records too"
                )));
            }
            configs => configs?,
        };
        // The broker would proxy the deletion to the source cluster, which the user has not named.
        match self.mirrored_by(name).await {
            Ok(None) => {}
            Ok(Some(mirror)) => {
                return refuse(&format!(
                    "KafkaMirror {mirror} copies it. Delete the records in the source cluster, and the mirror follows"
                ));
            }
            Err(error) => return refuse(&format!("it may be mirrored, and the check failed: {error}")),
        }
        let mut policies = configs.values().flatten().filter_map(|it| it.value.as_deref());
        if policies.any(|policy| policy.contains("compact") && !policy.contains("delete")) {
            return refuse(&format!(
                "it is compacted, so old records can be the current values of their keys. To allow it, run `milena \
                 topics alter {name} --set cleanup.policy=compact,delete --set retention.ms=-1 --set \
                 retention.bytes=-1`, and restore these configs afterward"
            ));
        }
        Ok(None)
    }

    /// Deletes the planned records, and returns each partition's new log start offset or error.
    ///
    /// # Errors
    /// Fails without deleting anything if the topic cannot be found, or was re-created after the plan.
    pub async fn delete_records(&self, plan: &RecordDeletion) -> Result<Vec<(i32, Result<i64>)>> {
        let leaderless = |partition: i32| (partition, Err(Error::leaderless(plan.resource(partition))));
        let mut outcomes: BTreeMap<i32, Result<i64>> =
            plan.unavailable.iter().copied().map(leaderless).collect();
        outcomes.extend(plan.partitions.iter().map(|it| (it.partition, Ok(it.start))));
        // An offset equal to the log start is sent too, because followers may still have earlier records. Never
        // send -1, which means the high watermark.
        let mut left = plan.partitions.clone();
        left.retain(|it| it.before >= it.start.max(0));
        let (mut leaders, mut backoff) = (self.planned_leaders(plan).await?, self.backoff());
        loop {
            let mut by_leader: BTreeMap<i32, Vec<PartitionDeletion>> = BTreeMap::new();
            for deletion in &left {
                match leaders.get(&deletion.partition) {
                    Some(leader) => by_leader.entry(*leader).or_default().push(*deletion),
                    None => outcomes.extend([leaderless(deletion.partition)]),
                }
            }
            let mut requests = Vec::new();
            for (leader, deletions) in by_leader {
                requests.push(self.delete_at_leader(leader, plan, deletions));
            }
            outcomes.extend(join_all(requests).await.into_iter().flatten());
            let transient =
                |partition: i32| outcomes.get(&partition)?.clone().err().filter(Error::is_transient);
            left.retain(|it| transient(it.partition).is_some());
            let Some(error) = left.first().and_then(|it| transient(it.partition)) else { break };
            let Ok(()) = backoff.pause(error).await else { break };
            let Ok(current) = self.planned_leaders(plan).await else { break };
            leaders = current;
        }
        Ok(outcomes.into_iter().collect())
    }

    /// Returns the current leaders of the planned topic, by partition.
    async fn planned_leaders(&self, plan: &RecordDeletion) -> Result<BTreeMap<i32, i32>> {
        let topic = self.topic(&plan.topic).await?;
        if topic.id != plan.topic_id {
            return Err(Error::Setting(format!(
                "topic {} was re-created, so nothing was deleted",
                plan.topic
            )));
        }
        Ok(topic.partitions.iter().filter_map(|it| Some((it.partition, it.leader?))).collect())
    }

    async fn delete_at_leader(
        &self,
        leader: i32,
        plan: &RecordDeletion,
        deletions: Vec<PartitionDeletion>,
    ) -> Vec<(i32, Result<i64>)> {
        let entry = |it: &PartitionDeletion| {
            DeleteRecordsPartition::default().with_partition_index(it.partition).with_offset(it.before)
        };
        let topic = DeleteRecordsTopic::default()
            .with_name(TopicName(plan.topic.clone().into()))
            .with_partitions(deletions.iter().map(entry).collect());
        let request = DeleteRecordsRequest::default()
            .with_topics(vec![topic])
            .with_timeout_ms(DELETE_RECORDS_TIMEOUT_MS);
        let response = self.ask(leader, &request, i16::MAX).await;
        let outcome = |partition: i32| -> Result<i64> {
            let name = plan.resource(partition);
            let mut results =
                response.as_ref().map_err(Error::clone)?.topics.iter().flat_map(|it| &it.partitions);
            let result = results.find(|it| it.partition_index == partition);
            let result =
                result.ok_or_else(|| Error::Missing(Resource::Other(format!("response for {name}"))))?;
            Error::check(result.error_code, describe_error(result.error_code), || name)?;
            Ok(result.low_watermark)
        };
        deletions.iter().map(|it| (it.partition, outcome(it.partition))).collect()
    }
}

/// Explains an error code, because a DeleteRecords response has no messages.
fn describe_error(code: i16) -> Option<&'static str> {
    match ResponseError::try_from_code(code)? {
        ResponseError::PolicyViolation => Some("the topic is compacted or mirrored"),
        ResponseError::TopicAuthorizationFailed => {
            Some("not authorized: this needs the Delete permission on the topic")
        }
        ResponseError::RequestTimedOut => {
            Some("a replica or the bucket has not confirmed the deletion, which may still complete")
        }
        _ => None,
    }
}
