//! Adds the `believed-dead` annotation to a dead broker's Lease. This single write tells all partition
//! leaders to remove the broker from their ISRs (safety rule 7). The annotation is only a hint: each leader
//! still changes its ISRs itself, by compare-and-swap.
//!
//! The same write removes the label `milena.dev/renewal`, which hides a Lease from the other brokers'
//! watches.

use k8s_openapi::api::coordination::v1::Lease;
use kube::Api;
use kube::api::{Patch, PatchParams};
use milena_crds::names;
use serde_json::json;

use super::Liveness;
use crate::api::{MANAGER, with_timeout};
use crate::brokers::UnmarkedDeadBroker;
use crate::error::Error;

impl Liveness {
    /// Adds the `believed-dead` annotation to the Leases of all brokers that are considered dead. Returns
    /// false if a write failed and must be retried.
    pub async fn mark_dead_brokers(&self) -> bool {
        let unmarked = self.handle.state().brokers.unmarked(self.clock.now());
        let all = unmarked.iter().map(|unmarked| self.mark_broker_dead(unmarked));
        futures::future::join_all(all).await.into_iter().all(|marked| marked)
    }

    async fn mark_broker_dead(&self, unmarked: &UnmarkedDeadBroker) -> bool {
        let (namespace, cluster) = &self.handle.name;
        match self.annotate(unmarked).await {
            Ok(lease) => {
                self.handle.state().brokers.apply_lease_response(cluster, &lease, self.clock.now());
                true
            }
            // The Lease was renewed or acquired by another process. The watch will deliver that.
            Err(error) if error.is_benign() => true,
            Err(error) => {
                let broker = unmarked.broker;
                tracing::warn!(namespace, cluster, broker, %error, "failed to mark a broker as dead in its Lease; retrying");
                false
            }
        }
    }

    /// Patches the Lease only if it is unchanged since the broker was judged dead, because a renewal means
    /// that the broker is alive.
    async fn annotate(&self, unmarked: &UnmarkedDeadBroker) -> Result<Lease, Error> {
        self.context.may_write()?;
        let (namespace, cluster) = &self.handle.name;
        let api: Api<Lease> = Api::namespaced(self.context.client.clone(), namespace);
        let patch = json!({ "metadata": {
            "resourceVersion": unmarked.version,
            "labels": { names::RENEWAL: null },
            "annotations": { names::BELIEVED_DEAD: unmarked.epoch.to_string() },
        }});
        let parameters = PatchParams { field_manager: Some(MANAGER.to_owned()), ..PatchParams::default() };
        with_timeout(api.patch(&names::lease(cluster, unmarked.broker), &parameters, &Patch::Merge(patch)))
            .await
    }
}
