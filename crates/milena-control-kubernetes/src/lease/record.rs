//! The content of this broker's Lease. Pure functions turn the Lease that was read into the Lease to write.

use std::{collections::BTreeMap, time::Duration};

use k8s_openapi::{
    api::coordination::v1::{Lease, LeaseSpec},
    apimachinery::pkg::apis::meta::v1::{MicroTime, ObjectMeta, OwnerReference},
    jiff::Timestamp,
};
use kube::ResourceExt as _;
use milena_cluster_protocol::{
    Endpoint,
    lease::{LeaseReport, OperatorAnnotations},
};
use milena_crds::{names, partition::Generation, rollback};

use super::super::broker_identity::BrokerIdentity;

/// The Lease duration. A broker that has not renewed for this long is probably dead.
pub(crate) const DURATION: Duration = Duration::from_secs(3);

/// One incarnation of this broker: the data that distinguishes this process from others with the same broker
/// ID.
#[derive(Clone, Debug)]
pub(crate) struct Incarnation {
    /// The broker's identity.
    pub place: BrokerIdentity,
    /// The broker's log generation, which changes whenever its data may have lost acknowledged records.
    pub generation: Generation,
    /// `holderIdentity`: the pod name and a unique suffix.
    pub identity: String,
    /// The internal port and public key of this process.
    pub endpoint: Endpoint,
}

/// Who holds this broker's Lease: this process, another process, or nobody.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum Holder {
    /// This process.
    Me,
    /// Nobody holds the Lease, because its last holder released it on a clean shutdown.
    Free,
    /// Another process.
    Other {
        /// The `holderIdentity` of the process that holds the Lease.
        identity: String,
        /// The broker epoch of the process that holds the Lease.
        epoch: i32,
    },
}

impl Incarnation {
    /// Returns who holds the Lease.
    pub(crate) fn holder(&self, lease: &Lease) -> Holder {
        let holder = lease.spec.as_ref().and_then(|spec| spec.holder_identity.as_deref()).unwrap_or("");
        match holder {
            "" => Holder::Free,
            holder if holder == self.identity => Holder::Me,
            other => Holder::Other { identity: other.to_owned(), epoch: epoch(lease) },
        }
    }

    /// Returns the report with which this incarnation starts.
    pub(crate) fn initial_report(&self) -> LeaseReport {
        LeaseReport {
            client_endpoint: Some(format!("{}:{}", self.place.host(), names::KAFKA_PORT)),
            internal: Some(self.endpoint),
            pod_ip: self.place.pod_ip.clone(),
            rack: self.place.rack.clone(),
            generation: Some(self.generation),
            version: Some(env!("CARGO_PKG_VERSION").to_owned()),
            protocol_version: milena_cluster_protocol::VERSION,
            features: self.place.features.clone(),
            ..LeaseReport::default()
        }
    }

    /// Builds a new Lease. The owner reference makes Kubernetes delete it with the KafkaCluster.
    pub(crate) fn first(&self, epoch: i32, owner: OwnerReference, now: Timestamp) -> Lease {
        let metadata = ObjectMeta {
            name: Some(self.place.pod.clone()),
            namespace: Some(self.place.namespace.clone()),
            owner_references: Some(vec![owner]),
            ..ObjectMeta::default()
        };
        self.renewed(Lease { metadata, spec: None }, epoch, &self.initial_report(), now)
    }

    /// Updates a Lease with this incarnation's state. Keeps other writers' labels and annotations, and the
    /// resourceVersion, which makes the write a compare-and-swap.
    pub(crate) fn renewed(
        &self,
        mut lease: Lease,
        epoch: i32,
        report: &LeaseReport,
        now: Timestamp,
    ) -> Lease {
        let is_acquisition = self.holder(&lease) != Holder::Me;
        let old = lease.spec.take().unwrap_or_default();
        lease.metadata.managed_fields = None;
        lease.labels_mut().extend(self.place.labels());
        lease.labels_mut().remove(names::RENEWAL);
        lease.annotations_mut().remove(names::BELIEVED_DEAD);
        if is_acquisition {
            lease.annotations_mut().remove(names::SICK_DISK);
        }
        report.encode(epoch, lease.annotations_mut());
        lease.spec = Some(LeaseSpec {
            holder_identity: Some(self.identity.clone()),
            lease_duration_seconds: i32::try_from(DURATION.as_secs()).ok(),
            acquire_time: if is_acquisition { Some(MicroTime(now)) } else { old.acquire_time.clone() },
            renew_time: Some(MicroTime(now)),
            lease_transitions: Some(epoch),
            ..old
        });
        lease
    }

    /// Builds the Lease for a clean shutdown. It has no holder, so nobody waits for it to expire. The broker
    /// epoch is kept, and so are the parts of the broker's `last` report that still describe its logs and backups.
    pub(crate) fn released(&self, lease: Lease, epoch: i32, last: &LeaseReport, now: Timestamp) -> Lease {
        // The report about restored resources protects data while this broker is down, too.
        let rollback = lease.annotations().get(rollback::REPORT).cloned();
        let report = LeaseReport {
            draining: true,
            features: last.features.clone(),
            rollback,
            cluster_stop: last.cluster_stop.clone(),
            ..self.initial_report()
        };
        let mut lease = self.renewed(lease, epoch, &report, now);
        if let Some(spec) = &mut lease.spec {
            spec.holder_identity = None;
        }
        lease
    }
}

/// Adds the label `milena.dev/renewal` to the Lease if this write changes only its renewal time. The other
/// brokers' watches exclude Leases with that label, so they get no event for a plain renewal.
///
/// `before` is the Lease being replaced, and `written` has the annotations that this process last wrote. If
/// another writer, such as the operator, changed the Lease while it had the label, the other brokers missed
/// that change. This write then omits the label, so that their watches deliver the changed Lease.
pub(crate) fn label_renewal(lease: &mut Lease, before: &Lease, written: &BTreeMap<String, String>) {
    let say_the_same = |one: &BTreeMap<String, String>, other: &BTreeMap<String, String>| {
        // Compare the annotations without the measurements, because they change constantly and only the
        // operator reads them.
        let is_for_brokers =
            |(name, _): &(&String, &String)| *name != names::BYTES_TO_SEND && *name != names::DISK_REPORT;
        one.iter().filter(is_for_brokers).eq(other.iter().filter(is_for_brokers))
    };
    let life =
        |lease: &Lease| (lease.spec.as_ref().and_then(|spec| spec.holder_identity.clone()), epoch(lease));
    let was_seen =
        !before.labels().contains_key(names::RENEWAL) || say_the_same(before.annotations(), written);
    if was_seen && life(before) == life(lease) && say_the_same(before.annotations(), lease.annotations()) {
        lease.labels_mut().insert(names::RENEWAL.to_owned(), true.to_string());
    }
}

/// Returns whether the Lease was released, or the operator has marked its holder as dead (safety rule 7).
pub(crate) fn is_holder_gone(lease: &Lease) -> bool {
    is_released(lease) || is_marked_dead(lease)
}

/// Returns whether the last holder released the Lease when it stopped.
pub(crate) fn is_released(lease: &Lease) -> bool {
    lease.spec.as_ref().is_none_or(|spec| spec.holder_identity.is_none())
}

/// Returns the broker epoch in a Lease.
pub(crate) fn epoch(lease: &Lease) -> i32 {
    lease.spec.as_ref().and_then(|spec| spec.lease_transitions).unwrap_or(0)
}

/// Returns whether the operator has marked the current broker epoch as dead.
fn is_marked_dead(lease: &Lease) -> bool {
    OperatorAnnotations::decode(epoch(lease), lease.annotations()).is_marked_dead
}

/// Returns the Lease's broker epoch if it is later than `last_epoch`, the last epoch recorded in the data
/// directories. In that case another process has run as this broker since the directories were last used, and
/// they lack the records that it acknowledged. Returns `None` if the directories have no recorded epoch.
pub(crate) fn later_incarnation(lease: &Lease, last_epoch: i32) -> Option<i32> {
    let epoch = epoch(lease);
    (last_epoch > 0 && epoch > last_epoch).then_some(epoch)
}

/// Returns the epoch for a new incarnation, which is higher than any in the Lease or the data directory.
pub(crate) fn next_epoch(lease: Option<&Lease>, remembered: i32) -> i32 {
    lease.map_or(0, epoch).max(remembered).max(0).saturating_add(1)
}

#[cfg(test)]
mod tests;
