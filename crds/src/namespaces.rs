//! Topics and users in namespaces other than their cluster's.
//!
//! Such an object, the *original*, refers to its cluster as `NAMESPACE/NAME`, so brokers ignore it. The
//! operator maintains a *delegate* object for it in the cluster's namespace.

use k8s_openapi::apimachinery::pkg::apis::meta::v1::LabelSelector;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

/// Annotation of a delegate, which is a KafkaTopic or KafkaUser in the cluster's namespace that represents
/// one in another namespace. The value names that other object, as `NAMESPACE/NAME`. Users set the annotation
/// to hand an existing topic or user over to another namespace.
pub const DELEGATE_OF: &str = "milena.dev/delegate-of";
/// Annotation of a delegate (see [`DELEGATE_OF`]): JSON in which the operator stores what it knows about the
/// original, the KafkaTopic or KafkaUser in another namespace.
pub const ORIGINAL: &str = "milena.dev/original";
/// Label of a delegate (see [`DELEGATE_OF`]): the namespace of the KafkaTopic or KafkaUser that it
/// represents.
pub const NAMESPACE: &str = "milena.dev/namespace";

/// Other namespaces that may contain KafkaTopics and KafkaUsers for a cluster.
// The schema marks this object as atomic, because server-side apply would otherwise not preserve an empty
// `selector: {}`.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
#[schemars(extend("x-kubernetes-map-type" = "atomic"))]
pub struct Namespaces {
    /// Label selector for the namespaces; {} selects all. If a namespace stops matching, its topics are kept
    /// and its users lose their credentials and ACLs.
    pub selector: LabelSelector,
    /// Which ACLs and quotas those namespaces can grant to their users.
    #[serde(default)]
    pub rights: NamespaceRights,
}

/// Which ACLs a namespace can grant to its users.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub enum NamespaceRights {
    /// Only ACLs for the namespace's own topics, and for groups and transactional ids that are named after
    /// the namespace.
    #[default]
    Own,
    /// Any ACL that a KafkaUser in the cluster's namespace can have, including for other namespaces' topics
    /// and the cluster.
    Any,
}

/// Splits `NAMESPACE/NAME`. Returns `None` for a bare name.
#[must_use]
pub fn split(reference: &str) -> Option<(&str, &str)> {
    reference.split_once('/')
}
