//! Validation and handling of producer requests.

use std::sync::Arc;

use super::coordinator::{Coordinator, Effects, Response, Slot};
use super::transaction::{Generation, NO_TIMEOUT, Producer, State, Topics, Transaction};
use super::{Adopt, Error};

/// Maximum size of a transactional id. The record format uses a 16-bit length.
const MAX_ID_BYTES: usize = 32_767;
/// Maximum time that a request waits for an earlier change to complete.
pub(super) const HOLD_MS: i64 = 500;

/// InitProducerId with a transactional id.
#[derive(Debug, Clone)]
pub struct Init {
    /// The transactional id.
    pub id: String,
    /// The transaction timeout in milliseconds, or `None` if an external coordinator ends the transactions
    /// (KIP-939).
    pub timeout_ms: Option<i32>,
    /// The current producer id and epoch, if the producer is recovering from an error (KIP-360).
    pub producer: Option<Producer>,
    /// An unused producer id, for a producer that needs one.
    pub new_id: i64,
}

/// AddPartitionsToTxn, or AddOffsetsToTxn.
#[derive(Debug, Clone)]
pub struct Add {
    /// The transactional id.
    pub id: String,
    /// The producer that will write.
    pub producer: Producer,
    /// The partitions to add.
    pub partitions: Topics,
    /// The producer's transaction protocol version.
    pub generation: Generation,
}

/// EndTxn.
#[derive(Debug, Clone)]
pub struct End {
    /// The transactional id.
    pub id: String,
    /// The producer that ends its transaction.
    pub producer: Producer,
    /// True to commit, false to abort.
    pub is_commit: bool,
    /// The producer's transaction protocol version.
    pub generation: Generation,
    /// An unused producer id, which the producer gets if this transaction exhausts its epochs.
    pub new_id: i64,
}

impl Slot {
    /// Returns whether a change is incomplete, because its record is not committed or markers are
    /// outstanding.
    pub(super) fn is_busy(&self) -> bool {
        self.is_changing || self.now.state.is_ending()
    }

    fn check(&self, producer: Producer) -> Result<(), Error> {
        if self.now.producer.id != producer.id {
            return Err(Error::InvalidProducerIdMapping);
        }
        if self.now.producer.epoch != producer.epoch { Err(Error::ProducerFenced) } else { Ok(()) }
    }
}

/// A request that may have to wait for an earlier change of its transactional id.
#[derive(Debug)]
pub(super) enum Request {
    Init(Init),
    Add(Add),
    Adopt(Adopt),
    /// A request that only waits: it gets its response once this transactional id has no pending state
    /// change.
    WaitUntilIdle(String),
}

impl Request {
    fn id(&self) -> &str {
        match self {
            Self::Init(request) => &request.id,
            Self::Add(request) => &request.id,
            Self::Adopt(request) => &request.id,
            Self::WaitUntilIdle(id) => id,
        }
    }
}

/// A request that waits for an earlier change of its transaction to complete.
#[derive(Debug)]
pub(super) struct Held<R> {
    pub(super) request: Request,
    pub(super) token: R,
    /// The deadline after which the request fails with a retriable error.
    pub(super) until_ms: i64,
}

/// The action that a request results in.
pub(super) enum Outcome {
    /// End the open transaction by writing this state. The request can be served only after that.
    Fence(Transaction),
    /// Respond without a change.
    Respond(Producer),
    /// Write this state, then respond.
    Change(Transaction, Response),
}

impl<R> Coordinator<R> {
    /// Handles InitProducerId. Aborts an open transaction first.
    pub fn init(&mut self, request: Init, token: R, now_ms: i64, effects: &mut Effects<R>) {
        self.serve(Request::Init(request), token, now_ms.saturating_add(HOLD_MS), now_ms, effects);
    }

    fn initialized(&mut self, request: &Init, now_ms: i64) -> Result<Outcome, Error> {
        if request.id.is_empty() || request.id.len() > MAX_ID_BYTES {
            return Err(Error::InvalidRequest);
        }
        let timeout_ms = request.timeout_ms.unwrap_or(NO_TIMEOUT);
        if request.timeout_ms.is_some() && !(1..=self.config.max_timeout_ms).contains(&timeout_ms) {
            return Err(Error::InvalidTransactionTimeout);
        }
        let wall_clock_ms = self.wall_clock_ms(now_ms);
        let Some(slot) = self.slots.get(request.id.as_str()) else {
            let transaction = Transaction::new(request.new_id, timeout_ms);
            let next = transaction.initialized(None, request.new_id, timeout_ms, wall_clock_ms)?;
            self.set(&request.id.as_str().into(), transaction, now_ms);
            let response = Ok(next.producer);
            return Ok(Outcome::Change(next, response));
        };
        if slot.is_busy() {
            return Err(Error::ConcurrentTransactions);
        }
        if slot.now.state == State::Ongoing {
            // Reject a request with an outdated producer id or epoch. It may be a delayed duplicate, which
            // must not abort a transaction that started after the original request completed.
            if request.producer.is_some_and(|producer| producer != slot.now.producer) {
                return Err(Error::ProducerFenced);
            }
            // The producer's commit was forwarded to a mirror's source cluster, and its outcome is unknown.
            // This code runs only if the source can no longer be asked. Commit the transaction, as the
            // producer requested.
            if slot.now.is_in_doubt {
                return Ok(Outcome::Fence(slot.now.ended(true, Generation::First, -1, wall_clock_ms)));
            }
            // A new producer must wait, because the previous producer may have committed the transaction
            // directly at a mirror's source.
            if slot.now.anchor.is_some() && request.producer.is_none() {
                return Err(Error::ConcurrentTransactions);
            }
            return Ok(Outcome::Fence(slot.now.fenced(wall_clock_ms)));
        }
        let next = slot.now.initialized(request.producer, request.new_id, timeout_ms, wall_clock_ms)?;
        let response = Ok(next.producer);
        Ok(Outcome::Change(next, response))
    }

    /// Handles AddPartitionsToTxn and AddOffsetsToTxn. The first added partitions start a transaction.
    pub fn add_partitions(&mut self, request: Add, token: R, now_ms: i64, effects: &mut Effects<R>) {
        self.serve(Request::Add(request), token, now_ms.saturating_add(HOLD_MS), now_ms, effects);
    }

    /// Handles a request, or holds it until an earlier change of its transaction completes. Holding is
    /// quicker than failing the request, because the client would back off before it retries.
    pub(super) fn serve(
        &mut self,
        request: Request,
        token: R,
        until_ms: i64,
        now_ms: i64,
        effects: &mut Effects<R>,
    ) {
        let outcome = match &request {
            Request::Init(request) => self.initialized(request, now_ms),
            Request::Add(request) => self.added(request, now_ms),
            Request::Adopt(request) => self.adopted(request, now_ms),
            Request::WaitUntilIdle(id) => self.check_idle(id),
        };
        let id: Arc<str> = request.id().into();
        match outcome {
            Err(Error::ConcurrentTransactions) if until_ms > now_ms => {
                self.hold(&id, Held { request, token, until_ms });
            }
            Ok(Outcome::Fence(next)) => {
                self.change(&id, Some(next), None, now_ms, effects);
                self.hold(&id, Held { request, token, until_ms });
            }
            outcome => self.apply_outcome(&id, outcome, token, now_ms, effects),
        }
    }

    fn added(&self, request: &Add, now_ms: i64) -> Result<Outcome, Error> {
        let Add { id, producer, partitions, generation } = request;
        let slot = self.slot(id)?;
        // Check for an incomplete state change before validating the producer id. The producer may already be
        // using a new id, which becomes valid here only once the markers of its previous transaction are
        // written.
        if slot.is_busy() {
            return Err(Error::ConcurrentTransactions);
        }
        slot.check(*producer)?;
        if slot.now.state == State::Ongoing && slot.now.has(partitions) {
            return Ok(Outcome::Respond(*producer));
        }
        let next = slot.now.with_partitions(partitions, *generation, self.wall_clock_ms(now_ms));
        Ok(Outcome::Change(next, Ok(*producer)))
    }

    /// Handles a verify-only AddPartitionsToTxn: checks whether the producer may write to the partition.
    ///
    /// # Errors
    /// Returns [`Error::TransactionAbortable`] if the partition is not in the transaction. Other errors apply
    /// to all partitions.
    pub fn verify(&self, id: &str, producer: Producer, topic: &str, partition: i32) -> Result<(), Error> {
        let slot = self.slot(id)?;
        slot.check(producer)?;
        if slot.now.state.is_ending() {
            return Err(Error::ConcurrentTransactions);
        }
        let is_in = slot.now.partitions.get(topic).is_some_and(|partitions| partitions.contains(&partition));
        if is_in { Ok(()) } else { Err(Error::TransactionAbortable) }
    }

    /// Handles EndTxn. Responds once the outcome is committed, and sends the markers afterward.
    pub fn end(&mut self, request: &End, token: R, now_ms: i64, effects: &mut Effects<R>) {
        let outcome = match request.generation {
            Generation::First => self.ended(request, now_ms),
            Generation::EpochPerTransaction => self.end_with_epoch_bump(request, now_ms),
        };
        self.apply_outcome(&request.id, outcome, token, now_ms, effects);
    }

    fn ended(&self, request: &End, now_ms: i64) -> Result<Outcome, Error> {
        let slot = self.slot(&request.id)?;
        slot.check(request.producer)?;
        if slot.is_busy() {
            return Err(Error::ConcurrentTransactions);
        }
        match (slot.now.state, request.is_commit) {
            (State::Ongoing, _) => self.decide(slot, request, now_ms),
            // The client is retrying because it missed the first response.
            (State::CompleteCommit, true) | (State::CompleteAbort, false) => {
                Ok(Outcome::Respond(slot.now.producer))
            }
            _ => Err(Error::InvalidTxnState),
        }
    }

    /// Handles EndTxn under `transaction.version` 2, in which each transaction has its own producer epoch.
    /// The epoch distinguishes a retried EndTxn from the EndTxn of the next transaction. Aborting an empty
    /// transaction is allowed, because a producer cannot know whether its writes arrived.
    fn end_with_epoch_bump(&self, request: &End, now_ms: i64) -> Result<Outcome, Error> {
        let slot = self.slot(&request.id)?;
        if slot.is_busy() {
            return Err(Error::ConcurrentTransactions);
        }
        let is_repeated = slot.now.has_ended_for(request.producer);
        if !is_repeated {
            slot.check(request.producer)?;
        }
        match (slot.now.state, request.is_commit) {
            (State::Ongoing | State::Empty, _) if is_repeated => Err(Error::ProducerFenced),
            (State::CompleteCommit, true) | (State::CompleteAbort, false) if is_repeated => {
                let next = slot.now.with_usable_epoch(request.new_id);
                Ok(next.map_or(Outcome::Respond(slot.now.producer), |next| {
                    let response = Ok(next.producer);
                    Outcome::Change(next, response)
                }))
            }
            // The transaction timed out before the commit arrived. Clients treat INVALID_TXN_STATE as fatal
            // (KAFKA-20785).
            (State::CompleteAbort, true) if is_repeated => Err(Error::ProducerFenced),
            _ if is_repeated => Err(Error::InvalidTxnState),
            (State::Ongoing, _) | (_, false) => self.decide(slot, request, now_ms),
            _ => Err(Error::InvalidTxnState),
        }
    }

    fn decide(&self, slot: &Slot, request: &End, now_ms: i64) -> Result<Outcome, Error> {
        // A mirror's source may have committed the transaction already.
        if request.is_commit && slot.safeguards.has_lost_records && !slot.now.waits_for_source() {
            return Err(Error::TransactionAbortable);
        }
        let now_ms = self.wall_clock_ms(now_ms);
        let next = slot.now.ended(request.is_commit, request.generation, request.new_id, now_ms);
        let producer = next.completed(now_ms).producer;
        Ok(Outcome::Change(next, Ok(producer)))
    }

    fn slot(&self, id: &str) -> Result<&Slot, Error> {
        if id.is_empty() {
            return Err(Error::InvalidRequest);
        }
        self.slots.get(id).ok_or(Error::InvalidProducerIdMapping)
    }

    pub(super) fn apply_outcome(
        &mut self,
        id: &str,
        outcome: Result<Outcome, Error>,
        token: R,
        now_ms: i64,
        effects: &mut Effects<R>,
    ) {
        match outcome {
            Ok(Outcome::Fence(next)) => {
                let response = Err(Error::ConcurrentTransactions);
                self.change(&id.into(), Some(next), Some((token, response)), now_ms, effects);
            }
            Ok(Outcome::Change(next, response)) => {
                self.change(&id.into(), Some(next), Some((token, response)), now_ms, effects);
            }
            Ok(Outcome::Respond(producer)) => effects.replies.push((token, Ok(producer))),
            Err(error) => effects.replies.push((token, Err(error))),
        }
    }
}

#[cfg(test)]
mod tests;
