//! Open transactions that no coordinator will end.

use std::{
    collections::{BTreeSet, HashSet},
    sync::Arc,
    time::Duration,
};

use kafka_protocol::messages::ListTransactionsRequest;
use milena_control::cluster::Topic;
use milena_coordinators::transactions::{Marker, Producer, State};
use milena_crds::partition::PartitionKey;
use milena_replicas::Partition;
use tokio::time::sleep;
use tracing::warn;

use super::{Coordinators, TRANSACTIONS_TOPIC};

/// Interval between checks of reopened partitions.
const CHECK_INTERVAL: Duration = Duration::from_secs(1);
/// How long another broker may take to list its transactions.
const LIST_TIMEOUT: Duration = Duration::from_secs(5);
/// The transaction states in which the coordinator has yet to write commit or abort markers.
const OPEN_STATES: [State; 3] = [State::Ongoing, State::PrepareCommit, State::PrepareAbort];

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
        let is_mirrored = |partition: &&Arc<Partition>| {
            view.image
                .topic_by_id(partition.topic_id)
                .is_some_and(|topic| topic.mirror.as_deref() == Some(mirror))
        };
        self.abort_in(coordinators, view.hosted.replicas().filter(is_mirrored).collect()).await;
    }

    /// Waits until the transactions that are open in these partitions have ended, and aborts those that no
    /// coordinator knows about. A coordinator may have skipped their markers while the topic was missing.
    pub async fn resolve(coordinators: Arc<Coordinators>, partitions: Vec<Arc<Partition>>) {
        let oldest_open = |partition: &Partition| {
            partition.active_producers().ok()?.iter().filter_map(|one| one.current_txn_first_offset).min()
        };
        let with_end =
            |partition: Arc<Partition>| Some((partition.with_log(|log| log.log_end_offset())?, partition));
        let mut pending: Vec<_> = partitions.into_iter().filter_map(with_end).collect();
        let mut orphans = Self::default();
        while !pending.is_empty() {
            orphans.clean.clear();
            orphans.abort_in(&coordinators, pending.iter().map(|(_, partition)| partition).collect()).await;
            sleep(CHECK_INTERVAL).await;
            pending.retain(|(end, partition)| oldest_open(partition).is_some_and(|first| first < *end));
        }
    }

    async fn abort_in(&mut self, coordinators: &Coordinators, partitions: Vec<&Arc<Partition>>) {
        let view = coordinators.node.view();
        let mut open = Vec::new();
        for partition in partitions {
            let state = partition.state();
            let led = (partition.key(), state.leader_epoch);
            if self.clean.contains(&led) || state.mirror.is_some() {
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
        let is_missing = || {
            view.image.has_unnamed_topics()
                || coordinators.node.control.expects_partition(TRANSACTIONS_TOPIC, 0)
        };
        if topic.is_none() && is_missing() {
            return;
        }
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
                    "aborted a transaction that no coordinator knows, after a cutover or a restore"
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
