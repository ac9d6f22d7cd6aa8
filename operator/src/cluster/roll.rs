//! Restarts brokers with outdated pods one at a time. The StatefulSet re-creates the pods, and
//! `milena_controller::roll` chooses the next broker based on what the partitions can tolerate.

mod probation;

use std::collections::BTreeMap;
use std::time::{Duration, Instant};

use k8s_openapi::api::core::v1::Pod;
use k8s_openapi::jiff::Timestamp;
use kube::api::{Api, Patch, PatchParams};
use kube::core::DynamicObject;
use kube::runtime::events::EventType;
use kube::{Resource as _, ResourceExt as _};
use milena_controller::Evictable;
use milena_controller::roll::{Next, Pods, Stage};
use milena_crds::v1alpha1::KafkaClusterSpec;
use milena_reasons::Reason;
use serde_json::{Value, json};

use super::Observed;
use super::replace::{delete_params, ignore_already_deleted};
use super::stateful_sets::{self, StatefulSets};
use super::validate::ResolvedCluster;
use crate::api::{MANAGER, with_timeout};
use crate::context::Context;
use crate::error::Error;
use crate::state::Handle;

pub(crate) use probation::find_new_pod;

/// Time without progress after which a rolling restart counts as stuck.
const STALLED_ROLL_TIMEOUT: Duration = Duration::from_secs(15 * 60);

/// The state of a rolling restart.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct RollStatus {
    /// Progress message. None if all brokers are up to date.
    pub progress: Option<String>,
    /// Whether a broker is restarting now, so that no other broker may be taken down.
    pub is_restarting_broker: bool,
}

/// What a rolling restart is waiting for, and since when.
pub(crate) type Waiting = Option<(String, Instant)>;

/// Returns which brokers may be evicted. During a rolling restart, no ready broker may be evicted unless the
/// restart is suspended.
pub(crate) fn evictable(observed: &Observed, is_suspended: bool) -> Evictable {
    if observed.sets.have_old_pods() && !is_suspended {
        observed.summary.evictable_in_roll
    } else {
        observed.summary.evictable
    }
}

/// Advances the rolling restart by one step. `to_restart` maps broker ids to times: such a broker is also
/// restarted if its pod was created before that time.
pub(crate) async fn step(
    handle: &Handle,
    context: &Context,
    observed: &Observed,
    resolved: &ResolvedCluster,
    to_restart: &BTreeMap<i32, Timestamp>,
    waiting: &mut Waiting,
) -> Result<RollStatus, Error> {
    // Use the StatefulSets as this reconcile has just applied them, and restart nothing until the StatefulSet
    // controller has observed that version. Otherwise it would re-create a deleted pod from the old template.
    let sets = StatefulSets::among(&handle.state().owned);
    if !sets.are_observed() || !sets.have_old_pods() && to_restart.is_empty() {
        *waiting = None;
        return Ok(RollStatus::default());
    }
    let api: Api<Pod> = Api::namespaced(context.client.clone(), &resolved.namespace);
    let found = stateful_sets::list_pods(context, &resolved.namespace, &resolved.name).await?;
    let mut pods = sets.read_pods(&found, Timestamp::now());
    let pod_of = |name: &String| found.iter().find(|pod| pod.name_any() == *name);
    for (id, since) in to_restart {
        let made = pods.wanted.get(id).and_then(pod_of).and_then(|pod| pod.creation_timestamp());
        if let Some(pod) = pods.by_broker.get_mut(id) {
            pod.is_current &= made.is_none_or(|made| made.0 >= *since);
        }
    }
    pods.stuck = waiting.as_ref().is_some_and(|(_, since)| since.elapsed() >= STALLED_ROLL_TIMEOUT);
    // A restore needs all brokers, so the first one to restart would never become ready on its own.
    let needs_restart =
        |id: &i32| pods.by_broker.get(id).is_some_and(|pod| !pod.is_current && pod.stage == Stage::Unready);
    let blocked = handle.state().brokers.blocked_at_startup().into_iter().find(needs_restart);
    let mut next = blocked.map_or_else(|| handle.state().controller.next_restart(&pods), Next::Restart);
    if blocked.is_none()
        && let Next::Restart(broker) = next
        && let Some(why) = find_probation(&resolved.spec, &pods, &found, broker)
    {
        // A probation is no stall, however long it is.
        *waiting = None;
        // Only brokers that are down may restart meanwhile.
        next = match handle.state().controller.next_restart(&Pods { settled: false, ..pods.clone() }) {
            Next::Restart(down) => Next::Restart(down),
            _ => Next::Wait(why),
        };
    }
    if matches!(next, Next::Restart(_)) && is_evicting(handle, resolved) {
        next = Next::Wait("a broker is being evicted".to_owned());
    }
    let current = pods.by_broker.values().filter(|pod| pod.is_current).count();
    let describe =
        |what: &str| Some(format!("{current} of {} brokers are up to date; {what}", pods.wanted.len()));
    match next {
        Next::Nothing => {
            *waiting = None;
            Ok(RollStatus::default())
        }
        Next::Wait(why) => {
            let progress = describe(&why);
            if waiting.as_ref().is_none_or(|(before, _)| *before != why) {
                *waiting = Some((why, Instant::now()));
            }
            Ok(RollStatus {
                progress,
                is_restarting_broker: pods.by_broker.values().any(|pod| pod.stage == Stage::Ending),
            })
        }
        Next::Restart(broker) => {
            *waiting = None;
            let name = pods.wanted.get(&broker).cloned().unwrap_or_default();
            let uid = pod_of(&name).and_then(|pod| pod.uid());
            context.may_write()?;
            tracing::info!(
                namespace = resolved.namespace,
                pod = name,
                "restarting a broker to apply the current configuration"
            );
            ignore_already_deleted(with_timeout(api.delete(&name, &delete_params(uid))).await)?;
            let note = format!("Restarting {name} to apply the current configuration");
            let about = observed.cluster.object_ref(&());
            context
                .publish_event(&about, EventType::Normal, Reason::BrokerRestarts, "RestartBroker", note)
                .await;
            Ok(RollStatus {
                progress: describe(&format!("{name} is restarting")),
                is_restarting_broker: true,
            })
        }
    }
}

/// Returns what the restart of `broker` waits for, if another broker has not been ready for long enough.
fn find_probation(spec: &KafkaClusterSpec, pods: &Pods, found: &[Pod], broker: i32) -> Option<String> {
    let now = Timestamp::now();
    probation::find(spec, pods, found, now)
        .or_else(|| find_new_pod(spec, pods.wanted.get(&broker)?, found, now))
}

/// Returns whether a broker pod is being evicted, according to the PodDisruptionBudget's `disruptedPods`. A
/// rolling restart blocks new evictions, but one that was approved before it began may still be in progress.
fn is_evicting(handle: &Handle, resolved: &ResolvedCluster) -> bool {
    let budget = ("poddisruptionbudgets".to_owned(), resolved.name.clone());
    let state = handle.state();
    let evicted = state.owned.get(&budget).and_then(|budget| budget.data.pointer("/status/disruptedPods"));
    evicted.and_then(Value::as_object).is_some_and(|pods| !pods.is_empty())
}

/// Removes `updateStrategy.rollingUpdate` from a StatefulSet, because the API server rejects that field if
/// the strategy is `OnDelete`. Uses a merge patch, because omitting the field from a server-side apply does
/// not remove it if another field manager has set it.
pub(crate) async fn clear_partition(api: &Api<DynamicObject>, live: &DynamicObject) -> Result<(), Error> {
    if live.data.pointer("/spec/updateStrategy/rollingUpdate").is_none() {
        return Ok(());
    }
    let patch = json!({ "spec": { "updateStrategy": { "type": "OnDelete", "rollingUpdate": null } } });
    let parameters = PatchParams { field_manager: Some(MANAGER.to_owned()), ..PatchParams::default() };
    with_timeout(api.patch(&live.name_any(), &parameters, &Patch::Merge(patch))).await?;
    Ok(())
}
