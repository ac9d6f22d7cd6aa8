//! A memory budget for which callers can wait.

use std::sync::Arc;

use bytes::Bytes;
use tokio::sync::{OwnedSemaphorePermit, Semaphore};

/// A number of bytes that callers share. A reservation that exceeds the limit takes the whole budget.
pub struct Budget {
    /// The size of the budget in bytes.
    pub limit: usize,
    free: Arc<Semaphore>,
}

/// Bytes that are reserved in a [`Budget`] until this is dropped.
pub struct Reserved {
    _permit: Option<OwnedSemaphorePermit>,
}

impl Budget {
    /// Creates a budget of `limit` bytes.
    pub(crate) fn new(limit: usize) -> Budget {
        Budget { limit, free: Arc::new(Semaphore::new(limit)) }
    }

    /// Returns the number of reserved bytes.
    pub fn used(&self) -> usize {
        self.limit - self.free.available_permits()
    }

    /// Waits until `bytes` are free, and reserves them.
    pub(crate) async fn reserve(&self, bytes: usize) -> Reserved {
        Reserved { _permit: self.free.clone().acquire_many_owned(self.permits(bytes)).await.ok() }
    }

    /// Reserves `bytes` if they are free.
    pub(crate) fn try_reserve(&self, bytes: usize) -> Option<Reserved> {
        let permit = self.free.clone().try_acquire_many_owned(self.permits(bytes)).ok()?;
        Some(Reserved { _permit: Some(permit) })
    }

    fn permits(&self, bytes: usize) -> u32 {
        u32::try_from(bytes.min(self.limit)).unwrap_or(u32::MAX)
    }
}

impl Reserved {
    /// Keeps the reservation for as long as any part of the result is in use.
    pub fn attach(self, bytes: Bytes) -> Bytes {
        with_guard(bytes, self)
    }
}

/// Returns the same bytes, and drops `guard` when their last slice is dropped.
pub fn with_guard(bytes: Bytes, guard: impl Send + 'static) -> Bytes {
    Bytes::from_owner(Guarded { bytes, _guard: guard })
}

struct Guarded<G> {
    bytes: Bytes,
    _guard: G,
}

impl<G> AsRef<[u8]> for Guarded<G> {
    fn as_ref(&self) -> &[u8] {
        &self.bytes
    }
}
