//! KafkaConnect: workers of Apache Kafka Connect, shaped as users of Strimzi know them.
// Columns of one type look like attributes given twice.
#![allow(clippy::duplicated_attributes)]

use std::borrow::Cow;
use std::collections::BTreeMap;

use k8s_openapi::apimachinery::pkg::apis::meta::v1::Condition;
use kube::CustomResource;
use schemars::{JsonSchema, Schema, SchemaGenerator};
use serde::{Deserialize, Serialize};
use serde_json::Value;

use crate::ConfigValue;
use crate::cluster::PodPart;
use crate::user::AclRule;

/// Label on every object of a KafkaConnect: its name.
pub const CONNECT: &str = "milena.dev/connect";

/// What the user wants of a group of workers.
#[derive(CustomResource, Clone, Debug, PartialEq, Serialize, Deserialize, JsonSchema)]
#[kube(
    group = "milena.dev",
    version = "v1alpha1",
    kind = "KafkaConnect",
    plural = "kafkaconnects",
    shortname = "kcon",
    category = "milena",
    namespaced,
    status = "KafkaConnectStatus",
    doc = "Workers of Apache Kafka Connect, which run the KafkaConnectors that name them.",
    scale(
        spec_replicas_path = ".spec.replicas",
        status_replicas_path = ".status.replicas",
        label_selector_path = ".status.selector"
    ),
    printcolumn(
        name = "Cluster",
        type_ = "string",
        json_path = ".spec.cluster",
        description = "Its KafkaCluster"
    ),
    printcolumn(
        name = "Workers",
        type_ = "integer",
        json_path = ".status.readyReplicas",
        description = "Workers that serve"
    ),
    printcolumn(
        name = "Ready",
        type_ = "string",
        json_path = ".status.conditions[?(@.type==\"Ready\")].status",
        description = "Whether all workers serve as the spec says"
    ),
    printcolumn(
        name = "Reason",
        type_ = "string",
        json_path = ".status.conditions[?(@.type==\"Ready\")].reason",
        description = "Why, in one word"
    ),
    printcolumn(name = "Age", type_ = "date", json_path = ".metadata.creationTimestamp")
)]
#[serde(rename_all = "camelCase")]
pub struct KafkaConnectSpec {
    /// Name of the KafkaCluster; NAMESPACE/NAME for one in another namespace whose spec.namespaces allows this one.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(length(min = 1, max = 253))]
    pub cluster: Option<String>,
    /// Instead of cluster: host:port of brokers of any Kafka. config then says how workers encrypt and log in.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(length(min = 1, max = 4096))]
    pub bootstrap_servers: Option<String>,
    /// The listener of the KafkaCluster at which workers connect. Left out: one inside Kubernetes, with a login if there is one.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(length(min = 1, max = 11))]
    pub listener: Option<String>,
    /// The KafkaUser in this namespace as which workers log in. Left out: the operator makes <name>-connect where one is needed.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(length(min = 1, max = 253))]
    pub user: Option<String>,
    /// What the KafkaUser <name>-connect may do beyond what workers need for themselves, as in a KafkaUser. Left out: read,
    /// write and make all topics, and use all groups.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub acls: Option<Vec<AclRule>>,
    /// An image with Apache Kafka Connect, Java and a shell: Apache Kafka's, Strimzi's, Debezium's, Confluent's, or one built on these.
    #[schemars(length(min = 1, max = 1024))]
    pub image: String,
    /// How many workers run.
    #[serde(default = "one_worker")]
    #[schemars(range(min = 0, max = 1000))]
    pub replicas: i32,
    /// Connectors, converters and transformations from other images.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    #[schemars(length(max = 64), extend("x-kubernetes-list-type" = "map", "x-kubernetes-list-map-keys" = ["name"]))]
    pub plugins: Vec<Plugin>,
    /// The workers' group. Left out: <name>-connect, behind "<namespace>." where the cluster is in another namespace.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(length(min = 1, max = 240))]
    pub group_id: Option<String>,
    /// The topic with the connectors' settings. Left out: <groupId>-configs.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(length(min = 1, max = 249))]
    pub config_storage_topic: Option<String>,
    /// The topic with the offsets of source connectors. Left out: <groupId>-offsets.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(length(min = 1, max = 249))]
    pub offset_storage_topic: Option<String>,
    /// The topic with the states of connectors and tasks. Left out: <groupId>-status.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(length(min = 1, max = 249))]
    pub status_storage_topic: Option<String>,
    /// Worker settings under Kafka Connect's own names. ${secrets:NAME:KEY} stands for a key of a Secret in this namespace.
    /// Workers restart one by one for a change.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub config: BTreeMap<String, Setting>,
    /// Options of the JVM, for example -Xmx2g. The heap is otherwise 70% of the memory limit, or 1 GB without a limit.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub jvm_options: Vec<String>,
    /// Log levels by logger, for example io.debezium: DEBUG. That of root is INFO unless it is set here.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub loggers: BTreeMap<String, String>,
    /// CPU and memory of each worker, as in a container's resources. Left out: it requests 100m and 512Mi, and has no limits.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub resources: Option<PodPart>,
    /// Pods that may reach the workers' REST interface beside the operator, as in `from` of a NetworkPolicy.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub network_policy_peers: Vec<PodPart>,
    /// Where the workers' pods run and what they carry.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub pod: Option<WorkerPod>,
}

fn one_worker() -> i32 {
    1
}

/// Classes that are loaded together, and apart from those of other plugins.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct Plugin {
    /// Its name.
    #[schemars(length(min = 1, max = 63), regex(pattern = "^[a-zA-Z0-9][-a-zA-Z0-9_.]*$"))]
    pub name: String,
    /// The images with its jars.
    #[schemars(length(min = 1, max = 16))]
    pub artifacts: Vec<Artifact>,
}

/// An image with jars.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct Artifact {
    /// How workers get its files.
    #[serde(rename = "type", default)]
    pub kind: ArtifactType,
    /// The image.
    #[schemars(length(min = 1, max = 1024))]
    pub reference: String,
    /// The folder in the image that has the jars. Left out: the whole image, which only the type image can take.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(length(min = 1, max = 1024))]
    pub path: Option<String>,
    /// When the image is pulled.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(extend("enum" = ["Always", "IfNotPresent", "Never"]))]
    pub pull_policy: Option<String>,
}

/// How workers get the files of an image.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "lowercase")]
pub enum ArtifactType {
    /// It is mounted, where Kubernetes has image volumes.
    #[default]
    Image,
    /// An init container copies them with the image's own `cp`, in any Kubernetes.
    Copy,
}

/// Where the workers' pods run and what they carry, in Kubernetes' own forms.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase", default)]
pub struct WorkerPod {
    /// Labels to add to the pods. Those that the operator sets win.
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    pub labels: BTreeMap<String, String>,
    /// Annotations to add to the pods.
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    pub annotations: BTreeMap<String, String>,
    /// Labels that a node must have.
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    pub node_selector: BTreeMap<String, String>,
    /// Taints of nodes that the pods tolerate.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub tolerations: Vec<PodPart>,
    /// Affinity of the pods.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub affinity: Option<PodPart>,
    /// How the pods spread over the cluster.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub topology_spread_constraints: Vec<PodPart>,
    /// Priority class of the pods.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub priority_class_name: Option<String>,
    /// The pods' ServiceAccount. Left out: <name>-connect, which the operator makes.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub service_account_name: Option<String>,
    /// When the workers' image is pulled.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[schemars(extend("enum" = ["Always", "IfNotPresent", "Never"]))]
    pub image_pull_policy: Option<String>,
    /// Secrets with which images are pulled, each as {name: …}.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub image_pull_secrets: Vec<PodPart>,
    /// The pod's securityContext, laid over the operator's. `{}` leaves user and groups to the platform.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub security_context: Option<PodPart>,
    /// The securityContext of the worker's container, laid over the operator's.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub container_security_context: Option<PodPart>,
    /// Environment variables of the worker, as in a container's env.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub env: Vec<PodPart>,
    /// Further volumes, as in a pod's volumes.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub volumes: Vec<PodPart>,
    /// Where the worker's container has them, as in a container's volumeMounts.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub volume_mounts: Vec<PodPart>,
    /// Containers that run beside the worker.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub sidecars: Vec<PodPart>,
    /// Containers that run before the worker.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub init_containers: Vec<PodPart>,
}

/// The value of a setting of a worker or a connector, in any form that YAML has.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(transparent)]
pub struct Setting(pub Value);

impl Setting {
    /// The value as Kafka Connect reads it: a list has commas, and a map is JSON.
    #[must_use]
    pub fn text(&self) -> String {
        let plain = |value: &Value| value.as_str().map_or_else(|| value.to_string(), str::to_owned);
        match &self.0 {
            Value::Null => String::new(),
            Value::Array(items) if !items.iter().any(|item| item.is_object() || item.is_array()) => {
                items.iter().map(plain).collect::<Vec<_>>().join(",")
            }
            other => plain(other),
        }
    }
}

impl JsonSchema for Setting {
    fn inline_schema() -> bool {
        true
    }

    fn schema_name() -> Cow<'static, str> {
        "Setting".into()
    }

    fn json_schema(generator: &mut SchemaGenerator) -> Schema {
        ConfigValue::json_schema(generator)
    }
}

/// What the operator sees of the workers.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase", default)]
pub struct KafkaConnectStatus {
    /// Conditions; the one of type Ready says whether all workers serve as the spec says, and if not what to do.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    #[schemars(extend("x-kubernetes-list-type" = "map", "x-kubernetes-list-map-keys" = ["type"]))]
    pub conditions: Vec<Condition>,
    /// The generation of the spec that this status speaks of.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub observed_generation: Option<i64>,
    /// Workers that have a pod.
    pub replicas: i32,
    /// Workers that serve.
    pub ready_replicas: i32,
    /// Label selector of the workers' pods, for the scale subresource.
    pub selector: String,
    /// The workers' REST interface.
    pub url: String,
    /// The connector classes that workers have.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub connector_plugins: Vec<ConnectorPlugin>,
}

/// A class that a KafkaConnector can name.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(default)]
pub struct ConnectorPlugin {
    /// The class.
    pub class: String,
    /// source or sink.
    #[serde(rename = "type")]
    pub kind: String,
    /// Its version.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub version: Option<String>,
}
