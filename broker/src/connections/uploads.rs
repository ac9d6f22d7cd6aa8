//! Reads HTTP request bodies, so that a client that stalls does not hold a turn that others wait for.

use std::time::Duration;

use http_body_util::{BodyExt as _, Limited};
use hyper::{StatusCode, body::Incoming};
use milena_node::memory;
use tokio::{
    sync::{Semaphore, SemaphorePermit},
    time::timeout,
};

/// Time limit for receiving a body.
const BODY_TIMEOUT: Duration = Duration::from_secs(30);
/// Size in bytes up to which a body does not count against the buffer budget.
const UNCOUNTED_BYTES: usize = 16 << 10;
/// The buffer budget is the request memory budget divided by this, but at most [`MAX_BUFFERED_BYTES`].
const BUFFER_DIVISOR: usize = 8;
const MAX_BUFFERED_BYTES: usize = 64 << 20;

/// Limits on the request bodies of one port.
pub(crate) struct Uploads {
    /// Bytes that bodies without a turn may buffer. They are counted as they arrive.
    buffers: Semaphore,
    /// Turns to process a body, which takes several times its size in memory.
    turns: Semaphore,
}

/// One request's share of the limits.
pub(crate) struct Upload<'a> {
    uploads: &'a Uploads,
    buffered: Vec<SemaphorePermit<'a>>,
    turn: Option<SemaphorePermit<'a>>,
}

impl Uploads {
    /// Creates limits under which `turns` bodies are processed at a time.
    pub(crate) fn new(turns: usize) -> Uploads {
        let bytes = MAX_BUFFERED_BYTES.min(memory::process_budgets().request_bytes() / BUFFER_DIVISOR);
        Uploads { buffers: Semaphore::new(bytes), turns: Semaphore::new(turns) }
    }

    /// Reads a body of up to `limit` bytes. It takes a turn only if the buffer budget runs out.
    ///
    /// # Errors
    /// The status and message for a body that is too slow, too long or truncated.
    pub(crate) async fn read(
        &self,
        body: Incoming,
        limit: usize,
    ) -> Result<(Vec<u8>, Upload<'_>), (StatusCode, String)> {
        let mut upload = Upload { uploads: self, buffered: Vec::new(), turn: None };
        let read = async {
            let (mut body, mut bytes) = (Limited::new(body, limit), Vec::new());
            while let Some(frame) = body.frame().await.transpose().ok()? {
                let data = frame.into_data().unwrap_or_default();
                upload.reserve((bytes.len() + data.len()).next_power_of_two()).await;
                bytes.extend_from_slice(&data);
            }
            Some(bytes)
        };
        match timeout(BODY_TIMEOUT, read).await {
            Ok(Some(bytes)) => Ok((bytes, upload)),
            Ok(None) => Err((
                StatusCode::PAYLOAD_TOO_LARGE,
                format!("The body is truncated or longer than {limit} bytes"),
            )),
            Err(_) => Err((
                StatusCode::REQUEST_TIMEOUT,
                format!("The request body was not received within {BODY_TIMEOUT:?}"),
            )),
        }
    }
}

impl Upload<'_> {
    /// Waits for a turn to process the body. The turn ends when this value is dropped.
    pub(crate) async fn take_turn(&mut self) {
        if self.turn.is_none() {
            self.turn = self.uploads.turns.acquire().await.ok();
            self.buffered.clear();
        }
    }

    async fn reserve(&mut self, total: usize) {
        let held: usize = self.buffered.iter().map(SemaphorePermit::num_permits).sum();
        let missing = total.saturating_sub(UNCOUNTED_BYTES + held);
        if missing > 0 && self.turn.is_none() {
            match self.uploads.buffers.try_acquire_many(u32::try_from(missing).unwrap_or(u32::MAX)) {
                Ok(permit) => self.buffered.push(permit),
                Err(_) => self.take_turn().await,
            }
        }
    }
}
