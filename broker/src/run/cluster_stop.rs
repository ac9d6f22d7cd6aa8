//! The steps that Kubernetes and standalone mode share when all brokers stop together (safety rule 11).
//!
//! The brokers first close their clients, so that the final restore point has every acknowledged record. Its uploads
//! can outlast the grace period. The brokers therefore close their logs and write the clean shutdown markers
//! meanwhile, and upload from the closed logs.

use std::{pin::pin, time::Duration};

use futures::future::join_all;
use milena_node::node::Node;
use tokio::time::{sleep, timeout};

use super::Running;

/// Maximum time to wait for the records that were acknowledged before they were committed.
const COMMIT_TIMEOUT: Duration = Duration::from_secs(1);
/// Interval between checks of a high watermark.
const COMMIT_POLL: Duration = Duration::from_millis(5);
/// Maximum time for which the logs stay writable during the final restore point, so that committed transactions get
/// their markers.
const WRITE_PERIOD: Duration = Duration::from_secs(1);

/// Waits briefly until the tiered partitions have committed their records. A restore point has only committed
/// records, but `milena.acks.mode=kafka` can acknowledge them earlier.
pub(super) async fn await_commits(node: &Node) {
    let view = node.view();
    let committed = async {
        for replica in view.hosted.replicas().filter(|replica| replica.is_leader() && replica.is_tiered()) {
            let end = replica.reader().log_end_offset();
            while replica.high_watermark() < end {
                sleep(COMMIT_POLL).await;
            }
        }
    };
    let _ = timeout(COMMIT_TIMEOUT, committed).await;
}

/// Waits for the final restore point. If that does not end promptly, closes the logs of `brokers` meanwhile.
pub(super) async fn close_logs_during<T>(
    brokers: Vec<&mut Running>,
    restore_point: impl Future<Output = T>,
) -> T {
    let mut restore_point = pin!(restore_point);
    if let Ok(result) = timeout(WRITE_PERIOD, &mut restore_point).await {
        return result;
    }
    let closed = join_all(brokers.into_iter().map(Running::close_logs));
    tokio::join!(restore_point, closed).0
}
