//! An on-disk cache of the newest metadata that this broker has seen.
//!
//! The broker starts from the cache while the API server is down (safety rule 10), and uses it to reject
//! older partition states (safety rule 13).
//!
//! Changes are appended to a file, which is rewritten when it has doubled in size. If the broker has several
//! log directories, two of them hold a copy of the file.
//!
//! The state of a partition with a replica on this broker is synced to disk before the broker acts on it.
//! Other metadata is written without a sync. If a write fails, the broker keeps using the states on disk
//! until a retry succeeds.
//!
//! The only exception to syncing first is a partition state change that this broker made as the leader. It
//! acts on that change as soon as the API server accepts it. The change reaches the disk a few milliseconds
//! later, when the watch delivers it.

mod copies;
mod file;

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::{
        Arc,
        atomic::{AtomicBool, Ordering},
    },
};

use arc_swap::ArcSwap;
use imbl::{HashMap, ordmap::DiffItem};
use milena_control::cluster::{ClusterImage, Settings, Topic, Users};
use milena_crds::partition::{Generation, Offline, PartitionKey, PartitionState};
use tracing::{error, info};
use uuid::Uuid;

use super::{outage::Outage, retention_guard::History};
use copies::Copies;
use file::Record;

pub use copies::CacheLocation;
pub use file::FileError;

/// The newest metadata seen, and the files that store it.
pub struct MetadataCache {
    broker: i32,
    /// The cached image, with the newest state ever seen of each partition.
    image: ClusterImage,
    /// Topics that disappeared from the cluster metadata although no deletion was recorded. A new KafkaTopic
    /// can adopt such a topic's ID and records (safety rule 12). A topic is kept here only if it has
    /// replicas on this broker, or belonged to an earlier KafkaCluster of the same name.
    missing: HashMap<Uuid, Missing>,
    history: History,
    broker_epoch: i32,
    resumable: bool,
    copies: Copies,
    /// Whether the cache files must be rewritten in full, because a write failed or this broker process has
    /// not written them yet.
    rewrite: bool,
    /// Whether writing the newest metadata image to disk failed.
    missed: bool,
    /// Whether the cache files are out of date because a write to them failed.
    behind: Arc<AtomicBool>,
    outage: Outage,
    /// Partitions whose state from the API server was rejected because the cache has a newer state. Used to
    /// log each such partition only once.
    refused: BTreeSet<(Uuid, usize)>,
    /// A snapshot of the cache, for responding to the operator's queries.
    shared: Arc<ArcSwap<CachedMetadata>>,
}

/// A topic that disappeared from the cluster metadata without a recorded deletion. Its logs may still exist.
#[derive(Clone)]
struct Missing {
    topic: Arc<Topic>,
    /// Whether the topic was soft-deleted. The broker remembers this even if the KafkaPartitions objects that
    /// record the deletion are lost.
    deleted: bool,
}

/// An immutable snapshot of the cache.
#[derive(Default)]
pub struct CachedMetadata {
    pub(crate) image: ClusterImage,
    missing: HashMap<Uuid, Missing>,
}

impl CachedMetadata {
    /// Returns the topics that disappeared without a recorded deletion.
    pub(crate) fn missing(&self) -> impl Iterator<Item = &Arc<Topic>> {
        self.missing.values().map(|missing| &missing.topic)
    }

    /// Returns whether a missing topic was soft-deleted.
    pub(crate) fn was_soft_deleted(&self, id: Uuid) -> bool {
        self.missing.get(&id).is_some_and(|missing| missing.deleted)
    }

    /// Returns the newest state ever seen of a partition.
    pub(crate) fn state(&self, key: &PartitionKey) -> Option<&PartitionState> {
        let missing = || self.missing.get(&key.topic_id).map(|missing| &missing.topic);
        let topic = self.image.topic_by_id(key.topic_id).or_else(missing)?;
        topic.partition(key.partition)
    }
}

impl MetadataCache {
    /// Loads the newest of the cache files that the previous incarnation wrote. A corrupt tail is ignored.
    ///
    /// # Errors
    /// Files exist but none is readable, or one has an unknown format.
    pub fn open(
        homes: Vec<CacheLocation>,
        broker: i32,
        generation: Generation,
    ) -> Result<MetadataCache, FileError> {
        let (copies, contents) = Copies::open(homes, generation)?;
        let mut contents = contents.into_iter();
        let newest = contents.next().unwrap_or_default();
        let mut memory = MetadataCache {
            broker,
            image: ClusterImage::default(),
            missing: HashMap::new(),
            history: History::default(),
            broker_epoch: 0,
            // The broker may start from the cache only if its log generation is the same as when the cache
            // was written. A changed generation means that the logs may have lost records, so the broker must
            // wait for the API server (safety rule 3).
            resumable: newest.generation == Some(generation),
            copies,
            rewrite: true,
            missed: false,
            behind: Arc::default(),
            outage: Outage::default(),
            refused: BTreeSet::new(),
            shared: Arc::default(),
        };
        for record in newest.records {
            memory.replay(record);
        }
        for older in contents.filter(|older| older.number < newest.number) {
            memory.compare(&older.records);
        }
        memory.share();
        Ok(memory)
    }

    /// Takes from an older copy of the cache file any partition state that is newer than the loaded state.
    /// The older copy can have such states if it was written while the log directory with the other copy was
    /// offline.
    fn compare(&mut self, records: &[Record]) {
        for old in records.iter().filter_map(Record::topic) {
            if let Some(known) = self.image.topic_by_id(old.id).cloned() {
                self.image.put_topic(Arc::new(self.newest(Some(&old), &known)));
            }
        }
    }

    fn replay(&mut self, record: Record) {
        match record {
            Record::Cluster { id, settings, own, groups, authorization } => {
                let authorization = authorization.map(Arc::new);
                self.image.users = Arc::new(Users { authorization, ..Users::default() });
                self.image.cluster_id = Arc::from(id);
                self.image.settings =
                    Arc::new(Settings { all: settings, own, groups, ..Settings::default() });
            }
            Record::Broker { id, .. } => {
                if let Some(broker) = record.broker() {
                    self.image.brokers.insert(id, broker);
                }
            }
            Record::BrokerGone { id } => {
                self.image.brokers.remove(&id);
            }
            Record::Topic { .. } => {
                if let Some(topic) = record.topic() {
                    self.missing.remove(&topic.id);
                    self.image.put_topic(Arc::new(topic));
                }
            }
            Record::TopicGone { id } => {
                self.image.remove_topic(id);
                self.missing.remove(&id);
            }
            Record::TopicMissing { id, deleted } => {
                let earlier = self.missing.remove(&id).map(|missing| missing.topic);
                if let Some(topic) = self.image.topic_by_id(id).cloned().or(earlier) {
                    self.missing.insert(id, Missing { topic, deleted });
                }
                self.image.remove_topic(id);
            }
            Record::BrokerEpoch { epoch } => self.broker_epoch = epoch,
            Record::History { revisions, restore } => {
                for (id, revision) in revisions {
                    match revision {
                        Some(revision) => self.history.revisions.insert(id, Arc::new(revision)),
                        None => self.history.revisions.remove(&id),
                    };
                }
                if let Some(restore) = restore {
                    self.history.restore = restore;
                }
            }
            // This record only marks the end of a write to the cache file. It changes no metadata.
            Record::Written { .. } => {}
        }
    }

    /// Returns the broker epoch of the previous incarnation, or 0 if it is unknown.
    pub(crate) fn broker_epoch(&self) -> i32 {
        self.broker_epoch
    }

    /// Returns the image to use while the API server is down, or `None` if the cache is empty or cannot be
    /// trusted.
    pub fn resume(&self) -> Option<Arc<ClusterImage>> {
        (self.resumable && !self.image.cluster_id.is_empty()).then(|| {
            let mut image = self.image.clone();
            image.from_cache = true;
            Arc::new(image)
        })
    }

    /// Returns the partitions that this broker led according to the cache, with their leader epochs.
    pub(crate) fn led(&self) -> BTreeMap<PartitionKey, i32> {
        let topics = self.image.topics.values().chain(self.missing.values().map(|missing| &missing.topic));
        let partitions = topics.flat_map(|topic| {
            (0..topic.partition_count()).filter_map(|partition| {
                let state = topic.partition(partition)?;
                let key = PartitionKey { topic_id: topic.id, partition };
                (state.leader == Some(self.broker)).then_some((key, state.leader_epoch))
            })
        });
        partitions.collect()
    }

    /// Returns a handle to the latest snapshot of the cache. The broker reads the snapshot when the operator
    /// asks for the broker's last known partition states.
    pub(crate) fn shared(&self) -> Arc<ArcSwap<CachedMetadata>> {
        self.shared.clone()
    }

    fn share(&self) {
        let (image, missing) = (self.image.clone(), self.missing.clone());
        self.shared.store(Arc::new(CachedMetadata { image, missing }));
    }

    /// Returns the partitions for which the API server last sent an older state than the cached state, as
    /// happens after an etcd restore.
    pub(crate) fn older(&self) -> Offline {
        let key = |(id, index): &(Uuid, usize)| {
            Some(PartitionKey { topic_id: *id, partition: i32::try_from(*index).ok()? })
        };
        Offline::named(self.refused.iter().filter_map(key).collect())
    }

    /// Returns a flag that is set while a failed write to the cache files needs a retry. A shutdown must not
    /// be marked as clean while it is set.
    pub(crate) fn behind(&self) -> Arc<AtomicBool> {
        self.behind.clone()
    }

    /// Returns the saved history of the retention guard.
    pub(crate) fn history(&self) -> &History {
        &self.history
    }

    /// Saves the history of the retention guard. Blocks on disk I/O.
    pub(crate) fn remember_history(&mut self, history: &History) {
        // Also keep an equal history. The next comparison can skip only the parts that both share in memory.
        let before = std::mem::replace(&mut self.history, history.clone());
        let Some(record) = Record::history(&before, history) else { return };
        // A new topic needs no sync here, because its first partition state is synced to the same file.
        let only_adds = matches!(&record, Record::History { revisions, restore: None }
            if revisions.keys().all(|id| !before.revisions.contains_key(id)));
        let (image, missing) = (self.image.clone(), self.missing.clone());
        self.write(&image, &missing, &[record], !only_adds);
        self.update_behind_flag();
    }

    /// Returns whether the cache has a topic, even as a missing one.
    pub(crate) fn has_topic(&self, id: Uuid) -> bool {
        self.image.names.contains_key(&id) || self.missing.contains_key(&id)
    }

    /// Returns whether the API server has lost a topic that this broker hosts: it has no trace of the topic, or
    /// shows a soft deletion that was undone later.
    pub(crate) fn is_lost(&self, id: Uuid, seen: &ClusterImage) -> bool {
        // While the cache cannot be written, the topic is still in the cached image.
        let missing = self.missing.get(&id).map(|missing| (&missing.topic, missing.deleted));
        let Some((topic, deleted)) = missing.or_else(|| Some((self.image.topic_by_id(id)?, false))) else {
            return false;
        };
        let is_outdated = |(index, text): (&i32, &String)| {
            let states = text.parse::<PartitionState>().ok().zip(topic.partition(*index));
            states.is_some_and(|(frozen, newest)| !frozen.is_successor_of(newest))
        };
        self.hosts(topic)
            && match seen.soft_deleted.get(&id) {
                Some(soft_deleted) => soft_deleted.partitions.iter().any(is_outdated),
                None => !deleted && !seen.known.contains(&id) && !seen.deleted.contains(&id),
            }
    }

    /// Returns the name and cached partition count of each topic that has fewer partitions in `seen`.
    pub(crate) fn shrunk_topics(&self, seen: &ClusterImage) -> BTreeMap<Uuid, (String, i32)> {
        let shrunk = self.image.topics.diff(&seen.topics).filter_map(|item| {
            let DiffItem::Update { old: (_, cached), new: (_, topic) } = item else { return None };
            let is_leaving = seen.soft_deleted.contains_key(&topic.id) || seen.deleted.contains(&topic.id);
            (cached.id == topic.id && cached.partition_count() > topic.partition_count() && !is_leaving)
                .then(|| (topic.id, (topic.name.to_string(), cached.partition_count())))
        });
        shrunk.collect()
    }

    /// Stores the broker epoch of this incarnation.
    pub fn remember_epoch(&mut self, epoch: i32) {
        if std::mem::replace(&mut self.broker_epoch, epoch) != epoch {
            let (image, missing) = (self.image.clone(), self.missing.clone());
            self.write(&image, &missing, &[Record::BrokerEpoch { epoch }], true);
            self.update_behind_flag();
        }
    }

    fn update_behind_flag(&self) {
        self.behind.store(self.rewrite || self.missed, Ordering::Release);
    }

    /// Writes the metadata image `seen` to the cache, and returns the metadata that the broker may act on.
    ///
    /// The result never has a partition state that is older than the cached state. If the write fails,
    /// partitions with a replica on this broker keep their cached states. All other changes take effect
    /// despite the failure, because they may free the disk space that the write needs.
    ///
    /// Blocks on disk I/O.
    pub fn remember(&mut self, seen: &ClusterImage) -> Arc<ClusterImage> {
        let mut published = seen.clone();
        let mut own = Vec::new();
        let mut records = Vec::new();
        let mut durable = false;
        if self.image.cluster_id != seen.cluster_id
            || *self.image.settings != *seen.settings
            || self.image.users.authorization != seen.users.authorization
        {
            records.push(Record::cluster(seen));
        }
        for item in self.image.brokers.diff(&seen.brokers) {
            match item {
                DiffItem::Add(id, broker) | DiffItem::Update { new: (id, broker), .. } => {
                    records.push(Record::of_broker(*id, broker));
                }
                DiffItem::Remove(id, _) => records.push(Record::BrokerGone { id: *id }),
            }
        }
        // A different cluster ID means that this volume now belongs to a new KafkaCluster, which lacks the
        // old cluster's topics. Remember all of those topics as missing, even if they have no replica on this
        // broker, because the brokers that host them may not have joined the new cluster yet.
        let has_moved = !self.image.cluster_id.is_empty() && self.image.cluster_id != seen.cluster_id;
        let (mut topics, mut missing) = (Vec::new(), self.missing.clone());
        // Thousands of soft-deleted topics can be missing, so check only those whose state may have changed.
        let mut affected = self.image.changed_deletions(seen);
        if has_moved {
            affected.extend(missing.keys());
        }
        for item in self.image.topics.diff(&seen.topics) {
            let (old, new) = match item {
                DiffItem::Add(_, new) => (None, Some(new)),
                DiffItem::Update { old: (_, old), new: (_, new) } => (Some(old), Some(new)),
                DiffItem::Remove(_, old) => (Some(old), None),
            };
            let is_same = old.zip(new).is_some_and(|(old, new)| old.id == new.id);
            if let Some(old) = old.filter(|_| !is_same) {
                self.refused.retain(|(id, _)| *id != old.id);
                if has_moved || self.hosts(old) {
                    missing.insert(old.id, Missing { topic: old.clone(), deleted: false });
                    records.push(Record::TopicMissing { id: old.id, deleted: false });
                    affected.insert(old.id);
                } else {
                    records.push(Record::TopicGone { id: old.id });
                }
            }
            if let Some(new) = new {
                let known = old.filter(|_| is_same).cloned().or_else(|| Some(missing.remove(&new.id)?.topic));
                topics.push((known, new.clone()));
            }
        }
        for id in &affected {
            let Some(known) = missing.get(id).cloned() else { continue };
            if seen.deleted.contains(id) {
                missing.remove(id);
                records.push(Record::TopicGone { id: *id });
                continue;
            }
            // Update whether the missing topic is soft-deleted. If this volume now belongs to a new
            // KafkaCluster, forget an earlier soft deletion, so that a KafkaTopic of the same name can adopt
            // the topic's logs. This allows recovery after a namespace was deleted by mistake, which
            // soft-deletes all its topics.
            let deleted = seen.soft_deleted.contains_key(id) || (known.deleted && !has_moved);
            if deleted != known.deleted {
                missing.insert(*id, Missing { deleted, ..known });
                records.push(Record::TopicMissing { id: *id, deleted });
                durable = true;
            }
        }
        let mut remembered = seen.clone();
        for (old, mut new) in topics {
            let mut newest = self.newest(old.as_deref(), &new);
            // A mirrored topic's origin (the source cluster and topic) is stored in annotations of its
            // KafkaTopic. They can be lost when the KafkaTopic is replaced or restored. Keep the cached
            // origin if the topic was already cut over to this cluster, because the origin is the evidence of
            // that cutover (safety rule 15).
            if let Some(old) = old.as_ref().filter(|old| old.is_cut_over() && new.origin.is_none())
                && newest.partitions.iter().flatten().all(|state| state.mirror.is_none())
            {
                newest.origin.clone_from(&old.origin);
                Arc::make_mut(&mut new).origin.clone_from(&old.origin);
                published.put_topic(new.clone());
                remembered.put_topic(new.clone());
            }
            let newest = Arc::new(newest);
            if newest.partitions == new.partitions {
                self.refused.retain(|(id, _)| *id != new.id);
            } else {
                published.put_topic(Arc::new(self.without_stale_states(&newest, &new)));
                remembered.put_topic(newest.clone());
            }
            // Write the topic to the cache file if it has changed. Also write it if it was recorded as
            // missing and has reappeared, so that the file no longer says that it is missing.
            if old.as_deref() != Some(newest.as_ref()) || self.missing.contains_key(&newest.id) {
                records.push(Record::of_topic(&newest));
                if self.hosts(&newest) || old.as_ref().is_some_and(|old| self.hosts(old)) {
                    durable = true;
                    own.push((newest.name.clone(), old));
                }
            }
        }
        published.stale_states = self.refused.len();
        self.missed = !self.write(&remembered, &missing, &records, durable);
        self.update_behind_flag();
        if !self.missed {
            (self.image, self.missing) = (remembered, missing);
            self.share();
            return Arc::new(published);
        }
        published.cache_write_failed = true;
        for (name, old) in own {
            if let Some(new) = published.topic(&name).cloned() {
                published.put_topic(Arc::new(self.with_cached_local_states(&new, old.as_deref())));
            }
        }
        Arc::new(published)
    }

    /// Returns the topic `new`, except that partitions with a replica on this broker have their cached states
    /// from `old`.
    fn with_cached_local_states(&self, new: &Topic, old: Option<&Topic>) -> Topic {
        let mut topic = new.clone();
        for (index, state) in topic.partitions.iter_mut().enumerate() {
            let was = old.and_then(|old| old.partitions.get(index)).cloned().flatten();
            if let Some(new) = state
                && (self.holds(new) || was.as_ref().is_some_and(|was| self.holds(was)))
            {
                *state = was;
            }
        }
        topic
    }

    /// Returns the topic with the newest state ever seen of each partition.
    fn newest(&self, old: Option<&Topic>, new: &Topic) -> Topic {
        let mut newest = new.clone();
        // Keep the cached partitions that `new` lacks. That happens if etcd was restored from a backup that
        // was taken before those partitions were added.
        let more = old.and_then(|old| old.partitions.get(new.partitions.len()..));
        newest.partitions.extend(more.unwrap_or_default().iter().cloned());
        for (partition, old) in newest.partitions.iter_mut().zip(old.iter().flat_map(|old| &old.partitions)) {
            let Some(old) = old else { continue };
            if partition.as_ref().is_none_or(|new| !new.is_successor_of(old)) {
                *partition = Some(old.clone());
            }
        }
        newest
    }

    /// Returns the topic without its stale partition states, and logs each stale partition once.
    fn without_stale_states(&mut self, newest: &Topic, new: &Topic) -> Topic {
        let mut published = new.clone();
        for (index, (partition, newest)) in
            published.partitions.iter_mut().zip(&newest.partitions).enumerate()
        {
            if partition == newest {
                self.refused.remove(&(new.id, index));
            } else if let (Some(older), Some(newest)) = (partition.take(), newest)
                && self.refused.insert((new.id, index))
            {
                error!(
                    topic = %new.name, partition = index, shown = %older, remembered = %newest,
                    "the API server has an older partition state than this broker has seen; the partition is \
                                         suspended here until the operator restores the newest state. Was etcd restored from a backup?"
                );
            }
        }
        published
    }

    fn hosts(&self, topic: &Topic) -> bool {
        topic.partitions.iter().flatten().any(|state| self.holds(state))
    }

    fn holds(&self, state: &PartitionState) -> bool {
        state.replicas.contains(&self.broker)
    }

    /// Appends `records` to the cache files. A file that is stale or too large is rewritten in full from
    /// `image` instead. Returns whether the write succeeded.
    fn write(
        &mut self,
        image: &ClusterImage,
        missing: &HashMap<Uuid, Missing>,
        records: &[Record],
        durable: bool,
    ) -> bool {
        if records.is_empty() && !self.rewrite {
            return true;
        }
        let all = || {
            all_records(image, missing, self.broker_epoch)
                .chain(Record::history(&History::default(), &self.history))
        };
        let written = self.copies.write(records, durable, all);
        self.rewrite = written.is_err();
        let done = written.is_ok();
        match written {
            Ok(()) => {
                if let Some(outage) = self.outage.ends() {
                    info!(
                        ?outage,
                        "the metadata cache can be written again; partition state changes are applied again"
                    );
                }
            }
            Err(error) if self.outage.begins() => {
                error!(
                    %error,
                    "failed to write the metadata cache; this broker ignores state changes of its partitions until \
                                         a write succeeds. Free disk space or check the disk"
                )
            }
            Err(_) => {}
        }
        done
    }
}

fn all_records(
    image: &ClusterImage,
    missing: &HashMap<Uuid, Missing>,
    epoch: i32,
) -> impl Iterator<Item = Record> {
    // Write the topics that have disappeared without a recorded deletion before the existing topics. If an
    // existing topic has reused the name of such a topic, its record comes later and so wins when the file is
    // read.
    let missing = missing.values().flat_map(|Missing { topic, deleted }| {
        [Record::of_topic(topic), Record::TopicMissing { id: topic.id, deleted: *deleted }]
    });
    let brokers = image.brokers.iter().map(|(id, broker)| Record::of_broker(*id, broker));
    let topics = image.topics.values().map(|topic| Record::of_topic(topic));
    [Record::BrokerEpoch { epoch }, Record::cluster(image)]
        .into_iter()
        .chain(missing)
        .chain(brokers)
        .chain(topics)
}

#[cfg(test)]
mod tests;
