//! Finds what would be lost by adopting Apache Kafka's data directories.

use std::{
    collections::{BTreeMap, BTreeSet},
    path::PathBuf,
};

use milena_storage::{KafkaDir, PartitionDir};
use uuid::Uuid;

use super::quorum::{self, Quorum};

/// Maximum number of topics that a message names.
const MAX_NAMED_TOPICS: usize = 5;

/// Describes each kind of loss in a sentence, without changing the directories. An unreadable directory is
/// skipped, because opening it reports the error.
#[must_use]
pub fn find_losses(paths: &[PathBuf]) -> Vec<String> {
    let dirs: Vec<KafkaDir> =
        paths.iter().filter_map(|path| KafkaDir::inspect(path).ok().flatten()).collect();
    let log = dirs.iter().find_map(|dir| dir.metadata_log.as_deref());
    let has_partitions = dirs.iter().any(|dir| !dir.partitions.is_empty());
    let mut losses = Vec::new();
    let quorum = match log.map(quorum::read).transpose() {
        Ok(quorum) => quorum,
        Err(error) if has_partitions => {
            losses.push(format!(
                "Kafka's ACLs and topic configs would be dropped, because they cannot be read: {error}."
            ));
            None
        }
        Err(_) => None,
    };
    let acls = quorum.as_ref().map_or(0, |quorum| quorum.acls.len());
    if acls > 0 {
        losses.push(format!("Kafka's {acls} ACL(s) would be dropped, so create them as KafkaUsers."));
    }
    let incomplete = incomplete_topics(dirs.iter().flat_map(|dir| &dir.partitions), quorum.as_ref());
    if !incomplete.is_empty() {
        let named: Vec<&str> = incomplete.iter().take(MAX_NAMED_TOPICS).map(String::as_str).collect();
        losses.push(format!(
            "{} topic(s) lack partitions, which would start empty: {}. They are on other brokers, or in log \
             directories that are not listed.",
            incomplete.len(),
            named.join(", ")
        ));
    }
    losses
}

/// Describes the topics that have some of their partitions on disk, but not all. Without a metadata log, only
/// gaps below a topic's highest partition are found.
fn incomplete_topics<'a>(
    on_disk: impl Iterator<Item = &'a PartitionDir>,
    quorum: Option<&Quorum>,
) -> Vec<String> {
    let mut topics: BTreeMap<(&str, Uuid), BTreeSet<i32>> = BTreeMap::new();
    for PartitionDir { topic_partition, topic_id, .. } in on_disk {
        if let Some(id) = topic_id {
            topics.entry((topic_partition.topic(), *id)).or_default().insert(topic_partition.partition());
        }
    }
    let describe = |((name, id), present): ((&str, Uuid), BTreeSet<i32>)| {
        let last = match quorum {
            // A topic that the log does not list was deleted, and is not adopted.
            Some(quorum) => *quorum.topics.get(&id)?.partitions.last_key_value()?.0,
            None => *present.last()?,
        };
        let first_missing = (0..=last).find(|index| !present.contains(index))?;
        let count = i64::from(last) + 1;
        Some(format!("{name} (has {} of {count}, and lacks {name}-{first_missing})", present.len()))
    };
    topics.into_iter().filter_map(describe).collect()
}
