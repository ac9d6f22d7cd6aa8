//! Limits and memory budgets that all connections of a broker share.

use std::sync::{
    Arc, LazyLock,
    atomic::{AtomicUsize, Ordering},
};

use milena_isolation::Overloads;
use rustix::process::{Resource, getrlimit};
use tokio::sync::{Notify, OwnedSemaphorePermit, Semaphore};

use super::{admission::Connections, handshakes::Handshakes, log_limiter::LogLimiter};

/// Granularity of the request memory budget, in bytes.
const UNIT: usize = 1024;

/// The default request memory budget is the process's available memory divided by this number.
const REQUEST_MEMORY_DIVISOR: usize = 4;

/// While the request budget is full, requests without records may use its size divided by this number in addition.
/// Small Produce requests have another reserve of that size.
const REQUEST_RESERVE_DIVISOR: usize = 32;
/// Maximum size of a small Produce request, in bytes.
const SMALL_PRODUCE_BYTES: usize = 64 << 10;
/// Responses that never wait may exceed their budget by this factor before stalled clients are disconnected.
const MAX_OVERDRAFT: usize = 16;

/// The share of the open file limit that is left to the connections of all brokers in this process.
static PROCESS_CONNECTIONS: LazyLock<Connections> = LazyLock::new(|| Connections::new(open_file_limit()));

/// A broker's connection limits, and its memory budgets for in-flight requests and unsent responses.
#[derive(Debug)]
pub struct Limits {
    /// The open connections.
    pub connections: Arc<Connections>,
    /// The TLS handshakes in progress.
    pub handshakes: Arc<Handshakes>,
    /// Rate limiter for logging clients that use the wrong protocol.
    pub misunderstood: LogLimiter,
    request_memory: Arc<Semaphore>,
    request_reserve: Arc<Semaphore>,
    produce_reserve: Arc<Semaphore>,
    request_units: usize,
    /// Has one more reference for each request that waits for memory.
    request_waiters: Arc<()>,
    /// The memory budget for unread responses without records. Consumers cannot fill it.
    pub responses: Responses,
    /// The memory budget for unread Fetch responses. When it is full, records are sent from their files.
    pub fetches: Responses,
    /// The memory budget for unread responses with records that were converted for old consumers.
    pub conversions: Responses,
    /// The memory budget for unread responses to share consumers.
    pub share_fetches: Responses,
    /// The limits that clients have recently exceeded.
    pub overloads: Overloads,
}

impl Limits {
    /// Creates the limits.
    ///
    /// `request_bytes` is the request budget (`queued.max.request.bytes`), where `usize::MAX` selects a
    /// quarter of the available memory. `response_bytes` is the response budget
    /// (`milena.queued.max.response.bytes`).
    pub fn new(request_bytes: usize, response_bytes: usize) -> Limits {
        let request_bytes = match request_bytes {
            usize::MAX => {
                milena_system::available_memory().map_or(usize::MAX, |bytes| bytes / REQUEST_MEMORY_DIVISOR)
            }
            set => set,
        };
        let request_units = (request_bytes / UNIT).clamp(1, u32::MAX as usize);
        Limits {
            connections: Arc::new(PROCESS_CONNECTIONS.in_same_process()),
            handshakes: Arc::default(),
            misunderstood: LogLimiter::default(),
            request_memory: Arc::new(Semaphore::new(request_units)),
            request_reserve: Arc::new(Semaphore::new(request_units / REQUEST_RESERVE_DIVISOR)),
            produce_reserve: Arc::new(Semaphore::new(request_units / REQUEST_RESERVE_DIVISOR)),
            request_units,
            request_waiters: Arc::default(),
            responses: Responses::new(response_bytes.div_ceil(4)),
            fetches: Responses::new(response_bytes.div_ceil(4)),
            conversions: Responses::new(response_bytes.div_ceil(4)),
            share_fetches: Responses::new(response_bytes.div_ceil(4)),
            overloads: Overloads::default(),
        }
    }

    /// Returns the bytes in all budgets for unread responses.
    pub fn queued_response_bytes(&self) -> usize {
        self.responses.bytes() + self.fetches.bytes() + self.conversions.bytes() + self.share_fetches.bytes()
    }

    /// Returns whether more than half of the request budget is in use.
    pub(crate) fn is_short_of_request_memory(&self) -> bool {
        self.request_memory.available_permits() < self.request_units / 2
    }

    /// Returns whether a request is waiting for memory.
    pub fn has_waiting_requests(&self) -> bool {
        Arc::strong_count(&self.request_waiters) > 1
    }

    /// Waits until `bytes` can be reserved in the request budget. A request larger than the budget reserves
    /// all of it.
    pub async fn request(&self, bytes: usize) -> Option<OwnedSemaphorePermit> {
        let units = u32::try_from(bytes.div_ceil(UNIT).min(self.request_units)).unwrap_or(u32::MAX);
        if let Ok(permit) = self.request_memory.clone().try_acquire_many_owned(units) {
            return Some(permit);
        }
        let _waiting = self.request_waiters.clone();
        self.request_memory.clone().acquire_many_owned(units).await.ok()
    }

    /// Like [`Limits::request`], but uses a reserve instead of waiting behind large Produce requests.
    pub(crate) async fn request_with_reserve(
        &self,
        bytes: usize,
        is_produce: bool,
    ) -> Option<OwnedSemaphorePermit> {
        let reserve = match is_produce {
            true if bytes > SMALL_PRODUCE_BYTES => return self.request(bytes).await,
            true => &self.produce_reserve,
            false => &self.request_reserve,
        };
        let units = u32::try_from(bytes.div_ceil(UNIT)).unwrap_or(u32::MAX);
        let take = |budget: &Arc<Semaphore>| budget.clone().try_acquire_many_owned(units).ok();
        match take(&self.request_memory).or_else(|| take(reserve)) {
            None => self.request(bytes).await,
            permit => permit,
        }
    }
}

/// Returns the open file limit of this process.
fn open_file_limit() -> usize {
    let limit = getrlimit(Resource::Nofile).current;
    limit.and_then(|limit| usize::try_from(limit).ok()).unwrap_or(usize::MAX)
}

/// The memory budget for responses that are waiting to be sent. File-backed records do not count.
#[derive(Debug)]
pub struct Responses {
    limit: usize,
    waiting: AtomicUsize,
    room: Notify,
    /// Has one more reference for each request that waits for room.
    waiters: Arc<()>,
}

/// One response's share of the response budget, which is released on drop.
#[derive(Debug)]
pub struct QueuedResponse<'a> {
    responses: &'a Responses,
    bytes: usize,
}

impl Responses {
    fn new(limit: usize) -> Responses {
        Responses { limit, waiting: AtomicUsize::new(0), room: Notify::new(), waiters: Arc::default() }
    }

    /// Returns the total size of the responses that wait to be sent, in bytes.
    pub(crate) fn bytes(&self) -> usize {
        self.waiting.load(Ordering::Acquire)
    }

    /// Returns whether unsent responses have used up their memory budget.
    pub fn is_full(&self) -> bool {
        self.bytes() >= self.limit
    }

    /// Returns the unused part of the budget, in bytes.
    pub fn free_bytes(&self) -> usize {
        self.limit.saturating_sub(self.bytes())
    }

    /// Returns whether unread responses keep other requests waiting, or endanger the broker's memory limit.
    pub fn needs_memory(&self) -> bool {
        Arc::strong_count(&self.waiters) > 1 || self.bytes() / MAX_OVERDRAFT >= self.limit
    }

    /// Waits until unsent responses use less memory than their budget.
    pub async fn room(&self) {
        while self.is_full() {
            let (room, _waiting) = (self.room.notified(), self.waiters.clone());
            if self.is_full() {
                room.await;
            }
        }
    }

    /// Creates an empty share of the response budget for a response that waits to be sent. Set its size with
    /// [`QueuedResponse::holds`].
    pub fn waiting(&self) -> QueuedResponse<'_> {
        QueuedResponse { responses: self, bytes: 0 }
    }
}

impl QueuedResponse<'_> {
    /// Sets how many bytes this response counts against the memory budget for unsent responses.
    pub fn holds(&mut self, bytes: usize) {
        let (waiting, limit) = (&self.responses.waiting, self.responses.limit);
        let before = match bytes.checked_sub(self.bytes) {
            Some(more) => waiting.fetch_add(more, Ordering::AcqRel),
            None => waiting.fetch_sub(self.bytes - bytes, Ordering::AcqRel),
        };
        self.bytes = bytes;
        if before >= limit && !self.responses.is_full() {
            self.responses.room.notify_waiters();
        }
    }
}

impl Drop for QueuedResponse<'_> {
    fn drop(&mut self) {
        self.holds(0);
    }
}

#[cfg(test)]
mod tests {
    use futures::FutureExt;

    use super::*;

    #[test]
    fn responses_wait_while_the_budget_is_exhausted() {
        let responses = Responses::new(100);
        let (mut one, mut two) = (responses.waiting(), responses.waiting());
        one.holds(60);
        assert!(responses.room().now_or_never().is_some());
        two.holds(60);
        let mut room = Box::pin(responses.room());
        assert!((&mut room).now_or_never().is_none());
        one.holds(30);
        assert!((&mut room).now_or_never().is_some(), "90 of 100 bytes");
        drop((one, two));
        assert_eq!(responses.bytes(), 0);
    }

    #[test]
    fn small_requests_do_not_wait_behind_large_produce_requests() {
        let limits = Limits::new(32 << 20, 1);
        let take = |bytes, is_produce| limits.request_with_reserve(bytes, is_produce).now_or_never();
        let large: Vec<_> = std::iter::from_fn(|| take(1 << 20, true)).collect();
        let small: Vec<_> = std::iter::from_fn(|| take(16 << 10, true)).collect();
        assert_eq!((large.len(), small.len()), (32, 64));
        assert!(take(16 << 10, false).is_some());
    }

    #[tokio::test]
    async fn default_request_budget_is_a_share_of_available_memory() {
        let limits = Limits::new(usize::MAX, 1);
        match milena_system::available_memory() {
            Some(available) => assert!(limits.request_units <= available / REQUEST_MEMORY_DIVISOR / UNIT),
            None => {
                assert!(milena_test_support::platform::uses_fallbacks());
                assert_eq!(limits.request_units, u32::MAX as usize, "unknown memory sets no limit");
            }
        }
        assert!(limits.request(100).await.is_some());
    }
}
