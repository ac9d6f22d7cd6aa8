//! A seeded simulation of mirrors under human error: wiping the source, re-creating its topics, adding,
//! deleting and re-creating mirrors, and restoring old backups of the custom resources.
//!
//! The simulation runs the real controller and this crate's real decision logic. Logs and the network are
//! modeled. Mirror plans and partition states reach the broker late and independently, and the operator's
//! writes of partition states may be applied at any later time.
//!
//! It checks that
//! - a record that only this cluster acknowledged stays readable,
//! - a mirrored record stays readable or restorable until the source's retention deletes it,
//! - a topic that was cut over is never mirrored again,
//! - no failback starts, because the simulation never requests one.

mod broker;
mod store;

use std::collections::{BTreeMap, BTreeSet};

use milena_crds::{
    mirror::{Phase, Serving},
    names,
};
use rand::{Rng as _, SeedableRng as _, rngs::StdRng};
use uuid::Uuid;

use broker::Broker;
use store::{Backup, Store};

const TOPICS: [&str; 3] = ["a", "b", "c"];
const MIRRORS: [&str; 2] = ["first", "second"];
const PARTITIONS: i32 = 2;

/// A log of unique record values, indexed by offset.
#[derive(Clone, Default)]
struct Log {
    start: usize,
    records: Vec<u64>,
}

/// The source's topics by name, with their ids and logs. Its cluster id never changes.
type Source = BTreeMap<&'static str, (Uuid, BTreeMap<i32, Log>)>;

/// The records that must not disappear, and the notable events that have occurred in the simulation.
#[derive(Default)]
struct Ledger {
    last_record: u64,
    local: BTreeSet<u64>,
    mirrored: BTreeSet<u64>,
    events: BTreeSet<String>,
}

impl Ledger {
    fn new_record(&mut self) -> u64 {
        self.last_record += 1;
        self.last_record
    }
}

struct Run {
    seed: u64,
    random: StdRng,
    source: Source,
    store: Store,
    broker: Broker,
    backup: Backup,
    ledger: Ledger,
    expired: BTreeSet<u64>,
    cut_over: BTreeSet<Uuid>,
}

impl Run {
    fn new(seed: u64) -> Run {
        let store = Store::new(seed.is_multiple_of(2));
        Run {
            seed,
            random: StdRng::seed_from_u64(seed),
            source: Source::new(),
            broker: Broker::default(),
            backup: store.back_up(),
            store,
            ledger: Ledger::default(),
            expired: BTreeSet::new(),
            cut_over: BTreeSet::new(),
        }
    }

    fn step(&mut self) {
        let topic = TOPICS[self.random.random_range(0..TOPICS.len())];
        let index = self.random.random_range(0..PARTITIONS);
        match self.random.random_range(0..100) {
            0..15 => self.broker.see_plans(&self.store),
            15..30 => self.broker.see_topics(&self.store),
            30..45 => self.store.step_mirrors(self.broker.reports(&self.source), &mut self.ledger),
            45..55 => self.store.write_switches(self.random.random_bool(0.8)),
            55..65 => self.broker.compare_topics(&self.source, &mut self.store, &mut self.ledger),
            65..75 => self.broker.compare_claims(&self.source),
            75..85 => self.broker.fetch(&self.source, &mut self.ledger),
            85..89 => {
                // Produce mostly to topics that a mirror has started to claim, because that is when
                // records could be lost.
                if self.broker.has_seen_mirror(topic) || self.random.random_bool(0.05) {
                    self.broker.produce(topic, index, &mut self.source, &mut self.ledger);
                }
            }
            89..95 => self.use_source(topic, index),
            _ => self.operate(topic),
        }
    }

    fn use_source(&mut self, topic: &'static str, index: i32) {
        let id = Uuid::from_u128(self.random.random());
        let log = self.source.entry(topic).or_insert((id, BTreeMap::new())).1.entry(index).or_default();
        log.records.extend([self.ledger.new_record(), self.ledger.new_record()]);
        if self.random.random_bool(0.3) {
            log.start = self.random.random_range(log.start..=log.records.len());
            self.expired.extend(&log.records[..log.start]);
        }
    }

    fn operate(&mut self, topic: &'static str) {
        let mirror = MIRRORS[usize::from(self.random.random_bool(0.3))];
        match self.random.random_range(0..24) {
            0 => self.source.clear(),
            1 => drop(self.source.remove(topic)),
            2..6 => self.store.create_topic(topic, None),
            6..10 => self.store.create_mirror(mirror),
            10 => self.store.delete_mirror(mirror),
            11 => {
                self.store.delete_mirror(mirror);
                self.store.create_mirror(mirror);
            }
            12 => self.store.change_mirror(mirror, |object| object.spec.serving = Serving::Here),
            13 if self.random.random_bool(0.3) => {
                self.store.annotate(mirror, names::CUT_WITHOUT_SOURCE, "true")
            }
            14..16 => {
                if let Some(token) = self.broker.deletion_token(mirror) {
                    self.store.annotate(mirror, names::CONFIRM_DELETIONS, &token);
                    self.ledger.events.insert("Confirmed".to_owned());
                }
            }
            16..18 => self.backup = self.store.back_up(),
            18 => self.store.restore(&self.backup),
            19 => self.store.restart_operator(),
            20 => {
                self.store.restart_broker();
                self.broker.restart(&self.store);
            }
            _ => {}
        }
    }

    fn check_ownership(&mut self) {
        let seed = self.seed;
        for topic in self.store.image().topics.values() {
            let is_local = topic.partitions.iter().flatten().all(|state| state.mirror.is_none());
            assert!(
                is_local || !self.cut_over.contains(&topic.id),
                "seed {seed}: {} follows again",
                topic.name
            );
        }
        // Also ask the broker which topics were cut over. Restoring a backup can remove the annotations that
        // show a cutover, and then only the broker remembers it.
        self.cut_over.extend(self.broker.cut_over_topics());
        let mut phases = self.store.records.values().map(|record| record.plan.phase);
        assert!(!phases.any(|phase| phase == Phase::Returning), "seed {seed}: unrequested failback");
    }

    fn check_records(&self) {
        let (seed, image) = (self.seed, self.store.image());
        let readable = self.broker.records_of(|id| image.topic_by_id(id).is_some());
        let restorable = self.broker.records_of(|id| image.soft_deleted.contains_key(&id));
        assert!(self.ledger.local.is_subset(&readable), "seed {seed}: an acknowledged record is gone");
        let is_kept = |record| [&readable, &restorable, &self.expired].iter().any(|set| set.contains(record));
        assert!(self.ledger.mirrored.iter().all(is_kept), "seed {seed}: a mirrored record is gone");
    }
}

fn simulate(seeds: std::ops::Range<u64>) {
    let mut events = BTreeSet::new();
    for seed in seeds {
        let mut run = Run::new(seed);
        for step in 1..=1_500 {
            run.step();
            run.check_ownership();
            if step % 50 == 0 {
                run.check_records();
            }
        }
        events.append(&mut run.ledger.events);
    }
    for event in [
        "Claimed",
        "SoftDeleted",
        "SourceLostTopics",
        "DeletionsConfirmed",
        "TopicExists",
        "TopicsCutOver",
        "AlreadyCutOver",
        "CutDone",
        "CutWithoutSource",
    ] {
        assert!(events.contains(event), "no run reached {event}: {events:?}");
    }
}

#[test]
fn operator_mistakes_lose_no_records() {
    simulate(0..40);
}

#[test]
#[ignore = "takes minutes"]
fn operator_mistakes_lose_no_records_in_many_runs() {
    simulate(40..600);
}
