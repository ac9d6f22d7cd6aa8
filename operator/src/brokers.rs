//! One record of each broker, from its Lease and its pod as the watches bring them. Pure; time comes in.

mod lease;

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
use milena_crds::{KafkaPartitions, names, partition::Offline};
use milena_internal::introduction::members::{Members, Registration};
use milena_internal::{Endpoint, PublicKey};

use crate::api::account_name;
use crate::watch::version_of;
use lease::{Facts, Said, read};

/// Name of the broker container in its pod.
pub const CONTAINER: &str = "broker";
/// A Lease lasts for so long at least, whatever it says: another hand may have written that.
const SHORTEST: Duration = Duration::from_secs(3);

/// The brokers of one cluster.
#[derive(Debug, Default)]
pub struct Brokers {
    /// By their Leases, and by what is known for certain of their processes: which of them live.
    leases: Leases,
    records: BTreeMap<i32, Record>,
    /// The zones of nodes. None: a node without a zone, or that the operator may not read.
    zones: BTreeMap<String, Option<String>>,
    /// By what brokers and the operator are known.
    members: Members,
    /// Leases are not asked for that any more.
    are_members_known: bool,
    /// How often the KafkaCluster has ceased to say so: an operator of version 0.1.0 drops that with each status.
    pub members_unsaid: u32,
    /// Those that are connected.
    connected: Connected,
}

/// What is known of one broker.
#[derive(Debug, Default)]
struct Record {
    /// What it says in its Lease.
    said: Option<Said>,
    /// When it last renewed its Lease, and what it said there.
    renewed: Option<(Instant, Broker)>,
    /// The node that its pod is on.
    node: Option<String>,
    /// The address of its pod.
    address: Option<IpAddr>,
    /// Its pod, where Services lead there and should not, or the other way round.
    mislabelled: Option<Mislabelled>,
}

/// A broker process to hold a connection to.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Process {
    /// Its broker epoch.
    pub epoch: i64,
    /// Where it listens, without the port.
    pub pod_ip: Option<String>,
    /// At which port, and by which key it is known; none: it runs the first release.
    pub internal: Option<Endpoint>,
    /// It passes the operator's requests to its schema registry.
    pub answers_schemas: bool,
}

impl Process {
    /// Where the operator reaches it: a broker of the first release at the port of clients.
    pub fn address(&self) -> Option<SocketAddr> {
        let port = self.internal.map_or(names::KAFKA_PORT, |endpoint| endpoint.port);
        Some(SocketAddr::new(self.pod_ip.as_deref()?.parse().ok()?, port))
    }
}

/// A broker that is believed dead and whose Lease does not say so yet.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Unmarked {
    /// Broker id.
    pub broker: i32,
    /// Its broker epoch.
    pub epoch: i64,
    /// The resourceVersion of the Lease by which it was judged.
    pub version: String,
}

/// A broker whose Lease names another key than the one by which it is known, or that is not known at all.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Unproven {
    /// Broker id.
    pub broker: i32,
    /// The broker epoch in its Lease.
    pub epoch: i32,
    /// The address of its pod.
    pub address: IpAddr,
    /// The port that its Lease names; none: it says that it runs the first release.
    pub port: Option<u16>,
}

/// What is to be written.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Missing {
    /// This operator's key.
    pub operator: bool,
    /// Brokers that have to prove who they are.
    pub unproven: Vec<Unproven>,
    /// Brokers that are known and are no more.
    pub departed: Vec<i32>,
}

/// A broker whose Lease does not name this operator's key.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Untold {
    /// Broker id.
    pub broker: i32,
    /// Its broker epoch.
    pub epoch: i32,
}

/// A broker whose Lease has another zone than its node.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Unzoned {
    /// Broker id.
    pub broker: i32,
    /// The zone of its node.
    pub zone: String,
}

/// A pod with the label that is to go, or one without it that stays.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Mislabelled {
    /// Name of the pod.
    pub name: String,
    /// Its uid.
    pub uid: String,
    /// Whether the pod is not terminating.
    pub stays: bool,
}

impl Mislabelled {
    /// The pod, if its label is to be changed.
    pub fn of(pod: &Pod) -> Option<Self> {
        let stays = pod.metadata.deletion_timestamp.is_none();
        let is_right = stays == pod.labels().contains_key(names::REACHABLE);
        (!is_right).then(|| Self { name: pod.name_any(), uid: pod.uid().unwrap_or_default(), stays })
    }
}

/// Brokers that have proven who they are over a connection that is still held: whatever their Leases say, they run. A clone is the
/// same thing.
#[derive(Clone, Debug, Default)]
pub struct Connected(Arc<Mutex<BTreeMap<i32, u32>>>);

impl Connected {
    /// Whether that broker is among them.
    pub fn has(&self, broker: i32) -> bool {
        self.counts().contains_key(&broker)
    }

    /// It is, until the answer is dropped.
    pub fn hold(&self, broker: i32) -> Held {
        let mut counts = self.counts();
        let count = counts.entry(broker).or_default();
        *count = count.saturating_add(1);
        Held(self.clone(), broker)
    }

    fn counts(&self) -> MutexGuard<'_, BTreeMap<i32, u32>> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

/// A connection to a broker that has proven who it is.
pub struct Held(Connected, i32);

impl Drop for Held {
    fn drop(&mut self) {
        let mut counts = self.0.counts();
        // The connection to its successor may have begun already.
        if let Some(count) = counts.get_mut(&self.1) {
            *count = count.saturating_sub(1);
        }
        counts.retain(|_, count| *count > 0);
    }
}

impl Brokers {
    /// A Lease as a watch (`live`) or a list shows it. The answer: whether there is anything in it but a renewal.
    pub fn apply_lease(&mut self, cluster: &str, lease: &Lease, live: bool, now: Instant) -> bool {
        let Some((id, said)) = read(cluster, lease) else { return false };
        let before = self.liveness(id, now);
        let Facts { epoch, is_held, .. } = said.facts;
        let sight = LeaseSnapshot { epoch, stamp: &said.stamp, duration: said.duration.max(SHORTEST) };
        self.leases.observe(id, &sight, live, now);
        let record = self.records.entry(id).or_default();
        if is_held && record.said.as_ref().is_none_or(|before| before.stamp != said.stamp) {
            record.renewed = Some((now, said.facts.broker.clone()));
        }
        if !is_held {
            // Given back at a clean stop.
            self.leases.gone(id, epoch);
        }
        let facts = said.facts.clone();
        let known = self.records.entry(id).or_default().said.replace(said);
        known.is_none_or(|known| known.facts != facts) || before != self.liveness(id, now)
    }

    /// A Lease as a write has left it. What the watch has shown since stays: a deletion, or the broker's next life.
    pub fn take_lease_answer(&mut self, cluster: &str, lease: &Lease, now: Instant) {
        let id = names::broker_of_lease(cluster, &lease.name_any());
        let known = id.and_then(|id| self.records.get(&id)?.said.as_ref());
        if known.is_some_and(|known| known.version.parse().ok() <= version_of(lease)) {
            self.apply_lease(cluster, lease, false, now);
        }
    }

    /// A Lease was deleted, or is missing.
    pub fn remove_lease(&mut self, cluster: &str, name: &str) -> bool {
        let Some(id) = names::broker_of_lease(cluster, name) else { return false };
        self.leases.removed(id);
        self.records.get_mut(&id).and_then(|record| record.said.take()).is_some()
    }

    /// A pod is new or has changed; if its container has terminated, so has the process that it ran. The answer:
    /// whether that is news.
    pub fn apply_pod(&mut self, cluster: &str, pod: &Pod, now: Instant) -> bool {
        let Some(id) = names::broker_of_pod(cluster, &pod.name_any()) else { return false };
        let record = self.records.entry(id).or_default();
        let node = pod.spec.as_ref().and_then(|spec| spec.node_name.clone());
        let has_moved = node.is_some() && record.node != node;
        if has_moved {
            record.node = node;
        }
        record.mislabelled = Mislabelled::of(pod);
        let address = address_of(cluster, pod);
        let has_address = address.is_some() && record.address != address;
        record.address = address;
        let is_news = record.mislabelled.is_some() || has_moved || has_address;
        let Some(facts) = record.said.as_ref().map(|said| &said.facts) else { return is_news };
        let (epoch, acquired) = (facts.epoch, facts.acquired);
        has_ended_since(pod, acquired) && self.apply_end(id, epoch, now) || is_news
    }

    /// A pod was seen to go. Its successor cannot have begun before that.
    pub fn remove_pod(&mut self, cluster: &str, name: &str, now: Instant) -> bool {
        let Some(id) = names::broker_of_pod(cluster, name) else { return false };
        let Some(record) = self.records.get_mut(&id) else { return false };
        (record.node, record.mislabelled, record.address) = (None, None, None);
        let Some(epoch) = record.said.as_ref().map(|said| said.facts.epoch) else { return false };
        self.apply_end(id, epoch, now)
    }

    /// The process of that epoch is gone for certain. The answer: whether that is news.
    pub fn apply_end(&mut self, broker: i32, epoch: i64, now: Instant) -> bool {
        let before = self.liveness(broker, now);
        if let Some(record) = self.records.get_mut(&broker) {
            record.renewed = None;
        }
        self.leases.gone(broker, epoch);
        before != self.liveness(broker, now)
    }

    /// The broker answered a probe.
    pub fn apply_answer(&mut self, broker: i32, now: Instant) {
        self.leases.answered(broker, now);
    }

    /// The processes whose renewals are overdue; they count as asked from now on whether they run.
    pub fn begin_asking(&mut self, now: Instant) -> BTreeMap<i32, Process> {
        let overdue = self.leases.begin_asking(now);
        if overdue.is_empty() {
            return BTreeMap::new();
        }
        self.processes().into_iter().filter(|(id, _)| overdue.contains(id)).collect()
    }

    /// When the next renewal is overdue.
    pub fn next_overdue(&self, now: Instant) -> Option<Instant> {
        self.leases.next_overdue(now)
    }

    /// Whether a Lease has expired before its broker had the time to say that it runs.
    pub fn has_expired_unasked(&self, broker: i32, now: Instant) -> bool {
        self.leases.has_expired_unasked(broker, now)
    }

    /// The process of that epoch has said that it runs. The answer: whether that is news.
    pub fn apply_running(&mut self, broker: i32, epoch: i64, now: Instant) -> bool {
        let before = self.liveness(broker, now);
        self.leases.runs(broker, epoch, now);
        before != self.liveness(broker, now)
    }

    /// What is known of Leases is old.
    pub fn watch_broken(&mut self, now: Instant) {
        self.leases.watch_broken(now);
    }

    /// Every broker with the verdict on it, as elections take it. There is none yet on one whose expiry is suspicious.
    pub fn judge(&self, now: Instant) -> broker::Brokers {
        let verdict = self.leases.judge(now);
        let liveness = |id: &i32| match &verdict {
            Verdict::Brokers(all) => all.get(id).copied().unwrap_or(Liveness::Dead),
            Verdict::Suspicious(_) => Liveness::Unknown,
        };
        let rack = |id: &i32, facts: &Facts| {
            let known = [facts.broker.rack.as_ref(), self.zone_of(*id), facts.zone.as_ref()];
            known.into_iter().flatten().next().cloned()
        };
        let broker = |(id, said): (i32, &Said)| {
            let (rack, node) =
                (rack(&id, &said.facts), self.records.get(&id).and_then(|record| record.node.clone()));
            (id, Broker { liveness: liveness(&id), rack, node, ..said.facts.broker.clone() })
        };
        let mut all: broker::Brokers = self.said().map(broker).collect();
        for (id, _, broker) in self.contradicted(now) {
            if all.get(&id).is_none_or(|judged| judged.liveness == Liveness::Dead) {
                all.insert(id, Broker { liveness: Liveness::Unknown, ..broker.clone() });
            }
        }
        all
    }

    /// Brokers that hold a connection and have just renewed their Leases. If those are given back now, or deleted, another hand did that:
    /// a broker that stops hangs up before. Such a Lease is put right within a second; until then nothing is decided on it.
    fn contradicted(&self, now: Instant) -> impl Iterator<Item = (i32, Instant, &Broker)> {
        self.records.iter().filter_map(move |(id, record)| {
            let (renewed, broker) = record.renewed.as_ref()?;
            let until = renewed.saturating_add(SHORTEST);
            (now < until && self.connected.has(*id)).then_some((*id, until, broker))
        })
    }

    /// Where connections to brokers are shown.
    pub fn connected(&self) -> Connected {
        self.connected.clone()
    }

    fn liveness(&self, broker: i32, now: Instant) -> Option<Liveness> {
        match self.leases.judge(now) {
            Verdict::Brokers(all) => all.get(&broker).copied(),
            Verdict::Suspicious(_) => None,
        }
    }

    /// When to judge again if nothing happens.
    pub fn next_expiry(&self, now: Instant) -> Option<Instant> {
        let contradicted = self.contradicted(now).map(|(_, until, _)| until);
        self.leases.next_expiry(now).into_iter().chain(contradicted).min()
    }

    /// Brokers whose Leases have expired, or that are gone: to be confirmed before an election rests on it.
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

    /// Whether so many expired together that the API server is the likelier culprit.
    pub fn is_suspicious(&self, now: Instant) -> bool {
        matches!(self.leases.judge(now), Verdict::Suspicious(_))
    }

    /// Brokers that are believed dead, and whose Leases do not tell the others.
    pub fn unmarked(&self, now: Instant) -> Vec<Unmarked> {
        let Verdict::Brokers(verdicts) = self.leases.judge(now) else { return Vec::new() };
        let unmarked = |(id, said): (i32, &Said)| {
            let Facts { epoch, is_held, is_marked, .. } = said.facts;
            let is_dead = verdicts.get(&id) == Some(&Liveness::Dead);
            (is_dead && is_held && !is_marked).then(|| Unmarked {
                broker: id,
                epoch,
                version: said.version.clone(),
            })
        };
        self.said().filter_map(unmarked).collect()
    }

    /// Brokers whose Leases do not name that key as the operator's.
    pub fn untold(&self, key: PublicKey) -> Vec<Untold> {
        let untold = |(broker, said): (i32, &Said)| {
            let is_untold = said.facts.is_held && said.facts.operator != Some(key);
            is_untold.then(|| Some(Untold { broker, epoch: i32::try_from(said.facts.epoch).ok()? })).flatten()
        };
        self.said().filter_map(untold).collect()
    }

    /// The process of each broker. One that is not known yet is nowhere: a Lease may name a stranger's address, and key.
    pub fn processes(&self) -> BTreeMap<i32, Process> {
        let process = |id: i32, Facts { epoch, pod_ip, internal, answers_schemas, .. }: &Facts| {
            // Members that were restored name the pods of the cluster that they were copied from.
            let address = self.records.get(&id).and_then(|record| record.address);
            let is_current =
                |known: &&Registration| i64::from(known.epoch) == *epoch || known.address == address;
            let (pod_ip, internal) = match self.members.brokers.get(&id).filter(is_current) {
                _ if !self.are_members_known => (pod_ip.clone(), *internal),
                Some(known) => (known.address.map(|address| address.to_string()), known.endpoint),
                None => (None, None),
            };
            Process { epoch: *epoch, pod_ip, internal, answers_schemas: *answers_schemas }
        };
        self.said().map(|(id, said)| (id, process(id, &said.facts))).collect()
    }

    /// The node and the address of each broker's pod.
    pub fn pod_addresses(&self) -> Vec<(String, IpAddr)> {
        self.records.values().filter_map(|record| record.node.clone().zip(record.address)).collect()
    }

    /// The object that names the members of the cluster; none: it is gone.
    pub fn apply_members(&mut self, object: Option<&KafkaPartitions>) {
        self.members = object.map(|object| Members::read(object.annotations())).unwrap_or_default();
    }

    /// Whether the KafkaCluster says that its members are known.
    pub fn set_members_known(&mut self, are_known: bool) {
        let were_known = std::mem::replace(&mut self.are_members_known, are_known);
        self.members_unsaid = self.members_unsaid.saturating_add(u32::from(were_known && !are_known));
    }

    /// Whether a broker is known to be there, by that key.
    pub fn is_known(&self, broker: i32, at: &Registration) -> bool {
        let known = self.members.brokers.get(&broker);
        known.is_some_and(|known| (known.address, known.endpoint) == (at.address, at.endpoint))
    }

    /// Whether an operator and every broker that runs are known.
    pub fn has_all_members(&self) -> bool {
        self.members.operator.is_some() && self.unproven().next().is_none()
    }

    /// What is missing among the members, with an operator of that key and these brokers.
    pub fn missing(&self, operator: PublicKey, brokers: &BTreeSet<i32>) -> Missing {
        let is_gone = |id: &i32| {
            let record = self.records.get(id);
            let said = record.and_then(|record| record.said.as_ref());
            !brokers.contains(id)
                && record.is_none_or(|record| record.address.is_none())
                && said.is_none_or(|said| !said.facts.is_held)
        };
        Missing {
            operator: self.members.operator != Some(operator),
            unproven: self.unproven().collect(),
            departed: self.members.brokers.keys().copied().filter(is_gone).collect(),
        }
    }

    /// Brokers that run in pods, and whose Leases name other keys than those by which they are known.
    fn unproven(&self) -> impl Iterator<Item = Unproven> {
        self.records.iter().filter_map(|(id, record)| {
            let facts = &record.said.as_ref().filter(|said| said.facts.is_held)?.facts;
            let (known, address) = (self.members.brokers.get(id), record.address?);
            let key = |endpoint: Option<Endpoint>| endpoint.map(|endpoint| endpoint.key);
            let is_known = known.is_some_and(|known| {
                known.address == Some(address) && key(known.endpoint) == key(facts.internal)
            });
            let epoch = i32::try_from(facts.epoch).ok()?;
            let port = facts.internal.map(|endpoint| endpoint.port);
            (!is_known).then_some(Unproven { broker: *id, epoch, address, port })
        })
    }

    /// The version of Milena that all of these brokers run, if it is one.
    pub fn version(&self, brokers: &BTreeSet<i32>) -> Option<String> {
        let version = |id: i32| self.records.get(&id)?.said.as_ref()?.facts.version.as_deref();
        let mut versions = brokers.iter().copied().map(version);
        let first = versions.next()??;
        versions.all(|version| version == Some(first)).then(|| first.to_owned())
    }

    /// How many bytes replicas that are being added lack in all.
    pub fn bytes_to_send(&self) -> i64 {
        self.said().fold(0, |sum, (_, said)| sum.saturating_add(said.to_send))
    }

    /// What brokers say of their bucket.
    pub fn object_storage(&self) -> BTreeMap<i32, String> {
        self.said().filter_map(|(id, said)| Some((id, said.facts.object_storage.clone()?))).collect()
    }

    /// Brokers that cannot serve some of their partitions.
    pub fn troubled(&self) -> BTreeMap<i32, Offline> {
        let offline = self.said().map(|(id, said)| (id, said.facts.broker.offline.clone()));
        offline.filter(|(_, offline)| !offline.is_empty()).collect()
    }

    fn said(&self) -> impl Iterator<Item = (i32, &Said)> {
        self.records.iter().filter_map(|(id, record)| Some((*id, record.said.as_ref()?)))
    }

    /// The zone that the broker runs in, where that is known.
    fn zone_of(&self, broker: i32) -> Option<&String> {
        self.zones.get(self.records.get(&broker)?.node.as_ref()?)?.as_ref()
    }

    /// Nodes of brokers whose zones are not known yet.
    pub fn unread_nodes(&self) -> Vec<String> {
        let nodes = self.records.values().filter_map(|record| record.node.as_ref());
        nodes.filter(|node| !self.zones.contains_key(*node)).cloned().collect()
    }

    /// The node is in that zone, or in none that is known.
    pub fn apply_zone(&mut self, node: String, zone: Option<String>) {
        self.zones.insert(node, zone);
    }

    /// Brokers that do not know their racks, and whose Leases have another zone than their nodes.
    pub fn unzoned(&self) -> Vec<Unzoned> {
        let unzoned = |(id, said): (i32, &Said)| {
            let zone = self.zone_of(id).filter(|zone| said.facts.zone.as_ref() != Some(*zone))?;
            said.facts.broker.rack.is_none().then(|| Unzoned { broker: id, zone: zone.clone() })
        };
        self.said().filter_map(unzoned).collect()
    }

    /// Pods to which Services lead and should not, or the other way round.
    pub fn mislabelled(&self) -> Vec<(i32, Mislabelled)> {
        let all = self.records.iter();
        all.filter_map(|(id, record)| Some((*id, record.mislabelled.clone()?))).collect()
    }

    /// That was put right, unless there is another pod by now.
    pub fn apply_label(&mut self, broker: i32, pod: &Mislabelled) {
        if let Some(record) = self.records.get_mut(&broker)
            && record.mislabelled.as_ref() == Some(pod)
        {
            record.mislabelled = None;
        }
    }
}

/// The address of a pod that runs as the cluster's brokers do: whoever may give it that account may do all that they may.
fn address_of(cluster: &str, pod: &Pod) -> Option<IpAddr> {
    let account = pod.spec.as_ref()?.service_account_name.as_ref()?;
    (*account == account_name(cluster)).then(|| pod.status.as_ref()?.pod_ip.as_ref()?.parse().ok())?
}

/// Whether a container of the pod has ended after a process in it took its Lease. Both times are of one node's clock. Seconds
/// are all that the kubelet keeps: a process that ended within the second of its beginning is left to its Lease.
fn has_ended_since(pod: &Pod, acquired: Option<Timestamp>) -> bool {
    let statuses = pod.status.iter().flat_map(|status| status.container_statuses.iter().flatten());
    // A sidecar may end while the broker runs.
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
