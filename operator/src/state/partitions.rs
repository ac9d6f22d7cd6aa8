//! The KafkaPartitions objects of one cluster: the version and metadata of each as last seen.

use std::collections::BTreeMap;
use std::sync::Arc;

use k8s_openapi::jiff::Timestamp;
use kube::ResourceExt as _;
use milena_controller::{ChunkWrite, Cluster, Plan};
use milena_crds::partitions::KafkaPartitions;
use milena_crds::restore::named_cluster_id;
use milena_crds::{KafkaCluster, names};

use super::State;

/// The objects of one cluster as they were last seen.
#[derive(Debug, Default)]
pub struct Objects {
    known: BTreeMap<u32, Known>,
}

#[derive(Debug)]
struct Known {
    version: String,
    /// The KafkaCluster with which the object goes.
    owner: Option<String>,
    uid: Option<String>,
    /// The uid that it notes as its own, by which a copy of it is told.
    noted_uid: Option<String>,
    is_copy: bool,
    cluster_id: Option<String>,
}

impl Objects {
    /// How many there are.
    pub fn len(&self) -> usize {
        self.known.len()
    }

    /// The resourceVersion of an object as it was last seen.
    pub fn version(&self, chunk: u32) -> Option<String> {
        self.known.get(&chunk).map(|known| known.version.clone())
    }
}

/// The resourceVersions that the writes of a plan are to be tested against, in their order.
pub type Versions = Vec<Option<String>>;

impl State {
    /// What to write now, and the versions of the objects that it was decided on. They are taken here: what a watch
    /// brings before the write has a newer version, over which an old decision must not be written (rule 1).
    pub fn plan(&mut self, now: Timestamp) -> (Plan, Versions) {
        let mut plan = self.controller.plan(now);
        for chunk in self.chunks_with_old_metadata() {
            if let Some(spec) = self.controller.chunk(chunk)
                && plan.chunks.iter().all(|write| write.chunk != chunk)
            {
                plan.chunks.push(ChunkWrite { chunk, create: false, spec: spec.clone() });
            }
        }
        let versions = plan.chunks.iter().map(|write| self.objects.version(write.chunk)).collect();
        (plan, versions)
    }

    /// The cluster id: the one that the KafkaCluster names, else that of the partitions which an earlier one left, else its own.
    pub fn cluster_id(&self) -> Option<String> {
        let cluster = self.cluster.as_ref()?;
        let left = || self.objects.known.values().find_map(|known| known.cluster_id.clone());
        named_cluster_id(cluster.annotations()).or_else(left).or_else(|| cluster.cluster_id())
    }

    /// Objects that are to be written for their metadata alone: new ones, copies, and those with other owners than the volumes.
    fn chunks_with_old_metadata(&self) -> Vec<u32> {
        let Some(cluster) = &self.cluster else { return Vec::new() };
        let (owner, id) =
            (cluster.uid().filter(|_| cluster.spec.storage.delete_with_cluster), self.cluster_id());
        let is_old =
            |known: &Known| known.noted_uid != known.uid || known.owner != owner || known.cluster_id != id;
        self.objects.known.iter().filter(|(_, known)| is_old(known)).map(|(chunk, _)| *chunk).collect()
    }

    /// The annotations of an object that is written.
    pub fn annotations_of(&self, write: &ChunkWrite) -> BTreeMap<String, String> {
        let known = self.objects.known.get(&write.chunk).filter(|_| !write.create);
        let all = [
            (names::OWN_UID, known.and_then(|known| known.uid.clone())),
            (names::CLUSTER_ID, self.cluster_id()),
        ];
        all.into_iter().filter_map(|(name, value)| Some((name.to_owned(), value?))).collect()
    }

    /// A KafkaPartitions object as an answer shows it.
    pub fn take_chunk_answer(&mut self, answer: KafkaPartitions) {
        if !self.is_deleted_since(&answer.metadata) {
            self.apply_chunk(answer);
        }
    }

    /// A KafkaPartitions object as it is; one that is older than what is known is passed over.
    pub fn apply_chunk(&mut self, mut object: KafkaPartitions) {
        let Some(chunk) = names::chunk_of_object(&object.spec.cluster, &object.name_any()) else { return };
        object.hold_if_copy();
        let known = Known {
            version: object.resource_version().unwrap_or_default(),
            owner: owner_of(&object),
            uid: object.uid(),
            noted_uid: object.annotations().get(names::OWN_UID).cloned(),
            is_copy: object.is_copy(),
            cluster_id: named_cluster_id(object.annotations()),
        };
        let older = |last: &Known| number(&known.version) < number(&last.version);
        if self.objects.known.get(&chunk).is_some_and(older) || self.is_foreign(&known) {
            return;
        }
        if known.is_copy {
            self.controller.forget_deletions(&object.spec);
        }
        self.objects.known.insert(chunk, known);
        self.controller.apply_chunk(chunk, object.spec);
    }

    /// A KafkaPartitions object that is gone, or missing.
    pub fn remove_chunk(&mut self, cluster: &str, name: &str, version: Option<&str>) {
        let Some(chunk) = names::chunk_of_object(cluster, name) else { return };
        let newer = |last: &Known| version.is_some_and(|gone| number(gone) < number(&last.version));
        if self.objects.known.get(&chunk).is_some_and(newer) {
            return;
        }
        self.objects.known.remove(&chunk);
        self.controller.remove_chunk(chunk);
    }

    /// The KafkaCluster is there, has changed, or is gone.
    pub fn set_cluster(&mut self, cluster: Option<Arc<KafkaCluster>>) {
        self.cluster = cluster;
        let known = &self.objects.known;
        let foreign: Vec<u32> =
            known.iter().filter(|(_, known)| self.is_foreign(known)).map(|(id, _)| *id).collect();
        if !foreign.is_empty() {
            // The cluster was made anew before all of the former one was gone: its partitions went with it.
            self.controller.apply_cluster(None);
            for chunk in foreign {
                self.objects.known.remove(&chunk);
                self.controller.remove_chunk(chunk);
            }
        }
        self.controller.apply_cluster(self.cluster.as_deref().map(Cluster::from));
    }

    /// Whether an object belongs to an earlier cluster of the same name, and is about to go after it.
    fn is_foreign(&self, known: &Known) -> bool {
        let uid = self.cluster.as_ref().and_then(|cluster| cluster.uid());
        !known.is_copy && known.owner.is_some() && uid.is_some() && known.owner != uid
    }
}

fn owner_of(object: &KafkaPartitions) -> Option<String> {
    object.owner_references().iter().find(|owner| owner.kind == "KafkaCluster").map(|owner| owner.uid.clone())
}

/// Versions of one object are in the order of their numbers.
fn number(version: &str) -> u64 {
    version.parse().unwrap_or_default()
}
