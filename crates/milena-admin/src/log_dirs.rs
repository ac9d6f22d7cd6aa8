//! Describes the brokers' log directories and the size of each replica.

use std::collections::HashMap;

use kafka_protocol::messages::DescribeLogDirsRequest;
use serde::Serialize;

use crate::{Cluster, Error, KafkaError, Resource, Result};

/// A log directory of a broker.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
#[serde(rename_all = "camelCase")]
pub struct LogDir {
    /// The broker id.
    pub broker: i32,
    /// The path on the broker.
    pub path: String,
    /// The error, if the directory is offline.
    pub error: Option<String>,
    /// The size of the volume in bytes, or `None` if the broker is too old to report it.
    pub total: Option<i64>,
    /// The free space on the volume, in bytes.
    pub free: Option<i64>,
    /// The replicas in the directory.
    pub replicas: Vec<Replica>,
}

/// The log of one partition in a directory.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
#[serde(rename_all = "camelCase")]
pub struct Replica {
    /// The topic name.
    pub topic: String,
    /// The partition number.
    pub partition: i32,
    /// The size, in bytes.
    pub size: i64,
    /// Whether this is a future replica that is being moved here from another directory.
    pub moving: bool,
}

impl LogDir {
    /// Returns the total size of all replicas, in bytes.
    #[must_use]
    pub fn used(&self) -> i64 {
        self.replicas.iter().map(|replica| replica.size).sum()
    }
}

/// The bytes of a topic on the brokers' disks.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct TopicSize {
    /// The sum of the largest replica of each partition.
    pub size: i64,
    /// The sum of all replicas.
    pub disk_usage: i64,
}

/// Returns the size of each topic in these log directories.
#[must_use]
pub fn topic_sizes(dirs: &[LogDir]) -> HashMap<&str, TopicSize> {
    let mut sizes: HashMap<&str, TopicSize> = HashMap::new();
    let mut largest: HashMap<(&str, i32), i64> = HashMap::new();
    for replica in dirs.iter().flat_map(|dir| &dir.replicas) {
        sizes.entry(replica.topic.as_str()).or_default().disk_usage += replica.size;
        let size = largest.entry((replica.topic.as_str(), replica.partition)).or_default();
        *size = replica.size.max(*size);
    }
    for ((topic, _), size) in largest {
        sizes.entry(topic).or_default().size += size;
    }
    sizes
}

impl Cluster {
    /// Returns the log directories of every broker that responds.
    ///
    /// # Errors
    /// Fails if no broker responds, or the user may not describe log directories.
    pub async fn log_dirs(&self) -> Result<Vec<LogDir>> {
        let request = DescribeLogDirsRequest::default().with_topics(None);
        let mut found = Vec::new();
        let mut failed = None;
        for (broker, response) in self.ask_all(&request, i16::MAX).await? {
            let checked = response.and_then(|response| {
                Error::check(response.error_code, None, || Resource::Broker(broker)).map(|()| response)
            });
            match checked {
                Ok(response) => {
                    found.extend(response.results.into_iter().map(|dir| LogDir::new(broker, dir)))
                }
                Err(error) => failed = Some(error),
            }
        }
        match failed {
            Some(error) if found.is_empty() => Err(error),
            _ => Ok(found),
        }
    }
}

impl LogDir {
    fn new(
        broker: i32,
        dir: kafka_protocol::messages::describe_log_dirs_response::DescribeLogDirsResult,
    ) -> LogDir {
        let known = |bytes: i64| (bytes >= 0).then_some(bytes);
        let replicas = dir.topics.into_iter().flat_map(|topic| {
            let name = topic.name.to_string();
            topic.partitions.into_iter().map(move |partition| Replica {
                topic: name.clone(),
                partition: partition.partition_index,
                size: partition.partition_size,
                moving: partition.is_future_key,
            })
        });
        LogDir {
            broker,
            path: dir.log_dir.to_string(),
            error: KafkaError::new(dir.error_code, None).map(|error| error.to_string()),
            total: known(dir.total_bytes),
            free: known(dir.usable_bytes),
            replicas: replicas.collect(),
        }
    }
}
