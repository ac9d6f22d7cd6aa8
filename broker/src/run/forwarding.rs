//! The steps of a controlled shutdown that keep the records of `object-storage` topics complete and in order.
//! Their producers write to an ingress, and do not notice a leader change.

use std::time::Duration;

use milena_node::node::Node;
use tokio::time::{sleep, timeout};

/// Maximum time to wait for batches that are on their way through the bucket.
const MAX_BUCKET_WAIT: Duration = Duration::from_secs(3);
/// Maximum time for which appends pause until the followers have all records. A follower that is merely slow
/// must fit, and a silent follower leaves the ISR sooner.
const REPLICATION_WAIT: Duration = Duration::from_secs(10);
/// Interval between checks of the followers.
const POLL_INTERVAL: Duration = Duration::from_millis(10);

/// Sends the collected batches to their leaders now, and later batches without delay.
pub(crate) async fn flush(node: &Node) {
    // `Running::stop` waits again, and reports requests that are left.
    let _ = timeout(MAX_BUCKET_WAIT, node.transport.begin_shutdown()).await;
}

/// Holds forwarded batches for the next leaders, and waits until the earlier batches are committed. The election
/// then truncates none.
pub(crate) async fn pause_appends(node: &Node) {
    node.transport.set_handing_over(true);
    let view = node.view();
    let mut waiting: Vec<_> = view.hosted.replicas().filter(|replica| replica.may_be_ingress()).collect();
    let committed = async {
        while !waiting.is_empty() {
            sleep(POLL_INTERVAL).await;
            waiting.retain(|replica| {
                replica.is_leader()
                    && replica.has_enough_in_sync()
                    && replica.high_watermark() < replica.reader().log_end_offset()
            });
        }
    };
    // A stalled follower must not prevent the shutdown. Producers retry the batches that fail.
    let _ = timeout(REPLICATION_WAIT, committed).await;
}

/// Ends [`pause_appends`], and wakes the batches that still wait for a next leader.
pub(crate) fn resume_appends(node: &Node) {
    node.transport.set_handing_over(false);
    node.announce_change();
}

/// Returns the time for which batches can still arrive at a former leader.
pub(crate) fn relay_period(node: &Node) -> Duration {
    if !node.view().hosted.replicas().any(|replica| replica.may_be_ingress()) {
        return Duration::ZERO;
    }
    let config = node.config();
    config.transport_linger + config.transport_timeout.min(MAX_BUCKET_WAIT)
}
