//! What producers ask for, and which of them may have it.

use std::sync::Arc;

use super::coordinator::{Coordinator, Effects, Response, Slot};
use super::transaction::{Generation, NO_TIMEOUT, Producer, State, Topics, Transaction};
use super::{Adopt, Error};

/// The format of `__transaction_state` counts the bytes of an id in 16 bits.
const MAX_ID_BYTES: usize = 32_767;
/// How long a request is held back at most.
pub(super) const HOLD_MS: i64 = 500;

/// InitProducerId with a transactional id.
#[derive(Debug, Clone)]
pub struct Init {
    /// The transactional id.
    pub id: String,
    /// How long its transactions may last; none for those that end when a coordinator outside says so (KIP-939).
    pub timeout_ms: Option<i32>,
    /// What the producer is already, if it goes on after an error (KIP-360).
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
    /// Where.
    pub partitions: Topics,
    /// How the producer speaks.
    pub generation: Generation,
}

/// EndTxn.
#[derive(Debug, Clone)]
pub struct End {
    /// The transactional id.
    pub id: String,
    /// The producer that ends its transaction.
    pub producer: Producer,
    /// Committed, or aborted.
    pub is_commit: bool,
    /// How the producer speaks.
    pub generation: Generation,
    /// As [`Init::new_id`].
    pub new_id: i64,
}

impl Slot {
    /// Whether the last change is not through: partitions are still to be told, or the log has it not yet.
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

/// A request that may be held back.
#[derive(Debug)]
pub(super) enum Request {
    Init(Init),
    Add(Add),
    Adopt(Adopt),
    /// Only waits for the last change of this id.
    Rest(String),
}

impl Request {
    fn id(&self) -> &str {
        match self {
            Self::Init(request) => &request.id,
            Self::Add(request) => &request.id,
            Self::Adopt(request) => &request.id,
            Self::Rest(id) => id,
        }
    }
}

/// A request that came while the last change of its transaction was not through.
#[derive(Debug)]
pub(super) struct Held<R> {
    pub(super) request: Request,
    pub(super) token: R,
    /// Then its client is told to ask again.
    pub(super) until_ms: i64,
}

/// What comes of a request.
pub(super) enum Outcome {
    /// An open transaction is aborted first.
    Fence(Transaction),
    /// Nothing changes.
    Answer(Producer),
    /// This is written, then answered.
    Change(Transaction, Response),
}

impl<R> Coordinator<R> {
    /// InitProducerId. Where a transaction is open it is aborted first.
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
        let time_of_day = self.time_of_day(now_ms);
        let Some(slot) = self.slots.get(request.id.as_str()) else {
            let transaction = Transaction::new(request.new_id, timeout_ms);
            let next = transaction.initialized(None, request.new_id, timeout_ms, time_of_day)?;
            self.set(&request.id.as_str().into(), transaction, now_ms);
            let answer = Ok(next.producer);
            return Ok(Outcome::Change(next, answer));
        };
        if slot.is_busy() {
            return Err(Error::ConcurrentTransactions);
        }
        if slot.now.state == State::Ongoing {
            // One that comes late must not end a transaction that was begun after it was answered.
            if request.producer.is_some_and(|producer| producer != slot.now.producer) {
                return Err(Error::ProducerFenced);
            }
            // Reached only if the mirror's source can no longer be asked. The producer had asked for the commit.
            if slot.now.is_in_doubt {
                return Ok(Outcome::Fence(slot.now.ended(true, Generation::First, -1, time_of_day)));
            }
            return Ok(Outcome::Fence(slot.now.fenced(time_of_day)));
        }
        let next = slot.now.initialized(request.producer, request.new_id, timeout_ms, time_of_day)?;
        let answer = Ok(next.producer);
        Ok(Outcome::Change(next, answer))
    }

    /// AddPartitionsToTxn and AddOffsetsToTxn. The first partitions begin a transaction.
    pub fn add_partitions(&mut self, request: Add, token: R, now_ms: i64, effects: &mut Effects<R>) {
        self.serve(Request::Add(request), token, now_ms.saturating_add(HOLD_MS), now_ms, effects);
    }

    /// Answers a request, or holds it back while the last change of its transaction is not through: that takes a moment,
    /// and clients that are told to ask again pause for longer.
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
            Request::Rest(id) => self.rested(id),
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
            outcome => self.carry_out(&id, outcome, token, now_ms, effects),
        }
    }

    fn added(&self, request: &Add, now_ms: i64) -> Result<Outcome, Error> {
        let Add { id, producer, partitions, generation } = request;
        let slot = self.slot(id)?;
        // The producer may have another id already, which counts once partitions are told.
        if slot.is_busy() {
            return Err(Error::ConcurrentTransactions);
        }
        slot.check(*producer)?;
        if slot.now.state == State::Ongoing && slot.now.has(partitions) {
            return Ok(Outcome::Answer(*producer));
        }
        let next = slot.now.with_partitions(partitions, *generation, self.time_of_day(now_ms));
        Ok(Outcome::Change(next, Ok(*producer)))
    }

    /// AddPartitionsToTxn that only asks: whether a producer may write to these partitions.
    ///
    /// # Errors
    /// What holds for all of them; [`Error::TransactionAbortable`] where one is not in the transaction.
    pub fn verify(&self, id: &str, producer: Producer, topic: &str, partition: i32) -> Result<(), Error> {
        let slot = self.slot(id)?;
        slot.check(producer)?;
        if slot.now.state.is_ending() {
            return Err(Error::ConcurrentTransactions);
        }
        let is_in = slot.now.partitions.get(topic).is_some_and(|partitions| partitions.contains(&partition));
        if is_in { Ok(()) } else { Err(Error::TransactionAbortable) }
    }

    /// EndTxn. It is answered once the end is decided for good; partitions are told afterwards.
    pub fn end(&mut self, request: &End, token: R, now_ms: i64, effects: &mut Effects<R>) {
        let outcome = match request.generation {
            Generation::First => self.ended(request, now_ms),
            Generation::EpochPerTransaction => self.ended_with_its_epoch(request, now_ms),
        };
        self.carry_out(&request.id, outcome, token, now_ms, effects);
    }

    fn ended(&self, request: &End, now_ms: i64) -> Result<Outcome, Error> {
        let slot = self.slot(&request.id)?;
        slot.check(request.producer)?;
        if slot.is_busy() {
            return Err(Error::ConcurrentTransactions);
        }
        match (slot.now.state, request.is_commit) {
            (State::Ongoing, _) => Ok(self.decide(slot, request, now_ms)),
            // The client has not heard the first answer.
            (State::CompleteCommit, true) | (State::CompleteAbort, false) => {
                Ok(Outcome::Answer(slot.now.producer))
            }
            _ => Err(Error::InvalidTxnState),
        }
    }

    /// The epoch tells a request that is repeated from one that ends the next transaction. A producer may abort one in
    /// which it has written nothing: it cannot know.
    fn ended_with_its_epoch(&self, request: &End, now_ms: i64) -> Result<Outcome, Error> {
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
                let next = slot.now.with_epoch_to_give(request.new_id);
                Ok(next.map_or(Outcome::Answer(slot.now.producer), |next| {
                    let answer = Ok(next.producer);
                    Outcome::Change(next, answer)
                }))
            }
            _ if is_repeated => Err(Error::InvalidTxnState),
            (State::Ongoing, _) | (_, false) => Ok(self.decide(slot, request, now_ms)),
            _ => Err(Error::InvalidTxnState),
        }
    }

    fn decide(&self, slot: &Slot, request: &End, now_ms: i64) -> Outcome {
        let now_ms = self.time_of_day(now_ms);
        let next = slot.now.ended(request.is_commit, request.generation, request.new_id, now_ms);
        let producer = next.completed(now_ms).producer;
        Outcome::Change(next, Ok(producer))
    }

    fn slot(&self, id: &str) -> Result<&Slot, Error> {
        if id.is_empty() {
            return Err(Error::InvalidRequest);
        }
        self.slots.get(id).ok_or(Error::InvalidProducerIdMapping)
    }

    pub(super) fn carry_out(
        &mut self,
        id: &str,
        outcome: Result<Outcome, Error>,
        token: R,
        now_ms: i64,
        effects: &mut Effects<R>,
    ) {
        match outcome {
            Ok(Outcome::Fence(next)) => {
                let answer = Err(Error::ConcurrentTransactions);
                self.change(&id.into(), Some(next), Some((token, answer)), now_ms, effects);
            }
            Ok(Outcome::Change(next, answer)) => {
                self.change(&id.into(), Some(next), Some((token, answer)), now_ms, effects);
            }
            Ok(Outcome::Answer(producer)) => effects.replies.push((token, Ok(producer))),
            Err(error) => effects.replies.push((token, Err(error))),
        }
    }
}

#[cfg(test)]
mod tests;
