//! KafkaSchema: the newest version of a subject in a cluster's schema registry.
// Columns of one type look like attributes given twice.
#![allow(clippy::duplicated_attributes)]

use k8s_openapi::apimachinery::pkg::apis::meta::v1::Condition;
use kube::CustomResource;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

/// What the user wants registered.
#[derive(CustomResource, Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[kube(
    group = "milena.dev",
    version = "v1alpha1",
    kind = "KafkaSchema",
    plural = "kafkaschemas",
    shortname = "ksc",
    category = "milena",
    namespaced,
    status = "KafkaSchemaStatus",
    derive = "PartialEq",
    doc = "A schema in the registry of a KafkaCluster. Each change becomes a version of its subject, unless it would break \
           readers. The versions stay when the object is deleted: records refer to them.",
    selectable = ".spec.cluster",
    printcolumn(
        name = "Cluster",
        type_ = "string",
        json_path = ".spec.cluster",
        description = "Its KafkaCluster"
    ),
    printcolumn(
        name = "Subject",
        type_ = "string",
        json_path = ".status.subject",
        description = "Its subject"
    ),
    printcolumn(
        name = "Version",
        type_ = "integer",
        json_path = ".status.version",
        description = "The version that was registered last"
    ),
    printcolumn(
        name = "Id",
        type_ = "integer",
        json_path = ".status.id",
        description = "The id that records carry"
    ),
    printcolumn(
        name = "Ready",
        type_ = "string",
        json_path = ".status.conditions[?(@.type==\"Ready\")].status",
        description = "Whether the registry has the schema"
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
pub struct KafkaSchemaSpec {
    /// Name of the KafkaCluster; NAMESPACE/NAME for one in another namespace whose spec.namespaces allows this one.
    #[schemars(length(min = 1, max = 253))]
    pub cluster: String,
    /// Kafka's name of the topic whose records have this schema: the subject is TOPIC-value, or TOPIC-key.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(length(min = 1, max = 249), regex(pattern = "^[a-zA-Z0-9._-]+$"))]
    pub topic: Option<String>,
    /// Which part of the topic's records has this schema. Left out: value.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub part: Option<RecordPart>,
    /// The subject, where no topic gives it. Left out, with topic: the name of this object.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(length(min = 1, max = 1024))]
    pub subject: Option<String>,
    /// The language of the schema.
    #[serde(rename = "type", default)]
    pub kind: SchemaType,
    /// The schema as text: in YAML, lines under `schema: |`.
    #[schemars(length(min = 1, max = 1_000_000))]
    pub schema: String,
    /// Schemas of other subjects that this one uses.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    #[schemars(length(max = 256), extend("x-kubernetes-list-type" = "map", "x-kubernetes-list-map-keys" = ["name"]))]
    pub references: Vec<SchemaReference>,
    /// Which changes the subject takes. Left out: what the registry says, BACKWARD unless that was changed.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub compatibility: Option<Compatibility>,
    /// Whether the schema is registered in its normal form, as by serialisers with normalize.schemas=true.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub normalize: bool,
}

/// A part of a record.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "lowercase")]
pub enum RecordPart {
    /// Its key.
    Key,
    /// Its value.
    Value,
}

/// The language of a schema.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "UPPERCASE")]
pub enum SchemaType {
    /// Apache Avro.
    #[default]
    Avro,
    /// JSON Schema.
    Json,
    /// Protocol Buffers.
    Protobuf,
}

/// Which changes a subject takes.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "SCREAMING_SNAKE_CASE")]
pub enum Compatibility {
    /// Any.
    None,
    /// The new version reads what the last one wrote.
    Backward,
    /// The new version reads what all versions wrote.
    BackwardTransitive,
    /// The last version reads what the new one writes.
    Forward,
    /// All versions read what the new one writes.
    ForwardTransitive,
    /// Both ways, with the last version.
    Full,
    /// Both ways, with all versions.
    FullTransitive,
}

/// A schema that another one uses.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct SchemaReference {
    /// What the schema calls it: Avro's full name of the type, the $ref of JSON Schema, the file that Protobuf imports.
    #[schemars(length(min = 1, max = 1024))]
    pub name: String,
    /// Its subject.
    #[schemars(length(min = 1, max = 1024))]
    pub subject: String,
    /// Its version. Left out: the latest, so that a new version there makes one here.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(range(min = 1))]
    pub version: Option<i32>,
}

/// What the registry has of a KafkaSchema.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct KafkaSchemaStatus {
    /// Conditions; the one of type Ready says whether the registry has the schema, and if not why it was refused.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    #[schemars(extend("x-kubernetes-list-type" = "map", "x-kubernetes-list-map-keys" = ["type"]))]
    pub conditions: Vec<Condition>,
    /// The generation of the spec that this status speaks of.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub observed_generation: Option<i64>,
    /// The subject.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub subject: Option<String>,
    /// The version that was registered last; it stays where a change is refused.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub version: Option<i32>,
    /// Its id, which records carry.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub id: Option<i32>,
    /// The compatibility that this object has set for the subject; it is taken back when the spec no longer has one.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub compatibility: Option<Compatibility>,
}

impl KafkaSchema {
    /// The subject: the one that is named, else that of the topic, else the object's name.
    #[must_use]
    pub fn subject(&self) -> String {
        match (&self.spec.subject, &self.spec.topic, self.spec.part) {
            (Some(subject), _, _) => subject.clone(),
            (None, Some(topic), Some(RecordPart::Key)) => format!("{topic}-key"),
            (None, Some(topic), _) => format!("{topic}-value"),
            (None, None, _) => self.metadata.name.clone().unwrap_or_default(),
        }
    }
}

impl SchemaType {
    /// As the registry's `schemaType` has it.
    #[must_use]
    pub fn name(self) -> &'static str {
        match self {
            Self::Avro => "AVRO",
            Self::Json => "JSON",
            Self::Protobuf => "PROTOBUF",
        }
    }
}

impl Compatibility {
    /// As the registry's `compatibility` has it.
    #[must_use]
    pub fn name(self) -> &'static str {
        match self {
            Self::None => "NONE",
            Self::Backward => "BACKWARD",
            Self::BackwardTransitive => "BACKWARD_TRANSITIVE",
            Self::Forward => "FORWARD",
            Self::ForwardTransitive => "FORWARD_TRANSITIVE",
            Self::Full => "FULL",
            Self::FullTransitive => "FULL_TRANSITIVE",
        }
    }
}
