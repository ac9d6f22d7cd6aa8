//! Where brokers keep their logs, and how large these are.

use kafka_protocol::messages::DescribeLogDirsRequest;
use serde::Serialize;

use crate::{Cluster, Error, Kafka, Result};

/// A data directory of a broker.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
#[serde(rename_all = "camelCase")]
pub struct LogDir {
    /// The broker.
    pub broker: i32,
    /// Its path there.
    pub path: String,
    /// Why it is out of service, if it is.
    pub error: Option<String>,
    /// Bytes of its volume; none where the broker is too old to say.
    pub total: Option<i64>,
    /// Bytes of its volume that are free.
    pub free: Option<i64>,
    /// What it holds.
    pub replicas: Vec<Replica>,
}

/// The log of one partition in a directory.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
#[serde(rename_all = "camelCase")]
pub struct Replica {
    /// The topic.
    pub topic: String,
    /// The partition.
    pub partition: i32,
    /// Its bytes.
    pub size: i64,
    /// Whether it is on its way here from another directory.
    pub moving: bool,
}

impl LogDir {
    /// Bytes of all logs.
    #[must_use]
    pub fn used(&self) -> i64 {
        self.replicas.iter().map(|replica| replica.size).sum()
    }
}

impl Cluster {
    /// The data directories of every broker that answers, brokers asked side by side.
    ///
    /// # Errors
    /// None answers, or they may not be seen.
    pub async fn log_dirs(&self) -> Result<Vec<LogDir>> {
        let request = DescribeLogDirsRequest::default().with_topics(None);
        let mut found = Vec::new();
        let mut failed = None;
        for (broker, response) in self.ask_all(&request, i16::MAX).await? {
            let checked = response.and_then(|response| {
                Error::check(response.error_code, None, || format!("broker {broker}")).map(|()| response)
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
            error: Kafka::new(dir.error_code, None).map(|error| error.to_string()),
            total: known(dir.total_bytes),
            free: known(dir.usable_bytes),
            replicas: replicas.collect(),
        }
    }
}
