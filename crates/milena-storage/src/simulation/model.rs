//! The model: which batches a log must contain, and which it may contain after a crash.

use super::{batches::SentBatch, faults::Crash};

/// The expected state of a log.
#[derive(Debug, Default)]
pub(super) struct Model {
    /// All acknowledged batches in order, including those below the log start offset.
    pub(super) batches: Vec<SentBatch>,
    /// Later batches that were sent but not acknowledged. Any prefix of them may exist after a restart.
    pub(super) unacknowledged: Vec<SentBatch>,
    /// Offset at which the log restarted when it was last emptied. It is the log end offset while `batches`
    /// is empty.
    pub(super) origin: i64,
    /// Offset below which records must survive a process crash. It equals the log end offset, unless a
    /// truncation was attempted and may or may not have taken effect. It is lower then.
    pub(super) floor: i64,
    /// Offset below which records survive a power loss.
    pub(super) durable: i64,
    /// Log start offset.
    pub(super) start: i64,
    /// The highest log start offset that the log has ever had. A crash can lower the log start offset again,
    /// but the log may still have forgotten the producers whose records were all below this offset.
    pub(super) seen_start: i64,
    /// Checkpointed log start offset.
    pub(super) kept_start: i64,
    /// Whether a power loss has dropped a transaction marker. The transaction is then open again until its
    /// coordinator rewrites the marker, although compaction may already have treated it as ended.
    pub(super) lost_marker: bool,
    /// Whether truncating the whole log failed midway. Nothing is then guaranteed about the log's content.
    pub(super) given_up: bool,
}

/// The offsets of a log after it was opened.
#[derive(Clone, Copy, Debug)]
pub(super) struct Opened {
    pub(super) start: i64,
    pub(super) end: i64,
}

impl Model {
    /// Returns whether a truncation was started but not completed.
    pub(super) fn is_being_truncated(&self) -> bool {
        self.given_up || self.floor < self.end()
    }

    pub(super) fn end(&self) -> i64 {
        self.batches.last().map_or(self.origin, SentBatch::end)
    }

    /// Returns the batches that must be readable.
    pub(super) fn live(&self) -> impl DoubleEndedIterator<Item = &SentBatch> {
        self.batches.iter().filter(|batch| batch.end() > self.start)
    }

    /// Records an acknowledged batch.
    pub(super) fn acknowledged(&mut self, batch: SentBatch) {
        assert!(
            self.unacknowledged.is_empty(),
            "a batch was acknowledged while the outcome of an earlier append is unknown"
        );
        assert_eq!(batch.header.base_offset, self.end());
        self.batches.push(batch);
        self.floor = self.end();
    }

    /// Records a successful flush.
    pub(super) fn flushed(&mut self) {
        self.durable = self.end();
    }

    /// Records that the log was truncated to `offset`.
    pub(super) fn truncated(&mut self, offset: i64) {
        self.batches.retain(|batch| batch.end() <= offset);
        if self.batches.is_empty() {
            self.origin = self.origin.min(offset);
        }
        self.may_be_truncated(offset);
    }

    /// Records that the log may have been truncated to `offset`.
    pub(super) fn may_be_truncated(&mut self, offset: i64) {
        let kept = self.batches.iter().filter(|batch| batch.end() <= offset).map(SentBatch::end);
        let kept = kept.max().unwrap_or(self.origin);
        self.floor = self.floor.min(kept);
        self.durable = self.durable.min(kept);
    }

    /// Records a full truncation. The log continues at `offset`.
    pub(super) fn restarted(&mut self, offset: i64) {
        let (kept_start, seen_start) = (self.kept_start, self.seen_start);
        *self = Model {
            origin: offset,
            floor: offset,
            start: offset,
            kept_start,
            seen_start,
            ..Model::default()
        };
    }

    /// Checks the log after a crash and updates the model. Returns whether acknowledged records were lost.
    pub(super) fn reopened(&mut self, crash: Crash, opened: Opened) -> bool {
        let least = if crash == Crash::Machine { self.durable.min(self.floor) } else { self.floor };
        let (before, promised, origin) = (self.end(), self.floor, self.origin);
        let mut found = std::mem::take(&mut self.batches);
        found.append(&mut self.unacknowledged);
        self.lost_marker |= found.iter().any(|batch| batch.end() > opened.end && batch.header.is_control());
        found.retain(|batch| batch.end() <= opened.end);
        let end = found.last().map_or(origin, SentBatch::end);
        // If recovery finds that the log ends before its start offset, it replaces it with an empty log at
        // that offset.
        let restarted = opened.start == opened.end && opened.end > end;
        if self.given_up && opened.start == opened.end {
            return false;
        }
        assert!(
            end == opened.end || (restarted && opened.end <= self.start.max(self.kept_start)),
            "the log ends at {}, which is not a batch boundary; the previous batch ends at {end}",
            opened.end
        );
        assert!(
            opened.end >= least || self.given_up,
            "records were acknowledged up to offset {before} and must survive a {crash:?} crash \
             up to {least}, but the log ends at {}",
            opened.end
        );
        assert!(
            opened.start >= self.kept_start,
            "the log start offset went back from {} to {}",
            self.kept_start,
            opened.start
        );
        assert!(
            opened.start <= self.start.max(self.kept_start) || self.given_up,
            "the log start offset jumped from {} to {}",
            self.start,
            opened.start
        );
        self.batches = found;
        if restarted {
            self.batches.clear();
            self.origin = opened.end;
        }
        self.start = opened.start;
        self.floor = self.end();
        self.durable = self.durable.min(self.end());
        !std::mem::take(&mut self.given_up) && self.end() < promised
    }
}
