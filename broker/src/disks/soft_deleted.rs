//! Soft-deleted topics (safety rule 12): their sizes, and the transactions that were open when they were deleted.

use std::{
    collections::{HashMap, HashSet},
    sync::Arc,
};

use milena_control::cluster::{ClusterImage, Topic};
use milena_coordinators::transactions::{Marker, Producer};
use milena_coordinators_io::{Coordinators, Orphans};
use milena_node::node::Node;
use milena_replicas::{Partition, View};
use milena_storage::StorageError;
use tracing::{error, info};
use uuid::Uuid;

/// Replicas whose logs were reopened after their topic had been soft-deleted or missing.
#[derive(Default)]
pub(crate) struct Reopened {
    /// Topics that this process has seen as soft-deleted, and that are not served again yet.
    deleted: HashSet<Uuid>,
    /// Replicas that wait for a leader, or for the other logs of their topic.
    replicas: Vec<Arc<Partition>>,
}

impl Reopened {
    /// Remembers which of these topics are soft-deleted.
    pub(crate) fn note_deleted(
        &mut self,
        node: &Node,
        image: &ClusterImage,
        ids: impl Iterator<Item = Uuid>,
    ) {
        let rollback = node.control.rollback_report();
        self.deleted.extend(
            ids.filter(|id| image.soft_deleted.contains_key(id) && !rollback.missing.contains_key(id)),
        );
    }

    /// Remembers all soft-deleted topics, and forgets those that are served again or purged. `image` is the visible image.
    pub(crate) fn follow_deletions(&mut self, node: &Node, image: &ClusterImage) {
        self.note_deleted(node, image, image.soft_deleted.keys().copied());
        let is_served = |topic: &Arc<Topic>| {
            topic.partitions.iter().all(|state| state.as_ref().is_some_and(|state| state.leader.is_some()))
        };
        self.deleted.retain(|id| image.known.contains(id) && !image.topic_by_id(*id).is_some_and(is_served));
    }

    pub(crate) fn add(&mut self, replicas: impl Iterator<Item = Arc<Partition>>) {
        self.replicas.extend(replicas);
    }

    /// Ends the open transactions of the replicas that this broker now leads. If a topic was only missing, its
    /// coordinators decide, because they may still commit these transactions.
    pub(crate) fn end_transactions(&mut self, coordinators: &Arc<Coordinators>, view: &View) {
        let is_visible = |replica: &Partition| view.image.names.contains_key(&replica.topic_id);
        let led = self.replicas.extract_if(.., |replica| is_visible(replica) && replica.is_leader());
        let (deleted, missing): (Vec<_>, Vec<_>) =
            led.partition(|replica| self.deleted.contains(&replica.topic_id));
        for replica in deleted {
            tokio::task::spawn_blocking(move || end_open_transactions(&replica));
        }
        if !missing.is_empty() {
            tokio::spawn(Orphans::resolve(coordinators.clone(), missing));
        }
        self.replicas.retain(|replica| {
            let is_waiting = !is_visible(replica) || replica.state().leader.is_none();
            is_waiting && view.image.known.contains(&replica.topic_id)
        });
    }
}

/// Aborts the open transactions in a partition of a topic that was soft-deleted and then restored. Their
/// coordinators have forgotten these transactions and would never end them. The abort marker bumps the
/// producer epoch, which fences a producer that still uses its transaction.
fn end_open_transactions(replica: &Partition) {
    let Ok(producers) = replica.active_producers() else { return };
    for open in producers.iter().filter(|producer| producer.current_txn_first_offset.is_some()) {
        let producer = Producer { id: open.producer_id, epoch: open.producer_epoch.saturating_add(1) };
        let marker = Marker { producer, coordinator_epoch: open.coordinator_epoch.max(0), is_commit: false };
        match replica.write_marker(marker) {
            Ok(_) => info!(
                partition = %replica.name(), producer = open.producer_id,
                "aborted a transaction that was open when the topic was deleted"
            ),
            Err(error) => error!(
                partition = %replica.name(), producer = open.producer_id, error = %error.message,
                "cannot abort a transaction that was open when the topic was deleted; run the `milena transactions abort` \
                 command that `milena health` shows"
            ),
        }
    }
}

/// Returns the bytes that soft-deleted and missing topics use on this broker, by topic ID.
pub(crate) fn sizes_of_restorable(node: &Node) -> Result<HashMap<Uuid, u64>, StorageError> {
    let view = node.view();
    let rollback = node.control.rollback_report();
    let is_restorable =
        |id: &Uuid| view.image.soft_deleted.contains_key(id) || rollback.missing.contains_key(id);
    let mut sizes: HashMap<Uuid, u64> = HashMap::new();
    for dir in node.dirs.in_service() {
        for id in dir.unserved_topics().into_iter().map(|topic| topic.id).filter(is_restorable) {
            let size = sizes.entry(id).or_default();
            *size = size.saturating_add(dir.unserved_usage(id)?.bytes);
        }
    }
    Ok(sizes)
}
