//! Queues a connection's Produce requests while they wait for acknowledgment, so that later requests can be
//! read. Their records are already appended, and they are answered in order.

use std::{collections::VecDeque, future::pending, sync::Arc};

use milena_net::LazyTimer;
use milena_node::metrics::RequestTimer;
use milena_replicas::Waiter;
use tokio::sync::OwnedSemaphorePermit;

use crate::api::{Appended, CallError, Outcomes};

/// Maximum number of pending requests. At this limit, the connection is not read.
const MAX_WAITING_PRODUCES: usize = 16;
/// Capacity in bytes that the response buffer keeps between responses.
const RETAINED_FRAME_BYTES: usize = 256;

/// Pending requests, oldest first, and reusable buffers.
#[derive(Default)]
pub struct Pipeline {
    waiting: VecDeque<Waiting>,
    /// Woken when the oldest request may be complete.
    waiter: Arc<Waiter>,
    /// Enforces the oldest request's timeout.
    timeout: LazyTimer,
    outcomes: Outcomes,
    frame: Vec<u8>,
}

struct Waiting {
    request: Appended,
    timer: RequestTimer,
    /// Reservation in the request memory budget, held until the response.
    _memory: Option<OwnedSemaphorePermit>,
}

impl Pipeline {
    /// Returns whether no Produce request is waiting for acknowledgment.
    pub fn is_empty(&self) -> bool {
        self.waiting.is_empty()
    }

    /// Returns whether another request can be queued.
    pub fn has_room(&self) -> bool {
        self.waiting.len() < MAX_WAITING_PRODUCES
    }

    /// Takes the reusable buffer for the next request's results.
    pub fn outcomes(&mut self) -> Outcomes {
        std::mem::take(&mut self.outcomes)
    }

    /// Queues a request.
    pub fn push(&mut self, request: Appended, timer: RequestTimer, memory: Option<OwnedSemaphorePermit>) {
        self.waiting.push_back(Waiting { request, timer, _memory: memory });
    }

    /// Completes when the oldest request can be answered; never completes if the queue is empty. Cancel safe.
    pub async fn ready(&mut self) {
        match self.waiting.front_mut() {
            Some(first) => first.request.acknowledged_with(&self.waiter, &mut self.timeout).await,
            None => pending().await,
        }
    }

    /// Removes the oldest request, and returns its response frame (empty for `acks=0`) and its timer. Call
    /// this after [`Pipeline::ready`] has completed.
    ///
    /// # Errors
    /// Fails if no response can be sent, as for a rejected `acks=0` request. The caller must close the
    /// connection.
    pub fn take_answer(&mut self) -> Result<Option<(&[u8], RequestTimer)>, CallError> {
        self.frame.clear();
        self.frame.shrink_to(RETAINED_FRAME_BYTES);
        let Some(first) = self.waiting.pop_front() else { return Ok(None) };
        self.outcomes = first.request.answer(&mut self.frame)?;
        Ok(Some((&self.frame, first.timer)))
    }
}
