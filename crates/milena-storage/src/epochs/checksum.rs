//! The checksum of `leader-epoch-checkpoint`, on which truncation depends. Kafka's format has no place for it.

use std::path::Path;

use milena_records::crc32c;

use super::FILE_NAME;
use crate::{error::StorageError, fs, log::OpenMode};

/// The file with the checksum. The suffix makes earlier releases delete it instead of leaving it outdated.
pub(crate) const CHECKSUM_FILE: &str = ".leader-epoch-checksum.tmp";

/// Returns the checksum followed by its complement, which reveals damage to the checksum itself.
fn encode(crc: u32) -> Vec<u8> {
    [crc, !crc].map(u32::to_be_bytes).concat()
}

/// Lets `write` put `content` into the checkpoint. There is no valid checksum meanwhile, so a crash never leaves a
/// wrong one.
pub(super) fn update(
    dir: &Path,
    content: &[u8],
    write: impl FnOnce(&Path) -> Result<(), StorageError>,
) -> Result<(), StorageError> {
    let path = dir.join(CHECKSUM_FILE);
    let cleared =
        fs::open_or_create(&path).and_then(|file| fs::write_at(&file, 0, &[0; 8], &[]).map(|()| file));
    match cleared.map_err(fs::failed("write", &path)) {
        Ok(file) => {
            write(&dir.join(FILE_NAME))?;
            fs::write_at(&file, 0, &encode(crc32c(content)), &[]).map_err(fs::failed("write", &path))
        }
        Err(StorageError::DiskFull { .. }) => fs::remove(&path).and_then(|()| write(&dir.join(FILE_NAME))),
        Err(error) => Err(error),
    }
}

/// Removes a checkpoint that does not match its checksum, so that opening the log derives it from the batches.
pub(crate) fn remove_if_damaged(dir: &Path, mode: OpenMode) -> Result<(), StorageError> {
    let stored = fs::read_small(&dir.join(CHECKSUM_FILE))?.unwrap_or_default();
    let crc = stored.first_chunk().copied().map(u32::from_be_bytes);
    let Some(crc) = crc.filter(|crc| stored.starts_with(&encode(*crc))) else { return Ok(()) };
    let path = dir.join(FILE_NAME);
    if fs::read_small(&path)?.is_none_or(|content| crc32c(&content) == crc) {
        return Ok(());
    }
    // The checksum is not synced, so a power loss can leave an older one.
    if mode != OpenMode::Recover {
        tracing::warn!(path = %path.display(), "leader epoch checkpoint has a wrong checksum; rebuilding it from the log's batches");
        fs::remove(&path)?;
    }
    fs::remove(&dir.join(CHECKSUM_FILE))
}
