//! What the looks at brokers came to: their last figures, their traffic on average, and for how long each has differed.

use std::collections::BTreeMap;

use k8s_openapi::jiff::{SignedDuration, Timestamp};
use milena_crds::balance::Balance;
use milena_crds::partition::PartitionKey;
use milena_internal::usage::Answer;

use super::origins::Origins;
use super::scales::{Host, Resource, Scales, Weight};

/// Traffic is averaged over about so many looks.
const AVERAGED: u64 = 4;
/// Nothing moves before so many looks have shown what the last moves have led to.
const LOOKS_BETWEEN_MOVES: u64 = 3;
/// A look without a difference takes back so many with one: bursts add up to nothing, and a lull does not undo an hour.
const LULL: i64 = 2;
/// For so long after a move its old log may still be on its way out of a disk.
const REMOVAL: SignedDuration = SignedDuration::from_mins(10);

/// What is known of the load of all brokers.
#[derive(Debug, Default)]
pub(super) struct Readings {
    brokers: BTreeMap<i32, Reading>,
    /// In how many looks a broker had too much.
    lasted: BTreeMap<(Resource, i32), i64>,
    /// In more than so many it has lasted long enough.
    needed: i64,
    /// Looks that the averages are of.
    looks: u64,
    /// The next look tells of a time in which leaders changed.
    is_interrupted: bool,
    last_move: Option<Timestamp>,
    /// Which zones records come from.
    pub(super) origins: Origins,
}

#[derive(Debug, Default)]
struct Reading {
    latest: Host,
    /// What lies on its disks beside the logs that it serves.
    other: u64,
    /// Its traffic on average.
    traffic: u64,
    /// Its heaviest partitions, with their traffic on average.
    partitions: BTreeMap<PartitionKey, Weight>,
}

impl Readings {
    /// Nothing of what was measured counts any more.
    pub(super) fn forget(&mut self) {
        *self = Self { last_move: self.last_move, ..Self::default() };
    }

    /// Traffic is averaged anew, from the look after the next one.
    pub(super) fn interrupt(&mut self) {
        (self.looks, self.is_interrupted) = (0, true);
    }

    /// Partitions move now.
    pub(super) fn note_moves(&mut self, now: Timestamp) {
        self.interrupt();
        self.last_move = Some(now);
    }

    /// Takes in one look. A difference is due once it was seen in more than `needed`.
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
                // Moves go on to half of what is tolerated, or they would begin again with the next small change.
                true if scales.is_worth_moves(resource, id) => *lasted,
                true => 0,
                false if scales.difference(resource, id).is_some() => *lasted + 1,
                false => (*lasted - LULL).max(0),
            };
        }
    }

    /// Brokers that have had too much of something for long enough; disks first.
    pub(super) fn due(&self) -> Vec<(Resource, i32)> {
        self.lasted.iter().filter(|(_, lasted)| **lasted > self.needed).map(|(what, _)| *what).collect()
    }

    /// Whether enough was measured since partitions moved last.
    pub(super) fn are_settled(&self) -> bool {
        self.looks >= LOOKS_BETWEEN_MOVES
    }

    /// Differences that are within the tolerance again have to last anew.
    pub(super) fn end_tolerated(&mut self, scales: &Scales<'_>) {
        let needed = self.needed;
        self.lasted.retain(|(resource, id), lasted| {
            *lasted <= needed || scales.difference(*resource, *id).is_some()
        });
    }

    /// The brokers as the last look showed them.
    pub(super) fn latest<'a>(&self, balance: &'a Balance) -> Scales<'a> {
        Scales::new(self.brokers.iter().map(|(id, reading)| (*id, reading.latest)).collect(), balance)
    }

    /// The same, with their traffic on average.
    pub(super) fn averages<'a>(&self, balance: &'a Balance) -> Scales<'a> {
        let host = |reading: &Reading| Host { traffic: reading.traffic, ..reading.latest };
        Scales::new(self.brokers.iter().map(|(id, reading)| (*id, host(reading))).collect(), balance)
    }

    /// The heaviest partitions of a broker.
    pub(super) fn partitions(&self, broker: i32) -> impl Iterator<Item = (PartitionKey, Weight)> {
        let partitions = self.brokers.get(&broker).into_iter().flat_map(|reading| &reading.partitions);
        partitions.map(|(key, weight)| (*key, *weight))
    }
}

impl Reading {
    /// What is known of a broker after its answer in the last of so many `looks`.
    fn next(before: Option<Reading>, answer: &Answer, looks: u64, is_after_move: bool) -> Reading {
        let parts = looks.clamp(1, AVERAGED);
        let average = |before: u64, now: u64| before.saturating_mul(parts - 1).saturating_add(now) / parts;
        let mut latest = Host::of(answer);
        let mut other = latest.used.saturating_sub(latest.logs);
        if let Some(before) = before.as_ref().filter(|before| is_after_move && before.other < other) {
            // Or more would move off a broker for logs that have left it already.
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
