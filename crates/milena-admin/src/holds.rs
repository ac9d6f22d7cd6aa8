//! Holds: records that a broker keeps on purpose, although their topic's config would delete them.

use bytes::Bytes;
use futures::future::join_all;
use kafka_protocol::messages::DescribeClusterRequest;
use tokio::time::timeout;

use crate::{BrokerCondition, Cluster, conditions::TIMEOUT};

/// Tagged field of DescribeCluster for a broker's holds, in the format of [`CONDITIONS_TAG`](crate::CONDITIONS_TAG).
/// They have their own field because a hold does not make a cluster unhealthy.
pub const HOLDS_TAG: i32 = 0x4d48;

impl Cluster {
    /// Returns the holds of these brokers. A broker reports none if it does not respond, or if the user may not
    /// describe the cluster.
    pub async fn holds(&self, brokers: &[i32]) -> Vec<BrokerCondition> {
        join_all(brokers.iter().map(|broker| self.holds_of(*broker)))
            .await
            .into_iter()
            .flatten()
            .flatten()
            .collect()
    }

    async fn holds_of(&self, broker: i32) -> Option<Vec<BrokerCondition>> {
        let request = DescribeClusterRequest::default().with_unknown_tagged_field(HOLDS_TAG, Bytes::new());
        let response = timeout(TIMEOUT, self.ask(broker, &request, i16::MAX)).await.ok()?.ok()?;
        serde_json::from_slice(response.unknown_tagged_fields.get(&HOLDS_TAG)?).ok()
    }
}
