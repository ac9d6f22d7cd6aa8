//! The open file of a segment.

use std::{
    fs::File,
    sync::{Arc, Weak},
    time::Instant,
};

use parking_lot::Mutex;

use super::open_files::{Entry, OpenFiles};
use crate::error::StorageError;

/// A segment's open file. All readers and the writer share one file descriptor, which stays open as long as
/// any of them uses it.
#[derive(Debug)]
pub(super) struct Handle {
    files: &'static OpenFiles,
    state: Mutex<State>,
}

#[derive(Debug, Default)]
struct State {
    kept: Option<(Arc<File>, Entry)>,
    /// Weak reference to the same file as `kept`. If `kept` was dropped while a reader still has the file
    /// open, this lets the next user share that descriptor instead of opening another.
    shared: Weak<File>,
    /// When the file was last closed because it was idle or too many files were open.
    evicted_at: Option<Instant>,
}

impl Handle {
    /// Creates a closed handle whose file counts against the limit of `files`.
    pub(super) fn new(files: &'static OpenFiles) -> Arc<Handle> {
        Arc::new(Handle { files, state: Mutex::default() })
    }

    /// Returns the file, and calls `open` if it is closed. That may evict the files of other handles.
    pub(super) fn get_or_open(
        self: &Arc<Self>,
        open: impl FnOnce() -> Result<File, StorageError>,
    ) -> Result<Arc<File>, StorageError> {
        let mut state = self.state.lock();
        if let Some((file, _)) = &state.kept {
            return Ok(file.clone());
        }
        let file = match state.shared.upgrade() {
            Some(file) => file,
            None => Arc::new(open()?),
        };
        state.shared = Arc::downgrade(&file);
        state.kept = Some((file.clone(), self.files.add(self)));
        // Eviction locks handles, possibly this one.
        drop(state);
        self.files.evict_excess();
        Ok(file)
    }

    /// Drops this handle's reference. The file closes when its last user drops it.
    pub(super) fn close(&self) -> Weak<File> {
        let mut state = self.state.lock();
        state.kept = None;
        state.shared.clone()
    }

    /// Closes the file to free its descriptor. If the file is in use, closing would free nothing, so it goes
    /// to the back of the eviction queue instead.
    pub(super) fn evict(self: &Arc<Self>) {
        let mut state = self.state.lock();
        let Some((file, _)) = state.kept.take() else { return };
        if Arc::strong_count(&file) > 1 {
            state.kept = Some((file, self.files.add(self)));
        } else {
            state.evicted_at = Some(Instant::now());
            // Unlock before `file` is closed.
            drop(state);
        }
    }

    /// Returns when [`Handle::evict`] last closed the file.
    pub(super) fn evicted_at(&self) -> Option<Instant> {
        self.state.lock().evicted_at
    }
}
