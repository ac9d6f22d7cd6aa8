//! KafkaTopic: a topic, made by a user or by a Kafka client.
// Columns of one type look like attributes given twice.
#![allow(clippy::duplicated_attributes)]

pub mod requests;

use std::collections::BTreeMap;

use k8s_openapi::apimachinery::pkg::apis::meta::v1::Condition;
use kube::{CustomResource, ResourceExt as _};
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use uuid::Uuid;

use crate::{ConfigValue, names};
use requests::CarriedOut;

/// Most partitions that one topic may have.
pub const MAX_PARTITIONS: i32 = 10_000;

/// What the user wants of a topic.
#[derive(CustomResource, Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[kube(
    group = "milena.dev",
    version = "v1alpha1",
    kind = "KafkaTopic",
    plural = "kafkatopics",
    shortname = "kt",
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
        description = "Its KafkaCluster"
    ),
    printcolumn(
        name = "Partitions",
        type_ = "integer",
        json_path = ".spec.partitions",
        description = "Partitions wanted"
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
        description = "Partitions of which some replica is not in sync"
    ),
    printcolumn(
        name = "Reason",
        type_ = "string",
        json_path = ".status.conditions[?(@.type==\"Ready\")].reason",
        description = "Why, in one word",
        priority = 1
    ),
    printcolumn(
        name = "Differs",
        type_ = "string",
        json_path = ".status.conditions[?(@.type==\"SpecApplied\")].reason",
        description = "What the object says and the topic cannot follow",
        priority = 1
    ),
    printcolumn(
        name = "Paused",
        type_ = "string",
        json_path = ".status.conditions[?(@.type==\"Paused\")].status",
        description = "Whether no partition is made or moved",
        priority = 1
    ),
    printcolumn(name = "Age", type_ = "date", json_path = ".metadata.creationTimestamp")
)]
#[serde(rename_all = "camelCase")]
pub struct KafkaTopicSpec {
    /// Name of the KafkaCluster; NAMESPACE/NAME for one in another namespace whose spec.namespaces allows this one.
    /// A topic that has partitions stays in its cluster.
    #[schemars(length(min = 1, max = 253))]
    pub cluster: String,
    /// Kafka's name of the topic, where it is not the name of this object (`Orders.v1`). A topic that has
    /// partitions keeps its name.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(length(max = 249))]
    pub topic_name: Option<String>,
    /// How many partitions the topic has. More are made; none is taken away.
    #[serde(default = "one")]
    #[schemars(range(min = 1, max = 10_000))]
    pub partitions: i32,
    /// How many brokers hold a copy of each partition. Where it changes, replicas are added or removed. Left out: the
    /// cluster's default.replication.factor when the topic is made, and then what the topic has.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(range(min = 1, max = 64))]
    pub replicas: Option<i32>,
    /// Topic settings under Kafka's own names. A setting that is taken out goes back to the cluster's default.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    #[schemars(schema_with = "crate::settings::topic_config_schema")]
    pub config: BTreeMap<String, ConfigValue>,
}

/// Kafka's own default of num.partitions.
fn one() -> i32 {
    1
}

/// What the operator sees of a topic.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct KafkaTopicStatus {
    /// Conditions; the one of type Ready says whether every partition has a leader, and if not what to do.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    #[schemars(extend("x-kubernetes-list-type" = "map", "x-kubernetes-list-map-keys" = ["type"]))]
    pub conditions: Vec<Condition>,
    /// The generation of the spec that this status speaks of.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub observed_generation: Option<i64>,
    /// The KafkaCluster that has the topic's partitions.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub cluster: Option<String>,
    /// The topic's id. A topic made anew under an old name has another one.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub topic_id: Option<String>,
    /// Kafka's name of the topic.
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
    /// Partitions of which some replica is not in sync.
    #[serde(default)]
    pub under_replicated_partitions: i32,
    /// Partitions that move to other brokers, or to more or fewer of them.
    #[serde(default)]
    pub reassigning_partitions: i32,
    /// Requests that were carried out, by the annotation that asked for them. One that stands there still, or again, asks for
    /// nothing new; with `#` and anything behind it, it does.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub carried_out: CarriedOut,
}

impl KafkaTopic {
    /// The id of the topic: what the annotation says, which goes with the object where it is backed up and restored; else
    /// what the operator knows it by, for the annotation may have been lost; else the object's uid.
    ///
    /// `None` for an object that the API server has not seen yet, or whose annotation is no UUID.
    #[must_use]
    pub fn topic_id(&self) -> Option<Uuid> {
        let noted = self.annotations().get(names::TOPIC_ID);
        let known = || self.status.as_ref().and_then(|status| status.topic_id.as_ref());
        match noted.or_else(known) {
            Some(id) => Uuid::parse_str(id).ok(),
            None => self.own_id(),
        }
    }

    /// The name of the KafkaMirror that the topic belongs to.
    #[must_use]
    pub fn mirror(&self) -> Option<&str> {
        self.annotations().get(names::MIRROR).map(String::as_str).filter(|name| !name.is_empty())
    }

    /// The id that no other object has: its uid.
    #[must_use]
    pub fn own_id(&self) -> Option<Uuid> {
        self.metadata.uid.as_deref().and_then(|uid| Uuid::parse_str(uid).ok())
    }

    /// The KafkaCluster that the topic belongs to. One that has partitions stays there, whatever the object says since.
    #[must_use]
    pub fn cluster_name(&self) -> &str {
        self.served().and_then(|status| status.cluster.as_deref()).unwrap_or(&self.spec.cluster)
    }

    /// Kafka's name of the topic. One that has partitions keeps the name that clients know, whatever the object says since.
    #[must_use]
    pub fn topic_name(&self) -> &str {
        self.served().and_then(|status| status.topic_name.as_deref()).unwrap_or_else(|| self.asked_name())
    }

    fn served(&self) -> Option<&KafkaTopicStatus> {
        self.status.as_ref().filter(|status| status.partitions > 0)
    }

    /// What the object says that a topic with so many partitions cannot follow: in one word, and what to do. None where the topic
    /// is as it says, or is still to be made.
    #[must_use]
    pub fn not_followed(&self, partitions: i32) -> Option<(&'static str, String)> {
        let (cluster, name, spec) = (self.cluster_name(), self.topic_name(), &self.spec);
        let mut all = Vec::new();
        if spec.cluster != cluster {
            let message = format!("spec.cluster is {}, and the topic belongs to {cluster}", spec.cluster);
            all.push(("ClusterStays", format!("{message}: make a new KafkaTopic for another")));
        }
        if self.asked_name() != name {
            let message = format!("spec.topicName asks for {}, and the topic is {name}", self.asked_name());
            all.push(("NameStays", format!("{message}: make a new KafkaTopic for another")));
        }
        let asked = spec.partitions;
        if asked < partitions {
            let message = format!("spec.partitions is {asked}, and the topic has {partitions}");
            all.push(("PartitionsStay", format!("{message}: partitions never go, for records lie in them")));
        } else if asked > partitions && names::is_internal(name) {
            let message = format!("spec.partitions is {asked}, and the topic stays with {partitions}");
            let why = "groups and transactions are found by the number of its partitions";
            all.push(("PartitionsStay", format!("{message}: {why}")));
        }
        let (reason, _) = all.first().filter(|_| partitions > 0)?;
        Some((*reason, all.iter().map(|(_, message)| message.as_str()).collect::<Vec<_>>().join("; ")))
    }

    /// The name that the object asks for: `spec.topicName`, else its own.
    fn asked_name(&self) -> &str {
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
    fn a_topic_that_has_partitions_stays_what_it_is() {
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
            assert_eq!(served.not_followed(3).map(|(reason, _)| reason), differs, "{spec}");
            let new = topic(spec, false);
            assert_eq!(
                (new.cluster_name(), new.topic_name(), new.not_followed(0)),
                (cluster, name, None),
                "{spec}"
            );
        }
    }
}
