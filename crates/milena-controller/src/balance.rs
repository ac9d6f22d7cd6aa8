//! Partitions that move because brokers come or go: off brokers that are to leave, and to brokers that join. A bit at a
//! time. What moves for disks and traffic is decided in [`crate::by_load`].

use std::collections::{BTreeMap, BTreeSet};

use milena_crds::partition::{PartitionKey, PartitionState};

use crate::broker::{Liveness, Site};
use crate::chunks::{Chunks, Found};
use crate::cluster::Cluster;
use crate::controller::Controller;
use crate::moves::reassign;
use crate::paused::is_paused;
use crate::placement::Load;
use crate::writes::Writes;

/// Most partitions that move at a time for the sake of balance.
const MAX_BALANCING_MOVES: usize = 8;

/// Brokers that partitions may go to, with their sites.
pub(crate) type Hosts<'a> = BTreeMap<i32, Site<'a>>;

/// What keeps partitions on brokers that are to have none, by topic.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct Obstacles {
    /// They have more replicas than there are brokers that stay.
    pub(crate) stuck: BTreeSet<String>,
    /// They are paused.
    pub(crate) left_alone: BTreeSet<String>,
    /// Brokers that stay and are away: what they are to take waits for them.
    pub(crate) away: BTreeSet<i32>,
}

/// What came of moving partitions off brokers.
#[derive(Default)]
struct Evacuation {
    obstacles: Obstacles,
    /// Brokers that lose partitions.
    losers: BTreeSet<i32>,
}

impl Cluster {
    /// Whether a broker is to have no partitions.
    pub(crate) fn is_leaving(&self, broker: i32) -> bool {
        !self.wants(broker) || self.leaving.contains(&broker)
    }

    /// Brokers that are to have partitions.
    pub(crate) fn staying(&self) -> impl Iterator<Item = i32> {
        self.ids().filter(|id| !self.leaving.contains(id))
    }
}

impl Controller {
    /// Begins moves that are due, up to as many as may be under way.
    pub(crate) fn balance(&mut self, chunks: &Chunks, writes: &mut Writes<'_>) {
        self.obstacles = Obstacles::default();
        let Some(cluster) = &self.cluster else { return };
        let mut settled = cluster.settled.clone().unwrap_or_else(|| cluster.staying().collect());
        // A broker that was emptied takes its share when it comes back.
        settled.retain(|id| !cluster.is_leaving(*id) || chunks.load().share(*id).replicas > 0);
        // Where replicas are is known once the newest state of everything is put back.
        if cluster.paused || is_being_restored(cluster, chunks) {
            self.settled = settled;
            return;
        }
        let mut free = MAX_BALANCING_MOVES.saturating_sub(chunks.totals().moving);
        let mut calm = true;
        if chunks.load().ids().any(|id| cluster.is_leaving(id)) {
            let evacuation = self.evacuate(cluster, chunks, &mut free, writes);
            calm = evacuation.losers.is_empty();
            settled.retain(|id| !evacuation.losers.contains(id));
            self.obstacles = evacuation.obstacles;
        }
        if calm {
            settled.extend(self.take_in(cluster, &settled, chunks, free, writes));
        }
        self.settled = settled;
    }

    /// Brokers that are to have partitions; those that are up now, or all of them.
    pub(crate) fn hosts(&self, cluster: &Cluster, only_up: bool) -> Hosts<'_> {
        let is_up = |id: &i32| {
            let broker = self.brokers.get(id);
            broker.is_some_and(|broker| broker.liveness == Liveness::Alive && !broker.draining)
        };
        let site = |id: i32| (id, Site::of(&self.brokers, id));
        cluster.staying().filter(|id| !only_up || is_up(id)).map(site).collect()
    }

    /// Moves partitions off brokers that are to leave.
    fn evacuate(
        &self,
        cluster: &Cluster,
        chunks: &Chunks,
        free: &mut usize,
        writes: &mut Writes<'_>,
    ) -> Evacuation {
        let (hosts, all_hosts) = (self.hosts(cluster, true), self.hosts(cluster, false));
        let leaving = |id: i32| cluster.is_leaving(id);
        let mut evacuation = Evacuation::default();
        evacuation.obstacles.away = all_hosts.keys().filter(|id| !hosts.contains_key(id)).copied().collect();
        for (key, there, state) in all(chunks) {
            let target = state.target();
            if !target.iter().any(|id| leaving(*id)) {
                continue;
            }
            let owners = || self.ids.get(&key.topic_id).into_iter().flatten().cloned();
            if self.is_left_alone(key) {
                evacuation.obstacles.left_alone.extend(owners());
                continue;
            }
            // A broker that is away for a moment comes back: all that stay count for what is possible at all.
            if replace(&target, leaving, &all_hosts, writes.load()).is_none() {
                evacuation.obstacles.stuck.extend(owners());
                continue;
            }
            evacuation.losers.extend(target.iter().filter(|id| leaving(**id)));
            // One that moves already, to a broker that is to leave, takes no more than it has.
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

    /// Whether the topic is to be left alone.
    pub(crate) fn is_left_alone(&self, key: PartitionKey) -> bool {
        let owners = self.ids.get(&key.topic_id).into_iter().flatten();
        let paused = |name: &String| self.topics.get(name).is_some_and(|entry| is_paused(&entry.object));
        owners.into_iter().any(paused)
    }

    /// By broker that is to be emptied, although it is to run: how many replicas it has.
    pub(crate) fn emptying(&self) -> BTreeMap<i32, usize> {
        let leaving = self.cluster.iter().flat_map(|cluster| &cluster.leaving);
        leaving.map(|id| (*id, self.chunks.in_use(*id))).collect()
    }

    /// Counts what has moved, for as long as something moves.
    pub(crate) fn count_moves(&mut self) {
        let arrived = self.chunks.take_arrived();
        let over = self.chunks.totals().moving == 0 && self.to_move() == 0;
        self.moved = if over { 0 } else { self.moved.saturating_add(arrived) };
    }

    /// How many replicas are still to leave brokers, or to go to others, beyond those that move.
    pub(crate) fn to_move(&self) -> usize {
        let Some(cluster) = &self.cluster else { return 0 };
        let load = self.chunks.load();
        let leaving: usize =
            load.ids().filter(|id| cluster.is_leaving(*id)).map(|id| load.share(id).replicas).sum();
        leaving.saturating_add(self.to_take_in(cluster))
    }
}

/// Whether a restore of etcd is declared, or partitions wait for their newest state.
pub(crate) fn is_being_restored(cluster: &Cluster, chunks: &Chunks) -> bool {
    cluster.restored.is_some() || chunks.objects().values().any(|object| !object.held.is_empty())
}

/// Every partition whose state can be read.
pub(crate) fn all(chunks: &Chunks) -> impl Iterator<Item = (PartitionKey, Found, PartitionState)> {
    chunks.objects().iter().flat_map(|(chunk, spec)| {
        spec.partitions.iter().filter_map(|(key, text)| {
            let (key, state) = (key.parse::<PartitionKey>().ok()?, text.parse::<PartitionState>().ok()?);
            let found = Found { chunk: *chunk, partition: key.partition, state: None };
            Some((key, found, state))
        })
    })
}

/// The target with others in the place of brokers that leave; none where there are too few.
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
        let rank = |(id, site): &(&i32, &Site<'_>)| {
            let share = load.share(**id);
            (site.shared_with(staying()), if at == 0 { share.leaders } else { 0 }, share.replicas, **id)
        };
        let (id, _) = hosts.iter().filter(|(id, _)| !next.contains(id)).min_by_key(rank)?;
        *next.get_mut(at)? = *id;
    }
    Some(next)
}
