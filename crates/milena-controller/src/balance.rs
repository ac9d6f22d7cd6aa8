//! Reassigns partitions, a few at a time, off brokers that are being drained and onto brokers that join.
//! [`crate::load_balancing`] balances disk usage and traffic.

use std::collections::{BTreeMap, BTreeSet};

use k8s_openapi::jiff::Timestamp;
use milena_crds::elections::{ElectionRequest, ElectionType};
use milena_crds::partition::{PartitionKey, PartitionState};

use crate::broker::{Liveness, Location};
use crate::chunks::{Chunks, StoredPartition};
use crate::cluster::Cluster;
use crate::controller::Controller;
use crate::load_balancing::ClusterView;
use crate::moves::reassign;
use crate::paused::is_paused;
use crate::placement::Load;
use crate::plan::Note;
use crate::writes::Writes;

/// Maximum number of concurrent reassignments for draining and joining brokers.
const MAX_BALANCING_MOVES: usize = 8;

/// The brokers that may receive replicas, with their locations.
pub(crate) type Hosts<'a> = BTreeMap<i32, Location<'a>>;

/// The progress of draining and joining brokers.
#[derive(Debug, Default)]
pub(crate) struct Reassignments {
    /// The reasons why brokers cannot be drained.
    pub(crate) obstacles: DrainBlockers,
    /// Brokers that have received their share of the partitions since they joined the cluster, as of the last
    /// call to [`Controller::plan`].
    pub(crate) settled: BTreeSet<i32>,
    /// Number of reassignments completed since the last time that none was running or pending.
    pub(crate) moved: usize,
}

/// The reasons why brokers cannot be drained.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct DrainBlockers {
    /// KafkaTopics whose replication factor exceeds the number of brokers that remain after the drain.
    pub(crate) stuck: BTreeSet<String>,
    /// KafkaTopics that are paused.
    pub(crate) left_alone: BTreeSet<String>,
    /// Brokers that should receive the drained replicas but are down. Those moves wait for them.
    pub(crate) away: BTreeSet<i32>,
}

/// The result of moving replicas off the brokers that are being drained.
#[derive(Default)]
struct DrainResult {
    obstacles: DrainBlockers,
    /// Brokers that lose replicas.
    losers: BTreeSet<i32>,
}

impl Cluster {
    /// Returns whether a broker is being drained or removed.
    pub(crate) fn is_leaving(&self, broker: i32) -> bool {
        !self.wants(broker) || self.leaving.contains(&broker)
    }

    /// Returns the brokers that should host partitions.
    pub(crate) fn eligible_brokers(&self) -> impl Iterator<Item = i32> {
        self.ids().filter(|id| !self.leaving.contains(id))
    }
}

impl Controller {
    /// Starts the reassignments that are needed, up to the concurrency limit.
    pub(crate) fn balance(&mut self, chunks: &Chunks, writes: &mut Writes<'_>) {
        self.reassignments.obstacles = DrainBlockers::default();
        let Some(cluster) = &self.cluster else { return };
        let mut settled = cluster.settled.clone().unwrap_or_else(|| cluster.eligible_brokers().collect());
        // `settled` lists the brokers that have already received their share of partitions. Remove fully
        // drained brokers from it, so that they get a share again if they are put back into service.
        settled.retain(|id| !cluster.is_leaving(*id) || chunks.load().share(*id).replicas > 0);
        // After an etcd restore, the real replica assignments are unknown until all partition states are
        // recovered from the brokers.
        if cluster.paused || is_being_restored(cluster, chunks) {
            self.reassignments.settled = settled;
            return;
        }
        let mut free = MAX_BALANCING_MOVES.saturating_sub(chunks.totals().moving);
        let mut calm = true;
        if chunks.load().ids().any(|id| cluster.is_leaving(id)) {
            let evacuation = self.drain_brokers(cluster, chunks, &mut free, writes);
            calm = evacuation.losers.is_empty();
            settled.retain(|id| !evacuation.losers.contains(id));
            self.reassignments.obstacles = evacuation.obstacles;
        }
        if calm {
            settled.extend(self.assign_to_new_brokers(cluster, &settled, chunks, free, writes));
        }
        self.reassignments.settled = settled;
    }

    /// Requests the elections that complete the load balancer's moves.
    pub(crate) fn follow_moves_by_load(&mut self, notes: &mut Vec<Note>, now: Timestamp) {
        for PartitionKey { topic_id, partition } in self.load_balancer.follow_moves(&self.chunks, notes, now)
        {
            let request = ElectionRequest { kind: ElectionType::Preferred, partition, leader_epoch: None };
            self.ask_elections(topic_id, [request]);
        }
    }

    /// Runs the load balancer, or resets it if there are fewer than 2 brokers.
    pub(crate) fn balance_by_load(&mut self, chunks: &Chunks, writes: &mut Writes<'_>, now: Timestamp) {
        let mut balancer = std::mem::take(&mut self.load_balancer);
        if let Some(cluster) = self.cluster.as_ref().filter(|cluster| cluster.eligible_brokers().count() > 1)
        {
            let (brokers, settled) = (&self.brokers, &self.reassignments.settled);
            let unpaused_topic =
                &|key: PartitionKey| self.object_of(key).filter(|_| !self.is_topic_paused(key));
            balancer.balance(&ClusterView { cluster, chunks, brokers, settled, unpaused_topic }, writes, now);
            self.load_balancer = balancer;
        }
    }

    /// Returns the brokers that should host partitions. With `only_up`, skips brokers that are down or
    /// shutting down.
    pub(crate) fn hosts(&self, cluster: &Cluster, only_up: bool) -> Hosts<'_> {
        let is_up = |id: &i32| {
            let broker = self.brokers.get(id);
            broker.is_some_and(|broker| broker.liveness == Liveness::Alive && !broker.draining)
        };
        let site = |id: i32| (id, Location::of(&self.brokers, id));
        cluster.eligible_brokers().filter(|id| !only_up || is_up(id)).map(site).collect()
    }

    /// Moves replicas off the brokers that are being drained.
    fn drain_brokers(
        &self,
        cluster: &Cluster,
        chunks: &Chunks,
        free: &mut usize,
        writes: &mut Writes<'_>,
    ) -> DrainResult {
        let (hosts, all_hosts) = (self.hosts(cluster, true), self.hosts(cluster, false));
        let leaving = |id: i32| cluster.is_leaving(id);
        let mut evacuation = DrainResult::default();
        evacuation.obstacles.away = all_hosts.keys().filter(|id| !hosts.contains_key(id)).copied().collect();
        for (key, there, state) in all(chunks) {
            let target = state.target();
            if !target.iter().any(|id| leaving(*id)) {
                continue;
            }
            let owners = || self.ids.get(&key.topic_id).into_iter().flatten().cloned();
            if self.is_topic_paused(key) {
                evacuation.obstacles.left_alone.extend(owners());
                continue;
            }
            // A topic blocks the drain only if its replicas do not fit on the remaining brokers, including
            // brokers that are down now.
            if replace(&target, leaving, &all_hosts, writes.load()).is_none() {
                evacuation.obstacles.stuck.extend(owners());
                continue;
            }
            evacuation.losers.extend(target.iter().filter(|id| leaving(**id)));
            // Redirecting a running reassignment away from a leaving broker does not count against the
            // concurrency limit.
            if *free == 0 && !state.is_reassigning() {
                continue;
            }
            let Some(next) = replace(&target, leaving, &hosts, writes.load()) else { continue };
            if reassign(&there, key, &state, &next, writes) == Ok(true) && !state.is_reassigning() {
                *free -= 1;
            }
        }
        evacuation
    }

    /// Returns whether the partition's topic is paused.
    pub(crate) fn is_topic_paused(&self, key: PartitionKey) -> bool {
        let owners = self.ids.get(&key.topic_id).into_iter().flatten();
        let paused = |name: &String| self.topics.get(name).is_some_and(|entry| is_paused(&entry.object));
        owners.into_iter().any(paused)
    }

    /// Returns the replica count of each broker that is being drained but keeps running.
    pub(crate) fn draining_replica_counts(&self) -> BTreeMap<i32, usize> {
        let leaving = self.cluster.iter().flat_map(|cluster| &cluster.leaving);
        leaving.map(|id| (*id, self.chunks.in_use(*id))).collect()
    }

    /// Counts completed reassignments, and resets the count when no reassignment is running or pending.
    pub(crate) fn count_moves(&mut self) {
        let arrived = self.chunks.take_completed_moves();
        let over = self.chunks.totals().moving == 0 && self.to_move() == 0;
        self.reassignments.moved = if over { 0 } else { self.reassignments.moved.saturating_add(arrived) };
    }

    /// Returns the number of replicas that still have to move, excluding running reassignments.
    pub(crate) fn to_move(&self) -> usize {
        let Some(cluster) = &self.cluster else { return 0 };
        let load = self.chunks.load();
        let leaving: usize =
            load.ids().filter(|id| cluster.is_leaving(*id)).map(|id| load.share(id).replicas).sum();
        leaving.saturating_add(self.replicas_owed_to_new_brokers(cluster))
    }
}

/// Returns whether recovery from an etcd restore is in progress: an administrator has declared a restore, or
/// some partitions are still waiting for their latest state to be recovered from the brokers.
pub(crate) fn is_being_restored(cluster: &Cluster, chunks: &Chunks) -> bool {
    cluster.restored.is_some() || chunks.objects().values().any(|object| !object.held.is_empty())
}

/// Returns every partition whose state can be parsed.
pub(crate) fn all(chunks: &Chunks) -> impl Iterator<Item = (PartitionKey, StoredPartition, PartitionState)> {
    chunks.objects().iter().flat_map(|(chunk, spec)| {
        spec.partitions.iter().filter_map(|(key, text)| {
            let (key, state) = (key.parse::<PartitionKey>().ok()?, text.parse::<PartitionState>().ok()?);
            let found = StoredPartition { chunk: *chunk, partition: key.partition, state: None };
            Some((key, found, state))
        })
    })
}

/// Returns the replica list `target` with each leaving broker replaced, or `None` if there are too few
/// brokers.
fn replace(
    target: &[i32],
    leaving: impl Fn(i32) -> bool,
    hosts: &Hosts<'_>,
    load: &Load,
) -> Option<Vec<i32>> {
    let mut next = target.to_vec();
    for at in 0..next.len() {
        if next.get(at).is_none_or(|id| !leaving(*id)) {
            continue;
        }
        let staying = || next.iter().filter(|id| !leaving(**id)).filter_map(|id| hosts.get(id).copied());
        let rank = |(id, site): &(&i32, &Location<'_>)| {
            let share = load.share(**id);
            (site.shared_with(staying()), if at == 0 { share.leaders } else { 0 }, share.replicas, **id)
        };
        let (id, _) = hosts.iter().filter(|(id, _)| !next.contains(id)).min_by_key(rank)?;
        *next.get_mut(at)? = *id;
    }
    Some(next)
}
