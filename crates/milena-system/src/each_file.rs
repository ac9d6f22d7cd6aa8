//! Syncs a directory file by file, where no call does it for the whole file system.

use std::{
    fs::{self, File},
    io::{self, ErrorKind},
    path::Path,
};

/// Makes all files below a directory durable, one after another.
pub fn sync_below(path: &Path) -> io::Result<()> {
    for found in fs::read_dir(path)? {
        let found = found?;
        let (kind, name) = (found.file_type()?, found.file_name());
        // To close the lock's file would give up a lock of `fcntl`. The others belong to the file system or its server.
        if [".lock", "lost+found", ".snapshot", ".zfs"].iter().any(|other| name == *other) {
            continue;
        }
        let synced = if kind.is_dir() {
            sync_below(&found.path())
        } else if kind.is_file() {
            File::open(found.path()).and_then(|file| file.sync_all())
        } else {
            Ok(())
        };
        // Logs and segments that are deleted go meanwhile.
        synced.or_else(|error| if error.kind() == ErrorKind::NotFound { Ok(()) } else { Err(error) })?;
    }
    File::open(path)?.sync_all()
}
