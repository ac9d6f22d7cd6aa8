//! Replication through object storage (`milena.replication.transport=object-storage`).
//!
//! A producer writes to the replica in its own zone, the *ingress*. The ingress collects requests into one
//! object in the bucket, and sends each leader a reference to its part. The leader appends the records as it
//! would for a client, and sends references to its followers in other zones.
//!
//! The bucket is only a transport. A record is acknowledged when it is in the replicas' logs, and whoever
//! sends a reference can send the bytes instead (safety rule 24).
//!
//! - `routing` decides where clients and batches go.
//! - `ingress` admits requests, `batcher` collects them into objects, `uploads` writes those in order, and
//!   `link` delivers them to leaders.
//! - `objects` writes and reads objects, `cache` keeps them in memory, and `cleanup` deletes them.
//! - `fallback` avoids the bucket while it fails.
//! - [`wire`] defines the messages.

mod batcher;
mod budget;
mod cache;
mod cleanup;
mod fallback;
mod ingress;
mod link;
mod objects;
mod routing;
#[cfg(test)]
mod tests;
mod true_leaders;
mod uploads;
pub mod wire;

use std::sync::{Arc, atomic::AtomicBool};

use bytes::Bytes;
use milena_net::LogLimiter;

use crate::{memory::Budgets, peers::Peers};
use cache::Cache;
use fallback::Fallback;
use ingress::Queue;

pub use ingress::{ForwardedRequest, PendingResults, ProducerSession};
pub use link::HEARTBEAT_INTERVAL;
pub use objects::{TransportError, read, read_locally};
pub use routing::{Route, ingress_in_zone, route};
pub use true_leaders::TrueLeaderClients;

/// A broker's state for replication through object storage.
pub struct Transport {
    /// The clients that receive the true leaders.
    pub true_leader_clients: TrueLeaderClients,
    /// Whether every broker has a bucket and supports this feature.
    is_supported: AtomicBool,
    unsupported_warnings: LogLimiter,
    queue: Queue,
    cache: Cache,
    fallback: Fallback,
}

impl Transport {
    pub(crate) fn new(budgets: Budgets) -> Transport {
        Transport {
            true_leader_clients: TrueLeaderClients::default(),
            is_supported: AtomicBool::new(false),
            unsupported_warnings: LogLimiter::default(),
            queue: Queue::new(budgets.forwarded_bytes()),
            cache: Cache::new(budgets.transport_cache_bytes()),
            fallback: Fallback::default(),
        }
    }

    /// Returns why this broker has fallen back to direct replication, or `None` if it has not.
    pub fn fallback_reason(&self) -> Option<String> {
        self.fallback.reason()
    }

    /// Returns the used and the total bytes of the memory budgets for forwarded requests and cached objects.
    pub fn memory_usage(&self) -> (usize, usize) {
        let budgets = [&self.queue.budget, &self.cache.budget];
        (budgets.iter().map(|budget| budget.used()).sum(), budgets.iter().map(|budget| budget.limit).sum())
    }

    /// Waits until the memory budget has space for `bytes`, and counts them until the result is dropped.
    pub async fn hold(&self, bytes: Bytes) -> Bytes {
        self.cache.reserve(bytes.len()).await.attach(bytes)
    }
}

/// Runs the background tasks. Cancel it only after the client connections have closed, because their last
/// requests need it.
pub async fn run(peers: Arc<Peers>) {
    let node = &peers.node;
    let with_bucket = async {
        let Some(storage) = node.object_storage.get() else { return };
        tokio::join!(
            fallback::recover(node),
            node.transport.cache.expire(),
            cleanup::delete_old_objects(node, &storage.bucket),
            true_leaders::share(&peers),
        );
    };
    tokio::join!(batcher::run(&peers), with_bucket);
}
