//! What a KafkaCluster says of its brokers, settings and topics.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;

use k8s_openapi::apimachinery::pkg::apis::meta::v1::Time;
use k8s_openapi::jiff::SignedDuration;
use milena_crds::balance::Balance;
use milena_crds::restore::Declared;
use milena_crds::settings::{Config, broker_setting, usual};
use milena_crds::{ConfigValue, KafkaCluster, KafkaTopic, deleted, names};
use uuid::Uuid;

use crate::chunks::Found;
use crate::paused;

/// A KafkaCluster, as far as its topics and partitions depend on it.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct Cluster {
    /// How many brokers it wants beside those of pools.
    pub brokers: i32,
    /// The ids of the brokers that it wants in pools.
    pub pooled: BTreeSet<i32>,
    /// The id that brokers are numbered from: 0, but for a data directory that Apache Kafka numbered.
    pub first_broker: i32,
    /// Its settings.
    pub config: Config,
    /// What it goes by where its settings do not say.
    pub usual: Config,
    /// Whether the ids of topics are written into their objects, which may be restored without anything else.
    pub names_ids: bool,
    /// Missing topics that its status tells of, with the time when they were found missing.
    pub missing: BTreeMap<Uuid, Time>,
    /// How long deleted topics can be brought back.
    pub deleted_kept: SignedDuration,
    /// Deleted and missing topics that a person gives up.
    pub drop: BTreeSet<Uuid>,
    /// Brokers that are to have no partitions, although they run.
    pub leaving: BTreeSet<i32>,
    /// A restored backup of etcd that a person declares.
    pub restored: Option<Declared>,
    /// Brokers that have had their share of partitions, as its status remembers; `None` before that is first written.
    pub settled: Option<BTreeSet<i32>>,
    /// It is to be left alone: no move begins, and no data goes because its time is up.
    pub paused: bool,
    /// When partitions move for load.
    pub balance: Balance,
    /// Whether partitions are led in the zone that most of their records come from.
    pub leads_near_producers: bool,
    /// Whether it has object storage.
    pub has_bucket: bool,
}

impl Cluster {
    /// The ids of the brokers that it wants.
    pub(crate) fn ids(&self) -> impl Iterator<Item = i32> + Clone {
        self.unpooled().chain(self.pooled.iter().copied())
    }

    /// Whether it wants the broker with that id.
    pub(crate) fn wants(&self, broker: i32) -> bool {
        self.unpooled().contains(&broker) || self.pooled.contains(&broker)
    }

    /// How many brokers it wants.
    pub(crate) fn size(&self) -> i32 {
        self.brokers.saturating_add(i32::try_from(self.pooled.len()).unwrap_or(i32::MAX))
    }

    /// The range in which all of those ids lie.
    pub(crate) fn span(&self) -> Range<i32> {
        self.first_broker..self.pooled.last().map_or(self.unpooled().end, |last| last.saturating_add(1))
    }

    fn unpooled(&self) -> Range<i32> {
        self.first_broker..self.first_broker.saturating_add(self.brokers)
    }

    /// How many replicas a topic gets that does not say.
    fn default_replicas(&self) -> i32 {
        let name = "default.replication.factor";
        let set = self.config.get(name).or_else(|| self.usual.get(name)).map(ConfigValue::as_str);
        let value = set.or_else(|| broker_setting(name)?.default);
        value.and_then(|value| value.trim().parse().ok()).unwrap_or(1)
    }

    /// How many replicas the partitions get that a topic lacks: as many as it asks for, else as many as its first one has.
    pub(crate) fn replicas_for(&self, object: &KafkaTopic, found: &[Found]) -> i32 {
        let first = || found.iter().find_map(|found| found.state.as_ref()).map(|state| state.target().len());
        let first = || first().and_then(|count| i32::try_from(count).ok());
        object.spec.replicas.or_else(first).unwrap_or_else(|| self.default_replicas())
    }
}

impl From<&KafkaCluster> for Cluster {
    fn from(object: &KafkaCluster) -> Self {
        let missing = object.status.iter().flat_map(|status| &status.missing_topics);
        let drop = object.metadata.annotations.iter().filter_map(|all| all.get(names::DROP_TOPICS));
        let leaving = object.metadata.annotations.iter().filter_map(|all| all.get(names::EMPTY_BROKERS));
        let settled = object.status.as_ref().and_then(|status| status.settled_brokers.as_ref());
        Self {
            brokers: object.spec.brokers,
            pooled: object.spec.broker_ids().split_off(&object.spec.brokers),
            settled: settled.map(|ids| ids.iter().copied().collect()),
            restored: Declared::of(object.metadata.annotations.as_ref()),
            paused: paused::is_set(object.metadata.annotations.as_ref()),
            has_bucket: object.spec.object_storage.is_some(),
            balance: object.spec.balance.clone().unwrap_or_default(),
            leads_near_producers: object.spec.zones.as_ref().is_some_and(|zones| zones.lead_near_producers),
            first_broker: 0,
            names_ids: true,
            deleted_kept: deleted::kept_for(&object.spec.config),
            config: object.spec.config.clone(),
            usual: usual(object.spec.broker_count()),
            missing: missing
                .filter_map(|topic| Some((Uuid::parse_str(&topic.topic_id).ok()?, topic.since.clone())))
                .collect(),
            leaving: leaving.flat_map(|ids| ids.split(',')).filter_map(|id| id.trim().parse().ok()).collect(),
            drop: drop
                .flat_map(|ids| ids.split(','))
                .filter_map(|id| Uuid::parse_str(id.trim()).ok())
                .collect(),
        }
    }
}
