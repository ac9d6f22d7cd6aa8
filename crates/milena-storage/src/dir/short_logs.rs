//! Detects logs that end before their checkpointed offsets. A process crash alone cannot cause that.

use std::{path::Path, thread};

use super::{TopicPartition, partitions};
use crate::log::{OpenMode, reaches};

/// Maximum number of threads that check logs.
const THREADS: usize = 8;
/// Minimum number of logs that each thread checks, so that a few logs do not start many threads.
const MIN_LOGS_PER_THREAD: usize = 100;

/// Returns an entry of `noted` (partitions with their checkpointed offsets) whose log is missing or ends
/// before that offset, if there is any.
pub(super) fn find<'a>(
    dir: &Path,
    noted: &'a [(TopicPartition, i64)],
    mode: OpenMode,
) -> Option<&'a (TopicPartition, i64)> {
    let is_short = |(tp, offset): &&(TopicPartition, i64)| match reaches(
        &dir.join(tp.to_string()),
        *offset,
        mode,
    ) {
        Ok(reaches) => !reaches,
        Err(_) if partitions::is_moving_or_deleted(dir, tp) => false,
        Err(error) => {
            tracing::warn!(partition = %tp, %error, "cannot determine the log end offset; assuming that records were lost");
            true
        }
    };
    let share = noted.len().div_ceil(THREADS).max(MIN_LOGS_PER_THREAD);
    if noted.len() <= share {
        return noted.iter().find(is_short);
    }
    thread::scope(|scope| {
        let parts: Vec<_> =
            noted.chunks(share).map(|part| scope.spawn(move || part.iter().find(is_short))).collect();
        parts.into_iter().find_map(|part| part.join().ok().flatten())
    })
}
