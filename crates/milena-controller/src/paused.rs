//! The effect of the `milena.dev/paused` annotation on topics: requested changes, such as reassignments, are
//! deferred. Leader elections and other work that keeps partitions available continue.

use std::collections::BTreeMap;

use milena_crds::cluster::Hibernation;
use milena_crds::own_replicas::OwnReplicas;
use milena_crds::{KafkaTopic, names};

use crate::chunks::StoredPartition;
use crate::cluster::Cluster;

/// Returns whether the topic is paused.
pub(crate) fn is_paused(object: &KafkaTopic) -> bool {
    is_set(object.metadata.annotations.as_ref())
}

/// Returns whether these annotations pause their resource.
pub(crate) fn is_set(annotations: Option<&BTreeMap<String, String>>) -> bool {
    annotations.and_then(|all| all.get(names::PAUSED)).is_some_and(|value| value == "true")
}

impl Cluster {
    /// Returns whether no reassignment may start, because the cluster is paused or hibernated.
    pub(crate) fn are_all_moves_paused(&self) -> bool {
        self.paused || self.hibernation == Hibernation::Asleep
    }

    /// Returns whether the topic's reassignments are paused.
    pub(crate) fn are_moves_paused(&self, object: &KafkaTopic) -> bool {
        is_paused(object) || self.are_all_moves_paused()
    }

    /// Returns a message that lists the topic's requested changes that must wait because the topic or its
    /// cluster is paused. Returns `None` if there are no such changes.
    pub(crate) fn deferred_by_pause(&self, object: &KafkaTopic, found: &[StoredPartition]) -> Option<String> {
        if !is_paused(object) && !self.paused {
            return None;
        }
        let (annotations, spec) = (object.metadata.annotations.as_ref(), &object.spec);
        let mut waiting = Vec::new();
        if is_paused(object)
            && usize::try_from(spec.partitions).is_ok_and(|requested| requested > found.len())
        {
            waiting.push(format!("spec.partitions: {}", spec.partitions));
        }
        if let Some(requested) = spec.replicas {
            let own = OwnReplicas::of(annotations, requested).partitions;
            let usual = found.iter().filter(|found| !own.contains(&found.partition));
            let mut counts = usual.filter_map(|found| Some(found.state.as_ref()?.target().len()));
            if counts.any(|count| usize::try_from(requested) != Ok(count)) {
                waiting.push(format!("spec.replicas: {requested}"));
            }
        }
        if annotations.is_some_and(|all| all.contains_key(names::REASSIGN)) {
            waiting.push(names::REASSIGN.to_owned());
        }
        let kind = if is_paused(object) { "KafkaTopic" } else { "KafkaCluster" };
        (!waiting.is_empty()).then(|| {
            format!(
                "these changes are deferred until the annotation {} is removed from the {kind}: {}",
                names::PAUSED,
                waiting.join(", ")
            )
        })
    }
}
