//! The KafkaMirror resource: mirrors topics and groups from another Kafka cluster (the source) until the
//! cutover.
// Clippy wrongly reports the `printcolumn` attributes below as duplicates if they have the same column type.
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
pub use report::{Blocker, Lag, MirrorFindings, MirrorIssue, MirrorReport, ReadyPartition};
pub use topics::{ClaimOutcome, Claims, ComparedPartition, PartitionSet, TopicsReport};

use crate::ConfigValue;

/// The desired state of a mirror.
#[derive(CustomResource, Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[kube(
    group = "milena.dev",
    version = "v1alpha1",
    kind = "KafkaMirror",
    plural = "kafkamirrors",
    shortname = "km",
    shortname = "mkm",
    category = "milena",
    namespaced,
    status = "KafkaMirrorStatus",
    derive = "PartialEq",
    doc = "Mirrors topics and groups from another Kafka cluster, preserving offsets, and cuts them over to this cluster.",
    selectable = ".spec.cluster",
    printcolumn(
        name = "Cluster",
        type_ = "string",
        json_path = ".spec.cluster",
        description = "Name of the KafkaCluster"
    ),
    printcolumn(
        name = "Serving",
        type_ = "string",
        json_path = ".status.serving",
        description = "Which cluster accepts writes"
    ),
    printcolumn(
        name = "Ready",
        type_ = "string",
        json_path = ".status.conditions[?(@.type==\"Ready\")].status",
        description = "Whether the mirror matches its spec"
    ),
    printcolumn(
        name = "Records-Behind",
        type_ = "integer",
        json_path = ".status.recordsBehind",
        description = "Records not yet copied from the source cluster"
    ),
    printcolumn(
        name = "Seconds-Behind",
        type_ = "integer",
        json_path = ".status.secondsBehind",
        description = "Lag of the topic that is furthest behind"
    ),
    printcolumn(
        name = "Reason",
        type_ = "string",
        json_path = ".status.conditions[?(@.type==\"Ready\")].reason",
        description = "Reason of the Ready condition"
    ),
    printcolumn(
        name = "Topics",
        type_ = "integer",
        json_path = ".status.topicCount",
        description = "Number of mirrored topics"
    ),
    printcolumn(
        name = "Furthest-Behind",
        type_ = "string",
        json_path = ".status.topics[0].name",
        description = "Topic with the highest lag",
        priority = 1
    ),
    printcolumn(name = "Age", type_ = "date", json_path = ".metadata.creationTimestamp")
)]
#[serde(rename_all = "camelCase")]
pub struct KafkaMirrorSpec {
    /// Name of the KafkaCluster, in this namespace.
    #[schemars(length(min = 1, max = 253))]
    pub cluster: String,
    /// Connection to the source cluster.
    pub source: MirrorSource,
    /// Topics to mirror. `*` is a wildcard, and a leading `!` excludes. Kafka's internal topics are never
    /// mirrored.
    #[serde(default = "Patterns::all")]
    pub topics: Patterns,
    /// Groups whose offsets are mirrored and whose requests are proxied to the source until the cutover.
    /// Patterns as for topics.
    #[serde(default = "Patterns::all")]
    pub groups: Patterns,
    /// Transactional ids whose requests are proxied to the source until the cutover. Patterns as for topics.
    #[serde(default = "Patterns::all")]
    pub transactional_ids: Patterns,
    /// Which cluster accepts writes. Changing it to Here starts the cutover.
    #[serde(default)]
    pub serving: Serving,
    /// Maximum bytes per second that all brokers combined fetch from the source. Default: no limit.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(range(min = 1))]
    pub bytes_per_second: Option<i64>,
    /// Whether writes after the cutover are copied back to the source, which makes a failback possible.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub keep_source_in_step: bool,
    /// Checks whose failure does not block a cutover or failback. Use the names that the conditions report: a
    /// config key, `group/NAME` or `topic/NAME`. `*` is a wildcard, and a leading `!` excludes.
    #[serde(default, skip_serializing_if = "Patterns::is_empty")]
    pub skip_checks: Patterns,
}

/// Connection to the source cluster.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct MirrorSource {
    /// Comma-separated host:port list of source brokers.
    #[schemars(length(min = 1, max = 4096))]
    pub bootstrap_servers: String,
    /// Kafka client configuration, such as security.protocol and sasl.mechanism.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub config: BTreeMap<String, ConfigValue>,
    /// Secrets in this namespace; later ones override earlier ones. Supported keys: ca.crt; tls.crt and
    /// tls.key, or user.crt and user.key; username and password; sasl.jaas.config; client.properties.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub secrets: Vec<String>,
}

/// Which cluster accepts writes.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub enum Serving {
    /// The source cluster. Requests that applications send to this cluster are proxied to it.
    #[default]
    Source,
    /// This cluster accepts writes.
    Here,
}

/// The observed state of a mirror.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase", default)]
pub struct KafkaMirrorStatus {
    /// Conditions. Ready reports whether the mirror matches its spec and, if not, what to do.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    #[schemars(extend("x-kubernetes-list-type" = "map", "x-kubernetes-list-map-keys" = ["type"]))]
    pub conditions: Vec<Condition>,
    /// The spec generation that this status describes, or -1 until the operator has reconciled the resource.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub observed_generation: Option<i64>,
    /// Progress of the cutover or failback.
    pub phase: Phase,
    /// Which cluster currently accepts writes.
    pub serving: Serving,
    /// Number of records not yet copied from the source cluster.
    pub records_behind: i64,
    /// Seconds since the topic with the highest lag was last caught up.
    pub seconds_behind: i64,
    /// Number of mirrored topics.
    pub topic_count: i32,
    /// The 200 topics with the highest lag, highest first.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub topics: Vec<MirroredTopic>,
    /// After a cutover without the source: records that may exist only there, for the 200 topics that had the
    /// highest lag.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub may_be_missing: Vec<MissingRecords>,
}

/// Records of one topic that may be missing after a cutover without the source.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase", default)]
pub struct MissingRecords {
    /// Kafka topic name.
    pub topic: String,
    /// How many records are known to be missing.
    pub records: i64,
    /// Records that the source accepted after this time may be missing. Absent if no broker knew the time.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub since: Option<Time>,
    /// The first offset that may be missing in each partition, as PARTITION:OFFSET pairs such as 0:120,1:98.
    /// Omitted if the status would be too large.
    #[serde(skip_serializing_if = "String::is_empty")]
    pub from_offsets: String,
}

/// The lag of one mirrored topic.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase", default)]
pub struct MirroredTopic {
    /// Kafka topic name.
    pub name: String,
    /// Number of the topic's records not yet copied from the source cluster.
    pub records_behind: i64,
    /// Seconds since the topic was last caught up.
    pub seconds_behind: i64,
}
