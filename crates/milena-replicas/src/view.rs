//! The immutable snapshot of the broker's state that a request works on.

use std::sync::Arc;

use kafka_protocol::ResponseError;
use milena_control::cluster::{ClusterImage, Topic};

use crate::{Hosted, Partition, PartitionError};

/// The metadata that this broker has applied, with the replicas that it opened for that metadata.
#[derive(Clone, Default)]
pub struct View {
    /// The cluster's metadata image.
    pub image: Arc<ClusterImage>,
    /// This broker's replicas.
    pub hosted: Hosted,
}

impl View {
    /// Returns this broker's replica of a partition.
    ///
    /// # Errors
    /// The error for the client if the partition does not exist, is on another broker, or is offline.
    pub fn replica(&self, topic: &Topic, index: i32) -> Result<Arc<Partition>, PartitionError> {
        let hosted = self.hosted.topic(topic.id);
        if let Some(replica) = hosted.and_then(|hosted| hosted.open.get(&index)) {
            return Ok(replica.clone());
        }
        if hosted.is_some_and(|hosted| hosted.failed.contains(&index)) {
            let message = "the log of this partition could not be opened; see the broker's log for the cause";
            return Err(PartitionError::new(index, ResponseError::KafkaStorageError, message));
        }
        if let Some(reason) = hosted.and_then(|hosted| hosted.offline.get(&index)) {
            return Err(PartitionError::new(index, ResponseError::KafkaStorageError, reason.to_string()));
        }
        if !topic.has_partition(index) {
            let message = format!("topic '{}' has {} partition(s)", topic.name, topic.partition_count());
            return Err(PartitionError::new(index, ResponseError::UnknownTopicOrPartition, message));
        }
        let message = "this broker has no replica of the partition";
        let mut error = PartitionError::new(index, ResponseError::NotLeaderOrFollower, message);
        error.leader = topic.partition(index).and_then(|state| Some((state.leader?, state.leader_epoch)));
        Err(error)
    }
}
