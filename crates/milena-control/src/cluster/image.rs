//! The metadata image: an immutable snapshot of the cluster. A new image shares everything unchanged with the
//! old one, so a change costs no more with 10,000 topics than with 10.

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
};

use imbl::{HashMap, HashSet, OrdMap, OrdSet, ordmap::DiffItem, ordset};
use milena_cluster_protocol::{Endpoint, PublicKey};
use milena_crds::{
    KafkaClusterSpec,
    configs::{Config, cluster_defaults},
    deleted::DeletedTopic,
    mirror::MirrorPlans,
    names,
    partition::{MoveRecord, Offline, PartitionKey, PartitionState, RemoteState},
};
use serde::{Deserialize, Serialize};
use uuid::Uuid;

use super::{ClientZones, Features, Users};
use crate::{ConfigChanges, Origin};

/// A snapshot of brokers, topics and configs.
#[derive(Clone, Debug, Default)]
pub struct ClusterImage {
    /// Sequence number of this metadata image within the process. A later image has a higher number.
    pub sequence: u64,
    /// Set in a broker's view while it lacks new topics or partitions, because their logs are not open yet. It is the
    /// sequence number of the oldest image that has any of them.
    pub incomplete_since: Option<u64>,
    /// Kafka's cluster id: 22 characters of URL-safe base64.
    pub cluster_id: Arc<str>,
    /// Every broker that has ever registered, by id.
    pub brokers: OrdMap<i32, BrokerInfo>,
    /// Topics that have partitions, by Kafka name. Topics refused by the control plane are not here.
    pub topics: OrdMap<Arc<str>, Arc<Topic>>,
    /// The names of the topics in `topics`, by topic id (KIP-516).
    pub names: HashMap<Uuid, Arc<str>>,
    /// Ids of topics whose deletion is recorded. Their data may be removed.
    pub deleted: OrdSet<Uuid>,
    /// Ids of all topics that have partition state, including those whose KafkaTopic is missing. Their data
    /// is kept.
    pub known: HashSet<Uuid>,
    /// Soft-deleted topics. Their data is kept but not served.
    pub soft_deleted: OrdMap<Uuid, Arc<DeletedTopic>>,
    /// Partitions that are not served after an etcd restore, until the operator has recovered their newest
    /// state from the brokers (safety rule 13). They have no state in the metadata image.
    pub held: HashSet<PartitionKey>,
    /// Number of partitions whose state in the API server is older than the state in this broker's on-disk
    /// cache, as after an etcd restore.
    pub stale_states: usize,
    /// Whether this image comes from the broker's on-disk cache, because the control plane is unreachable
    /// (safety rule 10).
    pub from_cache: bool,
    /// Whether the broker failed to write this metadata image to its on-disk cache.
    pub cache_write_failed: bool,
    /// Dynamic config of brokers and groups.
    pub settings: Arc<Settings>,
    /// Users with their ACLs, quotas and credentials.
    pub users: Arc<Users>,
    /// KafkaMirrors of this cluster.
    pub mirrors: Arc<MirrorPlans>,
    /// Which zones clients are in.
    pub zones: Arc<ClientZones>,
}

/// The entity that a config belongs to, as in `kafka-configs.sh`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Entity<'a> {
    /// The cluster-wide default for all brokers.
    AllBrokers,
    /// The broker with this id.
    Broker(i32),
    /// The group with this group id.
    Group(&'a str),
}

impl From<Option<i32>> for Entity<'_> {
    fn from(broker: Option<i32>) -> Self {
        broker.map_or(Self::AllBrokers, Self::Broker)
    }
}

/// The stored config of brokers and groups.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Settings {
    /// Cluster-wide config, which applies to every broker without an override.
    pub all: Config,
    /// Per-broker overrides, by broker id.
    #[serde(default)]
    pub own: BTreeMap<i32, Config>,
    /// Group configs, by group id.
    #[serde(default)]
    pub groups: BTreeMap<String, Config>,
    /// Defaults that replace the built-in defaults in this cluster, such as `min.insync.replicas=2` with 3 or
    /// more brokers. They apply to config keys that are set nowhere else.
    #[serde(default, rename = "usual")]
    pub cluster_defaults: Config,
    /// Number of brokers that the KafkaCluster's spec asks for, or 0 if unknown.
    #[serde(default)]
    pub brokers: i32,
}

impl Settings {
    /// Extracts the broker and group configs from a KafkaCluster. Skips entries of `spec.configByBroker`
    /// whose key is not a broker id.
    pub fn of(spec: &KafkaClusterSpec) -> Settings {
        let own = spec.config_by_broker.iter();
        Settings {
            all: spec.config.clone(),
            own: own.filter_map(|(id, config)| Some((id.parse().ok()?, config.clone()))).collect(),
            groups: spec.config_by_group.clone(),
            cluster_defaults: cluster_defaults(spec.broker_count()),
            brokers: spec.broker_count(),
        }
    }

    /// Sets (`Some`) or resets (`None`) config keys of an entity.
    pub fn change(&mut self, entity: Entity<'_>, changes: &ConfigChanges) {
        let config = match entity {
            Entity::AllBrokers => &mut self.all,
            Entity::Broker(id) => self.own.entry(id).or_default(),
            Entity::Group(id) => self.groups.entry(id.to_owned()).or_default(),
        };
        for (name, value) in changes {
            match value {
                Some(value) => config.insert(name.clone(), value.as_str().into()),
                None => config.remove(name),
            };
        }
        self.own.retain(|_, config| !config.is_empty());
        self.groups.retain(|_, config| !config.is_empty());
    }
}

/// A broker's addresses, liveness and features.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct BrokerInfo {
    /// Host name or address that is advertised to clients. If `None`, each client gets the address on which
    /// it reached this process.
    pub host: Option<Arc<str>>,
    /// Port for clients.
    pub port: u16,
    /// Address for other brokers, if it differs from the advertised one. It is the pod's IP address, because
    /// a new pod's DNS name may not resolve yet.
    pub pod_ip: Option<Arc<str>>,
    /// Failure domain (`broker.rack`).
    pub rack: Option<Arc<str>>,
    /// Whether the broker is considered up. This is only a hint for clients and leaders.
    pub alive: bool,
    /// Whether the operator has withdrawn the broker from its Services. It still replicates.
    pub is_withdrawn: bool,
    /// The fault for which the operator has told the broker to step aside. Leaders keep it out of their ISRs.
    pub disk_fault: Option<super::DiskFault>,
    /// Partitions that the broker reports it cannot serve.
    pub offline: Arc<Offline>,
    /// Features that the broker supports.
    pub features: Features,
    /// The port and public key of the broker's internal listener. `None` if they are not known, or if
    /// this is the only standalone broker.
    pub internal: Option<Endpoint>,
    /// The public key by which this broker authenticates the operator.
    pub operator: Option<PublicKey>,
}

impl BrokerInfo {
    /// Returns whether the broker is up and clients can connect to it.
    pub fn is_reachable(&self) -> bool {
        self.alive && !self.is_withdrawn
    }
}

/// A topic and the state of each of its partitions, in partition order.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Topic {
    /// Topic id. It is never the nil UUID.
    pub id: Uuid,
    /// Kafka's name of the topic.
    pub name: Arc<str>,
    /// Topic config overrides.
    pub config: Config,
    /// Requested replication factor, or `None` for the cluster's default.
    pub replicas: Option<i32>,
    /// States by partition number, with `None` for a state that is not known yet.
    pub partitions: Vec<Option<PartitionState>>,
    /// Whether each partition has records in the bucket, by partition number. Partitions may have no entry.
    pub remote: BTreeMap<i32, RemoteState>,
    /// The cause and start of each running move that adds replicas, by partition number. A move may have no entry.
    pub moves: BTreeMap<i32, MoveRecord>,
    /// The KafkaMirror that owns the topic, both before and after the cutover.
    pub mirror: Option<Arc<str>>,
    /// For a mirrored topic, the cluster and topic that it is copied from.
    pub origin: Option<Origin>,
}

impl Topic {
    /// Returns whether this is an internal topic, which pattern subscriptions skip and clients cannot write
    /// to.
    #[inline]
    pub fn is_internal(&self) -> bool {
        names::is_internal(&self.name)
    }

    /// Returns the topic's id at the mirror's source, which usually equals the local id.
    pub fn source_id(&self) -> Uuid {
        self.origin.as_ref().and_then(|origin| origin.id).unwrap_or(self.id)
    }

    /// Returns whether the topic was mirrored from a source cluster, and at least one of its partitions has
    /// been cut over to this cluster.
    pub fn is_cut_over(&self) -> bool {
        self.origin.is_some() && self.partitions.iter().flatten().any(|state| state.mirror.is_none())
    }

    /// Returns whether every partition has a known state and is currently being mirrored by the KafkaMirror
    /// with this name.
    pub fn follows(&self, mirror: &str) -> bool {
        self.partitions
            .iter()
            .all(|state| state.as_ref().is_some_and(|it| it.mirror.as_deref() == Some(mirror)))
    }

    /// Returns whether `broker` leads any partition of the topic.
    pub fn is_led_by(&self, broker: i32) -> bool {
        self.partitions.iter().flatten().any(|state| state.leader == Some(broker))
    }

    /// Returns whether a partition exists, even if its state is not known, as during an etcd restore.
    pub fn has_partition(&self, index: i32) -> bool {
        (0..self.partition_count()).contains(&index)
    }

    /// Returns the state of a partition.
    #[inline]
    pub fn partition(&self, index: i32) -> Option<&PartitionState> {
        self.partitions.get(usize::try_from(index).ok()?)?.as_ref()
    }

    /// Returns the number of partitions that clients see.
    pub fn partition_count(&self) -> i32 {
        i32::try_from(self.partitions.len()).unwrap_or(i32::MAX)
    }
}

impl ClusterImage {
    /// Returns the topic with this name.
    #[inline]
    pub fn topic(&self, name: &str) -> Option<&Arc<Topic>> {
        self.topics.get(name)
    }

    /// Returns the topic with this id.
    #[inline]
    pub fn topic_by_id(&self, id: Uuid) -> Option<&Arc<Topic>> {
        self.topics.get(self.names.get(&id)?)
    }

    /// Returns whether the topic that had this name and id was deleted, and is not restored under that name.
    /// A topic that is merely absent from this image does not count as deleted.
    pub fn is_deleted_topic(&self, name: &str, id: Uuid) -> bool {
        match self.topic(name) {
            Some(topic) => topic.id != id,
            None => {
                self.soft_deleted.contains_key(&id)
                    || self.deleted.contains(&id)
                    || self.names.contains_key(&id)
            }
        }
    }

    /// Returns whether a topic is soft-deleted, and its record shows that a Kafka client deleted it.
    pub fn is_deleted_by_client(&self, id: Uuid) -> bool {
        self.soft_deleted.get(&id).is_some_and(|topic| topic.by_client_ms.is_some())
    }

    /// Returns whether the topic exists and each of these partitions has a state.
    pub fn has_partitions(&self, topic: &str, indexes: impl IntoIterator<Item = i32>) -> bool {
        self.topic(topic)
            .is_some_and(|topic| indexes.into_iter().all(|index| topic.partition(index).is_some()))
    }

    /// Returns whether some topic has partition state but is neither visible to clients nor soft-deleted.
    /// Either its KafkaTopic is missing, or this broker has not yet received all the custom resources that
    /// describe the topic.
    pub fn has_unnamed_topics(&self) -> bool {
        self.has_unnamed_topics_besides([])
    }

    /// Like [`ClusterImage::has_unnamed_topics`], but ignores the topics with these distinct ids.
    pub fn has_unnamed_topics_besides(&self, ignored: impl IntoIterator<Item = Uuid>) -> bool {
        let is_unnamed = |id: &Uuid| {
            self.known.contains(id) && !self.names.contains_key(id) && !self.soft_deleted.contains_key(id)
        };
        let ignored = ignored.into_iter().filter(is_unnamed).count();
        self.known.len() != self.names.len() + self.soft_deleted.len() + ignored
    }

    /// Returns the features that are supported by every registered broker, whether it is up or down.
    pub fn features(&self) -> Features {
        Features::common(self.brokers.values().map(|broker| &broker.features))
    }

    /// Returns the leader of a partition, if it has one.
    pub fn leader(&self, topic: &str, index: i32) -> Option<i32> {
        self.topic(topic)?.partition(index)?.leader
    }

    /// Returns whether `broker` leads any partition.
    pub fn is_led_by(&self, broker: i32) -> bool {
        self.topics.values().any(|topic| topic.is_led_by(broker))
    }

    /// Returns the broker if it is considered up.
    #[inline]
    pub fn live_broker(&self, id: i32) -> Option<&BrokerInfo> {
        self.brokers.get(&id).filter(|broker| broker.alive)
    }

    /// Inserts a topic, replacing any with the same name or id.
    pub fn put_topic(&mut self, topic: Arc<Topic>) {
        if let Some(old_name) = self.names.get(&topic.id).filter(|name| **name != topic.name).cloned() {
            self.topics.remove(&old_name);
        }
        if let Some(old) = self.topics.get(&topic.name).filter(|old| old.id != topic.id).map(|old| old.id) {
            self.names.remove(&old);
        }
        // The topic's name is usually unchanged. Skip the insert then, so that the `names` map stays shared
        // with the previous image instead of being copied.
        if self.names.get(&topic.id) != Some(&topic.name) {
            self.names.insert(topic.id, topic.name.clone());
        }
        self.topics.insert(topic.name.clone(), topic);
    }

    /// Returns the topics that are new or changed in `newer`, and the topics that it lacks. The cost is
    /// proportional to the differences, because images share unchanged parts.
    pub fn differences(&self, newer: &ClusterImage) -> (Vec<Arc<Topic>>, Vec<Arc<Topic>>) {
        let (mut changed, mut gone) = (Vec::new(), Vec::new());
        for item in self.topics.diff(&newer.topics) {
            let (old, new) = match item {
                DiffItem::Add(_, new) => (None, Some(new)),
                DiffItem::Update { old: (_, old), new: (_, new) } => (Some(old), Some(new)),
                DiffItem::Remove(_, old) => (Some(old), None),
            };
            changed.extend(new.cloned());
            let replaced = old.filter(|old| new.is_none_or(|new| new.id != old.id));
            gone.extend(replaced.filter(|old| newer.topic_by_id(old.id).is_none()).cloned());
        }
        (changed, gone)
    }

    /// Returns the ids of the topics whose soft-deletion record or recorded deletion differs in `newer`. The cost
    /// is proportional to the differences.
    pub fn changed_deletions(&self, newer: &ClusterImage) -> BTreeSet<Uuid> {
        let soft = self.soft_deleted.diff(&newer.soft_deleted).map(|item| match item {
            DiffItem::Add(id, _) | DiffItem::Update { new: (id, _), .. } | DiffItem::Remove(id, _) => *id,
        });
        let permanent = self.deleted.diff(&newer.deleted).map(|item| match item {
            ordset::DiffItem::Add(id) | ordset::DiffItem::Remove(id) => *id,
        });
        soft.chain(permanent).collect()
    }

    /// Returns the topic whose name differs from `name` at most in `.` and `_`.
    pub fn topic_with_similar_name(&self, name: &str) -> Option<&Arc<Topic>> {
        const SEPARATORS: [char; 2] = ['.', '_'];
        let is_in_use = |prefix: &String| {
            let next = self.topics.get_next(prefix.as_str());
            next.is_some_and(|(other, _)| other.starts_with(prefix.as_str()))
        };
        // Follow only the spellings with which a topic begins, because there are 2 for each separator.
        let mut parts = name.split(SEPARATORS);
        let mut prefixes = vec![parts.next()?.to_owned()];
        for part in parts {
            let longer =
                prefixes.iter().flat_map(|prefix| SEPARATORS.map(|it| format!("{prefix}{it}{part}")));
            prefixes = longer.filter(is_in_use).collect();
        }
        prefixes.iter().find_map(|spelling| self.topic(spelling))
    }

    /// Hides a topic from clients.
    pub fn remove_topic(&mut self, id: Uuid) {
        if let Some(name) = self.names.remove(&id) {
            self.topics.remove(&name);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn image_of(topics: &[(u128, &str, i32)]) -> ClusterImage {
        let mut image = ClusterImage::default();
        for (id, name, replicas) in topics {
            let (id, name) = (Uuid::from_u128(*id), Arc::from(*name));
            let (config, partitions) = (Config::default(), Vec::new());
            image.put_topic(Arc::new(Topic {
                id,
                name,
                config,
                replicas: Some(*replicas),
                partitions,
                mirror: None,
                origin: None,
                remote: Default::default(),
                moves: Default::default(),
            }));
        }
        image
    }

    #[test]
    fn similar_names_differ_only_in_dots_and_underscores() {
        let image = image_of(&[(1, "a.b_c", 1), (2, "a_b.cd", 1), (3, "a-b", 1), (4, "_", 1)]);
        let similar = |name: &str| image.topic_with_similar_name(name).map(|topic| topic.id.as_u128());
        assert_eq!(["a_b.c", "a.b.c", "a.b.cd", "."].map(similar), [1, 1, 2, 4].map(Some));
        assert_eq!(["a.b", "a_b_c_", "a.b.ce", "a", &"._".repeat(124)].map(similar), [None; 5]);
    }

    #[test]
    fn only_unnamed_topics_can_be_ignored() {
        let mut image = image_of(&[(1, "named", 1)]);
        let [named, unnamed, unknown] = [1, 2, 3].map(Uuid::from_u128);
        image.known.extend([named, unnamed]);
        assert!(image.has_unnamed_topics() && image.has_unnamed_topics_besides([named, unknown]));
        assert!(!image.has_unnamed_topics_besides([named, unnamed, unknown]));
    }

    #[test]
    fn differences_identify_topics_by_id() {
        let before = image_of(&[
            (1, "stays", 1),
            (2, "grows", 1),
            (3, "goes", 1),
            (4, "re-created", 1),
            (5, "old name", 1),
        ]);
        let after = image_of(&[(1, "stays", 1), (2, "grows", 3), (6, "re-created", 1), (5, "new name", 1)]);
        let (changed, gone) = before.differences(&after);
        let names =
            |topics: Vec<Arc<Topic>>| topics.iter().map(|topic| topic.name.to_string()).collect::<Vec<_>>();
        assert_eq!(names(changed), ["grows", "new name", "re-created"]);
        assert_eq!(names(gone), ["goes", "re-created"]);
    }
}
