//! One producer's last batches.

use milena_records::{BatchChecksum, BatchHeader};

use super::{NO_PRODUCER_EPOCH, ProducerError, memory::Counted};

/// Batches remembered for each producer: a client has at most five requests in flight.
const BATCHES_TO_RETAIN: usize = 5;

/// A batch that a producer wrote.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) struct BatchMetadata {
    pub(super) last_sequence: i32,
    pub(super) last_offset: i64,
    pub(super) offset_delta: i32,
    pub(super) timestamp: i64,
    /// None where only a snapshot tells of it.
    pub(super) checksum: Option<BatchChecksum>,
}

impl BatchMetadata {
    /// A batch that is in the log from `base_offset` on.
    pub(super) fn new(batch: &BatchHeader, base_offset: i64) -> BatchMetadata {
        BatchMetadata {
            last_sequence: batch.last_sequence(),
            last_offset: base_offset.saturating_add(i64::from(batch.last_offset_delta)),
            offset_delta: batch.last_offset_delta,
            timestamp: batch.max_timestamp,
            checksum: Some(BatchChecksum::of(batch)),
        }
    }

    pub(super) fn first_offset(&self) -> i64 {
        self.last_offset.saturating_sub(i64::from(self.offset_delta))
    }

    /// Sequences wrap from `i32::MAX` to 0.
    fn first_sequence(&self) -> i32 {
        if self.last_sequence >= self.offset_delta {
            self.last_sequence.saturating_sub(self.offset_delta)
        } else {
            i32::MAX.saturating_sub(self.offset_delta.saturating_sub(self.last_sequence)).saturating_add(1)
        }
    }
}

/// Whether a sequence comes before another one, which may have wrapped.
fn is_before(sequence: i32, other: i32) -> bool {
    const HALF: i32 = 1 << 30;
    (1..HALF).contains(&(other.wrapping_sub(sequence) & i32::MAX))
}

/// One producer.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct ProducerEntry {
    pub(super) epoch: i16,
    pub(super) coordinator_epoch: i32,
    pub(super) last_timestamp: i64,
    pub(super) current_txn_first_offset: Option<i64>,
    /// Offset of its last marker, if that was written or read since the log was opened.
    pub(super) last_marker: Option<i64>,
    /// Oldest first; only the first `kept` count.
    recent: [BatchMetadata; BATCHES_TO_RETAIN],
    kept: usize,
    _counted: Counted,
}

impl Default for ProducerEntry {
    fn default() -> ProducerEntry {
        ProducerEntry {
            epoch: NO_PRODUCER_EPOCH,
            coordinator_epoch: -1,
            last_timestamp: -1,
            current_txn_first_offset: None,
            last_marker: None,
            recent: Default::default(),
            kept: 0,
            _counted: Counted::default(),
        }
    }
}

impl ProducerEntry {
    /// The last batches, the oldest first.
    pub(super) fn batches(&self) -> &[BatchMetadata] {
        self.recent.get(..self.kept).unwrap_or_default()
    }

    /// The newest batch.
    pub(super) fn last(&self) -> Option<&BatchMetadata> {
        self.batches().last()
    }

    /// Sequence of the newest record, -1 for none.
    pub(super) fn last_sequence(&self) -> i32 {
        self.last().map_or(-1, |batch| batch.last_sequence)
    }

    /// A batch of the same sequences, if it is among the last ones.
    pub(super) fn find(&self, batch: &BatchHeader) -> Option<&BatchMetadata> {
        if batch.producer_epoch != self.epoch {
            return None;
        }
        let (first, last) = (batch.base_sequence, batch.last_sequence());
        self.batches().iter().find(|known| known.first_sequence() == first && known.last_sequence == last)
    }

    /// Whether `batch` is the one that is `known`, sent again. A producer that gives up a batch with its transaction may use
    /// the same sequences for other records in the next one, though the log has the first.
    pub(super) fn is_repeated(&self, batch: &BatchHeader, known: &BatchMetadata) -> bool {
        let is_in_transaction = self.current_txn_first_offset.is_some_and(|first| first <= known.last_offset);
        let is_same = |known: BatchChecksum| known.is_of_same_records(BatchChecksum::of(batch));
        !batch.is_transactional() || (is_in_transaction && known.checksum.is_none_or(is_same))
    }

    pub(super) fn check_epoch(&self, batch: &BatchHeader) -> Result<(), ProducerError> {
        if batch.producer_epoch >= self.epoch {
            return Ok(());
        }
        Err(ProducerError::InvalidProducerEpoch {
            producer_id: batch.producer_id,
            current: self.epoch,
            got: batch.producer_epoch,
        })
    }

    /// A new epoch begins at 0, the same one goes on where it was. After [`ProducerError::UnknownProducerId`] every client
    /// aborts its transaction and goes on in a new epoch; the other error ends some for good.
    pub(super) fn check_sequence(&self, batch: &BatchHeader) -> Result<(), ProducerError> {
        let got = batch.base_sequence;
        let expected = match self.last_sequence() {
            _ if batch.producer_epoch != self.epoch => 0,
            i32::MAX => 0,
            last => last.saturating_add(1),
        };
        if self.epoch == NO_PRODUCER_EPOCH || got == expected {
            return Ok(());
        }
        let is_taken = self.last().is_none() || is_before(got, expected);
        if batch.is_transactional() && batch.producer_epoch == self.epoch && is_taken {
            return Err(ProducerError::UnknownProducerId { producer_id: batch.producer_id, got });
        }
        Err(ProducerError::OutOfOrderSequence { producer_id: batch.producer_id, expected, got })
    }

    /// Batches of an older epoch say nothing about the new one.
    pub(super) fn set_epoch(&mut self, epoch: i16) {
        if self.epoch != epoch {
            self.epoch = epoch;
            self.kept = 0;
        }
    }

    pub(super) fn add(&mut self, epoch: i16, batch: BatchMetadata) {
        self.set_epoch(epoch);
        if self.kept == BATCHES_TO_RETAIN {
            self.recent.rotate_left(1);
            self.kept = BATCHES_TO_RETAIN.saturating_sub(1);
        }
        if let Some(slot) = self.recent.get_mut(self.kept) {
            *slot = batch;
            self.kept = self.kept.saturating_add(1);
        }
        self.last_timestamp = batch.timestamp;
    }

    /// Puts the batches that `before` knows in front of those known here, as far as there is room.
    pub(super) fn add_earlier_batches(&mut self, before: &ProducerEntry) {
        if before.epoch != self.epoch {
            return;
        }
        let own = self.clone();
        let first = own.batches().first().map_or(i64::MAX, BatchMetadata::first_offset);
        self.kept = 0;
        for batch in before.batches().iter().filter(|batch| batch.last_offset < first).chain(own.batches()) {
            self.add(own.epoch, *batch);
        }
        self.last_timestamp = own.last_timestamp;
    }

    /// A producer as a snapshot tells it: with its newest batch alone.
    pub(super) fn from_snapshot(
        epoch: i16,
        coordinator_epoch: i32,
        current_txn_first_offset: Option<i64>,
        last: BatchMetadata,
    ) -> ProducerEntry {
        let mut entry =
            ProducerEntry { epoch, coordinator_epoch, current_txn_first_offset, ..Default::default() };
        if last.last_offset >= 0 {
            entry.add(epoch, last);
        }
        entry.last_timestamp = last.timestamp;
        entry
    }
}
