//! What tells a cluster from a restored backup of it, which has its name and its cluster id: the uids of its objects.

use std::collections::BTreeMap;

use uuid::Uuid;

/// The objects of a cluster as a broker has seen them last.
#[derive(Clone, Debug, Default)]
pub struct Lineage {
    /// The uid of the KafkaCluster.
    pub cluster: Option<String>,
    /// The uids of the KafkaPartitions, by their names.
    pub partitions: BTreeMap<String, String>,
    /// What the annotation [`milena_crds::names::TAKES_OVER`] says.
    pub takes_over: Option<String>,
    /// The bucket ownership tokens in each broker's Lease, by broker id (rule 22).
    pub owner_tokens: BTreeMap<i32, Vec<Uuid>>,
}

impl Lineage {
    /// Returns whether a broker of this cluster has shared that bucket ownership token.
    #[must_use]
    pub fn has_owner_token(&self, token: Uuid) -> bool {
        self.owner_tokens.values().any(|tokens| tokens.contains(&token))
    }

    /// The uid of the KafkaCluster, and that of its first KafkaPartitions, which a KafkaCluster that is deleted and applied anew
    /// finds again. None until the API server has shown the KafkaCluster.
    #[must_use]
    pub fn uids(&self) -> Option<Vec<String>> {
        Some([self.cluster.as_ref()?].into_iter().chain(self.partitions.values().next()).cloned().collect())
    }
}
