//! The objects that a KafkaCluster is made of: observe, validate, build, apply, status.

mod apply;
mod balanced;
mod build;
mod diff;
mod emptying;
mod listeners;
mod quantity;
mod replace;
mod roll;
mod status;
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

use crate::context::Context;
use crate::error::Error;
use crate::partitions::summarize;
use crate::world::{Handle, OwnedName};

use replace::Replacement;
use roll::Roll;

pub use build::{kinds, outside_kinds};
pub use listeners::sweep;
pub use status::Summary;
pub use validate::Defaults;

/// Shortest time between two rounds: what changes meanwhile is one round.
const MIN_RECONCILE_INTERVAL: Duration = Duration::from_millis(100);
/// Wait after a round that failed, doubled up to the longest.
const FAILED_RECONCILE_WAITS: ExponentialBuilder = ExponentialBuilder::new()
    .with_min_delay(Duration::from_millis(250))
    .with_max_delay(Duration::from_secs(30))
    .without_max_times();
/// Wait before a cluster is looked at again that something unwatched stands in the way of.
const LOOK_AGAIN: Duration = Duration::from_secs(5);

/// What a round sees: step one.
struct Observed {
    cluster: Arc<KafkaCluster>,
    owned: BTreeMap<OwnedName, Arc<DynamicObject>>,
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
            let result = round(&handle, &context, &observed, &mut memory).await;
            let is_ok = result.as_ref().err().is_none_or(Error::is_harmless);
            context.metrics.reconciled("cluster", is_ok, begun.elapsed());
            match result {
                Ok(settled) => {
                    waits = FAILED_RECONCILE_WAITS.build();
                    if !settled {
                        // What stands in the way is nothing that is watched: a volume's class, an object of others.
                        let _ = timeout(LOOK_AGAIN, handle.wake_objects.notified()).await;
                        continue;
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
    if !state.planned || cluster.metadata.deletion_timestamp.is_some() || is_paused(&cluster) {
        return None;
    }
    let secrets = state.secrets.keys().cloned().collect();
    Some(Observed { cluster, owned: state.owned.clone(), summary: summarize(&state), secrets })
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
    let in_use = validate::InUse {
        brokers: observed.summary.brokers_in_use.last().map_or(0, |id| id.saturating_add(1)),
        volumes: observed.owned.values().map(|object| volumes::count(object)).max().unwrap_or(0),
    };
    let resolved = validate::validate(&observed.cluster, &context.defaults, in_use);
    let mut served = None;
    let outcome = match &resolved {
        Ok(resolved) => {
            served = listeners::prepare(context, observed, resolved, &mut memory.listeners).await?;
            memory.next_look = served.as_ref().map(|served| served.next_look(resolved));
            // Before the pods that ask for it.
            let published =
                listeners::publish(context, observed, resolved, served.as_ref(), &mut memory.listeners).await;
            let desired = build::build(resolved, roll::evictable(observed), served.as_ref())?;
            let is_blind = served.as_ref().is_some_and(|served| served.without_rights);
            let applied =
                apply::apply(handle, context, observed, resolved, desired, is_blind, &mut memory.applied)
                    .await;
            applied.and(published.map_err(apply::Problem::Error))
        }
        Err(invalid) => Err(apply::Problem::Spec(invalid.clone())),
    };
    let settled = resolved.is_err() || !matches!(outcome, Err(apply::Problem::Spec(_)));
    let (problem, mut error) = match outcome {
        Ok(()) => (served.as_ref().and_then(listeners::Prepared::problem), None),
        Err(apply::Problem::Spec(invalid)) => (Some(invalid), None),
        Err(apply::Problem::Error(error)) => (apply::refusal(&error), Some(error)),
    };
    let mut roll = Roll::default();
    if let (Ok(resolved), None) = (&resolved, &error) {
        match roll::step(handle, context, observed, resolved, &mut memory.roll).await {
            Ok(step) => roll = step,
            Err(failure) => error = Some(failure),
        }
    }
    let replacement = match &resolved {
        Ok(_) if roll.takes_broker => Replacement::before(&observed.cluster, "another broker restarts"),
        Ok(resolved) if error.is_none() => {
            replace::step(handle, context, resolved).await.unwrap_or_else(|failure| {
                let replacement = Replacement::before(&observed.cluster, &failure.to_string());
                error = Some(failure);
                replacement
            })
        }
        _ => Replacement::before(
            &observed.cluster,
            "the cluster is not as it should be: see the condition Ready",
        ),
    };
    let blocked = resolved.ok().filter(validate::Resolved::scale_down_blocked);
    let steps = status::Steps { roll: &roll, replacement: &replacement, listeners: served.as_ref() };
    status::report(handle, context, &observed.cluster, blocked.as_ref(), problem, &steps, &mut memory.told)
        .await?;
    match error {
        Some(error) => Err(error),
        // Neither claims nor all that is decided on partitions is watched here.
        None => Ok(settled && !replacement.goes_on() && roll.told.is_none()),
    }
}
