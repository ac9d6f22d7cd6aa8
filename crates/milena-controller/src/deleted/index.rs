//! Indexes the soft-deleted topics, so that the cost of a plan does not depend on their number.

use std::collections::{BTreeMap, BTreeSet, HashMap};
use std::sync::Arc;

use k8s_openapi::jiff::Timestamp;
use milena_crds::deleted::DeletedTopic;
use uuid::Uuid;

/// A key that sorts topics by the time of their deletion. The stored time has whole seconds, so the time of
/// the client's request breaks ties.
type DeletionOrder = (Timestamp, Option<i64>);

/// The soft-deleted topics in the KafkaPartitions objects.
#[derive(Clone, Debug, Default)]
pub(crate) struct SoftDeletedTopics {
    topics: HashMap<Uuid, SoftDeletedTopic>,
    by_age: BTreeSet<(DeletionOrder, Uuid)>,
    by_name: HashMap<String, BTreeSet<(DeletionOrder, Uuid)>>,
    /// The topics that Kafka clients have deleted.
    by_clients: BTreeSet<(DeletionOrder, Uuid)>,
    /// Number of partitions of the topics in `by_clients`.
    client_partitions: usize,
    /// Number of soft-deleted partitions in each KafkaPartitions object.
    chunk_partitions: BTreeMap<u32, usize>,
    touched: BTreeSet<String>,
    /// Number of topics that were read from the index.
    #[cfg(test)]
    pub(crate) reads: std::cell::Cell<usize>,
}

#[derive(Clone, Debug)]
pub(crate) struct SoftDeletedTopic {
    /// The soft-deletion record from one of the topic's KafkaPartitions objects, without the partition
    /// states.
    pub(crate) topic: Arc<DeletedTopic>,
    /// Number of the topic's partitions in each KafkaPartitions object.
    pub(crate) chunks: BTreeMap<u32, usize>,
}

impl SoftDeletedTopic {
    /// Returns the number of partitions that count toward the limit for Kafka clients.
    pub(crate) fn client_partitions(&self) -> usize {
        if self.topic.by_client_ms.is_some() { self.chunks.values().sum() } else { 0 }
    }
}

impl SoftDeletedTopics {
    /// Updates or removes one KafkaPartitions object's record of a soft-deleted topic. A record that cannot
    /// be parsed is not indexed.
    pub(crate) fn replace(&mut self, chunk: u32, id: Uuid, text: Option<&String>) {
        let known = self.remove(id);
        if let Some(mut topic) = text.and_then(|text| DeletedTopic::read(text)) {
            let count = std::mem::take(&mut topic.partitions).len();
            self.touched.insert(topic.name().to_owned());
            let topic = Arc::new(topic);
            let mut deleted =
                known.unwrap_or_else(|| SoftDeletedTopic { topic: topic.clone(), chunks: BTreeMap::new() });
            // A topic can span several KafkaPartitions objects, and each of them stores the deletion time.
            // The times can differ, because after an etcd restore they are reset one object at a time. Use
            // the latest time. They are also marked as deleted by a client one object at a time.
            if deletion_order(&topic) >= deletion_order(&deleted.topic) {
                deleted.topic = topic;
            }
            deleted.chunks.insert(chunk, count);
            self.insert(id, deleted);
        } else if let Some(mut deleted) = known {
            deleted.chunks.remove(&chunk);
            if deleted.chunks.is_empty() {
                self.touched.insert(deleted.topic.name().to_owned());
            } else {
                self.insert(id, deleted);
            }
        }
    }

    fn insert(&mut self, id: Uuid, deleted: SoftDeletedTopic) {
        let key = (deletion_order(&deleted.topic), id);
        self.by_age.insert(key);
        self.by_name.entry(deleted.topic.name().to_owned()).or_default().insert(key);
        if deleted.topic.by_client_ms.is_some() {
            self.by_clients.insert(key);
        }
        self.client_partitions += deleted.client_partitions();
        for (chunk, count) in &deleted.chunks {
            *self.chunk_partitions.entry(*chunk).or_default() += count;
        }
        self.topics.insert(id, deleted);
    }

    fn remove(&mut self, id: Uuid) -> Option<SoftDeletedTopic> {
        let deleted = self.topics.remove(&id)?;
        let key = (deletion_order(&deleted.topic), id);
        self.by_age.remove(&key);
        if let Some(keys) = self.by_name.get_mut(deleted.topic.name()) {
            keys.remove(&key);
            if keys.is_empty() {
                self.by_name.remove(deleted.topic.name());
            }
        }
        self.by_clients.remove(&key);
        self.client_partitions -= deleted.client_partitions();
        for (chunk, count) in &deleted.chunks {
            self.chunk_partitions.entry(*chunk).and_modify(|total| *total -= count);
        }
        Some(deleted)
    }

    /// Returns the names of the topics whose soft-deletion record was added, changed or removed since the
    /// last call.
    pub(crate) fn take_touched(&mut self) -> BTreeSet<String> {
        std::mem::take(&mut self.touched)
    }

    pub(crate) fn get(&self, id: Uuid) -> Option<&SoftDeletedTopic> {
        #[cfg(test)]
        self.reads.set(self.reads.get() + 1);
        self.topics.get(&id)
    }

    pub(crate) fn len(&self) -> usize {
        self.topics.len()
    }

    /// Returns all topics, oldest deletion first.
    pub(crate) fn oldest_first(&self) -> impl Iterator<Item = (Uuid, &SoftDeletedTopic)> {
        self.by_age.iter().filter_map(|(_, id)| Some((*id, self.get(*id)?)))
    }

    /// Returns the topics that Kafka clients have deleted, oldest deletion first.
    pub(crate) fn deleted_by_clients(&self) -> impl Iterator<Item = (Uuid, &SoftDeletedTopic)> {
        self.by_clients.iter().filter_map(|(_, id)| Some((*id, self.get(*id)?)))
    }

    /// Returns the number of partitions that Kafka clients have deleted.
    pub(crate) fn client_partitions(&self) -> usize {
        self.client_partitions
    }

    /// Returns the number of soft-deleted partitions in each KafkaPartitions object. The objects keep space free
    /// for these partitions in case their topics are restored.
    pub(crate) fn chunk_partitions(&self) -> &BTreeMap<u32, usize> {
        &self.chunk_partitions
    }

    /// Returns the most recently deleted topic with this name.
    pub(super) fn last_named(&self, name: &str) -> Option<&SoftDeletedTopic> {
        let (_, id) = self.by_name.get(name)?.last()?;
        self.get(*id)
    }
}

fn deletion_order(topic: &DeletedTopic) -> DeletionOrder {
    (topic.deleted.0, topic.by_client_ms)
}
