//! Keeps an operator upgrade from restarting brokers. Every pod template layout that a release has used is a
//! *revision* (`edition` in the stored record). A StatefulSet keeps its revision until its brokers restart
//! for another reason.
//!
//! To change the template, add a revision, make the change conditional on it, and leave earlier revisions
//! unchanged.

use std::collections::BTreeMap;

use kube::core::DynamicObject;
use milena_crds::configs::Config;
use milena_crds::names;
use serde::{Deserialize, Serialize};
use serde_json::Value;

use super::build::{self, IMAGE, NODE};
use super::pools::Pool;
use super::rollout_record::Record;
use super::stateful_sets::{self, StatefulSets};
use super::validate::ResolvedCluster;
use crate::args::PullPolicy;
use crate::brokers::CONTAINER;
use crate::hash::fnv1a;

/// The pod template revision of the 0.1.0 releases, which spreads brokers across zones.
const FIRST_REVISION: u8 = 1;
/// The pod template revision that also spreads brokers across nodes.
pub(crate) const NODE_SPREAD_REVISION: u8 = 2;
/// The pod template revision that adds resource requests, the image annotation and the operator's pull
/// Secrets, and omits the fixed user id on OpenShift.
pub(crate) const RESOURCE_REQUESTS_REVISION: u8 = 3;
/// The pod template revision that names the default container for `kubectl logs` and `kubectl exec`.
pub(crate) const DEFAULT_CONTAINER_REVISION: u8 = 4;
/// The pod template revision that does not pull images under `milena.dev/` by default.
pub(crate) const LOCAL_IMAGE_REVISION: u8 = 5;
/// The pod template revision for new pods.
const NEWEST: u8 = LOCAL_IMAGE_REVISION;

/// The inputs of a pod template other than the KafkaCluster.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub(crate) struct TemplateInputs {
    /// The template revision.
    #[serde(rename = "edition")]
    pub revision: u8,
    /// The broker config entries that only take effect on a restart, as classified by the operator release
    /// that wrote the pod template.
    pub restart_settings: String,
}

impl TemplateInputs {
    /// Returns the inputs for a new pod template: the newest revision, and the entries of `config` that only
    /// take effect on a restart.
    pub(crate) fn newest(config: &Config) -> Self {
        Self { revision: NEWEST, restart_settings: build::restart_settings(&build::properties(config)) }
    }
}

/// A pod template that was applied.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Template {
    #[serde(flatten)]
    basis: TemplateInputs,
    hash: String,
}

/// Templates by StatefulSet name.
pub(crate) type Templates = BTreeMap<String, Template>;

/// Chooses the pod template revision of each pool. A pool keeps its revision if that avoids restarting its
/// pods, and otherwise gets the newest revision. Records the chosen templates for the next reconcile.
///
/// # Errors
/// Fails if a template cannot be serialized.
pub(crate) fn choose(
    cluster: &mut ResolvedCluster,
    before: &Record,
    live: &StatefulSets,
) -> Result<(), serde_json::Error> {
    let settings = build::properties(&cluster.spec.config);
    // Operator releases differ in which config keys require a restart. Filter both the old and the new config
    // by this release's list, so that an operator upgrade does not look like a config change.
    let have_same_settings = build::restart_settings(&before.settings) == build::restart_settings(&settings);
    let mut templates = Templates::new();
    let mut pools = std::mem::take(&mut cluster.pools.wanted);
    for pool in &mut pools {
        let is_refused = cluster.assigns_users && live.get(&pool.set).is_some_and(has_no_pods);
        if have_same_settings
            && !is_refused
            && let Some(basis) = unchanged_inputs(cluster, pool, before)?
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

/// Returns whether a StatefulSet has no pods. On OpenShift, the caller takes that as a sign that the pods
/// were rejected because their template has a fixed user id. It can then change the template safely, because
/// there is no pod to restart.
fn has_no_pods(set: &DynamicObject) -> bool {
    stateful_sets::is_observed(set) && stateful_sets::number(set, "/status/replicas") == 0
}

/// Returns the template inputs with which the pool's pod template stays the same, so that its pods need no
/// restart. Tries the inputs of the last applied template, and then those from before an upgrade that is
/// being rolled back. Returns `None` if neither produces the same template as before.
fn unchanged_inputs(
    cluster: &ResolvedCluster,
    pool: &Pool,
    before: &Record,
) -> Result<Option<TemplateInputs>, serde_json::Error> {
    for known in [&before.templates, &before.former].into_iter().filter_map(|all| all.get(&pool.set)) {
        // `helm upgrade --reuse-values` passes the former default pull policy explicitly. When that value is
        // dropped, the revision with the former default still produces the same template.
        for revision in [known.basis.revision, known.basis.revision.min(DEFAULT_CONTAINER_REVISION)] {
            let basis = TemplateInputs { revision, ..known.basis.clone() };
            if known.hash == hash(cluster, pool, &basis)? {
                return Ok(Some(basis));
            }
        }
    }
    Ok(None)
}

/// Derives the pod templates from the live StatefulSets, if an earlier operator release created them without
/// recording its templates.
///
/// # Errors
/// Fails if a template cannot be serialized.
pub(crate) fn derive_templates(
    cluster: &ResolvedCluster,
    live: &StatefulSets,
) -> Result<Templates, serde_json::Error> {
    let found = cluster
        .pools
        .wanted
        .iter()
        .filter_map(|pool| Some((pool, template_inputs_of(live.get(&pool.set)?)?)));
    found
        .map(|(pool, basis)| Ok((pool.set.clone(), Template { hash: hash(cluster, pool, &basis)?, basis })))
        .collect()
}

/// Infers the pod template revision of a StatefulSet from the fields that each revision added.
pub(crate) fn template_inputs_of(set: &DynamicObject) -> Option<TemplateInputs> {
    let template = set.data.pointer("/spec/template")?;
    let annotations = template.pointer("/metadata/annotations")?;
    let spread = template.pointer("/spec/topologySpreadConstraints").and_then(Value::as_array);
    let is_over_nodes = |one: &Value| one.get("topologyKey").and_then(Value::as_str) == Some(NODE);
    let has_default_container =
        annotations.get(IMAGE).and(annotations.get(names::DEFAULT_CONTAINER)).is_some();
    let never_pulls = broker_field(set, "imagePullPolicy") == Some(PullPolicy::Never.name());
    let revision = match () {
        () if has_default_container && never_pulls => LOCAL_IMAGE_REVISION,
        () if has_default_container => DEFAULT_CONTAINER_REVISION,
        () if annotations.get(IMAGE).is_some() => RESOURCE_REQUESTS_REVISION,
        () if spread.is_some_and(|all| all.iter().any(is_over_nodes)) => NODE_SPREAD_REVISION,
        () => FIRST_REVISION,
    };
    let restart_settings = annotations.get(names::RESTART_SETTINGS).and_then(Value::as_str)?.to_owned();
    Some(TemplateInputs { revision, restart_settings })
}

/// Returns the broker image of a StatefulSet.
pub(crate) fn image_of(set: &DynamicObject) -> Option<&str> {
    broker_field(set, "image")
}

/// Returns a string field of a StatefulSet's broker container.
fn broker_field<'a>(set: &'a DynamicObject, field: &str) -> Option<&'a str> {
    let containers = set.data.pointer("/spec/template/spec/containers")?.as_array()?;
    let is_broker = |one: &&Value| one.get("name").and_then(Value::as_str) == Some(CONTAINER);
    containers.iter().find(is_broker)?.get(field)?.as_str()
}

fn hash(cluster: &ResolvedCluster, pool: &Pool, basis: &TemplateInputs) -> Result<String, serde_json::Error> {
    let mut template = build::template(cluster, pool, basis)?;
    template.sort_all_objects();
    Ok(format!("{:016x}", fnv1a(template.to_string().as_bytes())))
}
