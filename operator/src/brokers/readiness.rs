//! Tracks the pods that a PodDisruptionBudget's `unhealthyPodEvictionPolicy` applies to.

use std::collections::BTreeSet;

use k8s_openapi::api::core::v1::Pod;

use super::Brokers;

/// Returns whether a pod runs but is not ready. Pending and terminating pods can always be evicted.
pub fn runs_unready(pod: &Pod) -> bool {
    let Some(status) = &pod.status else { return false };
    pod.metadata.deletion_timestamp.is_none()
        && status.phase.as_deref() == Some("Running")
        && !status.conditions.iter().flatten().any(|it| it.type_ == "Ready" && it.status == "True")
}

impl Brokers {
    /// Returns the brokers whose pods run but are not ready.
    pub fn unready(&self) -> BTreeSet<i32> {
        self.records.iter().filter(|(_, record)| record.is_unready).map(|(id, _)| *id).collect()
    }
}
