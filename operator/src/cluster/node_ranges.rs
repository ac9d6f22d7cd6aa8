//! Publishes the address ranges of each zone, as read from the Nodes, in an annotation of the membership
//! object. Brokers already watch that object, so they need no permission to read Nodes, and no restart when
//! Nodes change. The same Node watch reports changes of the brokers' own zones.

mod nodes;

use std::pin::pin;
use std::sync::Arc;
use std::time::Duration;

use futures::TryStreamExt as _;
use k8s_openapi::api::core::v1::Node;
use kube::api::{Patch, PatchParams};
use kube::runtime::watcher::{self, Event, watcher};
use kube::{Api, Client, ResourceExt as _};
use milena_cluster_protocol::introduction::members::object_name;
use milena_crds::{KafkaPartitions, names};
use serde_json::json;
use tokio::sync::watch::{Receiver, Sender};
use tokio::time::{sleep, timeout};

use super::is_paused;
use crate::api::{MANAGER, NODES_PER_PAGE, ZONE_LABEL, with_timeout};
use crate::context::Context;
use crate::error::Error;
use crate::state::Handle;

use nodes::{Nodes, ZonedNode};

/// Delay before retrying after listing or watching Nodes was forbidden.
const FORBIDDEN_RETRY_DELAY: Duration = Duration::from_secs(300);
/// Delay after an API server error.
const NODES_RETRY_DELAY: Duration = Duration::from_secs(5);
/// Minimum interval between writes of the zones' address ranges. Every broker receives each write, and Nodes
/// often join in batches.
const RANGES_WRITE_INTERVAL: Duration = Duration::from_secs(2);
/// Polling interval if no event arrives.
const RANGES_PERIOD: Duration = Duration::from_secs(30);

/// Starts one Node watch for all clusters. The value is None until the initial list is complete.
pub(crate) fn watch_nodes(client: Client) -> Receiver<Option<Nodes>> {
    let known = Sender::new(None);
    let receiver = known.subscribe();
    tokio::spawn(async move {
        let mut was_refused = false;
        loop {
            match follow_nodes(Api::all(client.clone()), &known).await {
                Err(error) if is_forbidden(&error) => {
                    if !std::mem::replace(&mut was_refused, true) {
                        tracing::info!(%error, "no permission to watch nodes; client zones cannot be derived from them");
                    }
                    // Forget the known Nodes if they can no longer be listed, because their outdated address
                    // ranges would send consumers to the wrong zones.
                    if matches!(error, watcher::Error::InitialListFailed(_)) {
                        known.send_replace(Some(Nodes::new()));
                    }
                    sleep(FORBIDDEN_RETRY_DELAY).await;
                }
                ended => {
                    let error = ended.err().map(tracing::field::display);
                    tracing::debug!(error, "node watch ended; retrying");
                    sleep(NODES_RETRY_DELAY).await;
                }
            }
        }
    });
    receiver
}

fn is_forbidden(error: &watcher::Error) -> bool {
    use watcher::Error::{InitialListFailed, WatchStartFailed};
    matches!(error, InitialListFailed(kube::Error::Api(status)) | WatchStartFailed(kube::Error::Api(status)) if status.is_forbidden())
}

async fn follow_nodes(api: Api<Node>, known: &Sender<Option<Nodes>>) -> Result<(), watcher::Error> {
    let config = watcher::Config::default().labels(ZONE_LABEL).page_size(NODES_PER_PAGE);
    let (mut events, mut listed) = (pin!(watcher(api, config)), Nodes::new());
    while let Some(event) = events.try_next().await? {
        // Most Node events only change the Node's status. Notify the KafkaClusters' tasks only if a Node's
        // zone or address changed.
        known.send_if_modified(|known| match (event, known) {
            (Event::Init, _) => {
                listed.clear();
                false
            }
            (Event::InitApply(node), _) => {
                listed.insert(node.name_any(), ZonedNode::of(&node));
                false
            }
            (Event::InitDone, known) => known.replace(std::mem::take(&mut listed)) != *known,
            (Event::Apply(node), Some(known)) => {
                let zoned = ZonedNode::of(&node);
                known.insert(node.name_any(), zoned.clone()) != Some(zoned)
            }
            (Event::Delete(node), Some(known)) => known.remove(&node.name_any()).is_some(),
            (Event::Apply(_) | Event::Delete(_), None) => false,
        });
    }
    Ok(())
}

/// Passes each change of the Nodes to one cluster, so that its brokers follow their nodes' zone labels. Runs until
/// the cluster is gone.
pub(crate) async fn follow_zone_labels(handle: Arc<Handle>, mut nodes: Receiver<Option<Nodes>>) {
    while !handle.is_closed() {
        match timeout(RANGES_PERIOD, nodes.changed()).await {
            Ok(Ok(())) => {}
            Ok(Err(_)) => return,
            Err(_) => continue,
        }
        if let Some(nodes) = &*nodes.borrow_and_update() {
            let brokers = &mut handle.state().brokers;
            brokers.apply_watched_zones(|node| nodes.get(node)?.zone().map(str::to_owned));
            if !brokers.unread_nodes().is_empty() {
                handle.wake_partitions.notify_one();
            }
        }
    }
}

/// Keeps the `milena.dev/node-ranges` annotation of one cluster up to date until the cluster is gone or the
/// operator stops.
pub(crate) async fn publish_node_ranges(
    handle: Arc<Handle>,
    context: Context,
    mut nodes: Receiver<Option<Nodes>>,
) {
    let mut uses_pod_cidrs = true;
    while context.wait_until_active().await && !handle.is_closed() {
        let (cluster, published, pods) = {
            let state = handle.state();
            (state.cluster.clone(), state.node_ranges.clone(), state.brokers.pod_addresses())
        };
        let cluster = cluster.filter(|one| !is_paused(one) && one.metadata.deletion_timestamp.is_none());
        let wanted = nodes.borrow_and_update().as_ref().zip(cluster).map(|(nodes, cluster)| {
            uses_pod_cidrs = nodes::pods_use_node_cidrs(nodes, &pods).unwrap_or(uses_pod_cidrs);
            let is_wanted = cluster.spec.zones.as_ref().is_none_or(|zones| zones.from_nodes);
            if is_wanted { nodes::annotation(nodes, uses_pod_cidrs) } else { String::new() }
        });
        if let Some((wanted, _)) = wanted.zip(published).filter(|(wanted, published)| wanted != published) {
            match write_ranges(&handle, &context, &wanted).await {
                Err(error) if !error.is_benign() => {
                    let (namespace, name) = &handle.name;
                    tracing::warn!(namespace, name, %error, "failed to publish the nodes' address ranges; retrying");
                }
                _ => sleep(RANGES_WRITE_INTERVAL).await,
            }
        }
        tokio::select! {
            () = handle.wake_node_ranges.notified() => {}
            Ok(()) = nodes.changed() => {}
            () = sleep(RANGES_PERIOD) => {}
        }
    }
}

async fn write_ranges(handle: &Handle, context: &Context, ranges: &str) -> Result<(), Error> {
    context.may_write()?;
    let (namespace, cluster) = &handle.name;
    let api: Api<KafkaPartitions> = Api::namespaced(context.client.clone(), namespace);
    let text = Some(ranges).filter(|ranges| !ranges.is_empty());
    let patch = Patch::Merge(json!({ "metadata": { "annotations": { names::NODE_RANGES: text } } }));
    let parameters = PatchParams { field_manager: Some(MANAGER.to_owned()), ..PatchParams::default() };
    with_timeout(api.patch(&object_name(cluster), &parameters, &patch)).await.map(drop)
}
