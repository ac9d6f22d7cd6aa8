//! The `sync-failed` marker: a sync failed in this directory, and its logs have not been verified since.
//!
//! After a failed sync, the kernel marks pages as clean that never reached the disk. Until a reboot, the next
//! process can therefore read data that would not survive a power loss. The marker is empty and not synced,
//! because it is irrelevant after a reboot.

use std::path::Path;

use crate::{error::StorageError, fs};

const FILE_NAME: &str = "sync-failed";

/// Creates the `sync-failed` marker, so that the next startup does not trust the page cache.
pub(super) fn note(dir: &Path) {
    if let Err(error) = fs::open_or_create(&dir.join(FILE_NAME)) {
        tracing::error!(dir = %dir.display(), %error, "cannot create the sync-failed marker; reboot the machine before restarting the broker");
    }
}

pub(super) fn exists(dir: &Path) -> bool {
    dir.join(FILE_NAME).exists()
}

/// Removes the `sync-failed` marker once all logs have been verified.
pub(super) fn forget(dir: &Path) -> Result<(), StorageError> {
    if exists(dir) { fs::remove(&dir.join(FILE_NAME)) } else { Ok(()) }
}
