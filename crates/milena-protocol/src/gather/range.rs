//! A file range that is not read until it is sent.

use std::fs::File;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

/// A byte range of a file. It stays valid until the file's change counter is incremented.
#[derive(Debug, Clone)]
pub struct FileRange {
    file: Arc<File>,
    position: u64,
    len: usize,
    changes: Arc<AtomicU64>,
    seen: u64,
}

impl FileRange {
    /// Creates a range of `len` bytes at `position`.
    ///
    /// `changes` and `seen` detect whether the bytes are modified before they are sent. The partition log
    /// increments the counter `changes` before and after it modifies existing bytes of the file. `seen` must
    /// be the counter's value from before the caller looked up `position`. Once the counter differs from
    /// `seen`, the range may hold other records.
    pub fn new(file: Arc<File>, position: u64, len: usize, changes: &Arc<AtomicU64>, seen: u64) -> Self {
        Self { file, position, len, changes: changes.clone(), seen }
    }

    /// Returns the file.
    pub fn file(&self) -> &File {
        &self.file
    }

    /// Returns the file position of the first byte.
    pub fn position(&self) -> u64 {
        self.position
    }

    /// Returns the length in bytes.
    pub fn len(&self) -> usize {
        self.len
    }

    /// Returns whether the range is empty.
    pub fn is_empty(&self) -> bool {
        self.len == 0
    }

    /// Returns whether the file is unchanged since the range was looked up.
    pub fn is_current(&self) -> bool {
        self.changes.load(Ordering::SeqCst) == self.seen
    }

    pub(super) fn advance(&mut self, count: usize) {
        let count = count.min(self.len);
        self.position += u64::try_from(count).unwrap_or(0);
        self.len -= count;
    }
}
