//! Reconciles the Kubernetes objects of a KafkaCluster:
//!
//! 1. [`admission`] accepts or refuses the spec.
//! 2. [`steps`] keeps the accepted spec running.
//! 3. [`status`] reports the refusal and each failed step.

mod admission;
mod apply;
mod build;
pub(crate) mod diff;
mod drain;
mod events;
pub(crate) mod failures;
mod hibernation;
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
mod steps;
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
use milena_crds::accepted::Accepted;
use milena_crds::names;
use milena_crds::v1alpha1::{KafkaCluster, KafkaClusterSpec};
use tokio::time::timeout;
use tracing::Instrument as _;

use crate::api::with_timeout;
use crate::cluster_identity;
use crate::context::Context;
use crate::error::Error;
use crate::reconciler;
use crate::state::{Handle, OwnedName, Summary, summarize};

use rollout_record::Record;
use status::ReconcileResult;
use steps::Steps;
use validate::ResolvedCluster;

pub(crate) use build::{external_kinds, kinds};
pub(crate) use listeners::revoke_orphaned_bindings;
pub(crate) use node_ranges::{follow_zone_labels, publish_node_ranges, watch_nodes};
pub(crate) use pools::pod_options;
pub(crate) use roll::find_new_pod;
pub(crate) use stateful_sets::{StatefulSets, list_pods};
pub(crate) use validate::Invalid;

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

/// The API group that identifies OpenShift, which assigns each namespace its own range of user ids.
const OPENSHIFT: &str = "security.openshift.io";

/// A snapshot of the cached state for one reconcile.
struct Observed {
    /// The KafkaCluster with the spec that is in effect.
    cluster: Arc<KafkaCluster>,
    /// The KafkaCluster as the user wrote it.
    requested: Arc<KafkaCluster>,
    accepted: Option<Accepted<KafkaClusterSpec>>,
    owned: BTreeMap<OwnedName, Arc<DynamicObject>>,
    sets: StatefulSets,
    summary: Summary,
    /// Names of the cluster's Secrets.
    secrets: BTreeSet<String>,
    assigns_users: bool,
    has_mirrors: bool,
    has_connects: bool,
    serves_only_in_unready_pods: bool,
}

impl Observed {
    /// Takes the snapshot. Returns None if the cluster does not exist or must not be reconciled now.
    fn take(handle: &Handle, assigns_users: bool) -> Option<Self> {
        let state = handle.state();
        let cluster = state.cluster.clone()?;
        if !state.planned || cluster.metadata.deletion_timestamp.is_some() {
            return None;
        }
        // Keep an existing grant, so that a restarted operator does not revoke it until it has seen the KafkaConnects.
        let role = state.owned.get(&("roles".to_owned(), build::account_name(&handle.name.1)));
        Some(Self {
            cluster,
            requested: state.requested.clone()?,
            accepted: state.accepted.clone(),
            owned: state.owned.clone(),
            sets: StatefulSets::among(&state.owned),
            summary: summarize(&state),
            secrets: state.secrets.keys().cloned().collect(),
            assigns_users,
            has_mirrors: state.had_mirrors,
            has_connects: state.had_connects || role.is_some_and(|role| build::grants_connectors(role)),
            serves_only_in_unready_pods: state.brokers.serve_only_in_unready_pods(),
        })
    }

    /// Returns whether the requested spec is the accepted spec.
    fn is_accepted(&self) -> bool {
        self.accepted.as_ref().is_some_and(|accepted| accepted.spec == self.requested.spec_to_accept())
    }

    /// Resolves the spec that is in effect.
    fn resolve(&self, context: &Context) -> Result<ResolvedCluster, Invalid> {
        let cluster =
            validate::resolve(&self.cluster, &context.defaults, &self.sets, &self.summary.brokers_in_use)?;
        Ok(self.with_environment(cluster))
    }

    fn with_environment(&self, cluster: ResolvedCluster) -> ResolvedCluster {
        let Self { assigns_users, has_mirrors, has_connects, serves_only_in_unready_pods, .. } = *self;
        let drained =
            self.summary.draining.iter().filter(|(_, replicas)| **replicas == 0).map(|(id, _)| *id).collect();
        ResolvedCluster {
            assigns_users,
            has_mirrors,
            has_connects,
            serves_only_in_unready_pods,
            drained,
            ..cluster
        }
    }

    fn rollout_record(&self, cluster: &ResolvedCluster) -> Result<Record, serde_json::Error> {
        let config_map = self.owned.get(&("configmaps".to_owned(), names::config_map(&cluster.name)));
        Record::read(cluster, config_map.map(Arc::as_ref), &self.sets)
    }
}

/// State that is kept between reconciles.
#[derive(Default)]
struct ReconcilerState {
    applied: HashMap<OwnedName, diff::Applied>,
    dry_run: admission::LastDryRun,
    roll: roll::Waiting,
    last_events: status::LastEvents,
    listeners: listeners::ListenersState,
    upgrade: upgrade::UpgradeState,
    volumes: volumes::ClaimCache,
    /// Whether the Kubernetes distribution assigns Linux user ids to pods, as OpenShift does. `None` until
    /// checked.
    assigns_users: Option<bool>,
    /// Since when at least one pod has been missing or unready.
    unready_since: Option<Instant>,
}

/// Reconciles one cluster's objects until the cluster is gone or the operator stops.
pub(crate) async fn run(handle: Arc<Handle>, context: Context) {
    let mut saved = ReconcilerState::default();
    let mut waits = RECONCILE_BACKOFF.build();
    let (namespace, name) = &handle.name;
    while context.wait_until_active().await {
        if handle.state().cluster.is_none() {
            listeners::clean_up(&context, namespace, name, &mut saved.listeners).await;
        }
        if handle.is_closed() {
            return;
        }
        let mut findings = ReconcileResult::default();
        if let Some(observed) = Observed::take(&handle, saved.assigns_users == Some(true)) {
            let (begun, span) = (Instant::now(), reconciler::span("cluster", &handle.name));
            let result =
                reconcile(&handle, &context, observed, &mut saved, &mut findings).instrument(span).await;
            let error = result.err().or(findings.failures.error.take());
            context.metrics.record_reconcile(
                "cluster",
                error.as_ref().is_none_or(Error::is_benign),
                begun.elapsed(),
            );
            match error {
                None | Some(Error::Terminating) => waits = RECONCILE_BACKOFF.build(),
                Some(error) => {
                    log_error(&handle, &error);
                    findings.check_again_in(waits.next());
                }
            }
        } else {
            saved = ReconcilerState::default();
        }
        // An event also ends a back-off, because the steps that work must not wait for a step that fails.
        drop(timeout(findings.next_check.unwrap_or(Duration::MAX), handle.wake_objects.notified()).await);
        tokio::time::sleep(MIN_RECONCILE_INTERVAL).await;
    }
}

async fn reconcile(
    handle: &Handle,
    context: &Context,
    mut observed: Observed,
    saved: &mut ReconcilerState,
    findings: &mut ReconcileResult,
) -> Result<(), Error> {
    // Write the cluster id before creating pods, because brokers report it to clients.
    if !is_paused(&observed.cluster) {
        match cluster_identity::write_cluster_id(handle, context, &observed.cluster).await {
            Ok(false) => {}
            Err(error) if observed.sets.are_observed() => findings.failures.error = Some(error),
            written => return written.map(drop),
        }
    }
    observed.assigns_users = assigns_users(context, &mut saved.assigns_users).await?;

    admission::review(handle, context, &observed, &mut saved.dry_run, findings).await?;
    let reviewed = Arc::clone(&observed.requested);
    if handle.state().accepted != observed.accepted {
        observed = Observed::take(handle, observed.assigns_users).ok_or(Error::NotFound)?;
        handle.wake_partitions.notify_one();
    }

    Steps { handle, context, observed: &observed, saved, findings }.run().await;
    handle.wake_pod_labels.notify_one();
    let is_rolling = observed.sets.have_old_pods() || findings.roll.progress.is_some();
    if handle.state().controller.set_rolling(is_rolling) {
        handle.wake_partitions.notify_one();
    }

    // Poll, because the cause of a refusal may be something that is not watched, such as an admission policy.
    findings.check_again_in(findings.failures.problems.first().map(|_| POLL_INTERVAL));
    status::report(handle, context, &reviewed, findings, &mut saved.last_events).await
}

fn log_error(handle: &Handle, error: &Error) {
    let (namespace, name) = &handle.name;
    if error.is_benign() {
        tracing::debug!(namespace, name, %error, "KafkaCluster reconcile was interrupted by a routine error");
    } else {
        tracing::warn!(namespace, name, %error, "KafkaCluster reconcile failed; retrying");
    }
}

/// Returns whether the cluster is paused.
pub(crate) fn is_paused(cluster: &KafkaCluster) -> bool {
    cluster.annotations().get(names::PAUSED).is_some_and(|value| value == "true")
}

/// Returns whether the Kubernetes distribution assigns Linux user ids to pods. `known` caches the result.
pub(crate) async fn assigns_users(context: &Context, known: &mut Option<bool>) -> Result<bool, Error> {
    if let Some(known) = *known {
        return Ok(known);
    }
    let groups = with_timeout(context.client.list_api_groups()).await?.groups;
    Ok(*known.insert(groups.iter().any(|group| group.name == OPENSHIFT)))
}
