//! Pools: groups of brokers that use different nodes or volumes than the rest of the cluster.

use std::collections::BTreeSet;
use std::ops::Range;

use k8s_openapi::api::core::v1::ResourceRequirements;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use super::{KafkaClusterSpec, MAX_BROKERS, PodOptions, Storage};
use crate::names;

/// A group of identically configured brokers with their own StatefulSet.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct Pool {
    /// Name of the pool. Its pods are named <cluster>-<pool>-<broker id>.
    #[schemars(length(min = 1, max = 32), regex(pattern = "^[a-z]([-a-z0-9]*[a-z0-9])?$"))]
    pub name: String,
    /// Id of the pool's first broker; ids are consecutive. Leave gaps so that other pools can grow: 100, 200,
    /// …
    #[schemars(range(min = 0, max = 999))]
    pub first_id: i32,
    /// Number of brokers. Scaling down removes the highest ids after their partitions have moved off.
    #[schemars(range(min = 0, max = 1000))]
    pub brokers: i32,
    /// The volumes of each broker. Default: spec.storage.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub storage: Option<Storage>,
    /// CPU and memory of each broker. Default: spec.resources.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub resources: Option<ResourceRequirements>,
    /// Scheduling and customization of the pool's pods. Each omitted field defaults to its value in spec.pod.
    #[serde(default, skip_serializing_if = "PodOptions::is_default")]
    pub pod: PodOptions,
}

impl Pool {
    /// Returns the pool's broker ids.
    #[must_use]
    pub fn ids(&self) -> Range<i32> {
        self.first_id.max(0)..self.first_id.saturating_add(self.brokers).min(MAX_BROKERS)
    }
}

impl KafkaClusterSpec {
    /// Returns all desired broker ids, including those in pools.
    #[must_use]
    pub fn broker_ids(&self) -> BTreeSet<i32> {
        (0..self.brokers.min(MAX_BROKERS)).chain(self.pools.iter().flat_map(Pool::ids)).collect()
    }

    /// Returns the desired number of brokers, including those in pools.
    #[must_use]
    pub fn broker_count(&self) -> i32 {
        i32::try_from(self.broker_ids().len()).unwrap_or(MAX_BROKERS)
    }

    /// Returns the name of a broker's pod in the KafkaCluster `cluster`.
    #[must_use]
    pub fn pod_name(&self, cluster: &str, broker: i32) -> String {
        let pool = self.pools.iter().find(|pool| pool.ids().contains(&broker));
        names::pod(&names::stateful_set(cluster, pool.map(|pool| pool.name.as_str())), broker)
    }
}
