//! The state of replication through object storage, and of relayed `acks=0` batches, that request handlers share
//! with the tasks of `milena_peers::transport`. Nothing here does I/O.

mod backlog;
pub mod budget;
pub mod cache;
pub mod ingress;
mod true_leaders;

use std::sync::atomic::{AtomicBool, Ordering};

use bytes::Bytes;
use milena_control::cluster::{ClusterImage, OBJECT_STORAGE};
use milena_net::LogLimiter;
use parking_lot::Mutex;
use tokio::{sync::watch, time::Instant};

use crate::memory::Budgets;
use cache::Cache;
use ingress::Queue;

pub use ingress::{BatchResult, ForwardedRequest, PendingResults, ProducerSession, RequestHead, Route};
pub use true_leaders::TrueLeaderClients;

/// A broker's state for replication through object storage.
pub struct TransportState {
    /// The clients that receive the true leaders.
    pub true_leader_clients: TrueLeaderClients,
    is_supported: AtomicBool,
    /// The rate limit for warnings that the transport cannot be used.
    pub unsupported_warnings: LogLimiter,
    /// The requests that wait to be forwarded to their leaders.
    pub queue: Queue,
    /// Recently used transport objects.
    pub cache: Cache,
    /// The last failure, while the bucket is avoided.
    pub failure: watch::Sender<Option<String>>,
    /// Whether the broker is shutting down, and therefore forwards requests without delay.
    pub is_stopping: watch::Sender<bool>,
    /// When this broker last relayed an `acks=0` batch that was sent to it instead of the leader.
    pub relayed_at: Mutex<Option<Instant>>,
}

impl TransportState {
    /// Creates an empty state with these memory budgets.
    pub fn new(budgets: Budgets) -> TransportState {
        TransportState {
            true_leader_clients: TrueLeaderClients::default(),
            is_supported: AtomicBool::new(false),
            unsupported_warnings: LogLimiter::default(),
            queue: Queue::new(budgets.forwarded_bytes()),
            cache: Cache::new(budgets.transport_cache_bytes()),
            failure: watch::Sender::default(),
            is_stopping: watch::Sender::new(false),
            relayed_at: Mutex::default(),
        }
    }

    /// Returns whether every broker has a bucket and supports replication through it.
    pub fn is_supported(&self) -> bool {
        self.is_supported.load(Ordering::Relaxed)
    }

    /// Records whether every live broker supports the transport.
    pub fn update_support(&self, image: &ClusterImage) {
        self.is_supported.store(image.features().level(OBJECT_STORAGE) > 0, Ordering::Relaxed);
    }

    /// Stops collecting requests for the bucket, and waits for those in flight.
    pub async fn begin_shutdown(&self) {
        self.is_stopping.send_replace(true);
        self.drain().await;
    }

    /// Returns why this broker has fallen back to direct replication, or `None` if it has not.
    pub fn fallback_reason(&self) -> Option<String> {
        self.failure.borrow().clone()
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
