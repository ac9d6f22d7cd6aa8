//! Logs that end before what is noted of them. No stop of a process does that, however sudden.

use std::{path::Path, thread};

use super::TopicPartition;
use crate::log::reaches;

/// Logs are looked at by so many threads at a time.
const THREADS: usize = 8;
/// Fewer logs than this are not worth a thread.
const FEW: usize = 100;

/// A log that ends before the offset that is noted of it, if there is one. One that is not there was deleted or moved.
pub(super) fn find<'a>(dir: &Path, noted: &'a [(TopicPartition, i64)]) -> Option<&'a (TopicPartition, i64)> {
    let is_short = |(tp, offset): &&(TopicPartition, i64)| match reaches(&dir.join(tp.to_string()), *offset) {
        Ok(reaches) => !reaches,
        Err(error) => {
            tracing::warn!(partition = %tp, %error, "where the log ends cannot be told");
            true
        }
    };
    let share = noted.len().div_ceil(THREADS).max(FEW);
    if noted.len() <= share {
        return noted.iter().find(is_short);
    }
    thread::scope(|scope| {
        let parts: Vec<_> =
            noted.chunks(share).map(|part| scope.spawn(move || part.iter().find(is_short))).collect();
        parts.into_iter().find_map(|part| part.join().ok().flatten())
    })
}
