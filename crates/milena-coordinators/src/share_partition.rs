//! One partition as a queue for one share group (KIP-932), kept by the partition's leader.
//!
//! Every record before the start offset is done with, and none from the end offset on was delivered. Those between are *in
//! flight*, in runs of records that have one state:
//!
//! ```text
//! available ── acquire ──> acquired ── accept ──────────────────────────> acknowledged
//!     ^                     │    └──── reject, or too many deliveries ──> (archiving ──>) archived
//!     └─ release, lock ends ┘
//! ```
//!
//! A change counts at once. Each has a version, and the caller answers an acknowledgement once the share coordinator has a
//! [`SharePartition::take_change`] of that version. Locks are not written: the next leader delivers those records again.

mod acknowledge;
mod acquire;

use std::{ops::Range, sync::Arc};

use crate::share_state::{NO_START_OFFSET, State, StateBatch, Summary, merge_batches};

pub use acknowledge::{AcknowledgeError, AcknowledgeType, Acknowledgements};
pub use acquire::{Acquired, LogBatch, Wish};

/// A group's settings for its records.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Limits {
    /// How long a consumer has for a record.
    pub lock_ms: i64,
    /// How often a record is delivered at most.
    pub max_deliveries: i16,
    /// How many records may be in flight; the last batch is taken whole.
    pub max_in_flight: i64,
    /// Whether consumers may renew their locks.
    pub may_renew: bool,
    /// Whether records that fail go to a dead-letter topic.
    pub has_dead_letters: bool,
}

/// Why a record goes to the dead-letter topic.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Cause {
    /// A consumer has rejected it.
    Rejected,
    /// It was delivered as often as it may be.
    DeliveryLimit,
}

/// Where a record in flight stands.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum RecordState {
    /// The next consumer that asks gets it.
    Available,
    /// A consumer has it.
    Acquired {
        /// Which.
        member_id: Arc<str>,
        /// When its lock ends.
        until_ms: i64,
    },
    /// A consumer has accepted it.
    Acknowledged,
    /// It is on its way to the dead-letter topic.
    Archiving(Cause),
    /// It is not delivered again.
    Archived,
}

/// Records next to each other that have one state.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Run {
    /// Their offsets.
    pub offsets: Range<i64>,
    /// Their state.
    pub state: RecordState,
    /// How often they were delivered.
    pub deliveries: i16,
    /// The records that were first delivered together with them. These come again together, or in halves of that.
    span: Range<i64>,
    /// Whether the share coordinator has yet to be told.
    is_changed: bool,
}

impl Run {
    fn unseen(offsets: Range<i64>) -> Run {
        Run {
            span: offsets.clone(),
            offsets,
            state: RecordState::Available,
            deliveries: 0,
            is_changed: false,
        }
    }

    /// How many records it has.
    #[must_use]
    pub fn count(&self) -> i64 {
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
            self.give_up(Cause::DeliveryLimit, limits);
        }
    }

    fn give_up(&mut self, cause: Cause, limits: &Limits) {
        self.set_state(if limits.has_dead_letters {
            RecordState::Archiving(cause)
        } else {
            RecordState::Archived
        });
    }

    fn stored(&self) -> StateBatch {
        let (delivery_state, delivery_count) = match self.state {
            RecordState::Available => (0, self.deliveries),
            // What it was before this delivery.
            RecordState::Acquired { .. } => (0, self.deliveries - 1),
            RecordState::Acknowledged => (2, self.deliveries),
            RecordState::Archiving(_) => (3, self.deliveries),
            RecordState::Archived => (4, self.deliveries),
        };
        let (first_offset, last_offset) = (self.offsets.start, self.offsets.end - 1);
        StateBatch { first_offset, last_offset, delivery_state, delivery_count }
    }
}

/// The records in flight of one partition and one group.
#[derive(Debug)]
pub struct SharePartition {
    state_epoch: i32,
    leader_epoch: i32,
    end_offset: i64,
    /// Without a hole up to the end offset. The first is not done with.
    runs: Vec<Run>,
    version: u64,
    taken_version: u64,
}

impl SharePartition {
    /// Goes on from what the share coordinator has, or from `reset_offset` where that has no start offset.
    #[must_use]
    pub fn new(stored: &State, reset_offset: i64, leader_epoch: i32, limits: &Limits) -> Self {
        let Summary { state_epoch, start_offset, .. } = stored.summary;
        let mut end_offset = if start_offset == NO_START_OFFSET { reset_offset } else { start_offset }.max(0);
        let mut runs = Vec::new();
        for batch in merge_batches(&stored.batches, end_offset) {
            if end_offset < batch.first_offset {
                runs.push(Run::unseen(end_offset..batch.first_offset));
            }
            end_offset = batch.last_offset + 1;
            let deliveries = batch.delivery_count.max(0);
            // The cause is not kept.
            let cause =
                if deliveries < limits.max_deliveries { Cause::Rejected } else { Cause::DeliveryLimit };
            let state = match batch.delivery_state {
                2 => RecordState::Acknowledged,
                3 => RecordState::Archiving(cause),
                4 => RecordState::Archived,
                _ => RecordState::Available,
            };
            runs.push(Run { state, deliveries, ..Run::unseen(batch.first_offset..end_offset) });
        }
        let mut partition =
            Self { state_epoch, leader_epoch, end_offset, runs, version: 0, taken_version: 0 };
        partition.tidy();
        partition
    }

    /// Every record before it is done with.
    #[must_use]
    pub fn start_offset(&self) -> i64 {
        self.runs.first().map_or(self.end_offset, |run| run.offsets.start)
    }

    /// No record from here on was delivered.
    #[must_use]
    pub fn end_offset(&self) -> i64 {
        self.end_offset
    }

    /// The records in flight.
    #[must_use]
    pub fn runs(&self) -> &[Run] {
        &self.runs
    }

    /// Counts the changes that have to be written.
    #[must_use]
    pub fn version(&self) -> u64 {
        self.version
    }

    /// Asks for a write though nothing has changed, and answers with its version. Its success shows that the share coordinator
    /// has the start offset, and that the group was not reset.
    pub fn ask_for_write(&mut self) -> u64 {
        self.version += 1;
        self.version
    }

    /// What has changed since the last call, and the version that it leads to. It has to be written before the next one is.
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

    /// Whether a consumer has records.
    #[must_use]
    pub fn is_held_by(&self, member_id: &str) -> bool {
        self.runs.iter().any(|run| run.is_held_by(member_id))
    }

    /// When the first lock ends.
    #[must_use]
    pub fn next_deadline(&self) -> Option<i64> {
        let lock = |run: &Run| match run.state {
            RecordState::Acquired { until_ms, .. } => Some(until_ms),
            _ => None,
        };
        self.runs.iter().filter_map(lock).min()
    }

    /// Releases the records whose locks have ended, and counts them.
    pub fn expire_locks(&mut self, now_ms: i64, limits: &Limits) -> i64 {
        let is_late =
            |run: &Run| matches!(run.state, RecordState::Acquired { until_ms, .. } if until_ms <= now_ms);
        self.release_where(&is_late, limits)
    }

    /// Releases the records of a consumer that has gone.
    pub fn release_member(&mut self, member_id: &str, limits: &Limits) {
        self.release_where(&|run| run.is_held_by(member_id), limits);
    }

    /// The records that wait for the dead-letter topic.
    pub fn dead_letters(&self) -> impl Iterator<Item = (&Run, Cause)> {
        self.runs.iter().filter_map(|run| match run.state {
            RecordState::Archiving(cause) => Some((run, cause)),
            _ => None,
        })
    }

    /// The dead-letter topic has these records, or will never have them. The ranges rise.
    pub fn archive_dead_letters(&mut self, offsets: &[Range<i64>]) {
        self.change(offsets, &mut |run, _| {
            if matches!(run.state, RecordState::Archiving(_)) {
                run.set_state(RecordState::Archived);
            }
        });
        self.version += 1;
    }

    /// The log has no records at these offsets any more: retention or compaction took them.
    pub fn skip_missing(&mut self, offsets: Range<i64>) {
        if offsets.is_empty() {
            return;
        }
        if offsets.contains(&self.end_offset) {
            self.runs.push(Run::unseen(self.end_offset..offsets.end));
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
        self.tidy();
        count
    }

    /// Changes the records of ranges that rise and do not overlap. `change` is told which of the ranges it is.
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
        self.tidy();
    }

    /// Moves the start offset past what is done with, and joins runs that are alike.
    fn tidy(&mut self) {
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
