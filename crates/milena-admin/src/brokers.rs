//! Lists the brokers of a cluster.

use std::collections::BTreeSet;

use kafka_protocol::messages::DescribeClusterRequest;
use serde::Serialize;

use crate::{Cluster, Result, Topic, cluster::Topics};

/// The id and the live brokers of a cluster.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
#[serde(rename_all = "camelCase")]
pub struct Overview {
    /// The cluster id.
    pub cluster_id: Option<String>,
    /// The live brokers, sorted by id.
    pub brokers: Vec<Broker>,
}

/// A live broker.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
#[serde(rename_all = "camelCase")]
pub struct Broker {
    /// The broker id.
    pub id: i32,
    /// The advertised host.
    pub host: String,
    /// The advertised port.
    pub port: i32,
    /// The rack or zone.
    pub rack: Option<String>,
    /// Whether the cluster advertises this broker as the controller.
    pub controller: bool,
}

impl Cluster {
    /// Returns the ids of brokers that are down. A broker is down if it is not in `running`, but is fenced or
    /// holds a replica of one of `topics`.
    pub async fn down_brokers(&self, topics: &[Topic], running: &[Broker]) -> Vec<i32> {
        let request = DescribeClusterRequest::default().with_include_fenced_brokers(true);
        // Kafka before 4.0 cannot list fenced brokers. On those versions, only the replica assignments reveal
        // brokers that are down.
        let known =
            self.ask_any(&request, i16::MAX).await.map(|response| response.brokers).unwrap_or_default();
        let fenced = known.iter().filter(|broker| broker.is_fenced).map(|broker| broker.broker_id.0);
        let replicas = topics.iter().flat_map(|topic| &topic.partitions).flat_map(|it| &it.replicas);
        let all: BTreeSet<i32> = replicas.copied().chain(fenced).collect();
        all.into_iter().filter(|id| running.iter().all(|broker| broker.id != *id)).collect()
    }

    /// Returns the cluster id and the live brokers.
    ///
    /// # Errors
    /// Fails if no broker responds.
    pub async fn overview(&self) -> Result<Overview> {
        let response = self.metadata(&Topics::None).await?;
        let controller = response.controller_id;
        let mut brokers: Vec<_> = response
            .brokers
            .into_iter()
            .map(|broker| Broker {
                id: broker.node_id.0,
                host: broker.host.to_string(),
                port: broker.port,
                rack: broker.rack.map(|rack| rack.to_string()),
                controller: broker.node_id == controller,
            })
            .collect();
        brokers.sort_unstable_by_key(|broker| broker.id);
        Ok(Overview { cluster_id: response.cluster_id.map(|id| id.to_string()), brokers })
    }

    /// Returns the live brokers, sorted by id.
    ///
    /// # Errors
    /// Fails if no broker responds.
    pub async fn brokers(&self) -> Result<Vec<Broker>> {
        Ok(self.overview().await?.brokers)
    }
}
