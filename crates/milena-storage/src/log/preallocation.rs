//! Disk space taken ahead of the log's end.
//!
//! A write into space that is there needs nothing of the file system. One that needs new space waits for the locks under
//! which the file system looks for some, and under which it notes what has come to the disk: both may take as long as
//! the disk does for all that it has to write. So a segment doubles the space that it has, and begins with what the one
//! before it had in the end.

use std::{fs::File, ops::Range};

use crate::fs;

/// A log of less than this takes nothing ahead.
const SMALL: u64 = 4 << 20;
/// Most that is taken at a time.
const MAX_PREALLOCATION_BYTES: u64 = 256 << 20;
/// What is less than this part of a segment is not worth giving back: a file system that is mounted with `discard` has
/// its disk forget it at once, and appends wait for that.
const WORTH_A_CUT: u64 = 64;

/// What the active segment has taken. The file ends where its last batch does.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct Preallocation {
    /// Space was asked for up to this position.
    up_to: u64,
    /// Size of the segment before it.
    last: u64,
}

/// How much may be taken.
#[derive(Clone, Copy, Debug)]
pub(super) struct Limits {
    /// Largest size of the segment.
    pub(super) segment: u64,
    /// Bytes that the disk has for this.
    pub(super) room: u64,
    /// All of the segment's space is taken at once (`preallocate`).
    pub(super) whole: bool,
}

impl Preallocation {
    /// Takes space for the batch that goes there and for what follows, unless it is there. The answer is how many bytes
    /// were taken.
    pub(super) fn allocate_ahead(&mut self, file: &File, batch: Range<u64>, limits: Limits) -> u64 {
        let size = batch.end.max(self.last);
        if batch.end <= self.up_to || !(limits.whole || size >= SMALL && !fs::is_slow_with_space()) {
            return 0;
        }
        let goal = if limits.whole {
            limits.segment
        } else {
            batch.end.saturating_add(size.min(MAX_PREALLOCATION_BYTES))
        };
        let from = self.up_to.max(batch.start);
        let missing = goal.min(limits.segment).saturating_sub(from).min(limits.room);
        if missing == 0 {
            return 0;
        }
        self.up_to = from.saturating_add(missing);
        // A write needs no space taken ahead; whether there is room for it, it finds out itself.
        if fs::allocate(file, from, missing).is_ok() { missing } else { 0 }
    }

    /// Gives back what is behind the end of a file that is written no more. The next one begins.
    pub(super) fn release(&mut self, file: &File, size: u64) {
        if self.up_to.saturating_sub(size) > size / WORTH_A_CUT {
            // What stays is lost space, not lost records.
            let _ = fs::set_len(file, size);
        }
        *self = Preallocation { up_to: 0, last: size };
    }
}

#[cfg(test)]
mod tests {
    use std::{os::unix::fs::MetadataExt, sync::Arc};

    use milena_records::{Batch, BatchBuilder};

    use super::*;
    use crate::{Log, LogConfig, Origin};

    const ANY: Limits = Limits { segment: 1 << 30, room: u64::MAX, whole: false };

    #[test]
    fn a_segment_doubles_and_takes_no_more_than_it_may() {
        let file = tempfile::tempfile().unwrap();
        let mut ahead = Preallocation::default();
        let mut take = |end: u64, limits| ahead.allocate_ahead(&file, end - 1000..end, limits);
        assert_eq!(take(SMALL - 1, ANY), 0, "it is small");
        assert_eq!(take(SMALL, Limits { room: 0, ..ANY }), 0, "there is no room");
        assert_eq!(take(SMALL, ANY), SMALL + 1000);
        assert_eq!(take(2 * SMALL, ANY), 0, "it is there");
        assert_eq!(take(2 * SMALL + 1, Limits { room: 5000, ..ANY }), 5000);
        assert_eq!(take(2 * MAX_PREALLOCATION_BYTES, ANY), MAX_PREALLOCATION_BYTES + 1000);
        assert_eq!(take(ANY.segment - 10, ANY), 1010, "a segment has an end");
        ahead.release(&file, 2 * SMALL);
        assert_eq!(
            ahead.allocate_ahead(&file, 0..1000, ANY),
            2 * SMALL + 1000,
            "the next one is to be as large"
        );
        ahead.release(&file, SMALL - 1);
        assert_eq!(ahead.allocate_ahead(&file, 0..1000, ANY), 0);
    }

    #[test]
    fn only_what_matters_is_given_back() {
        const LEFT: u64 = 1 << 20;
        let file = tempfile::tempfile().unwrap();
        let released = |size| {
            file.set_len(100).unwrap();
            Preallocation { up_to: size + LEFT, last: 0 }.release(&file, size);
            file.metadata().unwrap().len()
        };
        assert_eq!(released(WORTH_A_CUT * LEFT), 100, "a full segment keeps what is left");
        assert_eq!(released(LEFT), LEFT, "one that ends early does not");
    }

    #[test]
    fn a_log_has_space_ahead_and_gives_it_back() {
        const MB: u64 = 1_000_000;
        let dir = tempfile::tempdir().unwrap();
        let mut log = Log::create(&dir.path().join("log"), None, Arc::new(LogConfig::default()), 0).unwrap();
        let on_disk = |base_offset: i64| {
            let file = dir.path().join("log").join(format!("{base_offset:020}.log"));
            std::fs::metadata(file).unwrap().blocks() * 512
        };
        let mut builder = BatchBuilder::new(0);
        builder.append(0, None, Some(&vec![1; 1_000_000]), &[]).unwrap();
        let records = builder.build().unwrap();
        let append = |log: &mut Log| log.append(&Batch::parse(&records).unwrap(), Origin::Client, 0, 0);
        for _ in 0..5 {
            append(&mut log).unwrap();
        }
        assert!(on_disk(0) >= 10 * MB, "{}", on_disk(0));
        log.roll(0).unwrap();
        assert!(on_disk(0) < 6 * MB, "{}", on_disk(0));
        append(&mut log).unwrap();
        assert!(on_disk(5) >= 5 * MB, "{}", on_disk(5));
    }
}
