//! Leaders are told which brokers the operator believes dead, and take them out of their in-sync replicas (rule 7): by one
//! annotation of that broker's Lease, whatever it led or followed. It is a hint: what leaders do is compare-and-swap. Like every
//! write of the operator to a Lease it takes the label of a mere renewal off, so that brokers see it.

use k8s_openapi::api::coordination::v1::Lease;
use kube::Api;
use kube::api::{Patch, PatchParams};
use milena_crds::names;
use serde_json::json;

use super::Liveness;
use crate::api::{MANAGER, within};
use crate::brokers::Unmarked;
use crate::error::Error;

impl Liveness {
    /// Marks the Leases of all brokers that are believed dead. `false`: one is not marked, and has to be tried again.
    pub async fn mark_dead_brokers(&self) -> bool {
        let unmarked = self.handle.state().brokers.unmarked(self.clock.now());
        let all = unmarked.iter().map(|unmarked| self.mark_broker_dead(unmarked));
        futures::future::join_all(all).await.into_iter().all(|marked| marked)
    }

    async fn mark_broker_dead(&self, unmarked: &Unmarked) -> bool {
        let (namespace, cluster) = &self.handle.name;
        match self.annotate(unmarked).await {
            Ok(lease) => {
                self.handle.state().brokers.take_lease_answer(cluster, &lease, self.clock.now());
                true
            }
            // It was renewed, or taken by another process: the watch shows that.
            Err(error) if error.is_harmless() => true,
            Err(error) => {
                let broker = unmarked.broker;
                tracing::warn!(namespace, cluster, broker, %error, "leaders cannot be told that a broker is gone; trying again");
                false
            }
        }
    }

    /// Only over the Lease by which the broker was judged: one that is renewed says that it lives.
    async fn annotate(&self, unmarked: &Unmarked) -> Result<Lease, Error> {
        self.context.may_write()?;
        let (namespace, cluster) = &self.handle.name;
        let api: Api<Lease> = Api::namespaced(self.context.client.clone(), namespace);
        let patch = json!({ "metadata": {
            "resourceVersion": unmarked.version,
            "labels": { names::RENEWAL: null },
            "annotations": { names::BELIEVED_DEAD: unmarked.epoch.to_string() },
        }});
        let parameters = PatchParams { field_manager: Some(MANAGER.to_owned()), ..PatchParams::default() };
        within(api.patch(&names::lease(cluster, unmarked.broker), &parameters, &Patch::Merge(patch))).await
    }
}
