//! Decides how a commit that is *in doubt* ends: the source was asked to commit, and has not confirmed it.

use std::ops::ControlFlow;

use kafka_protocol::ResponseError;
use milena_coordinators::transactions::{Anchor, Producer, State, Transaction};

use crate::coordinators::{SourceOutcome, SourceTransaction, decide_commit};

/// The EndTxn errors that mean that the transaction is not open at the source.
const NOT_OPEN: [ResponseError; 5] = [
    ResponseError::InvalidTxnState,
    ResponseError::InvalidProducerEpoch,
    ResponseError::ProducerFenced,
    ResponseError::InvalidProducerIdMapping,
    ResponseError::TransactionAbortable,
];

/// Returns whether an EndTxn error code means that the transaction is not open at the source.
pub fn is_not_open(code: i16) -> bool {
    NOT_OPEN.into_iter().any(|error| error.code() == code)
}

/// How to continue after the source has rejected the first attempt of a commit.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum RejectedCommit {
    /// Abort the transaction here.
    Abort,
    /// Keep the commit in doubt, and find out its outcome.
    Resolve,
    /// Withdraw the commit, and apply the outcome that the anchor shows.
    FollowAnchor,
}

impl RejectedCommit {
    /// Decides from the transaction's anchor. If the transaction writes to both clusters (it has an anchor),
    /// the producer may have committed it directly at the source, so it is not simply aborted.
    pub fn of(anchor: Option<&Anchor>) -> RejectedCommit {
        match anchor {
            None => RejectedCommit::Abort,
            Some(anchor) if *anchor == Anchor::BLANK => RejectedCommit::Resolve,
            // The request may be meant for a later transaction that the producer began at the source,
            // so it must not count as a request to commit this transaction.
            Some(_) => RejectedCommit::FollowAnchor,
        }
    }
}

/// How to resolve a commit in doubt whose transaction has no anchor.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum UnanchoredCommit {
    /// Send the commit to the source again.
    Repeat,
    /// Commit here, because the source has committed.
    Commit,
    /// Withdraw the commit.
    Withdraw,
}

impl UnanchoredCommit {
    /// Decides from the source's description of the transactional id.
    pub fn of(producer: Producer, there: Option<SourceTransaction>) -> UnanchoredCommit {
        // Without an anchor, a transaction that is open at the source may be the next transaction of a
        // producer that has moved there. Repeat the request only if its epoch is outdated, so that it cannot
        // commit that transaction. Otherwise leave the retry to the producer.
        match there {
            Some(there) if there.producer != producer => UnanchoredCommit::Repeat,
            Some(there) if matches!(there.state, State::PrepareCommit | State::CompleteCommit) => {
                UnanchoredCommit::Commit
            }
            _ => UnanchoredCommit::Withdraw,
        }
    }
}

/// A commit in doubt that the source rejected when it was repeated. The methods are the steps that find its
/// outcome, in order. An outcome is true for a commit.
#[derive(Clone, Copy, Debug)]
pub struct OutcomeLookup<'a> {
    /// The local transaction.
    pub here: &'a Transaction,
    /// The error code with which the source rejected the commit.
    pub rejection: i16,
    /// Whether an earlier lookup left the outcome unknown.
    pub was_searched: bool,
}

/// The result of [`OutcomeLookup::on_anchor`].
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum LookupStep {
    /// The outcome is known.
    Decided(bool),
    /// Try again later.
    Wait,
    /// Run a [`LastMarkerSearch`] in the transaction's mirrored partitions.
    SearchLogs,
    /// Continue without reading the source's logs.
    SkipLogs,
}

impl OutcomeLookup<'_> {
    /// Examines the outcome that the transaction's anchor shows.
    pub fn on_anchor(self, outcome: SourceOutcome) -> LookupStep {
        match outcome {
            SourceOutcome::Committed => LookupStep::Decided(true),
            SourceOutcome::Aborted | SourceOutcome::Fenced => LookupStep::Decided(false),
            SourceOutcome::Open => LookupStep::Wait,
            // Do not search the source's logs again, and never for a transaction that has an `Anchor`. The
            // search finds the producer's last marker, which may belong to a later transaction.
            SourceOutcome::Unknown if self.was_searched || self.here.anchor.is_some() => LookupStep::SkipLogs,
            SourceOutcome::Unknown => LookupStep::SearchLogs,
        }
    }

    /// Returns the outcome that was `found` so far, or else the outcome that the rejection proves.
    pub fn on_logs(self, found: Option<bool>) -> Option<bool> {
        // INVALID_TXN_STATE means that the source still knows this transaction. It would have accepted
        // the retried commit of a committed transaction, so this one was aborted.
        let is_aborted =
            self.here.anchor.is_none() && self.rejection == ResponseError::InvalidTxnState.code();
        found.or(is_aborted.then_some(false))
    }

    /// Decides from the source's description and the user's `resolutions`; see [`decide_commit`].
    pub fn on_description(self, there: Option<SourceTransaction>, resolutions: &str) -> Option<bool> {
        // Once the outcome was unknown, a later state of the source describes a later transaction.
        let there = there.filter(|_| !self.was_searched);
        decide_commit(self.here, there.map(|there| (there.producer, there.state)), resolutions)
    }
}

/// Combines the outcome that was `found` in one partition with that of the `earlier` partitions. Breaks if the
/// result is final.
pub fn combine_outcomes(earlier: Option<bool>, found: Option<bool>) -> ControlFlow<bool, Option<bool>> {
    match found {
        Some(false) => ControlFlow::Break(false),
        // A commit marker is not conclusive, so check the other partitions too. If the
        // transaction has no records in this partition, the marker may belong to the producer's
        // previous transaction.
        Some(true) => ControlFlow::Continue(Some(true)),
        None => ControlFlow::Continue(earlier),
    }
}

/// A backward search of a log at the source for the last transaction that a producer wrote in its epoch.
#[derive(Debug)]
pub struct LastMarkerSearch {
    epoch: i16,
    next_marker: Option<bool>,
}

/// The result of a [`LastMarkerSearch`].
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum LastMarker {
    /// The log has no batch from the producer's epoch.
    Absent,
    /// The transaction has no marker yet.
    Pending,
    /// The transaction has a commit marker (true) or an abort marker (false).
    Found(bool),
}

impl LastMarkerSearch {
    /// Starts a search for this producer epoch at the end of the log.
    pub fn new(epoch: i16) -> LastMarkerSearch {
        LastMarkerSearch { epoch, next_marker: None }
    }

    /// Examines the previous batch of the producer id, and returns the result if the search has ended.
    /// `is_commit` is `None` unless the batch is a marker.
    pub fn on_batch(&mut self, epoch: i16, is_commit: Option<bool>) -> Option<LastMarker> {
        if epoch < self.epoch {
            return Some(LastMarker::Absent);
        }
        // Remember markers of later epochs too, because an abort that fences the producer is written with
        // the next epoch.
        self.next_marker = is_commit.or(self.next_marker);
        (epoch == self.epoch).then(|| self.next_marker.map_or(LastMarker::Pending, LastMarker::Found))
    }
}
