//! The persisted state of a mirror.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};

use super::{Blocker, MirrorPlan, MirrorPlans, MissingRecords};

/// The key of the mirrors' persisted state in the cluster's credentials Secret. It cannot collide with a
/// user's entry, because user keys contain no dot.
pub const MIRRORS_KEY: &str = "mirrors.json";

/// The persisted state of a cluster's mirrors, by mirror name. The whole map is written at once, by
/// compare-and-swap (rule 15).
pub type MirrorRecords = BTreeMap<String, MirrorRecord>;

/// The authoritative progress of one mirror. The KafkaMirror's status only reflects it.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub struct MirrorRecord {
    /// The instructions that brokers follow for this mirror.
    pub plan: MirrorPlan,
    /// Whether the cutover or failback attempt is committed: it can no longer be aborted, and partitions
    /// switch clusters.
    pub decided: bool,
    /// Whether the KafkaMirror says `spec.serving: Source` only because it was re-created or restored with
    /// its spec from before the cutover. While this is true, `Source` does not start a failback.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub has_stale_spec: bool,
    /// Records that this cluster may lack after a forced cutover, which does not wait for the source cluster.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub may_be_missing: Vec<MissingRecords>,
    /// Cutover checks that failed because of a topic's data, as reported by brokers. Each blocks a cutover
    /// until its topic is deleted.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub topic_blockers: Vec<Blocker>,
    /// Whether the KafkaMirror was deleted. The record then only keeps `topic_blockers` for the mirror that
    /// resumes those topics, and brokers get no plan.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub is_deleted: bool,
}

/// Returns the brokers' instructions for each mirror in `records` that has not been deleted.
#[must_use]
pub fn plans_of(records: &MirrorRecords) -> MirrorPlans {
    let active = records.iter().filter(|(_, record)| !record.is_deleted);
    active.map(|(name, record)| (name.clone(), record.plan.clone())).collect()
}
