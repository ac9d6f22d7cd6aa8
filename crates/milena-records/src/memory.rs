//! Limits the memory that threads use to decompress and convert batches, in a process with a memory limit.
//!
//! Ordinary batches need little memory and never wait. For a large batch, a thread must hold one of a fixed
//! number of permits, called *turns*. A thread waits for nothing else while it holds a turn.

use std::{
    cell::Cell,
    marker::PhantomData,
    sync::{Condvar, Mutex, OnceLock, PoisonError},
};

use crate::RecordsError;

/// Limits on the memory used to process batches.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct BatchMemory {
    /// Number of bytes that any thread may hold for a batch without waiting for a permit.
    pub small_bytes: usize,
    /// Maximum size of one batch's records, in bytes. Converting a batch to another format needs up to 3
    /// times this much memory.
    pub largest_bytes: usize,
    /// Number of threads that may hold more than `small_bytes` at the same time.
    pub turns: usize,
}

static LIMIT: OnceLock<BatchMemory> = OnceLock::new();
static TURNS_TAKEN: Mutex<usize> = Mutex::new(0);
static TURN_ENDED: Condvar = Condvar::new();

thread_local! {
    static OPEN_CLAIMS: Cell<usize> = const { Cell::new(0) };
    static HAS_TURN: Cell<bool> = const { Cell::new(false) };
}

/// Sets the limits for the whole process. Only the first call has an effect.
pub fn limit_batch_memory(limit: BatchMemory) {
    LIMIT.get_or_init(|| limit);
}

/// A guard for the memory that this thread holds for a batch. Only a limited number of threads may hold a
/// large batch at a time, and each needs a permit. A thread releases its permit when its last guard is
/// dropped.
#[derive(Debug)]
pub(crate) struct Claim {
    limit: Option<&'static BatchMemory>,
    on_this_thread: PhantomData<*const ()>,
}

impl Claim {
    /// Creates a guard for the memory that this thread uses for a batch. It starts with nothing reserved.
    pub(crate) fn open() -> Claim {
        let limit = LIMIT.get();
        if limit.is_some() {
            OPEN_CLAIMS.set(OPEN_CLAIMS.get() + 1);
        }
        Claim { limit, on_this_thread: PhantomData }
    }

    /// Returns whether the process has a memory limit.
    pub(crate) fn is_limited(&self) -> bool {
        self.limit.is_some()
    }

    /// Fails if `bytes` exceeds the per-batch limit.
    pub(crate) fn check(&self, bytes: usize) -> Result<(), RecordsError> {
        match self.limit {
            Some(limit) if bytes > limit.largest_bytes => {
                Err(RecordsError::BeyondMemory { limit: limit.largest_bytes })
            }
            _ => Ok(()),
        }
    }

    /// Blocks until this thread has a permit to hold a large batch in memory. Returns at once if `bytes` is
    /// small or the process has no memory limit.
    pub(crate) fn wait_for(&self, bytes: usize) {
        let Some(limit) = self.limit.filter(|limit| bytes > limit.small_bytes) else { return };
        if !HAS_TURN.replace(true) {
            let taken = TURNS_TAKEN.lock().unwrap_or_else(PoisonError::into_inner);
            let taken = TURN_ENDED.wait_while(taken, |taken| *taken >= limit.turns.max(1));
            *taken.unwrap_or_else(PoisonError::into_inner) += 1;
        }
    }

    /// Calls [`Claim::check`] and then [`Claim::wait_for`].
    pub(crate) fn grow_to(&self, bytes: usize) -> Result<(), RecordsError> {
        self.check(bytes).map(|()| self.wait_for(bytes))
    }
}

impl Clone for Claim {
    fn clone(&self) -> Claim {
        Claim::open()
    }
}

impl Drop for Claim {
    fn drop(&mut self) {
        if self.limit.is_none() {
            return;
        }
        OPEN_CLAIMS.set(OPEN_CLAIMS.get().saturating_sub(1));
        if OPEN_CLAIMS.get() == 0 && HAS_TURN.replace(false) {
            let mut taken = TURNS_TAKEN.lock().unwrap_or_else(PoisonError::into_inner);
            *taken = taken.saturating_sub(1);
            TURN_ENDED.notify_one();
        }
    }
}
