//! From objects to the picture of the cluster, one object at a time: what a change costs depends on what it
//! changes, not on how many topics there are.

use std::{
    collections::{BTreeMap, BTreeSet, HashMap},
    sync::{
        Arc,
        atomic::{AtomicU64, Ordering},
    },
};

use milena_crds::{
    KafkaPartitions, KafkaPartitionsSpec, KafkaTopic,
    deleted::DeletedTopic,
    mirror::MirrorPlans,
    names::is_internal,
    partition::{PartitionKey, PartitionState, RemoteState},
    settings::Config,
    topic::MAX_PARTITIONS,
    zones::{RangesByZone, Zones},
};
use tracing::warn;
use uuid::Uuid;

use crate::{
    cluster::{BrokerInfo, ClientZones, ClusterImage, Settings, Topic, Users},
    mirrored::{Origin, read_annotations},
};

/// Keeps what the objects say and the picture that follows from it.
#[derive(Default)]
pub struct Assembler {
    image: ClusterImage,
    /// Sequence number of the next image.
    sequence: AtomicU64,
    topics: HashMap<Uuid, Named>,
    states: HashMap<Uuid, BTreeMap<i32, PartitionState>>,
    remote: BTreeMap<PartitionKey, RemoteState>,
    /// The last content of each KafkaPartitions object, to tell what a new one changes.
    objects: HashMap<String, Texts>,
    /// The restore of etcd that the KafkaCluster declares.
    declared: Option<String>,
    /// What the KafkaCluster says of zones, and what the operator has read from nodes.
    zones: Zones,
    node_ranges: RangesByZone,
}

struct Named {
    name: Arc<str>,
    config: Config,
    replicas: Option<i32>,
    mirror: Option<Arc<str>>,
    origin: Option<Origin>,
    /// Number of partitions that the topic needs before clients see it.
    min_partitions: i32,
}

#[derive(Default)]
struct Texts {
    spec: KafkaPartitionsSpec,
    deleted: BTreeSet<Uuid>,
    held: BTreeSet<PartitionKey>,
    away: BTreeMap<Uuid, Arc<DeletedTopic>>,
}

impl Assembler {
    /// The picture as it is now.
    pub fn image(&self) -> Arc<ClusterImage> {
        Arc::new(ClusterImage {
            sequence: self.sequence.fetch_add(1, Ordering::Relaxed),
            ..self.image.clone()
        })
    }

    /// The cluster's id.
    pub fn set_cluster_id(&mut self, id: Arc<str>) {
        self.image.cluster_id = id;
    }

    /// The restore of etcd that the KafkaCluster declares: no broker acts on objects that have not taken note of it.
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

    /// The settings of brokers, as they are kept.
    pub fn set_settings(&mut self, settings: Settings) {
        if *self.image.settings != settings {
            self.image.settings = Arc::new(settings);
        }
    }

    /// What the KafkaCluster says of zones.
    pub fn set_zones(&mut self, zones: Zones) {
        if self.zones != zones {
            self.zones = zones;
            self.show_zones();
        }
    }

    /// The ranges of addresses that nodes have.
    pub fn set_node_ranges(&mut self, ranges: RangesByZone) {
        if self.node_ranges != ranges {
            self.node_ranges = ranges;
            self.show_zones();
        }
    }

    fn show_zones(&mut self) {
        self.image.zones = Arc::new(ClientZones::new(&self.zones, &self.node_ranges));
    }

    /// The plans of mirrors.
    pub fn set_mirrors(&mut self, plans: MirrorPlans) {
        if *self.image.mirrors != plans {
            self.image.mirrors = Arc::new(plans);
        }
    }

    /// Changes what is known of users; `change` answers whether that is anything new.
    pub fn change_users(&mut self, change: impl FnOnce(&mut Users) -> bool) {
        let mut users = self.image.users.as_ref().clone();
        if change(&mut users) {
            self.image.users = Arc::new(users);
        }
    }

    /// A broker as it registered, or as it is believed to be now.
    pub fn set_broker(&mut self, id: i32, broker: BrokerInfo) {
        if self.image.brokers.get(&id) != Some(&broker) {
            self.image.brokers.insert(id, broker);
        }
    }

    /// A broker that is no longer part of the cluster.
    pub fn remove_broker(&mut self, id: i32) {
        self.image.brokers.remove(&id);
    }

    /// The ids of the brokers in the picture.
    pub fn brokers(&self) -> Vec<i32> {
        self.image.brokers.keys().copied().collect()
    }

    /// A KafkaTopic that was made or changed.
    pub fn apply_topic(&mut self, topic: &KafkaTopic) {
        self.apply_topic_expecting(topic, 0);
    }

    /// Applies a KafkaTopic whose partitions may arrive in several objects. The topic stays hidden until it has `min_partitions`,
    /// because clients and coordinators hash keys by the number of partitions.
    pub fn apply_topic_expecting(&mut self, topic: &KafkaTopic, min_partitions: i32) {
        let Some(id) = topic.topic_id() else { return };
        let (mirror, origin) = read_annotations(topic);
        let named = Named {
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

    /// A KafkaTopic that is gone. Its data is not: that goes only where the deletion is recorded (rule 12).
    pub fn remove_topic(&mut self, topic: &KafkaTopic) {
        if let Some(id) = topic.topic_id() {
            self.forget_topic(id);
        }
    }

    /// The topic of that id has no KafkaTopic any more.
    pub fn forget_topic(&mut self, id: Uuid) {
        self.topics.remove(&id);
        self.rebuild(id);
    }

    /// A KafkaPartitions object that was made or changed.
    pub fn apply_partitions(&mut self, object: &KafkaPartitions) {
        let name = object.metadata.name.clone().unwrap_or_default();
        self.replace(name, object.spec.clone());
    }

    /// A KafkaPartitions object that is gone: nothing is known of its partitions any more.
    pub fn remove_partitions(&mut self, name: &str) {
        self.replace(name.to_owned(), KafkaPartitionsSpec::default());
        self.objects.remove(name);
    }

    fn replace(&mut self, name: String, spec: KafkaPartitionsSpec) {
        let deleted = spec.deleted.keys().filter_map(|id| Uuid::parse_str(id).ok()).collect();
        let held = spec.not_settled(self.declared.as_deref()).filter_map(|key| key.parse().ok()).collect();
        let old = self.objects.remove(&name).unwrap_or_default();
        let away = away(&spec, &old);
        let new = Texts { spec, deleted, held, away };
        let mut touched = BTreeSet::new();
        for id in old.away.keys().filter(|id| !new.away.contains_key(*id)) {
            let elsewhere = self.objects.values().find_map(|object| object.away.get(id));
            match elsewhere.cloned() {
                Some(topic) => drop(self.image.away.insert(*id, topic)),
                None => drop(self.image.away.remove(id)),
            }
            touched.insert(*id);
        }
        for (id, topic) in new.away.iter().filter(|(id, topic)| old.away.get(*id) != Some(*topic)) {
            self.image.away.insert(*id, topic.clone());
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
                Err(error) => warn!(object = name, partition = %key, %error, "partition state ignored"),
            }
        }
        self.update_remote(&old.spec.remote, &new.spec.remote, &mut touched);
        for id in old.deleted.difference(&new.deleted) {
            self.image.deleted.remove(id);
        }
        for id in &new.deleted {
            self.image.deleted.insert(*id);
        }
        self.objects.insert(name, new);
        for id in touched {
            self.rebuild(id);
        }
    }

    /// Applies the difference between two versions of an object's remote states, and adds the affected topics to `touched`.
    fn update_remote(
        &mut self,
        old: &BTreeMap<String, String>,
        new: &BTreeMap<String, String>,
        touched: &mut BTreeSet<Uuid>,
    ) {
        for name in old.keys().chain(new.keys()).filter(|name| old.get(*name) != new.get(*name)) {
            let Ok(key) = name.parse::<PartitionKey>() else { continue };
            match new.get(name).and_then(|text| text.parse().ok()) {
                Some(state) => self.remote.insert(key, state),
                None => self.remote.remove(&key),
            };
            touched.insert(key.topic_id);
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

    /// Brings the picture of one topic in line. Clients see a topic that has both an object and partitions.
    fn rebuild(&mut self, id: Uuid) {
        let is_away = self.image.away.contains_key(&id);
        let states = self.states.get(&id);
        match states.is_some() || is_away {
            true if self.image.known.contains(&id) => {}
            true => drop(self.image.known.insert(id)),
            false => drop(self.image.known.remove(&id)),
        }
        let (Some(named), Some(states), false) = (self.topics.get(&id), states, is_away) else {
            self.image.remove_topic(id);
            return;
        };
        let count = states.keys().next_back().map_or(0, |last| last + 1);
        // A visible topic stays visible while it grows. Internal topics never grow.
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
            // A KafkaTopic that has lost its annotation stays the mirror's until the cut.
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

/// The deleted topics of an object. What did not change since `old` is not read again.
fn away(spec: &KafkaPartitionsSpec, old: &Texts) -> BTreeMap<Uuid, Arc<DeletedTopic>> {
    let read = |(key, text): (&String, &String)| {
        let id = Uuid::parse_str(key).ok()?;
        let known = old.away.get(&id).filter(|_| old.spec.restorable.get(key) == Some(text));
        Some((id, known.cloned().or_else(|| DeletedTopic::read(text).map(Arc::new))?))
    };
    spec.restorable.iter().filter_map(read).collect()
}

fn parse_key(object: &str, text: &str) -> Option<PartitionKey> {
    match text.parse::<PartitionKey>() {
        Ok(key) if key.partition < MAX_PARTITIONS => Some(key),
        _ => {
            warn!(object, key = text, "ignored: not <topic id>/<partition>");
            None
        }
    }
}

#[cfg(test)]
mod tests;
