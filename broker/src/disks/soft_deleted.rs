//! Logs of soft-deleted topics (safety rule 12). They are closed and hidden, and are found again by topic ID,
//! even if the topic is restored under another name.

use std::{
    collections::{HashMap, HashSet},
    sync::Arc,
};

use milena_control::{
    BrokerReport,
    cluster::{ClusterImage, Topic},
};
use milena_coordinators::transactions::{Marker, Producer};
use milena_coordinators_io::{Coordinators, Orphans};
use milena_crds::deleted::PermanentDeletions;
use milena_node::node::Node;
use milena_records::deletion;
use milena_replicas::{Hosted, Partition};
use milena_storage::{CheckpointedOffsets, LogDir, LogDirs, PartitionDir, StorageError, TopicPartition};
use tracing::{error, info, warn};
use uuid::Uuid;

/// Closes the replica of a soft-deleted topic, and keeps its log on disk.
pub(crate) fn close_soft_deleted(replica: &Partition, dir: &LogDir) {
    let (high_watermark, cleaned_to) = (replica.high_watermark(), replica.cleaned_to().unwrap_or(0));
    let Some(mut log) = replica.take_log() else { return };
    let log_start_offset = log.log_start_offset();
    let tp = TopicPartition::new(replica.topic.clone(), replica.index);
    let closed = log.close_clean().and_then(|recovery_point| {
        dir.mark_soft_deleted(
            &tp,
            CheckpointedOffsets { recovery_point, log_start_offset, high_watermark, cleaned_to },
        )
    });
    match closed {
        Ok(()) => {
            info!(partition = %tp, topic_id = %replica.topic_id, "closed the log of a soft-deleted topic")
        }
        Err(error) => warn!(partition = %tp, %error, "cannot cleanly close the log of a soft-deleted topic"),
    }
}

/// Returns the logs in a directory that are not open.
///
/// # Errors
/// The directory cannot be read.
pub(crate) fn closed(dir: &LogDir, hosted: &Hosted) -> Result<Vec<PartitionDir>, StorageError> {
    let here = hosted.replicas().filter(|replica| replica.lies_in(dir));
    let open: HashSet<TopicPartition> =
        here.map(|replica| TopicPartition::new(replica.topic.clone(), replica.index)).collect();
    dir.closed(|tp| open.contains(tp))
}

/// Finds the logs of the `wanted` replicas by topic ID, and renames each log to its partition's path. Another
/// topic's log at that path is moved out of the way first. Returns the log directory of each log found.
/// The disks are searched only if `may_exist` accepts one of the topic IDs.
///
/// A log at that path that has lost its topic ID counts as found, unless another log has the ID.
///
/// # Errors
/// A directory cannot be read or modified.
pub(crate) fn relocate_by_topic_id(
    dirs: &LogDirs,
    hosted: &Hosted,
    wanted: &[(TopicPartition, Uuid)],
    may_exist: impl Fn(Uuid) -> bool,
) -> Result<HashMap<TopicPartition, Arc<LogDir>>, StorageError> {
    let mut found = HashMap::new();
    for (tp, _) in wanted {
        for dir in dirs.holding(tp) {
            if dir.topic_id(tp)?.is_some() {
                dir.set_aside(tp)?;
            } else {
                found.insert(tp.clone(), dir.clone());
            }
        }
    }
    if !wanted.iter().any(|(_, id)| may_exist(*id)) {
        return Ok(found);
    }
    let mut closed_topics: HashMap<(Uuid, i32), (&Arc<LogDir>, PartitionDir)> = HashMap::new();
    for dir in dirs.in_service() {
        for log in closed(dir, hosted)? {
            if let Some(id) = log.topic_id {
                closed_topics.insert((id, log.topic_partition.partition()), (dir, log));
            }
        }
    }
    for (tp, id) in wanted {
        if let Some((dir, log)) = closed_topics.remove(&(*id, tp.partition())) {
            if let Some(without_id) = found.remove(tp) {
                without_id.set_aside(tp)?;
            }
            dir.rename_to_partition(&log, tp)?;
            info!(partition = %tp, topic_id = %id, from = %log.path.display(), "found the log by topic ID and moved it into place");
            found.insert(tp.clone(), dir.clone());
        }
    }
    Ok(found)
}

/// Replicas whose logs were reopened after their topic had been soft-deleted or missing.
#[derive(Default)]
pub(crate) struct Reopened {
    /// Topics that this process has seen as soft-deleted, and that are not served again yet.
    deleted: HashSet<Uuid>,
    /// Replicas that wait for a leader.
    replicas: Vec<Arc<Partition>>,
}

impl Reopened {
    /// Adds replicas, and ends the open transactions of those that this broker now leads. If a topic was only
    /// missing, its coordinators decide, because they may still commit these transactions.
    pub(crate) fn end_transactions(
        &mut self,
        node: &Node,
        coordinators: &Arc<Coordinators>,
        image: &ClusterImage,
        new: Vec<Arc<Partition>>,
    ) {
        let rollback = node.control.rollback_report();
        self.deleted.extend(image.soft_deleted.keys().filter(|id| !rollback.missing.contains_key(id)));
        self.replicas.extend(new);
        let led = self.replicas.extract_if(.., |replica| replica.is_leader());
        let (deleted, missing): (Vec<_>, Vec<_>) =
            led.partition(|replica| self.deleted.contains(&replica.topic_id));
        for replica in deleted {
            tokio::task::spawn_blocking(move || end_open_transactions(&replica));
        }
        if !missing.is_empty() {
            tokio::spawn(Orphans::resolve(coordinators.clone(), missing));
        }
        self.replicas.retain(|replica| replica.state().leader.is_none());
        let is_served = |topic: &Arc<Topic>| {
            topic.partitions.iter().all(|state| state.as_ref().is_some_and(|state| state.leader.is_some()))
        };
        self.deleted.retain(|id| image.known.contains(id) && !image.topic_by_id(*id).is_some_and(is_served));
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
    let (view, rollback) = (node.view(), node.control.rollback_report());
    let topics = view.image.soft_deleted.keys().chain(rollback.missing.keys()).copied().collect();
    sizes_of_closed(&node.dirs, &view.hosted, &topics)
}

fn sizes_of_closed(
    dirs: &LogDirs,
    hosted: &Hosted,
    topics: &HashSet<Uuid>,
) -> Result<HashMap<Uuid, u64>, StorageError> {
    let mut sizes: HashMap<Uuid, u64> = HashMap::new();
    if topics.is_empty() {
        return Ok(sizes);
    }
    for dir in dirs.in_service() {
        for log in closed(dir, hosted)? {
            if let Some(id) = log.topic_id.filter(|id| topics.contains(id)) {
                let size = sizes.entry(id).or_default();
                *size = size.saturating_add(dir.size_of(&log)?);
            }
        }
    }
    Ok(sizes)
}

/// Purges soft-deleted topics when a disk is low on space, before writes have to be rejected. The oldest
/// topics that together free enough space are purged, on all brokers.
pub(crate) fn purge_if_low_on_space(dirs: &LogDirs, node: &Node) {
    let view = node.view();
    let mut short = dirs.in_service().filter(|dir| dir.is_low_on_space()).peekable();
    // Do not purge a topic while deleted log files are still being removed from disk, because their removal
    // may free enough space.
    if view.image.soft_deleted.is_empty() || short.peek().is_none() || node.remover.is_busy() {
        return;
    }
    let rollback = node.control.rollback_report();
    for dir in short {
        let Ok(mut logs) = closed(dir, &view.hosted) else { continue };
        let topic_of = |log: &PartitionDir| {
            let may_purge =
                |id: &Uuid| deletion::may_purge_topic(dir.is_low_on_space(), rollback.may_be_missing(*id));
            let id = log.topic_id.filter(may_purge)?;
            Some((id, view.image.soft_deleted.get(&id)?))
        };
        logs.sort_by_cached_key(|log| topic_of(log).map(|(id, it)| (it.deleted.0, it.by_client_ms, id)));
        let (mut purged, mut missing_bytes) = (PermanentDeletions::default(), dir.missing_space());
        for log in &logs {
            let Some((id, topic)) = topic_of(log) else { continue };
            if purged.0.insert(id, topic.uid).is_none() {
                warn!(
                    directory = %dir.path().display(), topic = topic.name(), topic_id = %id,
                    "low on disk space; permanently deleting the oldest soft-deleted topic"
                );
            }
            missing_bytes = missing_bytes.saturating_sub(dir.size_of(log).unwrap_or(u64::MAX));
            if missing_bytes == 0 {
                break;
            }
        }
        if !purged.0.is_empty() {
            node.report(BrokerReport::PurgeTopics(purged));
        }
    }
}

#[cfg(test)]
mod tests {
    use milena_storage::{LogConfig, Owner};

    use super::*;

    #[test]
    fn logs_are_found_by_the_ids_of_their_topics() {
        let folder = tempfile::tempdir().unwrap();
        let paths = ["a", "b"].map(|name| folder.path().join(name));
        let dirs = LogDirs::open(&paths, Owner { cluster_id: None, node_id: 0 }).unwrap();
        let [old, new, third] = [1, 2, 3].map(Uuid::from_u128);
        let create = |dir: usize, name: &str, id| {
            let tp = TopicPartition::new(name, 0);
            dirs.opened()[dir].create_log(&tp, id, Arc::new(LogConfig::default()), 0).unwrap();
            tp
        };
        // The log of topic `old` is at `sample-0`, the path that topic `new` needs. The log of `new` is at
        // `elsewhere-0`, in the second log directory.
        let (sample, other) = (create(0, "sample", old), create(1, "elsewhere", new));
        let wanted = [
            (sample.clone(), new),
            (TopicPartition::new("back", 0), old),
            (TopicPartition::new("none", 0), third),
        ];
        let found = relocate_by_topic_id(&dirs, &Hosted::default(), &wanted, |_| true).unwrap();
        assert_eq!(found.len(), 2);
        assert_eq!(found[&sample].path(), paths[1]);
        assert_eq!(found[&wanted[1].0].path(), paths[0]);
        assert!(dirs.holding(&other).is_empty() && !paths[0].join("sample-0").exists());
        assert!(paths[1].join("sample-0").exists() && paths[0].join("back-0").exists());
    }
}
