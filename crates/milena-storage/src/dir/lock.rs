//! Locks a data directory against other brokers, whether Milena or Apache Kafka.

use std::{fs::File, path::Path};

use rustix::io::Errno;

use crate::{error::StorageError, fs::open_or_create};

/// Holds `.lock` until it is dropped or the process ends.
#[derive(Debug)]
pub(super) struct DirLock {
    file: File,
}

impl DirLock {
    pub(super) fn acquire(dir: &Path) -> Result<DirLock, StorageError> {
        let refused = |source| StorageError::DirNotWritable { path: dir.to_path_buf(), source };
        let file = open_or_create(&dir.join(".lock")).map_err(refused)?;
        match milena_system::lock_file(&file) {
            Ok(()) => Ok(DirLock { file }),
            Err(Errno::WOULDBLOCK | Errno::ACCESS) => Err(StorageError::DirInUse { path: dir.to_path_buf() }),
            Err(Errno::NOLCK | Errno::OPNOTSUPP | Errno::NOSYS) => Err(StorageError::BadFile {
                path: dir.join(".lock"),
                reason: "the file system does not support locks, which prevent two brokers from sharing a directory; \
                         with NFSv3, start rpc.statd, or mount with nfsvers=4"
                    .to_owned(),
            }),
            Err(errno) => Err(StorageError::io("lock", dir.join(".lock"), errno.into())),
        }
    }
}

impl Drop for DirLock {
    fn drop(&mut self) {
        // Closing the file may not release the lock, because a child process that another thread is spawning
        // holds a copy of the descriptor.
        milena_system::unlock_file(&self.file);
    }
}

/// Returns whether the file system is case-insensitive. `dir` must be locked, because this looks for `.lock`
/// in upper case.
pub(super) fn ignores_case(dir: &Path) -> bool {
    dir.join(".LOCK").exists()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_copy_of_the_descriptor_does_not_keep_the_lock() {
        let dir = tempfile::tempdir().unwrap();
        let lock = DirLock::acquire(dir.path()).unwrap();
        let _of_a_child = lock.file.try_clone().unwrap();
        assert!(matches!(DirLock::acquire(dir.path()), Err(StorageError::DirInUse { .. })));
        drop(lock);
        DirLock::acquire(dir.path()).unwrap();
    }
}
