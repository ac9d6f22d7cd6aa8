//! What this broker writes into its Lease. Pure: the Lease that was read in, the Lease to write out.

use std::{collections::BTreeMap, time::Duration};

use k8s_openapi::{
    api::coordination::v1::{Lease, LeaseSpec},
    apimachinery::pkg::apis::meta::v1::{MicroTime, ObjectMeta, OwnerReference},
    jiff::Timestamp,
};
use kube::ResourceExt as _;
use milena_crds::{
    deleted::ForGood,
    names,
    partition::{Generation, Offline},
};
use milena_internal::Endpoint;
use uuid::Uuid;

use super::super::place::Place;

/// Annotation of a broker's Lease: its bucket ownership tokens, separated by spaces (rule 22).
const OWNER_TOKENS: &str = "milena.dev/owner-tokens";
/// A Lease that was not renewed for so long says that its broker is probably gone.
pub const DURATION: Duration = Duration::from_secs(3);

/// One life of this broker: what tells this process from any other under the same name.
#[derive(Clone, Debug)]
pub struct Life {
    /// The broker's place in the cluster.
    pub place: Place,
    /// Generation of the data directory.
    pub generation: Generation,
    /// `holderIdentity`: the pod's name and something that no other process has.
    pub identity: String,
    /// Where the others reach this process, and by which key they know it.
    pub endpoint: Endpoint,
}

/// What the broker is about to do.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Phase {
    /// It serves.
    #[default]
    Serving,
    /// It wants to be rid of its leadership.
    Draining,
    /// It has stopped.
    Stopped,
}

/// What a broker that runs tells the operator.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct LeaseReport {
    /// What it is about to do.
    pub phase: Phase,
    /// Partitions that others are to lead.
    pub offline: Offline,
    /// Partitions of which it remembers a newer state than it is shown.
    pub older: Offline,
    /// Deleted topics that are not to be kept.
    pub deleted_for_good: ForGood,
    /// Bytes that replicas which are being added lack of what it leads.
    pub to_send: u64,
    /// How it fares with its bucket, where it has one.
    pub object_storage: Option<String>,
    /// Its bucket ownership tokens. If there are none, the Lease keeps those of the previous process, whose volume may be gone.
    pub owner_tokens: Vec<Uuid>,
    /// What it is shown was compared with what it remembers, since the API server has gone back in time so often; none
    /// before the first time.
    pub compared: Option<u32>,
}

/// Whose a Lease is, from the view of one life.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Holder {
    /// This process.
    Me,
    /// No process: it was given back at a clean stop.
    Free,
    /// Another process, in this broker epoch.
    Other {
        /// Its `holderIdentity`.
        identity: String,
        /// Its broker epoch.
        epoch: i32,
    },
}

impl Life {
    /// Whose this Lease is.
    pub fn holder(&self, lease: &Lease) -> Holder {
        let holder = lease.spec.as_ref().and_then(|spec| spec.holder_identity.as_deref()).unwrap_or("");
        match holder {
            "" => Holder::Free,
            holder if holder == self.identity => Holder::Me,
            other => Holder::Other { identity: other.to_owned(), epoch: epoch(lease) },
        }
    }

    /// A Lease where there is none. With an owner Kubernetes removes it together with the KafkaCluster.
    pub fn first(&self, epoch: i32, owner: OwnerReference, now: Timestamp) -> Lease {
        let metadata = ObjectMeta {
            name: Some(self.place.pod.clone()),
            namespace: Some(self.place.namespace.clone()),
            owner_references: Some(vec![owner]),
            ..ObjectMeta::default()
        };
        self.renewed(Lease { metadata, spec: None }, epoch, &LeaseReport::default(), now)
    }

    /// The Lease as this life wants it, over what was read: labels and annotations of others stay, and so does the
    /// resourceVersion, which makes the write a compare-and-swap.
    pub fn renewed(&self, mut lease: Lease, epoch: i32, report: &LeaseReport, now: Timestamp) -> Lease {
        let taken_over = self.holder(&lease) != Holder::Me;
        let old = lease.spec.take().unwrap_or_default();
        lease.metadata.managed_fields = None;
        lease.labels_mut().extend(self.place.labels());
        lease.labels_mut().remove(names::RENEWAL);
        let annotations = lease.metadata.annotations.get_or_insert_default();
        for (name, value) in self.place.annotations(self.generation, report) {
            match value {
                Some(value) => annotations.insert(name.to_owned(), value),
                None => annotations.remove(name),
            };
        }
        if !report.owner_tokens.is_empty() {
            let tokens: Vec<String> = report.owner_tokens.iter().map(Uuid::to_string).collect();
            annotations.insert(OWNER_TOKENS.to_owned(), tokens.join(" "));
        }
        annotations.insert(names::INTERNAL_ENDPOINT.to_owned(), self.endpoint.annotation(epoch));
        lease.spec = Some(LeaseSpec {
            holder_identity: Some(self.identity.clone()),
            lease_duration_seconds: i32::try_from(DURATION.as_secs()).ok(),
            acquire_time: if taken_over { Some(MicroTime(now)) } else { old.acquire_time.clone() },
            renew_time: Some(MicroTime(now)),
            lease_transitions: Some(epoch),
            ..old
        });
        lease
    }

    /// The Lease as it is left at a clean stop: no process holds it, so none waits for its end. The broker epoch stays.
    pub fn released(&self, lease: Lease, epoch: i32, now: Timestamp) -> Lease {
        let mut lease =
            self.renewed(lease, epoch, &LeaseReport { phase: Phase::Stopped, ..LeaseReport::default() }, now);
        if let Some(spec) = &mut lease.spec {
            spec.holder_identity = None;
        }
        lease
    }
}

/// Labels a write that says nothing new as a mere renewal, which other brokers do not watch. `before`: the Lease that it replaces;
/// `written`: the annotations that this life wrote last. What another hand has changed under the label is news.
pub fn label_renewal(lease: &mut Lease, before: &Lease, written: &BTreeMap<String, String>) {
    let say_the_same = |one: &BTreeMap<String, String>, other: &BTreeMap<String, String>| {
        // That is for the operator alone, and changes all the time.
        let is_for_brokers = |(name, _): &(&String, &String)| *name != names::BYTES_TO_SEND;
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

/// Whether a Lease says that its process is gone: it was given back, or the operator believes so (rule 7).
pub fn says_gone(lease: &Lease) -> bool {
    is_released(lease) || is_believed_dead(lease)
}

/// Returns whether the last holder released the Lease when it stopped.
pub fn is_released(lease: &Lease) -> bool {
    lease.spec.as_ref().is_none_or(|spec| spec.holder_identity.is_none())
}

/// Returns the bucket ownership tokens in a Lease.
pub fn owner_tokens(lease: &Lease) -> Option<Vec<Uuid>> {
    Some(lease.annotations().get(OWNER_TOKENS)?.split(' ').filter_map(|token| token.parse().ok()).collect())
}

/// The broker epoch in a Lease.
pub fn epoch(lease: &Lease) -> i32 {
    lease.spec.as_ref().and_then(|spec| spec.lease_transitions).unwrap_or(0)
}

/// Whether the operator believes that the process of this broker epoch is gone.
fn is_believed_dead(lease: &Lease) -> bool {
    let note = lease.metadata.annotations.as_ref().and_then(|notes| notes.get(names::BELIEVED_DEAD));
    note.is_some_and(|note| *note == epoch(lease).to_string())
}

/// The broker epoch of a later life than the last one that the data directories know of: what that one acknowledged is
/// not in them. None where they are those of the last life, or know of none.
pub fn later_life(lease: &Lease, last_epoch: i32) -> Option<i32> {
    let epoch = epoch(lease);
    (last_epoch > 0 && epoch > last_epoch).then_some(epoch)
}

/// The broker epoch of a new life: above every earlier one that the Lease or the data directory knows of.
pub fn next_epoch(lease: Option<&Lease>, remembered: i32) -> i32 {
    lease.map_or(0, epoch).max(remembered).max(0).saturating_add(1)
}

#[cfg(test)]
mod tests;
