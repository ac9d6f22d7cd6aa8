//! A randomized test of mirror cutover and failback. Two operators pause and restart, brokers see mirror
//! plans late, leaders change, and `spec.serving` changes often. No partition may switch between mirrored and
//! local while one cluster has a record that the other lacks (safety rule 15).

use std::collections::BTreeMap;
use std::time::Duration;

use milena_crds::mirror::{MirrorPlan, MirrorRecords, MirrorReport, Phase, ReadyPartition, Serving};
use milena_crds::partition::{PartitionKey, PartitionState};
use milena_test_support::random::Random;

use super::fixture::{Fixture, NAME};
use crate::mirrors::{MirrorStep, Mirrors, Reports, Switch, WantedMirror};

#[derive(Default)]
struct Operator {
    rounds: Mirrors,
    /// The KafkaMirrors as this operator last read them.
    wanted: Vec<WantedMirror>,
    /// The mirrors' persisted state and its version, as this operator last read them.
    read: (MirrorRecords, u32),
    reports: Reports,
    decided: Option<MirrorStep>,
    permitted: Vec<Switch>,
}

struct Run {
    fixture: Fixture,
    version: u32,
    operators: [Operator; 2],
    /// The mirror plan that each broker acts on.
    plans: [MirrorPlan; 2],
    /// Partitions in which the source cluster or the local cluster has a record that the other lacks. The
    /// value says whether the partition was being mirrored from the source when that record was written.
    unshared: BTreeMap<PartitionKey, bool>,
    random: Random,
}

impl Run {
    fn new(seed: u64) -> Self {
        let fixture = Fixture::new();
        let plans = [fixture.plan().clone(), fixture.plan().clone()];
        let mut run = Self {
            fixture,
            version: 0,
            operators: Default::default(),
            plans,
            unshared: BTreeMap::new(),
            random: Random::new(seed),
        };
        (0..2).for_each(|operator| run.read(operator));
        run
    }

    fn read(&mut self, operator: usize) {
        let operator = &mut self.operators[operator];
        (operator.wanted, operator.read) =
            (self.fixture.wanted.clone(), (self.fixture.records.clone(), self.version));
        operator.decided = None;
    }

    fn report(&self, broker: i32) -> MirrorReport {
        let plan = &self.plans[usize::try_from(broker).unwrap()];
        let mut report = MirrorReport {
            name: NAME.to_owned(),
            phase: Some(plan.phase),
            round: plan.round,
            ..Default::default()
        };
        for (_, key, state) in self.fixture.partitions() {
            if state.leader == Some(broker) && !self.unshared.contains_key(&key) {
                report.found.ready.push(ReadyPartition(key.topic_id, key.partition, state.leader_epoch));
            }
        }
        report
    }

    /// Runs an operator's next action.
    fn work(&mut self, index: usize) {
        let now = self.fixture.now();
        if !self.operators[index].permitted.is_empty() {
            let mut permitted = std::mem::take(&mut self.operators[index].permitted);
            // Switch only some of the partitions between mirrored and local, as when the operator pauses
            // between its writes of KafkaPartitions objects.
            permitted.truncate(1 + self.random.below(3));
            self.fixture.world.controller.permit_switches(permitted);
            self.fixture.world.settle();
        } else if let Some(step) = self.operators[index].decided.take() {
            if self.operators[index].read.1 == self.version {
                self.version += u32::from(step.records != self.fixture.records);
                (self.fixture.records, self.operators[index].permitted) = (step.records, step.switches);
                self.fixture.events.extend(step.events);
                self.fixture.show_records();
            }
            self.read(index);
        } else if self.operators[index].reports.is_empty() {
            self.operators[index].reports =
                (0..2).map(|broker| (broker, vec![self.report(broker)])).collect();
        } else {
            let Operator { rounds, wanted, read, reports, decided, .. } = &mut self.operators[index];
            *decided = Some(rounds.step(
                &self.fixture.world.controller,
                wanted,
                &read.0,
                &std::mem::take(reports),
                now,
            ));
        }
    }

    fn orders(&self) -> impl Iterator<Item = (PartitionKey, PartitionState)> + use<> {
        let topic_id = self.fixture.world.id("orders");
        let all = self.fixture.world.controller.partitions(topic_id).into_iter();
        all.map(move |(partition, state)| (PartitionKey { topic_id, partition }, state))
    }

    fn write(&mut self, partition: usize) {
        let Some((key, state)) = self.orders().nth(partition) else { return };
        let Some(leader) = state.leader else { return };
        let is_taken = match (state.mirror.is_some(), self.plans[usize::try_from(leader).unwrap()].phase) {
            (true, phase) => matches!(phase, Phase::Following | Phase::Draining),
            (false, phase) => phase != Phase::Returning,
        };
        if is_taken {
            self.unshared.insert(key, state.mirror.is_some());
        }
    }

    fn act(&mut self, sleeper: usize) {
        let (one, partition) = (self.random.below(2), self.random.below(2));
        match self.random.below(100) {
            0..45 => self.work(1 - sleeper),
            45..47 if self.operators[sleeper].permitted.is_empty() => self.work(sleeper),
            45..47 => {}
            47..67 => self.plans[one] = self.fixture.plan().clone(),
            67..80 => self.write(partition),
            80..90 => self.unshared.clear(),
            90..92 => self.fixture.set_serving([Serving::Source, Serving::Here][one], false),
            92..94 => self.fixture.clock += Duration::from_secs(3),
            94 => {
                self.operators[one] = Operator::default();
                self.read(one);
            }
            _ => {
                let broker = i32::try_from(one).unwrap();
                self.fixture.world.set_broker(
                    broker,
                    crate::Broker { draining: true, ..self.fixture.world.brokers[&broker].clone() },
                );
                self.fixture.world.settle();
                self.fixture.world.start(broker, true);
                self.fixture.world.settle();
            }
        }
    }

    fn check(&self, seed: u64) {
        let record = &self.fixture.records[NAME];
        for (key, state) in self.orders() {
            let follows = state.mirror.is_some();
            assert!(
                self.unshared.get(&key).is_none_or(|then| *then == follows),
                "seed {seed}: a record is lost"
            );
            let is_here = matches!(record.plan.phase, Phase::Here | Phase::Returning);
            assert!(record.decided || follows != is_here, "seed {seed}: {state} in {record:?}");
        }
    }
}

#[test]
fn cutover_and_failback_lose_no_records() {
    let mut done: BTreeMap<String, usize> = BTreeMap::new();
    for seed in 0..24 {
        let (mut run, mut sleeper) = (Run::new(seed), 0);
        for _ in 0..1_000 {
            // Pause an operator with high probability when it is about to switch partitions between mirrored
            // and local. The most dangerous case is an operator that resumes much later and then writes the
            // switch.
            let is_permitted = run.operators.each_ref().map(|operator| !operator.permitted.is_empty());
            if run.random.below(if is_permitted[1 - sleeper] && !is_permitted[sleeper] { 2 } else { 200 })
                == 0
            {
                sleeper = 1 - sleeper;
            }
            run.act(sleeper);
            run.check(seed);
        }
        // Stop injecting faults. The mirror must then end up in the phase that `spec.serving` asks for.
        for _ in 0..100 {
            run.plans.fill(run.fixture.plan().clone());
            run.unshared.clear();
            run.fixture.clock += Duration::from_secs(1);
            run.work(0);
        }
        run.check(seed);
        let desired =
            if run.fixture.object().spec.serving == Serving::Here { Phase::Here } else { Phase::Following };
        assert_eq!(run.fixture.plan().phase, desired, "seed {seed}");
        run.fixture.events.iter().for_each(|event| *done.entry(event.reason.clone()).or_default() += 1);
    }
    for reason in ["CutDone", "CutGivenUp", "ReturnDone", "ReturnGivenUp"] {
        assert!(done.contains_key(reason), "no run produced {reason}: {done:?}");
    }
}
