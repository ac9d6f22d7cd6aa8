//! `broker-epoch`: in which broker epoch a directory was served last. One that is older than the broker's last life was put
//! back from a copy, and lacks what that life acknowledged.

use std::path::Path;

use crate::{
    error::StorageError,
    fs::{Durability, read_small, sync_existing, write_atomic, write_over},
};

const FILE_NAME: &str = "broker-epoch";
/// Digits of the largest one: the file never grows, so that a full disk takes it, too.
const WIDTH: usize = 10;

/// 0 where it is not known.
pub(super) fn read(dir: &Path) -> Result<i32, StorageError> {
    let bytes = read_small(&dir.join(FILE_NAME))?.unwrap_or_default();
    Ok(String::from_utf8_lossy(&bytes).trim().parse().unwrap_or(0))
}

/// Writes it down, durably.
pub(super) fn write(dir: &Path, epoch: i32) -> Result<(), StorageError> {
    if read(dir)? == epoch {
        return Ok(());
    }
    let (path, content) = (dir.join(FILE_NAME), format!("{epoch:0WIDTH$}\n"));
    if write_over(&path, content.as_bytes())? {
        return sync_existing(&path);
    }
    write_atomic(&path, content.as_bytes(), Durability::Machine)
}
