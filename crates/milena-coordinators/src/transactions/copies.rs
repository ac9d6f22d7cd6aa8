//! Local copies of transactional ids whose coordinator is in a mirror's source cluster.
//!
//! This coordinator repeats each decision of the source's coordinator, so it has the same producer, open
//! transaction and outcome. A producer can therefore continue in this cluster at any time.

use std::sync::Arc;

use super::{
    Error,
    coordinator::{Coordinator, Effects},
    requests::{End, HOLD_MS, Outcome, Request},
    transaction::{Anchor, NONE, Producer, State, Topics, Transaction},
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

/// How a transactional id relates to this cluster's mirrors.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Mirroring {
    /// A source coordinates the id, and either that is new or this coordinator has just been loaded.
    Started,
    /// A source still coordinates the id.
    Running,
    /// A cutover has just completed, and has confirmed that the source had not ended the id's transaction.
    CutOver,
    /// The mirror is cut over, but the source may have ended the id's transaction before that.
    CutOverUnconfirmed,
    /// No mirror selects the id.
    Absent,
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
            Ok(Outcome::Respond(slot.now.producer))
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
        if outcome.is_ok() {
            self.waiting.insert(request.id.as_str().into());
        }
        self.apply_outcome(&request.id, outcome, token, now_ms, effects);
    }

    /// Reverts [`Self::begin_commit`], so that the transaction is an ordinary open transaction again. That is
    /// allowed because the commit was never acknowledged.
    pub fn withdraw_commit(&mut self, id: &str, token: R, now_ms: i64, effects: &mut Effects<R>) {
        let open = self.slots.get(id).filter(|slot| !slot.is_changing && slot.now.is_in_doubt);
        let outcome = open.ok_or(Error::ConcurrentTransactions).map(|slot| {
            Outcome::Change(Transaction { is_in_doubt: false, ..slot.now.clone() }, Ok(slot.now.producer))
        });
        self.apply_outcome(id, outcome, token, now_ms, effects);
    }

    /// Stores or removes the [`Anchor`] that identifies the producer's open transaction in a mirror's source
    /// cluster. With an anchor, the transaction does not time out here, because the source decides its
    /// outcome.
    pub fn set_anchor(
        &mut self,
        id: &str,
        producer: Producer,
        anchor: Option<Anchor>,
        token: R,
        now_ms: i64,
        effects: &mut Effects<R>,
    ) {
        let open = self.slots.get(id).filter(|slot| {
            !slot.is_changing && slot.now.state == State::Ongoing && slot.now.producer == producer
        });
        let outcome = open.ok_or(Error::ConcurrentTransactions).map(|slot| {
            Outcome::Change(Transaction { anchor: anchor.map(Box::new), ..slot.now.clone() }, Ok(producer))
        });
        if outcome.is_ok() {
            self.waiting.insert(id.into());
        }
        self.apply_outcome(id, outcome, token, now_ms, effects);
    }

    /// Returns the open transactions whose outcome a mirror's source cluster decides, because they have an
    /// [`Anchor`] or their commit is in doubt.
    pub fn list_waiting(&self) -> impl Iterator<Item = (&Arc<str>, &Transaction)> {
        let all = self.waiting.iter().filter_map(|id| Some((id, self.describe(id)?)));
        all.filter(|(_, transaction)| transaction.waits_for_source())
    }

    /// Updates the open transactions after a change of the cluster's mirrors. Returns false if the caller
    /// must repeat the call, because a write is pending.
    ///
    /// `has_local` returns whether the partitions include one that exists only in this cluster, and
    /// `has_mirrored` whether they include one that still takes its markers from a source.
    pub fn update_anchors(
        &mut self,
        mirroring: impl Fn(&str) -> Mirroring,
        has_local: impl Fn(&Topics) -> bool,
        has_mirrored: impl Fn(&Topics) -> bool,
        now_ms: i64,
        effects: &mut Effects<R>,
    ) -> bool {
        let (mut changes, mut is_done) = (Vec::new(), true);
        for id in self.waiting.iter().chain(self.timers.iter().map(|(_, id)| id)) {
            let Some(slot) = self.slots.get(id) else { continue };
            let (open, mirroring) = (&slot.now, mirroring(id));
            let with_anchor =
                |anchor: Option<Anchor>| Transaction { anchor: anchor.map(Box::new), ..open.clone() };
            let next = match mirroring {
                // The transaction began without an anchor, so its producer may have ended it at the source.
                Mirroring::Started if !open.waits_for_source() && has_local(&open.partitions) => {
                    with_anchor(Some(Anchor::BLANK))
                }
                Mirroring::Started | Mirroring::Running => continue,
                // The pending write may store an anchor or mark a commit as in doubt.
                _ if slot.is_changing && self.waiting.contains(id) => {
                    is_done = false;
                    continue;
                }
                // Wait until a restored mirror looks up the outcome. Even a commit in doubt must wait, because
                // the producer may have meant a later transaction that it began at the source.
                Mirroring::Absent if open.usable_anchor().is_some() => continue,
                // The producer asked for this commit, and every partition takes its marker from this cluster.
                _ if open.is_in_doubt && !has_mirrored(&open.partitions) => {
                    open.ended(true, open.generation, -1, self.wall_clock_ms(now_ms))
                }
                _ if open.is_in_doubt || open.usable_anchor().is_none() => continue,
                Mirroring::CutOver => with_anchor(None),
                // The cutover has not confirmed that the transaction was still open at the source.
                _ => with_anchor(Some(Anchor::BLANK)),
            };
            is_done = false;
            if !slot.is_changing {
                changes.push((id.clone(), next));
            }
        }
        for (id, next) in changes {
            self.change(&id, Some(next), None, now_ms, effects);
        }
        is_done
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
