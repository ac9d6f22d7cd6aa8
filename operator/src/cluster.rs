//! The objects that a KafkaCluster is made of: observe, validate, build, apply, status.

mod apply;
mod build;
pub mod diff;
mod drain;
mod listeners;
mod lost_nodes;
mod node_ranges;
mod object_storage;
mod pod_diagnostics;
mod pools;
mod quantity;
mod replace;
mod roll;
mod rollout_record;
mod stateful_sets;
mod status;
mod template_revisions;
mod upgrade;
mod validate;
mod volumes;

#[cfg(test)]
mod tests;

use std::collections::{BTreeMap, BTreeSet, HashMap};
use std::sync::Arc;
use std::time::{Duration, Instant};

use backon::{BackoffBuilder as _, ExponentialBuilder};
use kube::ResourceExt as _;
use kube::core::DynamicObject;
use milena_crds::{KafkaCluster, names};
use tokio::time::timeout;
use tracing::Instrument as _;

use crate::api::within;
use crate::cluster_identity;
use crate::context::Context;
use crate::error::Error;
use crate::reconciler;
use crate::state::{Handle, OwnedName, Summary, summarize};

use apply::Problem;
use replace::Replacement;
use rollout_record::Record;
use status::Findings;
use validate::Resolved;

pub use build::{kinds, outside_kinds};
pub use listeners::sweep;
pub use node_ranges::{tell_node_ranges, watch_nodes};
pub use pools::pod_options;
pub use stateful_sets::{Sets, list_pods};

/// Shortest time between two rounds: what changes meanwhile is one round.
const MIN_RECONCILE_INTERVAL: Duration = Duration::from_millis(100);
/// Wait after a round that failed, doubled up to the longest.
const FAILED_RECONCILE_WAITS: ExponentialBuilder = ExponentialBuilder::new()
    .with_min_delay(Duration::from_millis(250))
    .with_max_delay(Duration::from_secs(30))
    .without_max_times();
/// Wait before a cluster is looked at again that something unwatched stands in the way of.
const LOOK_AGAIN: Duration = Duration::from_secs(5);

/// Pods that are missing or not ready for so long are asked why.
const POD_START_TIMEOUT: Duration = Duration::from_secs(5);
/// The API group by which OpenShift is known, which gives each namespace its own range of user ids.
pub const OPENSHIFT: &str = "security.openshift.io";

/// What a round sees: step one.
struct Observed {
    cluster: Arc<KafkaCluster>,
    owned: BTreeMap<OwnedName, Arc<DynamicObject>>,
    sets: Sets,
    summary: Summary,
    /// Names of its Secrets.
    secrets: BTreeSet<String>,
}

/// What this process remembers from round to round.
#[derive(Default)]
struct Memory {
    applied: HashMap<OwnedName, diff::Applied>,
    roll: roll::Waiting,
    told: Option<String>,
    listeners: listeners::Memory,
    upgrade: upgrade::Memory,
    volumes: volumes::Memory,
    /// Whether the platform gives each pod its user.
    assigns_users: Option<bool>,
    /// Since when some pod is missing or not ready.
    unready_since: Option<Instant>,
    /// When to look again if nothing happens.
    next_look: Option<Duration>,
}

/// Looks after one cluster's objects for as long as the operator runs.
pub async fn run(handle: Arc<Handle>, context: Context) {
    let mut memory = Memory::default();
    let mut waits = FAILED_RECONCILE_WAITS.build();
    loop {
        if !context.working().await {
            return;
        }
        if handle.is_closed() {
            let (namespace, name) = &handle.name;
            listeners::forget(&context, namespace, name, &mut memory.listeners).await;
            return;
        }
        let observed = observe(&handle);
        if let Some(observed) = observed {
            let begun = Instant::now();
            let span = reconciler::span("cluster", &handle.name);
            let result = round(&handle, &context, &observed, &mut memory).instrument(span).await;
            let is_ok = result.as_ref().err().is_none_or(Error::is_harmless);
            context.metrics.reconciled("cluster", is_ok, begun.elapsed());
            match result {
                Ok(settled) => {
                    waits = FAILED_RECONCILE_WAITS.build();
                    if !settled {
                        // What stands in the way is nothing that is watched: a volume's class, an object of others.
                        memory.next_look = Some(LOOK_AGAIN);
                    }
                }
                Err(error) => {
                    log(&handle, &error);
                    tokio::time::sleep(waits.next().unwrap_or_default()).await;
                    // Conflicts go away by themselves; all else is tried again.
                    if !matches!(error, Error::Terminating) {
                        continue;
                    }
                }
            }
        } else {
            let (namespace, name) = &handle.name;
            if handle.state().cluster.is_none() {
                listeners::forget(&context, namespace, name, &mut memory.listeners).await;
            }
            memory = Memory::default();
        }
        match memory.next_look {
            Some(next) => drop(timeout(next, handle.wake_objects.notified()).await),
            None => handle.wake_objects.notified().await,
        }
        tokio::time::sleep(MIN_RECONCILE_INTERVAL).await;
    }
}

fn log(handle: &Handle, error: &Error) {
    let (namespace, name) = &handle.name;
    if error.is_harmless() {
        tracing::debug!(namespace, name, %error, "a reconcile of a KafkaCluster ended early");
    } else {
        tracing::warn!(namespace, name, %error, "a reconcile of a KafkaCluster failed; trying again");
    }
}

/// Step one: the state as the watches have it. `None`: there is no such cluster, or it is not ours to touch.
fn observe(handle: &Handle) -> Option<Observed> {
    let state = handle.state();
    let cluster = state.cluster.clone()?;
    if !state.planned || cluster.metadata.deletion_timestamp.is_some() {
        return None;
    }
    let secrets = state.secrets.keys().cloned().collect();
    Some(Observed {
        cluster,
        owned: state.owned.clone(),
        sets: Sets::among(&state.owned),
        summary: summarize(&state),
        secrets,
    })
}

/// Whether the cluster is to be left alone.
pub fn is_paused(cluster: &KafkaCluster) -> bool {
    cluster.annotations().get(names::PAUSED).is_some_and(|value| value == "true")
}

/// The steps two to five. Answers whether only a change of what is watched can change the outcome.
async fn round(
    handle: &Handle,
    context: &Context,
    observed: &Observed,
    memory: &mut Memory,
) -> Result<bool, Error> {
    if !is_paused(&observed.cluster) {
        // Before the pods, whose brokers tell it to clients.
        if cluster_identity::write_cluster_id(handle, context, &observed.cluster).await? {
            return Ok(true);
        }
        cluster_identity::set_owners_of_secrets(handle, context, &observed.cluster).await?;
    }
    memory.next_look = None;
    let mut findings = Findings::default();
    let outcome = match is_paused(&observed.cluster) {
        true => {
            memory.upgrade = upgrade::Memory::default();
            findings.replacement = Replacement::before(&observed.cluster, "the cluster is paused");
            Ok(true)
        }
        false => reconcile(handle, context, observed, memory, &mut findings).await,
    };
    status::report(handle, context, &observed.cluster, &findings, &mut memory.told).await?;
    outcome
}

/// The steps two to four, then the next step with brokers that restart or begin anew.
async fn reconcile(
    handle: &Handle,
    context: &Context,
    observed: &Observed,
    memory: &mut Memory,
    findings: &mut Findings,
) -> Result<bool, Error> {
    let why = "the cluster is not as it should be: see the condition Ready";
    findings.replacement = Replacement::before(&observed.cluster, why);
    let in_use = &observed.summary.brokers_in_use;
    let mut cluster = match validate::validate(&observed.cluster, &context.defaults, &observed.sets, in_use) {
        Ok(cluster) => cluster,
        Err(invalid) => {
            memory.upgrade = upgrade::Memory::default();
            findings.problem = Some(invalid);
            return Ok(true);
        }
    };
    cluster.has_mirrors = handle.state().had_mirrors;
    let (rests, volumes) = match apply_all(handle, context, observed, &mut cluster, memory, findings).await {
        Ok(applied) => applied,
        Err(problem) => {
            findings.notes.clear();
            findings.listeners = None;
            return match problem {
                Problem::Spec(invalid) => {
                    findings.problem = Some(invalid);
                    Ok(false)
                }
                Problem::Error(error) => {
                    findings.problem = apply::refusal(&error);
                    Err(error)
                }
            };
        }
    };
    findings.built = Some(cluster.clone());
    if !rests {
        findings.roll =
            roll::step(handle, context, observed, &cluster, &volumes.to_restart, &mut memory.roll).await?;
    }
    let lost = explain_unready_pods(context, observed, &cluster, memory, findings).await?;
    findings.replacement = match findings.roll.takes_broker {
        true => Replacement::before(&observed.cluster, "another broker restarts"),
        false => replace::step(handle, context, &cluster, &lost).await.inspect_err(|failure| {
            findings.replacement = Replacement::before(&observed.cluster, &failure.to_string());
        })?,
    };
    // Neither claims, nodes and Events nor all that is decided on partitions is watched here.
    let waits = findings.replacement.goes_on() || findings.roll.told.is_some() || volumes.goes_on;
    Ok(!waits && memory.unready_since.is_none())
}

/// Gives the cluster the image and the templates that its pods are to have now. Answers whether an upgrade rests halfway.
async fn decide_on_pods(
    context: &Context,
    observed: &Observed,
    cluster: &mut Resolved,
    memory: &mut Memory,
    findings: &mut Findings,
) -> Result<bool, Error> {
    if memory.assigns_users.is_none() {
        let groups = within(context.client.list_api_groups()).await?.groups;
        memory.assigns_users = Some(groups.iter().any(|group| group.name == OPENSHIFT));
    }
    cluster.assigns_users = memory.assigns_users == Some(true);
    let config_map = observed.owned.get(&("configmaps".to_owned(), names::config_map(&cluster.name)));
    let before = Record::read(cluster, config_map.map(Arc::as_ref), &observed.sets)?;
    let upgrade = upgrade::step(context, observed, cluster, &before.images, &mut memory.upgrade).await?;
    template_revisions::choose(cluster, &before, &observed.sets)?;
    memory.next_look = upgrade.next_look;
    findings.notes.extend(upgrade.note);
    Ok(upgrade.rests)
}

/// Resizes volumes, then builds and applies every object. Answers whether an upgrade rests halfway, and how volumes stand.
async fn apply_all(
    handle: &Handle,
    context: &Context,
    observed: &Observed,
    cluster: &mut Resolved,
    memory: &mut Memory,
    findings: &mut Findings,
) -> Result<(bool, volumes::Outcome), Problem> {
    let rests = decide_on_pods(context, observed, cluster, memory, findings).await?;
    let mut volumes = volumes::step(context, observed, cluster, &mut memory.volumes).await?;
    findings.notes.append(&mut volumes.notes);
    findings.listeners = listeners::prepare(context, observed, cluster, &mut memory.listeners).await?;
    let served = findings.listeners.as_ref();
    memory.next_look =
        served.map(|served| served.next_look(cluster)).into_iter().chain(memory.next_look).min();
    // Before the pods that ask for it.
    let published = listeners::publish(context, observed, cluster, served, &mut memory.listeners).await;
    let desired = build::build(cluster, roll::evictable(observed, rests), served)?;
    let is_blind = served.is_some_and(|served| served.without_rights);
    apply::apply(handle, context, observed, cluster, desired, is_blind, &mut memory.applied).await?;
    published?;
    findings.problem = volumes.refused.take().or_else(|| served.and_then(listeners::Prepared::problem));
    Ok((rests, volumes))
}

/// Finds out why pods are missing or not ready, once that has lasted. Answers with the brokers whose nodes are gone.
async fn explain_unready_pods(
    context: &Context,
    observed: &Observed,
    cluster: &Resolved,
    memory: &mut Memory,
    findings: &mut Findings,
) -> Result<Vec<(i32, String)>, Error> {
    memory.unready_since =
        (!observed.sets.are_ready()).then(|| memory.unready_since.unwrap_or_else(Instant::now));
    if memory.unready_since.is_none_or(|since| since.elapsed() < POD_START_TIMEOUT) {
        return Ok(Vec::new());
    }
    let pods = list_pods(context, &cluster.namespace, &cluster.name).await?;
    findings.obstacle = pod_diagnostics::find(context, cluster, &pods).await?;
    lost_nodes::find(context, cluster, &pods).await
}
