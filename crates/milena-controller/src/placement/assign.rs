//! Chooses the replicas of new partitions, and changes the replication factor of existing partitions.

use std::collections::BTreeSet;

use super::goals::Cost;
use super::model::{Availability, Model, Partition};
use super::shares::Round;
use super::steps::Shift;

/// The error for a partition with more replicas than there are available brokers.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[error("{wanted} brokers are needed but only {there} are available")]
pub(crate) struct TooFew {
    /// The replication factor.
    pub wanted: usize,
    /// Number of available brokers.
    pub there: usize,
}

impl Model {
    /// Gives new partitions of the selected topic `wanted` replicas each.
    ///
    /// Brokers that are down become followers if there are too few others, as in Kafka.
    pub(crate) fn create(&mut self, partitions: &mut [Partition], wanted: usize) -> Result<(), TooFew> {
        let leaders = self.required_availability(1).filter(|worst| *worst < Availability::Down);
        let leaders = leaders.ok_or(TooFew { wanted: wanted.max(1), there: 0 })?;
        let too_few = TooFew { wanted: wanted.max(1), there: self.available(Availability::Down).count() };
        let followers = self.required_availability(wanted).filter(|_| wanted > 0).ok_or(too_few)?;
        // All leaders come first, so that no follower uses up the share of a broker that should lead.
        for partition in &mut *partitions {
            self.grow(partition, 1, leaders);
        }
        for partition in &mut *partitions {
            self.grow(partition, wanted, followers);
            self.edit(partition, |replicas| replicas.get_mut(1..).unwrap_or_default().sort_unstable());
            self.promote(partition, 1);
        }
        self.redirect(partitions, Round::Spread);
        self.refine(partitions, Round::Load);
        Ok(())
    }

    /// Gives partitions of the selected topic `wanted` replicas each. Only running brokers get new replicas.
    pub(crate) fn resize(&mut self, partitions: &mut [Partition], wanted: usize) -> Result<(), TooFew> {
        for partition in &*partitions {
            let others =
                self.available(Availability::Stopping).filter(|it| !partition.replicas.contains(&it.id));
            let there = partition.replicas.len() + others.count();
            if there < wanted {
                return Err(TooFew { wanted, there });
            }
        }
        for partition in &mut *partitions {
            self.grow(partition, wanted, Availability::Stopping);
            self.shrink(partition, wanted.max(1));
        }
        self.refine(partitions, Round::Spread);
        Ok(())
    }

    /// Returns the worst availability among the `count` most available brokers.
    fn required_availability(&self, count: usize) -> Option<Availability> {
        let levels = [Availability::Up, Availability::Stopping, Availability::Down];
        levels.into_iter().find(|worst| self.available(*worst).count() >= count)
    }

    /// Appends the cheapest brokers. A running broker always comes before one that is down, because the
    /// partition needs enough in-sync replicas to accept writes.
    fn grow(&mut self, partition: &mut Partition, wanted: usize, worst: Availability) {
        for position in partition.replicas.len()..wanted {
            let slot = self.slot(partition, position);
            let broker = slot.cheapest(worst.min(Availability::Stopping)).or_else(|| slot.cheapest(worst));
            self.edit(partition, |replicas| replicas.extend(broker));
        }
    }

    /// Removes replicas: first those that are down or lack the log, then the most costly followers.
    fn shrink(&mut self, partition: &mut Partition, wanted: usize) {
        while partition.replicas.len() > wanted {
            let rank = |position: &usize| {
                let host = self.host(partition, *position)?;
                let cost = self.slot(partition, *position).cost(host);
                let is_unusable = host.availability == Availability::Down || cost.copies > 0;
                let is_leaving = host.availability == Availability::Leaving;
                Some((is_unusable, is_leaving, *position > 0, Cost { same_successor: 0, ..cost }, host.id))
            };
            let Some(position) = (0..partition.replicas.len()).max_by_key(rank) else { return };
            self.edit(partition, |replicas| _ = replicas.remove(position));
        }
    }

    /// Sends planned copies to cheaper brokers.
    fn redirect(&mut self, partitions: &mut [Partition], round: Round) {
        let shift = Shift { restrict: &|_, _, _| {}, may_copy: false, round };
        let mut exhausted = BTreeSet::new();
        while self.shift_replica(partitions, &shift, &mut exhausted) {}
    }

    /// Corrects what choosing one replica at a time has left uneven, without copying more data.
    fn refine(&mut self, partitions: &mut [Partition], round: Round) {
        self.redirect(partitions, round);
        for index in 0..partitions.len() {
            self.scatter(partitions, index, false);
        }
        for partition in partitions {
            self.reorder(partition);
        }
    }
}
