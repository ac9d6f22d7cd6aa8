//! The KafkaPartitions resource: the state of up to 256 partitions. Only Milena writes it.
// Clippy wrongly reports printer columns of the same type as duplicated attributes.
#![allow(clippy::duplicated_attributes)]

use std::collections::BTreeMap;

use kube::CustomResource;
use schemars::JsonSchema;
use serde::Deserialize;
use serde::Serialize;

/// Maximum number of partitions per KafkaPartitions object. Further partitions go into a new object.
pub const MAX_PARTITIONS_PER_OBJECT: usize = 256;
/// Maximum number of consecutive partitions of a topic that are placed in a KafkaPartitions object as one
/// group. Partitions never move to another object. Internal topics may fill a whole object.
pub const RUN: usize = 64;

/// The state of partitions, and the ids of topics that were deleted.
#[derive(CustomResource, Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[kube(
    group = "milena.dev",
    version = "v1alpha1",
    kind = "KafkaPartitions",
    plural = "kafkapartitions",
    singular = "kafkapartitions",
    shortname = "kp",
    shortname = "mkp",
    namespaced,
    derive = "PartialEq",
    doc = "State of partitions, written only by the operator and partition leaders. To inspect a topic, use its KafkaTopic.",
    selectable = ".spec.cluster",
    printcolumn(
        name = "Cluster",
        type_ = "string",
        json_path = ".spec.cluster",
        description = "Name of the KafkaCluster"
    ),
    printcolumn(name = "Age", type_ = "date", json_path = ".metadata.creationTimestamp")
)]
#[serde(rename_all = "camelCase")]
pub struct KafkaPartitionsSpec {
    /// Name of the KafkaCluster.
    pub cluster: String,
    /// State by partition, `<topic id>/<partition>`: replicas, leader, leader epoch, partition epoch, in-sync
    /// replicas, eligible leader replicas.
    #[serde(default)]
    #[schemars(extend("x-kubernetes-map-type" = "atomic"))]
    pub partitions: BTreeMap<String, String>,
    /// Whether a partition has records in the bucket, by `<topic id>/<partition>`. Written by the partition's leader.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    #[schemars(extend("x-kubernetes-map-type" = "atomic"))]
    pub remote: BTreeMap<String, String>,
    /// Cause and start time of each reassignment that adds replicas, by `<topic id>/<partition>`. Written by the operator.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    #[schemars(extend("x-kubernetes-map-type" = "atomic"))]
    pub moves: BTreeMap<String, String>,
    /// Soft-deleted topics by id. Each value contains the KafkaTopic's spec and the states of its partitions.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    #[schemars(extend("x-kubernetes-map-type" = "atomic"))]
    pub restorable: BTreeMap<String, String>,
    /// Ids of deleted topics, with the time of the deletion. Brokers drop their data.
    #[serde(default)]
    #[schemars(extend("x-kubernetes-map-type" = "atomic"))]
    pub deleted: BTreeMap<String, String>,
    /// By broker id: the broker's epoch when it was last elected for a partition in this object. If that
    /// epoch has changed, the broker has restarted and needs a new leader epoch to lead again.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    #[schemars(extend("x-kubernetes-map-type" = "atomic"))]
    pub broker_epochs: BTreeMap<String, i64>,
    /// Partitions whose stored state may be outdated, such as after an etcd restore, with the reason. They
    /// have no leader until the operator has recovered their newest state from the replicas.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    #[schemars(extend("x-kubernetes-map-type" = "atomic"))]
    pub held: BTreeMap<String, String>,
    /// Id of the last etcd restore that the operator has processed for this object, from the KafkaCluster's
    /// milena.dev/restored annotation. Partitions not in `held` are up to date.
    #[serde(default, skip_serializing_if = "String::is_empty")]
    pub restored: String,
}

impl KafkaPartitionsSpec {
    /// Returns the keys of the partitions that brokers must not serve, because their stored state may be
    /// outdated. Normally these are the partitions in `held`.
    ///
    /// `declared` is the id of the etcd restore that the KafkaCluster declares, if any. Until the operator
    /// has processed that restore for this object, all partitions are returned.
    pub fn not_settled(&self, declared: Option<&str>) -> impl Iterator<Item = &String> {
        let all = declared.is_some_and(|declared| declared != self.restored);
        let every = all.then(|| self.partitions.keys());
        let some = (!all).then(|| self.held.keys());
        every.into_iter().flatten().chain(some.into_iter().flatten())
    }
}
