//! Gives a transaction that spans both clusters the same outcome here as at the mirror's source cluster, even
//! if its producer reconnects to the source and ends the transaction there.
//!
//! Before a transaction may write to a local topic, this module opens it at the source too, and stores an
//! [`Anchor`], which identifies it there. From then on, the transaction is *anchored*: only its producer, its
//! outcome at the source or a user ends it here (safety rule 15).

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
};

use futures::future::{BoxFuture, join_all};
use kafka_protocol::{
    ResponseError,
    messages::{
        DescribeTransactionsRequest, EndTxnRequest, add_partitions_to_txn_request::AddPartitionsToTxnTopic,
    },
};
use milena_admin::{Resource, Topics};
use milena_coordinators::transactions::{Add, Anchor, Error, Producer, Transaction};
use milena_coordinators_io::{FIRST_PRODUCER_ID, OFFSETS_TOPIC, new_producer_id};
use milena_mirror::{
    coordinators::{MarkerSearch, SourceOutcome, SourceTransaction, anchor_token},
    topics::Listing,
    transactions::{
        anchors::{
            AddCheck, MissingAnchor, blocks_abort, blocks_add, first_partition, init_gives_up,
            init_hides_abort, is_running, may_be_running, needs_latest_outcome, outcome_without_marker,
        },
        follow::{Ending, resolved_outcome},
    },
    write_back::is_commit_marker,
};
use milena_reasons::Reason;
use milena_records::Batches;
use milena_replicas::clock::now_ms;
use tracing::debug;

use super::{
    CoordinatorKind, NotProxied, UNAVAILABLE,
    commits::{END_WITH_NEW_EPOCH, EndingLock},
    follow_transactions::OWN_IDS,
    link::CoordinatorLink,
    outcome::SEARCH_OFFSETS,
    text,
    transactions::{PLAIN_END, UNKNOWN_PRODUCER, add_partitions, probe},
};
use crate::topics::logs::Log;

pub(crate) fn unreadable(id: &str, error: &milena_admin::Error) -> NotProxied {
    debug!(id, %error, "cannot look up a transaction at the source");
    UNAVAILABLE
}

/// Returns a request of the same producer that adds only this partition.
fn with_partition(request: &Add, name: &str, index: i32) -> Add {
    Add { partitions: [(Arc::<str>::from(name), BTreeSet::from([index]))].into(), ..request.clone() }
}

impl CoordinatorLink {
    /// Stores an anchor if the producer's transaction, together with the partitions in `request`, has a local
    /// topic. Call this after adding the other partitions of `request`, and before adding its local partitions.
    /// `has_local_offsets` is true if the transaction commits group offsets that only this cluster stores.
    pub(crate) fn anchor<'a>(
        &'a self,
        request: &'a Add,
        has_local_offsets: bool,
    ) -> BoxFuture<'a, Result<(), NotProxied>> {
        Box::pin(async move {
            let (id, producer, image) = (request.id.as_str(), request.producer, self.image());
            let here = self.look_up(id).await?;
            let missing =
                MissingAnchor::of(here.as_ref(), request, has_local_offsets, self.is_mirrored(&image));
            let Some(missing) = missing else { return Ok(()) };
            let mirrored = match self.begin_at_source(request, missing.mirrored.clone()).await {
                // The producer was initialized before its id was mirrored, so it cannot commit at the source.
                Err(UNKNOWN_PRODUCER) => return Ok(()),
                begun => begun?,
            };
            let there = self.transaction_at_source(id).await?;
            let Some(started_ms) = missing.started_ms(there) else { return Ok(()) };
            let position = match mirrored {
                Some((name, index)) => {
                    let offset =
                        self.end_at_source(&name, index).await.map_err(|error| unreadable(id, &error))?;
                    // Add the partition to the transaction at the source again. If that succeeds, the
                    // transaction is still open, so its commit or abort marker will be at or after `offset`.
                    self.add_at_source(request, &name, index).await?;
                    Some((name, index, offset))
                }
                None if started_ms < 0 => return Err(Error::ConcurrentTransactions.into()),
                None => None,
            };
            self.store_anchor(id, producer, Some(Anchor { started_ms, position })).await
        })
    }

    /// Makes sure that the producer's transaction is open at the source in a way that reveals its outcome
    /// later. Otherwise the source would take its commit for a retry of the previous commit, and acknowledge
    /// it without leaving a trace.
    ///
    /// `mirrored` is a mirrored partition of the transaction. Returns such a partition, if the transaction
    /// now has one.
    async fn begin_at_source(
        &self,
        request: &Add,
        mirrored: Option<(Arc<str>, i32)>,
    ) -> Result<Option<(Arc<str>, i32)>, NotProxied> {
        let id = request.id.as_str();
        if mirrored.as_ref().is_some_and(|(name, _)| request.partitions.contains_key(name)) {
            return Ok(mirrored);
        }
        let version = self
            .call(CoordinatorKind::Transaction, id)
            .await?
            .version::<DescribeTransactionsRequest>(i16::MAX);
        if mirrored.is_none() && version >= 0 {
            // Adding a group opens the transaction without creating the group or touching a user's topic.
            let group_id = format!("{OWN_IDS}{}", self.mirror.name);
            let index = self.relay.coordinators.groups.index(&group_id).ok_or(UNAVAILABLE)?;
            let add = with_partition(request, OFFSETS_TOPIC, index);
            let added = self.relay.add_in_both(i16::MAX, &add, Some(group_id.as_str())).await;
            if added != Err(NotProxied::from(ResponseError::GroupAuthorizationFailed)) {
                return added.map(|()| None);
            }
        }
        // A partition gets the transaction's marker even if the transaction writes no record to it.
        let Some((name, index)) = mirrored.or_else(|| first_partition(&self.image(), &self.mirror.name))
        else {
            let message = format!(
                "transactional id {id} cannot write to local topics before cutover, because this source shows a \
                 transaction's outcome only in mirrored topics, and there are none: exclude the id from \
                 spec.transactionalIds, or mirror a topic"
            );
            self.report_trouble(Reason::TransactionNotPassedOn, message);
            return Err(UNAVAILABLE);
        };
        self.relay.add_in_both(i16::MAX, &with_partition(request, &name, index), None).await?;
        Ok(Some((name, index)))
    }

    async fn add_at_source(&self, request: &Add, name: &str, index: i32) -> Result<(), NotProxied> {
        let topic = AddPartitionsToTxnTopic::default().with_name(text(name).into());
        let mut call = self.call(CoordinatorKind::Transaction, &request.id).await?;
        add_partitions(&mut call, i16::MAX, request, vec![topic.with_partitions(vec![index])]).await
    }

    async fn store_anchor(
        &self,
        id: &str,
        producer: Producer,
        anchor: Option<Anchor>,
    ) -> Result<(), NotProxied> {
        let stored = self.relay.coordinators.transactions.ask(id, |here, token, now_ms, effects| {
            // Do not store the anchor once the cutover is complete, because the transaction would then wait
            // for an outcome from the source.
            let image = self.image();
            if self.stage().accepts_source_state() && self.owns(&image, CoordinatorKind::Transaction, id) {
                here.set_anchor(id, producer, anchor, token, now_ms, effects);
            }
        });
        stored.await??;
        self.unknown_outcomes.lock().remove(id);
        Ok(())
    }

    /// Fails with a retriable error unless `request` belongs to the transaction that is open here, if any. A
    /// producer that ended that transaction at the source begins its next transaction with the same request.
    pub(crate) fn check_same_transaction<'a>(
        &'a self,
        request: &'a Add,
    ) -> BoxFuture<'a, Result<(), NotProxied>> {
        Box::pin(async move {
            let here = self.look_up(&request.id).await?.filter(|here| here.producer == request.producer);
            let Some(here) = here else { return Ok(()) };
            match AddCheck::of(&here) {
                AddCheck::Wait => Err(Error::ConcurrentTransactions.into()),
                AddCheck::CheckLatest => {
                    let latest = self.blank_outcome(&request.id, &here).await?;
                    if blocks_add(latest) { Err(UNAVAILABLE) } else { Ok(()) }
                }
                AddCheck::FollowAnchor(partition) => {
                    if let Some((name, index)) = partition {
                        self.add_at_source(request, name, index).await?;
                    }
                    self.follow_anchor(&request.id).await
                }
            }
        })
    }

    /// Fails with a retriable error if the transaction has a blank anchor, and the source shows that its
    /// producer may have committed it there. The producer then means to abort a later transaction.
    pub(crate) fn check_abort<'a>(
        &'a self,
        id: &'a str,
        here: &'a Transaction,
    ) -> BoxFuture<'a, Result<(), NotProxied>> {
        Box::pin(async move {
            let latest = self.blank_outcome(id, here).await?;
            if blocks_abort(latest) { Err(UNAVAILABLE) } else { Ok(()) }
        })
    }

    /// Returns the outcome of the producer's latest transaction at the source, if `here` has a blank anchor
    /// and was open there. That outcome may belong to a later transaction, so it cannot decide `here`.
    async fn blank_outcome(&self, id: &str, here: &Transaction) -> Result<Option<SourceOutcome>, NotProxied> {
        if !needs_latest_outcome(here, self.is_mirrored(&self.image())) {
            return Ok(None);
        }
        let there = if self.stage().accepts_source_state() {
            self.transaction_at_source(id).await?
        } else {
            // The user has chosen to continue without the source, so do not wait for it.
            self.transaction_after_cutover(id).await.ok().flatten()
        };
        Ok(there.and_then(|there| there.latest_outcome_of(here.producer)))
    }

    /// Returns whether the producer of a transaction with a blank anchor may still be writing it. The user
    /// must not resolve such a transaction, because the source would later give its part a separate outcome.
    async fn is_running(&self, id: &str, here: &Transaction) -> Result<bool, NotProxied> {
        let is_reported = self.unknown_outcomes.lock().get(id) == Some(&anchor_token(here));
        if !may_be_running(here, is_reported, self.stage(), now_ms()) {
            return Ok(false);
        }
        let image = self.image();
        let there = self.transaction_at_source(id).await?;
        Ok(is_running(here, there, self.is_mirrored(&image)))
    }

    /// Returns whether the source confirms that it did not assign this producer id.
    async fn is_local_producer(&self, id: &str, producer: Producer) -> Result<bool, NotProxied> {
        if producer.id < FIRST_PRODUCER_ID || !self.stage().accepts_source_state() {
            return Ok(false);
        }
        // The source checks the producer id first. It rejects the epoch, so the request aborts nothing.
        let request = probe(id, Producer { epoch: -1, ..producer });
        let mut call = self.call(CoordinatorKind::Transaction, id).await?;
        let response = call.ask(&request, PLAIN_END).await?;
        Ok(call.check(response.error_code) == Err(UNKNOWN_PRODUCER))
    }

    /// Commits or aborts the local part of a transaction that spans both clusters, if the source has ended
    /// its part. Returns `Ok` if there is nothing to do: the transaction has no anchor or is still open at
    /// the source. Otherwise returns a retriable error, even after ending the transaction.
    pub(crate) fn follow_anchor<'a>(&'a self, id: &'a str) -> BoxFuture<'a, Result<(), NotProxied>> {
        Box::pin(async move {
            let anchored = self.look_up(id).await?.filter(|here| here.anchor.is_some() && !here.is_in_doubt);
            let Some(before) = anchored else { return Ok(()) };
            let (name, is_blank) = (anchor_token(&before), before.has_blank_anchor());
            if is_blank && self.is_local_producer(id, before.producer).await == Ok(true) {
                return self.store_anchor(id, before.producer, None).await;
            }
            if is_blank && self.is_running(id, &before).await? {
                return Ok(());
            }
            let mut outcome = self.anchored_outcome(id, &before).await?;
            if outcome == SourceOutcome::Unknown {
                // The outcome may only be unknown because the producer has meanwhile ended the transaction
                // through this cluster and begun another. If the local state has changed, make the caller
                // retry.
                if self.look_up(id).await?.as_ref() != Some(&before) {
                    return Err(Error::ConcurrentTransactions.into());
                }
                let requested = resolved_outcome(&before, &self.mirror.plan().resolved_commits);
                let Some(requested) = requested else {
                    self.unknown_outcomes.lock().insert(id.into(), name);
                    return Err(UNAVAILABLE);
                };
                outcome = requested;
            }
            self.unknown_outcomes.lock().remove(id);
            let Some(ending) = Ending::of_anchored(id, &before, outcome, new_producer_id()) else {
                return Ok(());
            };
            let ended = self.relay.coordinators.transactions.ask(id, |here, token, now_ms, effects| {
                ending.apply(here, &before, self.stage(), token, now_ms, effects);
            });
            // Ignore the result and return a retriable error. The caller's next attempt finds out whether the
            // local transaction has ended.
            let _ = ended.await;
            Err(Error::ConcurrentTransactions.into())
        })
    }

    /// Calls [`Self::follow_anchor`] for all these ids, and returns the first id for which it failed.
    pub(crate) async fn follow_anchors(&self, ids: Vec<Arc<str>>) -> Option<Arc<str>> {
        let attempts: Vec<_> = ids.iter().map(|id| self.follow_anchor(id)).collect();
        let failed = join_all(attempts).await.iter().position(Result::is_err)?;
        ids.get(failed).cloned()
    }

    /// Prepares for proxying InitProducerId to the source cluster. That request could erase the source's
    /// record of how a transaction ended, so a transaction that spans both clusters is resolved first.
    /// `caller` is the producer id and epoch in the request, if any.
    pub(crate) async fn prepare_init(
        &self,
        lock: &EndingLock<'_>,
        id: &str,
        caller: Option<Producer>,
    ) -> Result<(), NotProxied> {
        let own = self.look_up(id).await?.filter(|here| init_gives_up(here, caller));
        if let Some(own) = own {
            self.check_abort(id, &own).await?;
            return self.abort_here(lock).await;
        }
        self.follow_anchor(id).await?;
        let Some(here) = self.look_up(id).await? else { return Ok(()) };
        if !init_hides_abort(&here, caller) {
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

    /// Returns the sorted ids of this broker's anchored transactions that match `filter`.
    pub(crate) fn anchored_ids(&self, filter: impl Fn(&Transaction) -> bool) -> Vec<Arc<str>> {
        self.anchored_transactions(filter).into_keys().collect()
    }

    /// Returns this broker's anchored transactions that match `filter`, by transactional id.
    pub(crate) fn anchored_transactions(
        &self,
        filter: impl Fn(&Transaction) -> bool,
    ) -> BTreeMap<Arc<str>, Transaction> {
        let (image, mut all) = (self.image(), BTreeMap::new());
        self.relay.coordinators.transactions.act_on_each(&mut |here, _, _| {
            let found = here.list_waiting().filter(|(id, one)| {
                !one.is_in_doubt && filter(one) && self.owns(&image, CoordinatorKind::Transaction, id)
            });
            all.extend(found.map(|(id, one)| (id.clone(), one.clone())));
        });
        all
    }

    /// Returns the outcome at the source cluster of the local transaction `here`, using the anchor that
    /// identifies it there. The outcome is unknown if the transaction has no usable anchor.
    pub(crate) async fn anchored_outcome(
        &self,
        id: &str,
        here: &Transaction,
    ) -> Result<SourceOutcome, NotProxied> {
        let Some(anchor) = here.usable_anchor() else { return Ok(SourceOutcome::Unknown) };
        let there = self.transaction_at_source(id).await?;
        self.find_outcome(id, here.producer, anchor, there).await
    }

    /// Returns the outcome of the transaction that `anchor` identifies. `there` is the source's description
    /// of the transactional id. If it does not show the outcome, this reads the source's log.
    pub(crate) fn find_outcome<'a>(
        &'a self,
        id: &'a str,
        producer: Producer,
        anchor: &'a Anchor,
        there: Option<SourceTransaction>,
    ) -> BoxFuture<'a, Result<SourceOutcome, NotProxied>> {
        Box::pin(async move {
            if let Some(outcome) = there.and_then(|there| there.outcome_of(producer, anchor)) {
                return Ok(outcome);
            }
            let Some((name, index, offset)) = &anchor.position else { return Ok(SourceOutcome::Unknown) };
            let search = MarkerSearch { producer, next_offset: *offset, outcome: None };
            let found =
                self.search_marker(name, *index, search).await.map_err(|error| unreadable(id, &error))?;
            Ok(found.unwrap_or(outcome_without_marker(anchor)))
        })
    }

    async fn end_at_source(&self, name: &str, index: i32) -> Result<i64, milena_admin::Error> {
        let (image, source) = (self.image(), self.mirror.source().await?);
        let listing = Listing::of(&source.metadata(&Topics::Named(&[name])).await?);
        let listed = self.topic(&image, name).and_then(|topic| listing.origin_of(topic));
        let listed = listed.ok_or_else(|| milena_admin::Error::Missing(Resource::Topic(name.to_string())))?;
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
