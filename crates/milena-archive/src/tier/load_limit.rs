//! Limits how many partitions have a long history in memory at once, as conversions and restores need it.

use std::sync::Arc;

use tokio::sync::{OwnedSemaphorePermit, Semaphore};

/// Number of segments above which a history is long. Object stores list as many objects in one response.
pub(super) const LONG_HISTORY: u64 = 1000;
/// Maximum number of long histories in memory. A year of segments takes about 25 MB with its copies.
const MAX_LOADED: usize = 4;

/// The limit that the partitions of a broker or of a command share.
pub(crate) struct LoadLimit(Arc<Semaphore>);

impl LoadLimit {
    pub(crate) fn new() -> LoadLimit {
        LoadLimit(Arc::new(Semaphore::new(MAX_LOADED)))
    }

    pub(super) fn ticket(&self) -> LoadTicket {
        LoadTicket { limit: self.0.clone(), permit: None, was_refused: false }
    }

    /// Waits until a partition may load this many segments. It may keep them while it has the ticket.
    pub(crate) async fn admit(&self, segments: u64) -> LoadTicket {
        let mut ticket = self.ticket();
        ticket.try_admit(segments);
        ticket.wait_if_refused().await;
        ticket
    }
}

/// One partition's share of a [`LoadLimit`], for a caller that must free memory or permits before it waits.
pub(crate) struct LoadTicket {
    limit: Arc<Semaphore>,
    permit: Option<OwnedSemaphorePermit>,
    was_refused: bool,
}

impl LoadTicket {
    /// Returns whether the partition may have this many segments in memory now.
    pub(super) fn try_admit(&mut self, segments: u64) -> bool {
        if segments > LONG_HISTORY && self.permit.is_none() {
            self.permit = self.limit.clone().try_acquire_owned().ok();
            self.was_refused = self.permit.is_none();
        }
        !self.was_refused
    }

    /// Returns whether [`LoadTicket::try_admit`] has failed, after waiting until it will succeed.
    pub(super) async fn wait_if_refused(&mut self) -> bool {
        if self.was_refused {
            self.permit = self.limit.clone().acquire_owned().await.ok();
        }
        std::mem::take(&mut self.was_refused)
    }
}
