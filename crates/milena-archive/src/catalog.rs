//! What a cluster has beside records, at moments: with its manifests, that is all that another cluster is made from.
//!
//! Below a cluster's prefix `cluster.json` says whose it is ([`Claim`]), and `catalog/<time>.json` is one moment: a line of
//! JSON that sums it up, and a line with all of it.

mod claim;
mod moments;
mod plan;
#[cfg(test)]
mod tests;

use std::collections::BTreeMap;

use milena_crds::{KafkaUserSpec, settings::Config, user::SharedQuotas};
use serde::{Deserialize, Serialize};
use uuid::Uuid;

pub use claim::{Beginning, Borrowed, Claim, delete_copy};
pub use moments::{Summary, delete_old_moments, find_moment, list_moments, read_summary, show_time};
pub use plan::{Filter, Target, matches};

/// A cluster at one moment. Passwords and keys are not in it.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub struct Catalog {
    /// Settings of all brokers that somebody has set.
    pub settings: Config,
    /// Settings of single groups, by group id.
    pub group_settings: BTreeMap<String, Config>,
    /// By name; without Kafka's internal ones.
    pub topics: BTreeMap<String, CatalogTopic>,
    /// Whether clients needed rights.
    pub checks_rights: bool,
    /// Rights and quotas of users, each with its `user_name`.
    pub users: Vec<KafkaUserSpec>,
    /// Quotas that are no single user's.
    pub quotas: SharedQuotas,
    /// Committed offsets, by group id.
    pub groups: BTreeMap<String, GroupOffsets>,
}

/// By topic, and by partition.
pub type GroupOffsets = BTreeMap<String, BTreeMap<i32, Committed>>;

/// A topic at one moment.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(default)]
pub struct CatalogTopic {
    /// Its id, by which its manifests are found.
    pub id: Uuid,
    /// How many partitions it has.
    pub partitions: i32,
    /// Replicas of each; none: the cluster's default.
    pub replicas: Option<i32>,
    /// Its own settings.
    pub config: Config,
    /// Whether its records go to the bucket.
    pub tiered: bool,
}

/// A committed offset. Its leader epoch would mean nothing in another cluster.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Committed {
    /// The next offset to consume.
    pub offset: i64,
    /// What the client wrote beside it.
    #[serde(default, skip_serializing_if = "String::is_empty")]
    pub metadata: String,
}
