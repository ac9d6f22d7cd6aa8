//! Commits in both clusters, and resolves commits that are in doubt.

use std::ops::ControlFlow;

use milena_coordinators::transactions::{End, Error, Generation, Producer, Response, Transaction};

use super::{BUSY, Name, Result, Run, UNAVAILABLE, is_mirrored};
use crate::{
    coordinators::{SourceOutcome, commit_token},
    transactions::{
        anchors::is_overdue,
        commits::{
            LastMarker, LastMarkerSearch, LookupStep, OutcomeLookup, RejectedCommit, UnanchoredCommit,
            combine_outcomes, is_not_open,
        },
        requests::{end_like_source, next_producer},
    },
};

impl Run {
    /// Does the mirror's periodic work for a transaction that waits for the source.
    pub(crate) fn recover(&mut self, id: Name) {
        let Some(here) = self.target.describe(id) else { return };
        self.trace(("recover", id));
        if here.is_in_doubt {
            let _ = self.resolve_commit(id);
        } else if here.anchor.is_none() {
            self.unknown_outcomes.remove(id);
        } else if here.has_blank_anchor() || is_overdue(&here, 0, self.target.now_ms) {
            let _ = self.follow_anchor(id);
        }
    }

    pub(crate) fn commit(&mut self, id: Name, request: End) -> Response {
        self.target.ask(|here, now_ms, effects| here.begin_commit(&request, (), now_ms, effects))?;
        let error = match self.commit_at_source(id, &request) {
            Err(error) if is_not_open(error.code()) => error,
            next => return self.target.end(&end_like_source(request, next?)),
        };
        let anchor = self.target.describe(id).and_then(|here| here.anchor);
        match self.note(RejectedCommit::of(anchor.as_deref())) {
            RejectedCommit::Abort => {
                self.target.abort(id);
                return Err(error);
            }
            RejectedCommit::Resolve => self.resolve_commit(id)?,
            RejectedCommit::FollowAnchor => {
                self.target.withdraw_commit(id)?;
                self.follow_anchor(id)?;
            }
        }
        Err(BUSY)
    }

    pub(crate) fn resolve_commit(&mut self, id: Name) -> Result {
        let Some(here) = self.target.describe(id).filter(|here| here.is_in_doubt) else { return Ok(()) };
        self.prolong_outage(id);
        let end = self.commit_request(id, here.producer, here.generation);
        if here.anchor.is_none() {
            let there = self.describe_at_source(id)?;
            match self.note(UnanchoredCommit::of(here.producer, there)) {
                UnanchoredCommit::Repeat => {}
                UnanchoredCommit::Commit => return self.target.end(&end_like_source(end, None)).map(drop),
                UnanchoredCommit::Withdraw => return self.target.withdraw_commit(id),
            }
        }
        let next = match self.commit_at_source(id, &end) {
            Err(error) if is_not_open(error.code()) => {
                if !self.was_committed_at_source(id, &here, error.code())? {
                    self.target.abort(id);
                    return Ok(());
                }
                None
            }
            next => next?,
        };
        self.target.end(&end_like_source(end, next)).map(drop)
    }

    fn commit_at_source(&mut self, id: Name, end: &End) -> Result<Option<Producer>> {
        if let Some(here) = self.target.describe(id).filter(|here| here.usable_anchor().is_some())
            && self.anchored_outcome(id, &here)? != SourceOutcome::Open
        {
            return Err(Error::InvalidTxnState);
        }
        let next = self.call(|source| source.end(id, end.producer, true, end.generation))?;
        Ok(next_producer(end.producer, next))
    }

    pub(crate) fn abort_at_source(&mut self, id: Name, producer: Producer, generation: Generation) -> Result {
        match self.call(|source| source.end(id, producer, false, generation)) {
            Err(error) if !is_not_open(error.code()) => Err(error),
            _ => Ok(()),
        }
    }

    fn was_committed_at_source(&mut self, id: Name, here: &Transaction, rejection: i16) -> Result<bool> {
        let token = commit_token(here.producer);
        let lookup =
            OutcomeLookup { here, rejection, was_searched: self.unknown_outcomes.get(id) == Some(&token) };
        let anchored = self.anchored_outcome(id, here)?;
        let mut outcome = lookup.on_logs(match self.note(lookup.on_anchor(anchored)) {
            LookupStep::Decided(is_committed) => Some(is_committed),
            LookupStep::Wait => return Err(UNAVAILABLE),
            LookupStep::SkipLogs => None,
            LookupStep::SearchLogs => self.outcome_in_logs(here)?,
        });
        if outcome.is_none() {
            let there = self.describe_at_source(id)?.filter(|_| !self.may_mistake_abort(id, here));
            outcome = lookup.on_description(there, &self.plan.resolved_commits);
        }
        self.trace(("outcome of a commit in doubt", id, outcome));
        match outcome {
            Some(_) => _ = self.unknown_outcomes.remove(id),
            None => self.report_unknown(id, here, token),
        }
        outcome.ok_or(UNAVAILABLE)
    }

    fn outcome_in_logs(&mut self, here: &Transaction) -> Result<Option<bool>> {
        let mut outcome = None;
        for topic in here.partitions.keys().filter(|name| is_mirrored(name)) {
            let batches = self.call(|source| Ok(source.logs[&**topic].read(0)))?;
            let mut own = batches.iter().rev().filter(|batch| batch.producer.id == here.producer.id);
            let mut search = LastMarkerSearch::new(here.producer.epoch);
            let last = own.find_map(|batch| search.on_batch(batch.producer.epoch, batch.marker()));
            let found = match self.note(last.unwrap_or(LastMarker::Absent)) {
                LastMarker::Absent => None,
                LastMarker::Pending => return Err(UNAVAILABLE),
                LastMarker::Found(is_commit) => Some(is_commit),
            };
            match combine_outcomes(outcome, found) {
                ControlFlow::Break(is_committed) => return Ok(Some(is_committed)),
                ControlFlow::Continue(so_far) => outcome = so_far,
            }
        }
        Ok(outcome)
    }
}
