//! Small changes to the selected topic that lower the cost. Each takes a bounded amount of work.

use std::collections::BTreeSet;

use super::goals::Cost;
use super::model::{Availability, Host, Mobility, Model, Partition, signed};
use super::shares::Round;

/// Number of partitions that are compared for one move or swap.
pub(super) const SAMPLE: usize = 16;
/// A prime that scatters the samples over a topic's partitions.
const STRIDE: usize = 7919;
/// Followers are swapped until each leader's partitions fail over to at least this many brokers in equal parts.
const MIN_SUCCESSORS: i64 = 6;

type Filter<'a> = dyn Fn(&Model, &Host, &mut Vec<&Host>) + 'a;

/// The moves that [`Model::shift_replica`] may make.
pub(super) struct Shift<'a> {
    /// Removes the receivers to which a donor may not give a replica.
    pub(super) restrict: &'a Filter<'a>,
    /// Whether a move may add to the data to copy. Otherwise it only redirects a planned copy.
    pub(super) may_copy: bool,
    pub(super) round: Round,
}

/// Returns the size of the middle one of a topic's partitions.
pub(super) fn median_size(partitions: &[Partition]) -> i64 {
    partitions.get(partitions.len() / 2).map_or(0, |partition| partition.size)
}

impl Model {
    /// Removes replicas on leaving brokers, down to [`Partition::lowered_to`].
    pub(super) fn drop_surplus(&mut self, partition: &mut Partition) {
        while partition.lowered_to.is_some_and(|wanted| partition.replicas.len() > wanted) {
            let is_leaving =
                |id: &i32| self.hosts.get(id).is_some_and(|host| host.availability == Availability::Leaving);
            let Some(position) = partition.replicas.iter().rposition(is_leaving) else { return };
            self.edit(partition, |replicas| _ = replicas.remove(position));
        }
    }

    /// Replaces the replicas on leaving brokers, each in its position.
    pub(super) fn evacuate(&mut self, partition: &mut Partition) {
        for position in 0..partition.replicas.len() {
            if self.host(partition, position).is_some_and(|host| host.availability == Availability::Leaving)
                && let Some(to) =
                    self.slot(partition, position).without_leaving().cheapest(Availability::Down)
            {
                self.replace(partition, position, to);
            }
        }
    }

    /// Replaces each replica on a `lost` broker if there is a replica to copy from, and the copy fits.
    pub(super) fn replace_lost(&mut self, partition: &mut Partition, lost: &BTreeSet<i32>) {
        if partition.replicas.iter().all(|id| lost.contains(id)) {
            return;
        }
        for position in 0..partition.replicas.len() {
            if let Some(from) = partition.replicas.get(position).copied().filter(|id| lost.contains(id))
                && let Some(to) =
                    self.slot(partition, position).without_leaving().cheapest(Availability::Down)
            {
                self.replace(partition, position, to);
                if self.missing_space(partition).next().is_some() {
                    self.replace(partition, position, from);
                }
            }
        }
    }

    /// Appends followers up to [`Partition::raised_to`], as long as the best broker has the space.
    pub(super) fn add_copies(&mut self, partition: &mut Partition) {
        for position in partition.replicas.len()..partition.raised_to.unwrap_or_default() {
            let fits = |id: &i32| {
                self.hosts.get(id).and_then(|it| it.space).is_some_and(|it| it.fits(partition.size))
            };
            let Some(to) = self.slot(partition, position).cheapest(Availability::Up).filter(fits) else {
                return;
            };
            self.edit(partition, |replicas| replicas.push(to));
        }
    }

    /// Moves followers out of nodes and zones that they share with other replicas.
    pub(super) fn separate(&mut self, partition: &mut Partition) {
        for position in (1..partition.replicas.len()).rev() {
            if partition.may_move(position)
                && let Some(to) = self.slot(partition, position).cheapest(Availability::Up)
                && self.move_cost(partition, position, to).is_some_and(|it| it.same_node + it.same_zone < 0)
            {
                self.replace(partition, position, to);
            }
        }
    }

    /// Returns the zones that could take a replica which shares its zone with another replica of the partition.
    pub(super) fn lacking_zones(&self, partition: &Partition) -> Vec<Option<i32>> {
        let hosts = partition.replicas.iter().filter_map(|id| self.hosts.get(id));
        let used: BTreeSet<_> = hosts.map(|host| host.zone).collect();
        if used.len() == partition.replicas.len() || partition.mobility != Mobility::Free {
            return Vec::new();
        }
        self.zones.values().copied().map(Some).filter(|zone| !used.contains(zone)).collect()
    }

    /// Moves one replica out of a zone that it shares with another, to one of `receivers` in a zone that lacks the
    /// partition. Returns false if there is no such move.
    pub(super) fn respread(&mut self, partition: &mut Partition, receivers: &BTreeSet<i32>) -> bool {
        let zones = self.lacking_zones(partition);
        let receivers = receivers.iter().filter_map(|id| self.hosts.get(id));
        let mut moves = Vec::new();
        for to in receivers.filter(|host| zones.contains(&host.zone)) {
            for position in 0..partition.replicas.len() {
                let change = self.move_cost(partition, position, to.id).filter(|it| it.same_zone < 0);
                moves.extend(change.map(|change| (change, position, to.id)));
            }
        }
        let Some((_, position, to)) = moves.into_iter().min() else { return false };
        self.replace(partition, position, to);
        true
    }

    /// Moves one replica off the broker that has the most of the topic, or adds that broker to `exhausted`
    /// if no move helps. Returns false once all brokers are exhausted.
    pub(super) fn shift_replica(
        &mut self,
        partitions: &mut [Partition],
        shift: &Shift<'_>,
        exhausted: &mut BTreeSet<i32>,
    ) -> bool {
        let size = median_size(partitions);
        let donors = self.available(Availability::Stopping);
        let donors = donors.filter(|host| host.topic_replicas > 0 && !exhausted.contains(&host.id));
        let Some(donor) = donors.max_by_key(|host| self.fullness(host, size)) else { return false };
        let receivers = self.receivers(donor, size, shift);
        if let Some((partition, position, to)) = self.best_move(partitions, donor, &receivers, shift) {
            self.replace(partition, position, to);
        } else {
            exhausted.insert(donor.id);
        }
        true
    }

    /// Returns a broker's replica count of the topic, and its load for a log of `size` bytes.
    fn fullness(&self, host: &Host, size: i64) -> (i64, i64) {
        (host.topic_replicas, self.load(host.replicas, host.bytes, size))
    }

    /// Returns the brokers that could relieve `donor`, emptiest first.
    fn receivers(&self, donor: &Host, size: i64, shift: &Shift<'_>) -> Vec<&Host> {
        let load = |host| i128::from(self.fullness(host, size).1);
        let is_loaded = shift.round.is_for_load()
            && self.zone_of(donor).map(|it| load(donor) - load(it)).sum::<i128>() >= 0;
        let most = donor.topic_replicas - if is_loaded { 1 } else { 2 };
        let mut receivers: Vec<&Host> = self.available(Availability::Up).collect();
        receivers.retain(|host| host.topic_replicas <= most);
        (shift.restrict)(self, donor, &mut receivers);
        receivers.sort_by_cached_key(|host| self.fullness(host, size));
        // A move between zones must leave the topic even within both zones.
        let has_most = self.zone_of(donor).all(|it| it.topic_replicas <= donor.topic_replicas);
        let has_fewest = |host: &Host| self.zone_of(host).all(|it| it.topic_replicas >= host.topic_replicas);
        let mut zones = BTreeSet::new();
        receivers.retain(|host| {
            host.zone == donor.zone || has_most && zones.insert(host.zone) && has_fewest(host)
        });
        receivers
    }

    /// Returns the best move to the first of `receivers` that can take a replica from `donor`.
    fn best_move<'a>(
        &self,
        partitions: &'a mut [Partition],
        donor: &Host,
        receivers: &[&Host],
        shift: &Shift<'_>,
    ) -> Option<(&'a mut Partition, usize, i32)> {
        let offset = usize::try_from(receivers.first()?.replicas).ok()?.wrapping_mul(STRIDE);
        let hosted = partitions.iter().enumerate().filter_map(|(index, partition)| {
            let position = partition.replicas.iter().position(|id| *id == donor.id)?;
            partition.may_move(position).then_some((index, partition, position))
        });
        let mut hosted: Vec<_> = hosted.collect();
        let start = offset.checked_rem(hosted.len())?;
        hosted.rotate_left(start);
        let max_shared = self.max_shared_partitions();
        let (_, index, position, to) = receivers.iter().find_map(|to| {
            let moves = hosted.iter().filter_map(|&(index, partition, position)| {
                let change = self.move_cost(partition, position, to.id).filter(|it| it.overfilled == 0)?;
                let is_crowded = |host| self.shared_partitions(partition, position, host) > max_shared;
                let is_allowed = match shift.round {
                    Round::Crowded => is_crowded(donor) && !is_crowded(to),
                    Round::Scattered => !is_crowded(to),
                    _ => true,
                };
                is_allowed.then_some((change, index, position, to.id))
            });
            // The load does not choose among the partitions, or a new broker would get the largest of each topic.
            moves
                .filter(|(change, ..)| shift.may_copy || change.copies <= 0)
                .take(SAMPLE)
                .filter(|(change, ..)| {
                    // Only a search evens out the leaders afterward.
                    let leaders =
                        if shift.may_copy { 0 } else { change.leaders.max(change.topic_leaders).max(0) };
                    (change.topic_replicas, change.imbalance, leaders, change.load) < (0, 0, 0, 0)
                })
                .min_by_key(|(change, ..)| (change.copies, Cost { load: 0, ..*change }))
        })?;
        Some((partitions.get_mut(index)?, position, to))
    }

    /// Returns the number of partitions in which one of two brokers may follow the other, if replicas are scattered.
    fn max_shared_partitions(&self) -> i64 {
        let followers: i64 = self.hosts.values().map(|host| host.replicas - host.leaders).sum();
        let brokers = signed(self.hosts.len()).max(1);
        2 * followers / brokers / MIN_SUCCESSORS.max(brokers / 3)
    }

    /// Returns the most partitions that `host` shares with one of the replicas in other positions.
    fn shared_partitions(&self, partition: &Partition, position: usize, host: &Host) -> i64 {
        let others = (0..partition.replicas.len()).filter(|other| *other != position);
        let others = others.filter_map(|other| self.host(partition, other));
        others
            .map(|other| host.following(other.id).partitions + other.following(host.id).partitions)
            .max()
            .unwrap_or_default()
    }

    /// Chooses the preferred leader and its successor among a partition's replicas. This copies no data.
    pub(super) fn reorder(&mut self, partition: &mut Partition) {
        self.promote(partition, 0);
        self.promote(partition, 1);
    }

    /// Moves the cheapest of the replicas from `position` on to that position.
    pub(super) fn promote(&mut self, partition: &mut Partition, position: usize) {
        let slot = self.slot(partition, position);
        let best = (position..partition.replicas.len()).min_by_key(|other| {
            let cost = self.host(partition, *other).map(|host| slot.cost(host)).unwrap_or_default();
            let same_successor = if position == 0 { 0 } else { cost.same_successor };
            // A broker does not lose its position because it is restarting.
            let unavailable = if *other == position && cost.copies == 0 { 0 } else { cost.unavailable };
            let handover =
                self.host(partition, 0).zip(self.host(partition, *other)).filter(|_| position == 0);
            let imbalance = handover.is_some_and(|(from, to)| self.misplaces_leader(partition, from, to));
            (unavailable, imbalance, cost.topic_leaders, cost.leaders, same_successor)
        });
        if let Some(best) = best.filter(|best| *best != position && partition.may_move(position)) {
            self.edit(partition, |replicas| replicas.swap(position, best));
        }
    }

    /// If a partition's successor would inherit too much from its leader, swaps it for a follower of another
    /// partition. Every broker keeps its replica counts.
    pub(super) fn scatter(&mut self, partitions: &mut [Partition], index: usize, may_copy: bool) {
        let count = partitions.len();
        for other in (1..count).take(SAMPLE).map(|distance| (index + distance) % count) {
            let Ok([partition, other]) = partitions.get_disjoint_mut([index, other]) else { return };
            let Some(successor) = self.overused_successor(partition).map(|host| host.id) else { return };
            if let Some((position, follower)) = self.find_swap(partition, successor, other, may_copy) {
                self.replace(partition, 1, follower);
                return self.replace(other, position, successor);
            }
        }
    }

    /// Replaces an overused successor with a broker in its zone that has less of the topic and no more load.
    /// This scatters topics that have too few partitions for swaps.
    pub(super) fn move_successor(&mut self, partition: &mut Partition) {
        let Some(from) = self.overused_successor(partition) else { return };
        let load = |host| self.fullness(host, partition.size).1;
        let receivers = self.zone_of(from).filter(|to| load(to) <= load(from));
        let moves = receivers.filter_map(|to| Some((self.move_cost(partition, 1, to.id)?, to.id)));
        if let Some((_, to)) =
            moves.filter(|(it, _)| it.is_lasting() && it.topic_replicas <= 0 && it.same_successor < 0).min()
        {
            self.replace(partition, 1, to);
        }
    }

    /// Returns a partition's successor if it would inherit too much from the leader, and may be replaced.
    fn overused_successor(&self, partition: &Partition) -> Option<&Host> {
        let (leader, successor) = (self.host(partition, 0)?, self.host(partition, 1)?);
        let inherited = successor.following(leader.id).as_successor;
        (inherited > (leader.leaders / MIN_SUCCESSORS).max(1) && partition.may_move(1)).then_some(successor)
    }

    /// Returns the position and the id of a follower of `other` that should trade places with `successor`.
    fn find_swap(
        &self,
        partition: &Partition,
        successor: i32,
        other: &Partition,
        may_copy: bool,
    ) -> Option<(usize, i32)> {
        let keeps_load = signed(partition.size.abs_diff(other.size)) <= self.typical_size.max(other.size / 4);
        if !keeps_load || partition.replicas.first() == other.replicas.first() || !other.may_move(1) {
            return None;
        }
        other.replicas.iter().copied().enumerate().skip(1).find(|&(position, follower)| {
            let Some(there) = self.move_cost(other, position, successor) else { return false };
            let Some(here) = self.move_cost(partition, 1, follower) else { return false };
            let adds_copy = here.copies > 0 || there.copies > 0;
            here.same_successor + there.same_successor < 0 && (may_copy || !adds_copy)
        })
    }
}
