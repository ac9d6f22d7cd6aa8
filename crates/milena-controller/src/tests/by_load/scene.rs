//! A cluster whose partitions have sizes and traffic, and whose brokers say so when they are asked.

use std::collections::BTreeMap;

use k8s_openapi::jiff::SignedDuration;
use milena_crds::balance::Balance;
use milena_crds::partition::PartitionState;
use milena_crds::{KafkaTopicSpec, names};
use milena_internal::usage::{Answer, Disk, Origin, PartitionUsage, heaviest};

use crate::tests::World;
use crate::tests::moves::settle;
use crate::tests::paused::annotate;
use crate::{Broker, Cluster, MOVE_REASONS};

pub(super) const MIB: u64 = 1 << 20;
pub(super) const GIB: u64 = 1 << 30;
/// Looks, one a minute, that a difference has to last by default.
pub(super) const LONG: usize = 15;

/// One partition: its replicas at first, its size and its traffic.
pub(super) type Partition = (Vec<i32>, u64, u64);

pub(super) struct Scene {
    pub world: World,
    /// By broker: the size of its disk, and what lies there beside logs.
    pub disks: BTreeMap<i32, (u64, u64)>,
    /// By partition of the topic `a`: size and traffic.
    pub loads: Vec<(u64, u64)>,
    /// By partition: how much of its traffic is produced in each zone.
    pub producers: BTreeMap<i32, Vec<(&'static str, u64)>>,
    /// A broker that does not answer.
    pub silent: Option<i32>,
    /// Questions that were asked.
    pub asked: usize,
}

impl Scene {
    /// Brokers with disks of so many GiB, and the topic `a`.
    pub fn new(disks: &[u64], partitions: &[Partition]) -> Self {
        let mut world = World::new(disks.len().try_into().unwrap());
        let cluster = world.cluster.clone().unwrap();
        // With Kafka's defaults: leadership goes back to the first replicas.
        world.set_cluster(Some(Cluster { config: BTreeMap::new(), ..cluster }));
        let spec = KafkaTopicSpec { replicas: None, ..World::spec(partitions.len().try_into().unwrap()) };
        world.create_with("a", spec, None);
        let assigned = (0..).zip(partitions.iter().map(|(replicas, ..)| replicas.clone()));
        annotate(&mut world, "a", names::ASSIGN, &milena_crds::moves::Moves(assigned.collect()).to_string());
        settle(&mut world);
        annotate(&mut world, "a", names::PINNED, "");
        let disks = (0..).zip(disks.iter().map(|size| (size * GIB, 0))).collect();
        let loads = partitions.iter().map(|(_, size, traffic)| (*size, *traffic)).collect();
        let mut scene = Self { world, disks, loads, producers: BTreeMap::new(), silent: None, asked: 0 };
        scene.change_brokers(|_, broker| broker.tells_usage = true);
        scene
    }

    pub fn change_brokers(&mut self, change: impl Fn(i32, &mut Broker)) {
        for (id, mut broker) in self.world.brokers.clone() {
            change(id, &mut broker);
            self.world.set_broker(id, broker);
        }
    }

    pub fn change_cluster(&mut self, change: impl FnOnce(&mut Cluster)) {
        let mut cluster = self.world.cluster.clone().unwrap();
        change(&mut cluster);
        self.world.set_cluster(Some(cluster));
    }

    pub fn states(&self) -> Vec<PartitionState> {
        self.world.states("a")
    }

    pub fn answer(&self, broker: i32) -> Answer {
        let topic = self.world.id("a");
        let all = (0..).zip(self.states()).zip(&self.loads);
        let partitions: Vec<PartitionUsage> = all
            .filter(|((_, state), _)| state.replicas.contains(&broker))
            .map(|((partition, state), (size, traffic))| {
                let traffic = if state.leader == Some(broker) { *traffic } else { 0 };
                PartitionUsage { topic, partition, size: *size, traffic }
            })
            .collect();
        let (size, other) = self.disks[&broker];
        let logs: u64 = partitions.iter().map(|one| one.size).sum();
        let origin = |one: &PartitionUsage| {
            let zones = self.producers.get(&one.partition).filter(|_| one.traffic > 0)?;
            let (zone, from_zone) = *zones.iter().find(|(_, rate)| *rate > one.traffic / 2)?;
            let here =
                zones.iter().find(|(zone, _)| self.world.brokers[&broker].rack.as_deref() == Some(zone));
            let (zone, from_here) = (zone.to_owned(), here.map_or(0, |(_, rate)| *rate));
            Some(Origin { topic, partition: one.partition, size: one.size, zone, from_zone, from_here })
        };
        Answer {
            origins: partitions.iter().filter_map(origin).collect(),
            broker,
            epoch: self.world.brokers[&broker].epoch,
            disks: vec![Disk { size, used: logs + other }],
            full: logs + other >= size / 100 * 99,
            logs,
            traffic: partitions.iter().map(|one| one.traffic).sum(),
            partitions: heaviest(partitions),
        }
    }

    /// A minute passes, and brokers answer what they are asked. Moves begin, and do not end yet.
    pub fn ask(&mut self) {
        // What was asked when the last moves ended.
        self.answer_questions();
        self.world.now += SignedDuration::from_mins(1);
        self.world.settle();
        self.answer_questions();
    }

    fn answer_questions(&mut self) {
        let asked = self.world.controller.wanted_usage();
        for broker in asked.iter().filter(|id| Some(**id) != self.silent) {
            let answer = self.answer(*broker);
            self.world.controller.apply_usage(answer);
        }
        if !asked.is_empty() {
            self.asked += asked.len();
            self.world.settle();
            // The plan that a deadline leads to at once.
            self.world.settle();
        }
    }

    /// So many minutes pass, and what begins to move in one has arrived by the next.
    pub fn pass(&mut self, minutes: usize) {
        for _ in 0..minutes {
            let before = self.moves().len();
            self.ask();
            let most = usize::try_from(Balance::default().moves_at_a_time).unwrap();
            assert!(self.moves().len() - before <= most, "a few at a time");
            let summary = self.world.controller.summary();
            if summary.moving + summary.under_replicated > 0 {
                settle(&mut self.world);
            }
        }
    }

    /// The Events of moves.
    pub fn moves(&self) -> Vec<String> {
        let moves = self.world.notes.iter().filter(|note| MOVE_REASONS.contains(&note.reason));
        moves.map(|note| format!("{}: {}", note.reason, note.message)).collect()
    }

    pub fn reason(&self) -> &'static str {
        self.world.controller.summary().balance.unwrap().reason
    }

    pub fn message(&self) -> String {
        self.world.controller.summary().balance.unwrap().message
    }

    /// By broker: MiB a second.
    pub fn traffic(&self) -> Vec<u64> {
        self.disks.keys().map(|id| self.answer(*id).traffic / MIB).collect()
    }

    /// By broker: the percentage of its disk that is used.
    pub fn percentages(&self) -> Vec<u64> {
        let states = self.states();
        let logs = |id: &i32| -> u64 {
            let here = states.iter().zip(&self.loads).filter(|(state, _)| state.replicas.contains(id));
            here.map(|(_, (size, _))| size).sum()
        };
        self.disks.iter().map(|(id, (size, other))| (logs(id) + other) * 100 / size).collect()
    }
}
