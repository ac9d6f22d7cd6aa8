//! Removes the label by which Services select a broker's pod as soon as the pod is terminating.
//!
//! Kubernetes itself only stops routing shortly after the pod is gone. A connection opened in that gap never
//! gets a response, and clients wait up to 30 seconds for it, even though the restarted broker already leads
//! partitions again.

use k8s_openapi::api::core::v1::Pod;
use kube::Api;
use kube::api::{Patch, PatchParams};
use milena_crds::names;
use serde_json::json;

use super::Liveness;
use crate::api::{MANAGER, with_timeout};
use crate::brokers::MislabeledPod;
use crate::error::Error;

impl Liveness {
    /// Corrects the pods' `reachable` labels. Failures are retried in the next reconcile.
    pub async fn label_pods(&self) {
        if self.context.may_write().is_err() {
            return;
        }
        let mislabeled = self.handle.state().brokers.mislabeled_pods();
        for (broker, pod) in mislabeled {
            match self.label_pod(&pod).await {
                Err(error) if !error.is_benign() => {
                    tracing::warn!(broker, %error, "failed to update the Service selector label of a broker's pod; retrying");
                }
                _ => self.handle.state().brokers.apply_label(broker, &pod),
            }
        }
    }

    async fn label_pod(&self, pod: &MislabeledPod) -> Result<(), Error> {
        let api: Api<Pod> = Api::namespaced(self.context.client.clone(), &self.handle.name.0);
        let value = pod.is_running.then(|| true.to_string());
        // Include the UID, so that a replacement pod is not patched.
        let patch = json!({ "metadata": { "uid": pod.uid, "labels": { names::REACHABLE: value } } });
        let parameters = PatchParams { field_manager: Some(MANAGER.to_owned()), ..PatchParams::default() };
        with_timeout(api.patch_metadata(&pod.name, &parameters, &Patch::Merge(patch))).await?;
        Ok(())
    }
}
