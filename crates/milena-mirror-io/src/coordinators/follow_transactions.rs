//! Compares the transactional ids that this broker coordinates with the source's. Proxying already keeps
//! local producers in sync, but a producer that connected directly to the source may have fenced them.

use std::{
    collections::BTreeMap,
    sync::{Arc, atomic::Ordering},
};

use futures::future::join_all;
use kafka_protocol::messages::{DescribeTransactionsRequest, ListTransactionsRequest, TransactionalId};
use milena_control::cluster::ClusterImage;
use milena_coordinators::transactions::{Adopt, Error, Producer, State, Topics, Transaction};
use milena_coordinators_io::{TRANSACTIONS_TOPIC, coordinator_of, new_producer_id};
use milena_mirror::{
    coordinators::Stage,
    transactions::{
        cutover::{is_being_ended, is_ending_at_source, needs_comparison},
        follow::producer_update,
        scope::{delays_failback, involves_source},
    },
};

use super::{
    CoordinatorKind,
    follow::Unfinished,
    follow_groups::keep_first_error,
    link::{CoordinatorLink, check},
};

/// Prefix of the transactional ids and groups that the mirror itself uses at the source.
pub(crate) const OWN_IDS: &str = "milena-mirror.";
/// Maximum number of ids per request, or of concurrent requests if the source needs one per id.
pub(crate) const IDS_AT_A_TIME: usize = 500;

/// The producer id and epoch of each transactional id in this cluster, read before the source is queried.
pub(crate) type Producers = BTreeMap<Arc<str>, Producer>;
/// This cluster's transactions that involve the source cluster, by transactional id. They are read before the
/// source is queried.
type OpenTransactions = BTreeMap<Arc<str>, Transaction>;

impl CoordinatorLink {
    /// Syncs the state of this cluster's transactional ids with the source cluster.
    ///
    /// During a cutover (stages `Draining` and `Holding`), this fails while a proxied transaction is
    /// committing or aborting and its markers are not written yet. In the `Holding` stage, it also copies the
    /// transactional ids that so far exist only at the source.
    pub(crate) async fn follow_transactional_ids(self: &Arc<Self>, stage: Stage) -> Result<(), Unfinished> {
        if stage != Stage::Following
            && let Some(id) = self.follow_anchors(self.anchored_ids(|_| true)).await
        {
            return Err(Unfinished::because(format!("the source may have ended the transaction of {id}")));
        }
        // Read the number of in-flight proxied requests first, and the state of the transactional ids second.
        // No request is missed in this order, because a request updates that state before it stops being
        // counted.
        let is_in_flight = self.transactions_in_flight.load(Ordering::SeqCst) > 0;
        let (image, mut here, mut open) = (self.image(), Producers::new(), OpenTransactions::new());
        self.relay.coordinators.transactions.act_on_each(&mut |coordinator, _, _| {
            for (id, transaction) in
                coordinator.list().filter(|(id, _)| self.owns(&image, CoordinatorKind::Transaction, id))
            {
                if involves_source(transaction, self.is_mirrored(&image)) {
                    open.insert(id.clone(), transaction.clone());
                } else {
                    here.insert(id.clone(), transaction.producer);
                }
            }
        });
        match open.iter().find(|(_, transaction)| is_being_ended(transaction)) {
            _ if stage == Stage::Following => {}
            Some((id, _)) => {
                return Err(Unfinished::because(format!(
                    "transactional id {id} is still committing or aborting"
                )));
            }
            None if is_in_flight => {
                return Err(Unfinished::because(
                    "waiting for the source to respond to a proxied transaction request",
                ));
            }
            None => {}
        }
        let adopts_ids = stage == Stage::Holding && !self.mirror.plan().transactional_ids.0.is_empty();
        if here.is_empty() && open.is_empty() && !adopts_ids {
            return Ok(());
        }
        let source = self.mirror.source().await?;
        let mut outcome = Ok(());
        for (broker, listed) in source.ask_all(&ListTransactionsRequest::default(), i16::MAX).await? {
            let listed = match listed {
                // A probe can abort a transaction, so wait until `Draining` has found no direct transaction.
                Err(milena_admin::Error::Unsupported { .. }) if stage != Stage::Holding => return Ok(()),
                Err(milena_admin::Error::Unsupported { .. }) => return self.probe_producers(&here).await,
                listed => listed?,
            };
            check(listed.error_code, "the list of transactions")?;
            let is_new_here = |id: &str| {
                coordinator_of(&image, TRANSACTIONS_TOPIC, id) == Some(self.relay.node.id)
                    && self.owns(&image, CoordinatorKind::Transaction, id)
                    && !id.starts_with(OWN_IDS)
            };
            let mut ids: Vec<_> =
                listed.transaction_states.into_iter().map(|one| one.transactional_id).collect();
            ids.retain(|id| match open.get(id.as_str()) {
                Some(transaction) => needs_comparison(transaction, stage, self.is_mirrored(&image)),
                None => here.contains_key(id.as_str()) || (adopts_ids && is_new_here(id)),
            });
            for ids in ids.chunks(IDS_AT_A_TIME) {
                keep_first_error(
                    &mut outcome,
                    self.compare_producers(broker, ids.to_vec(), &here, &open, stage).await,
                );
            }
        }
        outcome
    }

    async fn compare_producers(
        &self,
        broker: i32,
        ids: Vec<TransactionalId>,
        here: &Producers,
        open: &OpenTransactions,
        stage: Stage,
    ) -> Result<(), Unfinished> {
        let request = DescribeTransactionsRequest::default().with_transactional_ids(ids);
        let (mut outcome, mut adoptions) = (Ok(()), Vec::new());
        for there in self.connect(broker).await?.ask(&request, i16::MAX).await?.transaction_states {
            let id = there.transactional_id.as_str();
            if there.error_code == Error::TransactionalIdNotFound.code() {
                continue;
            }
            check(there.error_code, id)?;
            let known = here.get(id).copied();
            let producer = Producer { id: there.producer_id.0, epoch: there.producer_epoch };
            let state = State::ALL.into_iter().find(|state| *there.transaction_state == *state.name());
            if let Some(transaction) = open.get(id) {
                keep_first_error(&mut outcome, self.follow_outcome(id, transaction, producer, state).await);
                continue;
            }
            if is_ending_at_source(known, producer, state) {
                outcome = Err(Unfinished::because(format!(
                    "transactional id {id} is still committing or aborting at the source"
                )));
            }
            if let Some(update) = producer_update(id, known, producer, state, stage, new_producer_id()) {
                let timeout_ms = Some(there.transaction_timeout_ms);
                adoptions.push(self.replace(Adopt { timeout_ms, ..update }, known));
            }
        }
        join_all(adoptions).await.into_iter().for_each(|adopted| keep_first_error(&mut outcome, adopted));
        outcome
    }

    /// Updates a local transactional id, unless its producer is no longer `known`.
    pub(crate) async fn replace(&self, adopt: Adopt, known: Option<Producer>) -> Result<(), Unfinished> {
        let busy = Unfinished::because(format!("transactional id {} is being updated", adopt.id));
        if !self.stage().accepts_source_state() {
            return Err(busy);
        }
        self.adopt(Adopt { replaces: Some(known), ..adopt }).await.map(drop).map_err(|_| busy)
    }

    /// Returns whether a failback has to wait for a transaction to end.
    pub(crate) fn delays_failback(&self, image: &ClusterImage, id: &str, partitions: &Topics) -> bool {
        delays_failback(
            partitions,
            || self.owns(image, CoordinatorKind::Transaction, id),
            self.is_mirrored(image),
        )
    }

    /// Returns the transactional ids on this broker whose transaction must end before a failback can
    /// complete, in sorted order. Only transactions that match `filter` are included.
    pub(crate) fn ids_delaying_failback(&self, filter: impl Fn(&Transaction) -> bool) -> Vec<Arc<str>> {
        let (image, mut ids) = (self.image(), Vec::new());
        self.relay.coordinators.transactions.act_on_each(&mut |here, _, _| {
            let open = here
                .list()
                .filter(|(id, one)| filter(one) && self.delays_failback(&image, id, &one.partitions));
            ids.extend(open.map(|(id, _)| id.clone()));
        });
        ids.sort();
        ids
    }
}
