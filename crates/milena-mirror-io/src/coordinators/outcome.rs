//! Finds out whether a mirror's source cluster committed or aborted a transaction, after the source's
//! transaction coordinator has moved on to a later producer epoch.

use std::ops::ControlFlow;

use kafka_protocol::messages::{
    DescribeTransactionsRequest, describe_transactions_response::TransactionState,
};
use milena_admin::{Error, Resource, Topics};
use milena_coordinators::transactions::{self, Producer, State, Transaction};
use milena_mirror::{
    coordinators::{SourceTransaction, commit_token},
    topics::Listing,
    transactions::commits::{LastMarker, LastMarkerSearch, LookupStep, OutcomeLookup, combine_outcomes},
    write_back::is_commit_marker,
};
use milena_records::Batches;
use tracing::debug;

use super::{CoordinatorKind, NotProxied, UNAVAILABLE, link::CoordinatorLink, text};
use crate::topics::logs::Log;

/// Number of offsets per read when searching the source's log for a transaction marker.
pub(crate) const SEARCH_OFFSETS: i64 = 4096;

impl CoordinatorLink {
    /// Returns whether the source cluster committed a transaction that is no longer open there. `rejection`
    /// is the error with which the source rejected the retried commit. While the outcome is unknown, this
    /// fails with a retriable error, so that the transaction is neither committed nor aborted here.
    pub(crate) async fn was_committed_at_source(
        &self,
        id: &str,
        here: &Transaction,
        rejection: i16,
    ) -> Result<bool, NotProxied> {
        let token = commit_token(here.producer);
        let was_searched = self.unknown_outcomes.lock().get(id) == Some(&token);
        let lookup = OutcomeLookup { here, rejection, was_searched };
        let in_logs = match lookup.on_anchor(self.anchored_outcome(id, here).await?) {
            LookupStep::Decided(is_committed) => Ok(Some(is_committed)),
            LookupStep::Wait => return Err(UNAVAILABLE),
            LookupStep::SkipLogs => Ok(None),
            LookupStep::SearchLogs => self.outcome_in_logs(here).await,
        };
        let outcome = match in_logs.map(|found| lookup.on_logs(found)) {
            Ok(Some(is_committed)) => Some(is_committed),
            Ok(None) => {
                let there = self.transaction_at_source(id).await?;
                lookup.on_description(there, &self.mirror.plan().resolved_commits)
            }
            Err(error) => {
                debug!(id, %error, "cannot read the outcome of a transaction from the source yet");
                return Err(UNAVAILABLE);
            }
        };
        if outcome.is_some() {
            self.unknown_outcomes.lock().remove(id);
        } else {
            self.unknown_outcomes.lock().insert(id.into(), token);
        }
        outcome.ok_or(UNAVAILABLE)
    }

    /// Reads the outcome from the source's logs. Returns `None` if the producer wrote nothing to the
    /// transaction's mirrored partitions.
    async fn outcome_in_logs(&self, here: &Transaction) -> Result<Option<bool>, Error> {
        let (image, source, mut outcome) = (self.image(), self.mirror.source().await?, None);
        for (name, indexes) in &here.partitions {
            let Some(topic) = self.topic(&image, name) else { continue };
            let listing = Listing::of(&source.metadata(&Topics::Named(&[&**name])).await?);
            let listed =
                listing.origin_of(topic).ok_or_else(|| Error::Missing(Resource::Topic(name.to_string())))?;
            for index in indexes {
                let found =
                    last_outcome(Log::at_source(&source, name, listed, *index)?, here.producer).await?;
                match combine_outcomes(outcome, found) {
                    ControlFlow::Break(is_committed) => return Ok(Some(is_committed)),
                    ControlFlow::Continue(so_far) => outcome = so_far,
                }
            }
        }
        Ok(outcome)
    }

    /// Returns the current producer and state of a transactional id at the source. Returns `None` if the id
    /// has expired there, or if the source cannot describe it (before Kafka 3.0).
    pub(crate) async fn transaction_at_source(
        &self,
        id: &str,
    ) -> Result<Option<SourceTransaction>, NotProxied> {
        let mut call = self.call(CoordinatorKind::Transaction, id).await?;
        if call.version::<DescribeTransactionsRequest>(i16::MAX) < 0 {
            return Ok(None);
        }
        let request = DescribeTransactionsRequest::default().with_transactional_ids(vec![text(id).into()]);
        let there = call.ask(&request, i16::MAX).await?.transaction_states.pop().ok_or(UNAVAILABLE)?;
        if there.error_code == transactions::Error::TransactionalIdNotFound.code() {
            return Ok(None);
        }
        call.check(there.error_code)?;
        Ok(source_transaction(&there))
    }
}

/// Converts an entry of a DescribeTransactions response. Returns `None` if its state is unknown.
pub(crate) fn source_transaction(there: &TransactionState) -> Option<SourceTransaction> {
    let producer = Producer { id: there.producer_id.0, epoch: there.producer_epoch };
    let state = State::ALL.into_iter().find(|state| *there.transaction_state == *state.name())?;
    Some(SourceTransaction { producer, state, started_ms: there.transaction_start_time_ms })
}

/// Returns whether the last transaction that `producer` wrote to the log in its epoch was committed. Returns
/// `None` if the log has no batch from that epoch. Fails if the transaction has no commit or abort marker
/// yet.
async fn last_outcome(log: Log<'_>, producer: Producer) -> Result<Option<bool>, Error> {
    let (start, mut end) = (log.start().await?, log.end().await?);
    let mut search = LastMarkerSearch::new(producer.epoch);
    while end > start {
        let (from, mut batches) = (end.saturating_sub(SEARCH_OFFSETS).max(start), Vec::new());
        let mut note = |bytes: &[u8]| {
            let own = Batches::new(bytes).flatten().filter(|batch| batch.header.producer_id == producer.id);
            batches.extend(own.map(|batch| (batch.header.producer_epoch, is_commit_marker(&batch))));
        };
        log.read(from..end, &mut note).await?;
        match batches.into_iter().rev().find_map(|(epoch, marker)| search.on_batch(epoch, marker)) {
            Some(LastMarker::Absent) => return Ok(None),
            Some(LastMarker::Pending) => {
                return Err(Error::Missing(Resource::Other(format!("marker of producer {}", producer.id))));
            }
            Some(LastMarker::Found(is_commit)) => return Ok(Some(is_commit)),
            None => end = from,
        }
    }
    Ok(None)
}
