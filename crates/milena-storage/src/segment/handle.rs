//! The open file of a segment.

use std::{
    fs::File,
    sync::{Arc, Weak},
};

/// One open file for all users of a segment, which tells whether there still are any.
#[derive(Debug, Default)]
pub(super) struct Handle {
    kept: Option<Arc<File>>,
    /// The same, which lives on while it is read.
    shared: Weak<File>,
}

impl Handle {
    /// The file, if it is open.
    pub(super) fn get(&mut self) -> Option<Arc<File>> {
        if self.kept.is_none() {
            self.kept = self.shared.upgrade();
        }
        self.kept.clone()
    }

    /// Keeps a file open.
    pub(super) fn keep(&mut self, file: File) -> Arc<File> {
        let file = Arc::new(file);
        self.shared = Arc::downgrade(&file);
        self.kept = Some(file.clone());
        file
    }

    /// Leaves the file to those that still use it.
    pub(super) fn close(&mut self) -> Weak<File> {
        self.kept = None;
        self.shared.clone()
    }
}
