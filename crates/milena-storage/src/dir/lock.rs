//! One broker per data directory, be it Milena or Apache Kafka.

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
                reason: "the file system has no locks, which keep two brokers apart; with NFS 3 start rpc.statd, or mount \
                         with nfsvers=4"
                    .to_owned(),
            }),
            Err(errno) => Err(StorageError::io("lock", dir.join(".lock"), errno.into())),
        }
    }
}

impl Drop for DirLock {
    fn drop(&mut self) {
        // Closing is not enough: a child that another thread is just starting has the file, too.
        milena_system::unlock_file(&self.file);
    }
}

/// Whether the file system takes `Orders` and `orders` for one name in a directory that is locked.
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
