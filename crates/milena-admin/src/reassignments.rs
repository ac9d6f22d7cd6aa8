//! Lists ongoing partition reassignments.

use kafka_protocol::messages::{BrokerId, ListPartitionReassignmentsRequest};
use serde::Serialize;

use crate::{Cluster, Error, Result};

/// Timeout of the ListPartitionReassignments request, in milliseconds.
const LIST_REASSIGNMENTS_TIMEOUT_MS: i32 = 10_000;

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

impl Cluster {
    /// Returns all ongoing reassignments.
    ///
    /// # Errors
    /// Fails if the controller does not respond, or rejects the request.
    pub async fn reassignments(&self) -> Result<Vec<Reassignment>> {
        let request = ListPartitionReassignmentsRequest::default()
            .with_timeout_ms(LIST_REASSIGNMENTS_TIMEOUT_MS)
            .with_topics(None);
        let response = self.ask_controller(&request, i16::MAX).await?;
        let message = response.error_message.as_deref();
        Error::check(response.error_code, message, || "partition reassignments".to_owned())?;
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
