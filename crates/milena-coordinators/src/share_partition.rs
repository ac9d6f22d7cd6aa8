//! The delivery state of one partition for one share group (KIP-932), kept by the partition leader.
//!
//! All records before the start offset are complete (acknowledged or archived). No record at or after the end
//! offset has been delivered. The records in between are *in flight*, and are tracked as runs of records with
//! the same state:
//!
//! ```text
//! available ── acquire ──> acquired ── accept ──────────────────────────> acknowledged
//!     ^                     │    └──── reject, or too many deliveries ──> (archiving ──>) archived
//!     └─ release, lock ends ┘
//! ```
//!
//! A change takes effect in memory immediately and increments the version. The caller responds to an
//! acknowledgement once the share coordinator has stored a [`SharePartition::take_change`] of that version.
//! Acquisition locks are not persisted, so the next leader redelivers locked records.

mod acknowledge;
mod acquire;

use std::{ops::Range, sync::Arc};

use crate::share_state::{NO_START_OFFSET, State, StateBatch, Summary, merge_batches};

pub use acknowledge::{AcknowledgeError, AcknowledgeType, Acknowledgements};
pub use acquire::{Acquired, FetchLimits, LogBatch};

/// A share group's delivery configuration.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Limits {
    /// The acquisition lock duration, in milliseconds.
    pub lock_ms: i64,
    /// Maximum number of deliveries per record.
    pub max_deliveries: i16,
    /// Maximum number of records in flight. The last batch may exceed it, because it is not split.
    pub max_in_flight: i64,
    /// Whether consumers may renew their locks.
    pub may_renew: bool,
    /// Whether records that fail go to a dead-letter topic.
    pub has_dead_letters: bool,
}

/// Why a record goes to the dead-letter topic.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Cause {
    /// A consumer has rejected the record.
    Rejected,
    /// The record has reached the maximum number of deliveries.
    DeliveryLimit,
}

/// The state of an in-flight record.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum RecordState {
    /// The record can be acquired.
    Available,
    /// A consumer holds the acquisition lock.
    Acquired {
        /// The lock holder.
        member_id: Arc<str>,
        /// When the lock expires.
        until_ms: i64,
    },
    /// A consumer has accepted the record.
    Acknowledged,
    /// The record is waiting to be written to the dead-letter topic.
    Archiving(Cause),
    /// The record will not be delivered again.
    Archived,
}

/// Consecutive records with the same state.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Run {
    /// The offsets of the records.
    pub offsets: Range<i64>,
    /// The delivery state that all of the records have.
    pub state: RecordState,
    /// How many times each of the records has been delivered.
    pub deliveries: i16,
    /// The offset range that is redelivered as a unit and contains these records. Initially it is the range
    /// that was first delivered together. After repeated failures, it is split into ever smaller halves.
    span: Range<i64>,
    /// Whether these records have state changes that the share coordinator has not received.
    is_changed: bool,
}

impl Run {
    fn undelivered(offsets: Range<i64>) -> Run {
        Run {
            span: offsets.clone(),
            offsets,
            state: RecordState::Available,
            deliveries: 0,
            is_changed: false,
        }
    }

    /// Returns the number of records.
    #[must_use]
    pub(crate) fn count(&self) -> i64 {
        self.offsets.end - self.offsets.start
    }

    fn is_available(&self) -> bool {
        matches!(self.state, RecordState::Available)
    }

    fn is_done(&self) -> bool {
        matches!(self.state, RecordState::Acknowledged | RecordState::Archived)
    }

    fn is_held_by(&self, member: &str) -> bool {
        matches!(&self.state, RecordState::Acquired { member_id, .. } if **member_id == *member)
    }

    fn set_state(&mut self, state: RecordState) {
        (self.state, self.is_changed) = (state, true);
    }

    fn release(&mut self, limits: &Limits) {
        if self.deliveries < limits.max_deliveries {
            self.set_state(RecordState::Available);
        } else {
            self.archive(Cause::DeliveryLimit, limits);
        }
    }

    fn archive(&mut self, cause: Cause, limits: &Limits) {
        self.set_state(if limits.has_dead_letters {
            RecordState::Archiving(cause)
        } else {
            RecordState::Archived
        });
    }

    fn stored(&self) -> StateBatch {
        let (delivery_state, delivery_count) = match self.state {
            RecordState::Available => (0, self.deliveries),
            // Locks are not persisted. Store an acquired record as available, with the delivery count from
            // before this acquisition.
            RecordState::Acquired { .. } => (0, self.deliveries - 1),
            RecordState::Acknowledged => (2, self.deliveries),
            RecordState::Archiving(_) => (3, self.deliveries),
            RecordState::Archived => (4, self.deliveries),
        };
        let (first_offset, last_offset) = (self.offsets.start, self.offsets.end - 1);
        StateBatch { first_offset, last_offset, delivery_state, delivery_count }
    }
}

/// The in-flight records of one partition and one share group.
#[derive(Debug)]
pub struct SharePartition {
    state_epoch: i32,
    leader_epoch: i32,
    end_offset: i64,
    /// The records from the start offset to the end offset, as ranges of consecutive records with the same
    /// delivery state. The first range is never acknowledged or archived, because the start offset moves past
    /// such records.
    runs: Vec<Run>,
    version: u64,
    taken_version: u64,
}

impl SharePartition {
    /// Builds a share partition from the state that the share coordinator has stored. Starts at
    /// `reset_offset` if that state has no start offset.
    #[must_use]
    pub fn new(stored: &State, reset_offset: i64, leader_epoch: i32, limits: &Limits) -> Self {
        let Summary { state_epoch, start_offset, .. } = stored.summary;
        let mut end_offset = if start_offset == NO_START_OFFSET { reset_offset } else { start_offset }.max(0);
        let mut runs = Vec::new();
        for batch in merge_batches(&stored.batches, end_offset) {
            if end_offset < batch.first_offset {
                runs.push(Run::undelivered(end_offset..batch.first_offset));
            }
            end_offset = batch.last_offset + 1;
            let deliveries = batch.delivery_count.max(0);
            // The share coordinator does not store why a record goes to the dead-letter topic, so infer the
            // cause from the delivery count.
            let cause =
                if deliveries < limits.max_deliveries { Cause::Rejected } else { Cause::DeliveryLimit };
            let state = match batch.delivery_state {
                2 => RecordState::Acknowledged,
                3 => RecordState::Archiving(cause),
                4 => RecordState::Archived,
                _ => RecordState::Available,
            };
            runs.push(Run { state, deliveries, ..Run::undelivered(batch.first_offset..end_offset) });
        }
        let mut partition =
            Self { state_epoch, leader_epoch, end_offset, runs, version: 0, taken_version: 0 };
        partition.compact_runs();
        partition
    }

    /// Returns the start offset. All records before it are acknowledged or archived.
    #[must_use]
    pub fn start_offset(&self) -> i64 {
        self.runs.first().map_or(self.end_offset, |run| run.offsets.start)
    }

    /// Returns the end offset. No record at or after it has been delivered.
    #[must_use]
    pub fn end_offset(&self) -> i64 {
        self.end_offset
    }

    /// Returns the in-flight records.
    #[must_use]
    pub fn runs(&self) -> &[Run] {
        &self.runs
    }

    /// Returns the version of the delivery state. It increases with each change that the share coordinator
    /// must persist.
    #[must_use]
    pub fn version(&self) -> u64 {
        self.version
    }

    /// Forces a write to the share coordinator although nothing has changed, and returns the
    /// [`Self::version`] that the write will persist. A successful write stores the start offset. It also
    /// proves that the group's offsets were not reset since the state was loaded, because the write fails
    /// after a reset.
    pub fn force_write(&mut self) -> u64 {
        self.version += 1;
        self.version
    }

    /// Returns the record state changes since the last call, with the resulting version. The caller must
    /// write them to the share coordinator before any later changes.
    pub fn take_change(&mut self) -> Option<(u64, State)> {
        if self.taken_version == self.version {
            return None;
        }
        self.taken_version = self.version;
        let (mut batches, mut done) = (Vec::new(), 0);
        for run in &mut self.runs {
            if std::mem::take(&mut run.is_changed) {
                batches.push(run.stored());
            }
            done += if run.is_done() { run.count() } else { 0 };
        }
        let summary = Summary {
            state_epoch: self.state_epoch,
            leader_epoch: self.leader_epoch,
            start_offset: self.start_offset(),
            delivery_complete_count: i32::try_from(done).unwrap_or(i32::MAX),
        };
        Some((self.version, State { summary, batches }))
    }

    /// Returns whether the member holds any acquisition lock.
    #[must_use]
    pub fn is_held_by(&self, member_id: &str) -> bool {
        self.runs.iter().any(|run| run.is_held_by(member_id))
    }

    /// Returns when the earliest lock expires.
    #[must_use]
    pub fn next_deadline(&self) -> Option<i64> {
        let lock = |run: &Run| match run.state {
            RecordState::Acquired { until_ms, .. } => Some(until_ms),
            _ => None,
        };
        self.runs.iter().filter_map(lock).min()
    }

    /// Releases the records whose locks have expired, and returns their number.
    pub fn expire_locks(&mut self, now_ms: i64, limits: &Limits) -> i64 {
        let is_late =
            |run: &Run| matches!(run.state, RecordState::Acquired { until_ms, .. } if until_ms <= now_ms);
        self.release_where(&is_late, limits)
    }

    /// Releases the records of a member that has left.
    pub fn release_member(&mut self, member_id: &str, limits: &Limits) {
        self.release_where(&|run| run.is_held_by(member_id), limits);
    }

    /// Returns the records that are waiting for the dead-letter topic.
    pub fn dead_letters(&self) -> impl Iterator<Item = (&Run, Cause)> {
        self.runs.iter().filter_map(|run| match run.state {
            RecordState::Archiving(cause) => Some((run, cause)),
            _ => None,
        })
    }

    /// Archives records that were written to the dead-letter topic, or that cannot be written there. The
    /// ranges must be ascending.
    pub fn archive_dead_letters(&mut self, offsets: &[Range<i64>]) {
        self.change(offsets, &mut |run, _| {
            if matches!(run.state, RecordState::Archiving(_)) {
                run.set_state(RecordState::Archived);
            }
        });
        self.version += 1;
    }

    /// Skips offsets that retention or compaction has removed from the log.
    pub fn skip_missing(&mut self, offsets: Range<i64>) {
        if offsets.is_empty() {
            return;
        }
        if offsets.contains(&self.end_offset) {
            self.runs.push(Run::undelivered(self.end_offset..offsets.end));
            self.end_offset = offsets.end;
        }
        self.archive_available(std::slice::from_ref(&offsets));
    }

    fn archive_available(&mut self, offsets: &[Range<i64>]) {
        let mut is_changed = false;
        self.change(offsets, &mut |run, _| {
            if run.is_available() {
                run.set_state(RecordState::Archived);
                is_changed = true;
            }
        });
        self.version += u64::from(is_changed);
    }

    fn release_where(&mut self, is_released: &dyn Fn(&Run) -> bool, limits: &Limits) -> i64 {
        let mut count = 0;
        for run in self.runs.iter_mut().filter(|run| is_released(run)) {
            run.release(limits);
            count += run.count();
        }
        self.version += u64::from(count > 0);
        self.compact_runs();
        count
    }

    /// Calls `change` on the records in `ranges`, with the index of the range. The ranges must be ascending
    /// and disjoint.
    fn change(&mut self, ranges: &[Range<i64>], change: &mut dyn FnMut(&mut Run, usize)) {
        if ranges.is_empty() {
            return;
        }
        let mut changed = Vec::with_capacity(self.runs.len() + 2 * ranges.len());
        let mut ranges = ranges.iter().enumerate().peekable();
        for mut rest in self.runs.drain(..) {
            while !rest.offsets.is_empty() {
                while ranges.next_if(|(_, range)| range.end <= rest.offsets.start).is_some() {}
                let (end, within) = match ranges.peek() {
                    Some((index, range)) if range.start <= rest.offsets.start => (range.end, Some(*index)),
                    Some((_, range)) => (range.start, None),
                    None => (i64::MAX, None),
                };
                let mut run = rest.clone();
                run.offsets.end = end.min(rest.offsets.end);
                rest.offsets.start = run.offsets.end;
                if let Some(index) = within {
                    change(&mut run, index);
                }
                changed.push(run);
            }
        }
        self.runs = changed;
        self.compact_runs();
    }

    /// Advances the start offset past acknowledged and archived records, and merges adjacent ranges of equal
    /// state.
    fn compact_runs(&mut self) {
        let done = self.runs.iter().take_while(|run| run.is_done()).count();
        self.runs.drain(..done);
        self.runs.dedup_by(|next, run| {
            let is_alike = (&run.state, run.deliveries) == (&next.state, next.deliveries)
                && (run.span == next.span || run.is_done());
            if is_alike {
                run.offsets.end = next.offsets.end;
                run.is_changed |= next.is_changed;
            }
            is_alike
        });
    }
}
