//! A pool of reusable buffers for large transfers to and from the bucket.
//!
//! If the broker has a memory limit, its allocator serves large allocations with a new `mmap` each. Without
//! this pool, the resulting page faults would cost more than all other processing of the data.

use std::{
    collections::VecDeque,
    sync::atomic::{AtomicBool, Ordering::Relaxed},
};

use bytes::Bytes;
use parking_lot::Mutex;

/// Buffers above this size are pooled, and their capacity is a multiple of it.
const STEP_BYTES: usize = 1 << 20;

static SPARE: Pool = Pool::new();

/// Returns the capacity of the buffer that [`take`] returns for `bytes`.
pub fn capacity_for(bytes: usize) -> usize {
    bytes.checked_next_multiple_of(STEP_BYTES).filter(|_| bytes > STEP_BYTES).unwrap_or(bytes)
}

/// Returns an empty buffer with at least this capacity.
pub fn take(bytes: u64) -> Vec<u8> {
    SPARE.take(usize::try_from(bytes).unwrap_or_default())
}

/// Puts the buffer of `bytes` into the pool, unless it is still shared. Frees the oldest buffers while the pool
/// exceeds `limit_bytes`.
pub fn give_back(bytes: Bytes, limit_bytes: usize) {
    SPARE.give_back(bytes, limit_bytes);
}

/// Returns the same bytes, which [`give_back`] their buffer when the last reference to them is dropped.
pub(crate) fn give_back_on_drop(bytes: Bytes, limit_bytes: usize) -> Bytes {
    Bytes::from_owner(Pooled { bytes, limit_bytes })
}

struct Pooled {
    bytes: Bytes,
    limit_bytes: usize,
}

impl AsRef<[u8]> for Pooled {
    fn as_ref(&self) -> &[u8] {
        &self.bytes
    }
}

impl Drop for Pooled {
    fn drop(&mut self) {
        give_back(std::mem::take(&mut self.bytes), self.limit_bytes);
    }
}

/// Frees the pooled buffers, unless one was given back since the previous call.
pub(crate) fn release_if_idle() {
    SPARE.release_if_idle();
}

struct Pool {
    /// Empty buffers, oldest first.
    spare: Mutex<VecDeque<Vec<u8>>>,
    was_used: AtomicBool,
}

impl Pool {
    const fn new() -> Pool {
        Pool { spare: Mutex::new(VecDeque::new()), was_used: AtomicBool::new(false) }
    }

    fn release_if_idle(&self) {
        if !self.was_used.swap(false, Relaxed) {
            let spare = std::mem::take(&mut *self.spare.lock());
            drop(spare);
        }
    }

    fn take(&self, bytes: usize) -> Vec<u8> {
        let capacity = capacity_for(bytes);
        self.remove(capacity).unwrap_or_else(|| Vec::with_capacity(capacity))
    }

    fn remove(&self, capacity: usize) -> Option<Vec<u8>> {
        let mut spare = self.spare.lock();
        let newest = spare.iter().rposition(|buffer| buffer.capacity() == capacity)?;
        spare.remove(newest)
    }

    fn give_back(&self, bytes: Bytes, limit_bytes: usize) {
        let Some(buffer) = reclaim(bytes) else { return };
        self.was_used.store(true, Relaxed);
        let mut excess = Vec::new();
        let mut spare = self.spare.lock();
        spare.push_back(buffer);
        while spare.iter().map(Vec::capacity).sum::<usize>() > limit_bytes {
            excess.extend(spare.pop_front());
        }
        // Unmapping is slow, so unlock before the excess is dropped.
        drop(spare);
    }
}

fn reclaim(bytes: Bytes) -> Option<Vec<u8>> {
    let mut buffer = bytes.try_into_mut().ok()?;
    buffer.clear();
    Some(Vec::from(buffer)).filter(|buffer| buffer.capacity() > STEP_BYTES)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn filled(pool: &Pool, bytes: usize) -> Bytes {
        let mut buffer = pool.take(bytes);
        buffer.resize(bytes, 7);
        buffer.into()
    }

    fn capacities_in_mib(pool: &Pool) -> Vec<usize> {
        pool.spare.lock().iter().map(|buffer| buffer.capacity() >> 20).collect()
    }

    #[test]
    fn buffer_is_reused_empty_for_a_similar_size() {
        let pool = Pool::new();
        for size in [(4 << 20) - 1, 4 << 20] {
            pool.give_back(filled(&pool, size), usize::MAX);
            assert_eq!(pool.take(3 << 20).capacity(), 3 << 20);
            assert_eq!(capacities_in_mib(&pool), [4]);
            assert!(pool.take((3 << 20) + 1).is_empty());
            assert!(capacities_in_mib(&pool).is_empty());
        }
    }

    #[test]
    fn shared_and_small_buffers_are_not_pooled() {
        let pool = Pool::new();
        let shared = filled(&pool, 4 << 20);
        pool.give_back(shared.clone(), usize::MAX);
        pool.give_back(filled(&pool, 100), usize::MAX);
        assert!(capacities_in_mib(&pool).is_empty());
    }

    #[test]
    fn oldest_buffers_are_freed_at_the_limit() {
        let pool = Pool::new();
        for mib in [2, 3, 4] {
            pool.give_back(filled(&pool, mib << 20), 8 << 20);
        }
        assert_eq!(capacities_in_mib(&pool), [3, 4]);
    }

    #[test]
    fn only_an_idle_pool_is_released() {
        let pool = Pool::new();
        pool.give_back(filled(&pool, 2 << 20), usize::MAX);
        pool.release_if_idle();
        assert_eq!(capacities_in_mib(&pool), [2]);
        pool.release_if_idle();
        assert!(capacities_in_mib(&pool).is_empty());
    }
}
