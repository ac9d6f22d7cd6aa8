//! Reads timestamps from the records when batch headers are unreliable. Older releases stored compressed
//! batches with whatever maximum timestamp the producer had set, and built the indexes from it.

use milena_records::Batch;

use super::{Scanned, Segment};
use crate::error::StorageError;

/// Cached result of scanning a segment's record timestamps.
#[derive(Clone, Copy, Debug)]
pub(super) struct ScannedTimestamps {
    /// Byte position up to which the segment was scanned for record timestamps.
    to: u64,
    /// Largest record timestamp in the scanned part of the segment.
    newest: i64,
}

impl ScannedTimestamps {
    pub(super) const NOTHING: ScannedTimestamps = ScannedTimestamps { to: 0, newest: -1 };
}

impl Segment {
    /// Returns the largest timestamp of all records. The result is cached, so each record is scanned only
    /// once.
    pub(crate) fn newest_record(&self) -> Result<i64, StorageError> {
        let ScannedTimestamps { to, newest } = *self.scanned_timestamps.lock();
        let (newest, to) = self.scan_max_timestamp(to, newest)?;
        *self.scanned_timestamps.lock() = ScannedTimestamps { to, newest };
        Ok(newest)
    }

    /// Returns whether a record after the last offset index entry has a timestamp of at least `timestamp`.
    /// These records must be scanned, because the time index may not cover them. Skips the scan and returns
    /// false if the file was last modified before `timestamp`.
    pub(crate) fn has_unindexed_records_from(&self, timestamp: i64) -> Result<bool, StorageError> {
        if self.modified_ms()? < timestamp {
            return Ok(false);
        }
        let last = self.with_index(|index| Ok(index.offsets.last()))?;
        Ok(self.scan_max_timestamp(last.map_or(0, |entry| u64::from(entry.position)), -1)?.0 >= timestamp)
    }

    /// Returns the maximum of `newest` and all timestamps from `position` onward, and the end position of the
    /// last complete batch.
    fn scan_max_timestamp(&self, position: u64, mut newest: i64) -> Result<(i64, u64), StorageError> {
        let mut scan = self.scan(position, self.size())?;
        while let Some(batch) = scan.next_header()? {
            newest = newest.max(self.max_timestamp_of_batch(&batch)?);
        }
        Ok((newest, scan.position()))
    }

    /// Returns the largest record timestamp in the batch that contains `offset`, or -1 if the segment ends
    /// before it.
    pub(super) fn max_timestamp_of_batch_at(&self, offset: i64) -> Result<i64, StorageError> {
        let mut scan = self.scan(self.position_before(offset)?, self.size())?.chunk(0);
        while let Some(batch) = scan.next_header()? {
            if batch.header.last_offset() >= offset {
                return self.max_timestamp_of_batch(&batch);
            }
        }
        Ok(-1)
    }

    fn max_timestamp_of_batch(&self, batch: &Scanned) -> Result<i64, StorageError> {
        if !batch.header.has_unverified_max_timestamp() {
            return Ok(batch.header.max_timestamp);
        }
        let bytes = self.read_batch(batch)?;
        Ok(Batch { header: batch.header, bytes: &bytes }.newest_timestamp())
    }
}
