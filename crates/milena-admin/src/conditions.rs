//! Problems that brokers report about themselves, and that partition metadata does not show.

use std::{fmt, time::Duration};

use bytes::Bytes;
use futures::future::join_all;
use kafka_protocol::messages::DescribeClusterRequest;
use serde::{Deserialize, Serialize};
use tokio::time::timeout;

use crate::Cluster;

/// Tagged field of DescribeCluster. If a request has this field, a Milena broker responds with its problems
/// ([`BrokerCondition`]) as a JSON array in the same field. Apache Kafka ignores the field.
pub const CONDITIONS_TAG: i32 = 0x4d01;
/// Time to wait for each broker, so that an unreachable broker does not hold up the report.
const TIMEOUT: Duration = Duration::from_secs(5);

/// A problem that one broker reports about itself, in the form of a Kubernetes status condition whose status
/// is `False`.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct BrokerCondition {
    /// The broker's id.
    pub broker: i32,
    /// The condition's type, such as `ObjectStorage`.
    #[serde(rename = "type")]
    pub kind: String,
    /// The cause, in one CamelCase word.
    pub reason: String,
    /// The details and the remedy.
    pub message: String,
}

impl BrokerCondition {
    /// Encodes conditions as the value of [`CONDITIONS_TAG`].
    #[must_use]
    pub fn encode(conditions: &[BrokerCondition]) -> Bytes {
        serde_json::to_vec(conditions).unwrap_or_default().into()
    }
}

impl fmt::Display for BrokerCondition {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "broker {}: {} ({}): {}", self.broker, self.kind, self.reason, self.message)
    }
}

impl Cluster {
    /// Returns the conditions that these brokers report. A broker reports none if it does not respond, does not support
    /// conditions, or does not allow the user to describe the cluster.
    pub async fn broker_conditions(&self, brokers: &[i32]) -> Vec<BrokerCondition> {
        let request =
            &DescribeClusterRequest::default().with_unknown_tagged_field(CONDITIONS_TAG, Bytes::new());
        let ask = |broker: i32| async move {
            let response = timeout(TIMEOUT, self.ask(broker, request, i16::MAX)).await.ok()?.ok()?;
            serde_json::from_slice::<Vec<BrokerCondition>>(
                response.unknown_tagged_fields.get(&CONDITIONS_TAG)?,
            )
            .ok()
        };
        join_all(brokers.iter().copied().map(ask)).await.into_iter().flatten().flatten().collect()
    }
}
