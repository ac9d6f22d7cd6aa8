//! Plans write-back: the requests that give each local record the same offset at the source, so that failback
//! is possible.
//!
//! To the source, the mirror is an ordinary client, which cannot choose offsets. It therefore fills every
//! offset, in order:
//!
//! | local log | written to the source |
//! |---|---|
//! | a batch of an idempotent producer | the same batch, so that the producer can continue after failback |
//! | a batch without a producer id, or of a committed transaction | its records, as a batch of the mirror's own producer |
//! | aborted records | the same records in an aborted transaction, whose marker may replace the last record |
//! | a marker, or an offset that compaction has emptied | the marker of an aborted transaction |
//!
//! An old and a new leader may write at the same time. The source deduplicates their batches: the producer id
//! and sequence depend only on the source's log, so both leaders send the same ones. Markers are fenced by
//! the partition's transactional id.

mod batches;
mod compare;
mod markers;
#[cfg(test)]
mod tests;

use std::{collections::BTreeSet, ops::Range};

use milena_records::{Batch, BatchHeader, Batches, RecordsError, increment_sequence};

pub use batches::{Outgoing, Producer};
pub use compare::{LogMatch, compare_records};
pub use markers::{first_conflicting_marker, is_commit_marker, placeholder_in};

pub use crate::deprecated::write_back::*;

/// Base of the mirror's own producer ids. An id is this value plus the offset of the producer's first record.
const OWN_PRODUCER_ID_BASE: i64 = 0x7ffe << 48;
/// Maximum number of offsets between two batches that the mirror writes under the same producer id of its
/// own. After a larger gap, it starts a new producer id.
const OWN_PRODUCER_REACH: i64 = 4096;
/// Number of recent batches per producer that Kafka recognizes as duplicates.
const MAX_IN_FLIGHT: usize = 5;
/// Maximum number of batches that are written back in one round trip, across all producers.
const MAX_BATCHES: usize = 256;
/// Maximum number of consecutive compacted offsets that are filled. Each one costs a transaction.
const MAX_COMPACTED_GAP: i64 = 1000;

/// Local records below the last stable offset, starting with the batch that contains the source's end offset.
#[derive(Clone, Copy, Debug)]
pub struct LogSlice<'a> {
    /// The encoded record batches. None of them is truncated.
    pub batches: &'a [u8],
    /// The producer id and offset range of each aborted transaction in the batches, excluding its marker.
    pub aborted: &'a [(i64, Range<i64>)],
    /// The last stable offset of the local log.
    pub end: i64,
}

/// The next write-back action.
#[derive(Debug)]
pub enum Step {
    /// Read the source's log from this offset to its end, and pass it to [`SourceLog::note_batches`]. This
    /// finds the mirror's own last batch there, whose sequence number the next batch continues.
    LookBack(i64),
    /// Produce these batches in order, without waiting between them.
    Produce(Vec<Outgoing>),
    /// Produce these batches in order, such that the source drops all batches after a rejected one. Their
    /// sequence numbers do not ensure that, because they belong to several producers.
    Chain(Vec<Outgoing>),
    /// Produce these batches one by one in a transaction, and abort it. The list may be empty.
    Abort {
        /// Aborted records.
        batches: Vec<Outgoing>,
        /// The offset that the marker must get.
        marker: i64,
    },
}

/// Why write-back cannot preserve offsets at the source.
#[derive(Debug, thiserror::Error)]
pub enum WriteBackError {
    /// Compaction removed too many consecutive offsets.
    #[error("compaction removed offsets {} to {} in this cluster before they were written back", .0.start, .0.end - 1)]
    Compacted(Range<i64>),
    /// A local batch cannot be read.
    #[error("cannot read a local batch: {0}")]
    Unreadable(#[from] RecordsError),
}

/// A leader's knowledge of one partition's log at the source.
#[derive(Debug, Default)]
pub struct SourceLog {
    end: i64,
    /// The offset from which this leader has seen all of the source's batches up to `end`.
    seen_from: i64,
    /// The last batch of the mirror's own producer.
    own: Option<BatchHeader>,
    /// The producer id, epoch and next sequence number of the producer whose batch the source just accepted.
    /// Its next batches can be pipelined safely, because the source knows the producer and rejects batches
    /// that arrive out of order.
    expected: Option<Producer>,
    /// The id and epoch of each producer whose sequence numbers the source rejects.
    refused: BTreeSet<(i64, i16)>,
}

impl SourceLog {
    /// Returns the source's log end offset.
    #[must_use]
    pub fn end(&self) -> i64 {
        self.end
    }

    /// Records the log end offset that the source reported. It may have advanced because another leader
    /// wrote.
    pub fn note_end(&mut self, end: i64) {
        if end != self.end {
            (self.end, self.seen_from, self.own) = (end, end, None);
        }
        self.expected = None;
    }

    /// Scans batches read from the source's log for the last batch that the mirror wrote under its own
    /// producer id. The batches may be passed in several calls, which together must cover the log from `from`
    /// to its end, in order.
    pub fn note_batches(&mut self, from: i64, batches: &[u8]) {
        self.seen_from = self.seen_from.min(from);
        for batch in Batches::new(batches).flatten() {
            if batch.header.base_offset < self.end {
                self.note_own(&batch.header);
            }
        }
    }

    /// Records that the source appended a batch at its local offset.
    pub fn note_written(&mut self, batch: &Outgoing) {
        self.end = batch.header.next_offset();
        self.expected = Some(batch.next_producer());
        self.note_own(&batch.header);
    }

    /// Records that the source wrote a marker at `offset`.
    pub fn note_marker(&mut self, offset: i64) {
        self.end = offset.saturating_add(1);
    }

    /// Records that the source rejected a batch's sequence number, although no other leader of this partition
    /// wrote to the source. The source has either expired the producer's state or kept it longer than this
    /// cluster did. From now on, the producer's records are written back under another producer id. Returns
    /// false if this was already recorded for the producer.
    pub fn note_refused(&mut self, batch: &Outgoing) -> bool {
        self.refused.insert((batch.header.producer_id, batch.header.producer_epoch))
    }

    fn note_own(&mut self, header: &BatchHeader) {
        let is_newer = self.own.is_none_or(|own| own.base_offset < header.base_offset);
        if header.producer_id >= OWN_PRODUCER_ID_BASE && !header.is_transactional() && is_newer {
            self.own = Some(*header);
        }
    }

    /// Returns the next step, or `None` if the source has all records below the last stable offset.
    ///
    /// # Errors
    /// Fails if the following offsets cannot be preserved.
    pub fn next_step(&self, piece: LogSlice<'_>) -> Result<Option<Step>, WriteBackError> {
        if self.end >= piece.end {
            return Ok(None);
        }
        let mut runs = batches::runs(piece, self.end).peekable();
        let next = match runs.peek() {
            Some(Err(_)) => return runs.next().transpose().map(|_| None).map_err(WriteBackError::from),
            Some(Ok(run)) => run.offsets.start,
            // The slice has only batches without records. The gap to fill ends after the last of them,
            // because more records may follow.
            None => {
                Batches::new(piece.batches).flatten().last().map_or(piece.end, |it| it.header.next_offset())
            }
        };
        if next - self.end > MAX_COMPACTED_GAP {
            return Err(WriteBackError::Compacted(self.end..next));
        }
        let mut at = self.end;
        let mut touching = runs.map_while(Result::ok).take_while(|run| {
            let touches = run.offsets.start == at;
            at = run.offsets.end;
            touches
        });
        match touching.next() {
            None => Ok(Some(Step::Abort { batches: Vec::new(), marker: self.end })),
            Some(first) if first.kind == RunKind::Visible => {
                self.produce([first].into_iter().chain(touching))
            }
            Some(first) => self.abort([first].into_iter().chain(touching)),
        }
    }

    fn produce<'a>(&self, runs: impl Iterator<Item = Run<'a>>) -> Result<Option<Step>, WriteBackError> {
        let (mut batches, mut own) = (Vec::<Outgoing>::new(), self.own);
        let (mut expected, mut is_one_sequence) = (self.expected, true);
        // When write-back starts or resumes, send the first batch alone. If the source rejects it, the
        // response then gives the reason.
        let most = if self.expected.is_some() { MAX_BATCHES } else { 1 };
        for run in runs.take_while(|run| run.kind == RunKind::Visible).take(most) {
            let producer = self.original_producer(&run);
            let producer = match producer.map_or_else(|| self.own_producer(own, run.offsets.start), Ok) {
                Ok(producer) => producer,
                Err(from) if batches.is_empty() => return Ok(Some(Step::LookBack(from))),
                Err(_) => break,
            };
            // Limit the batches per producer, because Kafka remembers only a producer's last 5 batches and
            // must recognize all of them as duplicates if they are resent.
            let mut earlier = batches.iter().filter(|batch| batch.header.producer_id == producer.id);
            if earlier.clone().count() >= MAX_IN_FLIGHT
                || earlier.next_back().is_some_and(|last| last.next_producer() != producer)
            {
                break;
            }
            let batch = Outgoing::new(&run, producer)?;
            is_one_sequence &= expected.replace(batch.next_producer()) == Some(producer);
            if producer.id >= OWN_PRODUCER_ID_BASE {
                own = Some(batch.header);
            }
            batches.push(batch);
        }
        let is_ordered = is_one_sequence || batches.len() == 1;
        Ok(Some(if is_ordered { Step::Produce(batches) } else { Step::Chain(batches) }))
    }

    fn abort<'a>(&self, runs: impl Iterator<Item = Run<'a>>) -> Result<Option<Step>, WriteBackError> {
        let (mut aborted, mut marker) = (Vec::new(), self.end);
        for run in runs.take_while(|run| run.kind != RunKind::Visible).take(MAX_IN_FLIGHT) {
            marker = run.offsets.end - 1;
            if run.kind == RunKind::Marker {
                break;
            }
            aborted.push(run);
        }
        let mut batches = Vec::new();
        for mut run in aborted {
            run.offsets.end = run.offsets.end.min(marker);
            if !run.offsets.is_empty() {
                batches.push(Outgoing::new(&run, Producer::NONE)?);
            }
        }
        Ok(Some(Step::Abort { batches, marker }))
    }

    /// Returns the producer id, epoch and sequence with which a client wrote a local batch, if the batch can
    /// be written back to the source with the same ones.
    fn original_producer(&self, run: &Run<'_>) -> Option<Producer> {
        let header = &run.batch.header;
        let (id, epoch, sequence) = (header.producer_id, header.producer_epoch, header.base_sequence);
        let is_fit = id >= 0 && sequence >= 0 && !header.is_transactional() && run.is_whole();
        (is_fit && !self.refused.contains(&(id, epoch))).then_some(Producer { id, epoch, sequence })
    }

    /// Returns the producer id, epoch and sequence for a batch at `offset` that is written back under the
    /// mirror's own producer id. `last` is the previous such batch at the source. If `last` is not known yet,
    /// returns `Err` with the offset from which to search the source's log for it.
    fn own_producer(&self, last: Option<BatchHeader>, offset: i64) -> Result<Producer, i64> {
        let reach = (offset - OWN_PRODUCER_REACH).max(0);
        let is_usable =
            |own: &BatchHeader| own.last_offset() >= reach && !self.refused.contains(&(own.producer_id, 0));
        match last {
            Some(own) if is_usable(&own) => Ok(Producer {
                id: own.producer_id,
                epoch: 0,
                sequence: increment_sequence(own.last_sequence(), 1),
            }),
            None if self.seen_from > reach => Err(reach),
            _ => Ok(Producer { id: OWN_PRODUCER_ID_BASE.saturating_add(offset), epoch: 0, sequence: 0 }),
        }
    }
}

/// A contiguous range of offsets within one batch.
struct Run<'a> {
    batch: Batch<'a>,
    offsets: Range<i64>,
    kind: RunKind,
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum RunKind {
    Visible,
    Aborted,
    Marker,
}

impl Run<'_> {
    fn is_whole(&self) -> bool {
        let header = &self.batch.header;
        self.offsets == (header.base_offset..header.next_offset())
    }
}
