//! KafkaMirror: topics and groups of another Kafka cluster, the source, kept in step here until this cluster takes over.
// Columns of one type look like attributes given twice.
#![allow(clippy::duplicated_attributes)]

mod patterns;
mod plan;
mod record;
mod report;
mod topics;

use std::collections::BTreeMap;

use k8s_openapi::apimachinery::pkg::apis::meta::v1::{Condition, Time};
use kube::CustomResource;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

pub use patterns::Patterns;
pub use plan::{ClientProperties, MirrorPlan, MirrorPlans, Phase};
pub use record::{MIRRORS_KEY, MirrorRecord, MirrorRecords, plans_of};
pub use report::{Blocker, Lag, MirrorReport, PartReport, ReadyPartition, Trouble};
pub use topics::{ClaimOutcome, Claims, ComparedPartition, PartitionSet, TopicsReport};

use crate::ConfigValue;

/// What the user wants of a mirror.
#[derive(CustomResource, Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[kube(
    group = "milena.dev",
    version = "v1alpha1",
    kind = "KafkaMirror",
    plural = "kafkamirrors",
    shortname = "km",
    category = "milena",
    namespaced,
    status = "KafkaMirrorStatus",
    derive = "PartialEq",
    doc = "Keeps topics and groups of another Kafka cluster in step with their offsets, and moves them here.",
    selectable = ".spec.cluster",
    printcolumn(
        name = "Cluster",
        type_ = "string",
        json_path = ".spec.cluster",
        description = "Its KafkaCluster"
    ),
    printcolumn(
        name = "Serving",
        type_ = "string",
        json_path = ".status.serving",
        description = "Which cluster takes records"
    ),
    printcolumn(
        name = "Ready",
        type_ = "string",
        json_path = ".status.conditions[?(@.type==\"Ready\")].status",
        description = "Whether it does what its spec says"
    ),
    printcolumn(
        name = "Records-Behind",
        type_ = "integer",
        json_path = ".status.recordsBehind",
        description = "Records that only the source has"
    ),
    printcolumn(
        name = "Seconds-Behind",
        type_ = "integer",
        json_path = ".status.secondsBehind",
        description = "Of the topic that is furthest behind"
    ),
    printcolumn(
        name = "Reason",
        type_ = "string",
        json_path = ".status.conditions[?(@.type==\"Ready\")].reason",
        description = "Why, in one word"
    ),
    printcolumn(
        name = "Topics",
        type_ = "integer",
        json_path = ".status.topicCount",
        description = "How many topics it has"
    ),
    printcolumn(
        name = "Furthest-Behind",
        type_ = "string",
        json_path = ".status.topics[0].name",
        description = "The first of status.topics",
        priority = 1
    ),
    printcolumn(name = "Age", type_ = "date", json_path = ".metadata.creationTimestamp")
)]
#[serde(rename_all = "camelCase")]
pub struct KafkaMirrorSpec {
    /// Name of the KafkaCluster, in this namespace.
    #[schemars(length(min = 1, max = 253))]
    pub cluster: String,
    /// How the other cluster is reached.
    pub source: MirrorSource,
    /// Names of topics. `*` stands for any text, and a leading `!` leaves out. Kafka's internal topics are never mirrored.
    #[serde(default = "Patterns::all")]
    pub topics: Patterns,
    /// Groups whose offsets follow, and whose requests go to the source while it serves. Patterns as for topics.
    #[serde(default = "Patterns::all")]
    pub groups: Patterns,
    /// Transactional ids whose requests go to the source while it serves. Patterns as for topics.
    #[serde(default = "Patterns::all")]
    pub transactional_ids: Patterns,
    /// Which cluster takes records. A change to Here is the cut.
    #[serde(default)]
    pub serving: Serving,
    /// Most bytes a second that all brokers together fetch from the source. Left out: no limit.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(range(min = 1))]
    pub bytes_per_second: Option<i64>,
    /// Whether what is written here after the cut is written to the source, too, so that it can serve again.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub keep_source_in_step: bool,
    /// Failed checks that do not block a cutover or a failback, by the names in the conditions: a config key, `group/NAME` or
    /// `topic/NAME`. Patterns as for topics.
    #[serde(default, skip_serializing_if = "Patterns::is_empty")]
    pub skip_checks: Patterns,
}

/// How the source is reached.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct MirrorSource {
    /// host:port of some of its brokers, with commas between them.
    #[schemars(length(min = 1, max = 4096))]
    pub bootstrap_servers: String,
    /// Settings of Kafka's clients under their own names: security.protocol, sasl.mechanism and others.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub config: BTreeMap<String, ConfigValue>,
    /// Secrets in this namespace; a later one goes before an earlier one. Keys that are read: ca.crt; tls.crt and tls.key,
    /// or user.crt and user.key; username and password; sasl.jaas.config; client.properties.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub secrets: Vec<String>,
}

/// Which cluster takes records.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub enum Serving {
    /// The other cluster. What applications send here is passed on to it.
    #[default]
    Source,
    /// This cluster.
    Here,
}

/// What the operator sees of a mirror.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase", default)]
pub struct KafkaMirrorStatus {
    /// Conditions; the one of type Ready says whether the mirror does what its spec says, and if not what to do.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    #[schemars(extend("x-kubernetes-list-type" = "map", "x-kubernetes-list-map-keys" = ["type"]))]
    pub conditions: Vec<Condition>,
    /// The generation of the spec that this status speaks of.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub observed_generation: Option<i64>,
    /// How far a cut, or the way back, has come.
    pub phase: Phase,
    /// Which cluster takes records now.
    pub serving: Serving,
    /// Records that only the source has.
    pub records_behind: i64,
    /// How long ago the topic that is furthest behind had all that the source had.
    pub seconds_behind: i64,
    /// How many topics the mirror has.
    pub topic_count: i32,
    /// The 200 topics that are furthest behind, in that order.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub topics: Vec<MirroredTopic>,
    /// After a cut without the source: what only the source may have, of the 200 topics that were furthest behind.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub may_be_missing: Vec<MissingRecords>,
}

/// Records of one topic that a cut without the source may have left there.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase", default)]
pub struct MissingRecords {
    /// Kafka's name of the topic.
    pub topic: String,
    /// How many records are known to be missing.
    pub records: i64,
    /// Whatever the source took after this time may be missing. Left out where no broker could say.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub since: Option<Time>,
    /// The first offset that may be missing, by partition: 0:120,1:98. Left out where the status has no room for it.
    #[serde(skip_serializing_if = "String::is_empty")]
    pub from_offsets: String,
}

/// How far one topic is behind.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase", default)]
pub struct MirroredTopic {
    /// Kafka's name of the topic.
    pub name: String,
    /// Records that only the source has.
    pub records_behind: i64,
    /// How long ago it had all that the source had.
    pub seconds_behind: i64,
}
