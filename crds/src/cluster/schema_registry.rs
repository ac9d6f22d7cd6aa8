//! `spec.schemaRegistry` of a KafkaCluster.

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use crate::names;

/// The brokers' schema registry.
// The CRD's OpenAPI schema marks this object as atomic. Otherwise, if a user removes its last field,
// server-side apply stores null instead of `{}`.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[schemars(extend("x-kubernetes-map-type" = "atomic"))]
pub struct SchemaRegistry {
    /// Port of the registry.
    #[serde(default = "default_port")]
    #[schemars(range(min = 1024, max = 65535))]
    pub port: u16,
    /// Name of a listener. Registry clients must then use that listener's TLS and authentication. By default,
    /// they can use those of any listener.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(length(min = 1, max = 11))]
    pub listener: Option<String>,
}

impl super::KafkaClusterSpec {
    /// Returns the URL of the cluster's schema registry, if it has one. Uses HTTPS if TLS is available.
    #[must_use]
    pub fn schema_registry_url(&self, name: &str, namespace: &str) -> Option<String> {
        let SchemaRegistry { port, listener } = self.schema_registry.as_ref()?;
        let mut listeners = self.listeners.iter().flatten();
        let has_tls = listeners.any(|one| one.tls && listener.as_ref().is_none_or(|name| *name == one.name));
        let scheme = if has_tls { "https" } else { "http" };
        Some(format!("{scheme}://{}.{namespace}.svc:{port}", names::bootstrap_service(name)))
    }
}

fn default_port() -> u16 {
    names::SCHEMAS_PORT
}
