//! Counts the producer entries of all logs in this process.

use std::sync::atomic::{AtomicUsize, Ordering};

use super::ProducerEntry;

/// Estimated bytes per producer entry. The size is doubled because a hash table that has just grown is less
/// than half full.
const ENTRY_BYTES: usize = 2 * size_of::<(i64, ProducerEntry)>();

static ENTRIES: AtomicUsize = AtomicUsize::new(0);

/// Returns the estimated memory of the producer state of all logs in this process, in bytes.
pub fn memory_bytes() -> usize {
    ENTRIES.load(Ordering::Relaxed).saturating_mul(ENTRY_BYTES)
}

/// A value that increments the global count of producer entries when it is created, and decrements it when it
/// is dropped. Every producer entry contains one, so the count is right however entries are created or
/// dropped.
#[derive(Debug, PartialEq, Eq)]
pub(super) struct Counted(());

impl Default for Counted {
    fn default() -> Counted {
        ENTRIES.fetch_add(1, Ordering::Relaxed);
        Counted(())
    }
}

impl Clone for Counted {
    fn clone(&self) -> Counted {
        Counted::default()
    }
}

impl Drop for Counted {
    fn drop(&mut self) {
        ENTRIES.fetch_sub(1, Ordering::Relaxed);
    }
}
