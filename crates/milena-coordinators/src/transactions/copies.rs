//! Local copies of transactional ids whose coordinator is in a mirror's source cluster.
//!
//! This coordinator repeats each decision of the source's coordinator, so it has the same producer, open
//! transaction and outcome. A producer can therefore continue in this cluster at any time.

use std::sync::Arc;

use super::{
    Error,
    coordinator::{Coordinator, Effects},
    requests::{End, HOLD_MS, Outcome, Request},
    transaction::{Anchor, NONE, Producer, State, Transaction},
};

/// The state of a transactional id in a mirror's source cluster, which this coordinator is to take over. The
/// id has no open transaction there.
#[derive(Debug, Clone)]
pub struct Adopt {
    /// The transactional id.
    pub id: String,
    /// The producer that may write. All others are fenced.
    pub producer: Producer,
    /// The previous epoch, which a retried request still uses.
    pub last_epoch: Option<i16>,
    /// The transaction timeout in milliseconds, if known.
    pub timeout_ms: Option<i32>,
    /// Whether the last transaction committed, or `None` if there was none.
    pub is_committed: Option<bool>,
    /// The producer that the transactional id had in this cluster when the source cluster was queried.
    ///
    /// - `Some(producer)`: the request fails if the local producer has changed or opened a transaction since.
    ///   The inner value is `None` if the id had no local producer.
    /// - `None`: no check. This is for requests from a producer that is connected to this cluster.
    pub replaces: Option<Option<Producer>>,
}

impl<R> Coordinator<R> {
    /// Assigns the producer id and epoch from a mirror's source to a transactional id. Aborts the previous
    /// producer's open transaction first, as the source does.
    pub fn adopt(&mut self, request: Adopt, token: R, now_ms: i64, effects: &mut Effects<R>) {
        self.serve(Request::Adopt(request), token, now_ms.saturating_add(HOLD_MS), now_ms, effects);
    }

    pub(super) fn adopted(&mut self, request: &Adopt, now_ms: i64) -> Result<Outcome, Error> {
        let wall_clock_ms = self.wall_clock_ms(now_ms);
        let known = self.describe(&request.id).map(|known| known.producer);
        if request.replaces.is_some_and(|replaces| replaces != known) {
            return Err(Error::ProducerFenced);
        }
        let slot = self.slots.get(request.id.as_str());
        let last = match slot {
            // Make the caller retry. The next arm would abort the open transaction, but the source cluster
            // may have committed it.
            Some(slot) if slot.is_busy() || slot.now.waits_for_source() => {
                return Err(Error::ConcurrentTransactions);
            }
            Some(slot) if slot.now.state == State::Ongoing => {
                return match request.replaces {
                    Some(_) => Err(Error::ProducerFenced),
                    None => Ok(Outcome::Fence(slot.now.fenced(wall_clock_ms))),
                };
            }
            Some(slot) => slot.now.clone(),
            None => {
                let new = Transaction::new(request.producer.id, self.config.max_timeout_ms);
                self.set(&request.id.as_str().into(), new.clone(), now_ms);
                new
            }
        };
        let next = Transaction {
            producer: request.producer,
            last_epoch: request.last_epoch.unwrap_or(NONE),
            state: match request.is_committed {
                None => State::Empty,
                Some(true) => State::CompleteCommit,
                Some(false) => State::CompleteAbort,
            },
            updated_ms: wall_clock_ms,
            marker_epoch: last.marker_epoch,
            ..Transaction::new(request.producer.id, request.timeout_ms.unwrap_or(last.timeout_ms))
        };
        Ok(Outcome::Change(next, Ok(request.producer)))
    }

    /// Responds once no state change of the transactional id is pending. The broker waits for this before it
    /// proxies a request to a mirror's source cluster, because it could not apply the source's result here
    /// while a change is pending.
    pub fn wait_until_idle(&mut self, id: &str, token: R, now_ms: i64, effects: &mut Effects<R>) {
        self.serve(
            Request::WaitUntilIdle(id.to_owned()),
            token,
            now_ms.saturating_add(HOLD_MS),
            now_ms,
            effects,
        );
    }

    pub(super) fn check_idle(&self, id: &str) -> Result<Outcome, Error> {
        let slot = self.slots.get(id).ok_or(Error::TransactionalIdNotFound)?;
        if slot.is_busy() {
            Err(Error::ConcurrentTransactions)
        } else {
            Ok(Outcome::Answer(slot.now.producer))
        }
    }

    /// Marks a transaction as in doubt before its commit is forwarded to a mirror's source cluster. If this
    /// broker fails before it learns the outcome, the next coordinator then repeats the commit request.
    /// Otherwise that coordinator would abort the transaction in the partitions that only this cluster has,
    /// although the source may have committed it.
    pub fn begin_commit(&mut self, request: &End, token: R, now_ms: i64, effects: &mut Effects<R>) {
        let open = self.slots.get(request.id.as_str()).filter(|slot| {
            !slot.is_changing && slot.now.state == State::Ongoing && slot.now.producer == request.producer
        });
        let outcome = open.ok_or(Error::ConcurrentTransactions).map(|slot| {
            let (generation, updated_ms) = (request.generation, self.wall_clock_ms(now_ms));
            let next = Transaction { is_in_doubt: true, generation, updated_ms, ..slot.now.clone() };
            Outcome::Change(next, Ok(request.producer))
        });
        self.apply_outcome(&request.id, outcome, token, now_ms, effects);
    }

    /// Stores an [`Anchor`], which identifies the producer's open transaction in a mirror's source cluster.
    /// The transaction then no longer times out here, because the source decides its outcome.
    pub fn set_anchor(
        &mut self,
        id: &str,
        producer: Producer,
        anchor: Anchor,
        token: R,
        now_ms: i64,
        effects: &mut Effects<R>,
    ) {
        let open = self.slots.get(id).filter(|slot| {
            !slot.is_changing && slot.now.state == State::Ongoing && slot.now.producer == producer
        });
        let outcome = open.ok_or(Error::ConcurrentTransactions).map(|slot| {
            Outcome::Change(Transaction { anchor: Some(Box::new(anchor)), ..slot.now.clone() }, Ok(producer))
        });
        if outcome.is_ok() {
            self.anchored.insert(id.into());
        }
        self.apply_outcome(id, outcome, token, now_ms, effects);
    }

    /// Returns the open transactions that have an [`Anchor`], which means that a mirror's source cluster
    /// decides their outcome.
    pub fn list_anchored(&self) -> impl Iterator<Item = (&Arc<str>, &Transaction)> {
        let all = self.anchored.iter().filter_map(|id| Some((id, self.describe(id)?)));
        all.filter(|(_, transaction)| transaction.anchor.is_some())
    }

    /// Lets open transactions time out again once no mirror's source cluster coordinates their transactional
    /// id, by removing their [`Anchor`]. Returns false if the caller must repeat the call, because a write is
    /// pending.
    ///
    /// If a transaction's commit was forwarded to the source and its outcome is unknown, the transaction is
    /// committed instead, as InitProducerId would do.
    pub fn release_anchors(
        &mut self,
        is_mirrored: impl Fn(&str) -> bool,
        now_ms: i64,
        effects: &mut Effects<R>,
    ) -> bool {
        let released: Vec<Arc<str>> = self.anchored.iter().filter(|id| !is_mirrored(id)).cloned().collect();
        for id in &released {
            let idle = self.slots.get(id).filter(|slot| !slot.is_changing);
            let Some(open) = idle.map(|slot| &slot.now) else { continue };
            let next = if open.is_in_doubt {
                open.ended(true, open.generation, -1, self.wall_clock_ms(now_ms))
            } else {
                Transaction { anchor: None, ..open.clone() }
            };
            self.change(id, Some(next), None, now_ms, effects);
        }
        released.is_empty()
    }

    /// Delays the timeout of an open transaction until at least `until_ms`, because the mirror's source
    /// cluster may be committing or aborting it. Returns false if no transaction is open or a state change is
    /// being written.
    pub fn postpone_timeout(&mut self, id: &str, until_ms: i64) -> bool {
        let Some(slot) = self.slots.get_mut(id) else { return false };
        if let Some(before_ms) = slot.times_out_ms.filter(|at_ms| *at_ms < until_ms) {
            slot.times_out_ms = Some(until_ms);
            self.timers.remove(&(before_ms, id.into()));
            self.timers.insert((until_ms, id.into()));
        }
        slot.now.state == State::Ongoing && !slot.is_changing
    }

    /// Aborts an open transaction as if it had timed out.
    pub fn abort(&mut self, id: &Arc<str>, now_ms: i64, effects: &mut Effects<R>) {
        let open = self.slots.get(id).filter(|slot| !slot.is_changing && slot.now.state == State::Ongoing);
        if let Some(next) = open.map(|slot| slot.now.fenced(self.wall_clock_ms(now_ms))) {
            self.change(id, Some(next), None, now_ms, effects);
        }
    }
}
