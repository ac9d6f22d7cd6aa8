//! One immutable picture of the cluster. A change makes a new picture that shares all the rest with the old
//! one, so that 10,000 topics cost a change no more than ten do.

use std::{collections::BTreeMap, sync::Arc};

use imbl::{HashMap, HashSet, OrdMap, ordmap::DiffItem};
use milena_crds::{
    KafkaClusterSpec,
    deleted::DeletedTopic,
    mirror::MirrorPlans,
    names,
    partition::{Offline, PartitionKey, PartitionState, RemoteState},
    settings::{Config, usual},
};
use milena_internal::{Endpoint, PublicKey};
use serde::{Deserialize, Serialize};
use uuid::Uuid;

use super::{ClientZones, Features, Users};
use crate::{ConfigChanges, Origin};

/// Brokers, topics and settings at one moment.
#[derive(Clone, Debug, Default)]
pub struct ClusterImage {
    /// Position among the images that this process has built: a later image has a higher number.
    pub sequence: u64,
    /// Kafka's cluster id: 22 characters of URL-safe base64.
    pub cluster_id: Arc<str>,
    /// Every broker that has ever registered, by id.
    pub brokers: OrdMap<i32, BrokerInfo>,
    /// Topics that have partitions, by Kafka name. Topics refused by the control plane are not here.
    pub topics: OrdMap<Arc<str>, Arc<Topic>>,
    /// The names of the topics above, by topic id (KIP-516).
    pub names: HashMap<Uuid, Arc<str>>,
    /// Ids of topics whose deletion is recorded: their data may go.
    pub deleted: HashSet<Uuid>,
    /// Ids of all topics that have partition state, those without a name (found missing) included: their data
    /// is kept.
    pub known: HashSet<Uuid>,
    /// Deleted topics that can be brought back: their data is kept, too, and served to nobody.
    pub away: HashMap<Uuid, Arc<DeletedTopic>>,
    /// Partitions on which no broker may act until their newest state is put back, for etcd was restored (rule 13). They have
    /// no state here.
    pub held: HashSet<PartitionKey>,
    /// How many partitions there are of which this broker remembers a newer state than it is shown.
    pub older: usize,
    /// Whether this is what the broker remembered of its former life, because the control plane cannot be reached
    /// (rule 10).
    pub from_memory: bool,
    /// Whether the broker could not keep on its disk that it saw this.
    pub unkept: bool,
    /// Settings that can change while brokers run.
    pub settings: Arc<Settings>,
    /// Users, their rights, quotas and passwords.
    pub users: Arc<Users>,
    /// KafkaMirrors of this cluster.
    pub mirrors: Arc<MirrorPlans>,
    /// Which zones clients are in.
    pub zones: Arc<ClientZones>,
}

/// What settings are of, as `kafka-configs.sh` names it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Entity<'a> {
    /// All brokers.
    AllBrokers,
    /// One broker.
    Broker(i32),
    /// One group.
    Group(&'a str),
}

impl From<Option<i32>> for Entity<'_> {
    fn from(broker: Option<i32>) -> Self {
        broker.map_or(Self::AllBrokers, Self::Broker)
    }
}

/// Settings of brokers and groups, as they are kept.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Settings {
    /// Of all brokers.
    pub all: Config,
    /// Of single ones, by broker id: they go before those of all.
    #[serde(default)]
    pub own: BTreeMap<i32, Config>,
    /// Of single groups, by group id.
    #[serde(default)]
    pub groups: BTreeMap<String, Config>,
    /// What brokers go by where those do not say.
    #[serde(default)]
    pub usual: Config,
    /// How many brokers the cluster is to have; 0 where that is not known.
    #[serde(default)]
    pub brokers: i32,
}

impl Settings {
    /// What a KafkaCluster says. A name that is no broker id is passed over.
    pub fn of(spec: &KafkaClusterSpec) -> Settings {
        let own = spec.config_by_broker.iter();
        Settings {
            all: spec.config.clone(),
            own: own.filter_map(|(id, config)| Some((id.parse().ok()?, config.clone()))).collect(),
            groups: spec.config_by_group.clone(),
            usual: usual(spec.broker_count()),
            brokers: spec.broker_count(),
        }
    }

    /// Sets (some) or resets (none) settings.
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

/// A broker as clients reach it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct BrokerInfo {
    /// Host name or address for clients; none: the address on which the client reached this process.
    pub host: Option<Arc<str>>,
    /// Port for clients.
    pub port: u16,
    /// Address for other brokers, where it is another one than clients are told: names may be known late.
    pub pod_ip: Option<Arc<str>>,
    /// Failure domain (`broker.rack`).
    pub rack: Option<Arc<str>>,
    /// Whether it is believed to be up: a hint for clients, and for leaders.
    pub alive: bool,
    /// Partitions that it cannot serve, as it says.
    pub offline: Arc<Offline>,
    /// What it has of that which clients may use only once every broker has it.
    pub features: Features,
    /// Where other brokers and the operator reach it, and by which key they know it; none: it runs the first release, or is
    /// alone.
    pub internal: Option<Endpoint>,
    /// The key by which it knows the operator.
    pub operator: Option<PublicKey>,
}

/// A topic and the state of each of its partitions, in partition order.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Topic {
    /// Topic id; all bits zero is never used.
    pub id: Uuid,
    /// Kafka's name of the topic.
    pub name: Arc<str>,
    /// Settings that differ from the broker's defaults.
    pub config: Config,
    /// Replicas that the topic was asked to have for each partition; none where it has the cluster's default.
    pub replicas: Option<i32>,
    /// By partition number; none where the state is not known (yet).
    pub partitions: Vec<Option<PartitionState>>,
    /// Whether each partition has records in the bucket, by partition number. Partitions may have no entry.
    pub remote: BTreeMap<i32, RemoteState>,
    /// The KafkaMirror that it belongs to, before the cut and after it.
    pub mirror: Option<Arc<str>>,
    /// The topic that it follows at that mirror's source.
    pub origin: Option<Origin>,
}

impl Topic {
    /// Kafka hides these from consumers that subscribe by pattern, and refuses clients' writes to them.
    #[inline]
    pub fn is_internal(&self) -> bool {
        names::is_internal(&self.name)
    }

    /// The id by which a mirror's source knows the topic. Mostly it is ours.
    pub fn source_id(&self) -> Uuid {
        self.origin.as_ref().and_then(|origin| origin.id).unwrap_or(self.id)
    }

    /// Returns whether the topic once followed a mirror's source, and this cluster now serves any of its partitions.
    pub fn is_cut_over(&self) -> bool {
        self.origin.is_some() && self.partitions.iter().flatten().any(|state| state.mirror.is_none())
    }

    /// Returns whether all partitions are known to follow the mirror with this name.
    pub fn follows(&self, mirror: &str) -> bool {
        self.partitions
            .iter()
            .all(|state| state.as_ref().is_some_and(|it| it.mirror.as_deref() == Some(mirror)))
    }

    /// Whether a broker leads any of its partitions.
    pub fn is_led_by(&self, broker: i32) -> bool {
        self.partitions.iter().flatten().any(|state| state.leader == Some(broker))
    }

    /// The state of one partition.
    #[inline]
    pub fn partition(&self, index: i32) -> Option<&PartitionState> {
        self.partitions.get(usize::try_from(index).ok()?)?.as_ref()
    }

    /// Number of partitions, as clients count them.
    pub fn partition_count(&self) -> i32 {
        i32::try_from(self.partitions.len()).unwrap_or(i32::MAX)
    }
}

impl ClusterImage {
    /// The topic of that name.
    #[inline]
    pub fn topic(&self, name: &str) -> Option<&Arc<Topic>> {
        self.topics.get(name)
    }

    /// The topic of that id.
    #[inline]
    pub fn topic_by_id(&self, id: Uuid) -> Option<&Arc<Topic>> {
        self.topics.get(self.names.get(&id)?)
    }

    /// Returns whether the topic exists and each of these partitions has a state.
    pub fn has_partitions(&self, topic: &str, indexes: impl IntoIterator<Item = i32>) -> bool {
        self.topic(topic)
            .is_some_and(|topic| indexes.into_iter().all(|index| topic.partition(index).is_some()))
    }

    /// Returns whether some topic has partitions but is neither visible to clients nor soft-deleted. Its KafkaTopic is missing, or
    /// this broker has not received all of its objects yet.
    pub fn has_unnamed_topics(&self) -> bool {
        self.known.len() != self.names.len() + self.away.len()
    }

    /// What every broker has, those included that are down.
    pub fn features(&self) -> Features {
        Features::common(self.brokers.values().map(|broker| &broker.features))
    }

    /// The leader of a partition, as far as it is known and there is one.
    pub fn leader(&self, topic: &str, index: i32) -> Option<i32> {
        self.topic(topic)?.partition(index)?.leader
    }

    /// Whether that broker leads any partition.
    pub fn is_led_by(&self, broker: i32) -> bool {
        self.topics.values().any(|topic| topic.is_led_by(broker))
    }

    /// The broker, if it is believed to be up.
    #[inline]
    pub fn live_broker(&self, id: i32) -> Option<&BrokerInfo> {
        self.brokers.get(&id).filter(|broker| broker.alive)
    }

    /// Puts a topic in, in the place of one with the same name or the same id.
    pub fn put_topic(&mut self, topic: Arc<Topic>) {
        if let Some(old_name) = self.names.get(&topic.id).filter(|name| **name != topic.name).cloned() {
            self.topics.remove(&old_name);
        }
        if let Some(old) = self.topics.get(&topic.name).filter(|old| old.id != topic.id).map(|old| old.id) {
            self.names.remove(&old);
        }
        // Mostly its state alone is new: what stays is shared with the picture before, and not copied.
        if self.names.get(&topic.id) != Some(&topic.name) {
            self.names.insert(topic.id, topic.name.clone());
        }
        self.topics.insert(topic.name.clone(), topic);
    }

    /// Topics that are new or different in a newer picture, and those that it lacks. Pictures share what did not change, so
    /// this costs as much as there are differences.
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

    /// Takes a topic out of clients' sight.
    pub fn remove_topic(&mut self, id: Uuid) {
        if let Some(name) = self.names.remove(&id) {
            self.topics.remove(&name);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn picture(topics: &[(u128, &str, i32)]) -> ClusterImage {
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
            }));
        }
        image
    }

    #[test]
    fn a_topic_is_gone_whose_id_is() {
        let before = picture(&[
            (1, "stays", 1),
            (2, "grows", 1),
            (3, "goes", 1),
            (4, "made anew", 1),
            (5, "old name", 1),
        ]);
        let after = picture(&[(1, "stays", 1), (2, "grows", 3), (6, "made anew", 1), (5, "new name", 1)]);
        let (changed, gone) = before.differences(&after);
        let names =
            |topics: Vec<Arc<Topic>>| topics.iter().map(|topic| topic.name.to_string()).collect::<Vec<_>>();
        assert_eq!(names(changed), ["grows", "made anew", "new name"]);
        assert_eq!(names(gone), ["goes", "made anew"]);
    }
}
