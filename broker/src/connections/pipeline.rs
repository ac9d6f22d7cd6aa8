//! Queues a connection's Produce requests while they wait for acknowledgment, so that later requests can be
//! read. Their records are already appended or forwarded, and they are answered in order.

use std::{collections::VecDeque, future::pending, sync::Arc};

use milena_net::LazyTimer;
use milena_node::{memory, metrics::RequestTimer};
use milena_replicas::Waiter;
use tokio::sync::OwnedSemaphorePermit;

use crate::api::{CallError, Outcomes, ProduceCall, SequenceGaps};

/// Maximum number of pending requests that were appended locally. At this limit, the connection is not read.
const MAX_WAITING_PRODUCES: usize = 16;
/// Capacity in bytes that the response buffer keeps between responses.
const RETAINED_FRAME_BYTES: usize = 256;

/// Pending requests, oldest first, and reusable buffers.
#[derive(Default)]
pub(crate) struct Pipeline {
    waiting: VecDeque<Waiting>,
    /// Number of pending requests that were appended locally.
    local: usize,
    /// Size of the pending requests that were forwarded. They take hundreds of milliseconds, so a limit on their
    /// number would limit throughput.
    forwarded_bytes: usize,
    /// Woken when the oldest request may be complete.
    waiter: Arc<Waiter>,
    /// Enforces the oldest request's timeout.
    timeout: LazyTimer,
    gaps: SequenceGaps,
    outcomes: Outcomes,
    frame: Vec<u8>,
}

struct Waiting {
    request: ProduceCall,
    timer: RequestTimer,
    /// Size of the request if it was forwarded.
    forwarded_bytes: Option<usize>,
    /// Reservation in the request memory budget, or in the budget for parked requests.
    memory: Option<OwnedSemaphorePermit>,
}

impl Pipeline {
    /// Returns whether no Produce request is waiting for acknowledgment.
    pub(crate) fn is_empty(&self) -> bool {
        self.waiting.is_empty()
    }

    /// Returns whether another request can be queued.
    pub(crate) fn has_room(&self) -> bool {
        self.local < MAX_WAITING_PRODUCES && self.forwarded_bytes < memory::budgets().forwarded_bytes()
    }

    /// Returns whether the oldest request was forwarded to its leaders.
    pub(crate) fn is_oldest_forwarded(&self) -> bool {
        self.waiting.front().is_some_and(|oldest| oldest.forwarded_bytes.is_some())
    }

    /// Takes the reusable buffer for the next request's results.
    pub(crate) fn outcomes(&mut self) -> Outcomes {
        std::mem::take(&mut self.outcomes)
    }

    /// Queues a request of `bytes` bytes.
    pub(crate) fn push(
        &mut self,
        request: ProduceCall,
        bytes: usize,
        timer: RequestTimer,
        memory: Option<OwnedSemaphorePermit>,
    ) {
        let forwarded_bytes = request.is_forwarded().then_some(bytes);
        match forwarded_bytes {
            Some(bytes) => self.forwarded_bytes += bytes,
            None => self.local += 1,
        }
        self.waiting.push_back(Waiting { request, timer, forwarded_bytes, memory });
    }

    /// Returns the memory of appended records to the request budget, so that a stalled follower does not block
    /// writes to other partitions.
    pub(crate) fn park(&mut self) {
        let local = self.waiting.iter_mut().filter(|waiting| waiting.forwarded_bytes.is_none());
        for waiting in local.take(self.local).filter(|waiting| waiting.memory.is_some()) {
            if let Some(bytes) = waiting.request.release_records() {
                super::parked::park(&mut waiting.memory, bytes);
            }
        }
    }

    /// Completes when the oldest request can be answered; never completes if the queue is empty. Cancel safe.
    pub(crate) async fn ready(&mut self) {
        match self.waiting.front_mut() {
            Some(first) => first.request.acknowledged(&self.waiter, &mut self.timeout).await,
            None => pending().await,
        }
    }

    /// Removes the oldest request, and returns its response frame (empty for `acks=0`) and its timer. Call
    /// this after [`Pipeline::ready`] has completed.
    ///
    /// # Errors
    /// Fails if no response can be sent, as for a rejected `acks=0` request. The caller must close the
    /// connection.
    pub(crate) fn take_response(&mut self) -> Result<Option<(&[u8], RequestTimer)>, CallError> {
        self.frame.clear();
        self.frame.shrink_to(RETAINED_FRAME_BYTES);
        let Some(first) = self.waiting.pop_front() else { return Ok(None) };
        match first.forwarded_bytes {
            Some(bytes) => self.forwarded_bytes -= bytes,
            None => self.local -= 1,
        }
        self.outcomes = first.request.respond(&mut self.frame, &mut self.gaps)?;
        Ok(Some((&self.frame, first.timer)))
    }
}
