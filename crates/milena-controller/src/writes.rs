//! Accumulates the changes to KafkaPartitions objects during one call to `Controller::plan`.

use std::collections::{BTreeMap, BTreeSet};

use k8s_openapi::jiff::{SignedDuration, Timestamp};
use milena_crds::{
    KafkaPartitionsSpec,
    partition::{PartitionKey, PartitionState},
};
use uuid::Uuid;

use crate::{
    chunks::{ChunkAllocator, Chunks},
    deleted::SoftDeletedTopic,
    placement::{Batches, Model},
    plan::{ChunkWrite, PartitionRun},
};

/// How long a deleted topic's id stays in the KafkaPartitions objects. A broker that was down for longer does
/// not learn of the deletion, so it keeps the topic's logs on disk without serving them.
const DELETION_RECORD_RETENTION: SignedDuration = SignedDuration::from_hours(7 * 24);
/// Maximum number of deleted topic ids per KafkaPartitions object. The oldest are dropped first.
const MAX_DELETED: usize = 512;

/// The changes that one call to `Controller::plan` makes, with one write per KafkaPartitions object
/// regardless of how many partitions change.
pub(crate) struct Writes<'a> {
    pub(crate) chunks: &'a Chunks,
    cluster: &'a str,
    pub(crate) now: Timestamp,
    objects: BTreeMap<u32, KafkaPartitionsSpec>,
    /// The ranges of new partitions of topics that span several KafkaPartitions objects. They must be written
    /// in partition order, so that a failure leaves no gap. See [`crate::Plan::runs`].
    pub(crate) runs: Vec<PartitionRun>,
    /// The allocator that chooses a KafkaPartitions object for each new partition. It is created on first
    /// use.
    room: Option<ChunkAllocator>,
    /// The placement model with the pending writes. It is created on first use.
    pub(crate) model: Option<Model>,
    pub(crate) batches: Batches,
    /// Whether to pin each partition of a requested reassignment. The placer keeps this between plans, because a
    /// completed reassignment no longer shows whether it changed the replication factor.
    pub(crate) should_pin: BTreeMap<PartitionKey, bool>,
    /// The first new partition of each topic for which the model has chosen replicas.
    pub(crate) placed: Vec<PartitionKey>,
    /// The partitions to which a planned move gives a new preferred leader without a copy.
    pub(crate) reordered: Vec<PartitionKey>,
}

impl<'a> Writes<'a> {
    pub(crate) fn new(chunks: &'a Chunks, cluster: &'a str, now: Timestamp) -> Self {
        Self {
            chunks,
            cluster,
            now,
            objects: BTreeMap::new(),
            runs: Vec::new(),
            room: None,
            model: None,
            batches: Batches::default(),
            should_pin: BTreeMap::new(),
            placed: Vec::new(),
            reordered: Vec::new(),
        }
    }

    /// Returns a KafkaPartitions object without the planned changes.
    pub(crate) fn before(&self, chunk: u32) -> Option<&'a KafkaPartitionsSpec> {
        self.chunks.objects().get(&chunk)
    }

    /// Returns the mutable copy of a KafkaPartitions object that collects the planned changes.
    pub(crate) fn object(&mut self, chunk: u32) -> &mut KafkaPartitionsSpec {
        let (chunks, cluster) = (self.chunks, self.cluster);
        self.objects.entry(chunk).or_insert_with(|| match chunks.objects().get(&chunk) {
            Some(spec) => spec.clone(),
            None => KafkaPartitionsSpec { cluster: cluster.to_owned(), ..KafkaPartitionsSpec::default() },
        })
    }

    pub(crate) fn put(&mut self, chunk: u32, key: PartitionKey, state: &PartitionState) {
        self.object(chunk).partitions.insert(key.to_string(), state.to_string());
    }

    /// Replaces the state of an existing partition. `name` is the partition key as text.
    pub(crate) fn replace(&mut self, chunk: u32, name: &str, state: &PartitionState) {
        if let Some(text) = self.object(chunk).partitions.get_mut(name) {
            *text = state.to_string();
        }
    }

    /// Returns whether the pending writes change a partition's state.
    pub(crate) fn has_changed(&self, chunk: u32, key: PartitionKey) -> bool {
        let name = key.to_string();
        let before = self.before(chunk).and_then(|spec| spec.partitions.get(&name));
        self.objects.get(&chunk).is_some_and(|spec| spec.partitions.get(&name) != before)
    }

    /// Returns whether a partition is on hold after an etcd restore, waiting for its latest state to be
    /// recovered from the brokers. Takes the pending writes into account.
    pub(crate) fn is_held(&self, chunk: u32, key: PartitionKey) -> bool {
        let object = self.objects.get(&chunk).or_else(|| self.before(chunk));
        object.is_some_and(|object| object.held.contains_key(&key.to_string()))
    }

    /// Returns the allocator that assigns new partitions to KafkaPartitions objects, taking the pending
    /// writes into account.
    pub(crate) fn room(&mut self) -> &mut ChunkAllocator {
        self.room.get_or_insert_with(|| ChunkAllocator::new(self.chunks))
    }

    /// Permanently deletes a topic: removes its partitions and records the deletion in each KafkaPartitions
    /// object that held any of them.
    pub(crate) fn delete(&mut self, topic: Uuid) {
        let prefix = format!("{}/", topic.as_hyphenated());
        let mut chunks = self.chunks_of(topic);
        chunks.extend(self.deleted(topic).into_iter().flat_map(|deleted| deleted.chunks.keys().copied()));
        if chunks.is_empty() {
            // No KafkaPartitions object holds a partition of this topic, but brokers have logs for it on
            // disk. Record the deletion in the first object, so that the brokers remove those logs.
            chunks.push(self.chunks.objects().keys().next().copied().unwrap_or_default());
        }
        let (now, text) = (self.now, self.now.to_string());
        for chunk in chunks {
            let object = self.object(chunk);
            object.partitions.retain(|key, _| !key.starts_with(&prefix));
            object.remote.retain(|key, _| !key.starts_with(&prefix));
            object.restorable.remove(&topic.to_string());
            object.held.retain(|key, _| !key.starts_with(&prefix));
            object.deleted.insert(topic.as_hyphenated().to_string(), text.clone());
            forget_old(&mut object.deleted, now);
        }
    }

    /// Returns whether a topic's deletion is recorded in a KafkaPartitions object or in the pending writes.
    pub(crate) fn is_deleted(&self, topic: Uuid) -> bool {
        let id = topic.as_hyphenated().to_string();
        let known = self.chunks.objects().values();
        self.objects.values().chain(known).any(|object| object.deleted.contains_key(&id))
    }

    /// Returns the indexes of the KafkaPartitions objects that hold a topic's partitions.
    pub(crate) fn chunks_of(&self, topic: Uuid) -> Vec<u32> {
        self.chunks.chunks_of(topic).collect()
    }

    /// Returns a topic's partition count without the pending writes.
    pub(crate) fn known_partitions(&self, topic: Uuid) -> usize {
        self.chunks.partitions(topic).len()
    }

    /// Returns the soft-deleted topic with this id.
    pub(crate) fn deleted(&self, topic: Uuid) -> Option<&'a SoftDeletedTopic> {
        self.chunks.deleted().get(topic)
    }

    /// Returns whether a topic has partitions or is soft-deleted.
    pub(crate) fn is_known(&self, topic: Uuid) -> bool {
        self.chunks.chunks_of(topic).next().is_some() || self.deleted(topic).is_some()
    }

    /// Returns the writes: every changed KafkaPartitions object, plus the `absent` objects that must be
    /// re-created.
    pub(crate) fn finish(mut self, absent: &BTreeSet<u32>) -> Vec<ChunkWrite> {
        for chunk in absent {
            self.object(*chunk);
        }
        let chunks = self.chunks;
        let write = |(chunk, mut spec): (u32, KafkaPartitionsSpec)| {
            let there = chunks.objects().get(&chunk);
            let create = there.is_none() || absent.contains(&chunk);
            if !create && there == Some(&spec) {
                return None;
            }
            spec.remove_ended_moves();
            Some(ChunkWrite { chunk, create, spec })
        };
        self.objects.into_iter().filter_map(write).collect()
    }
}

fn forget_old(deleted: &mut BTreeMap<String, String>, now: Timestamp) {
    let when = |text: &String| text.parse::<Timestamp>().unwrap_or(Timestamp::MIN);
    deleted.retain(|_, time| now.duration_since(when(time)) < DELETION_RECORD_RETENTION);
    while deleted.len() > MAX_DELETED {
        let oldest = deleted.iter().min_by_key(|(_, time)| when(time)).map(|(id, _)| id.clone());
        let Some(oldest) = oldest else { return };
        deleted.remove(&oldest);
    }
}
