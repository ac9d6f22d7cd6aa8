//! Saves a changed log start offset in a file, so that it survives a process crash. The data directory's
//! checkpoint is written only once a minute, so without this file deleted records would be served again after
//! a restart.

use std::{fs, io::Write as _};

use milena_storage::{Log, OpenMode, StorageError};
use tracing::warn;

/// File in the log's directory that holds the offset as 20 digits.
const FILE: &str = "log-start-offset";

/// Saves the log start offset. Like an append, the write survives a process crash but is not synced.
pub(crate) fn save(log: &Log) {
    // The width is fixed, so one write replaces the whole content.
    let text = format!("{:020}", log.log_start_offset());
    let file = fs::File::options().write(true).create(true).truncate(false).open(log.dir().join(FILE));
    if let Err(error) = file.and_then(|mut file| file.write_all(text.as_bytes())) {
        warn!(log = %log.dir().display(), %error, "cannot save the log start offset; it is saved with the next checkpoint");
    }
}

/// Raises the start offset of a newly opened log to the value in its `log-start-offset` file.
///
/// # Errors
/// The log is not writable.
pub fn restore_log_start(log: &mut Log, mode: OpenMode) -> Result<(), StorageError> {
    let path = log.dir().join(FILE);
    let Ok(text) = fs::read_to_string(&path) else { return Ok(()) };
    // Ignore the file after a clean shutdown. The checkpoint is current then, whereas the file may be
    // outdated, because earlier releases do not update it.
    let saved = text.parse().ok().filter(|_| mode != OpenMode::Clean);
    match saved.filter(|offset| (0..=log.log_end_offset()).contains(offset)) {
        Some(offset) => log.delete_records(offset).map(drop),
        None => {
            let _ = fs::remove_file(path);
            Ok(())
        }
    }
}
