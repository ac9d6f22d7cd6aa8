//! Services lead to a broker's pod by a label, which the operator takes off when the pod is to go. Kubernetes itself would
//! stop leading there a moment after the pod is gone, and a connection that begins in that moment is never answered: clients
//! wait up to 30 seconds before they give it up, while the broker's successor leads partitions again.

use k8s_openapi::api::core::v1::Pod;
use kube::api::{Patch, PatchParams};
use kube::{Api, ResourceExt as _};
use milena_crds::names;
use serde_json::json;

use super::Liveness;
use crate::api::{MANAGER, within};
use crate::error::Error;

/// A pod with the label that is to go, or one without it that stays.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Mislabelled {
    name: String,
    uid: String,
    stays: bool,
}

impl Mislabelled {
    /// The pod, if its label is to be changed.
    pub fn of(pod: &Pod) -> Option<Self> {
        let stays = pod.metadata.deletion_timestamp.is_none();
        let is_right = stays == pod.labels().contains_key(names::REACHABLE);
        (!is_right).then(|| Self { name: pod.name_any(), uid: pod.uid().unwrap_or_default(), stays })
    }
}

impl Liveness {
    /// Puts labels right. What fails is tried again in the next round.
    pub async fn label_pods(&self) {
        if self.context.may_write().is_err() {
            return;
        }
        let mislabelled = self.handle.state().brokers.mislabelled();
        for (broker, pod) in mislabelled {
            match self.label_pod(&pod).await {
                Err(error) if !error.is_harmless() => {
                    tracing::warn!(broker, %error, "the label that leads clients to a broker's pod cannot be changed; trying again");
                }
                _ => self.handle.state().brokers.apply_label(broker, &pod),
            }
        }
    }

    async fn label_pod(&self, pod: &Mislabelled) -> Result<(), Error> {
        let api: Api<Pod> = Api::namespaced(self.context.client.clone(), &self.handle.name.0);
        let value = pod.stays.then(|| true.to_string());
        // With its uid: not the pod that has taken its place.
        let patch = json!({ "metadata": { "uid": pod.uid, "labels": { names::REACHABLE: value } } });
        let parameters = PatchParams { field_manager: Some(MANAGER.to_owned()), ..PatchParams::default() };
        within(api.patch_metadata(&pod.name, &parameters, &Patch::Merge(patch))).await?;
        Ok(())
    }
}
