//! Gives a transaction that spans both clusters the same outcome here as at the mirror's source cluster, even
//! if its producer reconnects to the source and ends the transaction there.
//!
//! Such a transaction writes to local topics and also to the source. Before it can do both, the local
//! coordinator stores an [`Anchor`], which identifies the transaction at the source. From then on, the
//! transaction is *anchored*: the local coordinator aborts it only if the source has aborted it.

use std::sync::Arc;

use futures::future::{BoxFuture, join_all};
use kafka_protocol::messages::{EndTxnRequest, add_partitions_to_txn_request::AddPartitionsToTxnTopic};
use milena_admin::Topics;
use milena_coordinators::transactions::{Add, Anchor, End, Error, Generation, Producer, State, Transaction};
use milena_crds::names;
use milena_mirror::{
    coordinators::{MarkerSearch, SourceOutcome, anchor_token, requested_outcome},
    topics::Listing,
    write_back::is_commit_marker,
};
use milena_records::Batches;
use milena_replicas::clock::now_ms;
use tracing::debug;

use super::{
    CoordinatorKind, NotProxied, UNAVAILABLE,
    commits::{END_WITH_NEW_EPOCH, EndingLock, commit_request},
    link::CoordinatorLink,
    outcome::SEARCH_OFFSETS,
    text,
    transactions::add_partitions,
};
use crate::topics::logs::Log;

fn unreadable(id: &str, error: &milena_admin::Error) -> NotProxied {
    debug!(id, %error, "cannot read a transaction's partition at the source");
    UNAVAILABLE
}

impl CoordinatorLink {
    /// Stores an anchor if the producer's open transaction, together with the partitions in `asked`, spans both
    /// clusters. Call this before the producer gets its response.
    pub fn anchor<'a>(&'a self, asked: &'a Add) -> BoxFuture<'a, Result<(), NotProxied>> {
        Box::pin(async move {
            let (id, producer, image) = (asked.id.as_str(), asked.producer, self.image());
            let Some(here) = self.look_up(id).await? else { return Ok(()) };
            let is_local = |name: &str| !names::is_internal(name) && self.topic(&image, name).is_none();
            let has_local = here.partitions.keys().chain(asked.partitions.keys()).any(|name| is_local(name));
            if !has_local || here.is_in_doubt || !self.is_open_at_source(&here, producer) {
                return Ok(());
            }
            let mirrored = here.partitions.iter().find_map(|(name, indexes)| {
                self.topic(&image, name)?;
                Some((name.clone(), *indexes.first()?))
            });
            if here.anchor.as_ref().is_some_and(|known| known.position.is_some() || mirrored.is_none()) {
                return Ok(());
            }
            let there = self.transaction_at_source(id).await?;
            let open = there.filter(|there| there.producer == producer && there.state == State::Ongoing);
            let started_ms = open.map_or(-1, |there| there.started_ms);
            // If the stored anchor has a different start time, it refers to an earlier transaction at the
            // source. Keep it, because the local transaction must get the outcome of that earlier
            // transaction.
            if here.anchor.as_ref().is_some_and(|known| known.started_ms != started_ms) {
                return Ok(());
            }
            let position = match mirrored {
                Some((name, index)) => {
                    let offset =
                        self.end_at_source(&name, index).await.map_err(|error| unreadable(id, &error))?;
                    // Add the partition to the transaction at the source again. If that succeeds, the
                    // transaction is still open, so its commit or abort marker will be at or after `offset`.
                    let topic = AddPartitionsToTxnTopic::default().with_name(text(&name).into());
                    let mut call = self.call(CoordinatorKind::Transaction, id).await?;
                    add_partitions(&mut call, i16::MAX, asked, vec![topic.with_partitions(vec![index])])
                        .await?;
                    Some((name, index, offset))
                }
                None if started_ms < 0 => return Ok(()),
                None => None,
            };
            let anchor = Anchor { started_ms, position };
            let stored = self.relay.coordinators.transactions.ask(id, |here, token, now_ms, effects| {
                // Do not store the anchor once the cutover is complete, because the transaction would then
                // wait forever for an outcome from the source.
                let image = self.image();
                if self.stage().accepts_source_state() && self.owns(&image, CoordinatorKind::Transaction, id)
                {
                    here.set_anchor(id, producer, anchor, token, now_ms, effects);
                }
            });
            stored.await??;
            Ok(())
        })
    }

    /// Commits or aborts the local part of a transaction that spans both clusters, if the source has ended
    /// its part. Returns `Ok` if there is nothing to do: the transaction has no anchor or is still open at
    /// the source. Otherwise returns a retriable error, even after ending the transaction.
    pub fn follow_anchor<'a>(&'a self, id: &'a str) -> BoxFuture<'a, Result<(), NotProxied>> {
        Box::pin(async move {
            let anchored = self.look_up(id).await?.filter(|here| here.anchor.is_some() && !here.is_in_doubt);
            let Some(before) = anchored else { return Ok(()) };
            let name = anchor_token(&before);
            let mut outcome = self.anchored_outcome(id, &before).await?;
            if outcome == SourceOutcome::Unknown {
                // The outcome may only be unknown because the producer has meanwhile ended the transaction
                // through this cluster and begun another. If the local state has changed, make the caller
                // retry.
                if self.look_up(id).await?.as_ref() != Some(&before) {
                    return Err(Error::ConcurrentTransactions.into());
                }
                let requested = requested_outcome(&name, &self.mirror.plan().resolved_commits);
                let Some(is_commit) = requested else {
                    self.unknown_outcomes.lock().insert(id.into(), name);
                    return Err(UNAVAILABLE);
                };
                outcome = if is_commit { SourceOutcome::Committed } else { SourceOutcome::Fenced };
            }
            self.unknown_outcomes.lock().remove(id);
            if outcome == SourceOutcome::Open {
                return Ok(());
            }
            let is_commit = outcome == SourceOutcome::Committed;
            let end = End { is_commit, ..commit_request(id, before.producer, Generation::First) };
            let ended =
                self.relay.coordinators.transactions.ask(id, |here, token, now_ms, effects| {
                    match here.describe(id) == Some(&before) && self.stage().accepts_source_state() {
                        true if outcome == SourceOutcome::Fenced => here.abort(&id.into(), now_ms, effects),
                        true => here.end(&end, token, now_ms, effects),
                        false => {}
                    }
                });
            // Ignore the result and return a retriable error. The caller's next attempt finds out whether the
            // local transaction has ended.
            let _ = ended.await;
            Err(Error::ConcurrentTransactions.into())
        })
    }

    /// Calls [`Self::follow_anchor`] for all these ids, and returns the first id for which it failed.
    pub async fn follow_anchors(&self, ids: Vec<Arc<str>>) -> Option<Arc<str>> {
        let attempts: Vec<_> = ids.iter().map(|id| self.follow_anchor(id)).collect();
        let failed = join_all(attempts).await.iter().position(Result::is_err)?;
        ids.get(failed).cloned()
    }

    /// Prepares for proxying InitProducerId to the source cluster. That request could erase the source's
    /// record of how a transaction ended, so a transaction that spans both clusters is resolved first.
    /// `caller` is the producer id and epoch in the request, if any.
    pub async fn prepare_init(
        &self,
        lock: &EndingLock<'_>,
        id: &str,
        caller: Option<Producer>,
    ) -> Result<(), NotProxied> {
        self.follow_anchor(id).await?;
        let Some(here) = self.look_up(id).await? else { return Ok(()) };
        let has_no_marker = here.anchor.as_ref().is_some_and(|anchor| anchor.position.is_none());
        if !has_no_marker || caller.is_some_and(|caller| caller != here.producer) {
            return Ok(());
        }
        // If the source is a Milena cluster, one InitProducerId request both aborts the transaction and
        // replaces its state, so the abort could not be seen afterward. Abort it first with EndTxn, which
        // also fences the producer. A source without that EndTxn version needs no such step: its
        // InitProducerId only aborts and asks for a retry, and the retry sees the abort.
        let newest =
            self.call(CoordinatorKind::Transaction, id).await?.version::<EndTxnRequest>(END_WITH_NEW_EPOCH);
        if newest < END_WITH_NEW_EPOCH {
            return Ok(());
        }
        self.abort_at_source(lock, here.producer, END_WITH_NEW_EPOCH).await?;
        self.follow_anchor(id).await
    }

    /// Returns the sorted ids of this broker's anchored transactions. With `overdue_ms`, returns only those
    /// that have exceeded their timeout by that many milliseconds.
    pub fn anchored_ids(&self, overdue_ms: Option<i64>) -> Vec<Arc<str>> {
        let (image, now, mut ids) = (self.image(), now_ms(), Vec::new());
        self.relay.coordinators.transactions.act_on_each(&mut |here, _, _| {
            let found = here.list_anchored().filter(|(id, one)| {
                let late_ms = now.saturating_sub(one.started_ms).saturating_sub(i64::from(one.timeout_ms));
                !one.is_in_doubt
                    && overdue_ms.is_none_or(|least| late_ms >= least)
                    && self.owns(&image, CoordinatorKind::Transaction, id)
            });
            ids.extend(found.map(|(id, _)| id.clone()));
        });
        ids.sort();
        ids
    }

    /// Returns the outcome at the source cluster of the local transaction `here`, using the anchor that
    /// identifies it there. The outcome is unknown if the transaction has no anchor.
    pub async fn anchored_outcome(&self, id: &str, here: &Transaction) -> Result<SourceOutcome, NotProxied> {
        let Some(anchor) = here.anchor.as_deref() else { return Ok(SourceOutcome::Unknown) };
        let there = self.transaction_at_source(id).await?;
        if let Some(outcome) = there.and_then(|there| there.outcome_of(here.producer, anchor)) {
            return Ok(outcome);
        }
        let Some((name, index, offset)) = &anchor.position else { return Ok(SourceOutcome::Unknown) };
        let search = MarkerSearch { producer: here.producer, next_offset: *offset, outcome: None };
        let found = self.search_marker(name, *index, search).await.map_err(|error| unreadable(id, &error))?;
        // Decide what it means if no commit or abort marker was found. If the anchor has a start time, the
        // source's coordinator no longer shows this transaction, so a marker should exist and the outcome is
        // unknown. Without a start time, assume that the transaction is still open.
        let without_marker = if anchor.started_ms < 0 { SourceOutcome::Open } else { SourceOutcome::Unknown };
        Ok(found.unwrap_or(without_marker))
    }

    async fn end_at_source(&self, name: &str, index: i32) -> Result<i64, milena_admin::Error> {
        let (image, source) = (self.image(), self.mirror.source().await?);
        let listing = Listing::of(&source.metadata(&Topics::Named(&[name])).await?);
        let listed = self.topic(&image, name).and_then(|topic| listing.origin_of(topic));
        let listed = listed.ok_or_else(|| milena_admin::Error::Missing(format!("topic {name}")))?;
        Log::at_source(&source, name, listed, index)?.end().await
    }

    /// Reads a partition at the source cluster up to its end, looking for the marker that commits or aborts
    /// the producer's transaction. Returns `None` if there is no such marker yet.
    async fn search_marker(
        &self,
        name: &str,
        index: i32,
        mut search: MarkerSearch,
    ) -> Result<Option<SourceOutcome>, milena_admin::Error> {
        let (image, source) = (self.image(), self.mirror.source().await?);
        let listing = Listing::of(&source.metadata(&Topics::Named(&[name])).await?);
        let listed = self.topic(&image, name).and_then(|topic| listing.origin_of(topic));
        let Some(listed) = listed else { return Ok(Some(SourceOutcome::Unknown)) };
        let log = Log::at_source(&source, name, listed, index)?;
        let end = log.end().await?;
        while search.outcome.is_none() && search.next_offset < end {
            let from = search.next_offset;
            let mut note = |bytes: &[u8]| {
                for batch in Batches::new(bytes).flatten() {
                    let header = &batch.header;
                    let producer = Producer { id: header.producer_id, epoch: header.producer_epoch };
                    search.on_batch(
                        header.base_offset..header.next_offset(),
                        producer,
                        is_commit_marker(&batch),
                    );
                }
            };
            log.read(from..from.saturating_add(SEARCH_OFFSETS).min(end), &mut note).await?;
            if search.next_offset == from {
                return Ok(Some(SourceOutcome::Unknown));
            }
        }
        Ok(search.outcome)
    }
}
