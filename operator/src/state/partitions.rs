//! The KafkaPartitions objects of one cluster: the version and metadata of each as last seen.

use std::collections::BTreeMap;
use std::sync::Arc;

use k8s_openapi::apimachinery::pkg::apis::meta::v1::ObjectMeta;
use k8s_openapi::jiff::Timestamp;
use kube::ResourceExt as _;
use milena_controller::{ChunkWrite, Cluster, Plan};
use milena_crds::names;
use milena_crds::partitions::KafkaPartitions;
use milena_crds::restore::named_cluster_id;
use milena_crds::rollback::{self, RollbackReport};
use milena_crds::v1alpha1::KafkaCluster;

use super::State;
use crate::ownership::ForeignMetadata;

/// Maximum number of independent objects written concurrently.
pub(crate) const CONCURRENT_WRITES: usize = 4;

/// The last seen metadata of one cluster's KafkaPartitions objects.
#[derive(Debug, Default)]
pub(crate) struct ChunkIndex {
    known: BTreeMap<u32, ChunkMetadata>,
}

#[derive(Debug)]
struct ChunkMetadata {
    version: String,
    /// UID of the owning KafkaCluster.
    owner: Option<String>,
    uid: Option<String>,
    /// The UID in the object's `milena.dev/own-uid` annotation. If it differs from the actual UID, the object
    /// was restored from a backup.
    recorded_uid: Option<String>,
    is_copy: bool,
    cluster_id: Option<String>,
    foreign: ForeignMetadata,
}

impl ChunkIndex {
    /// Returns the number of KafkaPartitions objects.
    pub(crate) fn len(&self) -> usize {
        self.known.len()
    }

    /// Returns the last seen resourceVersion of a KafkaPartitions object.
    pub(crate) fn version(&self, chunk: u32) -> Option<String> {
        self.known.get(&chunk).map(|known| known.version.clone())
    }
}

/// For each KafkaPartitions write that the controller has planned, in order: the resourceVersion that the
/// object must still have, or None if the object is not known to exist.
pub(crate) type Versions = Vec<Option<String>>;

impl State {
    /// Returns the controller's next writes and the KafkaPartitions versions that they are based on. They are
    /// captured together, because a watch may deliver a newer version before the write, which an old decision
    /// must not overwrite (safety rule 1).
    pub(crate) fn plan(&mut self, now: Timestamp) -> (Plan, Versions) {
        if let Some(cluster) = &self.cluster {
            self.controller.set_available_from(self.brokers.available_from(&cluster.spec));
        }
        let mut plan = self.controller.plan(now);
        // Take only as many objects as are written at once, because the next election waits for them.
        let proposed = self.proposals.next_chunks(&self.controller, CONCURRENT_WRITES);
        for chunk in proposed.into_iter().chain(self.chunks_with_old_metadata()).take(CONCURRENT_WRITES) {
            if let Some(spec) = self.controller.chunk(chunk)
                && plan.partitions.iter().all(|write| write.chunk != chunk)
            {
                plan.partitions.push(ChunkWrite { chunk, create: false, spec: spec.clone() });
            }
        }
        let versions = plan.partitions.iter().map(|write| self.objects.version(write.chunk)).collect();
        (plan, versions)
    }

    /// Returns the Kafka cluster id. The first of these applies: the KafkaCluster's annotation, the id
    /// recorded in KafkaPartitions objects (which an earlier KafkaCluster may have left), or the
    /// KafkaCluster's default id.
    pub(crate) fn cluster_id(&self) -> Option<String> {
        let cluster = self.cluster.as_ref()?;
        let left = || self.objects.known.values().find_map(|known| known.cluster_id.clone());
        named_cluster_id(cluster.annotations()).or_else(left).or_else(|| cluster.cluster_id())
    }

    /// Returns the numbers of the KafkaPartitions objects whose metadata must be updated. An object needs an
    /// update if it has the wrong owner or cluster id, or if its `milena.dev/own-uid` annotation is not its
    /// UID, because it is new or was restored from a backup.
    fn chunks_with_old_metadata(&self) -> Vec<u32> {
        let Some(cluster) = &self.cluster else { return Vec::new() };
        let (owner, id) =
            (cluster.uid().filter(|_| cluster.spec.storage.delete_with_cluster), self.cluster_id());
        let is_old = |known: &ChunkMetadata| {
            known.recorded_uid != known.uid || known.owner != owner || known.cluster_id != id
        };
        self.objects.known.iter().filter(|(_, known)| is_old(known)).map(|(chunk, _)| *chunk).collect()
    }

    /// Returns the annotations for a KafkaPartitions object that is being written, and other tools' labels.
    pub(crate) fn metadata_of(&self, write: &ChunkWrite) -> ObjectMeta {
        let known = self.objects.known.get(&write.chunk).filter(|_| !write.create);
        let all = [
            (names::OWN_UID, known.and_then(|known| known.uid.clone())),
            (names::CLUSTER_ID, self.cluster_id()),
        ];
        let ForeignMetadata { labels, mut annotations, .. } =
            known.map(|known| known.foreign.clone()).unwrap_or_default();
        annotations.extend(all.into_iter().filter_map(|(name, value)| Some((name.to_owned(), value?))));
        ObjectMeta { labels: Some(labels), annotations: Some(annotations), ..ObjectMeta::default() }
    }

    /// Stores a KafkaPartitions object from a response, unless it was deleted since.
    pub(crate) fn apply_chunk_response(&mut self, response: KafkaPartitions) {
        if !self.is_deleted_since(&response.metadata) {
            self.apply_chunk(response);
        }
    }

    /// Stores a KafkaPartitions object, unless a newer version is cached.
    pub(crate) fn apply_chunk(&mut self, mut object: KafkaPartitions) {
        let Some(chunk) = names::chunk_of_object(&object.spec.cluster, &object.name_any()) else { return };
        object.hold_if_copy();
        let known = ChunkMetadata {
            version: object.resource_version().unwrap_or_default(),
            owner: owner_of(&object),
            uid: object.uid(),
            recorded_uid: object.annotations().get(names::OWN_UID).cloned(),
            is_copy: object.is_copy(),
            cluster_id: named_cluster_id(object.annotations()),
            foreign: ForeignMetadata::of(&object.metadata),
        };
        let older = |last: &ChunkMetadata| number(&known.version) < number(&last.version);
        if self.objects.known.get(&chunk).is_some_and(older) || self.is_foreign(&known) {
            return;
        }
        if known.is_copy {
            self.controller.forget_deletions(&object.spec);
        }
        self.objects.known.insert(chunk, known);
        self.proposals.resolve(chunk, &object.spec);
        self.controller.apply_chunk(chunk, object.spec);
    }

    /// Removes a deleted or missing KafkaPartitions object.
    pub(crate) fn remove_chunk(&mut self, cluster: &str, name: &str, version: Option<&str>) {
        let Some(chunk) = names::chunk_of_object(cluster, name) else { return };
        let newer = |last: &ChunkMetadata| version.is_some_and(|gone| number(gone) < number(&last.version));
        if self.objects.known.get(&chunk).is_some_and(newer) {
            return;
        }
        self.objects.known.remove(&chunk);
        self.controller.remove_chunk(chunk);
    }

    /// Passes the brokers' reports about restored resources to the controller.
    pub(crate) fn apply_rollback_reports(&mut self) {
        let Some(cluster) = &self.cluster else {
            return self.controller.apply_rollback_report(RollbackReport::default(), true);
        };
        let brokers = cluster.spec.broker_ids();
        let reports = brokers.iter().filter_map(|id| self.brokers.rollback_report(*id));
        let report = RollbackReport::merge(reports, rollback::accepted(cluster.annotations()));
        self.controller
            .apply_rollback_report(report, !brokers.iter().all(|id| self.brokers.has_renewed(*id)));
    }

    /// Stores the KafkaCluster, or None if it was deleted.
    pub(crate) fn set_cluster(&mut self, requested: Option<Arc<KafkaCluster>>) {
        self.accepted = requested.as_ref().and_then(|cluster| cluster.accepted(self.accepted.take()));
        self.cluster = requested.as_ref().map(|cluster| Arc::new(cluster.in_effect(self.accepted.as_ref())));
        self.requested = requested;
        if let Some(cluster) = &self.cluster {
            self.brokers.apply_configured_zones(&cluster.spec);
        }
        let known = &self.objects.known;
        let foreign: Vec<u32> =
            known.iter().filter(|(_, known)| self.is_foreign(known)).map(|(id, _)| *id).collect();
        if !foreign.is_empty() {
            // The KafkaCluster was re-created before its predecessor was fully deleted. Forget the
            // predecessor's KafkaPartitions objects, which Kubernetes is about to garbage collect.
            self.controller.apply_cluster(None);
            for chunk in foreign {
                self.objects.known.remove(&chunk);
                self.controller.remove_chunk(chunk);
            }
        }
        self.controller.apply_cluster(self.cluster.as_deref().map(Cluster::from));
        let rebalance = self.cluster.as_ref().and_then(|cluster| cluster.annotations().get(names::REBALANCE));
        self.controller.request_rebalance(rebalance.map(String::as_str));
        if !self.planned
            && let Some(status) = self.cluster.as_ref().and_then(|cluster| cluster.status.as_ref())
        {
            self.controller.resume_pin_advice(status);
        }
    }

    /// Returns whether a KafkaPartitions object belongs to an earlier cluster of the same name, and is about
    /// to be garbage collected.
    fn is_foreign(&self, known: &ChunkMetadata) -> bool {
        let uid = self.cluster.as_ref().and_then(|cluster| cluster.uid());
        !known.is_copy && known.owner.is_some() && uid.is_some() && known.owner != uid
    }
}

fn owner_of(object: &KafkaPartitions) -> Option<String> {
    object.owner_references().iter().find(|owner| owner.kind == "KafkaCluster").map(|owner| owner.uid.clone())
}

/// Parses a resourceVersion. Versions of one object increase numerically.
fn number(version: &str) -> u64 {
    version.parse().unwrap_or_default()
}
