//! Gives new brokers their share of replicas and preferred leaders.
//!
//! The KafkaCluster's `status.settledBrokers` lists the brokers that have received their share. Every other
//! broker that the spec asks for is *joining*. Because the list is stored, the reassignments continue after
//! an operator failover.

use std::collections::{BTreeMap, BTreeSet};

use milena_crds::partition::{PartitionKey, PartitionState};

use crate::balance::{Hosts, all};
use crate::broker::FailureDomain;
use crate::chunks::Chunks;
use crate::cluster::Cluster;
use crate::controller::Controller;
use crate::moves::reassign;
use crate::placement::{Load, Share};
use crate::writes::Writes;

/// The inputs for evaluating a replica move to a joining broker.
struct View<'a> {
    /// The brokers that may give up replicas.
    hosts: &'a Hosts<'a>,
    /// The maximum numbers of replicas and preferred leaders that a joining broker should receive.
    share: Share,
    load: &'a Load,
}

impl Controller {
    /// Moves replicas to newly added (joining) brokers. Returns those that have received their full share of
    /// replicas and preferred leaders.
    pub(crate) fn assign_to_new_brokers(
        &self,
        cluster: &Cluster,
        settled: &BTreeSet<i32>,
        chunks: &Chunks,
        free: usize,
        writes: &mut Writes<'_>,
    ) -> BTreeSet<i32> {
        let hosts = self.hosts(cluster, true);
        let joining: BTreeSet<i32> = hosts.keys().filter(|id| !settled.contains(id)).copied().collect();
        // Move nothing while a settled broker (one that has already received its share of replicas) is down,
        // because the remaining brokers carry extra load then.
        let waits = cluster.eligible_brokers().any(|id| settled.contains(&id) && !hosts.contains_key(&id));
        if joining.is_empty() || free == 0 || waits {
            return BTreeSet::new();
        }
        let found = all(chunks).filter(|(key, ..)| !self.is_topic_paused(*key));
        let mut found: BTreeMap<_, _> = found.map(|(key, there, state)| (key, (there, state))).collect();
        let share = share(cluster, writes.load(), usize::div_ceil);
        let mut moved = false;
        for _ in 0..free {
            let view = View { hosts: &hosts, share, load: writes.load() };
            let movable = || found.iter().filter(|(_, (_, state))| !state.is_reassigning());
            // Try the least loaded broker first. Scanning all partitions for every joining broker would be
            // slow.
            let mut order: Vec<i32> = joining.iter().copied().collect();
            order.sort_by_key(|id| view.load.share(*id).replicas);
            let best = order
                .into_iter()
                .find_map(|to| view.best(to, movable().map(|(key, (_, state))| (*key, state))));
            let Some((key, next)) = best else { break };
            // Remove the partition from `found`, so that it is not chosen again based on its old replica
            // list.
            let Some((there, state)) = found.remove(&key) else { break };
            moved |= reassign(&there, key, &state, &next, writes) == Ok(true);
        }
        if moved {
            return BTreeSet::new();
        }
        // A joining broker has its full share of replicas once no further move to it would improve the
        // balance. This check includes partitions that are being reassigned, because they can move again
        // afterward.
        let view = View { hosts: &hosts, share, load: writes.load() };
        let waits =
            |to: &i32| found.values().any(|(_, state)| view.best_move_of_partition(state, *to).is_some());
        joining.into_iter().filter(|to| !waits(to)).collect()
    }

    /// Returns the number of replicas that newly added brokers must still receive to reach their share.
    pub(crate) fn replicas_owed_to_new_brokers(&self, cluster: &Cluster) -> usize {
        let load = self.chunks.load();
        let share = share(cluster, load, |sum, brokers| sum / brokers);
        let joining = cluster.eligible_brokers().filter(|id| !self.reassignments.settled.contains(id));
        joining.map(|id| share.replicas.saturating_sub(load.share(id).replicas)).sum()
    }
}

/// Returns the numbers of replicas and preferred leaders per broker in an even distribution over the brokers
/// that are not being drained.
fn share(cluster: &Cluster, load: &Load, divide: fn(usize, usize) -> usize) -> Share {
    let shares = || cluster.eligible_brokers().map(|id| load.share(id));
    let brokers = shares().count().max(1);
    Share {
        leaders: divide(shares().map(|share| share.leaders).sum(), brokers),
        replicas: divide(shares().map(|share| share.replicas).sum(), brokers),
    }
}

impl View<'_> {
    /// Finds the move to broker `to` that improves the balance most. Returns the partition to move and its
    /// new replica list.
    fn best<'a>(
        &self,
        to: i32,
        partitions: impl Iterator<Item = (PartitionKey, &'a PartitionState)>,
    ) -> Option<(PartitionKey, Vec<i32>)> {
        let enough = self.max_gain(to);
        let mut best: Option<(i64, PartitionKey, Vec<i32>)> = None;
        for (key, state) in partitions {
            let Some((gain, next)) = self.best_move_of_partition(state, to) else { continue };
            if best.as_ref().is_none_or(|(known, ..)| gain > *known) {
                best = Some((gain, key, next));
            }
            if gain >= enough {
                break;
            }
        }
        best.map(|(_, key, next)| (key, next))
    }

    /// Returns an upper bound on how much any single move to broker `to` can improve the balance, as measured
    /// by [`Self::best_move_of_partition`].
    fn max_gain(&self, to: i32) -> i64 {
        let to = self.load.share(to);
        let shares = || self.hosts.keys().map(|id| self.load.share(*id));
        let replicas = shares().map(|share| share.replicas).max().unwrap_or_default();
        let leaders = shares().map(|share| share.leaders).max().unwrap_or_default();
        difference(replicas, to.replicas).max(0) + difference(leaders, to.leaders).max(0)
    }

    /// Finds the best way to give broker `to` a replica or the preferred leadership of a partition. Returns
    /// how much the balance improves, and the new replica list.
    ///
    /// Balance is measured as the sum of the squares of each broker's replica and leader counts. Every move
    /// lowers that sum, so two moves never undo each other.
    fn best_move_of_partition(&self, state: &PartitionState, to: i32) -> Option<(i64, Vec<i32>)> {
        let target = state.target();
        let first = *target.first()?;
        if target.contains(&to) {
            let gain = self.leads(first, to).filter(|gain| *gain > 0)?;
            return Some((gain, with_preferred_leader(&target, to)));
        }
        let share = self.load.share(to);
        if share.replicas >= self.share.replicas {
            return None;
        }
        let mut best: Option<(i64, Vec<i32>)> = None;
        // Prefer moving a follower, because a leader would have to hand over first.
        for (at, from) in target.iter().enumerate().rev() {
            let gain = difference(self.load.share(*from).replicas, share.replicas);
            if gain <= 0 || !self.hosts.contains_key(from) {
                continue;
            }
            let mut next = target.clone();
            let Some(place) = next.get_mut(at) else { continue };
            *place = to;
            if self.shared_failure_domain(to, &next) > self.shared_failure_domain(*from, &target) {
                continue;
            }
            let leader =
                next.iter().filter_map(|id| Some((self.leader_gain_after_move(first, *id, &next, to)?, *id)));
            let Some((more, leader)) = leader.max_by_key(|(more, id)| (*more, *id == first)) else {
                continue;
            };
            if gain + more > best.as_ref().map_or(0, |(known, _)| *known) {
                best = Some((gain + more, with_preferred_leader(&next, leader)));
            }
        }
        best
    }

    /// Returns how much the balance of leaders improves if broker `to` replaces broker `first` as a
    /// partition's preferred leader, or `None` if `to` already has its share of leaders.
    fn leads(&self, first: i32, to: i32) -> Option<i64> {
        let (first, to) = (self.load.share(first), self.load.share(to));
        (to.leaders < self.share.leaders).then(|| difference(first.leaders, to.leaders))
    }

    /// Returns how much the balance of leaders improves if broker `id` becomes a partition's preferred leader
    /// as part of a replica move. `first` is the preferred leader before the move, `to` is the joining
    /// broker, and `next` is the new replica list.
    ///
    /// Returns `None` if `id` may not become the preferred leader. Normally only `first` or `to` may. If the
    /// move removes `first` from the replicas, any replica may.
    fn leader_gain_after_move(&self, first: i32, id: i32, next: &[i32], to: i32) -> Option<i64> {
        match id {
            id if id == first => Some(0),
            id if id == to && next.len() > 1 => self.leads(first, id),
            id if next.contains(&first) && id != to => None,
            id => Some(difference(self.load.share(first).leaders, self.load.share(id).leaders)),
        }
    }

    /// Returns the smallest failure domain (node or rack) that broker `id` shares with the other brokers in
    /// `replicas`.
    fn shared_failure_domain(&self, id: i32, replicas: &[i32]) -> Option<FailureDomain> {
        let others =
            replicas.iter().filter(|other| **other != id).filter_map(|id| self.hosts.get(id).copied());
        Some(self.hosts.get(&id)?.shared_with(others))
    }
}

/// Returns how much the balance improves if one replica moves from a broker that has `from` replicas to a
/// broker that has `to` replicas. The result is half the decrease in the sum of the squared counts. The same
/// formula applies to leaders.
fn difference(from: usize, to: usize) -> i64 {
    let number = |count: usize| i64::try_from(count).unwrap_or(i64::MAX);
    number(from).saturating_sub(number(to)).saturating_sub(1)
}

/// Returns `replicas` with `leader` moved to the front.
fn with_preferred_leader(replicas: &[i32], leader: i32) -> Vec<i32> {
    std::iter::once(leader).chain(replicas.iter().copied().filter(|id| *id != leader)).collect()
}
