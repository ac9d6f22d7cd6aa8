//! Assigns brokers to StatefulSets. This includes removed brokers that still hold partitions. Does no I/O.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;

use k8s_openapi::api::core::v1::ResourceRequirements;
use milena_crds::cluster::{self, KafkaClusterSpec, MAX_BROKERS, MAX_VOLUMES, PodOptions, Storage};
use milena_crds::names;
use serde_json::Value;

use super::build::check_additions;
use super::stateful_sets::{self, StatefulSets};
use super::template_revisions::TemplateInputs;
use super::validate::{Invalid, MAX_NAME};
use super::{quantity, volumes};

/// A group of identically configured brokers: an entry of `spec.pools`, or the default pool.
#[derive(Clone, Debug)]
pub(crate) struct Pool {
    /// Name of the pool. None for the default pool, which has the brokers of `spec.brokers`.
    pub name: Option<String>,
    /// Name of the pool's StatefulSet.
    pub set: String,
    /// Ids of the brokers to run: those in the spec, plus removed brokers that still hold partitions.
    pub ids: Range<i32>,
    /// The storage config for volumes that are created from now on. Its number of volumes per broker is never
    /// lower than in the existing StatefulSet.
    pub storage: Storage,
    /// Path of the storage field for messages, such as `spec.storage`.
    pub storage_field: String,
    /// CPU and memory of each broker.
    pub resources: Option<ResourceRequirements>,
    /// Scheduling options and additions for the pods.
    pub pod: PodOptions,
    /// The inputs of the pool's pod template that are not in the KafkaCluster: the template revision, and the
    /// broker config entries that only take effect on a restart.
    pub basis: TemplateInputs,
}

/// All StatefulSets of a cluster.
#[derive(Clone, Debug)]
pub(crate) struct Pools {
    /// The pools in the spec.
    pub wanted: Vec<Pool>,
    /// StatefulSets that were removed from the spec. They stay unchanged until their partitions have moved.
    pub retiring: Vec<String>,
    /// Pod name of every broker in `wanted` and `retiring`, by broker id.
    pub pods: BTreeMap<i32, String>,
}

/// Resolves the pools of the KafkaCluster `name`. `live` are its existing StatefulSets, and `in_use` the
/// brokers that hold partitions.
///
/// # Errors
/// The first problem found in a pool.
pub(crate) fn resolve(
    name: &str,
    spec: &KafkaClusterSpec,
    live: &StatefulSets,
    in_use: &BTreeSet<i32>,
) -> Result<Pools, Invalid> {
    let all = [None].into_iter().chain(spec.pools.iter().map(Some));
    let mut wanted =
        all.map(|pool| pool_from_spec(name, spec, pool)).collect::<Result<Vec<Pool>, Invalid>>()?;
    // Two processes with the same broker id would fence each other forever.
    let mut owners = BTreeMap::new();
    let running = live.iter().map(|(set, object)| (set, stateful_sets::ids(object)));
    for (set, ids) in running.chain(wanted.iter().map(|pool| (pool.set.as_str(), pool.ids.clone()))) {
        for id in ids {
            if let Some(other) = owners.insert(id, set).filter(|other| *other != set) {
                return Err(Invalid::spec(format!(
                    "broker {id} belongs to the StatefulSet {other}, so it cannot also run in {set}: give \
                     the pool an unused firstId. Partitions move to the new brokers automatically"
                )));
            }
        }
    }
    let taken: BTreeSet<i32> = owners.into_keys().collect();
    for pool in &mut wanted {
        retain_used_brokers_and_volumes(pool, live, in_use, &taken)?;
    }
    let retiring: Vec<(&str, Range<i32>)> = live
        .iter()
        .map(|(set, object)| (set, stateful_sets::ids(object)))
        .filter(|(set, ids)| {
            wanted.iter().all(|pool| pool.set != *set) && in_use.iter().any(|id| ids.contains(id))
        })
        .collect();
    let all = wanted.iter().map(|pool| (pool.set.as_str(), pool.ids.clone())).chain(retiring.iter().cloned());
    let pods = all.flat_map(|(set, ids)| ids.map(move |id| (id, names::pod(set, id)))).collect();
    Ok(Pools { retiring: retiring.into_iter().map(|(set, _)| set.to_owned()).collect(), wanted, pods })
}

/// Validates a pool as it is written in the spec. If `pool` is None, returns the default pool.
fn pool_from_spec(
    cluster: &str,
    spec: &KafkaClusterSpec,
    pool: Option<&cluster::Pool>,
) -> Result<Pool, Invalid> {
    let name = pool.map(|pool| pool.name.clone());
    let field = name.as_ref().map_or_else(|| "spec".to_owned(), |name| format!("spec.pools[{name}]"));
    let set = names::stateful_set(cluster, name.as_deref());
    if set.len() > MAX_NAME {
        return Err(Invalid::spec(format!(
            "{field}: the StatefulSet name {set} would exceed {MAX_NAME} characters; use a shorter name"
        )));
    }
    let (first, brokers) = pool.map_or((0, spec.brokers), |pool| (pool.first_id, pool.brokers));
    let most = MAX_BROKERS.saturating_sub(first);
    if first < 0 || !(0..=most).contains(&brokers) {
        return Err(Invalid::spec(format!("{field}.brokers is {brokers}; it must be from 0 to {most}")));
    }
    let (storage, storage_field) = match pool.and_then(|pool| pool.storage.clone()) {
        Some(storage) => (storage, format!("{field}.storage")),
        None => (spec.storage.clone(), "spec.storage".to_owned()),
    };
    if !(1..=MAX_VOLUMES).contains(&storage.volumes) {
        let volumes = storage.volumes;
        return Err(Invalid::spec(format!(
            "{storage_field}.volumes is {volumes}; it must be from 1 to {MAX_VOLUMES}"
        )));
    }
    if quantity::bytes(&storage.size.0) == Some(0) {
        return Err(Invalid::spec(format!("{storage_field}.size must be greater than 0, for example 10Gi")));
    }
    let pod = pod_options(spec, pool);
    check_additions(&pod).map_err(|error| Invalid::spec(format!("{field}.pod.{error}")))?;
    let resources = pool.and_then(|pool| pool.resources.clone()).or_else(|| spec.resources.clone());
    let ids = first..first.saturating_add(brokers);
    Ok(Pool {
        name,
        set,
        ids,
        storage,
        storage_field,
        resources,
        pod,
        basis: TemplateInputs::newest(&spec.config),
    })
}

/// Returns `spec.pod`, overridden by each field that the pool sets.
pub(crate) fn pod_options(spec: &KafkaClusterSpec, pool: Option<&cluster::Pool>) -> PodOptions {
    let overlay = |pool: &cluster::Pool| {
        let mut all = serde_json::to_value(&spec.pod).ok()?;
        let Value::Object(own) = serde_json::to_value(&pool.pod).ok()? else { return None };
        all.as_object_mut()?.extend(own);
        serde_json::from_value(all).ok()
    };
    pool.and_then(overlay).unwrap_or_else(|| spec.pod.clone())
}

/// Extends a pool beyond its spec, so that it keeps its existing volumes and the brokers that still hold
/// partitions (`in_use`). `taken` holds the broker ids that belong to any existing or desired StatefulSet.
fn retain_used_brokers_and_volumes(
    pool: &mut Pool,
    live: &StatefulSets,
    in_use: &BTreeSet<i32>,
    taken: &BTreeSet<i32>,
) -> Result<(), Invalid> {
    if let Some(set) = live.get(&pool.set) {
        let runs = stateful_sets::ids(set);
        if let Some(last) = in_use.iter().rev().find(|id| runs.contains(id)) {
            if runs.start != pool.ids.start {
                return Err(Invalid::spec(format!(
                    "the brokers of the StatefulSet {} hold partitions, so their ids cannot change: set the \
                     pool's firstId back to {}, and add a pool with a different name for the new ids",
                    pool.set, runs.start
                )));
            }
            pool.ids.end = pool.ids.end.max(last.saturating_add(1));
        }
        pool.storage.volumes = pool.storage.volumes.max(volumes::count(set).min(MAX_VOLUMES));
    }
    // Extend the pool to brokers that still hold partitions but are in no StatefulSet, because someone
    // deleted the StatefulSet or scaled it down manually.
    while pool.ids.end < MAX_BROKERS && in_use.contains(&pool.ids.end) && !taken.contains(&pool.ids.end) {
        pool.ids.end = pool.ids.end.saturating_add(1);
    }
    Ok(())
}
