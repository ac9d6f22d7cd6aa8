//! Gives a transaction the same outcome in this cluster as in the mirror's source cluster.
//!
//! The source decides the outcome for mirrored topics, and this cluster's coordinator applies the same
//! outcome to its own topics and groups. Before it sends a commit to the source, the coordinator records the
//! commit as in doubt. If it then fails, the next coordinator finds out from the source how to proceed.
//! A failure between the two commits therefore cannot leave the transaction committed in only one cluster.

use std::sync::Arc;

use kafka_protocol::ResponseError;
use milena_coordinators::transactions::{End, Generation, Producer, State, Transaction};
use milena_coordinators_io::{followed_mirror, new_producer_id};
use milena_mirror::{
    coordinators::{SourceOutcome, Stage},
    transactions::{
        commits::{RejectedCommit, UnanchoredCommit, is_not_open},
        follow::Ending,
        requests::{end_like_source, next_producer},
    },
};

use super::{
    CoordinatorKind, NotProxied,
    follow::Unfinished,
    link::CoordinatorLink,
    transactions::{PLAIN_END, probe},
};

/// The version of EndTxn that raises the producer epoch (KIP-890).
pub(crate) const END_WITH_NEW_EPOCH: i16 = 5;

/// An exclusive lock that a task holds while it commits or aborts the transaction of a transactional id.
/// Without the lock, a retried commit could reach the source after the producer has begun its next
/// transaction.
pub(crate) struct EndingLock<'a> {
    link: &'a CoordinatorLink,
    id: &'a str,
}

impl Drop for EndingLock<'_> {
    fn drop(&mut self) {
        self.link.ending.lock().remove(self.id);
    }
}

pub(crate) fn commit_request(id: &str, producer: Producer, generation: Generation) -> End {
    End { id: id.to_owned(), producer, is_commit: true, generation, new_id: new_producer_id() }
}

impl CoordinatorLink {
    /// Takes the exclusive lock on ending the transaction of a transactional id. Fails with a retriable error
    /// while another task holds it.
    pub(crate) fn lock_ending<'a>(&'a self, id: &'a str) -> Result<EndingLock<'a>, NotProxied> {
        let is_free = self.ending.lock().insert(id.to_owned());
        is_free.then(|| EndingLock { link: self, id }).ok_or(ResponseError::ConcurrentTransactions.into())
    }

    /// Commits an open transaction in both clusters. Returns the producer's next epoch, if the source gave it one.
    pub(crate) async fn commit(
        &self,
        lock: &EndingLock<'_>,
        request: &End,
    ) -> Result<Option<Producer>, NotProxied> {
        self.change(
            lock.id,
            Box::new(|here, token, now_ms, effects| here.begin_commit(request, token, now_ms, effects)),
        )
        .await?;
        match self.commit_at_source(request).await {
            Ok(next) => self.commit_here(request.clone(), next).await.map(|()| next),
            Err(NotProxied::Failed(code)) if is_not_open(code) => {
                let anchor = self.look_up(lock.id).await?.and_then(|here| here.anchor);
                match RejectedCommit::of(anchor.as_deref()) {
                    RejectedCommit::Abort => {
                        self.abort_here(lock).await?;
                        return Err(NotProxied::Failed(code));
                    }
                    RejectedCommit::Resolve => Box::pin(self.resolve_commit(lock)).await?,
                    RejectedCommit::FollowAnchor => {
                        self.withdraw_commit(lock).await?;
                        self.follow_anchor(lock.id).await?;
                    }
                }
                // The producer's retry gets the result.
                Err(ResponseError::ConcurrentTransactions.into())
            }
            Err(error) => Err(error),
        }
    }

    /// Completes an earlier commit of this transactional id if the commit's outcome at the source is unknown.
    pub(crate) async fn resolve_commit(&self, lock: &EndingLock<'_>) -> Result<(), NotProxied> {
        // If the transaction's outcome is already decided, return without waiting for its markers to be
        // written. Writing them may depend on the request that the caller is about to proxy.
        if self.look_up(lock.id).await?.is_some_and(|here| here.state.is_ending()) {
            return Ok(());
        }
        let Some(here) = self.look_up_settled(lock.id).await?.filter(|here| here.is_in_doubt) else {
            return Ok(());
        };
        let end = commit_request(lock.id, here.producer, here.generation);
        if here.anchor.is_none() {
            match UnanchoredCommit::of(here.producer, self.transaction_at_source(lock.id).await?) {
                UnanchoredCommit::Repeat => {}
                UnanchoredCommit::Commit => return self.commit_here(end, None).await,
                UnanchoredCommit::Withdraw => return self.withdraw_commit(lock).await,
            }
        }
        match self.commit_at_source(&end).await {
            Ok(next) => self.commit_here(end, next).await,
            // The transaction is no longer open at the source, but that does not prove an abort. The earlier
            // commit request may have succeeded, and a new producer may then have initialized the
            // transactional id there.
            Err(NotProxied::Failed(code)) if is_not_open(code) => {
                match self.was_committed_at_source(lock.id, &here, code).await? {
                    true => self.commit_here(end, None).await,
                    false => self.abort_here(lock).await,
                }
            }
            Err(error) => Err(error),
        }
    }

    /// Sends the commit to the source. Returns the producer's next epoch, if the source gave it one.
    async fn commit_at_source(&self, end: &End) -> Result<Option<Producer>, NotProxied> {
        // If the producer has ended this transaction at the source, the request could commit its next
        // transaction, and the response would say nothing about this transaction.
        let anchored = self.look_up(&end.id).await?.filter(|here| here.usable_anchor().is_some());
        if let Some(here) = anchored
            && Box::pin(self.anchored_outcome(&end.id, &here)).await? != SourceOutcome::Open
        {
            return Err(ResponseError::InvalidTxnState.into());
        }
        // Newer EndTxn versions bump the producer epoch (KIP-890), and older ones do not. Use the same kind
        // as the original request, because otherwise the source would not recognize a retry.
        let version = if end.generation == Generation::First { PLAIN_END } else { END_WITH_NEW_EPOCH };
        let mut call = self.call(CoordinatorKind::Transaction, &end.id).await?;
        let response = call.ask(&probe(&end.id, end.producer).with_committed(true), version).await?;
        call.check(response.error_code)?;
        let next = Producer { id: response.producer_id.0, epoch: response.producer_epoch };
        Ok(next_producer(end.producer, next))
    }

    async fn commit_here(&self, end: End, next: Option<Producer>) -> Result<(), NotProxied> {
        let end = end_like_source(end, next);
        self.change(&end.id, Box::new(|here, token, now_ms, effects| here.end(&end, token, now_ms, effects)))
            .await?;
        Ok(())
    }

    async fn withdraw_commit(&self, lock: &EndingLock<'_>) -> Result<(), NotProxied> {
        let id = lock.id;
        self.change(
            id,
            Box::new(|here, token, now_ms, effects| here.withdraw_commit(id, token, now_ms, effects)),
        )
        .await?;
        Ok(())
    }

    /// Aborts the open transaction in this cluster only, and fences its producer.
    pub(crate) async fn abort_here(&self, lock: &EndingLock<'_>) -> Result<(), NotProxied> {
        let (id, transactions) = (Arc::from(lock.id), &self.relay.coordinators.transactions);
        Ok(transactions.with(lock.id, |here, now_ms, effects| here.abort(&id, now_ms, effects)).await?)
    }

    /// Aborts a transaction at the source, unless it has already ended there. Call this only after the
    /// producer has asked to end the transaction. The abort may leave the producer epoch unchanged, so it
    /// would not fence the in-flight records of a producer that is still writing.
    pub(crate) async fn abort_at_source(
        &self,
        lock: &EndingLock<'_>,
        producer: Producer,
        version: i16,
    ) -> Result<(), NotProxied> {
        let mut call = self.call(CoordinatorKind::Transaction, lock.id).await?;
        let response = call.ask(&probe(lock.id, producer), version).await?;
        let code = response.error_code;
        call.check(code).or_else(|error| if is_not_open(code) { Ok(()) } else { Err(error) })
    }

    /// Completes a commit whose outcome at the source is unknown and whose producer may be gone. After a
    /// forced cutover, which did not wait for the source, the transaction is committed in this cluster
    /// without asking the source. That is safe because the producer requested the commit, and all its
    /// acknowledged records are here.
    pub(crate) async fn recover_commit(&self, id: &str) -> Result<(), NotProxied> {
        let lock = self.lock_ending(id)?;
        if self.stage().accepts_source_state() {
            return self.resolve_commit(&lock).await;
        }
        if matches!(self.stage(), Stage::Here | Stage::Returning) {
            let committed = self.relay.coordinators.transactions.ask(id, |here, token, now_ms, effects| {
                let image = self.image();
                if let Some(open) = here.describe(id).filter(|open| open.is_in_doubt)
                    && self.owns(&image, CoordinatorKind::Transaction, id)
                    && followed_mirror(&image, &open.partitions).is_none()
                {
                    here.end(&commit_request(id, open.producer, open.generation), token, now_ms, effects);
                }
            });
            committed.await??;
        }
        Ok(())
    }

    /// Ends a transaction in this cluster if the source has ended it without a request from this cluster.
    /// That happens if it timed out at the source, or if a client that is connected to the source committed
    /// it or fenced its producer. `before` is the local transaction as it was before the source's state was
    /// queried.
    pub(crate) async fn follow_outcome(
        &self,
        id: &str,
        before: &Transaction,
        source_producer: Producer,
        source_state: Option<State>,
    ) -> Result<(), Unfinished> {
        if before.anchor.is_some() {
            let followed = self.follow_anchor(id).await;
            return followed.map_err(|_| {
                Unfinished::because(format!("the source may have ended the transaction of {id}"))
            });
        }
        let (image, new_id) = (self.image(), new_producer_id());
        let ending = Ending::of_unanchored(
            id,
            before,
            source_producer,
            source_state,
            new_id,
            self.is_mirrored(&image),
        );
        let Some(ending) = ending else { return Ok(()) };
        if let Ok(_lock) = self.lock_ending(id) {
            let ended = self.relay.coordinators.transactions.ask(id, |here, token, now_ms, effects| {
                ending.apply(here, before, self.stage(), token, now_ms, effects);
            });
            // Ignore the result. The next comparison of transactions with the source shows whether this one
            // has ended here.
            let _ = ended.await;
        }
        Err(Unfinished::because(format!("the source has ended the transaction of {id}")))
    }
}
