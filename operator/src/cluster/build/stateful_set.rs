//! The StatefulSet that runs the brokers of one pool.

use std::collections::BTreeMap;

use k8s_openapi::api::apps::v1::{
    StatefulSet, StatefulSetOrdinals, StatefulSetPersistentVolumeClaimRetentionPolicy, StatefulSetSpec,
    StatefulSetUpdateStrategy,
};
use k8s_openapi::api::core::v1::{
    PersistentVolumeClaim, PersistentVolumeClaimSpec, VolumeResourceRequirements,
};
use k8s_openapi::apimachinery::pkg::apis::meta::v1::{LabelSelector, ObjectMeta};
use milena_crds::names;

use super::{metadata, pod, pool_label, selector};
use crate::cluster::pools::Pool;
use crate::cluster::validate::Resolved;

/// Seconds that a broker has to serve before the next one is restarted: until every node knows which address is behind its
/// Service now, so that a client that is sent there by the next one's going finds it.
const SETTLED: i32 = 3;

/// Brokers start together, for they do not wait for each other. Which one restarts when something has changed is the
/// operator's decision (`cluster/roll.rs`): nothing else knows what partitions can spare.
///
/// The pod template is left empty: it has parts without a type.
pub fn stateful_set(cluster: &Resolved, pool: &Pool) -> StatefulSet {
    let mut metadata = metadata(cluster, pool.set.clone());
    metadata.labels.get_or_insert_default().extend(pool_label(pool));
    StatefulSet {
        metadata,
        spec: Some(StatefulSetSpec {
            replicas: Some(pool.ids.end.saturating_sub(pool.ids.start)),
            ordinals: pool.name.as_ref().map(|_| StatefulSetOrdinals { start: Some(pool.ids.start) }),
            service_name: Some(names::headless_service(&cluster.name)),
            // That of the brokers in no pool cannot change, and takes in all: a StatefulSet also goes by its pods' names.
            selector: LabelSelector {
                match_labels: Some(pool_selector(cluster, pool)),
                match_expressions: None,
            },
            min_ready_seconds: Some(SETTLED),
            pod_management_policy: Some("Parallel".to_owned()),
            update_strategy: Some(StatefulSetUpdateStrategy {
                type_: Some("OnDelete".to_owned()),
                rolling_update: None,
            }),
            persistent_volume_claim_retention_policy: Some(retention(pool)),
            volume_claim_templates: Some(
                pod::volumes(pool).map(|volume| claim(cluster, pool, volume.name)).collect(),
            ),
            ..StatefulSetSpec::default()
        }),
        status: None,
    }
}

fn pool_selector(cluster: &Resolved, pool: &Pool) -> BTreeMap<String, String> {
    selector(&cluster.name).into_iter().chain(pool_label(pool)).collect()
}

/// Scaling down keeps the volume, so that scaling up again finds the records.
fn retention(pool: &Pool) -> StatefulSetPersistentVolumeClaimRetentionPolicy {
    let deleted = if pool.storage.delete_with_cluster { "Delete" } else { "Retain" };
    StatefulSetPersistentVolumeClaimRetentionPolicy {
        when_deleted: Some(deleted.to_owned()),
        when_scaled: Some("Retain".to_owned()),
    }
}

fn claim(cluster: &Resolved, pool: &Pool, name: String) -> PersistentVolumeClaim {
    let storage = &pool.storage;
    let requests = BTreeMap::from([("storage".to_owned(), storage.size.clone())]);
    PersistentVolumeClaim {
        metadata: ObjectMeta {
            name: Some(name),
            labels: Some(pool_selector(cluster, pool)),
            ..ObjectMeta::default()
        },
        spec: Some(PersistentVolumeClaimSpec {
            access_modes: Some(vec!["ReadWriteOnce".to_owned()]),
            resources: Some(VolumeResourceRequirements { requests: Some(requests), limits: None }),
            storage_class_name: storage.storage_class_name.clone(),
            ..PersistentVolumeClaimSpec::default()
        }),
        status: None,
    }
}
