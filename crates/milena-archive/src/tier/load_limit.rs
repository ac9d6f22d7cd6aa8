//! Limits how many partitions have a long history in memory at once, as conversions and restores need it.

use std::sync::Arc;

use tokio::sync::{OwnedSemaphorePermit, Semaphore};

/// Number of segments above which a history is long. Object stores list as many objects in one response.
pub(super) const LONG_HISTORY: u64 = 1000;
/// Maximum number of segments of long histories in memory. A year of segments takes about 25 MB with its copies.
const MAX_LOADED: u32 = 220_000;

/// The limit that the partitions of a broker or of a command share.
pub(crate) struct LoadLimit(Arc<Semaphore>);

impl LoadLimit {
    pub(crate) fn new() -> LoadLimit {
        LoadLimit(Arc::new(Semaphore::new(MAX_LOADED as usize)))
    }

    pub(super) fn ticket(&self) -> LoadTicket {
        LoadTicket { limit: self.0.clone(), permit: None, refused: None }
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
    /// The number of permits that were not available.
    refused: Option<u32>,
}

impl LoadTicket {
    /// Returns whether the partition may have this many segments in memory now.
    pub(super) fn try_admit(&mut self, segments: u64) -> bool {
        if segments > LONG_HISTORY && self.permit.is_none() {
            let permits = u32::try_from(segments).unwrap_or(u32::MAX).min(MAX_LOADED);
            self.permit = self.limit.clone().try_acquire_many_owned(permits).ok();
            self.refused = self.permit.is_none().then_some(permits);
        }
        self.refused.is_none()
    }

    /// Returns whether [`LoadTicket::try_admit`] has failed, after waiting until it will succeed.
    pub(super) async fn wait_if_refused(&mut self) -> bool {
        let Some(permits) = self.refused.take() else { return false };
        self.permit = self.limit.clone().acquire_many_owned(permits).await.ok();
        true
    }
}
