//! Adds the `believed-dead` annotation to a dead broker's Lease. This single write tells all partition
//! leaders to remove the broker from their ISRs (safety rule 7). The annotation is only a hint: each leader
//! still decides on its ISRs.
//!
//! The same write removes the label `milena.dev/renewal`, which hides a Lease from the other brokers'
//! watches.

use std::sync::Arc;

use k8s_openapi::api::coordination::v1::Lease;
use kube::Api;
use kube::api::{Patch, PatchParams};
use milena_crds::names;
use serde_json::json;

use super::FailureDetector;
use crate::api::{MANAGER, with_timeout};
use crate::brokers::UnmarkedDeadBroker;
use crate::clock::Clock;
use crate::context::Context;
use crate::state::Handle;

impl FailureDetector {
    /// Starts adding the `believed-dead` annotation to the Leases of all brokers that are considered dead.
    pub(crate) fn mark_dead_brokers(&self) {
        let unmarked = self.handle.state().brokers.unmarked(self.clock.now());
        if unmarked.is_empty() || self.context.may_write().is_err() {
            return;
        }
        let (handle, context, clock) = (Arc::clone(&self.handle), self.context.clone(), self.clock);
        self.marking_dead.start(&self.handle, async move {
            let all = unmarked.iter().map(|unmarked| mark_dead(&handle, &context, clock, unmarked));
            !futures::future::join_all(all).await.contains(&false)
        });
    }
}

/// Patches the Lease only if it is unchanged since the broker was judged dead, because a renewal means that the
/// broker is alive. Returns whether it succeeded.
async fn mark_dead(handle: &Handle, context: &Context, clock: Clock, unmarked: &UnmarkedDeadBroker) -> bool {
    let ((namespace, cluster), broker) = (&handle.name, unmarked.broker);
    let api: Api<Lease> = Api::namespaced(context.client.clone(), namespace);
    let patch = Patch::Merge(json!({ "metadata": {
        "resourceVersion": unmarked.version,
        "labels": { names::RENEWAL: null },
        "annotations": { names::BELIEVED_DEAD: unmarked.epoch.to_string() },
    }}));
    let parameters = PatchParams { field_manager: Some(MANAGER.to_owned()), ..PatchParams::default() };
    let result = with_timeout(api.patch(&names::lease(cluster, broker), &parameters, &patch)).await;
    match &result {
        Ok(lease) => _ = handle.state().brokers.apply_lease_response(cluster, lease, clock.now()),
        // The Lease was renewed or acquired by another process. The watch will deliver that.
        Err(error) if error.is_benign() => {}
        Err(error) => {
            tracing::warn!(namespace, cluster, broker, %error, "failed to mark a broker as dead in its Lease; retrying");
        }
    }
    result.is_ok()
}
