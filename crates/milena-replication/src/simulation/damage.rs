//! Damaged records and their repair from other replicas (safety rule 26).

use milena_test_support::random::Random;

use super::checker::Violation;
use super::log::Record;
use super::rules::Broken;
use super::world::World;
use crate::{Lineage, LogView};

/// A record in one replica's log.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
struct Stored {
    broker: usize,
    partition: usize,
    offset: i64,
    record: Record,
}

/// The damaged records. The logs keep their values, so that repairs can be checked.
#[derive(Default)]
pub(crate) struct Damage {
    /// `None` in runs without damage.
    rng: Option<Random>,
    records: Vec<Stored>,
    pub repairs: u64,
}

impl Damage {
    pub(crate) fn new(seed: u64) -> Damage {
        Damage { rng: Some(Random::new(!seed)), ..Damage::default() }
    }

    /// Ends the damage that has no good copy, as an administrator would.
    pub(crate) fn clear(&mut self) {
        self.records.clear();
    }
}

impl World {
    /// Returns a record unless it is damaged.
    pub(crate) fn intact_record(&self, broker: usize, partition: usize, offset: i64) -> Option<Record> {
        let record = self.nodes[broker].disk.logs[partition].record(offset)?;
        (!self.damage.records.contains(&Stored { broker, partition, offset, record })).then_some(record)
    }

    /// May damage a record, and tries to repair all damaged records from one random replica.
    pub(crate) fn damage_and_repair(&mut self) {
        let Some(rng) = &mut self.damage.rng else { return };
        let (broker, source) = (rng.below(self.nodes.len()), rng.below(self.nodes.len()));
        let partition = rng.below(self.partitions);
        let log = &self.nodes[broker].disk.logs[partition];
        // Logs differ near their ends.
        let offset = log.log_end() - rng.within(1, 4);
        if let Some(record) = log.record(offset).filter(|_| rng.percent(5)) {
            self.damage.records.push(Stored { broker, partition, offset, record });
            self.trace(|| format!("offset {offset} of partition {partition} is damaged on broker {broker}"));
        }
        for damaged in self.damage.records.clone() {
            let log = &self.nodes[damaged.broker].disk.logs[damaged.partition];
            if log.record(damaged.offset) != Some(damaged.record) || self.repair(damaged, source).is_some() {
                self.damage.records.retain(|other| *other != damaged);
            }
        }
    }

    fn repair(&mut self, damaged: Stored, source: usize) -> Option<()> {
        let copy = Stored {
            broker: source,
            record: self.intact_record(source, damaged.partition, damaged.offset)?,
            ..damaged
        };
        if !self.lineage(damaged)?.matches(self.lineage(copy)?) && self.broken != Some(Broken::RepairLineage)
        {
            return None;
        }
        if copy.record != damaged.record && !self.checker.is_void(damaged.partition) {
            self.checker.find(Violation::TwoValues, format!("{damaged:?} was repaired with {copy:?}"));
        }
        self.damage.repairs += 1;
        Some(())
    }

    fn lineage(&self, stored: Stored) -> Option<Lineage> {
        let process = self.nodes[stored.broker].process.as_ref()?;
        let part = &process.parts[stored.partition];
        Some(Lineage::of(
            process.me,
            part.replica.state()?,
            Some(stored.record.epoch),
            stored.offset < part.high_watermark,
        ))
    }
}
