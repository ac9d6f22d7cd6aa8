//! Builds the StatefulSet of one pool.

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
use crate::cluster::stateful_sets::HIBERNATED_REPLICAS;
use crate::cluster::validate::ResolvedCluster;

/// The StatefulSet's `minReadySeconds`, and so the lower bound of the KafkaCluster's. By then every node knows
/// the new endpoint of a broker's Service, so clients that are redirected to it by the next restart can connect.
const MIN_READY_SECONDS: i32 = 3;

/// Builds a StatefulSet. Brokers start in parallel, because they do not depend on each other. The operator
/// decides which broker to restart after a change (`cluster/roll.rs`), because only it knows what the
/// partitions can tolerate.
///
/// The pod template is left empty, because parts of it are untyped JSON.
pub(crate) fn stateful_set(cluster: &ResolvedCluster, pool: &Pool) -> StatefulSet {
    let mut metadata = metadata(cluster, pool.set.clone());
    metadata.labels.get_or_insert_default().extend(pool_label(pool));
    let mut replicas = pool.ids.end.saturating_sub(pool.ids.start);
    if cluster.spec.hibernates() {
        metadata
            .annotations
            .get_or_insert_default()
            .insert(HIBERNATED_REPLICAS.to_owned(), replicas.to_string());
        replicas = 0;
    }
    StatefulSet {
        metadata,
        spec: Some(StatefulSetSpec {
            replicas: Some(replicas),
            ordinals: pool.name.as_ref().map(|_| StatefulSetOrdinals { start: Some(pool.ids.start) }),
            service_name: Some(names::headless_service(&cluster.name)),
            // The default broker pool's selector also matches the pods of other pools, and cannot be narrowed
            // because selectors are immutable. The overlap is safe, because a StatefulSet only manages pods
            // whose names match its own name.
            selector: LabelSelector {
                match_labels: Some(pool_selector(cluster, pool)),
                match_expressions: None,
            },
            min_ready_seconds: Some(MIN_READY_SECONDS),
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

fn pool_selector(cluster: &ResolvedCluster, pool: &Pool) -> BTreeMap<String, String> {
    selector(&cluster.name).into_iter().chain(pool_label(pool)).collect()
}

/// Returns the PVC retention policy. Scaling down keeps the volumes, so that scaling up again finds the data.
fn retention(pool: &Pool) -> StatefulSetPersistentVolumeClaimRetentionPolicy {
    let deleted = if pool.storage.delete_with_cluster { "Delete" } else { "Retain" };
    StatefulSetPersistentVolumeClaimRetentionPolicy {
        when_deleted: Some(deleted.to_owned()),
        when_scaled: Some("Retain".to_owned()),
    }
}

fn claim(cluster: &ResolvedCluster, pool: &Pool, name: String) -> PersistentVolumeClaim {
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
