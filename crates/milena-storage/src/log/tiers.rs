//! A log whose older records are kept elsewhere, too: what is copied from it, and what comes back to it.

use super::{Log, snapshots};
use crate::{
    epochs::EpochEntry, error::StorageError, fs, producer::ProducerState, reader::LogReader,
    reader::first_readable,
};

/// A segment that is appended to no more.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct SealedSegment {
    /// Base offset of the next segment.
    pub end: i64,
    /// Bytes of its batches.
    pub bytes: u64,
    /// When its file was written last, ms.
    pub written_ms: i64,
    /// The time of its newest record, ms; when it was written, where that is earlier or records have no time.
    pub newest_ms: i64,
}

/// The segment that is appended to.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct ActiveSegment {
    /// No record of it has a smaller offset.
    pub base_offset: i64,
    /// Bytes of its batches.
    pub bytes: u64,
}

impl LogReader {
    /// The sealed segments that have records from `offset` on, the oldest first. To learn its times a segment is opened, so that
    /// ends with the first one that is not older than `timed_to_ms`: those behind it have `i64::MAX`.
    ///
    /// # Errors
    /// A file or an index cannot be read.
    pub fn sealed_segments(&self, offset: i64, timed_to_ms: i64) -> Result<Vec<SealedSegment>, StorageError> {
        self.attempt(None, || {
            let segments = self.shared.segments();
            let readable = segments.get(first_readable(&segments, offset)..).unwrap_or_default();
            let mut sealed: Vec<SealedSegment> = Vec::new();
            for (segment, next) in readable.iter().zip(readable.iter().skip(1)) {
                let (written_ms, newest_ms) =
                    match sealed.last().is_none_or(|last| last.newest_ms < timed_to_ms) {
                        true => (segment.modified_ms()?, segment.newest_ms()?),
                        false => (i64::MAX, i64::MAX),
                    };
                let newest_ms = newest_ms.min(written_ms);
                sealed.push(SealedSegment {
                    end: next.base_offset,
                    bytes: segment.size(),
                    written_ms,
                    newest_ms,
                });
            }
            Ok(sealed)
        })
    }

    /// The segment that is appended to.
    pub fn active_segment(&self) -> ActiveSegment {
        let segments = self.shared.segments();
        let (base_offset, bytes) =
            segments.last().map_or((0, 0), |active| (active.base_offset, active.size()));
        ActiveSegment { base_offset, bytes }
    }

    /// The time of the newest record in the segment that is appended to, as [`SealedSegment::newest_ms`].
    ///
    /// # Errors
    /// Its file or its index cannot be read.
    pub fn newest_active_ms(&self) -> Result<Option<i64>, StorageError> {
        let segments = self.shared.segments();
        let Some(active) = segments.last().filter(|active| active.size() > 0) else { return Ok(None) };
        Ok(Some(active.newest_ms()?.min(active.modified_ms()?)))
    }

    /// Whether a whole segment lies below the log start offset.
    pub fn has_segment_below_start(&self) -> bool {
        self.shared.segments().get(1).is_some_and(|second| second.base_offset <= self.log_start_offset())
    }

    /// The leader epochs that are known, the oldest first.
    pub fn epochs(&self) -> Vec<EpochEntry> {
        self.shared.epochs.read().entries().to_vec()
    }
}

impl Log {
    /// The producers as they were at `offset`, in the form of a `.snapshot` file; as they are now where no snapshot was kept.
    pub fn producers_at(&self, offset: i64) -> Vec<u8> {
        let kept = fs::read_small(&snapshots::path(&self.shared.dir, offset)).ok().flatten();
        kept.unwrap_or_else(|| self.producers.to_snapshot_with_recent_batches())
    }

    /// Where the first segment begins, if the log may not know the producers that wrote before it.
    pub fn lacks_producers_before(&self) -> Option<i64> {
        let first = self.shared.segments().first()?.base_offset;
        (first > 0 && !self.snapshots.contains(first)).then_some(first)
    }

    /// Learns from the `snapshot` of another replica what producers wrote before the first segment. Transactions that were open
    /// there must have ended below the high watermark.
    pub fn add_earlier_producers(&mut self, snapshot: &[u8], now_ms: i64) {
        let Some(first) = self.lacks_producers_before() else { return };
        let (now_ms, expiration_ms) = (crate::clock::believed(now_ms), self.config.producer_id_expiration_ms);
        let found = ProducerState::from_snapshot(snapshot, now_ms, expiration_ms).unwrap_or_default();
        let earlier = found.settled_before(first);
        // A truncation goes back to this one, and the next start knows by it that nothing is lacking.
        self.snapshots.put(&self.shared.dir, first, &earlier.to_snapshot_with_recent_batches());
        self.producers.add_earlier(earlier);
        self.take_snapshot(self.log_end_offset());
    }
}
