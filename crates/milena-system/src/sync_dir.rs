//! Syncs a directory file by file, for file systems that cannot be synced with one call.

use std::{
    fs::{self, File},
    io::{self, ErrorKind},
    path::Path,
};

/// Recursively syncs every file and directory under `path`.
pub(crate) fn sync_recursively(path: &Path) -> io::Result<()> {
    for found in fs::read_dir(path)? {
        let found = found?;
        let (kind, name) = (found.file_type()?, found.file_name());
        // Skip `.lock`, because closing any descriptor of that file would release this process's `fcntl` lock
        // on it. Skip the other entries because they belong to the file system or the storage server.
        if [".lock", "lost+found", ".snapshot", ".zfs"].iter().any(|other| name == *other) {
            continue;
        }
        let synced = if kind.is_dir() {
            sync_recursively(&found.path())
        } else if kind.is_file() {
            File::open(found.path()).and_then(|file| file.sync_all())
        } else {
            Ok(())
        };
        // Logs and segments may be deleted concurrently.
        synced.or_else(|error| if error.kind() == ErrorKind::NotFound { Ok(()) } else { Err(error) })?;
    }
    File::open(path)?.sync_all()
}
