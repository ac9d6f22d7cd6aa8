//! Object uids, which distinguish a cluster from a restored backup that has the same name and cluster id.

use std::collections::BTreeMap;

use uuid::Uuid;

/// The uids and bucket ownership tokens that distinguish this cluster from a copy restored from its backup,
/// as a broker last saw them.
#[derive(Clone, Debug, Default)]
pub struct Lineage {
    /// The uid of the KafkaCluster.
    pub cluster: Option<String>,
    /// The uid of each KafkaPartitions object, by object name.
    pub partitions: BTreeMap<String, String>,
    /// Value of the annotation [`milena_crds::names::TAKES_OVER`], which lets this cluster take over another
    /// cluster's bucket prefix.
    pub takes_over: Option<String>,
    /// The tokens that prove the cluster's ownership of its bucket prefix, from each broker's Lease, by
    /// broker id (safety rule 22).
    pub owner_tokens: BTreeMap<i32, Vec<Uuid>>,
}

impl Lineage {
    /// Returns whether any broker of this cluster has published this bucket ownership token in its Lease.
    #[must_use]
    pub fn has_owner_token(&self, token: Uuid) -> bool {
        self.owner_tokens.values().any(|tokens| tokens.contains(&token))
    }

    /// Returns the uids of the KafkaCluster and of its first KafkaPartitions object. The KafkaPartitions uid
    /// still identifies the cluster if the KafkaCluster is re-created. Returns `None` until the broker has
    /// received the KafkaCluster from the API server.
    #[must_use]
    pub fn uids(&self) -> Option<Vec<String>> {
        Some([self.cluster.as_ref()?].into_iter().chain(self.partitions.values().next()).cloned().collect())
    }
}
