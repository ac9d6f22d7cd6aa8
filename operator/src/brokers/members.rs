//! Decides which keys and addresses of brokers the operator trusts, and which it must still verify.

use std::collections::{BTreeMap, BTreeSet};
use std::net::{IpAddr, SocketAddr};

use kube::ResourceExt as _;
use milena_cluster_protocol::{
    Endpoint, PublicKey,
    introduction::members::{Members, Registration},
};
use milena_crds::KafkaPartitions;

use super::Brokers;
use super::lease::{ParsedLease, PublishedState};

/// A running broker process and how to connect to it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Process {
    /// Broker epoch.
    pub epoch: i64,
    /// IP address of the broker's pod.
    pub pod_ip: Option<String>,
    /// Internal port and public key. None if they are not known.
    pub internal: Option<Endpoint>,
}

impl Process {
    /// Returns the address of the broker's internal port and its key, if both are known.
    pub(crate) fn target(&self) -> Option<(SocketAddr, Endpoint)> {
        let endpoint = self.internal?;
        Some((SocketAddr::new(self.pod_ip.as_deref()?.parse().ok()?, endpoint.port), endpoint))
    }
}

/// A broker that is not registered in the membership object, or whose Lease has a different key than its
/// registration.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct UnverifiedBroker {
    /// Broker id.
    pub broker: i32,
    /// The broker epoch in its Lease.
    pub epoch: i32,
    /// The IP address of the broker's pod.
    pub address: IpAddr,
    /// The internal port, according to the broker's Lease.
    pub port: u16,
}

/// Pending changes to the membership object, which lists the public keys and addresses of a cluster's
/// members.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct MembershipChanges {
    /// Whether this operator's public key is missing from the membership object, the KafkaPartitions object
    /// `<cluster>-members`.
    pub operator: bool,
    /// Brokers whose public keys must be verified before they are registered in the membership object.
    pub unverified: Vec<UnverifiedBroker>,
    /// Registered brokers that no longer exist.
    pub departed: Vec<i32>,
}

/// A broker whose Lease does not have this operator's public key.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct MissingOperatorKey {
    /// Broker id.
    pub broker: i32,
    /// Broker epoch.
    pub epoch: i32,
}

impl Brokers {
    /// Returns brokers whose Leases do not have `key` as the operator's key.
    pub(crate) fn lacking_operator_key(&self, key: PublicKey) -> Vec<MissingOperatorKey> {
        let missing_key = |(broker, parsed): (i32, &ParsedLease)| {
            let lacks_key = parsed.published.is_held && parsed.published.operator != Some(key);
            lacks_key
                .then(|| {
                    Some(MissingOperatorKey { broker, epoch: i32::try_from(parsed.published.epoch).ok()? })
                })
                .flatten()
        };
        self.parsed_leases().filter_map(missing_key).collect()
    }

    /// Returns the process of each broker. A broker that has not registered in the membership object gets no
    /// address, because the address and key in its Lease could be an attacker's.
    pub(crate) fn processes(&self) -> BTreeMap<i32, Process> {
        let process = |id: i32, PublishedState { epoch, pod_ip, internal, .. }: &PublishedState| {
            // Use the broker's entry in the membership object only if the entry has the broker's current
            // epoch or its current pod's address. Other entries may be outdated: a membership object that
            // was restored from a backup has the addresses of the original cluster's pods.
            let address = self.records.get(&id).and_then(|record| record.address);
            let is_current =
                |known: &&Registration| i64::from(known.epoch) == *epoch || known.address == address;
            let (pod_ip, internal) = match self.members.brokers.get(&id).filter(is_current) {
                _ if !self.are_members_known => (pod_ip.clone(), *internal),
                Some(known) => (known.address.map(|address| address.to_string()), known.endpoint),
                None => (None, None),
            };
            Process { epoch: *epoch, pod_ip, internal }
        };
        self.parsed_leases().map(|(id, parsed)| (id, process(id, &parsed.published))).collect()
    }

    /// Stores the membership object, which lists the public keys and addresses of the brokers and the
    /// operator. None means that it was deleted.
    pub(crate) fn apply_members(&mut self, object: Option<&KafkaPartitions>) {
        self.members = object.map(|object| Members::read(object.annotations())).unwrap_or_default();
    }

    /// Sets whether the operator and all brokers have registered their public keys in the membership object
    /// (`<cluster>-members`), according to the KafkaCluster's status. Once they have, the operator trusts
    /// only those keys and ignores the keys in Leases.
    pub(crate) fn set_members_known(&mut self, are_known: bool) {
        self.are_members_known = are_known;
    }

    /// Returns whether the membership object (`<cluster>-members`) already lists the broker with the address,
    /// port and public key in `at`.
    pub(crate) fn is_known(&self, broker: i32, at: &Registration) -> bool {
        let known = self.members.brokers.get(&broker);
        known.is_some_and(|known| (known.address, known.endpoint) == (at.address, at.endpoint))
    }

    /// Returns whether the membership object (`<cluster>-members`) has the public keys of an operator and of
    /// all running brokers.
    pub(crate) fn has_all_members(&self) -> bool {
        self.members.operator.is_some() && self.unverified().next().is_none()
    }

    /// Returns how the membership object (`<cluster>-members`) must change so that it lists the public key
    /// `operator` and the running brokers, and drops brokers that are gone and not in `brokers`.
    pub(crate) fn membership_changes(
        &self,
        operator: PublicKey,
        brokers: &BTreeSet<i32>,
    ) -> MembershipChanges {
        let is_gone = |id: &i32| {
            let record = self.records.get(id);
            let parsed = record.and_then(|record| record.parsed.as_ref());
            !brokers.contains(id)
                && record.is_none_or(|record| record.address.is_none())
                && parsed.is_none_or(|parsed| !parsed.published.is_held)
        };
        MembershipChanges {
            operator: self.members.operator != Some(operator),
            unverified: self.unverified().collect(),
            departed: self.members.brokers.keys().copied().filter(is_gone).collect(),
        }
    }

    /// Returns the running brokers that must be verified and registered in the membership object. Such a
    /// broker has no entry there, or its entry differs from its pod's address or from the public key in its
    /// Lease.
    fn unverified(&self) -> impl Iterator<Item = UnverifiedBroker> {
        self.records.iter().filter_map(|(id, record)| {
            let published = &record.parsed.as_ref().filter(|parsed| parsed.published.is_held)?.published;
            let (known, address) = (self.members.brokers.get(id), record.address?);
            let Endpoint { port, key } = published.internal?;
            let is_known = known.is_some_and(|known| {
                known.address == Some(address) && known.endpoint.is_some_and(|known| known.key == key)
            });
            let epoch = i32::try_from(published.epoch).ok()?;
            (!is_known).then_some(UnverifiedBroker { broker: *id, epoch, address, port })
        })
    }
}
