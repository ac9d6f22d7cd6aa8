//! Problems that a broker reports about itself.

use std::fmt;

use serde::{Deserialize, Serialize};

use crate::condition_type;

/// A problem that one broker reports about itself, in the form of a Kubernetes status condition whose status
/// is `False`.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct BrokerCondition {
    /// The broker's id.
    pub broker: i32,
    /// The condition's type, such as `ObjectStorage`.
    #[serde(rename = "type")]
    pub kind: String,
    /// The cause, in one CamelCase word.
    pub reason: String,
    /// The details and the remedy.
    pub message: String,
}

impl BrokerCondition {
    /// Type of the condition of a broker that cannot use the Kubernetes API server.
    pub const CONTROL_PLANE: &str = condition_type::CONTROL_PLANE;
    /// Type of the conditions of a leader that cannot acknowledge writes.
    pub const WRITES: &str = condition_type::WRITES;
}

impl fmt::Display for BrokerCondition {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "broker {}: {} ({}): {}", self.broker, self.kind, self.reason, self.message)
    }
}
