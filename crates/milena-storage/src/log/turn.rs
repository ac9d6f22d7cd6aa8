//! A log's status in the flusher's queue.

use std::{
    fmt,
    sync::{
        OnceLock,
        atomic::{AtomicBool, AtomicU64, Ordering},
    },
};

/// A log's pending flush requests, and the listener that is notified when a flush ends.
pub(crate) struct FlushTurn {
    /// Whether the log is queued for the next round.
    queued: AtomicBool,
    /// Whether the log's sealed segments are queued for a sync.
    sealed: AtomicBool,
    /// The `flush.ms` deadline in milliseconds on the directory's clock, or `u64::MAX` if there is none.
    due_ms: AtomicU64,
    listener: OnceLock<Box<dyn Fn() + Send + Sync>>,
}

impl Default for FlushTurn {
    fn default() -> FlushTurn {
        let due_ms = AtomicU64::new(u64::MAX);
        FlushTurn {
            queued: AtomicBool::default(),
            sealed: AtomicBool::default(),
            due_ms,
            listener: OnceLock::new(),
        }
    }
}

impl FlushTurn {
    /// Marks the log as queued. Returns whether it already was.
    pub(crate) fn asked(&self) -> bool {
        self.queued.swap(true, Ordering::AcqRel)
    }

    /// Clears the queued flag when the log's round starts. Uses a swap, so that the round sees all appends
    /// made while the log was queued.
    pub(crate) fn taken(&self) {
        self.queued.swap(false, Ordering::AcqRel);
    }

    /// Marks the sealed segments as queued. Returns whether they already were.
    pub(crate) fn asked_for_sealed(&self) -> bool {
        self.sealed.swap(true, Ordering::AcqRel)
    }

    /// Clears the queued flag of the sealed segments.
    pub(crate) fn sealed_taken(&self) {
        self.sealed.swap(false, Ordering::AcqRel);
    }

    /// Lowers the deadline to `at_ms`. Returns whether it was already that early.
    pub(crate) fn due_by(&self, at_ms: u64) -> bool {
        // Most appends find the deadline set. Loading first avoids writing to a shared cache line.
        self.due_ms.load(Ordering::Relaxed) <= at_ms
            || self.due_ms.fetch_min(at_ms, Ordering::AcqRel) <= at_ms
    }

    /// Clears the deadline once it has passed.
    pub(crate) fn time_is_up(&self) {
        self.due_ms.store(u64::MAX, Ordering::Release);
    }

    /// Registers a listener for the end of each round, successful or not. Only the first registration takes
    /// effect.
    pub(crate) fn listen(&self, listener: Box<dyn Fn() + Send + Sync>) {
        let _ = self.listener.set(listener);
    }

    /// Notifies the listener that a round has ended.
    pub(crate) fn announce_end(&self) {
        if let Some(listener) = self.listener.get() {
            listener();
        }
    }
}

impl fmt::Debug for FlushTurn {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("FlushTurn").field("queued", &self.queued).field("due_ms", &self.due_ms).finish()
    }
}
