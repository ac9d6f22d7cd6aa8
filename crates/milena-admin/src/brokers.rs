//! The brokers of a cluster.

use std::collections::BTreeSet;

use kafka_protocol::messages::DescribeClusterRequest;
use serde::Serialize;

use crate::{Cluster, Result, Topic, cluster::Topics};

/// The cluster as a whole.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
#[serde(rename_all = "camelCase")]
pub struct Overview {
    /// Its id.
    pub cluster_id: Option<String>,
    /// Its brokers by id.
    pub brokers: Vec<Broker>,
}

/// A broker that runs.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
#[serde(rename_all = "camelCase")]
pub struct Broker {
    /// Its id.
    pub id: i32,
    /// The host that clients are told.
    pub host: String,
    /// The port that clients are told.
    pub port: i32,
    /// Its rack or zone.
    pub rack: Option<String>,
    /// Whether requests to the controller go there.
    pub controller: bool,
}

impl Cluster {
    /// Brokers that do not run, although they hold replicas of these topics or the cluster counts them as its own.
    pub async fn brokers_away(&self, topics: &[Topic], running: &[Broker]) -> Vec<i32> {
        let request = DescribeClusterRequest::default().with_include_fenced_brokers(true);
        // Kafka before 4.0 cannot be asked that: there the replicas have to do.
        let known =
            self.ask_any(&request, i16::MAX).await.map(|response| response.brokers).unwrap_or_default();
        let fenced = known.iter().filter(|broker| broker.is_fenced).map(|broker| broker.broker_id.0);
        let replicas = topics.iter().flat_map(|topic| &topic.partitions).flat_map(|it| &it.replicas);
        let all: BTreeSet<i32> = replicas.copied().chain(fenced).collect();
        all.into_iter().filter(|id| running.iter().all(|broker| broker.id != *id)).collect()
    }

    /// The cluster's id and its brokers.
    ///
    /// # Errors
    /// No broker answers.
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

    /// The brokers by id.
    ///
    /// # Errors
    /// None answers.
    pub async fn brokers(&self) -> Result<Vec<Broker>> {
        Ok(self.overview().await?.brokers)
    }
}
