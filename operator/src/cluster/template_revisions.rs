//! A new operator restarts no broker. Each way in which a release has written the pod template is an edition, and a StatefulSet
//! keeps its edition until its brokers restart for another reason. Pure.
//!
//! To change the template: add an edition, make the change depend on it, and leave the earlier ones as they are.

use std::collections::BTreeMap;

use kube::core::DynamicObject;
use milena_crds::names;
use milena_crds::settings::Config;
use serde::{Deserialize, Serialize};
use serde_json::Value;

use super::build::{self, IMAGE, NODE};
use super::pools::Pool;
use super::rollout_record::Record;
use super::stateful_sets::{self, Sets};
use super::validate::Resolved;
use crate::brokers::CONTAINER;
use crate::hash::fnv1a;

/// Brokers spread over zones: the releases 0.1.0.
const FIRST: u8 = 1;
/// They spread over nodes, too.
pub const OVER_NODES: u8 = 2;
/// They request CPU and memory, name their image, have the operator's pull secrets, and on OpenShift no fixed user.
pub const WITH_REQUESTS: u8 = 3;
/// The edition of new pods.
const NEWEST: u8 = WITH_REQUESTS;

/// What a pod template depends on besides the KafkaCluster.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct Basis {
    /// Its edition.
    pub edition: u8,
    /// The settings that need a restart, as the release that wrote it saw that.
    pub restart_settings: String,
}

impl Basis {
    /// That of new pods with these settings.
    pub fn newest(config: &Config) -> Self {
        Self { edition: NEWEST, restart_settings: build::restart_settings(&build::properties(config)) }
    }
}

/// A pod template that was applied.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Template {
    #[serde(flatten)]
    basis: Basis,
    hash: String,
}

/// Templates by the names of their StatefulSets.
pub type Templates = BTreeMap<String, Template>;

/// Gives each pool the basis by which its pods stay as they are, or else the newest, and notes that in the cluster's record.
///
/// # Errors
/// When a template cannot be written as JSON.
pub fn choose(cluster: &mut Resolved, before: &Record, live: &Sets) -> Result<(), serde_json::Error> {
    let settings = build::properties(&cluster.spec.config);
    // Both by today's rule: which settings need a restart differs between releases.
    let have_same_settings = build::restart_settings(&before.settings) == build::restart_settings(&settings);
    let mut templates = Templates::new();
    let mut pools = std::mem::take(&mut cluster.pools.wanted);
    for pool in &mut pools {
        let is_refused = cluster.assigns_users && live.get(&pool.set).is_some_and(has_no_pods);
        if have_same_settings
            && !is_refused
            && let Some(basis) = unchanged_basis(cluster, pool, before)?
        {
            pool.basis = basis;
        }
        let hash = hash(cluster, pool, &pool.basis)?;
        templates.insert(pool.set.clone(), Template { basis: pool.basis.clone(), hash });
    }
    cluster.pools.wanted = pools;
    let former =
        match (have_same_settings && cluster.record.images.is_upgrading(), before.images.is_upgrading()) {
            (false, _) => Templates::new(),
            (true, false) => before.templates.clone(),
            (true, true) => before.former.clone(),
        };
    cluster.record = Record { images: cluster.record.images.clone(), settings, templates, former };
    Ok(())
}

/// OpenShift has refused them for their fixed user, and there is none that would restart.
fn has_no_pods(set: &DynamicObject) -> bool {
    stateful_sets::is_observed(set) && stateful_sets::number(set, "/status/replicas") == 0
}

/// The basis with which the template comes out as it was last applied, or as it was before an upgrade that goes back.
fn unchanged_basis(
    cluster: &Resolved,
    pool: &Pool,
    before: &Record,
) -> Result<Option<Basis>, serde_json::Error> {
    for known in [&before.templates, &before.former].into_iter().filter_map(|all| all.get(&pool.set)) {
        if known.hash == hash(cluster, pool, &known.basis)? {
            return Ok(Some(known.basis.clone()));
        }
    }
    Ok(None)
}

/// The templates of StatefulSets that an operator made which kept no record.
///
/// # Errors
/// When a template cannot be written as JSON.
pub fn unrecorded(cluster: &Resolved, live: &Sets) -> Result<Templates, serde_json::Error> {
    let found = cluster.pools.wanted.iter().filter_map(|pool| Some((pool, basis_of(live.get(&pool.set)?)?)));
    found
        .map(|(pool, basis)| Ok((pool.set.clone(), Template { hash: hash(cluster, pool, &basis)?, basis })))
        .collect()
}

/// The basis of a StatefulSet, by what each edition has added.
pub fn basis_of(set: &DynamicObject) -> Option<Basis> {
    let template = set.data.pointer("/spec/template")?;
    let annotations = template.pointer("/metadata/annotations")?;
    let spread = template.pointer("/spec/topologySpreadConstraints").and_then(Value::as_array);
    let is_over_nodes = |one: &Value| one.get("topologyKey").and_then(Value::as_str) == Some(NODE);
    let edition = match () {
        () if annotations.get(IMAGE).is_some() => WITH_REQUESTS,
        () if spread.is_some_and(|all| all.iter().any(is_over_nodes)) => OVER_NODES,
        () => FIRST,
    };
    let restart_settings = annotations.get(names::RESTART_SETTINGS).and_then(Value::as_str)?.to_owned();
    Some(Basis { edition, restart_settings })
}

/// The image of a StatefulSet's brokers.
pub fn image_of(set: &DynamicObject) -> Option<&str> {
    let containers = set.data.pointer("/spec/template/spec/containers")?.as_array()?;
    let is_broker = |one: &&Value| one.get("name").and_then(Value::as_str) == Some(CONTAINER);
    containers.iter().find(is_broker)?.get("image")?.as_str()
}

fn hash(cluster: &Resolved, pool: &Pool, basis: &Basis) -> Result<String, serde_json::Error> {
    let mut template = build::template(cluster, pool, basis)?;
    template.sort_all_objects();
    Ok(format!("{:016x}", fnv1a(template.to_string().as_bytes())))
}
