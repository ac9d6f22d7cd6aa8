//! Decides which brokers the Services route to. They select pods by the label `milena.dev/reachable`.
//!
//! A terminating pod loses the label, and so does the pod of a broker that has gone silent. That broker is
//! *withdrawn*. Only the operator can restore the label, so no client may depend on a withdrawn broker:
//!
//! - It leads no partition, and is not elected.
//! - Its Lease has the annotation `milena.dev/withdrawn`, which keeps the other brokers from advertising it.
//!
//! Only its own port of a load balancer still routes to it: see `cluster/build/external_access.rs`.

#[cfg(test)]
mod tests;

use std::collections::BTreeMap;

use k8s_openapi::api::core::v1::Pod;
use kube::ResourceExt as _;
use milena_controller::lease::Instant;
use milena_crds::names;

use super::{BrokerState, Brokers, MIN_LEASE_DURATION, Process, readiness};

/// The facts about one broker that decide whether Services route to it.
#[derive(Debug, Default)]
pub(crate) struct Reachability {
    pub pod: Option<RoutedPod>,
    /// Broker epoch of the last process whose exit Kubernetes reported.
    pub reported_exit: Option<i64>,
    renewed_at: Instant,
    /// Result of the last probe since the Lease was renewed.
    has_responded: Option<bool>,
    /// Why the last attempt to restore the pod's label failed.
    label_error: Option<String>,
}

impl Reachability {
    /// Records a renewal of the broker's Lease.
    pub(crate) fn apply_renewal(&mut self, now: Instant) {
        (self.renewed_at, self.has_responded) = (now, None);
    }
}

/// The fields of a pod that matter to its Services.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct RoutedPod {
    pub name: String,
    pub uid: String,
    has_label: bool,
    is_terminating: bool,
    is_broker_ready: bool,
}

impl RoutedPod {
    pub(crate) fn of(pod: &Pod) -> Self {
        Self {
            name: pod.name_any(),
            uid: pod.uid().unwrap_or_default(),
            has_label: pod.labels().contains_key(names::REACHABLE),
            is_terminating: pod.metadata.deletion_timestamp.is_some(),
            is_broker_ready: readiness::is_broker_ready(pod),
        }
    }

    /// Returns whether the pod is terminating and has the label, or is running and lacks it.
    pub(crate) fn may_need_relabeling(&self) -> bool {
        self.has_label == self.is_terminating
    }
}

/// A write that takes a broker out of its Services or puts it back.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum RoutingChange {
    /// Annotate the Lease as withdrawn, if it still has this resourceVersion.
    MarkWithdrawn(String),
    RemoveLabel(RoutedPod),
    AddLabel(RoutedPod),
    /// Remove the annotation from the Lease.
    ClearWithdrawn,
}

impl BrokerState {
    fn running_pod(&self) -> Option<&RoutedPod> {
        self.reachability.pod.as_ref().filter(|pod| !pod.is_terminating)
    }

    fn withdrawn_by(&self) -> Option<&str> {
        self.parsed.as_ref()?.published.withdrawn_by.as_deref()
    }

    /// Returns whether the broker was declared dead although Kubernetes reports it as running. After a reported
    /// crash, the node refuses connections, so no client waits, and a withdrawal would only slow the restart.
    fn has_vanished(&self) -> bool {
        let Some(published) = self.parsed.as_ref().map(|parsed| &parsed.published) else { return false };
        published.is_marked
            && self.running_pod().is_some()
            && self.reachability.reported_exit != Some(published.epoch)
    }

    /// Returns whether the broker has vanished, its Lease has expired, and its last probe failed.
    fn is_silent(&self, now: Instant) -> bool {
        let Some(parsed) = self.parsed.as_ref().filter(|_| self.has_vanished()) else { return false };
        let Reachability { renewed_at, has_responded, .. } = self.reachability;
        match has_responded {
            Some(true) => false,
            Some(false) if now.saturating_sub(renewed_at) >= parsed.duration.max(MIN_LEASE_DURATION) => true,
            // A restarted operator keeps its predecessor's decision until it has evidence of its own.
            _ => self.withdrawn_by().is_some(),
        }
    }

    fn seems_up(&self) -> bool {
        self.parsed.as_ref().is_some_and(|parsed| parsed.published.is_held && !parsed.published.is_marked)
            && self.running_pod().is_some()
            && self.reachability.has_responded != Some(false)
    }

    /// Returns the next write. The annotation comes first and goes last, because the operator may stop between
    /// two writes.
    fn next_routing_change(&self, should_withdraw: bool, operator: &str) -> Option<RoutingChange> {
        if should_withdraw && self.withdrawn_by() != Some(operator) {
            return Some(RoutingChange::MarkWithdrawn(self.parsed.as_ref()?.version.clone()));
        }
        let needs_label = !should_withdraw && self.running_pod().is_some();
        match &self.reachability.pod {
            Some(pod) if pod.has_label && !needs_label => Some(RoutingChange::RemoveLabel(pod.clone())),
            Some(pod) if !pod.has_label && needs_label => Some(RoutingChange::AddLabel(pod.clone())),
            _ => (!should_withdraw && self.withdrawn_by().is_some()).then_some(RoutingChange::ClearWithdrawn),
        }
    }
}

impl Brokers {
    /// Returns the next write for each broker that needs one. `operator` is this replica's public key, and
    /// `leads` says whether a broker leads any partition.
    pub(crate) fn routing_changes(
        &self,
        operator: &str,
        leads: impl Fn(i32) -> bool,
        now: Instant,
    ) -> Vec<(i32, RoutingChange)> {
        // If all brokers are silent, the fault may be on the operator's side, and clients have no alternative.
        let has_survivor = self.records.values().any(BrokerState::seems_up);
        let next_change = |(id, record): (&i32, &BrokerState)| {
            let should_withdraw = has_survivor && record.is_silent(now) && !leads(*id);
            Some((*id, record.next_routing_change(should_withdraw, operator)?))
        };
        self.records.iter().filter_map(next_change).collect()
    }

    /// Records that a pod's label was written, unless the pod has been replaced since.
    pub(crate) fn apply_label(&mut self, broker: i32, uid: &str, has_label: bool) {
        let Some(record) = self.records.get_mut(&broker) else { return };
        record.reachability.label_error = None;
        if let Some(pod) = record.reachability.pod.as_mut().filter(|pod| pod.uid == uid) {
            pod.has_label = has_label;
        }
    }

    /// Records why a pod's label could not be restored. Returns whether this is the first such failure.
    pub(crate) fn apply_label_error(&mut self, broker: i32, error: String) -> bool {
        self.records
            .get_mut(&broker)
            .is_some_and(|record| record.reachability.label_error.replace(error).is_none())
    }

    /// Describes each broker that stays withdrawn because its pod cannot be updated.
    pub(crate) fn label_errors(&self) -> impl Iterator<Item = String> {
        self.records.iter().filter_map(|(id, record)| {
            let pod = &record.running_pod().filter(|pod| !pod.has_label)?.name;
            Some(format!(
                "broker {id} stays withdrawn from its Services until the operator can label the pod {pod}; check the \
                 admission webhooks and policies for pod updates: {}",
                record.reachability.label_error.as_ref()?
            ))
        })
    }

    /// Returns the dead brokers that must be probed, because clients may still reach a broker that is only cut
    /// off from the API server.
    pub(crate) fn vanished(&self) -> BTreeMap<i32, Process> {
        let mut processes = self.processes();
        processes.retain(|id, _| self.records.get(id).is_some_and(BrokerState::has_vanished));
        processes
    }

    /// Records the result of a probe, unless the broker has renewed its Lease since the probe began.
    pub(crate) fn apply_reachability(&mut self, broker: i32, has_responded: bool, begun: Instant) {
        if let Some(record) = self.records.get_mut(&broker)
            && record.reachability.renewed_at <= begun
        {
            record.reachability.has_responded = Some(has_responded);
        }
    }

    /// Returns the brokers whose Leases are annotated as withdrawn.
    pub(super) fn withdrawn(&self) -> impl Iterator<Item = i32> {
        self.records.iter().filter(|(_, record)| record.withdrawn_by().is_some()).map(|(id, _)| *id)
    }

    /// Returns whether the pod of any broker is terminating.
    pub(crate) fn has_terminating_pods(&self) -> bool {
        self.records
            .values()
            .filter_map(|record| record.reachability.pod.as_ref())
            .any(|pod| pod.is_terminating)
    }

    /// Returns whether brokers are ready but none of their pods is, for example because of a sidecar.
    pub(crate) fn serve_only_in_unready_pods(&self) -> bool {
        let serves = |record: &&BrokerState| {
            record.running_pod().is_some_and(|pod| pod.has_label && pod.is_broker_ready)
        };
        let mut serving = self.records.values().filter(serves).peekable();
        serving.peek().is_some() && serving.all(|record| record.is_unready)
    }
}
