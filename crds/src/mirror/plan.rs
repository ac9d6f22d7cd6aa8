//! What brokers are told of a KafkaMirror.

use std::{collections::BTreeMap, fmt};

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use super::{Claims, PartitionSet, Patterns};

/// The mirrors of a cluster, by name.
pub type MirrorPlans = BTreeMap<String, MirrorPlan>;

/// One mirror, with what its Secrets say.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub struct MirrorPlan {
    /// Name of the KafkaMirror.
    pub name: String,
    /// Its uid: one that is made again under the name is another mirror.
    pub uid: String,
    /// How the source is reached.
    pub client: ClientProperties,
    /// Which topics follow.
    pub topics: Patterns,
    /// Which groups.
    pub groups: Patterns,
    /// Which transactional ids.
    pub transactional_ids: Patterns,
    /// Topics that the mirror may claim although another mirror cut them over.
    pub reclaim: Patterns,
    /// Existing topics that are being claimed.
    pub claims: Claims,
    /// Partitions with records that the source no longer has. The list outlives the leaders that noticed the divergence.
    pub diverged: PartitionSet,
    /// The token with which the user confirmed the deletion of topics that vanished at the source.
    pub confirmed_deletions: String,
    /// How far a cut, or the way back, has come.
    pub phase: Phase,
    /// Rises with each attempt at one: what was ready in an earlier round does not count.
    pub round: i64,
    /// Whether the cut is made, or was made, without the source.
    pub without_source: bool,
    /// Most bytes a second that all brokers together fetch.
    pub bytes_per_second: Option<i64>,
    /// Whether the source is written to after the cut.
    pub keep_source_in_step: bool,
}

/// Settings of a Kafka client, `bootstrap.servers` among them, with certificates and passwords in them.
#[derive(Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(transparent)]
pub struct ClientProperties(pub BTreeMap<String, String>);

impl fmt::Debug for ClientProperties {
    /// Without values, for some are secrets.
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_set().entries(self.0.keys()).finish()
    }
}

/// What brokers do with requests that concern a mirror. Whether a partition takes records is said by its state alone.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub enum Phase {
    /// The source serves, and requests are passed on to it.
    #[default]
    Following,
    /// A cutover has begun: requests that may end a transaction wait, and open transactions stay open.
    Draining,
    /// Nothing is passed on, and the rest is fetched.
    Holding,
    /// This cluster serves.
    Here,
    /// Writes wait until the source has all that this cluster has.
    Returning,
}
