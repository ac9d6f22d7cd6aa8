//! Decides which broker a client uses as a partition's leader, and how a batch gets from there to the log.

use std::time::Duration;

use milena_config::ReplicationTransport;
use milena_control::cluster::ClusterImage;
use milena_crds::partition::{PartitionKey, PartitionState};
use milena_node::{
    node::Node,
    transport_state::{ProducerSession, Route},
};
use milena_replicas::Partition;
use milena_replication::choose_ingress;
use tracing::warn;

use super::fallback;

/// The delay that a working bucket stays below, as a multiple of `milena.replication.transport.linger.ms`.
const NORMAL_DELAY_LINGERS: u32 = 4;
/// Lower limit of that delay.
const MIN_NORMAL_DELAY: Duration = Duration::from_secs(1);

/// Returns the broker that clients in `zone` use as the leader of an `object-storage` partition.
pub fn ingress_in_zone(
    image: &ClusterImage,
    key: PartitionKey,
    state: &PartitionState,
    zone: &str,
) -> Option<i32> {
    // Writes to a mirrored partition go on to another cluster, so an ingress would only add a hop.
    if state.mirror.is_some() {
        return state.leader;
    }
    choose_ingress(state, |id| {
        let broker = image.brokers.get(&id).filter(|broker| broker.is_reachable());
        broker.is_some_and(|broker| broker.rack.as_deref() == Some(zone) && !broker.offline.contains(&key))
    })
}

/// Returns how to forward a client's batch, or `None` if the local replica should append or reject it.
pub fn route(node: &Node, image: &ClusterImage, replica: &Partition) -> Option<Route> {
    let transport = &node.transport;
    let is_wanted = replica.config().transport == ReplicationTransport::ObjectStorage;
    if !transport.is_supported() {
        if is_wanted && transport.unsupported_warnings.is_due() {
            warn!(
                topic = %replica.topic,
                "milena.replication.transport=object-storage has no effect until every broker has a bucket \
                 (spec.objectStorage) and runs a release that supports it"
            );
        }
        return None;
    }
    let leader = replica.leader()?.leader;
    let is_stopping = *transport.is_stopping.borrow();
    let through_bucket = is_wanted
        && !is_stopping
        && !replica.is_mirrored()
        && replica.state().replicas.iter().any(|id| node.crossing_to(image, *id).is_yes())
        && fallback::check(node).is_ok();
    // Only forwarded batches follow a leader change, so this broker forwards to itself while its role changes.
    (through_bucket || leader != node.id || !replica.is_leader() || is_stopping)
        .then_some(Route { leader, through_bucket })
}

/// Returns whether a client can afford the bucket's latency. `timeout` is that of its request.
pub fn can_wait_for_bucket(node: &Node, session: &ProducerSession, timeout: Duration) -> bool {
    timeout >= normal_delay(node) && !session.is_bypassing()
}

/// Records a request that was queued for the bucket, whose oldest batch starts at `timestamp`. Returns whether its
/// producer has fallen behind, and now bypasses the bucket.
pub fn detect_backlog(node: &Node, session: &ProducerSession, timestamp: i64) -> bool {
    let has_backlog = session.detect_backlog(timestamp, normal_delay(node));
    node.metrics.replication.bypasses.inc_by(has_backlog.into());
    has_backlog
}

fn normal_delay(node: &Node) -> Duration {
    (node.config().transport_linger * NORMAL_DELAY_LINGERS).max(MIN_NORMAL_DELAY)
}
