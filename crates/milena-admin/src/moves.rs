//! Partitions on their way from some brokers to others.

use kafka_protocol::messages::{BrokerId, ListPartitionReassignmentsRequest};
use serde::Serialize;

use crate::{Cluster, Error, Result};

/// How long the controller may take, in milliseconds.
const LIST_MOVES_TIMEOUT_MS: i32 = 10_000;

/// A partition that moves.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
#[serde(rename_all = "camelCase")]
pub struct Move {
    /// Its topic.
    pub topic: String,
    /// Its number.
    pub partition: i32,
    /// All brokers that hold it now, or are to.
    pub replicas: Vec<i32>,
    /// Those of them to which it comes.
    pub adding: Vec<i32>,
    /// Those of them that it leaves.
    pub removing: Vec<i32>,
}

impl Cluster {
    /// All partitions that move.
    ///
    /// # Errors
    /// The controller does not answer, or refuses.
    pub async fn moves(&self) -> Result<Vec<Move>> {
        let request = ListPartitionReassignmentsRequest::default()
            .with_timeout_ms(LIST_MOVES_TIMEOUT_MS)
            .with_topics(None);
        let response = self.ask_controller(&request, i16::MAX).await?;
        let message = response.error_message.as_deref();
        Error::check(response.error_code, message, || "partitions that move".to_owned())?;
        let ids = |ids: Vec<BrokerId>| ids.into_iter().map(|id| id.0).collect();
        let moves = response.topics.into_iter().flat_map(|topic| {
            let name = topic.name.to_string();
            topic.partitions.into_iter().map(move |partition| Move {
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
