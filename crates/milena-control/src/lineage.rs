//! What tells a cluster from a restored backup of it, which has its name and its cluster id: the uids of its objects.

use std::collections::BTreeMap;

/// The objects of a cluster as a broker has seen them last.
#[derive(Clone, Debug, Default)]
pub struct Lineage {
    /// The uid of the KafkaCluster.
    pub cluster: Option<String>,
    /// The uids of the KafkaPartitions, by their names.
    pub partitions: BTreeMap<String, String>,
    /// What the annotation [`milena_crds::names::TAKES_OVER`] says.
    pub takes_over: Option<String>,
}

impl Lineage {
    /// The uid of the KafkaCluster, and that of its first KafkaPartitions, which a KafkaCluster that is deleted and applied anew
    /// finds again. None until the API server has shown the KafkaCluster.
    #[must_use]
    pub fn uids(&self) -> Option<Vec<String>> {
        Some([self.cluster.as_ref()?].into_iter().chain(self.partitions.values().next()).cloned().collect())
    }
}
