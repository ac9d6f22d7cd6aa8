//! Watches the anchored transactions that a cutover has carried. They are still open at the source, which
//! would acknowledge the commit of a producer that moves there, while this cluster aborts them by timeout.
//!
//! The source can fence such a producer only after the cutover is complete, because an attempt can be
//! abandoned until then. Proxied requests stop at the cutover, so this module uses the shared connections.

use std::{sync::Arc, time::Duration};

use futures::future::BoxFuture;
use kafka_protocol::messages::{DescribeTransactionsRequest, InitProducerIdRequest};
use milena_admin::{Connection, Error, Resource};
use milena_coordinators::transactions::{self, Generation, Transaction};
use milena_mirror::{
    coordinators::SourceTransaction,
    transactions::cutover::{CarriedStep, is_same_transaction},
};
use tokio::time::{sleep, timeout};

use super::{
    CoordinatorKind, NotProxied, UNAVAILABLE,
    anchors::unreadable,
    commits::commit_request,
    link::{CoordinatorLink, check},
    outcome::source_transaction,
    text,
};

/// Interval between checks of a carried transaction at the source.
const WATCH_INTERVAL: Duration = Duration::from_secs(1);
/// Time limit for describing a transaction. It is short, because the source may be shut down.
const DESCRIBE_TIMEOUT: Duration = Duration::from_secs(5);
/// Highest transaction timeout in the request that fences a producer, in milliseconds. No transaction uses
/// it, but it must not exceed the source's limit.
const FENCING_TIMEOUT_MS: i32 = 60_000;

/// Builds the request that fences the producer of a transactional id at the source.
pub(crate) fn fencing_request(id: &str, here: &Transaction) -> InitProducerIdRequest {
    InitProducerIdRequest::default()
        .with_transactional_id(Some(text(id).into()))
        .with_transaction_timeout_ms(here.timeout_ms.min(FENCING_TIMEOUT_MS))
}

impl CoordinatorLink {
    /// Fences the producer of a carried transaction at the source, unless a failback needs the transaction
    /// there. If the source commits it first, commits it here too. Returns once either cluster has ended it.
    pub(crate) fn watch_carried(
        self: Arc<Self>,
        id: Arc<str>,
        carried: Transaction,
    ) -> BoxFuture<'static, ()> {
        Box::pin(async move {
            while self.check_carried(&id, &carried).await != Ok(true) {
                sleep(WATCH_INTERVAL).await;
            }
        })
    }

    /// Does one step of [`Self::watch_carried`]. Returns true if no further step is needed.
    async fn check_carried(&self, id: &str, carried: &Transaction) -> Result<bool, NotProxied> {
        let is_open = match self.look_up(id).await {
            Err(transactions::Error::NotCoordinator) => false,
            now => now?.is_some_and(|now| is_same_transaction(&now, carried)),
        };
        let Some(anchor) = carried.usable_anchor().filter(|_| is_open) else { return Ok(true) };
        let there = self.transaction_after_cutover(id).await?;
        let outcome = self.find_outcome(id, carried.producer, anchor, there).await?;
        let step = CarriedStep::of(outcome, anchor, self.mirror.plan().keep_source_in_step);
        match step {
            CarriedStep::Wait => {}
            CarriedStep::FenceAtSource => {
                self.fence_at_source(id, carried).await.map_err(|error| unreadable(id, &error))?;
            }
            CarriedStep::Commit => {
                let end = commit_request(id, carried.producer, Generation::EpochPerTransaction);
                let ended = self.relay.coordinators.transactions.ask(id, |here, token, now_ms, effects| {
                    if here.describe(id).is_some_and(|now| is_same_transaction(now, carried)) {
                        here.end(&end, token, now_ms, effects);
                    }
                });
                ended.await??;
            }
            CarriedStep::Done => return Ok(true),
        }
        Ok(false)
    }

    /// Asks the source to abort the open transaction and bump the producer epoch. The response is ignored,
    /// because Kafka responds with CONCURRENT_TRANSACTIONS whether or not it has begun the abort.
    async fn fence_at_source(&self, id: &str, carried: &Transaction) -> Result<(), Error> {
        let request = fencing_request(id, carried);
        self.connect_to_coordinator(id).await?.ask(&request, i16::MAX).await.map(drop)
    }

    /// Works like [`Self::transaction_at_source`], but also after the cutover.
    pub(crate) async fn transaction_after_cutover(
        &self,
        id: &str,
    ) -> Result<Option<SourceTransaction>, NotProxied> {
        let described = timeout(DESCRIBE_TIMEOUT, self.describe_at_source(id)).await;
        described.map_err(|_| UNAVAILABLE)?.map_err(|error| unreadable(id, &error))
    }

    async fn describe_at_source(&self, id: &str) -> Result<Option<SourceTransaction>, Error> {
        let connection = self.connect_to_coordinator(id).await?;
        if connection.version::<DescribeTransactionsRequest>(i16::MAX).is_err() {
            return Ok(None);
        }
        let request = DescribeTransactionsRequest::default().with_transactional_ids(vec![text(id).into()]);
        let there = connection.ask(&request, i16::MAX).await?.transaction_states.pop();
        let there = there.ok_or_else(|| Error::Missing(Resource::Other(format!("transactional id {id}"))))?;
        if there.error_code == transactions::Error::TransactionalIdNotFound.code() {
            return Ok(None);
        }
        check(there.error_code, id)?;
        Ok(source_transaction(&there))
    }

    async fn connect_to_coordinator(&self, id: &str) -> Result<Connection, Error> {
        let broker = self.find_coordinator(CoordinatorKind::Transaction, id).await?;
        // Do not cache the coordinator, because nothing would remove the entry if the coordinator moves.
        self.forget_coordinator(CoordinatorKind::Transaction, id);
        self.connect(broker).await
    }
}
