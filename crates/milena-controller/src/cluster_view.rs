//! The parts of the controller's state that placement, reassignments and load balancing read.

use std::collections::{BTreeMap, BTreeSet, HashMap};
use std::sync::Arc;

use milena_crds::balance::Pinned;
use milena_crds::partition::PartitionKey;
use milena_crds::{KafkaTopic, names};
use uuid::Uuid;

use crate::broker::Brokers;
use crate::chunks::Chunks;
use crate::cluster::Cluster;
use crate::disk_usage::DiskUsage;
use crate::paused::is_paused;
use crate::placement::{Availability, Mobility, Model, Partition};

/// A read-only view of one cluster.
pub(crate) struct ClusterView<'a> {
    pub(crate) cluster: &'a Cluster,
    pub(crate) chunks: &'a Chunks,
    pub(crate) brokers: &'a Brokers,
    pub(crate) topics: &'a BTreeMap<String, Arc<KafkaTopic>>,
    /// KafkaTopic names by topic id.
    pub(crate) ids: &'a HashMap<Uuid, BTreeSet<String>>,
}

impl ClusterView<'_> {
    /// Returns the KafkaTopics that have this topic id. There is normally one.
    pub(crate) fn owners(&self, topic: Uuid) -> impl Iterator<Item = &KafkaTopic> {
        self.ids.get(&topic).into_iter().flatten().filter_map(|name| self.topics.get(name).map(Arc::as_ref))
    }

    pub(crate) fn annotation(&self, topic: Uuid, name: &str) -> Option<&String> {
        self.owners(topic).next()?.metadata.annotations.as_ref()?.get(name)
    }

    pub(crate) fn is_paused(&self, topic: Uuid) -> bool {
        self.owners(topic).any(is_paused)
    }

    /// Returns a function from a topic's partition numbers to their mobility.
    pub(crate) fn mobility(&self, topic: Uuid) -> impl Fn(i32) -> Mobility + use<> {
        let annotations = self.owners(topic).next().and_then(|object| object.metadata.annotations.as_ref());
        let (is_paused, pinned) = (self.is_paused(topic), Pinned::of(annotations));
        // A manual assignment is pinned only after it has been stored.
        let is_being_assigned = annotations
            .is_some_and(|all| all.contains_key(names::REASSIGN) || all.contains_key(names::ASSIGN));
        move |partition| match (is_paused, is_being_assigned || pinned.contains(partition)) {
            (true, _) => Mobility::Paused,
            (false, true) => Mobility::Pinned,
            (false, false) => Mobility::Free,
        }
    }

    pub(crate) fn availability(&self, broker: i32) -> Availability {
        Availability::of(self.brokers.get(&broker), self.cluster.is_leaving(broker))
    }

    pub(crate) fn are_all_brokers_up(&self) -> bool {
        self.cluster.eligible_brokers().all(|id| self.availability(id) == Availability::Up)
    }

    /// Returns whether partition states are being recovered after an etcd restore. The real replica
    /// assignments are unknown until then.
    pub(crate) fn is_being_restored(&self) -> bool {
        self.cluster.restored.is_some()
            || self.chunks.objects().values().any(|object| !object.held.is_empty())
    }

    /// Returns a model of the registered brokers with their current load.
    pub(crate) fn model(&self, usage: &DiskUsage) -> Model {
        self.empty_model(self.brokers.keys().copied(), usage)
            .with_load(self.chunks.load(), |id| usage.logs(id))
    }

    /// Returns a model without partitions. It has the brokers in `ids`, and all that host a replica.
    pub(crate) fn empty_model(&self, ids: impl Iterator<Item = i32>, usage: &DiskUsage) -> Model {
        let ids: BTreeSet<i32> = ids.chain(self.chunks.load().ids()).collect();
        Model::new(self.brokers, ids.into_iter().map(|id| (id, self.availability(id), usage.space(id))))
    }

    /// Returns a topic's partitions for the model.
    pub(crate) fn partitions(&self, topic_id: Uuid, usage: &DiskUsage) -> Vec<Partition> {
        let mobility = self.mobility(topic_id);
        let max_replicas = self.lowered_replicas(topic_id);
        let partitions = self.chunks.partitions(topic_id).into_iter().filter_map(|stored| {
            let (partition, state) = (stored.partition, stored.state?);
            let key = PartitionKey { topic_id, partition };
            let (size, (traffic, origin)) =
                (usage.size(key, &state.original()), usage.traffic(key, state.leader));
            let partition = Partition::new(partition, state.target(), size, mobility(partition));
            let zone = partition.replicas.first().and_then(|id| self.brokers.get(id)?.rack.as_ref());
            let is_near_producers = self.cluster.leads_near_producers && origin.is_some() && origin == zone;
            let lowered_to = max_replicas.filter(|max| *max < partition.replicas.len());
            Some(Partition { removing: state.removing, traffic, is_near_producers, lowered_to, ..partition })
        });
        partitions.collect()
    }
}
