//! The state of one transactional id (its producer and latest transaction) and its transitions.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use super::Error;

/// The highest epoch that a producer receives. The epoch above it is reserved for fencing.
pub(crate) const LAST_EPOCH: i16 = i16::MAX - 1;
/// The timeout value that means no limit, also in `__transaction_state`.
pub(crate) const NO_TIMEOUT: i32 = i32::MAX;
/// The sentinel for no epoch or no producer id.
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

/// The state of a transaction. The discriminants are the values in `__transaction_state`.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
#[repr(i8)]
pub enum State {
    /// No transaction has started.
    Empty = 0,
    /// The transaction is open.
    Ongoing = 1,
    /// The commit is decided, and markers are being written.
    PrepareCommit = 2,
    /// The abort is decided, and markers are being written.
    PrepareAbort = 3,
    /// All commit markers are written.
    CompleteCommit = 4,
    /// All abort markers are written.
    CompleteAbort = 5,
}

impl State {
    /// All states.
    pub const ALL: [Self; 6] = [
        Self::Empty,
        Self::Ongoing,
        Self::PrepareCommit,
        Self::PrepareAbort,
        Self::CompleteCommit,
        Self::CompleteAbort,
    ];

    /// Returns Kafka's name for the state.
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

    /// Returns whether the outcome is decided and markers are outstanding.
    #[must_use]
    pub fn is_ending(self) -> bool {
        matches!(self, Self::PrepareCommit | Self::PrepareAbort)
    }
}

/// The version of the transaction protocol that a producer uses.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Default)]
pub enum Generation {
    /// The original protocol, in which a producer keeps its epoch across transactions until the next
    /// InitProducerId.
    #[default]
    First,
    /// Each transaction has an epoch of its own (KIP-890, `transaction.version` 2).
    EpochPerTransaction,
}

/// Identifies an open transaction at a mirror's source, so that its outcome can be looked up there. The
/// producer epoch is not enough, because consecutive transactions can share it.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Anchor {
    /// The start time that the source reports for the transaction, or -1. It is only compared for equality.
    pub started_ms: i64,
    /// Where to look for the outcome in the source cluster: topic, partition and offset. The producer's first
    /// commit or abort marker at or after this offset belongs to this transaction. `None` if the transaction
    /// has written only group offsets to the source.
    pub position: Option<(Arc<str>, i32, i64)>,
}

impl Anchor {
    /// The anchor of a transaction that cannot be looked up at the source, although its producer may have
    /// committed it there. Only its producer or a user can end such a transaction.
    pub const BLANK: Anchor = Anchor { started_ms: -1, position: None };
}

/// The persistent state of a transactional id.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Transaction {
    /// The producer that may write.
    pub producer: Producer,
    /// The previous producer epoch, which a retried InitProducerId request may still carry. -1 if that epoch
    /// is fenced.
    pub last_epoch: i16,
    /// The previous producer id, or -1.
    pub previous_id: i64,
    /// The producer id to use after this transaction ends, or -1.
    pub next_id: i64,
    /// The transaction timeout, in milliseconds.
    pub timeout_ms: i32,
    /// The state of the latest transaction.
    pub state: State,
    /// The partitions in the transaction.
    pub partitions: Topics,
    /// The transaction's start time in milliseconds, or -1 if none has started.
    pub started_ms: i64,
    /// The time of the last change, in milliseconds.
    pub updated_ms: i64,
    /// The producer's transaction protocol version.
    pub generation: Generation,
    /// The minimum coordinator epoch for the commit and abort markers of this transactional id. It is raised
    /// before a marker is resent, so that a delayed earlier attempt cannot end a later transaction. It is
    /// also raised for each transaction that keeps its producer epoch.
    pub marker_epoch: i32,
    /// Whether this ongoing transaction's commit was forwarded to a mirror's source cluster and the outcome
    /// is unknown. The transaction is not aborted until the outcome is known.
    pub is_in_doubt: bool,
    /// Identifies this transaction in a mirror's source cluster. Set before a transaction of a mirrored id
    /// writes to a topic that exists only in this cluster. Neither a timeout nor a new producer then aborts
    /// it here, because its producer may have committed it directly at the source.
    pub anchor: Option<Box<Anchor>>,
}

impl Transaction {
    /// Creates the state before the first InitProducerId.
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
            anchor: None,
        }
    }

    /// Returns whether only a mirror's source can decide the outcome of the open transaction.
    pub(super) fn waits_for_source(&self) -> bool {
        self.is_in_doubt || self.anchor.is_some()
    }

    /// Returns the anchor if it can be used to look up the transaction at a mirror's source.
    #[must_use]
    pub fn usable_anchor(&self) -> Option<&Anchor> {
        self.anchor.as_deref().filter(|anchor| **anchor != Anchor::BLANK)
    }

    /// Returns whether the transaction's anchor is [`Anchor::BLANK`].
    #[must_use]
    pub fn has_blank_anchor(&self) -> bool {
        self.anchor.is_some() && self.usable_anchor().is_none()
    }

    /// Returns whether the producer epoch cannot be bumped further.
    pub(super) fn is_exhausted(&self) -> bool {
        self.producer.epoch >= LAST_EPOCH
    }

    /// Returns the producer with a bumped epoch, or `new_id` if the epochs are exhausted.
    fn next_producer(&self, new_id: i64) -> Producer {
        match self.is_exhausted() {
            true => Producer { id: new_id, epoch: 0 },
            false => Producer { id: self.producer.id, epoch: self.producer.epoch.saturating_add(1) },
        }
    }

    /// Returns the state after InitProducerId. `expected` is set if the producer is recovering from an error.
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
            Some(expected) if !self.accepts_producer_id(expected) => return Err(Error::ProducerFenced),
            Some(expected) if present.epoch == NONE || expected.epoch == present.epoch => {
                (self.next_producer(new_id), present.epoch)
            }
            // The producer sent its previous epoch, either because it is retrying or because a transaction
            // timeout bumped the epoch. No other producer has taken over the transactional id, because that
            // would have cleared `last_epoch`.
            Some(expected) if expected.epoch == self.last_epoch => {
                (self.with_usable_epoch(new_id).map_or(present, |next| next.producer), self.last_epoch)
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

    /// Returns the state with the producer id `new_id` if a transaction timeout bumped the producer epoch to
    /// `i16::MAX`, which producers may not use. Returns `None` if the producer can keep its id.
    pub(super) fn with_usable_epoch(&self, new_id: i64) -> Option<Self> {
        let is_fenced_for_good = self.producer.epoch > LAST_EPOCH;
        is_fenced_for_good.then(|| Self {
            producer: self.next_producer(new_id),
            previous_id: self.producer.id,
            ..self.clone()
        })
    }

    /// Returns whether `expected` has the current producer id, or the previous id that was replaced when its
    /// epochs ran out. Any id passes before the first InitProducerId. The caller checks the epoch.
    pub(super) fn accepts_producer_id(&self, expected: Producer) -> bool {
        self.producer.epoch == NONE
            || expected.id == self.producer.id
            || (expected.id == self.previous_id && expected.epoch >= LAST_EPOCH)
    }

    /// Returns the state after the partitions in `added` are added to the transaction. Starts a new
    /// transaction if none is ongoing.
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

    /// Returns whether all of these partitions are in the transaction.
    pub(super) fn has(&self, requested: &Topics) -> bool {
        requested.iter().all(|(topic, partitions)| {
            self.partitions.get(topic).is_some_and(|known| partitions.is_subset(known))
        })
    }

    /// Returns the state after the decision to commit or abort. If the producer id has no epochs left, the
    /// producer switches to `new_id` after this transaction.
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
        next.anchor = None;
        let state = if is_commit { State::PrepareCommit } else { State::PrepareAbort };
        Self { state, previous_id: self.producer.id, updated_ms: now_ms, generation, ..next }
    }

    /// Returns the state after the coordinator aborts the transaction because it timed out or a new producer
    /// started. The abort bumps the producer epoch. The old producer may continue in the new epoch unless
    /// another producer is initialized first.
    pub(super) fn fenced(&self, now_ms: i64) -> Self {
        self.ended(false, Generation::EpochPerTransaction, -1, now_ms)
    }

    /// Returns the state after all markers are written.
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

    /// Returns whether an EndTxn with this producer id and epoch has already been applied.
    pub(super) fn has_ended_for(&self, requested: Producer) -> bool {
        let next =
            requested.id == self.producer.id && requested.epoch.checked_add(1) == Some(self.producer.epoch);
        let overflown =
            requested.id == self.previous_id && requested.epoch == LAST_EPOCH && self.producer.epoch == 0;
        next || overflown
    }
}
