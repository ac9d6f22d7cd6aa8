//! What brokers report without being unhealthy: elections that may lose records, and holds. A hold keeps records
//! on purpose, although their topic's config would delete them.

use bytes::Bytes;
use futures::future::join_all;
use kafka_protocol::messages::DescribeClusterRequest;
use tokio::time::timeout;

use crate::{BrokerCondition, Cluster, conditions::TIMEOUT};

/// Tagged field of DescribeCluster for a broker's holds, in the format of [`CONDITIONS_TAG`](crate::CONDITIONS_TAG).
/// They have their own field because a hold does not make a cluster unhealthy.
pub const HOLDS_TAG: i32 = 0x4d48;
/// Tagged field of DescribeCluster for [`Cluster::elections`], in the same format.
pub const ELECTIONS_TAG: i32 = 0x4d45;

impl Cluster {
    /// Returns the holds of these brokers. A broker reports none if it does not respond, or if the user may not
    /// describe the cluster.
    pub async fn holds(&self, brokers: &[i32]) -> Vec<BrokerCondition> {
        self.notices(brokers, HOLDS_TAG).await
    }

    /// Returns how far the surviving records of offline partitions reach, and what recent elections have lost.
    /// The entries are sorted by partition, with internal topics last. Brokers are skipped as by [`Cluster::holds`].
    pub async fn elections(&self, brokers: &[i32]) -> Vec<BrokerCondition> {
        let mut elections = self.notices(brokers, ELECTIONS_TAG).await;
        elections.sort_by_cached_key(|entry| (entry.message.starts_with("__"), entry.message.clone()));
        elections
    }

    async fn notices(&self, brokers: &[i32], tag: i32) -> Vec<BrokerCondition> {
        join_all(brokers.iter().map(|broker| self.notices_of(*broker, tag)))
            .await
            .into_iter()
            .flatten()
            .flatten()
            .collect()
    }

    async fn notices_of(&self, broker: i32, tag: i32) -> Option<Vec<BrokerCondition>> {
        let request = DescribeClusterRequest::default().with_unknown_tagged_field(tag, Bytes::new());
        let response = timeout(TIMEOUT, self.ask(broker, &request, i16::MAX)).await.ok()?.ok()?;
        serde_json::from_slice(response.unknown_tagged_fields.get(&tag)?).ok()
    }
}
