//! The goals of placement, in order.
//!
//! Most goals spread something evenly. Their cost is the amount that the broker has without the replica in
//! question. A move to a cheaper broker therefore lowers the sum of the squared amounts, and the opposite
//! move cannot be an improvement too.

use std::ops::Sub;

use super::imbalance::Resource;
use super::model::{Availability, Host, Model, Partition, signed};

/// The cost of one replica on one broker. A goal decides only if all goals above it are tied.
///
/// Pools, drains and pins are not costs, because nothing outweighs them: see [`Availability::Leaving`] and
/// [`super::Mobility`].
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct Cost {
    /// The partition's other replicas on the same node.
    pub(super) same_node: i64,
    /// The partition's other replicas in the same zone.
    pub(super) same_zone: i64,
    /// 1 if the log does not fit.
    pub(super) no_space: i64,
    /// The broker's [`Availability`].
    pub(super) unavailable: i64,
    /// For a move: 1 if the broker's disk usage would exceed the tolerance.
    pub(super) overfilled: i64,
    /// The broker's replicas of the same topic.
    pub(super) topic_replicas: i64,
    /// For a move: positive if load balancing would move the leader back, and negative if the move relieves an
    /// overloaded broker.
    pub(super) imbalance: i64,
    /// For a leader: the broker's leaders of the same topic.
    pub(super) topic_leaders: i64,
    /// For a leader: the broker's leaders of all topics.
    pub(super) leaders: i64,
    /// The broker's replicas and bytes: see [`Model::load`].
    pub(super) load: i64,
    /// The partitions with the same leader and successor. They all fail over to one broker.
    pub(super) same_successor: i64,
    /// For a follower: the partitions that it would rebuild from the same leader.
    pub(super) same_source: i64,
    /// 1 if the log must be copied.
    pub(super) copies: i64,
}

impl Cost {
    /// Returns the cost of a move for load balancing. Harming a higher goal is the last resort. Serving one
    /// earns nothing, or many light partitions would move instead of a few heavy ones.
    pub(super) fn for_balancing(self, imbalance: i64) -> Self {
        Self {
            same_node: 0,
            same_zone: 0,
            topic_replicas: self.topic_replicas.clamp(0, 1),
            imbalance,
            ..self
        }
    }

    /// Returns whether load balancing would leave a move in place.
    pub(super) fn is_lasting(&self) -> bool {
        self.overfilled == 0 && self.imbalance == 0
    }
}

impl Sub for Cost {
    type Output = Self;

    fn sub(self, other: Self) -> Self {
        Self {
            same_node: self.same_node - other.same_node,
            same_zone: self.same_zone - other.same_zone,
            no_space: self.no_space - other.no_space,
            unavailable: self.unavailable - other.unavailable,
            overfilled: self.overfilled - other.overfilled,
            topic_replicas: self.topic_replicas - other.topic_replicas,
            imbalance: self.imbalance - other.imbalance,
            topic_leaders: self.topic_leaders - other.topic_leaders,
            leaders: self.leaders - other.leaders,
            load: self.load.saturating_sub(other.load),
            same_successor: self.same_successor - other.same_successor,
            same_source: self.same_source - other.same_source,
            copies: self.copies - other.copies,
        }
    }
}

/// One position in a partition's replica list, for which brokers are compared.
pub(super) struct Slot<'a> {
    model: &'a Model,
    partition: &'a Partition,
    position: usize,
    /// The brokers in the other positions.
    others: Vec<&'a Host>,
}

impl Slot<'_> {
    /// Disregards the replicas on leaving brokers, because they are about to be replaced too.
    pub(super) fn without_leaving(mut self) -> Self {
        self.others.retain(|host| host.availability != Availability::Leaving);
        self
    }

    /// Returns the cost of having `host` in this position.
    pub(super) fn cost(&self, host: &Host) -> Cost {
        let Partition { replicas, size, .. } = self.partition;
        // The broker's counts may include this very replica.
        let own = i64::from(replicas.get(self.position) == Some(&host.id));
        let copies = i64::from(!self.partition.is_on(host.id));
        // A copy counts half its size extra, so that no large log moves for a small gain.
        let bytes = host.bytes.saturating_sub(own * size).saturating_add(copies * size / 2);
        let mut cost = Cost {
            no_space: copies * i64::from(host.space.is_some_and(|space| !space.fits((1 - own) * size))),
            unavailable: host.availability as i64,
            topic_replicas: host.topic_replicas - own,
            load: self.model.load(host.replicas - own, bytes, *size),
            copies,
            ..Cost::default()
        };
        // A broker that is down may start on any node of its zone, and in any zone if it has none yet.
        let is_down = host.availability == Availability::Down;
        for other in &self.others {
            let same_zone = host.zone == other.zone || is_down && host.zone.is_none();
            cost.same_zone += i64::from(same_zone);
            cost.same_node +=
                i64::from(other.node.is_some() && (host.node == other.node || is_down && same_zone));
        }
        if self.position == 0 {
            (cost.topic_leaders, cost.leaders) = (host.topic_leaders - own, host.leaders - own);
            cost.same_successor =
                self.others.first().map_or(0, |next| next.following(host.id).as_successor - own);
        } else if let Some(following) = replicas.first().map(|leader| host.following(*leader)) {
            cost.same_successor = if self.position == 1 { following.as_successor - own } else { 0 };
            cost.same_source = following.partitions - own;
        }
        cost
    }

    /// Returns the cheapest broker that is not a replica yet. The lowest id wins a tie.
    pub(super) fn cheapest(&self, worst: Availability) -> Option<i32> {
        let candidates =
            self.model.available(worst).filter(|host| !self.partition.replicas.contains(&host.id));
        candidates.min_by_key(|host| self.cost(host)).map(|host| host.id)
    }
}

impl Model {
    pub(super) fn slot<'a>(&'a self, partition: &'a Partition, position: usize) -> Slot<'a> {
        let others = (0..partition.replicas.len()).filter(|other| *other != position);
        let others = others.filter_map(|other| self.host(partition, other)).collect();
        Slot { model: self, partition, position, others }
    }

    /// Returns how loaded a broker with these replicas and bytes is for a log of `size` bytes. Large logs
    /// mostly even out the bytes, and small logs the replica counts.
    pub(super) fn load(&self, replicas: i64, bytes: i64, size: i64) -> i64 {
        let typical = i128::from(self.typical_size);
        replicas.saturating_add(signed(i128::from(bytes) * i128::from(size) / (typical * typical)))
    }

    /// Returns the change in cost if the replica at `position` moves to broker `to`. Returns `None` if the
    /// broker cannot take it, or if more replicas could then fail together.
    pub(super) fn move_cost(&self, partition: &Partition, position: usize, to: i32) -> Option<Cost> {
        let to = self.hosts.get(&to).filter(|_| !partition.replicas.contains(&to))?;
        let slot = self.slot(partition, position);
        let (from, after) = (self.host(partition, position)?, slot.cost(to));
        let change = after - slot.cost(from);
        let is_safe = change.same_node <= 0 && change.same_zone <= 0;
        (is_safe && after.no_space == 0 && after.unavailable == 0).then(|| Cost {
            overfilled: self.would_undo(Resource::Disk, partition, from, to).into(),
            imbalance: (position == 0 && self.misplaces_leader(partition, from, to)).into(),
            ..change
        })
    }

    /// Returns the change in cost if the replica on `to` becomes the leader, or `None` if it cannot lead now.
    pub(super) fn handover_cost(&self, partition: &Partition, from: &Host, to: &Host) -> Option<Cost> {
        (to.availability == Availability::Up).then(|| Cost {
            imbalance: self.misplaces_leader(partition, from, to).into(),
            topic_leaders: to.topic_leaders + 1 - from.topic_leaders,
            leaders: to.leaders + 1 - from.leaders,
            ..Cost::default()
        })
    }

    /// Returns whether a change of leader would work against load balancing.
    pub(super) fn misplaces_leader(&self, partition: &Partition, from: &Host, to: &Host) -> bool {
        partition.is_near_producers && from.zone != to.zone
            || from.id != to.id && self.would_undo(Resource::Traffic, partition, from, to)
    }
}
