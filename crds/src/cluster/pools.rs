//! Pools: brokers of one cluster that run on other machines, or have other volumes, than the rest.

use std::collections::BTreeSet;
use std::ops::Range;

use k8s_openapi::api::core::v1::ResourceRequirements;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use super::{KafkaClusterSpec, MAX_BROKERS, PodOptions, Storage};
use crate::names;

/// Brokers that are alike, in a StatefulSet of their own.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct Pool {
    /// Its name. Its pods are named <cluster>-<pool>-<broker id>.
    #[schemars(length(min = 1, max = 32), regex(pattern = "^[a-z]([-a-z0-9]*[a-z0-9])?$"))]
    pub name: String,
    /// The id of its first broker; the others follow. Leave room for the pools before it to grow: 100, 200, …
    #[schemars(range(min = 0, max = 999))]
    pub first_id: i32,
    /// How many brokers it has. Scaling down takes the highest ids away, after their partitions have left.
    #[schemars(range(min = 0, max = 1000))]
    pub brokers: i32,
    /// The volumes of each. Left out: as spec.storage.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub storage: Option<Storage>,
    /// CPU and memory of each. Left out: as spec.resources.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub resources: Option<ResourceRequirements>,
    /// Where its pods run and what they carry. Each field that is left out is as in spec.pod.
    #[serde(default, skip_serializing_if = "PodOptions::is_default")]
    pub pod: PodOptions,
}

impl Pool {
    /// The ids of its brokers.
    #[must_use]
    pub fn ids(&self) -> Range<i32> {
        self.first_id.max(0)..self.first_id.saturating_add(self.brokers).min(MAX_BROKERS)
    }
}

impl KafkaClusterSpec {
    /// The ids of all brokers that it asks for, in pools or not.
    #[must_use]
    pub fn broker_ids(&self) -> BTreeSet<i32> {
        (0..self.brokers.min(MAX_BROKERS)).chain(self.pools.iter().flat_map(Pool::ids)).collect()
    }

    /// How many brokers it asks for, in pools or not.
    #[must_use]
    pub fn broker_count(&self) -> i32 {
        i32::try_from(self.broker_ids().len()).unwrap_or(MAX_BROKERS)
    }

    /// The name of a broker's pod in the KafkaCluster `cluster`.
    #[must_use]
    pub fn pod_name(&self, cluster: &str, broker: i32) -> String {
        let pool = self.pools.iter().find(|pool| pool.ids().contains(&broker));
        names::pod(&names::stateful_set(cluster, pool.map(|pool| pool.name.as_str())), broker)
    }
}
