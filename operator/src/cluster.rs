//! Reconciles the Kubernetes objects of a KafkaCluster in five steps: observe, validate, build, apply, and
//! update the status.

mod apply;
mod build;
pub mod diff;
mod drain;
mod events;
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

use crate::api::with_timeout;
use crate::cluster_identity;
use crate::context::Context;
use crate::error::Error;
use crate::reconciler;
use crate::state::{Handle, OwnedName, Summary, summarize};

use apply::ApplyError;
use replace::Replacement;
use rollout_record::Record;
use status::ReconcileResult;
use validate::ResolvedCluster;

pub use build::{external_kinds, kinds};
pub use listeners::revoke_orphaned_bindings;
pub use node_ranges::{publish_node_ranges, watch_nodes};
pub use pools::pod_options;
pub use stateful_sets::{StatefulSets, list_pods};

/// Minimum interval between reconciles, so that changes are batched.
const MIN_RECONCILE_INTERVAL: Duration = Duration::from_millis(100);
/// Exponential back-off after a failed reconcile.
const RECONCILE_BACKOFF: ExponentialBuilder = ExponentialBuilder::new()
    .with_min_delay(Duration::from_millis(250))
    .with_max_delay(Duration::from_secs(30))
    .without_max_times();
/// Interval between reconciles while a cluster waits for a change that the operator does not watch for, such
/// as a new StorageClass.
const POLL_INTERVAL: Duration = Duration::from_secs(5);

/// Time after which the operator diagnoses missing or unready pods.
const POD_START_TIMEOUT: Duration = Duration::from_secs(5);
/// The API group that identifies OpenShift, which assigns each namespace its own range of user ids.
pub const OPENSHIFT: &str = "security.openshift.io";

/// A snapshot of the cached state for one reconcile.
struct Observed {
    cluster: Arc<KafkaCluster>,
    owned: BTreeMap<OwnedName, Arc<DynamicObject>>,
    sets: StatefulSets,
    summary: Summary,
    /// Names of the cluster's Secrets.
    secrets: BTreeSet<String>,
}

/// State that is kept between reconciles.
#[derive(Default)]
struct ReconcilerState {
    applied: HashMap<OwnedName, diff::Applied>,
    roll: roll::Waiting,
    last_reason: Option<String>,
    listeners: listeners::ListenersState,
    upgrade: upgrade::UpgradeState,
    volumes: volumes::ClaimCache,
    /// Whether the Kubernetes distribution assigns Linux user ids to pods, as OpenShift does. `None` until
    /// checked.
    assigns_users: Option<bool>,
    /// Since when at least one pod has been missing or unready.
    unready_since: Option<Instant>,
    /// Delay until the next reconcile if no event arrives.
    next_check: Option<Duration>,
}

/// Reconciles one cluster's objects until the cluster is gone or the operator stops.
pub async fn run(handle: Arc<Handle>, context: Context) {
    let mut saved = ReconcilerState::default();
    let mut waits = RECONCILE_BACKOFF.build();
    loop {
        if !context.wait_until_active().await {
            return;
        }
        if handle.is_closed() {
            let (namespace, name) = &handle.name;
            listeners::clean_up(&context, namespace, name, &mut saved.listeners).await;
            return;
        }
        let observed = observe(&handle);
        if let Some(observed) = observed {
            let begun = Instant::now();
            let span = reconciler::span("cluster", &handle.name);
            let result =
                reconcile_and_report(&handle, &context, &observed, &mut saved).instrument(span).await;
            let is_ok = result.as_ref().err().is_none_or(Error::is_benign);
            context.metrics.record_reconcile("cluster", is_ok, begun.elapsed());
            match result {
                Ok(settled) => {
                    waits = RECONCILE_BACKOFF.build();
                    if !settled {
                        // Poll, because the cluster waits for something that is not watched, such as a
                        // StorageClass or the removal of someone else's object.
                        saved.next_check = Some(POLL_INTERVAL);
                    }
                }
                Err(error) => {
                    log_error(&handle, &error);
                    tokio::time::sleep(waits.next().unwrap_or_default()).await;
                    // Retry all errors, including conflicts, unless the namespace is being deleted.
                    if !matches!(error, Error::Terminating) {
                        continue;
                    }
                }
            }
        } else {
            let (namespace, name) = &handle.name;
            if handle.state().cluster.is_none() {
                listeners::clean_up(&context, namespace, name, &mut saved.listeners).await;
            }
            saved = ReconcilerState::default();
        }
        match saved.next_check {
            Some(next) => drop(timeout(next, handle.wake_objects.notified()).await),
            None => handle.wake_objects.notified().await,
        }
        tokio::time::sleep(MIN_RECONCILE_INTERVAL).await;
    }
}

fn log_error(handle: &Handle, error: &Error) {
    let (namespace, name) = &handle.name;
    if error.is_benign() {
        tracing::debug!(namespace, name, %error, "KafkaCluster reconcile was interrupted by a routine error");
    } else {
        tracing::warn!(namespace, name, %error, "KafkaCluster reconcile failed; retrying");
    }
}

/// Step 1: takes a snapshot of the cached state. Returns None if the cluster does not exist or must not be
/// reconciled now.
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
        sets: StatefulSets::among(&state.owned),
        summary: summarize(&state),
        secrets,
    })
}

/// Returns whether the cluster is paused.
pub fn is_paused(cluster: &KafkaCluster) -> bool {
    cluster.annotations().get(names::PAUSED).is_some_and(|value| value == "true")
}

/// Validates the KafkaCluster, builds and applies its objects, and writes its status. Returns true if the
/// cluster needs no polling, because only a watch event can change the result.
async fn reconcile_and_report(
    handle: &Handle,
    context: &Context,
    observed: &Observed,
    saved: &mut ReconcilerState,
) -> Result<bool, Error> {
    if !is_paused(&observed.cluster) {
        // Write the cluster id before creating pods, because brokers report it to clients.
        if cluster_identity::write_cluster_id(handle, context, &observed.cluster).await? {
            return Ok(true);
        }
        cluster_identity::set_owners_of_secrets(handle, context, &observed.cluster).await?;
    }
    saved.next_check = None;
    let mut findings = ReconcileResult::default();
    let outcome = match is_paused(&observed.cluster) {
        true => {
            saved.upgrade = upgrade::UpgradeState::default();
            findings.replacement = Replacement::before(&observed.cluster, "the cluster is paused");
            Ok(true)
        }
        false => reconcile(handle, context, observed, saved, &mut findings).await,
    };
    status::report(handle, context, &observed.cluster, &findings, &mut saved.last_reason).await?;
    outcome
}

/// Validates the cluster, builds and applies its objects (steps 2 to 4), then advances rolling restarts and
/// broker replacements.
async fn reconcile(
    handle: &Handle,
    context: &Context,
    observed: &Observed,
    saved: &mut ReconcilerState,
    findings: &mut ReconcileResult,
) -> Result<bool, Error> {
    let why = "the cluster could not be reconciled: see the Ready condition";
    findings.replacement = Replacement::before(&observed.cluster, why);
    let in_use = &observed.summary.brokers_in_use;
    let mut cluster = match validate::validate(&observed.cluster, &context.defaults, &observed.sets, in_use) {
        Ok(cluster) => cluster,
        Err(invalid) => {
            saved.upgrade = upgrade::UpgradeState::default();
            findings.problem = Some(invalid);
            return Ok(true);
        }
    };
    cluster.has_mirrors = handle.state().had_mirrors;
    // Keep an existing grant, so that a restarted operator does not revoke it until it has seen the KafkaConnects.
    let role = observed.owned.get(&("roles".to_owned(), build::account_name(&cluster.name)));
    cluster.has_connects =
        handle.state().had_connects || role.is_some_and(|role| build::grants_connectors(role));
    let (is_suspended, volumes) =
        match apply_all(handle, context, observed, &mut cluster, saved, findings).await {
            Ok(applied) => applied,
            Err(problem) => {
                findings.notes.clear();
                findings.listeners = None;
                return match problem {
                    ApplyError::Spec(invalid) => {
                        findings.problem = Some(invalid);
                        Ok(false)
                    }
                    ApplyError::Error(error) => {
                        findings.problem = apply::to_status_problem(&error);
                        Err(error)
                    }
                };
            }
        };
    findings.built = Some(cluster.clone());
    if !is_suspended {
        findings.roll =
            roll::step(handle, context, observed, &cluster, &volumes.to_restart, &mut saved.roll).await?;
    }
    let lost = explain_unready_pods(context, observed, &cluster, saved, findings).await?;
    findings.replacement = match findings.roll.is_restarting_broker {
        true => Replacement::before(&observed.cluster, "another broker is restarting"),
        false => replace::step(handle, context, &cluster, &lost).await.inspect_err(|failure| {
            findings.replacement = Replacement::before(&observed.cluster, &failure.to_string());
        })?,
    };
    // Poll while waiting, because this task does not watch PVCs, nodes, Events or every partition change.
    let waits = findings.replacement.in_progress() || findings.roll.progress.is_some() || volumes.in_progress;
    Ok(!waits && saved.unready_since.is_none())
}

/// Chooses the image and pod templates for the brokers. Returns whether an upgrade is suspended partway.
async fn choose_pod_templates(
    context: &Context,
    observed: &Observed,
    cluster: &mut ResolvedCluster,
    saved: &mut ReconcilerState,
    findings: &mut ReconcileResult,
) -> Result<bool, Error> {
    if saved.assigns_users.is_none() {
        let groups = with_timeout(context.client.list_api_groups()).await?.groups;
        saved.assigns_users = Some(groups.iter().any(|group| group.name == OPENSHIFT));
    }
    cluster.assigns_users = saved.assigns_users == Some(true);
    let config_map = observed.owned.get(&("configmaps".to_owned(), names::config_map(&cluster.name)));
    let before = Record::read(cluster, config_map.map(Arc::as_ref), &observed.sets)?;
    let upgrade = upgrade::step(context, observed, cluster, &before.images, &mut saved.upgrade).await?;
    template_revisions::choose(cluster, &before, &observed.sets)?;
    saved.next_check = upgrade.next_check;
    findings.notes.extend(upgrade.note);
    Ok(upgrade.is_suspended)
}

/// Resizes the PVCs, then builds and applies all objects of the cluster. Returns whether an image upgrade is
/// suspended partway, and the progress of the storage changes.
async fn apply_all(
    handle: &Handle,
    context: &Context,
    observed: &Observed,
    cluster: &mut ResolvedCluster,
    saved: &mut ReconcilerState,
    findings: &mut ReconcileResult,
) -> Result<(bool, volumes::Outcome), ApplyError> {
    let is_suspended = choose_pod_templates(context, observed, cluster, saved, findings).await?;
    let mut volumes = volumes::step(context, observed, cluster, &mut saved.volumes).await?;
    findings.notes.append(&mut volumes.notes);
    findings.listeners = listeners::prepare(context, observed, cluster, &mut saved.listeners).await?;
    let served = findings.listeners.as_ref();
    saved.next_check =
        served.map(|served| served.next_check(cluster)).into_iter().chain(saved.next_check).min();
    // Write the listener config to its Secret before creating the pods that need it.
    let published = listeners::publish(context, observed, cluster, served, &mut saved.listeners).await;
    let desired = build::build(cluster, roll::evictable(observed, is_suspended), served)?;
    let cannot_read_secrets = served.is_some_and(|served| served.lacks_secret_access);
    apply::apply(handle, context, observed, cluster, desired, cannot_read_secrets, &mut saved.applied)
        .await?;
    published?;
    findings.problem =
        volumes.refused.take().or_else(|| served.and_then(listeners::ResolvedListeners::problem));
    Ok((is_suspended, volumes))
}

/// Finds out why broker pods have been missing or unready for longer than `POD_START_TIMEOUT`, and records
/// the reason in `findings`. Returns the brokers whose Kubernetes nodes are lost.
async fn explain_unready_pods(
    context: &Context,
    observed: &Observed,
    cluster: &ResolvedCluster,
    saved: &mut ReconcilerState,
    findings: &mut ReconcileResult,
) -> Result<Vec<(i32, String)>, Error> {
    saved.unready_since =
        (!observed.sets.are_ready()).then(|| saved.unready_since.unwrap_or_else(Instant::now));
    if saved.unready_since.is_none_or(|since| since.elapsed() < POD_START_TIMEOUT) {
        return Ok(Vec::new());
    }
    let pods = list_pods(context, &cluster.namespace, &cluster.name).await?;
    findings.pod_failure = pod_diagnostics::find(context, cluster, &pods).await?;
    lost_nodes::find(context, cluster, &pods).await
}
