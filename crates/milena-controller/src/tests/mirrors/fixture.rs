//! A test cluster with the mirror `old`, its persisted state, and scripted broker reports.

use std::sync::Arc;
use std::time::Duration;

use milena_crds::mirror::{
    ClientProperties, Lag, MirrorFindings, MirrorPlan, MirrorRecords, MirrorReport, MirrorSource, Patterns,
    Phase, ReadyPartition, Serving,
};
use milena_crds::partition::{PartitionKey, PartitionState};
use milena_crds::{KafkaMirror, KafkaMirrorSpec, KafkaMirrorStatus, names};

use crate::mirrors::{MirrorEvent, MirrorStep, Mirrors, Now, Reports, WantedMirror};
use crate::tests::World;

pub(crate) const NAME: &str = "old";

pub(crate) struct Fixture {
    pub world: World,
    pub wanted: Vec<WantedMirror>,
    pub records: MirrorRecords,
    pub rounds: Mirrors,
    pub events: Vec<MirrorEvent>,
    pub clock: Duration,
}

pub(crate) fn mirror(name: &str, topics: &[&str]) -> WantedMirror {
    let spec = KafkaMirrorSpec {
        cluster: "demo".to_owned(),
        source: MirrorSource::default(),
        topics: Patterns(topics.iter().map(|topic| (*topic).to_owned()).collect()),
        groups: Patterns::all(),
        transactional_ids: Patterns::all(),
        serving: Serving::Source,
        bytes_per_second: None,
        keep_source_in_step: true,
        skip_checks: Patterns::default(),
    };
    WantedMirror { object: Arc::new(KafkaMirror::new(name, spec)), client: Ok(ClientProperties::default()) }
}

impl Fixture {
    /// Creates two brokers, the mirrored topic `orders` with two partitions, the coordinators' topics, and
    /// the local topic `own`.
    pub(crate) fn new() -> Self {
        let mut fixture = Self {
            world: World::new(2),
            wanted: vec![mirror(NAME, &["orders*"])],
            records: MirrorRecords::new(),
            rounds: Mirrors::default(),
            events: Vec::new(),
            clock: Duration::ZERO,
        };
        fixture.step(&Reports::new());
        fixture.create_mirrored("orders", 2);
        for topic in ["__consumer_offsets", "__transaction_state", "own"] {
            fixture.world.create(topic, 1);
        }
        fixture.world.settle();
        fixture
    }

    pub(crate) fn create_mirrored(&mut self, topic: &str, partitions: i32) {
        let spec = milena_crds::KafkaTopicSpec { replicas: Some(2), ..World::spec(partitions) };
        self.world.create_with(topic, spec, None);
        self.world.change(topic, |topic| {
            topic
                .metadata
                .annotations
                .get_or_insert_default()
                .insert(names::MIRROR.to_owned(), NAME.to_owned());
        });
    }

    pub(crate) fn object(&mut self) -> &mut KafkaMirror {
        Arc::make_mut(&mut self.wanted[0].object)
    }

    pub(crate) fn set_serving(&mut self, serving: Serving, without_source: bool) {
        let event = (names::CUT_WITHOUT_SOURCE.to_owned(), without_source.to_string());
        self.object().spec.serving = serving;
        self.object().metadata.annotations = Some([event].into());
    }

    pub(crate) fn plan(&self) -> &MirrorPlan {
        &self.records[NAME].plan
    }

    pub(crate) fn now(&self) -> Now {
        Now { monotonic: self.clock, wall: self.world.now }
    }

    /// Returns every partition with its topic name.
    pub(crate) fn partitions(&self) -> Vec<(&str, PartitionKey, PartitionState)> {
        let of_topic = |name: &String| {
            let topic_id = self.world.id(name);
            let all = self.world.controller.partitions(topic_id).into_iter();
            all.map(move |(partition, state)| (PartitionKey { topic_id, partition }, state))
        };
        self.world
            .topics
            .keys()
            .flat_map(|name| of_topic(name).map(|(key, state)| (name.as_str(), key, state)))
            .collect()
    }

    /// Returns whether each partition of a topic follows the source.
    pub(crate) fn flags(&self, topic: &str) -> Vec<bool> {
        self.world.states(topic).iter().map(|state| state.mirror.is_some()).collect()
    }

    /// Returns reports in which every broker has applied the latest mirror plan, and all partitions are ready
    /// except those of the `late` topics.
    pub(crate) fn reports(&self, late: &[&str]) -> Reports {
        let report = |broker: i32| {
            let mut found = MirrorFindings::default();
            for (topic, key, state) in
                self.partitions().into_iter().filter(|(.., state)| state.leader == Some(broker))
            {
                found.lag.insert(topic.to_owned(), Lag::default());
                if !late.contains(&topic) {
                    found.ready.push(ReadyPartition(key.topic_id, key.partition, state.leader_epoch));
                }
            }
            let MirrorPlan { phase, round, .. } = *self.plan();
            MirrorReport { name: NAME.to_owned(), phase: Some(phase), round, found, ends: Vec::new() }
        };
        self.world.brokers.keys().map(|id| (*id, vec![report(*id)])).collect()
    }

    /// Advances the mirror by one step and applies the results.
    pub(crate) fn step(&mut self, reports: &Reports) -> MirrorStep {
        let now = self.now();
        let step = self.rounds.step(&self.world.controller, &self.wanted, &self.records, reports, now);
        self.records = step.records.clone();
        self.world.controller.permit_switches(step.switches.clone());
        self.show_records();
        self.world.settle();
        self.events.extend(step.events.clone());
        for mirror in &mut self.wanted {
            let object = Arc::make_mut(&mut mirror.object);
            object.status = step.statuses.get(object.metadata.name.as_deref().unwrap()).cloned();
        }
        step
    }

    pub(crate) fn show_records(&mut self) {
        let names = self.wanted.iter().filter_map(|mirror| mirror.object.metadata.name.as_deref());
        self.world.controller.apply_mirrors(&self.records, names);
    }

    /// Advances the mirror by `count` steps in which only the `late` topics are not ready, and returns the
    /// phase after each step.
    pub(crate) fn steps(&mut self, count: usize, late: &[&str]) -> Vec<Phase> {
        let mut step = |_| {
            self.step(&self.reports(late));
            self.plan().phase
        };
        (0..count).map(&mut step).collect()
    }

    pub(crate) fn status(&self) -> &KafkaMirrorStatus {
        self.wanted[0].object.status.as_ref().unwrap()
    }

    /// Returns the reason and message of the `Ready` condition.
    pub(crate) fn ready(&self) -> (&str, &str) {
        let ready = &self.status().conditions[0];
        (&ready.reason, &ready.message)
    }
}
