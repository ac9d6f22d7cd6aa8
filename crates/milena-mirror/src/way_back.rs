//! The way back: what to write to the source so that each record has the same offset there as here.
//!
//! The source sees an ordinary client, which cannot choose offsets. So every offset here is filled there, in order:
//!
//! | here | there |
//! |---|---|
//! | a batch of an idempotent producer | the same batch, so that the producer can go on there |
//! | a batch without a producer, or of a committed transaction | its records, as a batch of the mirror's own producer |
//! | aborted records | the same in a transaction that is aborted; its marker may take the place of the last one |
//! | a marker, or an offset that compaction has emptied | the marker of an aborted transaction |
//!
//! Two leaders may write at once. Sequences keep them from writing a batch twice: producer and sequence follow from the
//! source's log alone, so both send the same. Markers are fenced by the partition's transactional id.

mod batches;
mod likeness;
mod markers;
#[cfg(test)]
mod tests;

use std::{collections::BTreeSet, ops::Range};

use milena_records::{Batch, BatchHeader, Batches, RecordsError, increment_sequence};

pub use batches::{Outgoing, Producer};
pub use likeness::{Likeness, compare_records};
pub use markers::{first_conflicting_marker, is_commit_marker, placeholder_in};

/// Ids of the mirror's own producers: this one, plus the offset of the producer's first record.
const OWN_PRODUCERS: i64 = 0x7ffe << 48;
/// The mirror's producer goes on where it has written within so many offsets; else another begins.
const OWN_PRODUCER_REACH: i64 = 4096;
/// Kafka recognises so many of a producer's last batches.
const MAX_IN_FLIGHT: usize = 5;
/// Maximum number of batches in one step, of all producers together.
const MAX_BATCHES: usize = 256;
/// Each offset that compaction has emptied costs a transaction.
const MAX_HOLE: i64 = 1000;

/// Decided records of our log, from the batch on that holds the source's end.
#[derive(Clone, Copy, Debug)]
pub struct Piece<'a> {
    /// Whole batches.
    pub batches: &'a [u8],
    /// Producer id and offsets of the aborted transactions among them, up to their markers.
    pub aborted: &'a [(i64, Range<i64>)],
    /// The last stable offset.
    pub end: i64,
}

/// What is to be done next.
#[derive(Debug)]
pub enum Step {
    /// Read the source's log from this offset to its end, and show it to [`SourceLog::note_batches`].
    LookBack(i64),
    /// Produce these batches in order, without waiting between them.
    Produce(Vec<Outgoing>),
    /// Produce these batches in order, such that the source drops all that follow one that it rejects. Their sequences do not
    /// ensure that, because they belong to several producers.
    Chain(Vec<Outgoing>),
    /// Produce these batches in a transaction, one by one, and abort it. There may be none.
    Abort {
        /// Aborted records.
        batches: Vec<Outgoing>,
        /// The offset that the marker has to get.
        marker: i64,
    },
}

/// Why the source's offsets cannot be kept equal to ours.
#[derive(Debug, thiserror::Error)]
pub enum Unkept {
    /// Too many offsets have no record any more.
    #[error("compaction has removed offsets {} to {} here before they were written there", .0.start, .0.end - 1)]
    Compacted(Range<i64>),
    /// A batch of our log cannot be read.
    #[error("a batch here cannot be read: {0}")]
    Unreadable(#[from] RecordsError),
}

/// What a leader knows of the source's log of one partition.
#[derive(Debug, Default)]
pub struct SourceLog {
    end: i64,
    /// All batches from here to the end were seen.
    seen_from: i64,
    /// The last batch of the mirror's own producer.
    own: Option<BatchHeader>,
    /// What the producer whose batch the source has just taken sends next. The source knows that producer, and so refuses
    /// a batch of it that would overtake another.
    expected: Option<Producer>,
    /// Producers whose sequences the source refuses, by id and epoch.
    refused: BTreeSet<(i64, i16)>,
}

impl SourceLog {
    /// The offset that the source gives next.
    #[must_use]
    pub fn end(&self) -> i64 {
        self.end
    }

    /// The source says where its log ends. Another leader may have written since.
    pub fn note_end(&mut self, end: i64) {
        if end != self.end {
            (self.end, self.seen_from, self.own) = (end, end, None);
        }
        self.expected = None;
    }

    /// Batches of the source's log, in order; together they reach from `from` to its end.
    pub fn note_batches(&mut self, from: i64, batches: &[u8]) {
        self.seen_from = self.seen_from.min(from);
        for batch in Batches::new(batches).flatten() {
            if batch.header.base_offset < self.end {
                self.note_own(&batch.header);
            }
        }
    }

    /// The source has given a batch the offset that it has here.
    pub fn note_written(&mut self, batch: &Outgoing) {
        self.end = batch.header.next_offset();
        self.expected = Some(batch.next_producer());
        self.note_own(&batch.header);
    }

    /// The source has written a marker at that offset.
    pub fn note_marker(&mut self, offset: i64) {
        self.end = offset.saturating_add(1);
    }

    /// The source refuses a batch's sequence although no other leader has written: it has forgotten the producer, or has
    /// remembered it for longer than we did. Its records go as another producer's. Answers whether that is news.
    pub fn note_refused(&mut self, batch: &Outgoing) -> bool {
        self.refused.insert((batch.header.producer_id, batch.header.producer_epoch))
    }

    fn note_own(&mut self, header: &BatchHeader) {
        let is_newer = self.own.is_none_or(|own| own.base_offset < header.base_offset);
        if header.producer_id >= OWN_PRODUCERS && !header.is_transactional() && is_newer {
            self.own = Some(*header);
        }
    }

    /// The next step; none where the source has all that is decided here.
    ///
    /// # Errors
    /// The source cannot follow from here on.
    pub fn next_step(&self, piece: Piece<'_>) -> Result<Option<Step>, Unkept> {
        if self.end >= piece.end {
            return Ok(None);
        }
        let mut runs = batches::runs(piece, self.end).peekable();
        let next = match runs.peek() {
            Some(Err(_)) => return runs.next().transpose().map(|_| None).map_err(Unkept::from),
            Some(Ok(run)) => run.offsets.start,
            // Empty batches are all that was read: more may follow behind them.
            None => {
                Batches::new(piece.batches).flatten().last().map_or(piece.end, |it| it.header.next_offset())
            }
        };
        if next - self.end > MAX_HOLE {
            return Err(Unkept::Compacted(self.end..next));
        }
        let mut at = self.end;
        let mut touching = runs.map_while(Result::ok).take_while(|run| {
            let touches = run.offsets.start == at;
            at = run.offsets.end;
            touches
        });
        match touching.next() {
            None => Ok(Some(Step::Abort { batches: Vec::new(), marker: self.end })),
            Some(first) if first.kind == Kind::Visible => self.produce([first].into_iter().chain(touching)),
            Some(first) => self.abort([first].into_iter().chain(touching)),
        }
    }

    fn produce<'a>(&self, runs: impl Iterator<Item = Run<'a>>) -> Result<Option<Step>, Unkept> {
        let (mut batches, mut own) = (Vec::<Outgoing>::new(), self.own);
        let (mut expected, mut is_one_sequence) = (self.expected, true);
        // After a break the first batch goes alone, so that the source reports why it rejects a batch.
        let most = if self.expected.is_some() { MAX_BATCHES } else { 1 };
        for run in runs.take_while(|run| run.kind == Kind::Visible).take(most) {
            let producer = self.original_producer(&run);
            let producer = match producer.map_or_else(|| self.own_producer(own, run.offsets.start), Ok) {
                Ok(producer) => producer,
                Err(from) if batches.is_empty() => return Ok(Some(Step::LookBack(from))),
                Err(_) => break,
            };
            // The source must recognize each of these batches as a duplicate if the step is repeated.
            let mut earlier = batches.iter().filter(|batch| batch.header.producer_id == producer.id);
            if earlier.clone().count() >= MAX_IN_FLIGHT
                || earlier.next_back().is_some_and(|last| last.next_producer() != producer)
            {
                break;
            }
            let batch = Outgoing::new(&run, producer)?;
            is_one_sequence &= expected.replace(batch.next_producer()) == Some(producer);
            if producer.id >= OWN_PRODUCERS {
                own = Some(batch.header);
            }
            batches.push(batch);
        }
        let is_ordered = is_one_sequence || batches.len() == 1;
        Ok(Some(if is_ordered { Step::Produce(batches) } else { Step::Chain(batches) }))
    }

    fn abort<'a>(&self, runs: impl Iterator<Item = Run<'a>>) -> Result<Option<Step>, Unkept> {
        let (mut aborted, mut marker) = (Vec::new(), self.end);
        for run in runs.take_while(|run| run.kind != Kind::Visible).take(MAX_IN_FLIGHT) {
            marker = run.offsets.end - 1;
            if run.kind == Kind::Marker {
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

    /// The producer that wrote a batch here, where the source can take the batch as that producer's.
    fn original_producer(&self, run: &Run<'_>) -> Option<Producer> {
        let header = &run.batch.header;
        let (id, epoch, sequence) = (header.producer_id, header.producer_epoch, header.base_sequence);
        let is_fit = id >= 0 && sequence >= 0 && !header.is_transactional() && run.is_whole();
        (is_fit && !self.refused.contains(&(id, epoch))).then_some(Producer { id, epoch, sequence })
    }

    /// Returns the mirror's own producer for a batch at `offset`, given its last batch, or the offset from which the source's
    /// log has to be read to find that batch.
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
            _ => Ok(Producer { id: OWN_PRODUCERS.saturating_add(offset), epoch: 0, sequence: 0 }),
        }
    }
}

/// Offsets of one batch that follow each other without a hole.
struct Run<'a> {
    batch: Batch<'a>,
    offsets: Range<i64>,
    kind: Kind,
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum Kind {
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
