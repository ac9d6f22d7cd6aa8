//! Publishes the zones of the brokers' nodes. Since Kubernetes 1.35, a pod knows the zone that its node had when it
//! was scheduled. If it knows none, or the label has changed, the operator writes the node's zone to the broker's
//! Lease, where all brokers see it.

use std::sync::{Arc, Once};
use std::time::Duration;

use backon::{BackoffBuilder as _, ExponentialBuilder};
use k8s_openapi::api::coordination::v1::Lease;
use k8s_openapi::api::core::v1::Node;
use kube::api::{Patch, PatchParams};
use kube::{Api, ResourceExt as _};
use milena_crds::names;
use serde_json::json;

use super::FailureDetector;
use crate::api::{MANAGER, ZONE_LABEL, with_timeout};
use crate::brokers::ZoneUpdate;
use crate::clock::Clock;
use crate::context::Context;
use crate::error::Error;
use crate::state::Handle;

/// Back-off between attempts, because an admission policy may deny the write for a long time.
const RETRY_BACKOFF: ExponentialBuilder = ExponentialBuilder::new()
    .with_min_delay(Duration::from_millis(250))
    .with_max_delay(Duration::from_secs(16))
    .without_max_times();

impl FailureDetector {
    /// Starts reading the zones of new and relabeled nodes, and updating the Leases that have a different zone.
    pub(crate) fn write_zones(&self) {
        if !is_complete(&self.handle) {
            let (handle, context, clock) = (Arc::clone(&self.handle), self.context.clone(), self.clock);
            self.writing_zones.start(&self.handle, async move {
                retry(|| update_zones(&handle, &context, clock)).await;
                true
            });
        }
    }
}

fn is_complete(handle: &Handle) -> bool {
    let brokers = &handle.state().brokers;
    brokers.unread_nodes().is_empty() && brokers.zone_updates().is_empty()
}

/// Repeats `attempt` until it returns true.
async fn retry<F: Future<Output = bool>>(mut attempt: impl FnMut() -> F) {
    let mut delays = RETRY_BACKOFF.build();
    while !attempt().await {
        tokio::time::sleep(delays.next().unwrap_or_default()).await;
    }
}

/// Reads and writes the missing and outdated zones. Returns false if it must be retried.
async fn update_zones(handle: &Handle, context: &Context, clock: Clock) -> bool {
    let mut failed_nodes = Vec::new();
    let unread = handle.state().brokers.unread_nodes();
    for node in unread {
        match read_zone(context, &node).await {
            Ok(zone) => {
                handle.state().brokers.apply_zone(node, zone);
                handle.wake_partitions.notify_one();
            }
            Err(error) => {
                apply_failed_read(handle, &node, &error);
                failed_nodes.push(node);
            }
        }
    }
    if context.may_write().is_err() || handle.is_closed() {
        return true;
    }
    let zone_updates = handle.state().brokers.zone_updates();
    for update in zone_updates.iter().filter(|update| !failed_nodes.contains(&update.node)) {
        let ZoneUpdate { broker, node, zone, .. } = update;
        let zone = zone.as_deref().unwrap_or("none");
        match write_zone(handle, context, update).await {
            Ok(lease) => {
                tracing::info!(broker, node, zone, "updated a broker's zone");
                handle.state().brokers.apply_lease_response(&handle.name.1, &lease, clock.now());
                handle.wake_partitions.notify_one();
            }
            Err(error) if error.is_benign() => {}
            Err(error) => {
                tracing::warn!(broker, zone, %error, "failed to write a broker's zone to its Lease; retrying");
            }
        }
    }
    is_complete(handle)
}

async fn read_zone(context: &Context, node: &str) -> Result<Option<String>, Error> {
    let api: Api<Node> = Api::all(context.client.clone());
    let node = with_timeout(api.get_metadata(node)).await?;
    Ok(node.labels().get(ZONE_LABEL).filter(|zone| !zone.is_empty()).cloned())
}

fn apply_failed_read(handle: &Handle, node: &str, error: &Error) {
    static FORBIDDEN_WARNING: Once = Once::new();
    match error {
        Error::NotFound => handle.state().brokers.apply_missing_node(node),
        Error::Refused(reason) => {
            FORBIDDEN_WARNING.call_once(|| {
                tracing::warn!(
                    node,
                    reason,
                    "no permission to read nodes; brokers will not follow their zone labels"
                );
            });
            handle.state().brokers.apply_forbidden_node(node);
        }
        _ => tracing::debug!(node, %error, "failed to read a node's zone; retrying"),
    }
}

async fn write_zone(handle: &Handle, context: &Context, update: &ZoneUpdate) -> Result<Lease, Error> {
    let (namespace, cluster) = &handle.name;
    let api: Api<Lease> = Api::namespaced(context.client.clone(), namespace);
    let annotations = json!({ names::ZONE: update.zone, names::ZONE_OF_POD: update.pod_ip });
    let patch = json!({ "metadata": { "labels": { names::RENEWAL: null }, "annotations": annotations } });
    let parameters = PatchParams { field_manager: Some(MANAGER.to_owned()), ..PatchParams::default() };
    with_timeout(api.patch(&names::lease(cluster, update.broker), &parameters, &Patch::Merge(patch))).await
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test(start_paused = true)]
    async fn retries_slow_down_and_end_with_a_success() {
        let (begun, mut seconds) = (tokio::time::Instant::now(), Vec::new());
        retry(|| {
            seconds.push(begun.elapsed().as_secs());
            std::future::ready(seconds.len() == 9)
        })
        .await;
        assert_eq!(seconds, [0, 0, 0, 1, 3, 7, 15, 31, 47]);
    }
}
