//! The brokers, and what they would host if the planned changes were made.

use std::collections::BTreeMap;

use milena_crds::balance::Balance;

use super::counts::{Following, Load};
use crate::broker::{Broker, Brokers, Liveness};

/// Lower bound of [`Model::typical_size`], in bytes. Much smaller logs are placed by their number alone.
const MIN_TYPICAL_SIZE: i64 = 16 << 20;

/// Whether a broker can receive replicas, from best to worst.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Availability {
    #[default]
    Up,
    /// The broker is handing over its leadership.
    Stopping,
    Down,
    /// The broker is being drained or removed.
    Leaving,
}

impl Availability {
    pub(crate) fn of(broker: Option<&Broker>, is_leaving: bool) -> Self {
        match broker.filter(|broker| broker.liveness == Liveness::Alive) {
            _ if is_leaving => Self::Leaving,
            None => Self::Down,
            Some(broker) if broker.draining => Self::Stopping,
            Some(_) => Self::Up,
        }
    }
}

/// The bytes that may still be copied to a broker. They are negative if the broker is too full already.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Space {
    pub(crate) total: i64,
    /// The space on the emptiest volume. A log cannot span volumes.
    pub(crate) largest: i64,
    /// The size of all volumes.
    pub(crate) capacity: i64,
}

impl Space {
    pub(crate) fn fits(self, size: i64) -> bool {
        size <= self.total.min(self.largest)
    }
}

/// The measured load of one broker.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct BrokerLoad {
    pub(crate) space: Option<Space>,
    /// Used disk space, in bytes.
    pub(crate) used: u64,
    /// The part of `used` that partition logs occupy, in bytes.
    pub(crate) logs: u64,
    pub(crate) traffic: u64,
    /// Whether a disk is too full to accept records. Such a broker receives no load.
    pub(crate) is_full: bool,
}

/// The replicas of a partition that placement may change.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) enum Mobility {
    #[default]
    Free,
    /// The preferred leader stays.
    Followers,
    /// A user chose the replicas and their order. Only a drain replaces one.
    Pinned,
    /// Nothing changes.
    Paused,
}

/// A partition as placement sees it.
#[derive(Clone, Debug, Default)]
pub(crate) struct Partition {
    pub(crate) index: i32,
    /// Size of one replica, in bytes.
    pub(crate) size: i64,
    /// The leader's traffic, in bytes per second.
    pub(crate) traffic: i64,
    /// Whether the leader should stay in its zone, because most records are produced there.
    pub(crate) is_near_producers: bool,
    /// The brokers that have the log or are already copying it.
    pub(crate) stored: Vec<i32>,
    /// The brokers that a running reassignment removes. They still have the log.
    pub(crate) removing: Vec<i32>,
    /// The planned replicas: the preferred leader, its successor, and the other followers.
    pub(crate) replicas: Vec<i32>,
    pub(crate) mobility: Mobility,
    /// The default replication factor, if the partition should get replicas to reach it.
    pub(crate) raised_to: Option<usize>,
    /// The number of remaining brokers, if the partition has more replicas and a drain may drop the surplus.
    pub(crate) lowered_to: Option<usize>,
}

impl Partition {
    /// Creates a partition without planned changes.
    pub(crate) fn new(index: i32, replicas: Vec<i32>, size: i64, mobility: Mobility) -> Self {
        Self { index, size, stored: replicas.clone(), replicas, mobility, ..Self::default() }
    }

    /// Returns the brokers that would have to copy the log.
    pub(crate) fn receivers(&self) -> impl Iterator<Item = i32> {
        self.replicas.iter().copied().filter(|id| !self.is_on(*id))
    }

    /// Returns the brokers that would lose their replica.
    pub(crate) fn donors(&self) -> impl Iterator<Item = i32> {
        self.stored.iter().copied().filter(|id| !self.replicas.contains(id))
    }

    pub(super) fn is_on(&self, broker: i32) -> bool {
        self.stored.contains(&broker) || self.removing.contains(&broker)
    }

    pub(super) fn may_move(&self, position: usize) -> bool {
        self.mobility == Mobility::Free || self.mobility == Mobility::Followers && position > 0
    }
}

/// A broker as placement sees it.
#[derive(Debug, Default)]
pub(super) struct Host {
    pub(super) id: i32,
    /// The zone and the node, each identified by its first broker.
    pub(super) zone: Option<i32>,
    pub(super) node: Option<i32>,
    pub(super) availability: Availability,
    /// `None` if the broker has not reported it. Replicas that move away add nothing, so a plan fits in
    /// whichever order its moves finish.
    pub(super) space: Option<Space>,
    pub(super) bytes: i64,
    /// The disk space used by anything but logs. Only load balancing measures it.
    pub(super) other_bytes: i64,
    pub(super) traffic: i64,
    pub(super) replicas: i64,
    pub(super) leaders: i64,
    /// The counts of the selected topic.
    pub(super) topic_replicas: i64,
    pub(super) topic_leaders: i64,
    following: BTreeMap<i32, Following>,
}

impl Host {
    /// Returns how many of `leader`'s partitions this broker follows.
    pub(super) fn following(&self, leader: i32) -> Following {
        self.following.get(&leader).copied().unwrap_or_default()
    }
}

/// The cluster with all planned changes. It works on one topic at a time, the *selected* topic.
#[derive(Debug)]
pub(crate) struct Model {
    pub(super) hosts: BTreeMap<i32, Host>,
    /// The number of bytes that weigh as much as one more replica.
    pub(super) typical_size: i64,
    /// The values of [`Host::zone`], by name.
    pub(super) zones: BTreeMap<String, i32>,
    /// The tolerances for disk usage and traffic, if load is balanced.
    pub(super) tolerances: Option<Balance>,
}

impl Model {
    /// Creates a model of empty brokers.
    pub(crate) fn new(
        brokers: &Brokers,
        members: impl Iterator<Item = (i32, Availability, Option<Space>)>,
    ) -> Self {
        let (mut zones, mut nodes) = (BTreeMap::new(), BTreeMap::new());
        let hosts = members.map(|(id, availability, space)| {
            let broker = brokers.get(&id);
            let zone = broker.and_then(|it| it.rack.clone()).map(|name| *zones.entry(name).or_insert(id));
            let node = broker.and_then(|it| it.node.as_ref()).map(|name| *nodes.entry(name).or_insert(id));
            (id, Host { id, zone, node, availability, space, ..Host::default() })
        });
        Self { hosts: hosts.collect(), typical_size: MIN_TYPICAL_SIZE, zones, tolerances: None }
    }

    pub(crate) fn with_tolerances(self, tolerances: Option<&Balance>) -> Self {
        Self { tolerances: tolerances.cloned(), ..self }
    }

    /// Replaces the brokers' bytes, space and traffic with measurements.
    pub(crate) fn with_measurements(mut self, loads: impl Iterator<Item = (i32, BrokerLoad)>) -> Self {
        for (id, load) in loads {
            let Some(host) = self.hosts.get_mut(&id) else { continue };
            (host.bytes, host.other_bytes) = (signed(load.logs), signed(load.used) - signed(load.logs));
            (host.space, host.traffic) = (load.space, signed(load.traffic));
            if load.is_full {
                host.availability = host.availability.max(Availability::Stopping);
            }
        }
        self.update_typical_size();
        self
    }

    /// Fills the brokers from their totals, which is much faster than adding every partition.
    pub(crate) fn with_load(mut self, load: &Load, bytes: impl Fn(i32) -> i64) -> Self {
        for host in self.hosts.values_mut() {
            let share = load.share(host.id);
            (host.replicas, host.leaders) = (signed(share.replicas), signed(share.leaders));
            (host.bytes, host.following) = (bytes(host.id), load.followed_by(host.id).collect());
        }
        self.update_typical_size();
        self
    }

    pub(super) fn update_typical_size(&mut self) {
        let bytes = self.hosts.values().map(|host| host.bytes).fold(0, i64::saturating_add);
        let replicas: i64 = self.hosts.values().map(|host| host.replicas).sum();
        self.typical_size = (bytes / replicas.max(1)).max(MIN_TYPICAL_SIZE);
    }

    /// Selects the topic whose partitions have these replicas.
    pub(crate) fn select_topic(&mut self, partitions: impl Iterator<Item = impl AsRef<[i32]>>) {
        self.select_topic_by_counts(|_| 0);
        for replicas in partitions {
            for (position, id) in replicas.as_ref().iter().enumerate() {
                let Some(host) = self.hosts.get_mut(id) else { continue };
                host.topic_replicas += 1;
                host.topic_leaders += i64::from(position == 0);
            }
        }
    }

    /// Selects a topic of which only each broker's replica count is known.
    pub(crate) fn select_topic_by_counts(&mut self, replicas: impl Fn(i32) -> usize) {
        for host in self.hosts.values_mut() {
            (host.topic_replicas, host.topic_leaders) = (signed(replicas(host.id)), 0);
        }
    }

    /// Adds a partition to the selected topic.
    pub(crate) fn add(&mut self, partition: &Partition) {
        self.count(partition, 1);
    }

    /// Changes the planned replicas of a partition of the selected topic.
    pub(super) fn edit(&mut self, partition: &mut Partition, change: impl FnOnce(&mut Vec<i32>)) {
        self.count(partition, -1);
        change(&mut partition.replicas);
        self.count(partition, 1);
    }

    /// Discards the planned changes of a partition.
    pub(crate) fn revert(&mut self, partition: &mut Partition) {
        let stored = partition.stored.clone();
        self.edit(partition, |replicas| *replicas = stored);
    }

    pub(super) fn replace(&mut self, partition: &mut Partition, position: usize, broker: i32) {
        self.edit(partition, |replicas| replicas.get_mut(position).into_iter().for_each(|id| *id = broker));
    }

    fn count(&mut self, partition: &Partition, sign: i64) {
        let Some(leader) = partition.replicas.first() else { return };
        for (position, id) in partition.replicas.iter().enumerate() {
            let Some(host) = self.hosts.get_mut(id) else { continue };
            host.replicas += sign;
            host.topic_replicas += sign;
            host.bytes = host.bytes.saturating_add(sign * partition.size);
            if let Some(space) = host.space.as_mut().filter(|_| !partition.is_on(*id)) {
                space.total = space.total.saturating_sub(sign * partition.size);
            }
            if position == 0 {
                host.traffic = host.traffic.saturating_add(sign * partition.traffic);
                host.leaders += sign;
                host.topic_leaders += sign;
            } else {
                host.following.entry(*leader).or_default().count(position, sign);
            }
        }
    }

    /// Returns the broker of the replica at `position`.
    pub(super) fn host(&self, partition: &Partition, position: usize) -> Option<&Host> {
        self.hosts.get(partition.replicas.get(position)?)
    }

    /// Returns the brokers whose availability is `worst` or better.
    pub(super) fn available(&self, worst: Availability) -> impl Iterator<Item = &Host> {
        self.hosts.values().filter(move |host| host.availability <= worst)
    }

    /// Returns the running brokers in the zone of `host`.
    pub(super) fn zone_of(&self, host: &Host) -> impl Iterator<Item = &Host> {
        self.available(Availability::Stopping).filter(|other| other.zone == host.zone)
    }

    /// Returns the brokers that lack the space for their planned copy of a partition, and the missing bytes.
    pub(crate) fn missing_space(&self, partition: &Partition) -> impl Iterator<Item = (i32, i64)> {
        partition.receivers().filter_map(|id| {
            let space = self.hosts.get(&id)?.space?;
            let missing = space.total.min(space.largest.saturating_sub(partition.size)).saturating_neg();
            (missing > 0 && partition.size > 0).then_some((id, missing))
        })
    }
}

/// Converts a count or a size. Costs are signed, because a move can lower them.
pub(crate) fn signed(number: impl TryInto<i64>) -> i64 {
    number.try_into().unwrap_or(i64::MAX)
}

/// Converts an amount that should not be negative.
pub(super) fn unsigned(number: impl TryInto<u64>) -> u64 {
    number.try_into().unwrap_or_default()
}
