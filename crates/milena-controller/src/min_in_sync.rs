//! How many replicas each topic wants to have in sync. It is asked for every partition that a dead broker had: to read it
//! from the topic's settings each time would be a quarter of what thousands of elections cost.

use std::collections::{BTreeSet, HashMap};

use milena_crds::partition::{PartitionKey, PartitionState};
use milena_crds::settings::{Config, effective, topic_setting};
use uuid::Uuid;

use crate::controller::Controller;

/// `min.insync.replicas` of every topic.
#[derive(Debug, Default)]
pub(crate) struct MinInSync {
    /// Where a topic does not set it, and the cluster does.
    set: Option<usize>,
    /// Where neither does.
    usual: usize,
    /// Where the topic does.
    own: HashMap<Uuid, usize>,
}

/// The setting's name.
const NAME: &str = "min.insync.replicas";

fn value(topic: &Config, cluster: &Config) -> usize {
    let row = topic_setting(NAME);
    row.and_then(|row| effective(row, topic, cluster).parse().ok()).unwrap_or(1)
}

impl Controller {
    /// `min.insync.replicas` of a partition in that state.
    pub(crate) fn min_in_sync(&self, key: PartitionKey, state: &PartitionState) -> usize {
        let MinInSync { set, usual, own } = &self.min_in_sync;
        own.get(&key.topic_id).copied().or(*set).unwrap_or_else(|| state.usual_min_in_sync(*usual))
    }

    /// The KafkaCluster has changed.
    pub(crate) fn learn_usual_min_in_sync(&mut self) {
        let Some(cluster) = &self.cluster else { return };
        let set = cluster.config.contains_key(NAME);
        self.min_in_sync.set = set.then(|| value(&Config::new(), &cluster.config));
        self.min_in_sync.usual = value(&Config::new(), &cluster.usual);
    }

    /// A KafkaTopic with that id has come, gone or changed.
    pub(crate) fn learn_min_in_sync(&mut self, id: Uuid) {
        let name = self.ids.get(&id).and_then(BTreeSet::first);
        let config = name.and_then(|name| self.topics.get(name)).map(|entry| &entry.object.spec.config);
        match config.filter(|config| config.contains_key(NAME)) {
            Some(config) => self.min_in_sync.own.insert(id, value(config, &Config::new())),
            None => self.min_in_sync.own.remove(&id),
        };
    }
}
