//! Restore points: backups of a cluster's topics, configuration, users, group offsets and records, from which
//! a new cluster can be created.
//!
//! Under a cluster's prefix in the bucket, `cluster.json` identifies the cluster ([`Claim`]). Each
//! `catalog/<time>.json` is one restore point, with a summary on the first line and the full [`Catalog`] on
//! the second. A partition's [`History`] lists the objects that hold its records, apart from those
//! in the [packs](crate::pack) that the restore point names.

mod claim;
mod complete;
mod cut;
mod exceptions;
mod history;
mod losses;
mod plan;
mod points;
mod store;
#[cfg(test)]
mod tests;
mod verify;

use std::collections::BTreeMap;

use milena_crds::{KafkaUserSpec, configs::Config, user::SharedQuotas};
use serde::{Deserialize, Serialize};
use uuid::Uuid;

pub use claim::{Claim, RestorePlan, RestoredTopic, delete_copy};
pub use complete::{CheckedSummary, check_restore_points};
pub use cut::{Cluster, ClusterMetadata, CutError};
pub use exceptions::Exception;
pub use history::History;
pub(crate) use history::{MAX_REPLICA_LAG_MS, is_needed};
pub use losses::LostRecords;
pub use plan::{Filter, Target, matches};
pub use points::{Gaps, RestorePoints, forget_topic_deletion, record_topic_deletion};
pub(crate) use store::{HOUR_MS, RestorePoint};
pub use store::{Summary, find_restore_point, list_restore_points, read_summary, show_time};

/// The metadata of a cluster at one restore point. It contains no passwords or keys.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub struct Catalog {
    /// Cluster-wide broker configs that were set explicitly.
    pub settings: Config,
    /// Group configs, by group ID.
    pub group_settings: BTreeMap<String, Config>,
    /// Topics by name, without Kafka's internal topics.
    pub topics: BTreeMap<String, CatalogTopic>,
    /// Whether the cluster enforced ACLs when the restore point was taken.
    pub checks_rights: bool,
    /// The ACLs and quotas of users. Each has its `user_name` set.
    pub users: Vec<KafkaUserSpec>,
    /// Default quotas and client ID quotas.
    pub quotas: SharedQuotas,
    /// Committed offsets, by group id.
    pub groups: BTreeMap<String, GroupOffsets>,
    /// The restore point's sequence number. It is the key for looking up a partition's records at this
    /// restore point in the partition's [`History`]. `None` if the partitions and group offsets were not
    /// captured together as one consistent state.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub sequence: Option<u64>,
}

impl Catalog {
    /// Returns the number of topics whose new records are saved: those that are tiered and have uploads enabled.
    pub fn topics_with_records(&self) -> usize {
        let is_frozen = |topic: &CatalogTopic| {
            let value = topic.config.get("remote.log.copy.disable");
            value.is_some_and(|value| value.as_str().trim().eq_ignore_ascii_case("true"))
        };
        self.topics.values().filter(|topic| topic.tiered && !is_frozen(topic)).count()
    }
}

/// A group's committed offsets, by topic and partition.
pub type GroupOffsets = BTreeMap<String, BTreeMap<i32, Committed>>;

/// A topic at one restore point.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(default)]
pub struct CatalogTopic {
    /// The topic ID, which locates its manifests.
    pub id: Uuid,
    /// The partition count.
    pub partitions: i32,
    /// The replication factor; `None` for the cluster's default.
    pub replicas: Option<i32>,
    /// Topic config overrides.
    pub config: Config,
    /// Whether the topic had tiered storage enabled.
    pub tiered: bool,
    /// The end offset of each partition. Empty unless the topic is tiered and the restore point captured all
    /// partitions and group offsets together, as one consistent state.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub ends: Vec<i64>,
    /// Whether the topic's end offsets may not match the restore point's other topics and group offsets,
    /// because the topic is mirrored, has `remote.log.copy.disable` set, or was saved only in part.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub inconsistent: bool,
}

/// A committed offset. The leader epoch is omitted, because it is meaningless in another cluster.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Committed {
    /// The next offset to consume.
    pub offset: i64,
    /// The client's commit metadata.
    #[serde(default, skip_serializing_if = "String::is_empty")]
    pub metadata: String,
}
