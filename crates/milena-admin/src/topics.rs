//! Topics and their partitions.

mod changes;
mod deleted;

use kafka_protocol::{
    ResponseError,
    messages::metadata_response::{MetadataResponsePartition, MetadataResponseTopic},
};
use serde::Serialize;

pub use changes::NewTopic;
pub use deleted::DeletedTopic;

use crate::{Cluster, Error, Result, cluster::Topics};

/// A topic.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
#[serde(rename_all = "camelCase")]
pub struct Topic {
    /// Its name.
    pub name: String,
    /// Its id; none where the brokers are too old to have one.
    pub id: Option<String>,
    /// Whether the cluster keeps its own records there.
    pub internal: bool,
    /// Its partitions by number.
    pub partitions: Vec<Partition>,
}

/// A partition, and which brokers hold it.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
#[serde(rename_all = "camelCase")]
pub struct Partition {
    /// Its number.
    pub partition: i32,
    /// The broker that leads it, if any does.
    pub leader: Option<i32>,
    /// Brokers that are to hold it, the preferred leader first.
    pub replicas: Vec<i32>,
    /// Those of them that are in sync.
    pub isr: Vec<i32>,
    /// Those of them whose replica is away: the broker is, or its disk.
    pub offline: Vec<i32>,
}

impl Partition {
    /// Whether a replica is missing from those in sync.
    #[must_use]
    pub fn is_under_replicated(&self) -> bool {
        self.isr.len() < self.replicas.len()
    }
}

impl Topic {
    /// How many replicas its partitions have.
    #[must_use]
    pub fn replication_factor(&self) -> usize {
        self.partitions.iter().map(|partition| partition.replicas.len()).max().unwrap_or_default()
    }

    fn new(topic: MetadataResponseTopic) -> Topic {
        let mut partitions: Vec<_> = topic.partitions.into_iter().map(Partition::new).collect();
        partitions.sort_unstable_by_key(|partition| partition.partition);
        Topic {
            name: topic.name.map(|name| name.to_string()).unwrap_or_default(),
            id: (!topic.topic_id.is_nil()).then(|| id_text(topic.topic_id)),
            internal: topic.is_internal,
            partitions,
        }
    }
}

impl Partition {
    fn new(partition: MetadataResponsePartition) -> Partition {
        let ids = |ids: Vec<kafka_protocol::messages::BrokerId>| ids.into_iter().map(|id| id.0).collect();
        Partition {
            partition: partition.partition_index,
            leader: Some(partition.leader_id.0).filter(|id| *id >= 0),
            replicas: ids(partition.replica_nodes),
            isr: ids(partition.isr_nodes),
            offline: ids(partition.offline_replicas),
        }
    }
}

/// A topic's id as Kafka's tools write it: base64 without the padding.
pub(crate) fn id_text(id: uuid::Uuid) -> String {
    use base64::{Engine as _, engine::general_purpose::URL_SAFE_NO_PAD};
    URL_SAFE_NO_PAD.encode(id.as_bytes())
}

impl Cluster {
    /// All topics by name, internal ones included. One request, however many there are.
    ///
    /// # Errors
    /// No broker answers.
    pub async fn topics(&self) -> Result<Vec<Topic>> {
        let response = self.metadata(&Topics::All).await?;
        let mut topics: Vec<_> = response.topics.into_iter().map(Topic::new).collect();
        topics.sort_unstable_by(|one, other| one.name.cmp(&other.name));
        Ok(topics)
    }

    /// These topics, in this order.
    ///
    /// # Errors
    /// One of them does not exist, or may not be seen.
    pub async fn topics_named(&self, names: &[&str]) -> Result<Vec<Topic>> {
        self.persist(|| async {
            let mut response = self.metadata(&Topics::Named(names)).await?;
            let take = |name: &&str| {
                let place = response
                    .topics
                    .iter()
                    .position(|topic| topic.name.as_ref().is_some_and(|found| found.as_str() == *name));
                let missing = || Error::Missing(format!("topic {name}"));
                let topic = response.topics.swap_remove(place.ok_or_else(missing)?);
                match topic.error_code {
                    // Partitions without a leader are no reason not to show a topic.
                    code if code == ResponseError::LeaderNotAvailable.code()
                        && !topic.partitions.is_empty() => {}
                    code if code == ResponseError::UnknownTopicOrPartition.code() => return Err(missing()),
                    code => Error::check(code, None, || format!("topic {name}"))?,
                }
                Ok(Topic::new(topic))
            };
            names.iter().map(take).collect()
        })
        .await
    }

    /// Whether rights keep topics from this user, so that an empty list need not mean an empty cluster.
    pub async fn hides_topics(&self) -> bool {
        // Brokers say that a topic is unknown only to users that might see it.
        let answer = self.metadata(&Topics::Named(&["milena-any-topic"])).await;
        let refused = ResponseError::TopicAuthorizationFailed.code();
        answer.is_ok_and(|answer| answer.topics.iter().any(|topic| topic.error_code == refused))
    }

    /// Those of these topics that exist.
    pub(crate) async fn topics_that_exist(&self, names: &[&str]) -> Result<Vec<Topic>> {
        if names.is_empty() {
            return Ok(Vec::new());
        }
        let mut response = self.metadata(&Topics::Named(names)).await?;
        response.topics.retain(|topic| topic.error_code == 0 || !topic.partitions.is_empty());
        Ok(response.topics.into_iter().map(Topic::new).collect())
    }

    /// One topic.
    ///
    /// # Errors
    /// It does not exist, or may not be seen.
    pub async fn topic(&self, name: &str) -> Result<Topic> {
        let missing = || Error::Missing(format!("topic {name}"));
        self.topics_named(&[name]).await?.pop().ok_or_else(missing)
    }
}
