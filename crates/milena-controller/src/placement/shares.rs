//! Limits what new brokers receive.
//!
//! An even topic stays even. An uneven topic cannot become even by moves onto new brokers alone, so it moves
//! only as far as that evens out the brokers' total load.

use std::collections::{BTreeMap, BTreeSet};

use super::model::{Availability, Host, Model, signed};

/// The rounds in which replicas move, in order.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Round {
    /// Moves that a topic's spread requires.
    Spread,
    /// A new broker's share of each uneven topic, rounded down.
    Share,
    /// Like `Scattered`, but only from brokers that share too many partitions with another replica.
    Crowded,
    /// Like `Surplus`, but only to brokers that share few partitions with the other replicas. Otherwise all
    /// replicas of the first small topics would move, and the new brokers would fail over only to each other.
    Scattered,
    /// Moves that leave the donor at least the average load, so that every donor gets its turn.
    Surplus,
    /// Like `Surplus`, but beyond the share of an uneven topic.
    BeyondShare,
    /// Any move that evens out the load.
    Load,
}

impl Round {
    /// Returns whether replicas also move for the load alone, where that leaves the topic's spread as it is.
    pub(super) fn is_for_load(self) -> bool {
        self > Self::Share
    }
}

#[derive(Clone, Copy, Default)]
struct Totals {
    brokers: i64,
    replicas: i64,
    topic_replicas: i64,
    load: i128,
}

/// The averages for the selected topic.
pub(super) struct Shares<'a> {
    model: &'a Model,
    /// The size of a typical partition of the topic, in bytes.
    size: i64,
    /// The brokers that should host partitions, and whether some of them are not running yet.
    all: Totals,
    some_are_down: bool,
    /// The running brokers, by zone.
    zones: BTreeMap<Option<i32>, Totals>,
}

impl<'a> Shares<'a> {
    pub(super) fn new(model: &'a Model, size: i64) -> Self {
        let mut shares =
            Self { model, size, all: Totals::default(), some_are_down: false, zones: BTreeMap::new() };
        for host in model.available(Availability::Down) {
            let (is_down, load) = (host.availability == Availability::Down, shares.load(host, 0));
            shares.some_are_down |= is_down;
            let zone = (!is_down).then(|| shares.zones.entry(host.zone).or_default());
            for totals in zone.into_iter().chain([&mut shares.all]) {
                totals.brokers += 1;
                totals.replicas += host.replicas;
                totals.topic_replicas += host.topic_replicas;
                totals.load += load;
            }
        }
        shares
    }

    /// Returns a broker's load after it has given away `given` replicas.
    fn load(&self, host: &Host, given: i64) -> i128 {
        self.model.load(host.replicas - given, host.bytes.saturating_sub(given * self.size), self.size).into()
    }

    fn zone(&self, host: &Host) -> Totals {
        self.zones.get(&host.zone).copied().unwrap_or_default()
    }

    /// Returns whether each old broker has between its share with and without the `joining` brokers. For an
    /// even topic, this holds throughout a join, so an interrupted join reaches the same verdict.
    pub(super) fn is_topic_even(&self, joining: &BTreeSet<i32>) -> bool {
        let new: Vec<_> = joining.iter().filter_map(|id| self.model.hosts.get(id)).collect();
        self.model.available(Availability::Stopping).filter(|host| !joining.contains(&host.id)).all(|host| {
            let Totals { brokers, topic_replicas: total, .. } = self.zone(host);
            let old = brokers - signed(new.iter().filter(|other| other.zone == host.zone).count());
            (host.topic_replicas - 1) * old < total && total < (host.topic_replicas + 1) * brokers
        })
    }

    /// Returns whether the new broker `to` may take a replica of `from`, by the averages in both brokers' zones.
    pub(super) fn is_owed(&self, round: Round, is_even: bool, from: &Host, to: &Host) -> bool {
        let (here, there, all) = (self.zone(from), self.zone(to), self.all);
        let (brokers, total) = (here.brokers + there.brokers, here.topic_replicas + there.topic_replicas);
        let is_within_share = match round {
            Round::Share => (to.topic_replicas + 1) * brokers <= total,
            Round::BeyondShare | Round::Load if !is_even => true,
            _ => to.topic_replicas * brokers < total,
        };
        let excess = |host, given| self.load(host, given) * i128::from(brokers) - here.load - there.load;
        let suits_load = match round {
            Round::Spread => is_even,
            Round::Load => is_even || excess(from, 0) > 0 && excess(to, 0) < excess(from, 1).min(0),
            _ => excess(from, 1) >= 0 && excess(to, 0) < 0,
        };
        // The share of new brokers that are still starting would otherwise move twice.
        let leaves_enough =
            to.replicas * all.brokers < all.replicas && to.topic_replicas * all.brokers < all.topic_replicas;
        is_within_share && suits_load && (leaves_enough || !self.some_are_down)
    }
}
