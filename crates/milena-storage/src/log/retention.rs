//! Deleting old records: whole segments from the start of the log.

use std::sync::{Arc, atomic::Ordering};

use super::{Log, open::Listing};
use crate::{clock, error::StorageError, garbage::Garbage, reader::LogReader, segment::Segment};

impl Log {
    /// Deletes segments that `retention.ms`, `retention.bytes` or the log start offset no longer keep, and what starts have
    /// cut long ago. Segments that the high watermark has not passed stay, and so do all while the log is being cleaned: one
    /// whose neighbour goes meanwhile would keep old values of keys, and no cleaning would look for them again.
    ///
    /// # Errors
    /// Files cannot be renamed, or the log takes no writes.
    pub fn retention(&mut self, now_ms: i64, high_watermark: i64) -> Result<Garbage, StorageError> {
        self.shared.check_writable()?;
        let mut garbage = self.delete_old_segments(now_ms, high_watermark)?;
        self.drop_old_cuts(clock::believed(now_ms), &mut garbage);
        Ok(garbage)
    }

    fn delete_old_segments(&mut self, now_ms: i64, high_watermark: i64) -> Result<Garbage, StorageError> {
        if Arc::strong_count(&self.shared.cleaning) > 1 {
            return Ok(Garbage::default());
        }
        let mut count = self.below_log_start();
        if self.config.cleanup_delete {
            count = count.max(self.older_than_retention(now_ms, high_watermark)?);
            count = count.max(self.beyond_retention_bytes(high_watermark));
        }
        if count == 0 {
            return Ok(Garbage::default());
        }
        if count == self.shared.segments().len() {
            // The log always has a segment to write to.
            self.roll(now_ms)?;
        }
        self.delete_first(count)
    }

    /// Moves the log start offset up to `offset` (DeleteRecords); the caller checks the high watermark. Segments
    /// below it go with the next retention. The answer is the log start offset.
    ///
    /// # Errors
    /// [`StorageError::OffsetOutOfRange`] for an offset behind the log's end.
    pub fn delete_records(&mut self, offset: i64) -> Result<i64, StorageError> {
        self.shared.check_writable()?;
        let (start, end) = (self.log_start_offset(), self.log_end_offset());
        if !(0..=end).contains(&offset) {
            return Err(StorageError::OffsetOutOfRange { offset, start, end });
        }
        if offset > start {
            self.shared.set_log_start_offset(offset);
        }
        Ok(start.max(offset))
    }

    fn below_log_start(&self) -> usize {
        let start = self.log_start_offset();
        let segments = self.shared.segments();
        segments.iter().skip(1).take_while(|next| next.base_offset <= start).count()
    }

    /// Segments from the start whose every record the high watermark has passed, with their end offsets.
    fn deletable(&self, high_watermark: i64) -> Vec<Arc<Segment>> {
        let segments = self.shared.segments();
        let ends = segments.iter().skip(1).map(|next| next.base_offset).chain([self.log_end_offset()]);
        segments
            .iter()
            .zip(ends)
            .take_while(|(segment, end)| *end <= high_watermark && *end > segment.base_offset)
            .map(|(segment, _)| segment.clone())
            .collect()
    }

    fn older_than_retention(&self, now_ms: i64, high_watermark: i64) -> Result<usize, StorageError> {
        if self.config.retention_ms < 0 {
            return Ok(0);
        }
        let (segments, age_ms) = (self.deletable(high_watermark), self.config.retention_ms);
        let believed_ms = clock::believed(now_ms);
        let mut count = count_older(&segments, believed_ms, age_ms)?;
        if believed_ms < now_ms {
            // What has lain here for all of its retention goes, whichever time is the right one: no disk fills by a doubt.
            let written_before_ms = clock::before(now_ms, age_ms);
            for segment in segments.iter().take(count_older(&segments, now_ms, age_ms)?).skip(count) {
                if segment.modified_ms()? >= written_before_ms {
                    break;
                }
                count = count.saturating_add(1);
            }
        }
        Ok(count)
    }

    fn beyond_retention_bytes(&self, high_watermark: i64) -> usize {
        let Ok(limit) = u64::try_from(self.config.retention_bytes) else { return 0 };
        let mut excess = self.size_in_bytes().saturating_sub(limit);
        let mut count = 0usize;
        for segment in self.deletable(high_watermark) {
            let Some(left) = excess.checked_sub(segment.size()) else { break };
            excess = left;
            count = count.saturating_add(1);
        }
        count
    }

    fn delete_first(&mut self, count: usize) -> Result<Garbage, StorageError> {
        let segments = self.shared.segments();
        let (gone, kept) = segments.split_at(count.min(segments.len().saturating_sub(1)));
        let Some(first) = kept.first().map(|segment| segment.base_offset) else {
            return Ok(Garbage::default());
        };
        // First no read may begin there any more, then the files may go.
        self.shared.set_log_start_offset(self.log_start_offset().max(first));
        let mut garbage = Garbage::default();
        gone.iter().for_each(|segment| garbage.spare_readers(segment));
        let taken = self.take_below(first, &mut garbage);
        self.shared.dir_changed.store(true, Ordering::Release);
        // What is there yet stays in the list. A flush has to sync it, for a recovery may begin there, and cuts the log where
        // something is missing.
        let left = if taken.is_ok() { Vec::new() } else { self.on_disk_below(first)? };
        self.shared.set_segments(left.into_iter().chain(kept.iter().cloned()).collect());
        taken?;
        self.snapshots.take_where(&self.shared.dir, |offset| offset < first, &mut garbage)?;
        tracing::info!(log = %self.shared.dir.display(), segments = gone.len(), log_start_offset = first, "deleted old segments");
        Ok(garbage)
    }

    /// Takes the files of all segments below `first` out of the log. Those, too, whose deletion failed before, the oldest
    /// first: what is left must have no gap, behind which a recovery would cut the log.
    fn take_below(&self, first: i64, garbage: &mut Garbage) -> Result<(), StorageError> {
        let files = self.shared.guard(Listing::read(&self.shared.dir))?;
        let mut below = files.logs.into_keys().take_while(|base_offset| *base_offset < first);
        below
            .try_for_each(|base_offset| self.shared.guard(garbage.take(&self.shared.dir, base_offset, false)))
    }

    fn on_disk_below(&self, first: i64) -> Result<Vec<Arc<Segment>>, StorageError> {
        let files = self.shared.guard(Listing::read(&self.shared.dir))?;
        let below = files.logs.range(..first);
        Ok(below.map(|(at, size)| Arc::new(Segment::existing(&self.shared.dir, *at, *size))).collect())
    }
}

/// How many segments from the first on have only records that are older than `age_ms`.
fn count_older(segments: &[Arc<Segment>], now_ms: i64, age_ms: i64) -> Result<usize, StorageError> {
    let is_older = |time: i64| now_ms.saturating_sub(time) > age_ms;
    for (count, segment) in segments.iter().enumerate() {
        let all_are = match segment.max_timestamp()?.timestamp {
            -1 => is_older(segment.modified_ms()?),
            // The indexes may have it from headers that say too little. An old file has no young records.
            newest => {
                is_older(newest) && (is_older(segment.modified_ms()?) || is_older(segment.newest_record()?))
            }
        };
        if !all_are {
            return Ok(count);
        }
    }
    Ok(segments.len())
}

impl LogReader {
    /// Looks for young records where [`Log::retention`] would have to, which then has the answer: that may take long, and
    /// nothing waits for it here.
    ///
    /// # Errors
    /// The log cannot be read.
    pub fn prepare_retention(&self, now_ms: i64, retention_ms: i64) -> Result<(), StorageError> {
        if retention_ms < 0 {
            return Ok(());
        }
        count_older(&self.shared.segments(), now_ms, retention_ms).map(drop)
    }
}
