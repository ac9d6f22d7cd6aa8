//! Applies partition leaders' state changes in standalone mode, which stores the KafkaPartitions objects
//! itself. Each change is a compare-and-swap on one partition's state (safety rule 1). In Kubernetes, leaders
//! get the same effect by sending a JSON Patch to the API server.

use std::collections::BTreeMap;

use milena_crds::KafkaPartitionsSpec;
use milena_crds::partition::{PartitionKey, PartitionState, RemoteChange};

use crate::controller::Controller;
use crate::plan::ChunkWrite;

impl Controller {
    /// Applies changes, given as (partition, old state, new state). A change applies only if the partition
    /// still has the old state. Returns the KafkaPartitions objects to write, and whether each change was
    /// applied.
    #[must_use]
    pub fn swap<'a>(
        &self,
        changes: impl IntoIterator<Item = (PartitionKey, &'a PartitionState, &'a PartitionState)>,
    ) -> (Vec<ChunkWrite>, Vec<bool>) {
        let mut objects: BTreeMap<u32, KafkaPartitionsSpec> = BTreeMap::new();
        let mut swap = |key: PartitionKey, old: &PartitionState, new: &PartitionState| {
            let (name, text) = (key.to_string(), old.to_string());
            let holds = |chunk: &u32| {
                let there = objects.get(chunk).or_else(|| self.inputs.chunks.objects().get(chunk));
                there.and_then(|spec| spec.partitions.get(&name)) == Some(&text)
            };
            let chunk = self.inputs.chunks.chunks_of(key.topic_id).find(holds)?;
            let before = self.inputs.chunks.objects().get(&chunk)?;
            let object = objects.entry(chunk).or_insert_with(|| before.clone());
            object.partitions.insert(name, new.to_string());
            Some(())
        };
        let done = changes.into_iter().map(|(key, old, new)| swap(key, old, new).is_some()).collect();
        let writes = objects.into_iter().map(|(chunk, spec)| ChunkWrite { chunk, create: false, spec });
        (writes.collect(), done)
    }

    /// Records whether partitions have records in object storage, as their leaders report. Returns the
    /// KafkaPartitions objects to write.
    #[must_use]
    pub fn change_remote(&self, changes: &[RemoteChange]) -> Vec<ChunkWrite> {
        let mut objects: BTreeMap<u32, KafkaPartitionsSpec> = BTreeMap::new();
        for change in changes {
            let Some((chunk, _)) = self.inputs.chunks.find(change.key) else { continue };
            let Some(before) = self.inputs.chunks.objects().get(&chunk) else { continue };
            objects.entry(chunk).or_insert_with(|| before.clone()).change_remote(change);
        }
        objects.retain(|chunk, spec| self.inputs.chunks.objects().get(chunk) != Some(&*spec));
        objects.into_iter().map(|(chunk, spec)| ChunkWrite { chunk, create: false, spec }).collect()
    }
}
