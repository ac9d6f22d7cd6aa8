//! Restore points: the topics, configuration, users, group offsets and records from which a new cluster can begin.
//!
//! Below a cluster's prefix `cluster.json` says whose it is ([`Claim`]), and `catalog/<time>.json` is one restore point: a line of
//! JSON that sums it up, and a line with all of it. The objects with a partition's records are named by its [`History`].

mod claim;
mod cut;
mod history;
mod moments;
mod plan;
mod points;
#[cfg(test)]
mod tests;
mod verify;

use std::collections::BTreeMap;

use milena_crds::{KafkaUserSpec, settings::Config, user::SharedQuotas};
use serde::{Deserialize, Serialize};
use uuid::Uuid;

pub use claim::{Beginning, Borrowed, Claim, delete_copy};
pub use cut::{Cluster, ClusterMetadata, CutError};
pub use history::History;
pub(crate) use history::is_needed;
pub use moments::{Summary, delete_old_moments, find_moment, list_moments, read_summary, show_time};
pub use plan::{Filter, Target, matches};
pub use points::{RestorePoints, forget_topic_deletion, record_topic_deletion};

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
    /// The number under which each partition's [`History`] has its records. None if the restore point is not a consistent cut.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub sequence: Option<u64>,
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
    /// The end offset of each partition, if the topic is tiered and the restore point is a consistent cut.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub ends: Vec<i64>,
    /// Whether `ends` may not match the rest of the cut, because the topic is mirrored or its copying is disabled.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub inconsistent: bool,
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
