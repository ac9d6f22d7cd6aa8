//! Starts, lists and cancels partition reassignments.

use std::collections::BTreeMap;

use kafka_protocol::{
    messages::{
        AlterPartitionReassignmentsRequest, BrokerId, ListPartitionReassignmentsRequest,
        alter_partition_reassignments_request::{ReassignablePartition, ReassignableTopic},
    },
    protocol::StrBytes,
};
use serde::Serialize;

use crate::{Cluster, Error, Resource, Result};

/// Timeout of the ListPartitionReassignments request, in milliseconds.
const TIMEOUT_MS: i32 = 10_000;

/// An ongoing partition reassignment.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
#[serde(rename_all = "camelCase")]
pub struct Reassignment {
    /// The topic name.
    pub topic: String,
    /// The partition number.
    pub partition: i32,
    /// All current and target replicas.
    pub replicas: Vec<i32>,
    /// The replicas that are being added.
    pub adding: Vec<i32>,
    /// The replicas that are being removed.
    pub removing: Vec<i32>,
}

/// The desired replicas of a partition.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
pub struct Assignment {
    /// The topic name.
    pub topic: String,
    /// The partition number.
    pub partition: i32,
    /// The broker ids, starting with the preferred leader. `None` cancels the partition's reassignment.
    pub replicas: Option<Vec<i32>>,
}

impl Cluster {
    /// Starts or cancels reassignments, and returns the outcome for each `TOPIC-PARTITION`.
    ///
    /// # Errors
    /// Fails if the whole request is rejected.
    pub async fn reassign(&self, assignments: &[Assignment]) -> Result<Vec<(String, Result<()>)>> {
        let mut topics = BTreeMap::<&str, Vec<_>>::new();
        for Assignment { topic, partition, replicas } in assignments {
            let replicas = replicas.as_ref().map(|ids| ids.iter().copied().map(BrokerId).collect());
            topics.entry(topic).or_default().push(
                ReassignablePartition::default().with_partition_index(*partition).with_replicas(replicas),
            );
        }
        let topics = topics.into_iter().map(|(name, partitions)| {
            ReassignableTopic::default()
                .with_name(StrBytes::from_string(name.to_owned()).into())
                .with_partitions(partitions)
        });
        let request = AlterPartitionReassignmentsRequest::default()
            .with_timeout_ms(TIMEOUT_MS)
            .with_topics(topics.collect());
        let response = self.ask_controller(&request, i16::MAX).await?;
        Error::check(response.error_code, response.error_message.as_deref(), || {
            Resource::Other("partition reassignments".to_owned())
        })?;
        let mut outcomes = Vec::new();
        for topic in response.responses {
            for result in topic.partitions {
                let name = format!("{}-{}", topic.name.as_str(), result.partition_index);
                let outcome = Error::check(result.error_code, result.error_message.as_deref(), || {
                    Resource::Other(name.clone())
                });
                outcomes.push((name, outcome));
            }
        }
        Ok(outcomes)
    }

    /// Returns all ongoing reassignments.
    ///
    /// # Errors
    /// Fails if the controller does not respond, or rejects the request.
    pub async fn reassignments(&self) -> Result<Vec<Reassignment>> {
        let request =
            ListPartitionReassignmentsRequest::default().with_timeout_ms(TIMEOUT_MS).with_topics(None);
        let response = self.ask_controller(&request, i16::MAX).await?;
        let message = response.error_message.as_deref();
        Error::check(response.error_code, message, || Resource::Other("partition reassignments".to_owned()))?;
        let ids = |ids: Vec<BrokerId>| ids.into_iter().map(|id| id.0).collect();
        let moves = response.topics.into_iter().flat_map(|topic| {
            let name = topic.name.to_string();
            topic.partitions.into_iter().map(move |partition| Reassignment {
                topic: name.clone(),
                partition: partition.partition_index,
                replicas: ids(partition.replicas),
                adding: ids(partition.adding_replicas),
                removing: ids(partition.removing_replicas),
            })
        });
        Ok(moves.collect())
    }
}
