//! Tracks each broker of a cluster from watch events on its Lease and its pod. Does no I/O; callers pass in
//! the time.

mod lease;
mod readiness;

#[cfg(test)]
mod tests;

use std::collections::{BTreeMap, BTreeSet};
use std::net::{IpAddr, SocketAddr};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use k8s_openapi::api::coordination::v1::Lease;
use k8s_openapi::api::core::v1::{ContainerStateTerminated, Pod};
use k8s_openapi::jiff::Timestamp;
use kube::ResourceExt as _;
use milena_controller::broker::{self, Broker, Liveness};
use milena_controller::lease::{Instant, LeaseSnapshot, Leases, Verdict};
use milena_crds::{
    KafkaPartitions, names,
    partition::Offline,
    rollback::{BACKUPS_UNKNOWN, RollbackReport},
};
use milena_internal::introduction::members::{Members, Registration};
use milena_internal::{Endpoint, PublicKey};

use crate::api::account_name;
use crate::watch::version_of;
use lease::{ParsedLease, PublishedState, read};

/// Name of the broker container in its pod.
pub const CONTAINER: &str = "broker";
/// Minimum Lease duration, in case another writer has set a shorter duration.
const MIN_LEASE_DURATION: Duration = Duration::from_secs(3);

/// The brokers of one cluster.
#[derive(Debug, Default)]
pub struct Brokers {
    /// Decides which brokers are alive, from their Leases and from confirmed process exits.
    leases: Leases,
    records: BTreeMap<i32, BrokerState>,
    /// Zone of each node. None if the node has no zone or the operator may not read it.
    zones: BTreeMap<String, Option<String>>,
    /// The registered keys and addresses of the brokers and the operator.
    members: Members,
    /// Whether the operator and all brokers have registered in the membership object, which lists their
    /// public keys and addresses. From then on, keys and addresses in Leases are not trusted.
    are_members_known: bool,
    /// Number of times that the `Members` condition has disappeared from the KafkaCluster's status. This
    /// reveals that an operator of version 0.1.0 is also running, because that version removes the condition
    /// whenever it writes the status.
    pub members_condition_removals: u32,
    /// Brokers with an open, authenticated connection.
    connected: ConnectedBrokers,
}

/// The state of one broker.
#[derive(Debug, Default)]
struct BrokerState {
    /// The broker's parsed Lease.
    parsed: Option<ParsedLease>,
    /// The time and content of the broker's last Lease renewal.
    renewed: Option<(Instant, Broker)>,
    /// Whether the broker was seen to renew this Lease. Until then, the Lease may come from a backup.
    is_lease_current: bool,
    /// The node of the broker's pod.
    node: Option<String>,
    /// The IP address of the broker's pod.
    address: Option<IpAddr>,
    /// The broker's pod, if its `milena.dev/reachable` label must be added or removed. Services route only to
    /// pods with that label.
    mislabeled: Option<MislabeledPod>,
    /// Whether the broker's pod runs but is not ready.
    is_unready: bool,
}

/// A running broker process and how to connect to it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Process {
    /// Broker epoch.
    pub epoch: i64,
    /// IP address of the broker's pod.
    pub pod_ip: Option<String>,
    /// Internal port and public key. None for brokers that run Milena's first release.
    pub internal: Option<Endpoint>,
    /// Whether the broker forwards the operator's requests to its schema registry.
    pub serves_schemas: bool,
}

impl Process {
    /// Returns the address for the operator's requests. Brokers that run Milena's first release receive them
    /// on the client port.
    pub fn address(&self) -> Option<SocketAddr> {
        let port = self.internal.map_or(names::KAFKA_PORT, |endpoint| endpoint.port);
        Some(SocketAddr::new(self.pod_ip.as_deref()?.parse().ok()?, port))
    }
}

/// A broker that is considered dead but whose Lease does not have the `believed-dead` annotation yet.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct UnmarkedDeadBroker {
    /// Broker id.
    pub broker: i32,
    /// Broker epoch.
    pub epoch: i64,
    /// The resourceVersion of the Lease from which the broker was judged dead.
    pub version: String,
}

/// A broker that is not registered in the membership object, or whose Lease has a different key than its
/// registration.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct UnverifiedBroker {
    /// Broker id.
    pub broker: i32,
    /// The broker epoch in its Lease.
    pub epoch: i32,
    /// The IP address of the broker's pod.
    pub address: IpAddr,
    /// The port for broker and operator traffic, according to the broker's Lease. None if the Lease says that
    /// the broker runs Milena's first release, which has no such port.
    pub port: Option<u16>,
}

/// Pending changes to the membership object, which lists the public keys and addresses of a cluster's
/// members.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct MembershipChanges {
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
pub struct MissingOperatorKey {
    /// Broker id.
    pub broker: i32,
    /// Broker epoch.
    pub epoch: i32,
}

/// A broker whose Lease has a different zone than its node.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ZoneUpdate {
    /// Broker id.
    pub broker: i32,
    /// The zone of the broker's node.
    pub zone: String,
}

/// A terminating pod that still has the `reachable` label, or a running pod that lacks it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct MislabeledPod {
    /// Name of the pod.
    pub name: String,
    /// UID of the pod.
    pub uid: String,
    /// Whether the pod is not terminating.
    pub is_running: bool,
}

impl MislabeledPod {
    /// Describes the pod if its `reachable` label is wrong, and returns None otherwise.
    pub fn of(pod: &Pod) -> Option<Self> {
        let is_running = pod.metadata.deletion_timestamp.is_none();
        let is_right = is_running == pod.labels().contains_key(names::REACHABLE);
        (!is_right).then(|| Self { name: pod.name_any(), uid: pod.uid().unwrap_or_default(), is_running })
    }
}

/// The brokers to which the operator has an open, authenticated connection. Such a broker is known to be
/// running even if its Lease was released or deleted. Clones share the same state.
#[derive(Clone, Debug, Default)]
pub struct ConnectedBrokers(Arc<Mutex<BTreeMap<i32, u32>>>);

impl ConnectedBrokers {
    /// Returns whether the broker is connected.
    pub fn has(&self, broker: i32) -> bool {
        self.counts().contains_key(&broker)
    }

    /// Counts the broker as connected until the returned guard is dropped.
    pub fn hold(&self, broker: i32) -> ConnectionGuard {
        let mut counts = self.counts();
        let count = counts.entry(broker).or_default();
        *count = count.saturating_add(1);
        ConnectionGuard(self.clone(), broker)
    }

    fn counts(&self) -> MutexGuard<'_, BTreeMap<i32, u32>> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

/// Guard for one authenticated connection to a broker.
pub struct ConnectionGuard(ConnectedBrokers, i32);

impl Drop for ConnectionGuard {
    fn drop(&mut self) {
        let mut counts = self.0.counts();
        // Remove the broker only when its last connection closes. If it has restarted, a connection to the
        // new process may already be open.
        if let Some(count) = counts.get_mut(&self.1) {
            *count = count.saturating_sub(1);
        }
        counts.retain(|_, count| *count > 0);
    }
}

impl Brokers {
    /// Stores a broker's Lease. `live` is true if it comes from a watch event, and false if from a list.
    /// Returns whether the broker's liveness or published state changed.
    pub fn apply_lease(&mut self, cluster: &str, lease: &Lease, live: bool, now: Instant) -> bool {
        let Some((id, parsed)) = read(cluster, lease) else { return false };
        let before = self.liveness(id, now);
        let PublishedState { epoch, is_held, .. } = parsed.published;
        let sight = LeaseSnapshot {
            epoch,
            stamp: &parsed.renew_time,
            duration: parsed.duration.max(MIN_LEASE_DURATION),
        };
        self.leases.observe(id, &sight, live, now);
        let record = self.records.entry(id).or_default();
        if is_held && record.parsed.as_ref().is_none_or(|before| before.renew_time != parsed.renew_time) {
            record.renewed = Some((now, parsed.published.broker.clone()));
        }
        let was_current = record.is_lease_current;
        record.is_lease_current = record
            .parsed
            .as_ref()
            .is_some_and(|before| was_current || before.renew_time != parsed.renew_time);
        if !is_held {
            // A broker clears its Lease's holder at the end of a clean shutdown, so this process has exited.
            self.leases.gone(id, epoch);
        }
        let published = parsed.published.clone();
        let known = self.records.entry(id).or_default().parsed.replace(parsed);
        known.is_none_or(|known| known.published != published) || before != self.liveness(id, now)
    }

    /// Stores the Lease that the API server returned for a request, unless the watch has since shown a deletion
    /// or a newer version. Returns whether the broker's liveness or published state changed.
    pub fn apply_lease_response(&mut self, cluster: &str, lease: &Lease, now: Instant) -> bool {
        let id = names::broker_of_lease(cluster, &lease.name_any());
        let known = id.and_then(|id| self.records.get(&id)?.parsed.as_ref());
        known.is_some_and(|known| known.version.parse().ok() <= version_of(lease))
            && self.apply_lease(cluster, lease, false, now)
    }

    /// Handles a deleted or missing Lease. Returns whether the Lease was cached.
    pub fn remove_lease(&mut self, cluster: &str, name: &str) -> bool {
        let Some(id) = names::broker_of_lease(cluster, name) else { return false };
        self.leases.removed(id);
        self.records.get_mut(&id).and_then(|record| record.parsed.take()).is_some()
    }

    /// Applies a new or changed pod. A terminated broker container means that the process has exited. Returns
    /// whether anything relevant changed.
    pub fn apply_pod(&mut self, cluster: &str, pod: &Pod, now: Instant) -> bool {
        let Some(id) = names::broker_of_pod(cluster, &pod.name_any()) else { return false };
        let record = self.records.entry(id).or_default();
        let node = pod.spec.as_ref().and_then(|spec| spec.node_name.clone());
        let has_moved = node.is_some() && record.node != node;
        if has_moved {
            record.node = node;
        }
        record.mislabeled = MislabeledPod::of(pod);
        let address = trusted_pod_address(cluster, pod);
        let has_address = address.is_some() && record.address != address;
        record.address = address;
        let was_unready = std::mem::replace(&mut record.is_unready, readiness::runs_unready(pod));
        let is_changed =
            record.mislabeled.is_some() || has_moved || has_address || was_unready != record.is_unready;
        let Some(published) = record.parsed.as_ref().map(|parsed| &parsed.published) else {
            return is_changed;
        };
        let (epoch, acquired) = (published.epoch, published.acquired);
        has_exited_since(pod, acquired) && self.apply_exit(id, epoch, now) || is_changed
    }

    /// Records that a broker's pod was deleted, and that the broker process in its Lease has exited. That
    /// process cannot belong to the replacement pod, which starts only after the deletion. Returns whether
    /// the broker's liveness changed.
    pub fn remove_pod(&mut self, cluster: &str, name: &str, now: Instant) -> bool {
        let Some(id) = names::broker_of_pod(cluster, name) else { return false };
        let Some(record) = self.records.get_mut(&id) else { return false };
        (record.node, record.mislabeled, record.address) = (None, None, None);
        record.is_unready = false;
        let Some(epoch) = record.parsed.as_ref().map(|parsed| parsed.published.epoch) else { return false };
        self.apply_exit(id, epoch, now)
    }

    /// Records that the process with this epoch has definitely exited. Returns whether its liveness changed.
    pub fn apply_exit(&mut self, broker: i32, epoch: i64, now: Instant) -> bool {
        let before = self.liveness(broker, now);
        if let Some(record) = self.records.get_mut(&broker) {
            record.renewed = None;
        }
        self.leases.gone(broker, epoch);
        before != self.liveness(broker, now)
    }

    /// Records that the broker responded to a probe.
    pub fn apply_probe_response(&mut self, broker: i32, now: Instant) {
        self.leases.answered(broker, now);
    }

    /// Returns the processes whose Lease renewal is overdue, and marks them as being probed.
    pub fn begin_asking(&mut self, now: Instant) -> BTreeMap<i32, Process> {
        let overdue = self.leases.begin_asking(now);
        if overdue.is_empty() {
            return BTreeMap::new();
        }
        self.processes().into_iter().filter(|(id, _)| overdue.contains(id)).collect()
    }

    /// Returns the earliest time at which a broker will be late in renewing its Lease and must be probed.
    pub fn next_overdue(&self, now: Instant) -> Option<Instant> {
        self.leases.next_overdue(now)
    }

    /// Returns whether the broker's Lease has expired without the broker having had a full probe timeout to
    /// respond. It should then be probed before it is declared dead.
    pub fn has_expired_unasked(&self, broker: i32, now: Instant) -> bool {
        self.leases.has_expired_unasked(broker, now)
    }

    /// Records that the process with this epoch confirmed that it is running. Returns whether its liveness
    /// changed.
    pub fn apply_running(&mut self, broker: i32, epoch: i64, now: Instant) -> bool {
        let before = self.liveness(broker, now);
        self.leases.runs(broker, epoch, now);
        before != self.liveness(broker, now)
    }

    /// Records that the watch failed, so the cached Leases may be stale.
    pub fn watch_broken(&mut self, now: Instant) {
        self.leases.watch_broken(now);
    }

    /// Returns all brokers with their liveness, as input for leader elections. If many Leases have expired at
    /// the same time, the likely cause is an API server problem and not dead brokers, so liveness is reported
    /// as unknown.
    pub fn evaluate(&self, now: Instant) -> broker::Brokers {
        let verdict = self.leases.judge(now);
        let liveness = |id: &i32| match &verdict {
            Verdict::Brokers(all) => all.get(id).copied().unwrap_or(Liveness::Dead),
            Verdict::Suspicious(_) => Liveness::Unknown,
        };
        let rack = |id: &i32, published: &PublishedState| {
            let known = [published.broker.rack.as_ref(), self.zone_of(*id), published.zone.as_ref()];
            known.into_iter().flatten().next().cloned()
        };
        let broker = |(id, parsed): (i32, &ParsedLease)| {
            let (rack, node) =
                (rack(&id, &parsed.published), self.records.get(&id).and_then(|record| record.node.clone()));
            (id, Broker { liveness: liveness(&id), rack, node, ..parsed.published.broker.clone() })
        };
        let mut all: broker::Brokers = self.parsed_leases().map(broker).collect();
        for (id, _, broker) in self.evidently_running(now) {
            if all.get(&id).is_none_or(|judged| judged.liveness == Liveness::Dead) {
                all.insert(id, Broker { liveness: Liveness::Unknown, ..broker.clone() });
            }
        }
        for id in self.blocked_at_startup() {
            if let Some(broker) = all.get_mut(&id).filter(|broker| broker.liveness == Liveness::Alive) {
                broker.liveness = Liveness::Unknown;
            }
        }
        all
    }

    /// Returns the brokers that wait for a decision about their bucket. They hold their Leases but have not
    /// opened their logs, so they must get no partitions, and restarting them costs no availability.
    pub fn blocked_at_startup(&self) -> Vec<i32> {
        let is_blocked = |parsed: &ParsedLease| {
            let status = parsed.published.object_storage.as_deref().unwrap_or_default();
            status.split_once(": ").is_some_and(|(reason, message)| {
                matches!(reason, "BackupsFound" | "CannotBegin") || message.starts_with(BACKUPS_UNKNOWN)
            })
        };
        self.parsed_leases().filter(|(_, parsed)| is_blocked(parsed)).map(|(id, _)| id).collect()
    }

    /// Returns the brokers that are connected to the operator and renewed their Leases recently. They count
    /// as running even if their Leases have since been released or deleted.
    ///
    /// That is safe because a broker that shuts down disconnects before it releases its Lease. If a broker is
    /// still connected, someone else must have released or deleted the Lease, and the broker restores it
    /// within a second.
    fn evidently_running(&self, now: Instant) -> impl Iterator<Item = (i32, Instant, &Broker)> {
        self.records.iter().filter_map(move |(id, record)| {
            let (renewed, broker) = record.renewed.as_ref()?;
            let until = renewed.saturating_add(MIN_LEASE_DURATION);
            (now < until && self.connected.has(*id)).then_some((*id, until, broker))
        })
    }

    /// Returns the shared set of connected brokers.
    pub fn connected(&self) -> ConnectedBrokers {
        self.connected.clone()
    }

    fn liveness(&self, broker: i32, now: Instant) -> Option<Liveness> {
        match self.leases.judge(now) {
            Verdict::Brokers(all) => all.get(&broker).copied(),
            Verdict::Suspicious(_) => None,
        }
    }

    /// Returns when liveness must be evaluated again if no event arrives.
    pub fn next_expiry(&self, now: Instant) -> Option<Instant> {
        let contradicted = self.evidently_running(now).map(|(_, until, _)| until);
        self.leases.next_expiry(now).into_iter().chain(contradicted).min()
    }

    /// Returns the brokers that seem dead, because their Leases have expired or their processes have exited.
    /// The caller must confirm that they are dead before it elects other leaders.
    pub fn expired(&self, now: Instant) -> BTreeMap<i32, Process> {
        let expired: Vec<i32> = match self.leases.judge(now) {
            Verdict::Suspicious(brokers) => brokers,
            Verdict::Brokers(all) => {
                let dead = all.into_iter().filter(|(_, liveness)| *liveness == Liveness::Dead);
                dead.map(|(id, _)| id).collect()
            }
        };
        self.processes().into_iter().filter(|(id, _)| expired.contains(id)).collect()
    }

    /// Returns whether so many Leases expired together that an API server problem is the more likely cause.
    pub fn is_suspicious(&self, now: Instant) -> bool {
        matches!(self.leases.judge(now), Verdict::Suspicious(_))
    }

    /// Returns the dead brokers whose Leases still need the `believed-dead` annotation, which tells partition
    /// leaders to remove a broker from their ISRs.
    pub fn unmarked(&self, now: Instant) -> Vec<UnmarkedDeadBroker> {
        let Verdict::Brokers(verdicts) = self.leases.judge(now) else { return Vec::new() };
        let unmarked = |(id, parsed): (i32, &ParsedLease)| {
            let PublishedState { epoch, is_held, is_marked, .. } = parsed.published;
            let is_dead = verdicts.get(&id) == Some(&Liveness::Dead);
            (is_dead && is_held && !is_marked).then(|| UnmarkedDeadBroker {
                broker: id,
                epoch,
                version: parsed.version.clone(),
            })
        };
        self.parsed_leases().filter_map(unmarked).collect()
    }

    /// Returns brokers whose Leases do not have `key` as the operator's key.
    pub fn lacking_operator_key(&self, key: PublicKey) -> Vec<MissingOperatorKey> {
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
    pub fn processes(&self) -> BTreeMap<i32, Process> {
        let process =
            |id: i32, PublishedState { epoch, pod_ip, internal, serves_schemas, .. }: &PublishedState| {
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
                Process { epoch: *epoch, pod_ip, internal, serves_schemas: *serves_schemas }
            };
        self.parsed_leases().map(|(id, parsed)| (id, process(id, &parsed.published))).collect()
    }

    /// Returns the node and IP address of each broker's pod.
    pub fn pod_addresses(&self) -> Vec<(String, IpAddr)> {
        self.records.values().filter_map(|record| record.node.clone().zip(record.address)).collect()
    }

    /// Stores the membership object, which lists the public keys and addresses of the brokers and the
    /// operator. None means that it was deleted.
    pub fn apply_members(&mut self, object: Option<&KafkaPartitions>) {
        self.members = object.map(|object| Members::read(object.annotations())).unwrap_or_default();
    }

    /// Sets whether the operator and all brokers have registered their public keys in the membership object
    /// (`<cluster>-members`), according to the KafkaCluster's status. Once they have, the operator trusts
    /// only those keys and ignores the keys in Leases.
    pub fn set_members_known(&mut self, are_known: bool) {
        let were_known = std::mem::replace(&mut self.are_members_known, are_known);
        self.members_condition_removals =
            self.members_condition_removals.saturating_add(u32::from(were_known && !are_known));
    }

    /// Returns whether the membership object (`<cluster>-members`) already lists the broker with the address,
    /// port and public key in `at`.
    pub fn is_known(&self, broker: i32, at: &Registration) -> bool {
        let known = self.members.brokers.get(&broker);
        known.is_some_and(|known| (known.address, known.endpoint) == (at.address, at.endpoint))
    }

    /// Returns whether the membership object (`<cluster>-members`) has the public keys of an operator and of
    /// all running brokers.
    pub fn has_all_members(&self) -> bool {
        self.members.operator.is_some() && self.unverified().next().is_none()
    }

    /// Returns how the membership object (`<cluster>-members`) must change so that it lists the public key
    /// `operator` and the running brokers, and drops brokers that are gone and not in `brokers`.
    pub fn membership_changes(&self, operator: PublicKey, brokers: &BTreeSet<i32>) -> MembershipChanges {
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
            let key = |endpoint: Option<Endpoint>| endpoint.map(|endpoint| endpoint.key);
            let is_known = known.is_some_and(|known| {
                known.address == Some(address) && key(known.endpoint) == key(published.internal)
            });
            let epoch = i32::try_from(published.epoch).ok()?;
            let port = published.internal.map(|endpoint| endpoint.port);
            (!is_known).then_some(UnverifiedBroker { broker: *id, epoch, address, port })
        })
    }

    /// Returns the Milena version if all of these brokers run the same version.
    pub fn version(&self, brokers: &BTreeSet<i32>) -> Option<String> {
        let version = |id: i32| self.records.get(&id)?.parsed.as_ref()?.published.version.as_deref();
        let mut versions = brokers.iter().copied().map(version);
        let first = versions.next()??;
        versions.all(|version| version == Some(first)).then(|| first.to_owned())
    }

    /// Returns the total number of bytes that new replicas still have to copy.
    pub fn bytes_to_send(&self) -> i64 {
        self.parsed_leases().fold(0, |sum, (_, parsed)| sum.saturating_add(parsed.bytes_to_send))
    }

    /// Returns a broker's report about restored resources.
    pub fn rollback_report(&self, broker: i32) -> Option<&RollbackReport> {
        self.records.get(&broker)?.parsed.as_ref()?.published.rollback.as_ref()
    }

    /// Returns whether a broker has renewed its Lease, which it does only after comparing the resources with
    /// its own state.
    pub fn has_renewed(&self, broker: i32) -> bool {
        self.records.get(&broker).is_some_and(|record| record.is_lease_current && record.parsed.is_some())
    }

    /// Returns the damaged records that each broker reports.
    pub fn damage(&self) -> BTreeMap<i32, String> {
        self.parsed_leases().filter_map(|(id, parsed)| Some((id, parsed.published.damage.clone()?))).collect()
    }

    /// Returns the object storage status that each broker reports.
    pub fn object_storage(&self) -> BTreeMap<i32, String> {
        self.parsed_leases()
            .filter_map(|(id, parsed)| Some((id, parsed.published.object_storage.clone()?)))
            .collect()
    }

    /// Returns the brokers that cannot serve some of their partitions.
    pub fn with_offline_partitions(&self) -> BTreeMap<i32, Offline> {
        let offline = self.parsed_leases().map(|(id, parsed)| (id, parsed.published.broker.offline.clone()));
        offline.filter(|(_, offline)| !offline.is_empty()).collect()
    }

    fn parsed_leases(&self) -> impl Iterator<Item = (i32, &ParsedLease)> {
        self.records.iter().filter_map(|(id, record)| Some((*id, record.parsed.as_ref()?)))
    }

    /// Returns the zone of the broker's node, if known.
    fn zone_of(&self, broker: i32) -> Option<&String> {
        self.zones.get(self.records.get(&broker)?.node.as_ref()?)?.as_ref()
    }

    /// Returns the brokers' nodes whose zones have not been read yet.
    pub fn unread_nodes(&self) -> Vec<String> {
        let nodes = self.records.values().filter_map(|record| record.node.as_ref());
        nodes.filter(|node| !self.zones.contains_key(*node)).cloned().collect()
    }

    /// Records the zone of a node, or None if it has no known zone.
    pub fn apply_zone(&mut self, node: String, zone: Option<String>) {
        self.zones.insert(node, zone);
    }

    /// Returns the brokers whose Leases do not show the zone of their node yet. Skips brokers that already
    /// report a rack.
    pub fn zone_updates(&self) -> Vec<ZoneUpdate> {
        let zone_updates = |(id, parsed): (i32, &ParsedLease)| {
            let zone = self.zone_of(id).filter(|zone| parsed.published.zone.as_ref() != Some(*zone))?;
            parsed.published.broker.rack.is_none().then(|| ZoneUpdate { broker: id, zone: zone.clone() })
        };
        self.parsed_leases().filter_map(zone_updates).collect()
    }

    /// Returns the pods whose `reachable` label, which makes Services route to a pod, must be added or
    /// removed.
    pub fn mislabeled_pods(&self) -> Vec<(i32, MislabeledPod)> {
        let all = self.records.iter();
        all.filter_map(|(id, record)| Some((*id, record.mislabeled.clone()?))).collect()
    }

    /// Records that a pod's label was corrected, unless the pod has been replaced since.
    pub fn apply_label(&mut self, broker: i32, pod: &MislabeledPod) {
        if let Some(record) = self.records.get_mut(&broker)
            && record.mislabeled.as_ref() == Some(pod)
        {
            record.mislabeled = None;
        }
    }
}

/// Returns a pod's IP address if the pod runs as the brokers' ServiceAccount, and None otherwise. A pod with
/// that ServiceAccount can be trusted to be a broker, because anyone who can create it already has all of the
/// brokers' permissions.
fn trusted_pod_address(cluster: &str, pod: &Pod) -> Option<IpAddr> {
    let account = pod.spec.as_ref()?.service_account_name.as_ref()?;
    (*account == account_name(cluster)).then(|| pod.status.as_ref()?.pod_ip.as_ref()?.parse().ok())?
}

/// Returns whether the pod's broker container terminated after the broker acquired its Lease, at the time
/// `acquired`. The two times are comparable, because both come from the same node's clock. The kubelet
/// records only whole seconds, so an exit within the second of `acquired` is missed here, and is detected
/// when the Lease expires.
fn has_exited_since(pod: &Pod, acquired: Option<Timestamp>) -> bool {
    let statuses = pod.status.iter().flat_map(|status| status.container_statuses.iter().flatten());
    // A sidecar can terminate while the broker keeps running.
    let mut ended = statuses.filter(|status| status.name == CONTAINER).filter_map(|status| {
        let (now, last) = (status.state.as_ref(), status.last_state.as_ref());
        now.and_then(|state| state.terminated.as_ref()).or_else(|| last?.terminated.as_ref())
    });
    let is_after = |end: &ContainerStateTerminated| match (end.finished_at.as_ref(), acquired) {
        (Some(end), Some(began)) => end.0 >= began,
        _ => false,
    };
    ended.any(is_after)
}
