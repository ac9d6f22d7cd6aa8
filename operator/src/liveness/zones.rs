//! Zones of the nodes that brokers run on. From Kubernetes 1.35 on a pod is told its own; before, the operator reads it
//! from the node and writes it into the broker's Lease, from where all have it.

use k8s_openapi::api::coordination::v1::Lease;
use k8s_openapi::api::core::v1::Node;
use kube::api::{Patch, PatchParams};
use kube::{Api, ResourceExt as _};
use milena_crds::names;
use serde_json::json;

use super::Liveness;
use crate::api::{MANAGER, ZONE_LABEL, within};
use crate::brokers::Unzoned;
use crate::error::Error;

impl Liveness {
    /// Reads the zones of nodes that are new, and writes them into Leases that have others. What fails is tried again in
    /// the next round.
    pub async fn write_zones(&self) {
        let unread = self.handle.state().brokers.unread_nodes();
        for node in unread {
            match self.read_zone(&node).await {
                Ok(zone) => self.handle.state().brokers.apply_zone(node, zone),
                Err(error) => tracing::debug!(node, %error, "a node's zone cannot be read; trying again"),
            }
        }
        if self.context.may_write().is_err() {
            return;
        }
        let unzoned = self.handle.state().brokers.unzoned();
        for Unzoned { broker, zone } in unzoned {
            match self.write_zone(broker, &zone).await {
                Ok(lease) => {
                    let (now, cluster) = (self.clock.now(), &self.handle.name.1);
                    self.handle.state().brokers.take_lease_answer(cluster, &lease, now);
                }
                Err(error) if error.is_harmless() => {}
                Err(error) => {
                    tracing::warn!(broker, zone, %error, "a broker's zone cannot be written into its Lease; trying again");
                }
            }
        }
    }

    async fn read_zone(&self, node: &str) -> Result<Option<String>, Error> {
        let api: Api<Node> = Api::all(self.context.client.clone());
        match within(api.get_metadata(node)).await {
            Ok(node) => Ok(node.labels().get(ZONE_LABEL).filter(|zone| !zone.is_empty()).cloned()),
            // It is gone already, and so is the pod.
            Err(Error::NotFound) => Ok(None),
            Err(Error::Refused(reason)) => {
                tracing::warn!(
                    node,
                    reason,
                    "replicas are not spread over zones: the operator may not read nodes"
                );
                Ok(None)
            }
            Err(error) => Err(error),
        }
    }

    async fn write_zone(&self, broker: i32, zone: &str) -> Result<Lease, Error> {
        let (namespace, cluster) = &self.handle.name;
        let api: Api<Lease> = Api::namespaced(self.context.client.clone(), namespace);
        let patch = json!({ "metadata": { "labels": { names::RENEWAL: null }, "annotations": { names::ZONE: zone } } });
        let parameters = PatchParams { field_manager: Some(MANAGER.to_owned()), ..PatchParams::default() };
        within(api.patch(&names::lease(cluster, broker), &parameters, &Patch::Merge(patch))).await
    }
}
