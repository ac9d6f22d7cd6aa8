//! Builds the metadata image from custom resources, one object at a time. The cost of an update depends on
//! what it changes, not on the number of topics.

use std::{
    collections::{BTreeMap, BTreeSet, HashMap},
    str::FromStr,
    sync::{
        Arc,
        atomic::{AtomicU64, Ordering},
    },
};

use milena_crds::{
    KafkaPartitions, KafkaPartitionsSpec, KafkaTopic,
    configs::Config,
    deleted::DeletedTopic,
    mirror::MirrorPlans,
    names::is_internal,
    partition::{MoveRecord, PartitionKey, PartitionState, RemoteState},
    topic::MAX_PARTITIONS,
    zones::{RangesByZone, Zones},
};
use tracing::warn;
use uuid::Uuid;

use crate::{
    cluster::{BrokerInfo, ClientZones, ClusterImage, Settings, Topic, Users},
    mirrored::{Origin, read_annotations},
};

/// Holds the contents of the custom resources and the metadata image derived from them.
#[derive(Default)]
pub struct Assembler {
    image: ClusterImage,
    /// Sequence number of the next image.
    sequence: AtomicU64,
    topics: HashMap<Uuid, TopicEntry>,
    states: HashMap<Uuid, BTreeMap<i32, PartitionState>>,
    remote: BTreeMap<PartitionKey, RemoteState>,
    moves: BTreeMap<PartitionKey, MoveRecord>,
    /// Last contents of each KafkaPartitions object, for computing what an update changes.
    objects: HashMap<String, PartitionsEntry>,
    /// Value of the KafkaCluster annotation with which an administrator announces that etcd was restored from
    /// a backup, if it is set.
    declared: Option<String>,
    /// Zone config of the KafkaCluster.
    zones: Zones,
    /// Each zone's IP address ranges, which the operator read from the Kubernetes nodes.
    node_ranges: RangesByZone,
}

struct TopicEntry {
    name: Arc<str>,
    config: Config,
    replicas: Option<i32>,
    mirror: Option<Arc<str>>,
    origin: Option<Origin>,
    /// Number of partitions that the topic needs before clients see it.
    min_partitions: i32,
}

#[derive(Default)]
struct PartitionsEntry {
    spec: KafkaPartitionsSpec,
    deleted: BTreeSet<Uuid>,
    held: BTreeSet<PartitionKey>,
    soft_deleted: BTreeMap<Uuid, Arc<DeletedTopic>>,
}

impl Assembler {
    /// Returns a snapshot of the current image.
    pub fn image(&self) -> Arc<ClusterImage> {
        Arc::new(ClusterImage {
            sequence: self.sequence.fetch_add(1, Ordering::Relaxed),
            ..self.image.clone()
        })
    }

    /// Sets the cluster id.
    pub fn set_cluster_id(&mut self, id: Arc<str>) {
        self.image.cluster_id = id;
    }

    /// Sets the ID of the etcd restore that an administrator has declared on the KafkaCluster. The image
    /// hides the partition states of each KafkaPartitions object until the operator has written the same ID
    /// to that object, because the states may be outdated.
    pub fn set_declared(&mut self, declared: Option<String>) {
        if self.declared == declared {
            return;
        }
        self.declared = declared;
        let objects: Vec<(String, KafkaPartitionsSpec)> =
            self.objects.iter().map(|(name, texts)| (name.clone(), texts.spec.clone())).collect();
        for (name, spec) in objects {
            self.replace(name, spec);
        }
    }

    /// Sets the dynamic config of brokers and groups.
    pub fn set_settings(&mut self, settings: Settings) {
        if *self.image.settings != settings {
            self.image.settings = Arc::new(settings);
        }
    }

    /// Sets the zone config of the KafkaCluster.
    pub fn set_zones(&mut self, zones: Zones) {
        if self.zones != zones {
            self.zones = zones;
            self.update_zones();
        }
    }

    /// Sets the address ranges of nodes.
    pub fn set_node_ranges(&mut self, ranges: RangesByZone) {
        if self.node_ranges != ranges {
            self.node_ranges = ranges;
            self.update_zones();
        }
    }

    fn update_zones(&mut self) {
        self.image.zones = Arc::new(ClientZones::new(&self.zones, &self.node_ranges));
    }

    /// Sets the mirror plans, which are the brokers' instructions for each KafkaMirror.
    pub fn set_mirrors(&mut self, plans: MirrorPlans) {
        if *self.image.mirrors != plans {
            self.image.mirrors = Arc::new(plans);
        }
    }

    /// Updates the users. `change` returns whether it changed anything.
    pub fn change_users(&mut self, change: impl FnOnce(&mut Users) -> bool) {
        let mut users = self.image.users.as_ref().clone();
        if change(&mut users) {
            self.image.users = Arc::new(users);
        }
    }

    /// Adds or updates a broker.
    pub fn set_broker(&mut self, id: i32, broker: BrokerInfo) {
        if self.image.brokers.get(&id) != Some(&broker) {
            self.image.brokers.insert(id, broker);
        }
    }

    /// Removes a broker that has left the cluster.
    pub fn remove_broker(&mut self, id: i32) {
        self.image.brokers.remove(&id);
    }

    /// Returns the ids of the brokers in the image.
    pub fn brokers(&self) -> Vec<i32> {
        self.image.brokers.keys().copied().collect()
    }

    /// Applies a KafkaTopic whose partitions may be spread over several KafkaPartitions objects. The topic
    /// stays hidden from clients until `min_partitions` partitions have arrived. Clients and coordinators
    /// hash keys modulo the partition count, so a partial count would send keys to the wrong partitions.
    pub fn apply_topic_expecting(&mut self, topic: &KafkaTopic, min_partitions: i32) {
        let Some(id) = topic.topic_id() else { return };
        let (mirror, origin) = read_annotations(topic);
        let named = TopicEntry {
            name: Arc::from(topic.topic_name()),
            config: topic.spec.config.clone(),
            replicas: topic.spec.replicas,
            mirror,
            origin,
            min_partitions,
        };
        self.topics.insert(id, named);
        self.rebuild(id);
    }

    /// Removes a KafkaTopic from the image. The topic's data stays until the operator records the deletion in
    /// the KafkaPartitions (safety rule 12).
    pub fn remove_topic(&mut self, topic: &KafkaTopic) {
        if let Some(id) = topic.topic_id() {
            self.forget_topic(id);
        }
    }

    /// Removes the KafkaTopic with this topic id.
    pub fn forget_topic(&mut self, id: Uuid) {
        self.topics.remove(&id);
        self.rebuild(id);
    }

    /// Applies a created or updated KafkaPartitions object.
    pub fn apply_partitions(&mut self, object: &KafkaPartitions) {
        let name = object.metadata.name.clone().unwrap_or_default();
        self.replace(name, object.spec.clone());
    }

    /// Removes a KafkaPartitions object and the states of its partitions.
    pub fn remove_partitions(&mut self, name: &str) {
        self.replace(name.to_owned(), KafkaPartitionsSpec::default());
        self.objects.remove(name);
    }

    fn replace(&mut self, name: String, spec: KafkaPartitionsSpec) {
        let deleted = spec.deleted.keys().filter_map(|id| Uuid::parse_str(id).ok()).collect();
        let held = spec.not_settled(self.declared.as_deref()).filter_map(|key| key.parse().ok()).collect();
        let old = self.objects.remove(&name).unwrap_or_default();
        let soft_deleted = parse_soft_deleted(&spec, &old);
        let new = PartitionsEntry { spec, deleted, held, soft_deleted };
        let mut touched = BTreeSet::new();
        for id in old.soft_deleted.keys().filter(|id| !new.soft_deleted.contains_key(*id)) {
            let elsewhere = self.objects.values().find_map(|object| object.soft_deleted.get(id));
            match elsewhere.cloned() {
                Some(topic) => drop(self.image.soft_deleted.insert(*id, topic)),
                None => drop(self.image.soft_deleted.remove(id)),
            }
            touched.insert(*id);
        }
        for (id, topic) in
            new.soft_deleted.iter().filter(|(id, topic)| old.soft_deleted.get(*id) != Some(*topic))
        {
            self.image.soft_deleted.insert(*id, topic.clone());
            touched.insert(*id);
        }
        for key in old.held.difference(&new.held) {
            self.image.held.remove(key);
            touched.insert(key.topic_id);
        }
        for key in new.held.difference(&old.held) {
            self.image.held.insert(*key);
            touched.insert(key.topic_id);
        }
        for key in old.spec.partitions.keys().filter(|key| !new.spec.partitions.contains_key(*key)) {
            if let Some(key) = parse_key(&name, key) {
                self.forget_state(key);
                touched.insert(key.topic_id);
            }
        }
        let same = |key: &String, text: &String| old.spec.partitions.get(key) == Some(text);
        let texts = new.spec.partitions.iter().filter(|(key, text)| !same(key, text));
        for (key, text) in texts {
            let Some(key) = parse_key(&name, key) else { continue };
            match text.parse::<PartitionState>() {
                Ok(state) => {
                    self.states.entry(key.topic_id).or_default().insert(key.partition, state);
                    touched.insert(key.topic_id);
                }
                Err(error) => {
                    warn!(object = name, partition = %key, %error, "ignoring an invalid partition state")
                }
            }
        }
        update_entries(&mut self.remote, &old.spec.remote, &new.spec.remote, &mut touched);
        update_entries(&mut self.moves, &old.spec.moves, &new.spec.moves, &mut touched);
        for id in old.deleted.difference(&new.deleted) {
            self.image.deleted.remove(id);
        }
        for id in &new.deleted {
            // An insert copies a part of the set, which comparisons with older images then cannot skip.
            if !self.image.deleted.contains(id) {
                self.image.deleted.insert(*id);
            }
        }
        self.objects.insert(name, new);
        for id in touched {
            self.rebuild(id);
        }
    }

    fn forget_state(&mut self, key: PartitionKey) {
        if let Some(states) = self.states.get_mut(&key.topic_id) {
            states.remove(&key.partition);
            if states.is_empty() {
                self.states.remove(&key.topic_id);
            }
        }
    }

    /// Updates one topic in the image. Clients see a topic only if it has both a KafkaTopic and partitions.
    fn rebuild(&mut self, id: Uuid) {
        let is_soft_deleted = self.image.soft_deleted.contains_key(&id);
        let states = self.states.get(&id);
        match states.is_some() || is_soft_deleted {
            true if self.image.known.contains(&id) => {}
            true => drop(self.image.known.insert(id)),
            false => drop(self.image.known.remove(&id)),
        }
        let (Some(named), Some(states), false) = (self.topics.get(&id), states, is_soft_deleted) else {
            self.image.remove_topic(id);
            return;
        };
        let count = states.keys().next_back().map_or(0, |last| last + 1);
        // Hide a topic until it has `min_partitions` partitions. But keep showing a topic that clients
        // already see, because it only falls short while partitions are being added to it. Internal topics
        // never get more partitions, so they have no such exception.
        let may_grow = self.image.names.contains_key(&id) && !is_internal(&named.name);
        if count < named.min_partitions && !may_grow {
            self.image.remove_topic(id);
            return;
        }
        let held = &self.image.held;
        let acts = |partition| !held.contains(&PartitionKey { topic_id: id, partition });
        let key = |partition| PartitionKey { topic_id: id, partition };
        let topic = Topic {
            remote: self
                .remote
                .range(key(0)..=key(i32::MAX))
                .map(|(key, state)| (key.partition, *state))
                .collect(),
            moves: self
                .moves
                .range(key(0)..=key(i32::MAX))
                .filter(|(key, record)| {
                    states.get(&key.partition).is_some_and(|state| record.is_running_in(state))
                })
                .map(|(key, record)| (key.partition, record.clone()))
                .collect(),
            // A mirrored topic belongs to its mirror until the cutover, even if someone removes the mirror
            // annotation from the KafkaTopic. In that case, take the mirror's name from the partition states.
            mirror: named.mirror.clone().or_else(|| states.values().find_map(|state| state.mirror.clone())),
            origin: named.origin.clone(),
            id,
            name: named.name.clone(),
            config: named.config.clone(),
            replicas: named.replicas,
            partitions: (0..count).map(|index| states.get(&index).filter(|_| acts(index)).cloned()).collect(),
        };
        if self.image.topic_by_id(id).map(AsRef::as_ref) != Some(&topic) {
            self.image.put_topic(Arc::new(topic));
        }
    }
}

/// Applies the changes of a KafkaPartitions object's map by partition to `parsed`. Adds the affected topics to `touched`.
fn update_entries<T: FromStr>(
    parsed: &mut BTreeMap<PartitionKey, T>,
    old: &BTreeMap<String, String>,
    new: &BTreeMap<String, String>,
    touched: &mut BTreeSet<Uuid>,
) {
    for name in old.keys().chain(new.keys()).filter(|name| old.get(*name) != new.get(*name)) {
        let Ok(key) = name.parse::<PartitionKey>() else { continue };
        match new.get(name).and_then(|text| text.parse().ok()) {
            Some(value) => parsed.insert(key, value),
            None => parsed.remove(&key),
        };
        touched.insert(key.topic_id);
    }
}

/// Parses an object's soft-deleted topics, reusing those that are unchanged since `old`.
fn parse_soft_deleted(
    spec: &KafkaPartitionsSpec,
    old: &PartitionsEntry,
) -> BTreeMap<Uuid, Arc<DeletedTopic>> {
    let read = |(key, text): (&String, &String)| {
        let id = Uuid::parse_str(key).ok()?;
        let known = old.soft_deleted.get(&id).filter(|_| old.spec.restorable.get(key) == Some(text));
        Some((id, known.cloned().or_else(|| DeletedTopic::read(text).map(Arc::new))?))
    };
    spec.restorable.iter().filter_map(read).collect()
}

fn parse_key(object: &str, text: &str) -> Option<PartitionKey> {
    match text.parse::<PartitionKey>() {
        Ok(key) if key.partition < MAX_PARTITIONS => Some(key),
        _ => {
            warn!(object, key = text, "ignoring an invalid partition key; expected <topic id>/<partition>");
            None
        }
    }
}

#[cfg(test)]
mod tests;
