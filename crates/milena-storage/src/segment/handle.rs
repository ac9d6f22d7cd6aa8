//! The open file of a segment.

use std::{
    fs::File,
    sync::{Arc, Weak},
};

/// A segment's open file. All readers and the writer share one file descriptor, which stays open as long as
/// any of them uses it.
#[derive(Debug, Default)]
pub(super) struct Handle {
    kept: Option<Arc<File>>,
    /// Weak reference to the same file as `kept`. If `kept` was dropped while a reader still has the file
    /// open, this lets the next user share that descriptor instead of opening another.
    shared: Weak<File>,
}

impl Handle {
    /// Returns the file if it is open.
    pub(super) fn get(&mut self) -> Option<Arc<File>> {
        if self.kept.is_none() {
            self.kept = self.shared.upgrade();
        }
        self.kept.clone()
    }

    /// Stores a newly opened file and keeps it open.
    pub(super) fn keep(&mut self, file: File) -> Arc<File> {
        let file = Arc::new(file);
        self.shared = Arc::downgrade(&file);
        self.kept = Some(file.clone());
        file
    }

    /// Drops this handle's reference. The file closes when its last user drops it.
    pub(super) fn close(&mut self) -> Weak<File> {
        self.kept = None;
        self.shared.clone()
    }
}
