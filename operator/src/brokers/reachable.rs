//! Tracks the pods whose `milena.dev/reachable` label is wrong. Services route only to pods with that label.

use k8s_openapi::api::core::v1::Pod;
use kube::ResourceExt as _;
use milena_crds::names;

use super::Brokers;

/// A terminating pod that still has the `reachable` label, or a running pod that lacks it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct MislabeledPod {
    /// Name of the pod.
    pub name: String,
    /// UID of the pod.
    pub uid: String,
    /// Whether the pod is not terminating.
    pub is_running: bool,
}

impl MislabeledPod {
    /// Describes the pod if its `reachable` label is wrong, and returns None otherwise.
    pub fn of(pod: &Pod) -> Option<Self> {
        let is_running = pod.metadata.deletion_timestamp.is_none();
        let is_right = is_running == pod.labels().contains_key(names::REACHABLE);
        (!is_right).then(|| Self { name: pod.name_any(), uid: pod.uid().unwrap_or_default(), is_running })
    }
}

impl Brokers {
    /// Returns the pods whose `reachable` label, which makes Services route to a pod, must be added or
    /// removed.
    pub fn mislabeled_pods(&self) -> Vec<(i32, MislabeledPod)> {
        let all = self.records.iter();
        all.filter_map(|(id, record)| Some((*id, record.mislabeled.clone()?))).collect()
    }

    /// Records that a pod's label was corrected, unless the pod has been replaced since.
    pub fn apply_label(&mut self, broker: i32, pod: &MislabeledPod) {
        if let Some(record) = self.records.get_mut(&broker)
            && record.mislabeled.as_ref() == Some(pod)
        {
            record.mislabeled = None;
        }
    }
}
