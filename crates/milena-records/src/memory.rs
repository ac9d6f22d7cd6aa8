//! The memory that threads share for decompressing and converting batches, in a process that has a limit. Ordinary batches
//! need little and never wait; for a large one a thread takes a turn. Nothing else is waited for during a turn.

use std::{
    cell::Cell,
    marker::PhantomData,
    sync::{Condvar, Mutex, OnceLock, PoisonError},
};

use crate::RecordsError;

/// How much memory batches may take.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct BatchMemory {
    /// Bytes that any thread may hold without a turn.
    pub small_bytes: usize,
    /// Most bytes of one batch's records. A conversion holds up to three copies.
    pub largest_bytes: usize,
    /// Threads that may hold more than `small_bytes` at a time.
    pub turns: usize,
}

static LIMIT: OnceLock<BatchMemory> = OnceLock::new();
static TURNS_TAKEN: Mutex<usize> = Mutex::new(0);
static TURN_ENDED: Condvar = Condvar::new();

thread_local! {
    static OPEN_CLAIMS: Cell<usize> = const { Cell::new(0) };
    static HAS_TURN: Cell<bool> = const { Cell::new(false) };
}

/// Limits the whole process from now on. Only the first call counts.
pub fn limit_batch_memory(limit: BatchMemory) {
    LIMIT.get_or_init(|| limit);
}

/// Memory that this thread holds for a batch. A turn lasts until the thread's last claim is dropped.
#[derive(Debug)]
pub(crate) struct Claim {
    limit: Option<&'static BatchMemory>,
    on_this_thread: PhantomData<*const ()>,
}

impl Claim {
    /// A claim of nothing yet.
    pub(crate) fn open() -> Claim {
        let limit = LIMIT.get();
        if limit.is_some() {
            OPEN_CLAIMS.set(OPEN_CLAIMS.get() + 1);
        }
        Claim { limit, on_this_thread: PhantomData }
    }

    /// Whether the process has a limit.
    pub(crate) fn is_limited(&self) -> bool {
        self.limit.is_some()
    }

    /// Refuses more bytes than one batch may take.
    pub(crate) fn check(&self, bytes: usize) -> Result<(), RecordsError> {
        match self.limit {
            Some(limit) if bytes > limit.largest_bytes => {
                Err(RecordsError::BeyondMemory { limit: limit.largest_bytes })
            }
            _ => Ok(()),
        }
    }

    /// Waits until this thread may hold so many bytes.
    pub(crate) fn wait_for(&self, bytes: usize) {
        let Some(limit) = self.limit.filter(|limit| bytes > limit.small_bytes) else { return };
        if !HAS_TURN.replace(true) {
            let taken = TURNS_TAKEN.lock().unwrap_or_else(PoisonError::into_inner);
            let taken = TURN_ENDED.wait_while(taken, |taken| *taken >= limit.turns.max(1));
            *taken.unwrap_or_else(PoisonError::into_inner) += 1;
        }
    }

    /// [`Claim::check`], then [`Claim::wait_for`].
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
