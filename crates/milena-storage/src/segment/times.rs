//! How new records are where batches do not tell: a header's greatest timestamp is what the producer wrote, if an older
//! release stored a compressed batch, and the indexes were made from it.

use milena_records::Batch;

use super::{Scanned, Segment};
use crate::error::StorageError;

/// What is known of the records of a segment that were looked at.
#[derive(Clone, Copy, Debug)]
pub(super) struct LookedAt {
    /// Up to this position.
    to: u64,
    /// Their largest timestamp.
    newest: i64,
}

impl LookedAt {
    pub(super) const NOTHING: LookedAt = LookedAt { to: 0, newest: -1 };
}

impl Segment {
    /// The largest timestamp of all records, each of which is looked at once.
    pub(crate) fn newest_record(&self) -> Result<i64, StorageError> {
        let LookedAt { to, newest } = *self.looked_at.lock();
        let (newest, to) = self.newest_from(to, newest)?;
        *self.looked_at.lock() = LookedAt { to, newest };
        Ok(newest)
    }

    /// Whether there may be records of that time or later, though the indexes know of none: the file was written since, and
    /// what lies at its end is as new.
    pub(crate) fn hides_records_from(&self, timestamp: i64) -> Result<bool, StorageError> {
        if self.modified_ms()? < timestamp {
            return Ok(false);
        }
        let last = self.with_index(|index| Ok(index.offsets.last()))?;
        Ok(self.newest_from(last.map_or(0, |entry| u64::from(entry.position)), -1)?.0 >= timestamp)
    }

    /// The largest of `newest` and the timestamps from `position` on, and where the last whole batch ends.
    fn newest_from(&self, position: u64, mut newest: i64) -> Result<(i64, u64), StorageError> {
        let mut scan = self.scan(position, self.size())?;
        while let Some(batch) = scan.next_header()? {
            newest = newest.max(self.newest_of(&batch)?);
        }
        Ok((newest, scan.position()))
    }

    /// The largest timestamp of the batch that contains `offset`.
    pub(super) fn newest_at(&self, offset: i64) -> Result<i64, StorageError> {
        let mut scan = self.scan(self.position_before(offset)?, self.size())?.chunk(0);
        while let Some(batch) = scan.next_header()? {
            if batch.header.last_offset() >= offset {
                return self.newest_of(&batch);
            }
        }
        Ok(-1)
    }

    fn newest_of(&self, batch: &Scanned) -> Result<i64, StorageError> {
        if !batch.header.has_doubtful_time() {
            return Ok(batch.header.max_timestamp);
        }
        let bytes = self.read_batch(batch)?;
        Ok(Batch { header: batch.header, bytes: &bytes }.newest_timestamp())
    }
}
