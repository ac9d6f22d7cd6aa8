//! The mirror plan, with which the controller tells brokers what to mirror and which phase a cutover or
//! failback is in.

use std::{collections::BTreeMap, fmt};

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use super::{Claims, PartitionSet, Patterns};

/// The mirrors of a cluster, by name.
pub type MirrorPlans = BTreeMap<String, MirrorPlan>;

/// The instructions that brokers follow for one mirror, with its Secrets resolved.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub struct MirrorPlan {
    /// Name of the KafkaMirror.
    pub name: String,
    /// UID of the KafkaMirror. A KafkaMirror that is re-created under the same name is a different mirror.
    pub uid: String,
    /// Client configuration for the source.
    pub client: ClientProperties,
    /// Mirrored topics.
    pub topics: Patterns,
    /// Mirrored groups.
    pub groups: Patterns,
    /// Mirrored transactional ids.
    pub transactional_ids: Patterns,
    /// Topics that another mirror has cut over to this cluster, and that the user allows this mirror to
    /// mirror again.
    pub reclaim: Patterns,
    /// Existing local topics that the mirror is about to claim and keep in sync with the source cluster.
    pub claims: Claims,
    /// Partitions whose local log has records that the source cluster has lost. They are listed here so that
    /// a new leader of the partition also knows that the logs have diverged.
    pub diverged: PartitionSet,
    /// The value of the annotation `milena.dev/confirm-deletions`, with which the user confirmed the deletion
    /// of topics that vanished at the source.
    pub confirmed_deletions: String,
    /// The value of the annotation `milena.dev/resolve-commits`. If the source cluster no longer shows how a
    /// transaction ended, the user sets this annotation to choose between commit and abort.
    #[serde(skip_serializing_if = "String::is_empty")]
    pub resolved_commits: String,
    /// Progress of the cutover or failback.
    pub phase: Phase,
    /// Number of the cutover or failback attempt. Readiness reported in earlier attempts does not count.
    pub round: i64,
    /// Whether the cutover is or was made without waiting for the source cluster
    /// (`milena.dev/cut-without-source`).
    pub without_source: bool,
    /// Maximum bytes per second that all brokers combined fetch.
    pub bytes_per_second: Option<i64>,
    /// Whether writes are copied back to the source after the cutover.
    pub keep_source_in_step: bool,
}

/// Kafka client configuration, including `bootstrap.servers`, certificates and passwords.
#[derive(Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(transparent)]
pub struct ClientProperties(pub BTreeMap<String, String>);

impl fmt::Debug for ClientProperties {
    /// Omits the values, because some are secrets.
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_set().entries(self.0.keys()).finish()
    }
}

/// The phase of a mirror's cutover or failback. It decides whether brokers proxy, delay or serve requests
/// that concern the mirror. Whether a partition accepts local writes depends on the partition's state
/// instead.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub enum Phase {
    /// The source cluster serves the topics, and brokers proxy requests to it.
    #[default]
    Following,
    /// The first phase of a cutover. Requests that could end a transaction wait instead of being proxied to
    /// the source cluster, so open transactions stay open.
    Draining,
    /// The second phase of a cutover. Brokers no longer proxy any request to the source cluster, and fetch
    /// its remaining records.
    Holding,
    /// The cutover is complete, and this cluster serves the topics.
    Here,
    /// A failback has begun: writes wait until the source has caught up with this cluster.
    Returning,
}
