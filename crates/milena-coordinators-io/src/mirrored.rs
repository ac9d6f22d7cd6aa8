//! Transactions in mirrored partitions. Their commit and abort markers are copied from the source cluster
//! instead of written by a local coordinator.

use std::time::Duration;

use futures::future::BoxFuture;
use milena_coordinators::transactions::{Add, Producer};
use milena_replicas::Partition;
use tokio::time::sleep;

/// Interval between checks whether a transaction marker has been mirrored from the source cluster.
const MARKER_CHECK_INTERVAL: Duration = Duration::from_millis(2);

/// Lets a mirror forward the addition of partitions to a transaction to its source cluster. It is used if a
/// Produce request adds the partitions implicitly (KIP-890).
pub trait PartitionRelay: Send + Sync {
    /// Adds the partitions to the transaction in the mirror's source cluster, and returns that cluster's
    /// error code. If the method or its future returns `None`, only the local transaction coordinator handles
    /// the request.
    fn add_partitions<'a>(&'a self, request: &'a Add) -> Option<BoxFuture<'a, Option<i16>>>;
}

/// Waits until the commit or abort marker of the producer's transaction has been mirrored from the source
/// cluster and is below the local high watermark. Returns false if the partition stops being mirrored, in
/// which case the caller must write the marker.
pub(crate) async fn wait_for_source_marker(partition: &Partition, producer: Producer) -> bool {
    let mut marked_before = None;
    while partition.state().mirror.is_some() {
        let closed_end = || {
            let found = partition.with_log(|log| {
                // When the coordinator fences a producer, the marker's epoch is 1 higher than the epoch of
                // the open transaction. So look for an open transaction in both epochs.
                let mut epochs = [producer.epoch, producer.epoch.saturating_sub(1)].into_iter();
                let is_open = epochs.any(|epoch| log.producers().has_open_transaction(producer.id, epoch));
                (!is_open).then(|| log.producers().last_marker(producer.id).map_or(0, |offset| offset + 1))
            });
            found.flatten()
        };
        marked_before = marked_before.or_else(closed_end);
        if marked_before.is_some_and(|end| partition.high_watermark() >= end) {
            return true;
        }
        sleep(MARKER_CHECK_INTERVAL).await;
    }
    false
}
