//! Memory that concurrent requests share. A request reserves an estimate before it allocates, and never waits: requests that
//! wait while they hold a part of the pool could deadlock.

use std::sync::{
    Arc, OnceLock,
    atomic::{AtomicUsize, Ordering},
};

use bytes::Bytes;

use super::{ClientState, process_budgets};

/// Bytes that are reserved in all pools of this process.
static RESERVED_BYTES: AtomicUsize = AtomicUsize::new(0);

/// Bytes that each request may reserve without counting against the pool. Small requests, such as heartbeats
/// and offset commits, therefore succeed even when large requests have filled the pool.
const UNCOUNTED_BYTES: usize = 64 << 10;

/// Why a reservation cannot grow.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum MemoryError {
    /// The request alone is above the limit. A retry fails in the same way.
    #[error(
        "the request and its response need more than {} MiB, the most that the broker's memory limit allows per request; \
         ask for less in each request, or raise the memory limit",
        .limit >> 20
    )]
    TooLarge {
        /// The limit per request in bytes.
        limit: usize,
    },
    /// Other requests or client state hold the memory. A retry may succeed.
    #[error(
        "other large requests and client state are using the {} MiB that the broker's memory limit allows for them; retry later",
        .limit >> 20
    )]
    Busy {
        /// The size of the pool in bytes.
        limit: usize,
    },
}

/// A memory pool with a limit for each request, and a limit for all requests together.
#[derive(Debug)]
pub struct MemoryPool {
    request_limit: usize,
    total_limit: usize,
    used: AtomicUsize,
}

impl MemoryPool {
    /// Creates a pool for requests of up to `request_limit` bytes. The pool is 1.5 times that size, so that
    /// one request cannot fill it.
    pub(crate) fn new(request_limit: usize) -> Arc<MemoryPool> {
        let total_limit = request_limit.saturating_add(request_limit / 2);
        Arc::new(MemoryPool { request_limit, total_limit, used: AtomicUsize::new(0) })
    }

    /// Returns the bytes that are reserved now.
    pub fn used_bytes(&self) -> usize {
        self.used.load(Ordering::Relaxed)
    }

    /// Returns the limit for all requests together, in bytes.
    pub fn limit_bytes(&self) -> usize {
        self.total_limit.min(process_budgets().shared_bytes())
    }

    /// Reserves `bytes` in this pool and in the process-wide budget. All pools share that budget with
    /// producer, transaction and group state.
    fn take(&self, bytes: usize) -> Result<(), MemoryError> {
        let add = |used: &AtomicUsize, limit: usize| {
            let sum = |used: usize| used.checked_add(bytes).filter(|sum| *sum <= limit);
            used.fetch_update(Ordering::Relaxed, Ordering::Relaxed, sum).is_ok()
        };
        if !add(&self.used, self.total_limit) {
            return Err(MemoryError::Busy { limit: self.total_limit });
        }
        let budgets = process_budgets();
        // Requests share the process-wide budget with producer, transaction and group state. Subtract at most
        // that state's own budget. State that was loaded from disk can exceed its budget, and subtracting all
        // of it would make every large request fail.
        let state = ClientState::total_bytes().min(budgets.total_state_bytes());
        if !add(&RESERVED_BYTES, budgets.shared_bytes().saturating_sub(state)) {
            self.used.fetch_sub(bytes, Ordering::Relaxed);
            return Err(MemoryError::Busy { limit: budgets.shared_bytes() });
        }
        Ok(())
    }

    /// Starts an empty reservation.
    pub fn reservation(self: &Arc<Self>) -> Reservation {
        Reservation::new(Some(self.clone()))
    }

    /// Reserves a known number of bytes.
    ///
    /// # Errors
    /// The bytes exceed the limit per request or the pool's limit.
    pub fn reserve(self: &Arc<Self>, bytes: usize) -> Result<Reservation, MemoryError> {
        let reservation = self.reservation();
        reservation.try_grow(bytes).map(|()| reservation)
    }

    /// Counts a response body against the pool. The memory stays reserved until the returned bytes are
    /// dropped, which is when the last byte is sent or the connection is closed.
    ///
    /// # Errors
    /// The body exceeds the limit per request or the pool's limit.
    pub fn hold(self: &Arc<Self>, bytes: Bytes) -> Result<Bytes, MemoryError> {
        let reservation = self.reserve(bytes.len())?;
        Ok(Bytes::from_owner(ReservedBytes { bytes, _reservation: reservation }))
    }
}

struct ReservedBytes {
    bytes: Bytes,
    _reservation: Reservation,
}

impl AsRef<[u8]> for ReservedBytes {
    fn as_ref(&self) -> &[u8] {
        &self.bytes
    }
}

/// The memory of one request, which returns to the pool on drop. One task uses it at a time.
#[derive(Debug)]
pub struct Reservation {
    pool: Option<Arc<MemoryPool>>,
    bytes: AtomicUsize,
    /// The error of the first failed attempt to reserve memory. All later attempts fail with the same error.
    error: OnceLock<MemoryError>,
}

impl Reservation {
    fn new(pool: Option<Arc<MemoryPool>>) -> Reservation {
        Reservation { pool, bytes: AtomicUsize::new(0), error: OnceLock::new() }
    }

    /// Creates a reservation without a limit, so that growing it never fails.
    pub fn unlimited() -> Reservation {
        Reservation::new(None)
    }

    /// Reserves more bytes and returns whether they fit. If not, [`Reservation::error`] has the reason.
    #[must_use]
    pub fn grow(&self, bytes: usize) -> bool {
        self.try_grow(bytes).is_ok()
    }

    /// Adds `bytes` to this reservation.
    ///
    /// # Errors
    /// The new total exceeds the limit per request, the pool is full, or an earlier attempt to grow has
    /// failed.
    pub fn try_grow(&self, bytes: usize) -> Result<(), MemoryError> {
        let Some(pool) = &self.pool else { return Ok(()) };
        let before = self.bytes.load(Ordering::Relaxed);
        let after = before.saturating_add(bytes);
        self.check_size(after)?;
        let counted = after.saturating_sub(UNCOUNTED_BYTES) - before.saturating_sub(UNCOUNTED_BYTES);
        if counted > 0
            && let Err(error) = pool.take(counted)
        {
            return Err(*self.error.get_or_init(|| error));
        }
        self.bytes.store(after, Ordering::Relaxed);
        Ok(())
    }

    /// Checks that a request may use `bytes` in total, without reserving them.
    ///
    /// # Errors
    /// `bytes` exceeds the limit per request, or an earlier attempt to grow this reservation has failed.
    pub fn check_size(&self, bytes: usize) -> Result<(), MemoryError> {
        if let Some(pool) = self.pool.as_ref().filter(|pool| bytes > pool.request_limit) {
            self.error.get_or_init(|| MemoryError::TooLarge { limit: pool.request_limit });
        }
        self.error().map_or(Ok(()), Err)
    }

    /// Returns the error of the first failed attempt to reserve memory, if any.
    pub fn error(&self) -> Option<MemoryError> {
        self.error.get().copied()
    }
}

/// A clone is an empty reservation in the same pool.
impl Clone for Reservation {
    fn clone(&self) -> Reservation {
        Reservation::new(self.pool.clone())
    }
}

impl Drop for Reservation {
    fn drop(&mut self) {
        let counted = self.bytes.get_mut().saturating_sub(UNCOUNTED_BYTES);
        if let Some(pool) = self.pool.as_ref().filter(|_| counted > 0) {
            pool.used.fetch_sub(counted, Ordering::Relaxed);
            RESERVED_BYTES.fetch_sub(counted, Ordering::Relaxed);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const MIB: usize = 1 << 20;

    #[test]
    fn a_reservation_above_the_request_limit_stays_failed() {
        let reservation = MemoryPool::new(2 * MIB).reservation();
        assert!(reservation.grow(MIB) && reservation.grow(MIB));
        assert!(!reservation.grow(1) && !reservation.grow(0));
        assert_eq!(reservation.error(), Some(MemoryError::TooLarge { limit: 2 * MIB }));
    }

    #[test]
    fn a_full_pool_refuses_only_large_requests() {
        let pool = MemoryPool::new(2 * MIB);
        let held = [2 * MIB, MIB + 2 * UNCOUNTED_BYTES].map(|bytes| pool.reserve(bytes).unwrap());
        assert_eq!(pool.used_bytes(), 3 * MIB);
        assert_eq!(pool.reserve(UNCOUNTED_BYTES + 1).unwrap_err(), MemoryError::Busy { limit: 3 * MIB });
        assert!(pool.reserve(UNCOUNTED_BYTES).is_ok());
        drop(held);
        assert_eq!(pool.used_bytes(), 0);
    }

    #[test]
    fn a_body_is_reserved_until_its_last_part_is_dropped() {
        let pool = MemoryPool::new(2 * MIB);
        let tail = pool.hold(vec![0; MIB].into()).unwrap().slice(MIB - 1..);
        assert_eq!(pool.used_bytes(), MIB - UNCOUNTED_BYTES);
        drop(tail);
        assert_eq!(pool.used_bytes(), 0);
    }
}
