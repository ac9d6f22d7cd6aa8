//! Transactions in mirrored partitions. Their commit and abort markers are copied from the source cluster
//! instead of written by a local coordinator.

use std::{
    collections::{BTreeSet, HashSet},
    sync::Arc,
    time::Duration,
};

use futures::future::BoxFuture;
use kafka_protocol::messages::ListTransactionsRequest;
use milena_control::cluster::Topic;
use milena_coordinators::transactions::{Add, Marker, Producer, State};
use milena_crds::partition::PartitionKey;
use milena_replicas::Partition;
use tokio::time::sleep;
use tracing::warn;

use super::{Coordinators, TRANSACTIONS_TOPIC};

/// Interval between checks whether a transaction marker has been mirrored from the source cluster.
const MARKER_CHECK_INTERVAL: Duration = Duration::from_millis(2);
/// How long another broker may take to list its transactions.
const LIST_TIMEOUT: Duration = Duration::from_secs(5);
/// The transaction states in which the coordinator has yet to write commit or abort markers.
const OPEN_STATES: [State; 3] = [State::Ongoing, State::PrepareCommit, State::PrepareAbort];

/// Lets a mirror forward the addition of partitions to a transaction to its source cluster. It is used if a
/// Produce request adds the partitions implicitly (KIP-890).
pub trait PartitionRelay: Send + Sync {
    /// Adds the partitions to the transaction in the mirror's source cluster, and returns that cluster's
    /// error code. If the method or its future returns `None`, only the local transaction coordinator handles
    /// the request.
    fn add_partitions<'a>(&'a self, request: &'a Add) -> Option<BoxFuture<'a, Option<i16>>>;
}

/// Waits until the commit or abort marker of the producer's transaction has been mirrored from the source
/// cluster and is below the local high watermark. Returns false if the partition stops being mirrored, in
/// which case the caller must write the marker.
pub async fn wait_for_source_marker(partition: &Partition, producer: Producer) -> bool {
    let mut marked_before = None;
    while partition.state().mirror.is_some() {
        let closed_end = || {
            let found = partition.with_log(|log| {
                // When the coordinator fences a producer, the marker's epoch is 1 higher than the epoch of
                // the open transaction. So look for an open transaction in both epochs.
                let mut epochs = [producer.epoch, producer.epoch.saturating_sub(1)].into_iter();
                let is_open = epochs.any(|epoch| log.producers().has_open_transaction(producer.id, epoch));
                (!is_open).then(|| log.producers().last_marker(producer.id).map_or(0, |offset| offset + 1))
            });
            found.flatten()
        };
        marked_before = marked_before.or_else(closed_end);
        if marked_before.is_some_and(|end| partition.high_watermark() >= end) {
            return true;
        }
        sleep(MARKER_CHECK_INTERVAL).await;
    }
    false
}

/// Finds and aborts orphaned transactions. They arise if a mirror is cut over while its source cluster is
/// unavailable: the source's open transactions stay open in the local logs, and no local coordinator will
/// ever end them.
#[derive(Default)]
pub struct Orphans {
    /// Partitions that were checked and found free of orphaned transactions, each with its leader epoch at
    /// that time. They are skipped until the leader epoch changes.
    clean: HashSet<(PartitionKey, i32)>,
    /// Partition and first offset of each orphaned transaction found in the previous check.
    suspects: HashSet<(PartitionKey, i64)>,
    /// Metadata of `__transaction_state` at the previous check, to detect that a coordinator has moved.
    coordinated_by: Option<Arc<Topic>>,
}

impl Orphans {
    /// Aborts the open transactions that no transaction coordinator knows about. Covers the partitions of
    /// `mirror` that this broker leads.
    ///
    /// A transaction is aborted only if two consecutive calls find it, and no coordinator has moved in
    /// between. A newly elected coordinator may not have loaded its transactions yet.
    pub async fn abort(&mut self, coordinators: &Coordinators, mirror: &str) {
        let view = coordinators.node.view();
        let mut open = Vec::new();
        for partition in view.hosted.replicas() {
            let (key, state) = (partition.key(), partition.state());
            let is_cut =
                |topic: &Arc<Topic>| topic.mirror.as_deref() == Some(mirror) && state.mirror.is_none();
            let led = (key, state.leader_epoch);
            if self.clean.contains(&led) || !view.image.topic_by_id(key.topic_id).is_some_and(is_cut) {
                continue;
            }
            let Ok(producers) = partition.active_producers() else { continue };
            self.clean.insert(led);
            for one in producers {
                let producer = Producer { id: one.producer_id, epoch: one.producer_epoch };
                let marker =
                    Marker { producer, coordinator_epoch: one.coordinator_epoch.max(0), is_commit: false };
                open.extend(one.current_txn_first_offset.map(|first| (partition, led, first, marker)));
            }
        }
        let suspects = std::mem::take(&mut self.suspects);
        if open.is_empty() {
            return;
        }
        // The loop above added every partition to `clean`. Remove the partitions with open transactions
        // before the await below. If the task is canceled at that await, the next call then checks them
        // again.
        open.iter().for_each(|(_, led, ..)| _ = self.clean.remove(led));
        let topic = view.image.topic(TRANSACTIONS_TOPIC).cloned();
        let is_settled = std::mem::replace(&mut self.coordinated_by, topic.clone()) == topic;
        let Some(known) = open_producers(coordinators, topic.as_deref()).await else { return };
        let mut unclean = HashSet::new();
        for (partition, led, first, marker) in
            open.iter().filter(|(.., marker)| !known.contains(&marker.producer.id))
        {
            unclean.insert(*led);
            self.suspects.insert((led.0, *first));
            let is_open = partition.active_producers().unwrap_or_default().iter().any(|one| {
                (one.producer_id, one.current_txn_first_offset) == (marker.producer.id, Some(*first))
            });
            if is_settled
                && is_open
                && suspects.contains(&(led.0, *first))
                && partition.write_marker(*marker).is_ok()
            {
                let (partition, producer) = (partition.name(), marker.producer.id);
                warn!(
                    partition,
                    producer,
                    first,
                    "aborted a mirrored transaction that was left open by a cutover while the source was unavailable"
                );
            }
        }
        self.clean.extend(open.iter().map(|(_, led, ..)| *led).filter(|led| !unclean.contains(led)));
    }
}

/// Returns the producer ids of the unfinished transactions that this cluster's coordinators know about.
/// Returns `None` if any coordinator does not respond.
async fn open_producers(coordinators: &Coordinators, topic: Option<&Topic>) -> Option<BTreeSet<i64>> {
    let states = topic.into_iter().flat_map(|topic| &topic.partitions);
    let leaders: BTreeSet<i32> = states.map(|state| state.as_ref()?.leader).collect::<Option<_>>()?;
    let filters = OPEN_STATES.iter().map(|state| state.name().into()).collect();
    let request = ListTransactionsRequest::default().with_state_filters(filters);
    let mut open = BTreeSet::new();
    for leader in leaders {
        if leader == coordinators.node.id {
            coordinators.transactions.loaded()?;
            coordinators.transactions.act_on_each(&mut |here, _, _| {
                let all = here.list().filter(|(_, transaction)| OPEN_STATES.contains(&transaction.state));
                open.extend(all.map(|(_, transaction)| transaction.producer.id));
            });
        } else {
            let response = coordinators.peers.ask(leader, 0, &request, LIST_TIMEOUT).await.ok();
            let listed = response.filter(|response| response.error_code == 0)?.transaction_states;
            open.extend(listed.iter().map(|one| one.producer_id.0));
        }
    }
    Some(open)
}
