//! Preallocates disk space past the end of the log.
//!
//! A write into allocated space needs no work from the file system. A write that needs new space must take
//! the file system's locks for allocating blocks and for recording completed writes. Either lock can be held
//! until the disk has finished all pending writes, which stalls the append.
//!
//! To allocate rarely, a segment starts with as much space as the previous segment's final size, and doubles
//! its allocation as it grows.

use std::{fs::File, ops::Range};

use crate::fs;

/// Segment size in bytes below which nothing is preallocated.
const MIN_SEGMENT_BYTES: u64 = 4 << 20;
/// Maximum number of bytes preallocated at a time.
const MAX_PREALLOCATION_BYTES: u64 = 256 << 20;
/// When a segment is sealed, its unused preallocated space is released only if it exceeds the segment size
/// divided by this number. Releasing less is not worth it: with the `discard` mount option, each release
/// stalls appends.
const RELEASE_DIVISOR: u64 = 64;

/// Preallocation state of the active segment. The file length always ends at the last batch.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct Preallocation {
    /// Position up to which space has been requested.
    up_to: u64,
    /// Size of the previous segment in bytes.
    last: u64,
}

/// Limits on preallocation.
#[derive(Clone, Copy, Debug)]
pub(super) struct Limits {
    /// Maximum segment size in bytes.
    pub(super) segment: u64,
    /// Bytes of disk space available for preallocation.
    pub(super) room: u64,
    /// Whether the full segment size is allocated at once (`preallocate`).
    pub(super) whole: bool,
}

impl Preallocation {
    /// Allocates space for the byte range `batch` and for later appends, unless it is already allocated.
    /// Returns the number of bytes allocated.
    pub(super) fn allocate_ahead(&mut self, file: &File, batch: Range<u64>, limits: Limits) -> u64 {
        let size = batch.end.max(self.last);
        if batch.end <= self.up_to
            || !(limits.whole || size >= MIN_SEGMENT_BYTES && !fs::is_allocation_slow())
        {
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
        // Errors are ignored: the write works without preallocation and detects a full disk itself.
        if fs::allocate(file, from, missing).is_ok() { missing } else { 0 }
    }

    /// Releases the unused space of a segment that is being sealed, and resets the state for the next
    /// segment.
    pub(super) fn release(&mut self, file: &File, size: u64) {
        if self.up_to.saturating_sub(size) > size / RELEASE_DIVISOR {
            // Ignore a failure to release the preallocated space, because it only wastes disk space.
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
    fn preallocation_doubles_within_its_limits() {
        let file = tempfile::tempfile().unwrap();
        let mut ahead = Preallocation::default();
        let mut take = |end: u64, limits| ahead.allocate_ahead(&file, end - 1000..end, limits);
        assert_eq!(take(MIN_SEGMENT_BYTES - 1, ANY), 0, "the segment is too small");
        assert_eq!(take(MIN_SEGMENT_BYTES, Limits { room: 0, ..ANY }), 0, "no space is available");
        assert_eq!(take(MIN_SEGMENT_BYTES, ANY), MIN_SEGMENT_BYTES + 1000);
        assert_eq!(take(2 * MIN_SEGMENT_BYTES, ANY), 0, "already allocated");
        assert_eq!(take(2 * MIN_SEGMENT_BYTES + 1, Limits { room: 5000, ..ANY }), 5000);
        assert_eq!(take(2 * MAX_PREALLOCATION_BYTES, ANY), MAX_PREALLOCATION_BYTES + 1000);
        assert_eq!(take(ANY.segment - 10, ANY), 1010, "capped at the segment size");
        ahead.release(&file, 2 * MIN_SEGMENT_BYTES);
        assert_eq!(
            ahead.allocate_ahead(&file, 0..1000, ANY),
            2 * MIN_SEGMENT_BYTES + 1000,
            "the next segment starts with the previous size"
        );
        ahead.release(&file, MIN_SEGMENT_BYTES - 1);
        assert_eq!(ahead.allocate_ahead(&file, 0..1000, ANY), 0);
    }

    #[test]
    fn small_remainder_is_not_released() {
        const LEFT: u64 = 1 << 20;
        let file = tempfile::tempfile().unwrap();
        let released = |size| {
            file.set_len(100).unwrap();
            Preallocation { up_to: size + LEFT, last: 0 }.release(&file, size);
            file.metadata().unwrap().len()
        };
        assert_eq!(released(RELEASE_DIVISOR * LEFT), 100, "a full segment keeps its unused space");
        assert_eq!(released(LEFT), LEFT, "a segment rolled early releases it");
    }

    #[test]
    fn log_preallocates_and_releases_on_roll() {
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
