//! Sparse indexes of a segment: from offsets to positions (`.index`), from timestamps to offsets (`.timeindex`).

mod entry;
mod table;

pub(crate) use entry::{IndexEntry, OffsetEntry, TimeEntry};
pub(crate) use table::{IndexTable, Lookup};

use std::path::{Path, PathBuf};

use milena_records::{PREFIX_LEN, entry_len, magic_of};

use crate::{
    error::StorageError,
    fs::{self, failed},
    segment::file_name,
};

/// A timestamp and the offset of the last record of the batch that has it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct IndexedTimestamp {
    pub(crate) timestamp: i64,
    /// Relative to the segment's base offset.
    pub(crate) relative: i32,
}

impl IndexedTimestamp {
    /// No batch with a timestamp yet.
    pub(crate) const NONE: IndexedTimestamp = IndexedTimestamp { timestamp: -1, relative: 0 };
}

/// Both indexes of one segment and what decides on their next entry.
#[derive(Debug)]
pub(crate) struct SegmentIndex {
    pub(crate) offsets: IndexTable<OffsetEntry>,
    pub(crate) times: IndexTable<TimeEntry>,
    /// The largest timestamp in the segment.
    pub(crate) max_timestamp: IndexedTimestamp,
    /// Bytes appended since the last entry.
    pub(crate) since_entry: u64,
}

impl SegmentIndex {
    /// Indexes of an empty segment.
    pub(crate) fn new() -> SegmentIndex {
        SegmentIndex {
            offsets: IndexTable::new(),
            times: IndexTable::new(),
            max_timestamp: IndexedTimestamp::NONE,
            since_entry: 0,
        }
    }

    /// Indexes as their files have them. An error says in words what is wrong with them; none: a file is missing.
    pub(crate) fn load(
        dir: &Path,
        base_offset: i64,
        size: u64,
    ) -> Result<Option<SegmentIndex>, StorageError> {
        let offsets = IndexTable::<OffsetEntry>::load(dir, base_offset)?;
        let times = IndexTable::<TimeEntry>::load(dir, base_offset)?;
        let (Some(offsets), Some(times)) = (offsets, times) else { return Ok(None) };
        if offsets.last().is_some_and(|entry| entry.relative < 0 || u64::from(entry.position) >= size) {
            return Ok(None);
        }
        // Kafka takes the space of its indexes ahead and cuts it at a clean stop: after a crash zeros follow.
        if offsets.last().is_some_and(|entry| entry.position == 0)
            || times.len() > 1 && times.last().is_some_and(|entry| entry.timestamp == 0)
        {
            return Ok(None);
        }
        let has_times = match times.last() {
            Some(entry) => entry.relative >= 0 && entry.timestamp >= 0,
            // A file that a power cut has emptied looks like an index without entries, but a sealed segment has one, unless
            // its records have no time.
            None => begins_without_times(dir, base_offset)?,
        };
        if !has_times {
            return Ok(None);
        }
        let max_timestamp = times.last().map_or(IndexedTimestamp::NONE, TimeEntry::indexed_timestamp);
        Ok(Some(SegmentIndex { offsets, times, max_timestamp, since_entry: 0 }))
    }

    /// Notes a batch that lies at `position`, as Kafka's `LogSegment.append` does.
    pub(crate) fn add(&mut self, batch: IndexedBatch, interval: u32) {
        if batch.max_timestamp > self.max_timestamp.timestamp {
            self.max_timestamp =
                IndexedTimestamp { timestamp: batch.max_timestamp, relative: batch.last_relative };
        }
        if self.since_entry > u64::from(interval) {
            self.offsets.push(OffsetEntry { relative: batch.last_relative, position: batch.position });
            self.add_time_entry();
            self.since_entry = 0;
        }
        self.since_entry = self.since_entry.saturating_add(batch.size);
    }

    /// Brings the time index up to the largest timestamp.
    fn add_time_entry(&mut self) {
        let IndexedTimestamp { timestamp, relative } = self.max_timestamp;
        let last = self.times.last().map_or(IndexedTimestamp::NONE.timestamp, |entry| entry.timestamp);
        if timestamp > last {
            self.times.push(TimeEntry { timestamp, relative });
        }
    }

    /// Writes pending entries to the files. Times go first: what a crash then leaves behind the last offset is cut, what
    /// was missing before it would be missed.
    pub(crate) fn flush(&mut self, dir: &Path, base_offset: i64) -> Result<(), StorageError> {
        self.times.flush(dir, base_offset)?;
        self.offsets.flush(dir, base_offset)
    }

    /// Makes the files what Kafka wants of a segment that is sealed or closed: both are there, and the time index ends
    /// with the largest timestamp.
    pub(crate) fn complete(&mut self, dir: &Path, base_offset: i64) -> Result<(), StorageError> {
        self.add_time_entry();
        self.flush(dir, base_offset)?;
        self.times.ensure_file(dir, base_offset)?;
        self.offsets.ensure_file(dir, base_offset)
    }

    /// The same for a segment that is not in its place yet: durable, in files of other names.
    pub(crate) fn complete_as(&mut self, name: impl Fn(&str) -> PathBuf) -> Result<(), StorageError> {
        self.add_time_entry();
        self.times.store(&name(TimeEntry::SUFFIX))?;
        self.offsets.store(&name(OffsetEntry::SUFFIX))
    }

    /// Number of entries that are not in the files yet.
    pub(crate) fn pending(&self) -> usize {
        self.offsets.pending().saturating_add(self.times.pending())
    }

    /// Whether one of the indexes has no room for another entry and the one at sealing.
    pub(crate) fn is_full(&self, max_bytes: u32) -> bool {
        self.offsets.bytes() >= u64::from(max_bytes).saturating_sub(OffsetEntry::LEN_U64)
            || self.times.bytes() >= u64::from(max_bytes).saturating_sub(TimeEntry::LEN_U64.saturating_mul(2))
    }

    /// Drops entries of batches that lie at `position` or behind, or whose last offset is `relative` or above.
    pub(crate) fn truncate(
        &mut self,
        dir: &Path,
        base_offset: i64,
        relative: i32,
        position: u32,
    ) -> Result<(), StorageError> {
        self.forget(dir, base_offset, relative, position)?;
        self.cut_excess(dir, base_offset)
    }

    /// Cuts the files behind their entries, where there is more.
    pub(crate) fn cut_excess(&mut self, dir: &Path, base_offset: i64) -> Result<(), StorageError> {
        self.offsets.cut_excess(dir, base_offset)?;
        self.times.cut_excess(dir, base_offset)
    }

    /// As [`SegmentIndex::truncate`]; the files stay as they are until [`SegmentIndex::cut_excess`].
    pub(crate) fn forget(
        &mut self,
        dir: &Path,
        base_offset: i64,
        relative: i32,
        position: u32,
    ) -> Result<(), StorageError> {
        self.offsets
            .forget(dir, base_offset, |entry| entry.position < position && entry.relative < relative)?;
        self.times.forget(dir, base_offset, |entry| entry.relative < relative)?;
        self.max_timestamp = self.times.last().map_or(IndexedTimestamp::NONE, TimeEntry::indexed_timestamp);
        self.since_entry = 0;
        Ok(())
    }
}

/// Whether a segment begins with a message of magic 0, which has no timestamp.
fn begins_without_times(dir: &Path, base_offset: i64) -> Result<bool, StorageError> {
    let path = dir.join(file_name(base_offset, "log"));
    let Some(file) = fs::open_existing(&path)? else { return Ok(false) };
    let mut prefix = Vec::new();
    fs::read_at(&file, 0, PREFIX_LEN, &mut prefix).map_err(failed("read", &path))?;
    Ok(entry_len(&prefix).is_ok() && magic_of(&prefix) == Some(0))
}

/// What the indexes need to know of a batch.
#[derive(Clone, Copy, Debug)]
pub(crate) struct IndexedBatch {
    /// Last offset less the segment's base offset.
    pub(crate) last_relative: i32,
    /// Where it begins in the file.
    pub(crate) position: u32,
    /// Its bytes.
    pub(crate) size: u64,
    /// Its largest timestamp, ms.
    pub(crate) max_timestamp: i64,
}
