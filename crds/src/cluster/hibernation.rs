//! Whether a cluster's brokers are stopped on purpose.

use milena_reasons::condition_type::HIBERNATED;

use super::{KafkaCluster, KafkaClusterSpec};

/// The phase of a cluster's hibernation.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Hibernation {
    /// The brokers are expected to run.
    #[default]
    Awake,
    /// The brokers are stopping or have stopped.
    Asleep,
    /// The brokers are starting again.
    Waking,
}

impl KafkaClusterSpec {
    /// Returns whether `hibernate` is true.
    #[must_use]
    pub fn hibernates(&self) -> bool {
        self.hibernate == Some(true)
    }
}

impl KafkaCluster {
    /// Returns the phase of the hibernation. Call this on the resource that is [in effect](Self::in_effect).
    ///
    /// A cluster is waking until the operator removes its `Hibernated` condition.
    #[must_use]
    pub fn hibernation(&self) -> Hibernation {
        let mut conditions = self.status.iter().flat_map(|status| &status.conditions);
        if self.spec.hibernates() {
            Hibernation::Asleep
        } else if conditions.any(|condition| condition.type_ == HIBERNATED) {
            Hibernation::Waking
        } else {
            Hibernation::Awake
        }
    }
}
