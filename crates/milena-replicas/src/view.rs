//! What a request is answered from.

use std::sync::Arc;

use kafka_protocol::ResponseError;
use milena_control::cluster::{ClusterImage, Topic};

use crate::{Hosted, Partition, PartitionError};

/// The cluster as far as this broker has acted on it: what the image gives this broker to host is open here.
#[derive(Clone, Default)]
pub struct View {
    /// The picture of the cluster.
    pub image: Arc<ClusterImage>,
    /// This broker's replicas.
    pub hosted: Hosted,
}

impl View {
    /// This broker's replica of a partition.
    ///
    /// # Errors
    /// What a client is told that asks the wrong broker, or for a partition that there is not.
    pub fn replica(&self, topic: &Topic, index: i32) -> Result<Arc<Partition>, PartitionError> {
        let hosted = self.hosted.topic(topic.id);
        if let Some(replica) = hosted.and_then(|hosted| hosted.open.get(&index)) {
            return Ok(replica.clone());
        }
        if hosted.is_some_and(|hosted| hosted.failed.contains(&index)) {
            let message = "the log of this partition could not be opened; the broker's log says why";
            return Err(PartitionError::new(index, ResponseError::KafkaStorageError, message));
        }
        if let Some(reason) = hosted.and_then(|hosted| hosted.offline.get(&index)) {
            return Err(PartitionError::new(index, ResponseError::KafkaStorageError, reason.to_string()));
        }
        let Some(state) = topic.partition(index) else {
            let message = format!("topic '{}' has {} partition(s)", topic.name, topic.partition_count());
            return Err(PartitionError::new(index, ResponseError::UnknownTopicOrPartition, message));
        };
        let message = "another broker has this partition";
        let mut error = PartitionError::new(index, ResponseError::NotLeaderOrFollower, message);
        error.leader = state.leader.map(|leader| (leader, state.leader_epoch));
        Err(error)
    }
}
