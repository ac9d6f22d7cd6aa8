//! What is kept of a mirror from one decision to the next.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};

use super::{Blocker, MirrorPlan, MirrorPlans, MissingRecords};

/// The key of a cluster's records in its Secret of credentials. No user's key has a dot.
pub const MIRRORS_KEY: &str = "mirrors.json";

/// The records of a cluster, by the names of its mirrors. They change together, by compare-and-swap (rule 15).
pub type MirrorRecords = BTreeMap<String, MirrorRecord>;

/// How far one mirror has come. The status of its KafkaMirror only shows this.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub struct MirrorRecord {
    /// What brokers are told.
    pub plan: MirrorPlan,
    /// The round can no longer be given up: partitions change sides.
    pub decided: bool,
    /// Whether `serving: Source` dates from before the cutover and is therefore no request for failback.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub has_stale_spec: bool,
    /// What a cut without the source may have left there.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub may_be_missing: Vec<MissingRecords>,
    /// Reported blockers that last until their topic is deleted.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub topic_blockers: Vec<Blocker>,
}

/// What brokers are told of these records.
#[must_use]
pub fn plans_of(records: &MirrorRecords) -> MirrorPlans {
    records.iter().map(|(name, record)| (name.clone(), record.plan.clone())).collect()
}
