//! KafkaConnector: one connector on the workers of a KafkaConnect.
// Columns of one type look like attributes given twice.
#![allow(clippy::duplicated_attributes)]

use std::collections::BTreeMap;

use k8s_openapi::apimachinery::pkg::apis::meta::v1::{Condition, Time};
use kube::CustomResource;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use crate::cluster::PodPart;
use crate::connect::Setting;
use crate::topic::requests::{CarriedOut, Remembers};

/// Annotation of a KafkaConnector, with any text: the connector and its tasks restart.
pub const RESTART: &str = "milena.dev/restart";
/// Annotation of a KafkaConnector: the number of a task that is to restart.
pub const RESTART_TASK: &str = "milena.dev/restart-task";
/// Annotation of a KafkaConnector, with any text: the connector forgets its offsets.
pub const RESET_OFFSETS: &str = "milena.dev/reset-offsets";
/// Annotation of a KafkaConnector: offsets to go on from, as JSON in the form of `status.offsets`.
pub const ALTER_OFFSETS: &str = "milena.dev/alter-offsets";

/// What the user wants of a connector.
#[derive(CustomResource, Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[kube(
    group = "milena.dev",
    version = "v1alpha1",
    kind = "KafkaConnector",
    plural = "kafkaconnectors",
    shortname = "kctr",
    category = "milena",
    namespaced,
    status = "KafkaConnectorStatus",
    doc = "A connector of Apache Kafka Connect, with the name of this object, on the workers of a KafkaConnect.",
    selectable = ".spec.connect",
    printcolumn(
        name = "Connect",
        type_ = "string",
        json_path = ".spec.connect",
        description = "Its KafkaConnect"
    ),
    printcolumn(
        name = "Ready",
        type_ = "string",
        json_path = ".status.conditions[?(@.type==\"Ready\")].status",
        description = "Whether it and its tasks are as the spec says"
    ),
    printcolumn(
        name = "Reason",
        type_ = "string",
        json_path = ".status.conditions[?(@.type==\"Ready\")].reason",
        description = "How it fares, in one word"
    ),
    printcolumn(
        name = "Tasks",
        type_ = "integer",
        json_path = ".status.runningTasks",
        description = "Tasks that run"
    ),
    printcolumn(
        name = "Lag",
        type_ = "integer",
        json_path = ".status.lag",
        description = "Records that a sink has yet to commit"
    ),
    printcolumn(
        name = "Restarts",
        type_ = "integer",
        json_path = ".status.restarts",
        description = "Restarts since it last ran well"
    ),
    printcolumn(
        name = "Class",
        type_ = "string",
        json_path = ".spec.class",
        description = "Its class",
        priority = 1
    ),
    printcolumn(name = "Age", type_ = "date", json_path = ".metadata.creationTimestamp")
)]
#[serde(rename_all = "camelCase")]
pub struct KafkaConnectorSpec {
    /// Name of the KafkaConnect, in this namespace.
    #[schemars(length(min = 1, max = 253))]
    pub connect: String,
    /// The connector's class: one of status.connectorPlugins of the KafkaConnect.
    #[schemars(length(min = 1, max = 1024))]
    pub class: String,
    /// The version of the class, where workers have several (Kafka 4.1 and newer).
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(length(min = 1, max = 253))]
    pub version: Option<String>,
    /// Most tasks that it may have. Left out: one.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(range(min = 1))]
    pub tasks_max: Option<i32>,
    /// The connector's settings. ${secrets:NAME:KEY} stands for a key of a Secret in this namespace.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub config: BTreeMap<String, Setting>,
    /// Whether it runs. Paused tasks keep their connections; a stopped connector has no tasks.
    #[serde(default)]
    pub state: ConnectorState,
    /// Whether what has failed is restarted. Left out: it is, with growing pauses and without end.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub auto_restart: Option<AutoRestart>,
}

/// Whether a connector runs.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "lowercase")]
pub enum ConnectorState {
    /// It moves records.
    #[default]
    Running,
    /// Its tasks wait.
    Paused,
    /// It has no tasks.
    Stopped,
}

/// Whether a connector or task that has failed is restarted.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct AutoRestart {
    /// With false it stays as it is.
    #[serde(default = "enabled")]
    pub enabled: bool,
    /// After so many restarts in a row it stays as it is. Left out: no limit.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(range(min = 0))]
    pub max_restarts: Option<i32>,
}

fn enabled() -> bool {
    true
}

/// What the operator sees of a connector.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase", default)]
pub struct KafkaConnectorStatus {
    /// Conditions; the one of type Ready says whether connector and tasks are as the spec says, and if not why.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    #[schemars(extend("x-kubernetes-list-type" = "map", "x-kubernetes-list-map-keys" = ["type"]))]
    pub conditions: Vec<Condition>,
    /// The generation of the spec that this status speaks of.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub observed_generation: Option<i64>,
    /// source or sink.
    #[serde(rename = "type", skip_serializing_if = "Option::is_none")]
    pub kind: Option<String>,
    /// The state of the connector itself, as Kafka Connect says it: RUNNING, PAUSED, STOPPED, FAILED, UNASSIGNED, RESTARTING.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub state: Option<String>,
    /// Tasks that run.
    pub running_tasks: i32,
    /// Its first 200 tasks.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub tasks: Vec<TaskStatus>,
    /// The first 200 topics that it has used.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub topics: Vec<String>,
    /// Its committed offsets, each with partition and offset as the connector defines them; up to 32 KB of them.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub offsets: Vec<PodPart>,
    /// Of a sink on a KafkaCluster: records behind its committed offsets.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub lag: Option<i64>,
    /// How often the operator has restarted it since it last ran well, or since its spec changed.
    pub restarts: i32,
    /// When it did so last.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub last_restart: Option<Time>,
    /// When it does so next.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub next_restart: Option<Time>,
    /// Requests that were carried out, by the annotation that asked for them. One that stands there still, or again, asks for
    /// nothing new; with `#` and anything behind it, it does.
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    pub carried_out: CarriedOut,
}

/// How one task fares.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(default)]
pub struct TaskStatus {
    /// Its number.
    pub id: i32,
    /// Its state, as Kafka Connect says it.
    pub state: String,
    /// The pod in which it runs.
    pub worker: String,
    /// Why it has failed. The pod's log has the stack trace.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub error: Option<String>,
}

impl Remembers for KafkaConnector {
    fn carried_out(&self) -> Option<&CarriedOut> {
        self.status.as_ref().map(|status| &status.carried_out)
    }
}
