//! Saves a changed log start offset in the log's directory. The data directory's checkpoint is written only once
//! a minute, and is ignored if it is damaged. Without this second copy, deleted records would be served again.

use std::{fs, io::Write as _};

use milena_records::crc32c;
use milena_storage::{Log, OpenMode, StorageError};
use tracing::warn;

/// File in the log's directory that holds the offset and a checksum. Earlier releases wrote only the offset. They
/// remove a file that has a checksum, so they never leave it outdated.
const FILE: &str = "log-start-offset";
/// Number of digits of the offset. The width is fixed, so one write replaces the whole content.
const DIGITS: usize = 20;

/// Returns the file's content. The checksum includes the partition, so another log's file does not match.
fn encode(log: &Log, offset: i64) -> String {
    let path = log.dir().to_string_lossy();
    let (topic_id, partition) =
        (log.topic_id().unwrap_or_default(), path.rsplit('-').next().unwrap_or_default());
    format!("{offset:0DIGITS$} {:08x}", crc32c(format!("{topic_id}/{partition} {offset}").as_bytes()))
}

fn decode(log: &Log, bytes: &[u8], mode: OpenMode) -> Option<i64> {
    let offset = str::from_utf8(bytes.get(..DIGITS)?).ok()?.parse().ok()?;
    // A file without a checksum may be outdated, so it counts only if the checkpoint may be too.
    let is_legacy = bytes.len() == DIGITS && mode != OpenMode::Clean;
    (is_legacy || bytes == encode(log, offset).as_bytes()).then_some(offset)
}

/// Saves the log start offset. Like an append, the write survives a process crash but is not synced.
pub(crate) fn save(log: &Log) {
    let text = encode(log, log.log_start_offset());
    let file = fs::File::options().write(true).create(true).truncate(false).open(log.dir().join(FILE));
    if let Err(error) = file.and_then(|mut file| file.write_all(text.as_bytes())) {
        warn!(log = %log.dir().display(), %error, "cannot save the log start offset; it is saved with the next checkpoint");
    }
}

/// Raises the start offset of a newly opened log to the value in its `log-start-offset` file. Replaces the file if
/// it is missing or damaged.
///
/// # Errors
/// The log is not writable.
pub fn restore_log_start(log: &mut Log, mode: OpenMode) -> Result<(), StorageError> {
    let path = log.dir().join(FILE);
    if let Ok(bytes) = fs::read(&path) {
        if let Some(offset) =
            decode(log, &bytes, mode).filter(|offset| (0..=log.log_end_offset()).contains(offset))
        {
            return log.delete_records(offset).map(drop);
        }
        let _ = fs::remove_file(path);
    }
    if log.log_start_offset() > 0 {
        save(log);
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use super::*;

    #[test]
    fn only_an_intact_file_of_the_same_log_counts() {
        let root = tempfile::tempdir().unwrap();
        let [log, other] =
            ["a-0", "a-1"].map(|name| Log::create(&root.path().join(name), None, Arc::default(), 0).unwrap());
        let intact = encode(&log, 1000).into_bytes();
        assert_eq!(decode(&log, &intact, OpenMode::Clean), Some(1000));
        assert_eq!(decode(&other, &intact, OpenMode::Clean), None);
        for bit in 0..intact.len() * 8 {
            let mut damaged = intact.clone();
            damaged[bit / 8] ^= 1 << (bit % 8);
            assert_eq!(decode(&log, &damaged, OpenMode::SameBoot), None, "bit {bit}");
        }
        let legacy = b"00000000000000001000";
        assert_eq!(decode(&log, legacy, OpenMode::SameBoot), Some(1000));
        assert_eq!(decode(&log, legacy, OpenMode::Clean), None);
    }
}
