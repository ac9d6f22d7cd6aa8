//! Caches each topic's `min.insync.replicas`. It is needed for every partition of a dead broker, and reading
//! it from the topic config each time would account for a quarter of the cost of a large failover.

use std::collections::{BTreeSet, HashMap};

use milena_crds::configs::{Config, effective, topic_setting};
use milena_crds::partition::{PartitionKey, PartitionState};
use uuid::Uuid;

use crate::controller::Inputs;

/// `min.insync.replicas` of every topic.
#[derive(Debug, Default)]
pub(crate) struct MinInSync {
    /// The value in the cluster config, for topics that do not set one.
    set: Option<usize>,
    /// The `min.insync.replicas` that applies if neither the topic nor the cluster config sets it.
    cluster_default: usize,
    /// The `min.insync.replicas` of each topic that sets it, by topic id.
    own: HashMap<Uuid, usize>,
}

const NAME: &str = "min.insync.replicas";

fn value(topic: &Config, cluster: &Config) -> usize {
    let row = topic_setting(NAME);
    row.and_then(|row| effective(row, topic, cluster).parse().ok()).unwrap_or(1)
}

impl Inputs {
    /// Returns the effective `min.insync.replicas` of a partition.
    pub(crate) fn min_in_sync(&self, key: PartitionKey, state: &PartitionState) -> usize {
        let MinInSync { set, cluster_default, own } = &self.min_in_sync;
        own.get(&key.topic_id)
            .copied()
            .or(*set)
            .unwrap_or_else(|| state.default_min_in_sync(*cluster_default))
    }

    /// Updates the cluster-wide `min.insync.replicas` after the KafkaCluster has changed.
    pub(crate) fn update_default_min_in_sync(&mut self) {
        let Some(cluster) = &self.cluster else { return };
        let set = cluster.config.contains_key(NAME);
        self.min_in_sync.set = set.then(|| value(&Config::new(), &cluster.config));
        self.min_in_sync.cluster_default = value(&Config::new(), &cluster.defaults);
    }

    /// Updates a topic's `min.insync.replicas` after its KafkaTopic was created, changed or deleted.
    pub(crate) fn update_topic_min_in_sync(&mut self, id: Uuid) {
        let name = self.ids.get(&id).and_then(BTreeSet::first);
        let config = name.and_then(|name| self.topic_config(name));
        match config.filter(|config| config.contains_key(NAME)) {
            Some(config) => self.min_in_sync.own.insert(id, value(config, &Config::new())),
            None => self.min_in_sync.own.remove(&id),
        };
    }
}
