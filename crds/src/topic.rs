//! The KafkaTopic resource, created by a user or on behalf of a Kafka client.
// Clippy wrongly reports printer columns of the same type as duplicated attributes.
#![allow(clippy::duplicated_attributes)]

pub mod requests;

use std::collections::BTreeMap;

use k8s_openapi::apimachinery::pkg::apis::meta::v1::Condition;
use kube::{CustomResource, ResourceExt as _};
use milena_reasons::Reason;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use uuid::Uuid;

use crate::{ConfigValue, names};
use requests::CompletedRequests;

/// Maximum number of partitions per topic.
pub const MAX_PARTITIONS: i32 = 10_000;

/// The desired state of a topic.
#[derive(CustomResource, Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[kube(
    group = "milena.dev",
    version = "v1alpha1",
    kind = "KafkaTopic",
    plural = "kafkatopics",
    shortname = "kt",
    shortname = "mkt",
    category = "milena",
    namespaced,
    status = "KafkaTopicStatus",
    derive = "PartialEq",
    doc = "A topic of a KafkaCluster. Topics that Kafka clients create appear here too.",
    selectable = ".spec.cluster",
    printcolumn(
        name = "Cluster",
        type_ = "string",
        json_path = ".spec.cluster",
        description = "Name of the KafkaCluster"
    ),
    printcolumn(
        name = "Partitions",
        type_ = "integer",
        json_path = ".spec.partitions",
        description = "Desired number of partitions"
    ),
    printcolumn(
        name = "Replicas",
        type_ = "integer",
        json_path = ".status.replicas",
        description = "Replicas of each partition"
    ),
    printcolumn(
        name = "Ready",
        type_ = "string",
        json_path = ".status.conditions[?(@.type==\"Ready\")].status",
        description = "Whether every partition has a leader"
    ),
    printcolumn(
        name = "Offline",
        type_ = "integer",
        json_path = ".status.offlinePartitions",
        description = "Partitions without a leader"
    ),
    printcolumn(
        name = "Under-Replicated",
        type_ = "integer",
        json_path = ".status.underReplicatedPartitions",
        description = "Partitions with an out-of-sync replica"
    ),
    printcolumn(
        name = "Reason",
        type_ = "string",
        json_path = ".status.conditions[?(@.type==\"Ready\")].reason",
        description = "Reason of the Ready condition",
        priority = 1
    ),
    printcolumn(
        name = "Differs",
        type_ = "string",
        json_path = ".status.conditions[?(@.type==\"SpecApplied\")].reason",
        description = "Why the spec cannot be applied",
        priority = 1
    ),
    printcolumn(
        name = "Paused",
        type_ = "string",
        json_path = ".status.conditions[?(@.type==\"Paused\")].status",
        description = "Whether partition creation and reassignment are paused",
        priority = 1
    ),
    printcolumn(name = "Age", type_ = "date", json_path = ".metadata.creationTimestamp")
)]
#[serde(rename_all = "camelCase")]
pub struct KafkaTopicSpec {
    /// Name of the KafkaCluster; NAMESPACE/NAME for one in another namespace whose spec.namespaces allows this one.
    /// It cannot be changed after the partitions are created.
    #[schemars(length(min = 1, max = 253))]
    pub cluster: String,
    /// Kafka topic name, if it differs from the name of this object (`Orders.v1`). It cannot be changed after
    /// the partitions are created.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(length(max = 249))]
    pub topic_name: Option<String>,
    /// Number of partitions. It can be increased but not decreased.
    #[serde(default = "one")]
    #[schemars(range(min = 1, max = 10_000))]
    pub partitions: i32,
    /// Replication factor. Changing it adds or removes replicas. If omitted, the topic rises to the cluster's
    /// default.replication.factor, and loses replicas only in a confirmed scale-down.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(range(min = 1, max = 64))]
    pub replicas: Option<i32>,
    /// Topic configuration, with Kafka's config keys. A removed key reverts to the cluster's default.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    #[serde(deserialize_with = "crate::configs::deserialize::topic_config")]
    #[schemars(schema_with = "crate::configs::topic_config_schema")]
    pub config: BTreeMap<String, ConfigValue>,
}

/// Returns Kafka's default for `num.partitions`.
fn one() -> i32 {
    1
}

/// The observed state of a topic.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct KafkaTopicStatus {
    /// Conditions. Ready reports whether every partition has a leader and, if not, what to do.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    #[schemars(extend("x-kubernetes-list-type" = "map", "x-kubernetes-list-map-keys" = ["type"]))]
    pub conditions: Vec<Condition>,
    /// The spec generation that this status describes, or -1 until the operator has reconciled the resource.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub observed_generation: Option<i64>,
    /// The KafkaCluster that has the topic's partitions.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub cluster: Option<String>,
    /// The topic id. A topic that is re-created under the same name gets a new id.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub topic_id: Option<String>,
    /// Kafka topic name.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub topic_name: Option<String>,
    /// Partitions that exist.
    #[serde(default)]
    pub partitions: i32,
    /// Replicas of each partition.
    #[serde(default)]
    pub replicas: i32,
    /// Partitions without a leader.
    #[serde(default)]
    pub offline_partitions: i32,
    /// Partitions with an out-of-sync replica.
    #[serde(default)]
    pub under_replicated_partitions: i32,
    /// Partitions that are being reassigned, including changes of the replication factor.
    #[serde(default)]
    pub reassigning_partitions: i32,
    /// Completed one-time requests, keyed by annotation. A completed request is ignored if it stays in the
    /// annotation or is re-applied. To repeat it, append `#` and any text.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub carried_out: CompletedRequests,
}

impl KafkaTopic {
    /// Returns the topic id. It comes from the annotation, which survives backup and restore; else from the
    /// status, in case the annotation was lost; else from the object's UID.
    ///
    /// Returns `None` if the object is not yet stored in the API server, or if the annotation is invalid.
    #[must_use]
    pub fn topic_id(&self) -> Option<Uuid> {
        let noted = self.annotations().get(names::TOPIC_ID);
        let known = || self.status.as_ref().and_then(|status| status.topic_id.as_ref());
        match noted.or_else(known) {
            Some(id) => names::parse_topic_id(id),
            None => self.own_id(),
        }
    }

    /// Returns the name of the KafkaMirror that the topic belongs to.
    #[must_use]
    pub fn mirror(&self) -> Option<&str> {
        self.annotations().get(names::MIRROR).map(String::as_str).filter(|name| !name.is_empty())
    }

    /// Returns the KafkaTopic's UID, which can serve as a topic id that no other KafkaTopic has.
    #[must_use]
    pub fn own_id(&self) -> Option<Uuid> {
        self.metadata.uid.as_deref().and_then(|uid| Uuid::parse_str(uid).ok())
    }

    /// Returns the name of the topic's KafkaCluster. Once the partitions exist, a change of `spec.cluster` is
    /// ignored.
    #[must_use]
    pub fn cluster_name(&self) -> &str {
        self.established_status().and_then(|status| status.cluster.as_deref()).unwrap_or(&self.spec.cluster)
    }

    /// Returns the Kafka topic name. After the partitions are created, changes of the spec are ignored.
    #[must_use]
    pub fn topic_name(&self) -> &str {
        self.established_status()
            .and_then(|status| status.topic_name.as_deref())
            .unwrap_or_else(|| self.requested_name())
    }

    fn established_status(&self) -> Option<&KafkaTopicStatus> {
        self.status.as_ref().filter(|status| status.partitions > 0)
    }

    /// Returns the condition reason and message for spec changes that cannot be applied to a topic that has
    /// `partitions` partitions. Returns `None` if there are none, or if the topic does not exist yet.
    #[must_use]
    pub fn unapplied_spec(&self, partitions: i32) -> Option<(Reason, String)> {
        let (cluster, name, spec) = (self.cluster_name(), self.topic_name(), &self.spec);
        let mut all = Vec::new();
        if spec.cluster != cluster {
            let message = format!("spec.cluster is {}, but the topic belongs to {cluster}", spec.cluster);
            all.push((
                Reason::ClusterStays,
                format!("{message}: revert it, and create a new KafkaTopic to use another cluster"),
            ));
        }
        if self.requested_name() != name {
            let message =
                format!("spec.topicName is {}, but the topic is named {name}", self.requested_name());
            all.push((
                Reason::NameStays,
                format!("{message}: revert it, and create a new KafkaTopic to use another name"),
            ));
        }
        let requested = spec.partitions;
        if requested < partitions {
            let message = format!("spec.partitions is {requested}, but the topic has {partitions}");
            all.push((
                Reason::PartitionsStay,
                format!("{message}: the partition count cannot be reduced, so revert it"),
            ));
        } else if requested > partitions && names::is_internal(name) {
            let message =
                format!("spec.partitions is {requested}, but this internal topic keeps {partitions}");
            let why = "changing the count would move groups and transactions to other coordinators, so \
                 revert it";
            all.push((Reason::PartitionsStay, format!("{message}: {why}")));
        } else if requested > partitions && self.is_local_schemas_topic() {
            let message = format!("spec.partitions is {requested}, but {name} keeps {partitions}");
            let why = crate::schemas_topic::ONE_PARTITION;
            all.push((Reason::PartitionsStay, format!("{message}: {why}, so revert it")));
        }
        let (reason, _) = all.first().filter(|_| partitions > 0)?;
        Some((*reason, all.iter().map(|(_, message)| message.as_str()).collect::<Vec<_>>().join("; ")))
    }

    /// Returns `spec.topicName`, else the object's name.
    fn requested_name(&self) -> &str {
        match &self.spec.topic_name {
            Some(name) => name,
            None => self.metadata.name.as_deref().unwrap_or_default(),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn topic(spec: &str, served: bool) -> KafkaTopic {
        let mut topic = KafkaTopic::new("a", serde_yaml::from_str(spec).unwrap());
        topic.status = served.then(|| KafkaTopicStatus {
            cluster: Some("demo".to_owned()),
            topic_name: Some("a".to_owned()),
            partitions: 3,
            ..KafkaTopicStatus::default()
        });
        topic
    }

    #[test]
    fn existing_topic_keeps_cluster_name_and_partitions() {
        for (spec, cluster, name, differs) in [
            ("{cluster: demo, partitions: 3}", "demo", "a", None),
            ("{cluster: demo, partitions: 4}", "demo", "a", None),
            ("{cluster: demo, partitions: 3, topicName: a}", "demo", "a", None),
            ("{cluster: demo, partitions: 2}", "demo", "a", Some("PartitionsStay")),
            ("{cluster: demo, partitions: 3, topicName: b}", "demo", "b", Some("NameStays")),
            ("{cluster: other, partitions: 1, topicName: b}", "other", "b", Some("ClusterStays")),
        ] {
            let served = topic(spec, true);
            assert_eq!((served.cluster_name(), served.topic_name()), ("demo", "a"), "{spec}");
            assert_eq!(served.unapplied_spec(3).map(|(reason, _)| reason.as_str()), differs, "{spec}");
            let new = topic(spec, false);
            assert_eq!(
                (new.cluster_name(), new.topic_name(), new.unapplied_spec(0)),
                (cluster, name, None),
                "{spec}"
            );
        }
    }
}
