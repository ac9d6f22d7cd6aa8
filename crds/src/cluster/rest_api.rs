//! `spec.restApi` of a KafkaCluster.

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

/// The brokers' HTTP API for records.
// Atomic, because server-side apply would otherwise store null instead of `{}` when the last field is removed.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[schemars(extend("x-kubernetes-map-type" = "atomic"))]
pub struct RestApi {
    /// Port of the API.
    #[serde(default = "default_port")]
    #[schemars(range(min = 1024, max = 65535))]
    pub port: u16,
    /// Name of the listener whose TLS and authentication HTTP clients must use. By default, they can use
    /// those of any listener.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(length(min = 1, max = 11))]
    pub listener: Option<String>,
}

fn default_port() -> u16 {
    8082
}
