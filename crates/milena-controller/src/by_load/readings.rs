//! Aggregates usage samples: each broker's latest usage, its average traffic, and how long it has been
//! overloaded.

use std::collections::BTreeMap;

use k8s_openapi::jiff::{SignedDuration, Timestamp};
use milena_crds::balance::Balance;
use milena_crds::partition::PartitionKey;
use milena_internal::usage::Answer;

use super::origins::Origins;
use super::scales::{Host, Resource, Scales, Weight};

/// Approximate number of samples in the moving average of traffic.
const AVERAGED: u64 = 4;
/// Number of samples to wait after a move, so that its effect is measured before the next move.
const LOOKS_BETWEEN_MOVES: u64 = 3;
/// Number of overloaded samples that one balanced sample cancels. Bursts do not add up, and a short lull does
/// not reset the count.
const LULL: i64 = 2;
/// Time after a move during which the old log may still occupy disk space.
const REMOVAL: SignedDuration = SignedDuration::from_mins(10);

/// The measured load of all brokers.
#[derive(Debug, Default)]
pub(super) struct Readings {
    brokers: BTreeMap<i32, Reading>,
    /// By resource and broker: the number of samples in which the broker was overloaded.
    lasted: BTreeMap<(Resource, i32), i64>,
    /// Number of samples that an overload must exceed before partitions move.
    needed: i64,
    /// Number of samples in the averages.
    looks: u64,
    /// Whether the next sample covers a period with leader changes, and must be skipped.
    is_interrupted: bool,
    last_move: Option<Timestamp>,
    /// The producers' zones.
    pub(super) origins: Origins,
}

#[derive(Debug, Default)]
struct Reading {
    latest: Host,
    /// Disk space used by anything other than the logs that the broker serves, in bytes.
    other: u64,
    /// Average traffic, in bytes per second.
    traffic: u64,
    /// The heaviest partitions, with their average traffic.
    partitions: BTreeMap<PartitionKey, Weight>,
}

impl Readings {
    /// Discards all measurements.
    pub(super) fn forget(&mut self) {
        *self = Self { last_move: self.last_move, ..Self::default() };
    }

    /// Restarts the traffic averages and skips the next sample.
    pub(super) fn interrupt(&mut self) {
        (self.looks, self.is_interrupted) = (0, true);
    }

    /// Records that partitions are moving.
    pub(super) fn note_moves(&mut self, now: Timestamp) {
        self.interrupt();
        self.last_move = Some(now);
    }

    /// Adds one sample. An imbalance becomes due once it has appeared in more than `needed` samples.
    pub(super) fn add(
        &mut self,
        answers: BTreeMap<i32, Answer>,
        balance: &Balance,
        needed: i64,
        now: Timestamp,
    ) {
        let counts = !std::mem::take(&mut self.is_interrupted);
        self.looks = self.looks.saturating_add(counts.into());
        self.needed = needed;
        self.origins.add(&answers);
        let is_after_move = self.last_move.is_some_and(|time| now.duration_since(time).abs() < REMOVAL);
        for (id, answer) in answers {
            let before = self.brokers.remove(&id);
            self.brokers.insert(id, Reading::next(before, &answer, self.looks, is_after_move));
        }
        if !counts {
            return;
        }
        let scales = self.latest(balance);
        for (resource, id) in scales.all() {
            let lasted = self.lasted.entry((resource, id)).or_default();
            *lasted = match *lasted > needed {
                // Keep moving until the imbalance is half the tolerance. Otherwise the next small change
                // would start moves again.
                true if scales.is_worth_moves(resource, id) => *lasted,
                true => 0,
                false if scales.difference(resource, id).is_some() => *lasted + 1,
                false => (*lasted - LULL).max(0),
            };
        }
    }

    /// Returns the brokers that have been overloaded for long enough, disk overloads first.
    pub(super) fn due(&self) -> Vec<(Resource, i32)> {
        self.lasted.iter().filter(|(_, lasted)| **lasted > self.needed).map(|(what, _)| *what).collect()
    }

    /// Returns whether enough samples were taken since the last move.
    pub(super) fn are_settled(&self) -> bool {
        self.looks >= LOOKS_BETWEEN_MOVES
    }

    /// Resets the count of each due imbalance that is within the tolerance again.
    pub(super) fn end_tolerated(&mut self, scales: &Scales<'_>) {
        let needed = self.needed;
        self.lasted.retain(|(resource, id), lasted| {
            *lasted <= needed || scales.difference(*resource, *id).is_some()
        });
    }

    /// Returns the brokers' load in the latest sample.
    pub(super) fn latest<'a>(&self, balance: &'a Balance) -> Scales<'a> {
        Scales::new(self.brokers.iter().map(|(id, reading)| (*id, reading.latest)).collect(), balance)
    }

    /// Returns the brokers' latest disk usage and average traffic.
    pub(super) fn averages<'a>(&self, balance: &'a Balance) -> Scales<'a> {
        let host = |reading: &Reading| Host { traffic: reading.traffic, ..reading.latest };
        Scales::new(self.brokers.iter().map(|(id, reading)| (*id, host(reading))).collect(), balance)
    }

    /// Returns a broker's heaviest partitions.
    pub(super) fn partitions(&self, broker: i32) -> impl Iterator<Item = (PartitionKey, Weight)> {
        let partitions = self.brokers.get(&broker).into_iter().flat_map(|reading| &reading.partitions);
        partitions.map(|(key, weight)| (*key, *weight))
    }
}

impl Reading {
    /// Returns a broker's load updated with a response. `looks` is the number of samples, including this one.
    fn next(before: Option<Reading>, answer: &Answer, looks: u64, is_after_move: bool) -> Reading {
        let parts = looks.clamp(1, AVERAGED);
        let average = |before: u64, now: u64| before.saturating_mul(parts - 1).saturating_add(now) / parts;
        let mut latest = Host::of(answer);
        let mut other = latest.used.saturating_sub(latest.logs);
        if let Some(before) = before.as_ref().filter(|before| is_after_move && before.other < other) {
            // Ignore moved logs that await deletion, or they would cause further moves off this broker.
            other = before.other;
            latest.used = latest.logs.saturating_add(other);
        }
        let before = before.unwrap_or_default();
        let partitions = answer.partitions.iter().map(|one| {
            let traffic = before.partitions.get(&one.key()).map_or(0, |weight| weight.traffic);
            (one.key(), Weight { size: one.size, traffic: average(traffic, one.traffic) })
        });
        Reading {
            latest,
            other,
            traffic: average(before.traffic, answer.traffic),
            partitions: partitions.collect(),
        }
    }
}
