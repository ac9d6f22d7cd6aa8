//! One transactional id: its producer, its newest transaction, and what may become of both.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use super::Error;

/// The last epoch that a producer is given. The one above is kept to fence it with, and nobody is told of it.
pub const LAST_EPOCH: i16 = i16::MAX - 1;
/// Stands for no time limit, in `__transaction_state`, too.
pub(crate) const NO_TIMEOUT: i32 = i32::MAX;
/// No epoch, or no producer id.
pub(crate) const NONE: i16 = -1;

/// Partitions by topic.
pub type Topics = BTreeMap<Arc<str>, BTreeSet<i32>>;

/// A producer id and the epoch in which it may write.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub struct Producer {
    /// Producer id.
    pub id: i64,
    /// Producer epoch.
    pub epoch: i16,
}

/// Where a transaction stands. The discriminants are those of `__transaction_state`.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
#[repr(i8)]
pub enum State {
    /// There is none yet.
    Empty = 0,
    /// Partitions are written to.
    Ongoing = 1,
    /// It is committed; partitions are being told.
    PrepareCommit = 2,
    /// It is aborted; partitions are being told.
    PrepareAbort = 3,
    /// It is committed, and all partitions know.
    CompleteCommit = 4,
    /// It is aborted, and all partitions know.
    CompleteAbort = 5,
}

impl State {
    /// All of them.
    pub const ALL: [Self; 6] = [
        Self::Empty,
        Self::Ongoing,
        Self::PrepareCommit,
        Self::PrepareAbort,
        Self::CompleteCommit,
        Self::CompleteAbort,
    ];

    /// Kafka's name.
    #[must_use]
    pub fn name(self) -> &'static str {
        match self {
            Self::Empty => "Empty",
            Self::Ongoing => "Ongoing",
            Self::PrepareCommit => "PrepareCommit",
            Self::PrepareAbort => "PrepareAbort",
            Self::CompleteCommit => "CompleteCommit",
            Self::CompleteAbort => "CompleteAbort",
        }
    }

    /// Whether it is decided, and partitions are still to be told.
    #[must_use]
    pub fn is_ending(self) -> bool {
        matches!(self, Self::PrepareCommit | Self::PrepareAbort)
    }
}

/// Which generation of the protocol a producer speaks.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Default)]
pub enum Generation {
    /// An epoch lasts until the next InitProducerId.
    #[default]
    First,
    /// Each transaction has an epoch of its own (KIP-890, `transaction.version` 2).
    EpochPerTransaction,
}

/// What the log says of a transactional id.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Transaction {
    /// The producer that may write.
    pub producer: Producer,
    /// Its epoch before, which a request that is repeated still has; -1 where that fences.
    pub last_epoch: i16,
    /// The producer id before, -1 for none.
    pub previous_id: i64,
    /// The producer id that takes over once this transaction has ended, -1 for none.
    pub next_id: i64,
    /// How long a transaction may last.
    pub timeout_ms: i32,
    /// Where the newest transaction stands.
    pub state: State,
    /// Partitions in it.
    pub partitions: Topics,
    /// When it began, -1 for never.
    pub started_ms: i64,
    /// When anything changed last.
    pub updated_ms: i64,
    /// How its producer speaks.
    pub generation: Generation,
    /// The least coordinator epoch of its markers: one that is late must not end a later transaction.
    pub marker_epoch: i32,
    /// Whether a mirror's source may have committed this ongoing transaction. It is not aborted until the outcome is known.
    pub is_in_doubt: bool,
}

impl Transaction {
    /// Before its first InitProducerId.
    pub(super) fn new(id: i64, timeout_ms: i32) -> Self {
        Self {
            producer: Producer { id, epoch: NONE },
            last_epoch: NONE,
            previous_id: -1,
            next_id: -1,
            timeout_ms,
            state: State::Empty,
            partitions: Topics::new(),
            started_ms: -1,
            updated_ms: -1,
            generation: Generation::First,
            marker_epoch: -1,
            is_in_doubt: false,
        }
    }

    /// Whether its producer can be given no further epoch.
    pub(super) fn is_exhausted(&self) -> bool {
        self.producer.epoch >= LAST_EPOCH
    }

    /// The next one that may write. `new_id` is taken where the epochs of the present id are used up.
    fn next_producer(&self, new_id: i64) -> Producer {
        match self.is_exhausted() {
            true => Producer { id: new_id, epoch: 0 },
            false => Producer { id: self.producer.id, epoch: self.producer.epoch.saturating_add(1) },
        }
    }

    /// For a producer that begins, or that goes on as `expected` after an error.
    pub(super) fn initialized(
        &self,
        expected: Option<Producer>,
        new_id: i64,
        timeout_ms: i32,
        now_ms: i64,
    ) -> Result<Self, Error> {
        let present = self.producer;
        let (producer, last_epoch) = match expected {
            None => (self.next_producer(new_id), NONE),
            Some(expected) if !self.knows(expected) => return Err(Error::ProducerFenced),
            Some(expected) if present.epoch == NONE || expected.epoch == present.epoch => {
                (self.next_producer(new_id), present.epoch)
            }
            // The same request once more, or its transaction has timed out: no other producer has begun since, or the last
            // epoch would be gone.
            Some(expected) if expected.epoch == self.last_epoch => {
                (self.with_epoch_to_give(new_id).map_or(present, |next| next.producer), self.last_epoch)
            }
            Some(_) => return Err(Error::ProducerFenced),
        };
        Ok(Self {
            producer,
            last_epoch,
            previous_id: present.id,
            timeout_ms,
            state: State::Empty,
            partitions: Topics::new(),
            started_ms: -1,
            updated_ms: now_ms,
            ..self.clone()
        })
    }

    /// With another producer id, where a transaction in the last epoch has timed out; none where the producer can go on.
    pub(super) fn with_epoch_to_give(&self, new_id: i64) -> Option<Self> {
        let is_fenced_for_good = self.producer.epoch > LAST_EPOCH;
        is_fenced_for_good.then(|| Self {
            producer: self.next_producer(new_id),
            previous_id: self.producer.id,
            ..self.clone()
        })
    }

    /// Whether a producer that says so may go on: its epoch is looked at later.
    pub(super) fn knows(&self, expected: Producer) -> bool {
        self.producer.epoch == NONE
            || expected.id == self.producer.id
            || (expected.id == self.previous_id && expected.epoch >= LAST_EPOCH)
    }

    /// With more partitions; the first ones begin a transaction.
    pub(super) fn with_partitions(&self, added: &Topics, generation: Generation, now_ms: i64) -> Self {
        let mut next = self.clone();
        if self.state != State::Ongoing {
            next.started_ms = now_ms;
            next.partitions.clear();
        }
        for (topic, partitions) in added {
            next.partitions.entry(topic.clone()).or_default().extend(partitions);
        }
        Self { state: State::Ongoing, previous_id: self.producer.id, updated_ms: now_ms, generation, ..next }
    }

    /// Whether all of these are in the transaction.
    pub(super) fn has(&self, asked: &Topics) -> bool {
        asked.iter().all(|(topic, partitions)| {
            self.partitions.get(topic).is_some_and(|known| partitions.is_subset(known))
        })
    }

    /// Decided. `new_id` takes over where this transaction uses up the last epoch.
    pub(super) fn ended(&self, is_commit: bool, generation: Generation, new_id: i64, now_ms: i64) -> Self {
        let mut next = self.clone();
        if generation == Generation::EpochPerTransaction {
            next.next_id = if self.is_exhausted() { new_id } else { -1 };
            next.producer.epoch = self.producer.epoch.saturating_add(1);
            next.last_epoch = self.producer.epoch;
        }
        if self.state != State::Ongoing {
            next.started_ms = now_ms;
        }
        next.is_in_doubt = false;
        let state = if is_commit { State::PrepareCommit } else { State::PrepareAbort };
        Self { state, previous_id: self.producer.id, updated_ms: now_ms, generation, ..next }
    }

    /// Aborted by a timeout or by the next producer: the present one may not write any more in its epoch. It may go on in the
    /// next one if no other has begun by then.
    pub(super) fn fenced(&self, now_ms: i64) -> Self {
        self.ended(false, Generation::EpochPerTransaction, -1, now_ms)
    }

    /// All partitions know how it has ended.
    pub(super) fn completed(&self, now_ms: i64) -> Self {
        let state =
            if self.state == State::PrepareCommit { State::CompleteCommit } else { State::CompleteAbort };
        let producer = match self.next_id {
            -1 => self.producer,
            id => Producer { id, epoch: 0 },
        };
        Self {
            producer,
            previous_id: self.producer.id,
            next_id: -1,
            state,
            partitions: Topics::new(),
            updated_ms: now_ms,
            ..self.clone()
        }
    }

    /// Whether a request to end a transaction, sent in the epoch that this one had, has been acted on already.
    pub(super) fn has_ended_for(&self, asked: Producer) -> bool {
        let next = asked.id == self.producer.id && asked.epoch.checked_add(1) == Some(self.producer.epoch);
        let overflown = asked.id == self.previous_id && asked.epoch == LAST_EPOCH && self.producer.epoch == 0;
        next || overflown
    }
}
