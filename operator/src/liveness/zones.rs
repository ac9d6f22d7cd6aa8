//! Publishes the zones of the brokers' nodes. Since Kubernetes 1.35, a pod knows its own zone. On older
//! versions, the operator reads the zone from the node and writes it to the broker's Lease, where all brokers
//! see it.

use std::sync::Arc;

use k8s_openapi::api::coordination::v1::Lease;
use k8s_openapi::api::core::v1::Node;
use kube::api::{Patch, PatchParams};
use kube::{Api, ResourceExt as _};
use milena_crds::names;
use serde_json::json;

use super::Liveness;
use crate::api::{MANAGER, ZONE_LABEL, with_timeout};
use crate::brokers::ZoneUpdate;
use crate::clock::Clock;
use crate::context::Context;
use crate::error::Error;
use crate::state::Handle;

impl Liveness {
    /// Starts reading the zones of new nodes and updating the Leases that have a different zone.
    pub fn write_zones(&self) {
        if !is_complete(&self.handle) {
            let (handle, context, clock) = (Arc::clone(&self.handle), self.context.clone(), self.clock);
            self.writing_zones.start(&self.handle, ZoneWriter { handle, context, clock }.run());
        }
    }
}

fn is_complete(handle: &Handle) -> bool {
    let brokers = &handle.state().brokers;
    brokers.unread_nodes().is_empty() && brokers.zone_updates().is_empty()
}

struct ZoneWriter {
    handle: Arc<Handle>,
    context: Context,
    clock: Clock,
}

impl ZoneWriter {
    async fn run(self) -> bool {
        let unread = self.handle.state().brokers.unread_nodes();
        for node in unread {
            match self.read_zone(&node).await {
                Ok(zone) => self.handle.state().brokers.apply_zone(node, zone),
                Err(error) => tracing::debug!(node, %error, "failed to read a node's zone; retrying"),
            }
        }
        if self.context.may_write().is_err() {
            return false;
        }
        let zone_updates = self.handle.state().brokers.zone_updates();
        for ZoneUpdate { broker, zone } in zone_updates {
            match self.write_zone(broker, &zone).await {
                Ok(lease) => {
                    let (now, cluster) = (self.clock.now(), &self.handle.name.1);
                    self.handle.state().brokers.apply_lease_response(cluster, &lease, now);
                }
                Err(error) if error.is_benign() => {}
                Err(error) => {
                    tracing::warn!(broker, zone, %error, "failed to write a broker's zone to its Lease; retrying");
                }
            }
        }
        is_complete(&self.handle)
    }

    async fn read_zone(&self, node: &str) -> Result<Option<String>, Error> {
        let api: Api<Node> = Api::all(self.context.client.clone());
        match with_timeout(api.get_metadata(node)).await {
            Ok(node) => Ok(node.labels().get(ZONE_LABEL).filter(|zone| !zone.is_empty()).cloned()),
            // The node is already gone, and so is the pod.
            Err(Error::NotFound) => Ok(None),
            Err(Error::Refused(reason)) => {
                tracing::warn!(
                    node,
                    reason,
                    "no permission to read nodes; replicas will not be spread across zones"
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
        with_timeout(api.patch(&names::lease(cluster, broker), &parameters, &Patch::Merge(patch))).await
    }
}
