//! What people set on the brokers' pods.

use std::borrow::Cow;
use std::collections::BTreeMap;

use k8s_openapi::api::core::v1::{Affinity, LocalObjectReference, Toleration, TopologySpreadConstraint};
use schemars::{JsonSchema, Schema, SchemaGenerator, json_schema};
use serde::{Deserialize, Serialize};
use serde_json::Value;

/// Where the brokers' pods run and what they carry.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct PodOptions {
    /// Labels to add to the pods. Those that the operator sets win.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub labels: BTreeMap<String, String>,
    /// Annotations to add to the pods. Those that the operator sets win.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub annotations: BTreeMap<String, String>,
    /// Labels that a node must have.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub node_selector: BTreeMap<String, String>,
    /// Taints of nodes that the pods tolerate.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub tolerations: Vec<Toleration>,
    /// Affinity of the pods. Left out: brokers keep apart from each other by node where they can.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub affinity: Option<Affinity>,
    /// How the pods spread over the cluster. Left out: evenly over zones where there are zones.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub topology_spread_constraints: Option<Vec<TopologySpreadConstraint>>,
    /// Priority class of the pods.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(length(min = 1, max = 253))]
    pub priority_class_name: Option<String>,
    /// Secrets with which the image is pulled.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub image_pull_secrets: Vec<LocalObjectReference>,
    /// The pod's securityContext, laid over the operator's. `{}` leaves user and groups to the platform.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub security_context: Option<PodPart>,
    /// The securityContext of the broker's container, laid over the operator's.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub container_security_context: Option<PodPart>,
    /// Further environment variables of the broker, as in a container's env.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub env: Vec<PodPart>,
    /// Further volumes, as in a pod's volumes.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub volumes: Vec<PodPart>,
    /// Where the broker's container has them, as in a container's volumeMounts.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub volume_mounts: Vec<PodPart>,
    /// Containers that run beside the broker.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub sidecars: Vec<PodPart>,
    /// Containers that run before the broker; with restartPolicy Always, also beside it and after it.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub init_containers: Vec<PodPart>,
}

impl PodOptions {
    pub(super) fn is_default(&self) -> bool {
        *self == Self::default()
    }
}

/// A part of a pod as Kubernetes defines it, which the operator checks. Its schema would make the definition too large for
/// `kubectl apply`, and its type the broker larger.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[serde(transparent)]
pub struct PodPart(pub Value);

impl JsonSchema for PodPart {
    fn schema_name() -> Cow<'static, str> {
        "PodPart".into()
    }

    fn inline_schema() -> bool {
        true
    }

    fn json_schema(_: &mut SchemaGenerator) -> Schema {
        json_schema!({
            "type": "object", "x-kubernetes-preserve-unknown-fields": true, "x-kubernetes-map-type": "atomic",
        })
    }
}
