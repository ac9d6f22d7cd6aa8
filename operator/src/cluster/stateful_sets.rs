//! Reads a cluster's live StatefulSets, one per pool, and their pods.

use std::collections::BTreeMap;
use std::ops::Range;
use std::sync::Arc;

use k8s_openapi::api::core::v1::Pod;
use k8s_openapi::jiff::{SignedDuration, Timestamp};
use kube::ResourceExt as _;
use kube::api::Api;
use kube::core::DynamicObject;
use milena_controller::roll::{self, Pods, Stage};
use milena_crds::cluster::MAX_BROKERS;
use milena_crds::names;
use serde_json::Value;

use super::build;
use crate::api::with_timeout;
use crate::context::Context;
use crate::error::Error;
use crate::state::OwnedName;

/// The plural resource name of StatefulSets, which identifies them in the cache of a cluster's objects.
pub(crate) const STATEFUL_SETS: &str = "statefulsets";
/// Annotation of a StatefulSet that hibernation has scaled to 0: the number of its brokers.
pub(crate) const HIBERNATED_REPLICAS: &str = "milena.dev/hibernated-replicas";
/// Pod label with the StatefulSet revision that created the pod.
const REVISION: &str = "controller-revision-hash";
/// Time by which a pod may overrun its deletion deadline before its Kubernetes node counts as lost. Clock
/// skew can make a node count as lost too early. That is harmless, because a rolling restart never restarts a
/// broker that a partition still needs.
const POD_END_TIMEOUT: SignedDuration = SignedDuration::from_secs(60);

/// The StatefulSets of one cluster, by name.
#[derive(Clone, Debug, Default)]
pub(crate) struct StatefulSets(BTreeMap<String, Arc<DynamicObject>>);

impl StatefulSets {
    /// Selects the StatefulSets from a cluster's objects.
    pub(crate) fn among(owned: &BTreeMap<OwnedName, Arc<DynamicObject>>) -> Self {
        let sets = owned.iter().filter(|((plural, _), _)| plural == STATEFUL_SETS);
        Self(sets.map(|((_, name), set)| (name.clone(), Arc::clone(set))).collect())
    }

    /// Returns the StatefulSet with this name.
    pub(crate) fn get(&self, name: &str) -> Option<&DynamicObject> {
        self.0.get(name).map(Arc::as_ref)
    }

    /// Iterates over the StatefulSets and their names.
    pub(crate) fn iter(&self) -> impl Iterator<Item = (&str, &DynamicObject)> {
        self.0.iter().map(|(name, set)| (name.as_str(), set.as_ref()))
    }

    /// Returns the sum of a status field, such as `readyReplicas`.
    pub(crate) fn total(&self, field: &str) -> i32 {
        self.iter().fold(0, |sum, (_, set)| sum.saturating_add(number(set, &format!("/status/{field}"))))
    }

    /// Returns whether there is at least one StatefulSet, and each status reflects the current generation.
    pub(crate) fn are_observed(&self) -> bool {
        !self.0.is_empty() && self.iter().all(|(_, set)| is_observed(set))
    }

    /// Returns whether any pod belongs to an earlier revision of its StatefulSet.
    pub(crate) fn have_old_pods(&self) -> bool {
        self.total("updatedReplicas") < self.total("replicas")
    }

    /// Returns whether no StatefulSet asks for a pod.
    pub(crate) fn are_scaled_to_zero(&self) -> bool {
        self.iter().all(|(_, set)| number(set, "/spec/replicas") == 0)
    }

    /// Returns whether all desired pods are ready.
    pub(crate) fn are_ready(&self) -> bool {
        let is_ready = |set| number(set, "/status/readyReplicas") >= number(set, "/spec/replicas");
        self.iter().all(|(_, set)| is_ready(set))
    }

    /// Returns the names of all desired pods, by broker id.
    pub(crate) fn pod_names(&self) -> BTreeMap<i32, String> {
        self.iter().flat_map(|(name, set)| ids(set).map(move |id| (id, names::pod(name, id)))).collect()
    }

    /// Summarizes, for each broker pod in `found`, its readiness and whether it has the current pod template.
    /// The controller uses the result to choose the next broker to restart.
    pub(crate) fn read_pods(&self, found: &[Pod], now: Timestamp) -> Pods {
        let found: BTreeMap<String, &Pod> = found.iter().map(|pod| (pod.name_any(), pod)).collect();
        let mut by_broker = BTreeMap::new();
        for (name, set) in self.iter() {
            let revision = set.data.pointer("/status/updateRevision").and_then(Value::as_str);
            for (id, pod) in ids(set).filter_map(|id| Some((id, *found.get(&names::pod(name, id))?))) {
                let is_current = pod.labels().get(REVISION).map(String::as_str) == revision;
                by_broker.insert(id, roll::Pod { is_current, stage: stage(pod, now) });
            }
        }
        let ready = by_broker.values().filter(|pod| pod.stage == Stage::Ready).count();
        // Available pods have been ready for `minReadySeconds`.
        let settled =
            usize::try_from(self.total("availableReplicas")).is_ok_and(|available| available >= ready);
        Pods { wanted: self.pod_names(), by_broker, settled, stuck: false }
    }
}

/// Returns the ids of a StatefulSet's brokers, also while they are hibernated.
pub(crate) fn ids(set: &DynamicObject) -> Range<i32> {
    let first = number(set, "/spec/ordinals/start");
    let count = match number(set, "/spec/replicas") {
        0 => set.annotations().get(HIBERNATED_REPLICAS).and_then(|text| text.parse().ok()).unwrap_or(0),
        replicas => replicas,
    };
    first..first.saturating_add(count.clamp(0, MAX_BROKERS))
}

/// Returns whether the StatefulSet controller has observed the current generation.
pub(crate) fn is_observed(set: &DynamicObject) -> bool {
    set.data.pointer("/status/observedGeneration").and_then(Value::as_i64)
        >= set.metadata.generation.or(Some(1))
}

/// Returns the number at a JSON pointer. Kubernetes omits fields that are 0.
pub(crate) fn number(set: &DynamicObject, pointer: &str) -> i32 {
    let number = set.data.pointer(pointer).and_then(Value::as_i64);
    number.and_then(|number| i32::try_from(number).ok()).unwrap_or(0)
}

/// Lists the brokers' pods, bypassing the cache so that no terminating pod is missed.
pub(crate) async fn list_pods(context: &Context, namespace: &str, cluster: &str) -> Result<Vec<Pod>, Error> {
    let api: Api<Pod> = Api::namespaced(context.client.clone(), namespace);
    Ok(with_timeout(api.list(&build::list_params(cluster))).await?.items)
}

/// Returns whether the pod is ready and not terminating.
pub(crate) fn is_ready(pod: &Pod) -> bool {
    let mut conditions = pod.status.iter().flat_map(|status| status.conditions.iter().flatten());
    pod.metadata.deletion_timestamp.is_none()
        && conditions.any(|condition| condition.type_ == "Ready" && condition.status == "True")
}

fn stage(pod: &Pod, now: Timestamp) -> Stage {
    match &pod.metadata.deletion_timestamp {
        Some(end) if now.duration_since(end.0) > POD_END_TIMEOUT => Stage::Lost,
        Some(_) => Stage::Ending,
        None if is_ready(pod) => Stage::Ready,
        None => Stage::Unready,
    }
}
