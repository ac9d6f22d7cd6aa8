//! Counts the memory of the producer entries of all logs in this process.

use std::{
    ops::Deref,
    sync::atomic::{AtomicUsize, Ordering},
};

use super::{BatchMetadata, ProducerEntry};

/// Number of batches tracked per producer. An idempotent client has at most 5 requests in flight.
const BATCHES_TO_RETAIN: usize = 5;
/// Bytes per producer entry without its batches. A hash table is 60% full on average, and an allocation has a
/// header of 8 bytes.
const ENTRY_BYTES: usize = size_of::<(i64, ProducerEntry)>() * 5 / 3 + 8;
/// Estimated memory of a producer that has written one batch to a log, in bytes.
pub const NEW_PRODUCER_BYTES: usize = ENTRY_BYTES + size_of::<BatchMetadata>();

static BYTES: AtomicUsize = AtomicUsize::new(0);

/// Returns the estimated memory of the producer state of all logs in this process, in bytes.
pub fn memory_bytes() -> usize {
    BYTES.load(Ordering::Relaxed)
}

/// A producer's latest batches, oldest first. This value also counts the memory of the entry that contains it,
/// so the count is right however entries are created or dropped.
#[derive(Debug, PartialEq, Eq)]
pub(super) struct RecentBatches(Vec<BatchMetadata>);

impl RecentBatches {
    fn with_capacity(batches: &[BatchMetadata], capacity: usize) -> RecentBatches {
        let mut recent = RecentBatches(Vec::with_capacity(capacity));
        recent.0.extend_from_slice(batches);
        BYTES.fetch_add(recent.bytes(), Ordering::Relaxed);
        recent
    }

    fn bytes(&self) -> usize {
        ENTRY_BYTES + self.0.capacity() * size_of::<BatchMetadata>()
    }

    /// Adds a batch. Many producers write only once to a log, so the second batch allocates the full size.
    pub(super) fn push(&mut self, batch: BatchMetadata) {
        if self.len() == BATCHES_TO_RETAIN {
            self.0.remove(0);
        } else if self.len() == self.0.capacity() {
            *self = RecentBatches::with_capacity(self, BATCHES_TO_RETAIN);
        }
        self.0.push(batch);
    }

    pub(super) fn clear(&mut self) {
        self.0.clear();
    }
}

impl Deref for RecentBatches {
    type Target = [BatchMetadata];

    fn deref(&self) -> &[BatchMetadata] {
        &self.0
    }
}

impl Default for RecentBatches {
    fn default() -> RecentBatches {
        RecentBatches::with_capacity(&[], 1)
    }
}

impl Clone for RecentBatches {
    fn clone(&self) -> RecentBatches {
        RecentBatches::with_capacity(self, self.len())
    }
}

impl Drop for RecentBatches {
    fn drop(&mut self) {
        BYTES.fetch_sub(self.bytes(), Ordering::Relaxed);
    }
}
