//! Other namespaces whose topics and users a cluster takes.
//!
//! An object there, the *original*, names its cluster as `NAMESPACE/NAME`, which no broker takes for its own. The operator keeps a
//! *delegate* for it in the cluster's namespace.

use k8s_openapi::apimachinery::pkg::apis::meta::v1::LabelSelector;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

/// Annotation of a delegate: its original, as `NAMESPACE/NAME`. A person writes it to hand a topic or user over to a namespace.
pub const DELEGATE_OF: &str = "milena.dev/delegate-of";
/// Annotation of a delegate: what the operator notes of its original, as JSON.
pub const ORIGINAL: &str = "milena.dev/original";
/// Label of a delegate: the namespace of its original.
pub const NAMESPACE: &str = "milena.dev/namespace";

/// Other namespaces that may have KafkaTopics and KafkaUsers of a cluster.
// Atomic for the sake of `selector: {}`, as `spec.zookeeper` is.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
#[schemars(extend("x-kubernetes-map-type" = "atomic"))]
pub struct Namespaces {
    /// Labels of those namespaces; {} is all. Where a namespace is no longer among them, its topics stay and its users lose their
    /// passwords and rights.
    pub selector: LabelSelector,
    /// Which rights and quotas those namespaces can give to their users.
    #[serde(default)]
    pub rights: NamespaceRights,
}

/// Which rights a namespace can give to its users.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub enum NamespaceRights {
    /// To its own topics, and to groups and transactional ids that are named after it.
    #[default]
    Own,
    /// All that a KafkaUser in the cluster's namespace can have: to the topics of others, and to the cluster.
    Any,
}

/// Namespace and name in `NAMESPACE/NAME`; none for a name alone.
#[must_use]
pub fn split(reference: &str) -> Option<(&str, &str)> {
    reference.split_once('/')
}
