//! Where a partition fetches next, and what of an answer is stored.
//!
//! Nothing is stored behind records that the source may not have any more. After each break (another leader here or there, a
//! new connection, an error) the fetch begins at the log's last batch, and goes on only if the source has the same there. That
//! needs nothing on disk, so it holds across restarts and elections, and for sources without leader epochs or topic ids.

use std::ops::Range;

use milena_records::{Batch, Batches, RecordsError};

use super::{
    Fault, OwnLog,
    compare::{Likeness, compare},
};

/// Where compaction has left nothing to compare, a check begins so many times as far back.
const STEP_BACK: i64 = 16;

/// What the source says of a partition.
#[derive(Clone, Copy, Debug)]
pub struct Answer<'a> {
    /// Its first offset; -1 where it does not say.
    pub start: i64,
    /// Its high watermark.
    pub end: i64,
    /// Batches from the one that holds the offset on; the last one may be cut short.
    pub records: &'a [u8],
}

/// What is to be done with the log.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Step {
    /// Nothing.
    Nothing,
    /// Append these batches.
    Store(Taken),
    /// Empty it, and let it begin at this offset: the source has deleted all before.
    SkipTo(i64),
    /// Nothing, and fetch no more.
    Stop(Fault),
}

/// The batches of an answer that follow the log's end.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Taken {
    /// Where they are in the answer.
    pub bytes: Range<usize>,
    /// The log's end before them.
    pub from: i64,
    /// The greatest timestamp of the last one.
    pub timestamp: i64,
}

/// One partition's place in the source's log.
#[derive(Clone, Debug)]
pub struct Cursor {
    next: i64,
    check: Option<Check>,
    /// The source's first offset, as far as is known.
    source_start: i64,
    /// The source's leader epoch of the last batch that was seen.
    source_epoch: Option<i32>,
    /// Whether the source's log may have been replaced unnoticed since the last answer.
    is_doubted: bool,
    /// Whether anything was stored since the last check. Until then a doubt starts no other: a slow link would never get on.
    has_moved: bool,
    /// What an earlier check has found. Only records that are the same take it back.
    loss: Option<Fault>,
    /// Whether a topic id shows that the source's topic is still the same.
    has_topic_id: bool,
}

#[derive(Clone, Copy, Debug)]
struct Check {
    from: i64,
    found_same: bool,
}

impl Cursor {
    /// Begins with a check. `before`: what has stopped the partition last.
    pub fn new(log: &dyn OwnLog, before: Option<&Fault>) -> Cursor {
        let loss = before.filter(|fault| fault.is_loss()).cloned();
        let (is_doubted, has_moved) = (false, false);
        let mut cursor = Cursor {
            next: 0,
            check: None,
            source_start: 0,
            source_epoch: None,
            is_doubted,
            has_moved,
            loss,
            has_topic_id: true,
        };
        cursor.check_last_batch(log);
        cursor
    }

    /// Sets whether a topic id identifies the source's topic. Without an id, only equal records do.
    #[must_use]
    pub fn with_topic_id(self, has_topic_id: bool) -> Cursor {
        Cursor { has_topic_id, ..self }
    }

    /// The offset to fetch.
    pub fn next_offset(&self) -> i64 {
        self.next
    }

    /// Whether the log is known to be the beginning of the source's.
    pub fn follows(&self) -> bool {
        self.check.is_none()
    }

    /// So much time has passed that a topic without an id may have been deleted, made anew and filled.
    pub fn doubt(&mut self) {
        self.is_doubted = true;
    }

    /// Takes the answer to a fetch at [`Cursor::next_offset`]. The step before has been taken.
    pub fn on_answer(&mut self, answer: &Answer<'_>, log: &dyn OwnLog) -> Step {
        self.source_start = self.source_start.max(answer.start);
        let step = match self.check {
            Some(check) => self.go_on_checking(check, answer, log),
            None => self.go_on_following(answer, log),
        };
        step.unwrap_or_else(Step::Stop)
    }

    /// The source has no such offset; its log was `start..end` a moment later.
    pub fn on_out_of_range(&mut self, start: i64, end: i64, log: &dyn OwnLog) -> Step {
        self.source_start = start;
        if start <= self.next {
            return Step::Stop(Fault::Shorter { there: end, here: log.end() });
        }
        if start <= log.end() {
            self.check_last_batch(log);
            return Step::Nothing;
        }
        // What is here may be the only copy of what the source has lost.
        if let Some(loss) = &self.loss {
            return Step::Stop(loss.clone());
        }
        // After a break, a source that was wiped and refilled looks like one whose retention was faster.
        let had_break = self.check.is_some() || self.is_doubted;
        if !self.has_topic_id && had_break && log.start() < log.end() {
            return Step::Stop(Fault::Disjoint { there: start, here: log.end() });
        }
        self.check_from(start);
        Step::SkipTo(start)
    }

    fn lowest_common(&self, log: &dyn OwnLog) -> i64 {
        log.start().max(self.source_start).min(log.end())
    }

    fn check_last_batch(&mut self, log: &dyn OwnLog) {
        self.check_from(log.end().saturating_sub(1).max(self.lowest_common(log)));
    }

    fn check_from(&mut self, from: i64) {
        (self.next, self.check) = (from, Some(Check { from, found_same: false }));
    }

    fn go_on_checking(
        &mut self,
        mut check: Check,
        answer: &Answer<'_>,
        log: &dyn OwnLog,
    ) -> Result<Step, Fault> {
        let (end, mut compared) = (log.end(), 0);
        for batch in whole_batches(answer.records) {
            let batch = batch.map_err(|error| unreadable(self.next, &error))?;
            let header = &batch.header;
            // An empty log takes a batch that its start lies in.
            if header.base_offset >= end || (header.next_offset() > end && log.start() == end) {
                self.next = end;
                break;
            }
            batch.verify_crc().map_err(|error| unreadable(header.base_offset, &error))?;
            match compare(&batch, log)? {
                Likeness::Differs(offset) => return Err(Fault::Differs { offset }),
                _ if header.next_offset() > end => {
                    return Err(Fault::Differs { offset: end.saturating_sub(1) });
                }
                Likeness::Same => check.found_same = true,
                Likeness::Unknown => {}
            }
            self.source_epoch.get_or_insert(header.partition_leader_epoch);
            self.next = self.next.max(header.next_offset());
            compared += batch.bytes.len();
        }
        self.check = Some(check);
        // A new leader's high watermark may be behind for a moment.
        if self.next < end || answer.end < end {
            return Ok(Step::Nothing);
        }
        if !check.found_same {
            let (span, lowest) = (end.saturating_sub(check.from).max(1), self.lowest_common(log));
            if check.from > lowest {
                self.check_from(end.saturating_sub(span.saturating_mul(STEP_BACK)).max(lowest));
                return Ok(Step::Nothing);
            }
            if let Some(loss) = &self.loss {
                return Err(loss.clone());
            }
        }
        (self.next, self.check, self.loss) = (end, None, None);
        (self.is_doubted, self.has_moved) = (false, false);
        self.take(answer.records, compared)
    }

    fn go_on_following(&mut self, answer: &Answer<'_>, log: &dyn OwnLog) -> Result<Step, Fault> {
        let mut has_break = answer.end < self.next || log.end() != self.next;
        if let Some(Ok(Batch { header, .. })) = whole_batches(answer.records).next() {
            // Old sources fence no fetch: only their batches tell of another leader.
            let before = self.source_epoch.replace(header.partition_leader_epoch);
            has_break |= before.is_some_and(|epoch| epoch != header.partition_leader_epoch)
                || (header.base_offset < self.next && log.start() < log.end())
                || (self.is_doubted && self.has_moved);
        }
        if has_break {
            self.check_last_batch(log);
            return Ok(Step::Nothing);
        }
        self.take(answer.records, 0)
    }

    /// Takes the whole batches from `position` on, by their headers alone.
    fn take(&mut self, records: &[u8], position: usize) -> Result<Step, Fault> {
        let mut taken = Taken { bytes: position..position, from: self.next, timestamp: -1 };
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
        (self.is_doubted, self.has_moved) = (false, true);
        Ok(Step::Store(taken))
    }
}

fn whole_batches(records: &[u8]) -> impl Iterator<Item = Result<Batch<'_>, RecordsError>> {
    Batches::new(records).take_while(|batch| !matches!(batch, Err(RecordsError::Incomplete { .. })))
}

fn unreadable(offset: i64, error: &RecordsError) -> Fault {
    Fault::Unreadable { offset, reason: error.to_string() }
}
