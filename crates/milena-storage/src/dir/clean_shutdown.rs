//! The `.kafka_cleanshutdown` marker (KIP-966). It exists only while all logs are cleanly closed.

use std::path::Path;

use crate::{
    error::StorageError,
    fs::{Durability, read_small, remove, sync_dir, write_atomic},
};

const FILE_NAME: &str = ".kafka_cleanshutdown";

pub(super) fn exists(dir: &Path) -> bool {
    dir.join(FILE_NAME).exists()
}

/// Returns the broker epoch in the clean shutdown marker, or `None` if the marker is missing or has no epoch.
pub(super) fn broker_epoch(dir: &Path) -> Result<Option<i64>, StorageError> {
    let Some(bytes) = read_small(&dir.join(FILE_NAME))? else { return Ok(None) };
    let text = String::from_utf8_lossy(&bytes);
    let value = text.split_once("\"brokerEpoch\":").map(|(_, value)| value.trim_start());
    Ok(value.and_then(|value| value.split(|c: char| c != '-' && !c.is_ascii_digit()).next()?.parse().ok()))
}

/// Removes the clean shutdown marker durably.
pub(super) fn remove_marker(dir: &Path) -> Result<(), StorageError> {
    remove(&dir.join(FILE_NAME))?;
    // Sync even if the marker was already gone: the process that removed it may have crashed before syncing.
    sync_dir(dir)
}

pub(super) fn write(dir: &Path, broker_epoch: i64) -> Result<(), StorageError> {
    let content = format!("{{\"version\":0,\"brokerEpoch\":{broker_epoch}}}");
    write_atomic(&dir.join(FILE_NAME), content.as_bytes(), Durability::Machine)
}
