//! Other namespaces whose topics and users a cluster takes.

use k8s_openapi::apimachinery::pkg::apis::meta::v1::LabelSelector;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

/// Other namespaces that may have KafkaTopics and KafkaUsers of a cluster.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct Namespaces {
    /// Labels of those namespaces.
    pub selector: LabelSelector,
}
