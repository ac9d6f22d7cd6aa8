//! The parts of a KafkaCluster that the controller needs.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;

use k8s_openapi::apimachinery::pkg::apis::meta::v1::Time;
use k8s_openapi::jiff::SignedDuration;
use milena_crds::balance::Balance;
use milena_crds::cluster::Hibernation;
use milena_crds::configs::{Config, cluster_defaults, effective, topic_setting};
use milena_crds::restore::DeclaredRestore;
use milena_crds::{KafkaCluster, KafkaTopic, deleted, names};
use uuid::Uuid;

use crate::paused;

/// The parts of a KafkaCluster that affect its topics and partitions.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct Cluster {
    /// Desired number of brokers outside pools.
    pub brokers: i32,
    /// Ids of the desired brokers in pools.
    pub pooled: BTreeSet<i32>,
    /// The first broker id. It is 0 unless the data directory was created by Apache Kafka with another id.
    pub first_broker: i32,
    /// The cluster's configuration.
    pub config: Config,
    /// Defaults for the keys that `config` does not set.
    pub defaults: Config,
    /// Whether to write each topic's id to an annotation of its KafkaTopic. The topic then keeps its id even
    /// if a backup restores only the KafkaTopics.
    pub names_ids: bool,
    /// Topics that have data but no KafkaTopic, as listed in the status, with the time at which each was
    /// found missing.
    pub missing: BTreeMap<Uuid, Time>,
    /// How long soft-deleted topics can be restored.
    pub deleted_kept: SignedDuration,
    /// Soft-deleted and missing topics that an administrator has asked to delete permanently.
    pub drop: BTreeSet<Uuid>,
    /// Brokers that should be drained of partitions but keep running.
    pub leaving: BTreeSet<i32>,
    /// The value of the annotation that confirms a scale-down.
    pub scale_down_confirmation: Option<String>,
    /// The etcd restore that an administrator has declared, if any.
    pub restored: Option<DeclaredRestore>,
    /// Brokers that do not count as new, because the automatic rebalancing after a scale-up has already been
    /// done for them. Read from the KafkaCluster's status, and `None` before that status is first written.
    pub settled: Option<BTreeSet<i32>>,
    /// The zone of each broker in `status.returningBrokers`.
    pub returning: BTreeMap<i32, String>,
    /// Whether the cluster is paused. No reassignment starts, and no soft-deleted or missing topic expires.
    pub paused: bool,
    /// Whether the brokers are stopped on purpose.
    pub hibernation: Hibernation,
    /// The configuration of load-based balancing.
    pub balance: Balance,
    /// Whether leaders move to the zone that produces most of their records.
    pub leads_near_producers: bool,
    /// Whether the cluster has object storage.
    pub has_bucket: bool,
    /// Whether the KafkaCluster enables the schema registry.
    pub has_registry: bool,
    /// Whether all brokers run in one process, so that they share a disk and have no rolling restarts.
    pub is_standalone: bool,
}

impl Cluster {
    /// Returns the ids of the desired brokers.
    pub(crate) fn ids(&self) -> impl Iterator<Item = i32> + Clone {
        self.unpooled().chain(self.pooled.iter().copied())
    }

    /// Returns whether the KafkaCluster's spec calls for a broker with this id.
    pub(crate) fn wants(&self, broker: i32) -> bool {
        self.unpooled().contains(&broker) || self.pooled.contains(&broker)
    }

    /// Returns the desired number of brokers.
    pub(crate) fn size(&self) -> i32 {
        self.brokers.saturating_add(i32::try_from(self.pooled.len()).unwrap_or(i32::MAX))
    }

    /// Returns whether a broker is being drained or removed.
    pub(crate) fn is_leaving(&self, broker: i32) -> bool {
        !self.wants(broker) || self.leaving.contains(&broker)
    }

    /// Returns whether the status says that a broker has received its share of the partitions.
    pub(crate) fn is_settled(&self, broker: i32) -> bool {
        self.settled.as_ref().is_none_or(|settled| settled.contains(&broker))
    }

    /// Returns the brokers that should host partitions.
    pub(crate) fn eligible_brokers(&self) -> impl Iterator<Item = i32> {
        self.ids().filter(|id| !self.leaving.contains(id))
    }

    fn unpooled(&self) -> Range<i32> {
        self.first_broker..self.first_broker.saturating_add(self.brokers)
    }

    /// Returns the cluster's inputs of [`Self::lacks_bucket_for`].
    pub(crate) fn tiering(&self) -> (bool, bool) {
        (self.has_bucket, self.is_tiered(&Config::new()))
    }

    /// Returns whether a topic asks for tiered storage although the cluster has no bucket.
    pub(crate) fn lacks_bucket_for(&self, topic: &KafkaTopic) -> bool {
        !self.has_bucket && !names::is_internal(topic.topic_name()) && self.is_tiered(&topic.spec.config)
    }

    fn is_tiered(&self, topic: &Config) -> bool {
        topic_setting("remote.storage.enable")
            .is_some_and(|row| effective(row, topic, &self.config) == "true")
    }
}

impl From<&KafkaCluster> for Cluster {
    fn from(object: &KafkaCluster) -> Self {
        let missing = object.status.iter().flat_map(|status| &status.missing_topics);
        let drop = object.metadata.annotations.iter().filter_map(|all| all.get(names::DROP_TOPICS));
        let leaving = object.metadata.annotations.iter().filter_map(|all| all.get(names::EMPTY_BROKERS));
        let settled = object.status.as_ref().and_then(|status| status.settled_brokers.as_ref());
        let confirmation =
            object.metadata.annotations.as_ref().and_then(|all| all.get(names::CONFIRM_SCALE_DOWN));
        Self {
            scale_down_confirmation: confirmation.cloned(),
            brokers: object.spec.brokers,
            pooled: object.spec.broker_ids().split_off(&object.spec.brokers),
            settled: settled.map(|ids| ids.iter().copied().collect()),
            returning: object
                .status
                .iter()
                .flat_map(|status| &status.returning_brokers)
                .map(|it| (it.id, it.zone.clone()))
                .collect(),
            restored: DeclaredRestore::of(object.metadata.annotations.as_ref()),
            paused: paused::is_set(object.metadata.annotations.as_ref()),
            hibernation: object.hibernation(),
            has_bucket: object.spec.object_storage.is_some(),
            has_registry: object.spec.schema_registry.is_some(),
            balance: object.spec.balance.clone().unwrap_or_default(),
            leads_near_producers: object.spec.zones.as_ref().is_some_and(|zones| zones.lead_near_producers),
            first_broker: 0,
            is_standalone: false,
            names_ids: true,
            deleted_kept: deleted::kept_for(&object.spec.config),
            config: object.spec.config.clone(),
            defaults: cluster_defaults(object.spec.broker_count()),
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
