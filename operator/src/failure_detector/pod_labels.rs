//! Takes the pods of terminating and silent brokers out of their Services, and puts them back.
//!
//! Kubernetes stops routing to a terminating pod only after it is gone, and to a pod on a lost node only after
//! about a minute. A connection opened in that gap never gets a response, and clients wait up to 30 seconds for
//! it.

use std::sync::Arc;
use std::time::Duration;

use futures::future::join_all;
use k8s_openapi::api::coordination::v1::Lease;
use k8s_openapi::api::core::v1::Pod;
use kube::Api;
use kube::api::{Patch, PatchParams};
use milena_crds::names;
use serde_json::{Value, json};
use tokio::time::sleep;

use crate::api::{MANAGER, with_timeout};
use crate::brokers::{RoutedPod, RoutingChange};
use crate::clock::Clock;
use crate::context::Context;
use crate::error::Error;
use crate::state::Handle;

/// Delay between rounds of writes, in case a write has no effect or keeps failing.
const LABEL_WRITE_INTERVAL: Duration = Duration::from_millis(100);
/// Additional delay after an unexpected error.
const LABEL_RETRY_DELAY: Duration = Duration::from_secs(1);

/// Maintains the `reachable` labels of one cluster. It has its own task, so that an admission webhook for pods
/// cannot delay elections. Such a webhook may have run on the lost node.
pub(crate) struct PodLabeler {
    pub handle: Arc<Handle>,
    pub context: Context,
    pub clock: Clock,
}

impl PodLabeler {
    /// Runs until the task is aborted or the operator stops.
    pub(crate) async fn run(self) {
        let (namespace, cluster) = &self.handle.name;
        let mut is_failing = false;
        while self.context.wait_until_active().await {
            let changes = self.pending_changes();
            if changes.is_empty() {
                is_failing = false;
                self.handle.wake_pod_labels.notified().await;
                continue;
            }
            let results = join_all(changes.iter().map(|(broker, change)| self.write(*broker, change))).await;
            if let Some(error) = results.into_iter().filter_map(Result::err).find(|error| !error.is_benign())
            {
                if !std::mem::replace(&mut is_failing, true) {
                    tracing::warn!(namespace, cluster, %error, "failed to update the Service selector label of a broker's pod; retrying");
                }
                sleep(LABEL_RETRY_DELAY).await;
            }
            sleep(LABEL_WRITE_INTERVAL).await;
        }
    }

    fn pending_changes(&self) -> Vec<(i32, RoutingChange)> {
        if self.context.may_write().is_err() {
            return Vec::new();
        }
        let (operator, state) = (self.context.identity.key().to_string(), self.handle.state());
        let leads = |broker: i32| state.controller.leads_any(broker);
        let mut changes = state.brokers.routing_changes(&operator, leads, self.clock.now());
        // The KafkaCluster's reconciler restores the external routes after it has seen the label.
        changes.retain(|(broker, change)| {
            *change != RoutingChange::ClearWithdrawn || !state.lacks_external_route(*broker)
        });
        changes
    }

    async fn write(&self, broker: i32, change: &RoutingChange) -> Result<(), Error> {
        let (namespace, cluster) = &self.handle.name;
        // Without this label, the other brokers' watches deliver the Lease.
        let labels = json!({ names::RENEWAL: null });
        match change {
            RoutingChange::MarkWithdrawn(version) => {
                let annotations = json!({ names::WITHDRAWN: self.context.identity.key().to_string() });
                let metadata =
                    json!({ "resourceVersion": version, "labels": labels, "annotations": annotations });
                self.patch_lease(broker, metadata).await?;
                tracing::info!(
                    namespace,
                    cluster,
                    broker,
                    "broker does not respond; withdrawing it from its Services"
                );
            }
            RoutingChange::RemoveLabel(pod) => self.label_pod(broker, pod, false).await?,
            RoutingChange::AddLabel(pod) => self.label_pod(broker, pod, true).await?,
            RoutingChange::ClearWithdrawn => {
                let metadata = json!({ "labels": labels, "annotations": { names::WITHDRAWN: null } });
                self.patch_lease(broker, metadata).await?;
                tracing::info!(namespace, cluster, broker, "broker is no longer withdrawn from its Services");
            }
        }
        Ok(())
    }

    async fn patch_lease(&self, broker: i32, metadata: Value) -> Result<(), Error> {
        let (namespace, cluster) = &self.handle.name;
        let api: Api<Lease> = Api::namespaced(self.context.client.clone(), namespace);
        let patch = Patch::Merge(json!({ "metadata": metadata }));
        let lease = with_timeout(api.patch(&names::lease(cluster, broker), &patch_params(), &patch)).await?;
        self.handle.state().brokers.apply_lease_response(cluster, &lease, self.clock.now());
        self.handle.wake_partitions.notify_one();
        Ok(())
    }

    async fn label_pod(&self, broker: i32, pod: &RoutedPod, has_label: bool) -> Result<(), Error> {
        let api: Api<Pod> = Api::namespaced(self.context.client.clone(), &self.handle.name.0);
        // Include the UID, so that a replacement pod is not patched.
        let labels = json!({ names::REACHABLE: has_label.then_some("true") });
        let patch = Patch::Merge(json!({ "metadata": { "uid": pod.uid, "labels": labels } }));
        match with_timeout(api.patch_metadata(&pod.name, &patch_params(), &patch)).await {
            Ok(_) | Err(Error::NotFound) => {}
            Err(error) => {
                if has_label
                    && !error.is_benign()
                    && self.handle.state().brokers.apply_label_error(broker, error.to_string())
                {
                    self.handle.wake_objects.notify_one();
                }
                return Err(error);
            }
        }
        self.handle.state().brokers.apply_label(broker, &pod.uid, has_label);
        self.handle.wake_objects.notify_one();
        Ok(())
    }
}

fn patch_params() -> PatchParams {
    PatchParams { field_manager: Some(MANAGER.to_owned()), ..PatchParams::default() }
}
