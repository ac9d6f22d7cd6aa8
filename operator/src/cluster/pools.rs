//! Which brokers run in which StatefulSet: those that the KafkaCluster asks for, and those that still hold partitions. Pure.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;

use k8s_openapi::api::core::v1::ResourceRequirements;
use milena_crds::cluster::{self, KafkaClusterSpec, MAX_BROKERS, MAX_VOLUMES, PodOptions, Storage};
use milena_crds::names;
use serde_json::Value;

use super::build::check_additions;
use super::stateful_sets::{self, Sets};
use super::template_revisions::Basis;
use super::validate::{Invalid, MAX_NAME};
use super::{quantity, volumes};

/// Brokers that are alike: those of a pool, or those that are in none.
#[derive(Clone, Debug)]
pub struct Pool {
    /// Its name; none for the brokers of `spec.brokers`.
    pub name: Option<String>,
    /// The name of its StatefulSet.
    pub set: String,
    /// Brokers to run: those that the spec says, and more while one that is to go still holds partitions.
    pub ids: Range<i32>,
    /// What new volumes are like. They are as many as the spec says, or as there are, for none is taken away.
    pub storage: Storage,
    /// Where the spec says that, for messages: `spec.storage`.
    pub storage_field: String,
    /// CPU and memory of each broker.
    pub resources: Option<ResourceRequirements>,
    /// Where the pods run and what they carry.
    pub pod: PodOptions,
    /// How the pod template is written.
    pub basis: Basis,
}

/// All StatefulSets of a cluster.
#[derive(Clone, Debug)]
pub struct Pools {
    /// Those that the spec asks for.
    pub wanted: Vec<Pool>,
    /// Names of those that it no longer does, and that stay as they are until their partitions have left.
    pub retiring: Vec<String>,
    /// The pod of every broker of both, by id.
    pub pods: BTreeMap<i32, String>,
}

/// The StatefulSets of the KafkaCluster `name`, which has the `live` ones, and partitions on the brokers `in_use`.
///
/// # Errors
/// The first thing that is wrong with a pool.
pub fn resolve(
    name: &str,
    spec: &KafkaClusterSpec,
    live: &Sets,
    in_use: &BTreeSet<i32>,
) -> Result<Pools, Invalid> {
    let all = [None].into_iter().chain(spec.pools.iter().map(Some));
    let mut wanted = all.map(|pool| as_written(name, spec, pool)).collect::<Result<Vec<Pool>, Invalid>>()?;
    // Two processes with one id would take each other's place without end.
    let mut owners = BTreeMap::new();
    let running = live.iter().map(|(set, object)| (set, stateful_sets::ids(object)));
    for (set, ids) in running.chain(wanted.iter().map(|pool| (pool.set.as_str(), pool.ids.clone()))) {
        for id in ids {
            if let Some(other) = owners.insert(id, set).filter(|other| *other != set) {
                return Err(Invalid::spec(format!(
                    "broker {id} belongs to the StatefulSet {other}, and cannot run in {set}, too: give the pool a \
                     firstId that is free. Partitions move to its brokers by themselves"
                )));
            }
        }
    }
    let taken: BTreeSet<i32> = owners.into_keys().collect();
    for pool in &mut wanted {
        keep_what_is_used(pool, live, in_use, &taken)?;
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

/// A pool as the spec has it, checked; without one, the brokers of `spec.brokers`.
fn as_written(cluster: &str, spec: &KafkaClusterSpec, pool: Option<&cluster::Pool>) -> Result<Pool, Invalid> {
    let name = pool.map(|pool| pool.name.clone());
    let field = name.as_ref().map_or_else(|| "spec".to_owned(), |name| format!("spec.pools[{name}]"));
    let set = names::stateful_set(cluster, name.as_deref());
    if set.len() > MAX_NAME {
        return Err(Invalid::spec(format!(
            "{field}: its StatefulSet would be named {set}, and Kubernetes takes {MAX_NAME} characters; use a shorter name"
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
        return Err(Invalid::spec(format!("{storage_field}.size must be a size above 0, for example 10Gi")));
    }
    let pod = pod_options(spec, pool);
    check_additions(&pod).map_err(|error| Invalid::spec(format!("{field}.pod.{error}")))?;
    let resources = pool.and_then(|pool| pool.resources.clone()).or_else(|| spec.resources.clone());
    let ids = first..first.saturating_add(brokers);
    Ok(Pool { name, set, ids, storage, storage_field, resources, pod, basis: Basis::newest(&spec.config) })
}

/// `spec.pod`, with each field that the pool sets in place of its own.
pub fn pod_options(spec: &KafkaClusterSpec, pool: Option<&cluster::Pool>) -> PodOptions {
    let overlay = |pool: &cluster::Pool| {
        let mut all = serde_json::to_value(&spec.pod).ok()?;
        let Value::Object(own) = serde_json::to_value(&pool.pod).ok()? else { return None };
        all.as_object_mut()?.extend(own);
        serde_json::from_value(all).ok()
    };
    pool.and_then(overlay).unwrap_or_else(|| spec.pod.clone())
}

/// Keeps the brokers that hold partitions, and the volumes that there are. `taken`: the ids that some StatefulSet has or is to have.
fn keep_what_is_used(
    pool: &mut Pool,
    live: &Sets,
    in_use: &BTreeSet<i32>,
    taken: &BTreeSet<i32>,
) -> Result<(), Invalid> {
    if let Some(set) = live.get(&pool.set) {
        let runs = stateful_sets::ids(set);
        if let Some(last) = in_use.iter().rev().find(|id| runs.contains(id)) {
            if runs.start != pool.ids.start {
                return Err(Invalid::spec(format!(
                    "the brokers of the StatefulSet {} hold partitions and keep their ids: set the pool's firstId back to \
                     {}, and add a pool of another name for the new ids",
                    pool.set, runs.start
                )));
            }
            pool.ids.end = pool.ids.end.max(last.saturating_add(1));
        }
        pool.storage.volumes = pool.storage.volumes.max(volumes::count(set).min(MAX_VOLUMES));
    }
    // Their StatefulSet was deleted, or scaled by hand.
    while pool.ids.end < MAX_BROKERS && in_use.contains(&pool.ids.end) && !taken.contains(&pool.ids.end) {
        pool.ids.end = pool.ids.end.saturating_add(1);
    }
    Ok(())
}
