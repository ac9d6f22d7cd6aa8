//! Produce requests of one connection that wait for their acknowledgement while later ones are taken. What they brought is
//! appended already, in their order, and they are answered in it.

use std::{collections::VecDeque, future::pending, sync::Arc};

use milena_node::metrics::RequestTimer;
use milena_replicas::Waiter;
use tokio::sync::OwnedSemaphorePermit;

use crate::api::{Appended, CallError, Outcomes};

/// Most requests of a connection that wait; then it is read no further.
const MAX_WAITING_PRODUCES: usize = 16;
/// An answer's memory stays with a connection that idles up to so many bytes.
const KEPT_FRAME: usize = 256;

/// The requests that wait, oldest first, and memory that is used again for each.
#[derive(Default)]
pub struct Pipeline {
    waiting: VecDeque<Waiting>,
    /// Woken when the oldest one may have its answer.
    waiter: Arc<Waiter>,
    outcomes: Outcomes,
    frame: Vec<u8>,
}

struct Waiting {
    request: Appended,
    timer: RequestTimer,
    /// The share of the memory for requests, which is held until the answer.
    _memory: Option<OwnedSemaphorePermit>,
}

impl Pipeline {
    /// Whether nothing waits.
    pub fn is_empty(&self) -> bool {
        self.waiting.is_empty()
    }

    /// Whether one more may wait.
    pub fn has_room(&self) -> bool {
        self.waiting.len() < MAX_WAITING_PRODUCES
    }

    /// Memory for the next request.
    pub fn outcomes(&mut self) -> Outcomes {
        std::mem::take(&mut self.outcomes)
    }

    /// One more waits, behind the others.
    pub fn push(&mut self, request: Appended, timer: RequestTimer, memory: Option<OwnedSemaphorePermit>) {
        self.waiting.push_back(Waiting { request, timer, _memory: memory });
    }

    /// Ends once the oldest one can be answered; without any that wait this never ends. Dropped before its end, it has taken
    /// nothing.
    pub async fn ready(&mut self) {
        match self.waiting.front_mut() {
            Some(first) => first.request.acknowledged(&self.waiter).await,
            None => pending().await,
        }
    }

    /// The frame of the oldest one's answer and its timer, once it is [`Pipeline::ready`]; empty where its client wants none.
    ///
    /// # Errors
    /// The connection is to be closed instead.
    pub fn take_answer(&mut self) -> Result<Option<(&[u8], RequestTimer)>, CallError> {
        self.frame.clear();
        self.frame.shrink_to(KEPT_FRAME);
        let Some(first) = self.waiting.pop_front() else { return Ok(None) };
        self.outcomes = first.request.answer(&mut self.frame)?;
        Ok(Some((&self.frame, first.timer)))
    }
}
