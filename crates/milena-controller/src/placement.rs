//! Deterministic replica placement. Leaders and replicas are spread evenly over the brokers, and each
//! partition over as many racks and nodes as possible.

use std::cmp::Reverse;
use std::collections::BTreeMap;
use std::ops::Range;

use milena_crds::partition::PartitionState;

use crate::broker::{Broker, Brokers, Liveness, Location};

/// The replica and leader counts of each broker. A broker without an entry hosts nothing.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Load {
    of: BTreeMap<i32, Share>,
}

/// The replica and leader counts of one broker.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub struct Share {
    /// Number of partitions for which the broker is the preferred leader (the first replica).
    pub leaders: usize,
    /// Number of partitions for which the broker is a replica.
    pub replicas: usize,
}

impl Load {
    /// Returns a broker's replica and leader counts.
    #[must_use]
    pub fn share(&self, broker: i32) -> Share {
        self.of.get(&broker).copied().unwrap_or_default()
    }

    /// Returns the brokers that host at least one replica.
    pub fn ids(&self) -> impl Iterator<Item = i32> {
        self.of.keys().copied()
    }

    /// Adds a partition with these replicas to the counts.
    pub fn add(&mut self, replicas: &[i32]) {
        for (index, broker) in replicas.iter().enumerate() {
            let share = self.of.entry(*broker).or_default();
            share.replicas += 1;
            share.leaders += usize::from(index == 0);
        }
    }

    /// Removes a partition with these replicas from the counts.
    pub fn remove(&mut self, replicas: &[i32]) {
        for (index, broker) in replicas.iter().enumerate() {
            let Some(share) = self.of.get_mut(broker) else { continue };
            share.replicas = share.replicas.saturating_sub(1);
            share.leaders = share.leaders.saturating_sub(usize::from(index == 0));
            if *share == Share::default() {
                self.of.remove(broker);
            }
        }
    }
}

/// The error for a partition with more replicas than there are available brokers.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[error("{wanted} brokers are needed but only {there} are available")]
pub struct TooFew {
    /// The replication factor.
    pub wanted: usize,
    /// Number of available brokers.
    pub there: usize,
}

/// Chooses the replicas for a number of new partitions, and adds them to `load`. Returns one replica list per
/// partition, with the preferred leader first.
///
/// Uses live brokers with ids below `size`. Brokers that are handing over leadership are used only if there
/// are too few others. If there are still too few and at least one broker is up, brokers that are down are
/// used too, as in Kafka. They catch up when they return.
///
/// # Errors
/// Returns [`TooFew`] and leaves `load` unchanged if there are fewer brokers than replicas.
pub fn place(
    partitions: usize,
    replicas: usize,
    brokers: &Brokers,
    size: i32,
    load: &mut Load,
) -> Result<Vec<Vec<i32>>, TooFew> {
    let mut candidates = candidates(brokers, size, replicas);
    if !candidates.is_empty() && candidates.len() < replicas {
        let down = |(id, broker): &(&i32, &Broker)| **id < size && broker.liveness != Liveness::Alive;
        let down = brokers.iter().filter(down).map(|(id, _)| (*id, Location::of(brokers, *id)));
        candidates.extend(down.take(replicas.saturating_sub(candidates.len())));
    }
    if candidates.len() < replicas || replicas == 0 {
        return Err(TooFew { wanted: replicas.max(1), there: candidates.len() });
    }
    let place_one = |_| {
        let chosen = choose(replicas, &candidates, load);
        load.add(&chosen);
        chosen
    };
    Ok((0..partitions).map(place_one).collect())
}

/// Returns `replicas` extended to `wanted` replicas, using live brokers in `ids` and the same rules as
/// [`place`].
///
/// # Errors
/// Returns [`TooFew`] if there are not enough brokers.
pub fn add_replicas(
    replicas: &[i32],
    wanted: usize,
    brokers: &Brokers,
    ids: Range<i32>,
    load: &Load,
) -> Result<Vec<i32>, TooFew> {
    let mut candidates = candidates(brokers, ids.end, wanted);
    candidates.retain(|(id, _)| *id >= ids.start && !replicas.contains(id));
    if replicas.len() + candidates.len() < wanted {
        return Err(TooFew { wanted, there: replicas.len() + candidates.len() });
    }
    let mut chosen = replicas.to_vec();
    let sites = replicas.iter().map(|id| Location::of(brokers, *id)).collect();
    choose_more(&mut chosen, sites, wanted, &candidates, load);
    Ok(chosen)
}

/// Returns a partition's replica list, shortened to `wanted` replicas.
///
/// Replicas that are down or out of sync are removed first, then replicas that share a node or rack, and then
/// those on the most loaded brokers. A usable preferred leader is removed last.
pub fn drop_replicas(state: &PartitionState, wanted: usize, brokers: &Brokers, load: &Load) -> Vec<i32> {
    let mut stay = state.target();
    let alive = |id: i32| brokers.get(&id).is_some_and(|broker| broker.liveness == Liveness::Alive);
    let site = |id: &i32| Location::of(brokers, *id);
    while stay.len() > wanted.max(1) {
        let rank = |(at, id): &(usize, &i32)| {
            let unusable = !alive(**id) || state.in_isr(**id).is_none();
            let shared = site(id).shared_with(stay.iter().filter(|other| other != id).map(site));
            (unusable, *at > 0, shared, load.share(**id).replicas, **id)
        };
        let Some((at, _)) = stay.iter().enumerate().max_by_key(rank) else { break };
        stay.remove(at);
    }
    stay
}

/// Returns the id and location of each broker that can receive replicas.
fn candidates(brokers: &Brokers, size: i32, replicas: usize) -> Vec<(i32, Location<'_>)> {
    let alive = brokers.iter().filter(|(id, broker)| **id < size && broker.liveness == Liveness::Alive);
    let (draining, willing): (Vec<_>, Vec<_>) = alive
        .map(|(id, broker)| (broker.draining, (*id, Location::of(brokers, *id))))
        .partition(|(draining, _)| *draining);
    let mut all: Vec<_> = willing.into_iter().map(|(_, candidate)| candidate).collect();
    if all.len() < replicas {
        all.extend(draining.into_iter().map(|(_, candidate)| candidate));
    }
    all
}

/// Chooses one partition's replicas. The leader is the broker with the fewest leaders. Followers are the
/// brokers with the fewest replicas, preferring racks and nodes that the partition does not use yet.
fn choose(replicas: usize, candidates: &[(i32, Location<'_>)], load: &Load) -> Vec<i32> {
    let mut chosen: Vec<i32> = Vec::with_capacity(replicas);
    choose_more(&mut chosen, Vec::new(), replicas, candidates, load);
    chosen
}

/// Adds brokers to `chosen` until it has `replicas` entries. `sites` holds the locations of the brokers
/// already chosen.
fn choose_more<'a>(
    chosen: &mut Vec<i32>,
    mut sites: Vec<Location<'a>>,
    replicas: usize,
    candidates: &[(i32, Location<'a>)],
    load: &Load,
) {
    while chosen.len() < replicas {
        let rank = |(id, site): &&(i32, Location<'_>)| {
            let share = load.share(*id);
            let first = if chosen.is_empty() { share.leaders } else { 0 };
            // When choosing a follower among brokers with equally many replicas, prefer the broker that leads
            // the most partitions. That saves the brokers that lead fewer partitions for the leader replicas
            // of the next partitions.
            (site.shared_with(sites.iter().copied()), first, share.replicas, Reverse(share.leaders), *id)
        };
        let free = candidates.iter().filter(|(id, _)| !chosen.contains(id));
        let Some((id, site)) = free.min_by_key(rank) else { break };
        chosen.push(*id);
        sites.push(*site);
    }
}
