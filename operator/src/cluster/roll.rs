//! Brokers restart one by one where their pods are not as the KafkaCluster asks for now. The StatefulSet makes pods; which one
//! goes is decided by what partitions can spare (`milena_controller::roll`).

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::{Duration, Instant};

use k8s_openapi::api::core::v1::Pod;
use k8s_openapi::jiff::{SignedDuration, Timestamp};
use kube::api::{Api, ListParams, Patch, PatchParams};
use kube::core::DynamicObject;
use kube::runtime::events::EventType;
use kube::{Resource as _, ResourceExt as _};
use milena_controller::Evictable;
use milena_controller::roll::{self, Next, Pods, Stage};
use milena_crds::names;
use serde_json::{Value, json};

use super::replace::{gone, only};
use super::validate::Resolved;
use super::{Observed, build};
use crate::api::{MANAGER, within};
use crate::context::Context;
use crate::error::Error;
use crate::world::Handle;

/// Label of a pod: the revision of the StatefulSet by which it was made.
const REVISION: &str = "controller-revision-hash";
/// So long after a pod was to have ended its node is taken for gone. A wrong clock restarts no broker that partitions need.
const LOST: SignedDuration = SignedDuration::from_secs(60);
/// What is waited for so long without any change does not come by itself.
const STALLED_ROLL_TIMEOUT: Duration = Duration::from_secs(15 * 60);

/// How a roll stands.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Roll {
    /// How far it is and what it waits for; none where every broker runs as it should.
    pub told: Option<String>,
    /// A broker restarts just now: no other may be taken.
    pub takes_broker: bool,
}

/// What a roll waits for, and since when.
pub type Waiting = Option<(String, Instant)>;

/// Whether some pods were made by an earlier revision of the StatefulSet.
pub fn is_due(set: &DynamicObject) -> bool {
    count(set, "updatedReplicas") < count(set, "replicas")
}

fn count(set: &DynamicObject, field: &str) -> i64 {
    set.data.get("status").and_then(|status| status.get(field)).and_then(Value::as_i64).unwrap_or(0)
}

/// Which brokers may be evicted: none that serves while a roll is under way, which takes them itself.
pub fn evictable(observed: &Observed) -> Evictable {
    let by_partitions = observed.summary.evictable;
    if stateful_set(observed).is_some_and(is_due) {
        by_partitions.max(Evictable::Unready)
    } else {
        by_partitions
    }
}

fn stateful_set(observed: &Observed) -> Option<&DynamicObject> {
    let name = ("statefulsets".to_owned(), observed.cluster.name_any());
    observed.owned.get(&name).map(Arc::as_ref)
}

/// Takes the next step of a roll.
pub async fn step(
    handle: &Handle,
    context: &Context,
    observed: &Observed,
    resolved: &Resolved,
    waiting: &mut Waiting,
) -> Result<Roll, Error> {
    let Some(set) = stateful_set(observed).filter(|set| is_due(set)) else {
        *waiting = None;
        return Ok(Roll::default());
    };
    // Past every cache: one that is about to go is not to be missed.
    let api: Api<Pod> = Api::namespaced(context.client.clone(), &resolved.namespace);
    let labels = build::selector(&resolved.name);
    let labels: Vec<String> = labels.iter().map(|(key, value)| format!("{key}={value}")).collect();
    let found = within(api.list(&ListParams::default().labels(&labels.join(",")))).await?.items;
    let mut pods = read(set, resolved, &found, Timestamp::now());
    pods.stuck = waiting.as_ref().is_some_and(|(_, since)| since.elapsed() >= STALLED_ROLL_TIMEOUT);
    let mut next = handle.state().controller.next_restart(&pods);
    if matches!(next, Next::Restart(_)) && is_evicting(handle, resolved) {
        next = Next::Wait("a broker is being evicted".to_owned());
    }
    let current = pods.by_broker.values().filter(|pod| pod.is_current).count();
    let told = |what: &str| {
        Some(format!("{current} of {} brokers run with the current settings; {what}", resolved.brokers))
    };
    match next {
        Next::Nothing => {
            *waiting = None;
            Ok(Roll::default())
        }
        Next::Wait(why) => {
            let told = told(&why);
            if waiting.as_ref().is_none_or(|(before, _)| *before != why) {
                *waiting = Some((why, Instant::now()));
            }
            Ok(Roll { told, takes_broker: pods.by_broker.values().any(|pod| pod.stage == Stage::Ending) })
        }
        Next::Restart(broker) => {
            *waiting = None;
            let name = names::pod(&resolved.name, broker);
            let uid = found.iter().find(|pod| pod.name_any() == name).and_then(|pod| pod.uid());
            context.may_write()?;
            tracing::info!(
                namespace = resolved.namespace,
                pod = name,
                "restarting a broker with the current settings"
            );
            gone(within(api.delete(&name, &only(uid))).await)?;
            let note = format!("{name} restarts with the current settings");
            let about = observed.cluster.object_ref(&());
            context.tell(&about, EventType::Normal, "BrokerRestarts", "RestartBroker", note).await;
            Ok(Roll { told: told(&format!("{name} restarts")), takes_broker: true })
        }
    }
}

/// What the decision has to know of pods.
pub fn read(set: &DynamicObject, resolved: &Resolved, found: &[Pod], now: Timestamp) -> Pods {
    let revision = set.data.pointer("/status/updateRevision").and_then(Value::as_str);
    let pod = |pod: &Pod| {
        let id = names::broker_of_pod(&resolved.name, &pod.name_any()).filter(|id| *id < resolved.brokers)?;
        let is_current = pod.labels().get(REVISION).map(String::as_str) == revision;
        Some((id, roll::Pod { is_current, stage: stage(pod, now) }))
    };
    let by_broker: BTreeMap<i32, roll::Pod> = found.iter().filter_map(pod).collect();
    let ready = by_broker.values().filter(|pod| pod.stage == Stage::Ready).count();
    // Those that have been ready for `minReadySeconds`.
    let settled = usize::try_from(count(set, "availableReplicas")).is_ok_and(|available| available >= ready);
    Pods { wanted: resolved.brokers, by_broker, settled, stuck: false }
}

fn stage(pod: &Pod, now: Timestamp) -> Stage {
    if let Some(end) = &pod.metadata.deletion_timestamp {
        return if now.duration_since(end.0) > LOST { Stage::Lost } else { Stage::Ending };
    }
    let mut conditions = pod.status.iter().flat_map(|status| status.conditions.iter().flatten());
    match conditions.any(|condition| condition.type_ == "Ready" && condition.status == "True") {
        true => Stage::Ready,
        false => Stage::Unready,
    }
}

/// Whether an eviction was allowed before the budget was closed for the roll, and its pod is still there.
fn is_evicting(handle: &Handle, resolved: &Resolved) -> bool {
    let budget = ("poddisruptionbudgets".to_owned(), resolved.name.clone());
    let state = handle.state();
    let evicted = state.owned.get(&budget).and_then(|budget| budget.data.pointer("/status/disruptedPods"));
    evicted.and_then(Value::as_object).is_some_and(|pods| !pods.is_empty())
}

/// Takes out how many pods a StatefulSet may update by itself. An apply leaves what another writer has set there, and the API
/// server refuses it beside `OnDelete`.
pub async fn clear_partition(api: &Api<DynamicObject>, live: &DynamicObject) -> Result<(), Error> {
    if live.data.pointer("/spec/updateStrategy/rollingUpdate").is_none() {
        return Ok(());
    }
    let patch = json!({ "spec": { "updateStrategy": { "type": "OnDelete", "rollingUpdate": null } } });
    let parameters = PatchParams { field_manager: Some(MANAGER.to_owned()), ..PatchParams::default() };
    within(api.patch(&live.name_any(), &parameters, &Patch::Merge(patch))).await?;
    Ok(())
}
