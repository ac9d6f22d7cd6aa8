//! Services lead to a broker's pod by a label, which the operator takes off when the pod is to go. Kubernetes itself would
//! stop leading there a moment after the pod is gone, and a connection that begins in that moment is never answered: clients
//! wait up to 30 seconds before they give it up, while the broker's successor leads partitions again.

use k8s_openapi::api::core::v1::Pod;
use kube::Api;
use kube::api::{Patch, PatchParams};
use milena_crds::names;
use serde_json::json;

use super::Liveness;
use crate::api::{MANAGER, within};
use crate::brokers::Mislabelled;
use crate::error::Error;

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
