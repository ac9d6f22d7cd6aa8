//! Decides where a partition fetches next, and which batches of a fetch response are stored.
//!
//! Nothing is appended after records that the source may have lost. After each interruption (a leader change
//! in either cluster, a new connection, an error), the cursor runs a *check*: it fetches from the last local
//! batch, and continues only if the source has the same records at those offsets. The check needs no state on
//! disk, so it works across restarts and elections, and for sources without leader epochs or topic ids.

use std::ops::Range;

use milena_records::{Batch, Batches, RecordsError};

use super::{
    Fault, LocalLog,
    compare::{LogMatch, compare},
};

/// Factor by which the compared range grows if comparing the end of the local log with the source's log finds
/// no common record, as can happen after compaction. The range grows toward lower offsets.
const COMPARE_RANGE_GROWTH: i64 = 16;

/// One partition of a fetch response from the source.
#[derive(Clone, Copy, Debug)]
pub struct FetchedPartition<'a> {
    /// The source's log start offset, or -1 if it does not report one.
    pub start: i64,
    /// The source's high watermark.
    pub end: i64,
    /// Batches, starting with the one that contains the fetch offset. The last batch may be truncated.
    pub records: &'a [u8],
}

/// The action to apply to the local log.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Step {
    /// Leave the log unchanged.
    Nothing,
    /// Append these batches.
    Store(NewBatches),
    /// Empty the local log and restart it at this offset, because the source has deleted all earlier records.
    SkipTo(i64),
    /// Leave the log unchanged and stop fetching.
    Stop(Fault),
}

/// The batches of a fetch response that continue the local log.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct NewBatches {
    /// The byte range of the batches in [`FetchedPartition::records`].
    pub bytes: Range<usize>,
    /// The local log end offset before the batches are appended.
    pub from: i64,
    /// The maximum timestamp of the last batch.
    pub timestamp: i64,
}

/// A partition's fetch position in the source's log.
#[derive(Clone, Debug)]
pub struct Cursor {
    next: i64,
    check: Option<Check>,
    /// The highest known log start offset of the source.
    source_start: i64,
    /// The source's leader epoch in the last batch received.
    source_epoch: Option<i32>,
    /// Whether the local log must be compared with the source's again, because the source's log may have been
    /// replaced since the last fetch response.
    needs_check: bool,
    /// Whether any batch was stored since the local log was last compared with the source's. While this is
    /// false, `needs_check` starts no new comparison. Otherwise, on a slow connection, the mirror would keep
    /// comparing and never store anything.
    has_stored: bool,
    /// The fault from an earlier comparison that found that the source lost records. It clears only when the
    /// logs match again.
    loss: Option<Fault>,
    /// Whether the source's topic has a topic id, which would reveal that the topic was deleted and
    /// re-created.
    has_topic_id: bool,
}

#[derive(Clone, Copy, Debug)]
struct Check {
    from: i64,
    found_same: bool,
}

impl Cursor {
    /// Creates a cursor that compares the end of the local log with the source's log before it stores any
    /// records. `before` is the fault that last stopped mirroring of the partition.
    pub fn new(log: &dyn LocalLog, before: Option<&Fault>) -> Cursor {
        let loss = before.filter(|fault| fault.is_loss()).cloned();
        let (needs_check, has_stored) = (false, false);
        let mut cursor = Cursor {
            next: 0,
            check: None,
            source_start: 0,
            source_epoch: None,
            needs_check,
            has_stored,
            loss,
            has_topic_id: true,
        };
        cursor.check_last_batch(log);
        cursor
    }

    /// Sets whether the source's topic has a topic id. An unchanged id shows that the topic was not deleted
    /// and re-created. Without an id, only comparing records can show that.
    #[must_use]
    pub fn with_topic_id(self, has_topic_id: bool) -> Cursor {
        Cursor { has_topic_id, ..self }
    }

    /// Returns the next offset to fetch.
    pub fn next_offset(&self) -> i64 {
        self.next
    }

    /// Returns whether the local log is known to be a prefix of the source's log.
    pub fn follows(&self) -> bool {
        self.check.is_none()
    }

    /// Requests another comparison of the local log with the source's. Call this if fetching was paused for
    /// so long that the source's topic could have been deleted, re-created and refilled. Without a topic id,
    /// nothing else would reveal that.
    pub fn request_check(&mut self) {
        self.needs_check = true;
    }

    /// Handles the response to a fetch at [`Cursor::next_offset`]. The caller must have applied the previous
    /// [`Step`] to the local log.
    pub fn on_response(&mut self, response: &FetchedPartition<'_>, log: &dyn LocalLog) -> Step {
        self.source_start = self.source_start.max(response.start);
        let step = match self.check {
            Some(check) => self.continue_check(check, response, log),
            None => self.continue_following(response, log),
        };
        step.unwrap_or_else(Step::Stop)
    }

    /// Handles `OFFSET_OUT_OF_RANGE`. `start..end` is the source's offset range, read just after the error.
    pub fn on_out_of_range(&mut self, start: i64, end: i64, log: &dyn LocalLog) -> Step {
        self.source_start = start;
        if start <= self.next {
            return Step::Stop(Fault::Shorter { there: end, here: log.end() });
        }
        if start <= log.end() {
            self.check_last_batch(log);
            return Step::Nothing;
        }
        // Do not empty the local log if the source has lost records, because it may be their only copy.
        if let Some(loss) = &self.loss {
            return Step::Stop(loss.clone());
        }
        // The source's log starts after the local log ends. Either retention deleted records before the
        // mirror fetched them, or, if fetching was interrupted, the source was wiped and refilled. Without a
        // topic id these cases look the same, so stop instead of discarding the local records.
        let had_break = self.check.is_some() || self.needs_check;
        if !self.has_topic_id && had_break && log.start() < log.end() {
            return Step::Stop(Fault::Disjoint { there: start, here: log.end() });
        }
        self.check_from(start);
        Step::SkipTo(start)
    }

    fn lowest_common(&self, log: &dyn LocalLog) -> i64 {
        log.start().max(self.source_start).min(log.end())
    }

    fn check_last_batch(&mut self, log: &dyn LocalLog) {
        self.check_from(log.end().saturating_sub(1).max(self.lowest_common(log)));
    }

    fn check_from(&mut self, from: i64) {
        (self.next, self.check) = (from, Some(Check { from, found_same: false }));
    }

    fn continue_check(
        &mut self,
        mut check: Check,
        response: &FetchedPartition<'_>,
        log: &dyn LocalLog,
    ) -> Result<Step, Fault> {
        let (end, mut compared) = (log.end(), 0);
        for batch in whole_batches(response.records) {
            let batch = batch.map_err(|error| unreadable(self.next, &error))?;
            let header = &batch.header;
            // Stop comparing at the first batch beyond the local log. If the local log is empty, a batch that
            // begins before its start offset and ends after it counts as new too.
            if header.base_offset >= end || (header.next_offset() > end && log.start() == end) {
                self.next = end;
                break;
            }
            batch.verify_crc().map_err(|error| unreadable(header.base_offset, &error))?;
            match compare(&batch, log)? {
                LogMatch::Differs(offset) => return Err(Fault::Differs { offset }),
                _ if header.next_offset() > end => {
                    return Err(Fault::Differs { offset: end.saturating_sub(1) });
                }
                LogMatch::Same => check.found_same = true,
                LogMatch::Unknown => {}
            }
            self.source_epoch.get_or_insert(header.partition_leader_epoch);
            self.next = self.next.max(header.next_offset());
            compared += batch.bytes.len();
        }
        self.check = Some(check);
        // Wait if the source seems to end before the local log. After an election at the source, the new
        // leader's high watermark may lag briefly.
        if self.next < end || response.end < end {
            return Ok(Step::Nothing);
        }
        if !check.found_same {
            let (span, lowest) = (end.saturating_sub(check.from).max(1), self.lowest_common(log));
            if check.from > lowest {
                self.check_from(end.saturating_sub(span.saturating_mul(COMPARE_RANGE_GROWTH)).max(lowest));
                return Ok(Step::Nothing);
            }
            if let Some(loss) = &self.loss {
                return Err(loss.clone());
            }
        }
        (self.next, self.check, self.loss) = (end, None, None);
        (self.needs_check, self.has_stored) = (false, false);
        self.take(response.records, compared)
    }

    fn continue_following(
        &mut self,
        response: &FetchedPartition<'_>,
        log: &dyn LocalLog,
    ) -> Result<Step, Fault> {
        let mut has_break = response.end < self.next || log.end() != self.next;
        if let Some(Ok(Batch { header, .. })) = whole_batches(response.records).next() {
            // Detect a leader change at the source from the leader epoch in its batches. Old Kafka versions
            // do not check the leader epoch of a fetch, so they return no error after a leader change.
            let before = self.source_epoch.replace(header.partition_leader_epoch);
            has_break |= before.is_some_and(|epoch| epoch != header.partition_leader_epoch)
                || (header.base_offset < self.next && log.start() < log.end())
                || (self.needs_check && self.has_stored);
        }
        if has_break {
            self.check_last_batch(log);
            return Ok(Step::Nothing);
        }
        self.take(response.records, 0)
    }

    /// Selects the complete batches of a fetch response, from byte `position` onward, to be appended to the
    /// local log. Reads only their headers.
    fn take(&mut self, records: &[u8], position: usize) -> Result<Step, Fault> {
        let mut taken = NewBatches { bytes: position..position, from: self.next, timestamp: -1 };
        for batch in whole_batches(records.get(position..).unwrap_or_default()) {
            let Batch { header, bytes } = match batch {
                Ok(batch) => batch,
                Err(error) if taken.bytes.is_empty() => return Err(unreadable(self.next, &error)),
                Err(_) => break,
            };
            if !taken.bytes.is_empty() && header.base_offset < self.next {
                break;
            }
            taken.bytes.end += bytes.len();
            if header.next_offset() <= self.next {
                taken.bytes.start = taken.bytes.end;
                continue;
            }
            (self.next, taken.timestamp) = (header.next_offset(), header.max_timestamp);
            self.source_epoch = Some(header.partition_leader_epoch);
        }
        if taken.bytes.is_empty() {
            return Ok(Step::Nothing);
        }
        (self.needs_check, self.has_stored) = (false, true);
        Ok(Step::Store(taken))
    }
}

fn whole_batches(records: &[u8]) -> impl Iterator<Item = Result<Batch<'_>, RecordsError>> {
    Batches::new(records).take_while(|batch| !matches!(batch, Err(RecordsError::Incomplete { .. })))
}

fn unreadable(offset: i64, error: &RecordsError) -> Fault {
    Fault::Unreadable { offset, reason: error.to_string() }
}
