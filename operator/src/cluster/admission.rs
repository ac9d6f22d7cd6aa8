//! Accepts or refuses a KafkaCluster's spec as a whole, before any object is changed.

use std::time::Instant;

use kube::core::Selector;
use milena_controller::{Cluster, Evictable};
use milena_crds::accepted::{ACCEPTED_SPEC, Accepted};
use milena_crds::topic::requests::HasCompletedRequests as _;
use milena_crds::{KafkaCluster, KafkaClusterSpec};
use milena_reasons::Reason;

use super::build::{self, DesiredObject};
use super::failures::{Failure, describe};
use super::listeners::{self, PodLocation, ResolvedListeners};
use super::steps::BUDGETS;
use super::validate::{self, Invalid, ResolvedCluster};
use super::{Observed, POLL_INTERVAL, apply, drain, is_paused, revocations, status, template_revisions};
use crate::accepted;
use crate::context::Context;
use crate::error::Error;
use crate::state::{Handle, Summary};

/// Maximum number of topics that a blocked scale-down names for each cause.
const MAX_NAMED_TOPICS: usize = 10;

/// The generation, time and problems of the last dry run.
pub type LastDryRun = Option<(Option<i64>, Instant, Vec<Invalid>)>;

/// Decides which spec is in effect and records it. Returns the reasons if the requested spec is refused.
///
/// # Errors
/// A routine error, such as a concurrent change of the KafkaCluster.
pub async fn review(
    handle: &Handle,
    context: &Context,
    observed: &Observed,
    last: &mut LastDryRun,
) -> Result<Vec<Invalid>, Error> {
    let requested = observed.requested.as_ref();
    let spec = requested.spec_to_accept();
    let is_unchanged = observed.accepted.as_ref().is_some_and(|accepted| accepted.spec == spec);
    let (accepted, mut problems) = match observed.accepted.clone() {
        None => first_spec(handle, context, observed),
        Some(accepted) if is_paused(requested) && !is_unchanged => (Some(accepted), Vec::new()),
        Some(mut accepted) => {
            let problems = match check(handle, context, observed) {
                Ok(_) if is_unchanged => Vec::new(),
                Ok(cluster) => throttled_dry_run(context, observed, cluster, last).await,
                Err(problem) => vec![problem],
            };
            if problems.is_empty() {
                accepted = Accepted::new(&requested.metadata, spec);
            } else {
                revocations::apply(&mut accepted.spec, &spec);
            }
            (Some(accepted), problems)
        }
    };
    let Some(accepted) = accepted else { return Ok(problems) };
    match accepted::record(context, requested, accepted.to_annotation()).await {
        Ok(response) => handle.state().accept(accepted, response.map(KafkaCluster::with_open_requests)),
        Err(error) if error.is_benign() => return Err(error),
        // Reverting to the accepted spec must always work.
        Err(_) if is_unchanged => {}
        Err(error) => problems.push(describe(&format!("annotation {ACCEPTED_SPEC}"), &error)),
    }
    Ok(problems)
}

/// Reviews a cluster that is new, or comes from a release that recorded no spec. There is no dry run, because
/// there is no other spec to keep running.
fn first_spec(
    handle: &Handle,
    context: &Context,
    observed: &Observed,
) -> (Option<Accepted<KafkaClusterSpec>>, Vec<Invalid>) {
    let requested = observed.requested.as_ref();
    let seen = requested.status.as_ref().and_then(|status| status.observed_generation);
    if is_paused(requested) && seen != requested.metadata.generation {
        return (None, Vec::new());
    }
    let cluster = match validate_request(context, observed) {
        Ok(cluster) => cluster,
        Err(problem) => return (None, vec![problem]),
    };
    let (mut spec, blocked) =
        (requested.spec_to_accept(), check_scale_down(handle, requested, &cluster).err());
    if blocked.is_some() {
        let counts =
            [&mut spec.brokers].into_iter().chain(spec.pools.iter_mut().map(|pool| &mut pool.brokers));
        for (count, running) in counts.zip(&cluster.pools.wanted) {
            *count = running.ids.end.saturating_sub(running.ids.start);
        }
    }
    (Some(Accepted::new(&requested.metadata, spec)), Vec::from_iter(blocked))
}

fn validate_request(context: &Context, observed: &Observed) -> Result<ResolvedCluster, Invalid> {
    let in_use = &observed.summary.brokers_in_use;
    let cluster = validate::validate(&observed.requested, &context.defaults, &observed.sets, in_use)?;
    Ok(observed.with_environment(cluster))
}

/// Runs the checks of a change that need no request to the API server.
fn check(handle: &Handle, context: &Context, observed: &Observed) -> Result<ResolvedCluster, Invalid> {
    let cluster = validate_request(context, observed)?;
    if let Some(namespaces) = &cluster.spec.namespaces {
        Selector::try_from(namespaces.selector.clone())
            .map_err(|error| Invalid::spec(format!("spec.namespaces.selector is invalid: {}", error.0)))?;
    }
    if !observed.cluster.spec.broker_ids().is_subset(&cluster.spec.broker_ids()) {
        check_scale_down(handle, &observed.requested, &cluster)?;
    }
    Ok(cluster)
}

/// Refuses a scale-down that could not finish.
fn check_scale_down(
    handle: &Handle,
    requested: &KafkaCluster,
    cluster: &ResolvedCluster,
) -> Result<(), Invalid> {
    if !cluster.scale_down_blocked() {
        return Ok(());
    }
    let blockers = handle.state().controller.scale_down_blockers(&Cluster::from(requested));
    let summary = Summary {
        staying: i32::try_from(blockers.staying).unwrap_or(i32::MAX),
        stuck: blockers.too_wide.into_iter().take(MAX_NAMED_TOPICS).collect(),
        left_alone: blockers.paused.into_iter().take(MAX_NAMED_TOPICS).collect(),
        ..Summary::default()
    };
    let Some(why) = drain::blocked_reason(&summary) else { return Ok(()) };
    Err(Invalid { reason: Reason::ScaleDownBlocked, message: status::scale_down_blocked(cluster, &why) })
}

/// Repeats a failed dry run only at intervals, so that a slow webhook does not delay every reconcile.
async fn throttled_dry_run(
    context: &Context,
    observed: &Observed,
    cluster: ResolvedCluster,
    last: &mut LastDryRun,
) -> Vec<Invalid> {
    let generation = observed.requested.metadata.generation;
    if let Some((tried, at, problems)) = last
        && *tried == generation
        && at.elapsed() < POLL_INTERVAL
    {
        return problems.clone();
    }
    let problems =
        dry_run(context, observed, cluster).await.unwrap_or_else(|error| vec![describe("dry run", &error)]);
    *last = Some((generation, Instant::now(), problems.clone()));
    problems
}

/// Sends the objects that the requested spec changes to the API server as a dry run. An object that stays the
/// same is no reason to refuse the spec, even if it cannot be written now.
async fn dry_run(
    context: &Context,
    observed: &Observed,
    mut cluster: ResolvedCluster,
) -> Result<Vec<Invalid>, Error> {
    let locations = listeners::locate_pods(context, &cluster).await?;
    let before = match observed.resolve(context) {
        Ok(mut accepted) => preview(observed, &mut accepted, &locations)?,
        Err(_) => Vec::new(),
    };
    let mut problems = Vec::new();
    for desired in preview(observed, &mut cluster, &locations)? {
        // The disruption budget follows the partitions' state, and no change depends on it.
        if desired.resource.plural == BUDGETS || before.iter().any(|same| same.object == desired.object) {
            continue;
        }
        let Err(failure) = apply::dry_run(context, observed, &cluster, &desired).await else { continue };
        let is_outage = failure.is_outage();
        problems.push(match failure {
            Failure::Spec(problem) => problem,
            Failure::Error(error) => describe(&apply::title(&desired), &error),
        });
        if is_outage {
            return Ok(problems);
        }
    }
    problems.extend(listeners::dry_run::run(context, &observed.cluster.spec, &cluster).await?);
    Ok(problems)
}

/// Builds the objects that a cluster has once its upgrade and its storage changes are complete.
fn preview(
    observed: &Observed,
    cluster: &mut ResolvedCluster,
    locations: &[PodLocation],
) -> Result<Vec<DesiredObject>, serde_json::Error> {
    let before = observed.rollout_record(cluster)?;
    template_revisions::choose(cluster, &before, &observed.sets)?;
    build::build(cluster, Evictable::Any, Some(&ResolvedListeners::unresolved(locations)))
}
