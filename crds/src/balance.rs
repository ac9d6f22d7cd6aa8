//! Whether partitions move where the load of brokers differs.

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

/// Whether leaders and replicas move where disks or traffic of brokers differ for long.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct Balance {
    /// false: nothing moves for load.
    pub enabled: bool,
}
