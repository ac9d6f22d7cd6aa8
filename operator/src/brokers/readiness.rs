//! Tracks the readiness of the brokers' pods, for the PodDisruptionBudget and the bootstrap Services.

use std::collections::BTreeSet;

use k8s_openapi::api::core::v1::Pod;

use super::{Brokers, CONTAINER};

/// Returns whether a pod runs but is not ready. Pending and terminating pods can always be evicted.
pub(crate) fn runs_unready(pod: &Pod) -> bool {
    let Some(status) = &pod.status else { return false };
    pod.metadata.deletion_timestamp.is_none()
        && status.phase.as_deref() == Some("Running")
        && !status.conditions.iter().flatten().any(|it| it.type_ == "Ready" && it.status == "True")
}

/// Returns whether a pod's broker container is ready, regardless of its sidecars.
pub(crate) fn is_broker_ready(pod: &Pod) -> bool {
    let mut containers = pod.status.iter().flat_map(|status| status.container_statuses.iter().flatten());
    containers.any(|container| container.name == CONTAINER && container.ready)
}

impl Brokers {
    /// Returns the brokers whose pods run but are not ready.
    pub(crate) fn unready(&self) -> BTreeSet<i32> {
        self.records.iter().filter(|(_, record)| record.is_unready).map(|(id, _)| *id).collect()
    }
}
