//! Finds overloaded brokers, and selects the leader and replica moves that relieve them.
//!
//! A move from one broker to another changes the load of each by at most two thirds of the difference between
//! their loads. Every move therefore makes the loads more even (it reduces the sum of their squares), so
//! moving the partition back is never an improvement.

use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet};

use milena_crds::balance::Balance;
use milena_crds::partition::{PartitionKey, PartitionState};
use milena_internal::usage::{Disk, Response};

use crate::cluster_view::ClusterView;
use crate::disk_usage::{DiskUsage, MAX_DISK_PERCENT};
use crate::placement::{Mobility, Model, Partition};

/// One percent, in the unit of disk usage (parts per million).
pub(super) const PERCENT: u64 = 10_000;
/// A partition is moved only if its load is at least `1 / MIN_GAP_DIVISOR` of the difference between the two
/// brokers' loads. A lighter partition is not worth moving.
const MIN_GAP_DIVISOR: u64 = 1000;

/// The kind of load by which brokers are compared.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Resource {
    /// The used fraction of the broker's disks.
    Disk,
    /// Produce and consume throughput, in bytes per second.
    Traffic,
}

/// The load of one broker.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct BrokerLoad {
    /// Total disk capacity, in bytes.
    pub(super) size: u64,
    /// Used disk space, in bytes.
    pub(super) used: u64,
    /// The part of `used` that partition logs occupy, in bytes.
    pub(super) logs: u64,
    /// Bytes left below [`MAX_DISK_PERCENT`] on the emptiest disk, which is where new logs go.
    pub(super) room: u64,
    pub(super) traffic: u64,
    /// Whether a disk is too full to accept records. Such a broker receives no load.
    pub(super) is_full: bool,
}

/// The load of one replica.
#[derive(Clone, Copy, Debug)]
pub(super) struct ReplicaLoad {
    pub(super) size: u64,
    pub(super) traffic: u64,
}

/// A partition that may move off a broker.
#[derive(Debug)]
pub(super) struct Candidate {
    pub(super) key: PartitionKey,
    pub(super) holder: i32,
    pub(super) weight: ReplicaLoad,
    pub(super) state: PartitionState,
    /// Brokers that the partition recently left and must not return to.
    pub(super) left: Vec<i32>,
    /// The zone of the partition's producers. If set, moves that balance traffic choose a new leader only in
    /// this zone.
    pub(super) zone: Option<String>,
}

/// An imbalance between two brokers, each given as its id and load.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Imbalance {
    pub(super) resource: Resource,
    pub(super) high: (i32, u64),
    pub(super) low: (i32, u64),
}

/// A leader or replica move that was selected to relieve a broker.
#[derive(Clone, Debug)]
pub(super) struct SelectedMove {
    pub(super) key: PartitionKey,
    pub(super) weight: ReplicaLoad,
    /// The overloaded broker.
    pub(super) from: i32,
    /// The broker that loses its replica, or `None` if only the leader changes.
    pub(super) gone: Option<i32>,
    pub(super) target: Vec<i32>,
    /// Whether the first replica in `target` should become the leader.
    pub(super) leads: bool,
    /// The imbalance between the overloaded and the receiving broker before the move.
    pub(super) why: Imbalance,
}

/// The ways to relieve a broker.
#[derive(Clone, Copy, PartialEq, Eq)]
enum MoveKind {
    /// Reduces disk usage by moving one of the broker's replicas to another broker.
    Replica,
    /// Reduces traffic by moving leadership to an existing replica.
    Leader,
    /// Reduces the leader's traffic by creating a replica on another broker and making that replica the
    /// leader.
    LeaderOnNewReplica,
}

/// The load of all brokers, for comparing them and simulating moves.
pub(super) struct MovePlanner<'a> {
    hosts: BTreeMap<i32, BrokerLoad>,
    balance: &'a Balance,
}

impl BrokerLoad {
    pub(super) fn of(response: &Response) -> Self {
        let sum = |bytes: fn(&Disk) -> u64| response.disks.iter().map(bytes).fold(0, u64::saturating_add);
        let room = |disk: &Disk| (disk.size / 100 * MAX_DISK_PERCENT).saturating_sub(disk.used);
        Self {
            size: sum(|disk| disk.size),
            used: sum(|disk| disk.used),
            logs: response.logs,
            room: response.disks.iter().map(room).max().unwrap_or_default(),
            traffic: response.traffic,
            is_full: response.full,
        }
    }

    /// Returns `bytes` as a fraction of the broker's disk capacity, in parts per million.
    fn share(&self, bytes: u64) -> u64 {
        let share = u128::from(bytes) * u128::from(100 * PERCENT) / u128::from(self.size.max(1));
        u64::try_from(share).unwrap_or(u64::MAX)
    }

    fn level(&self, resource: Resource) -> u64 {
        self.step(resource, ReplicaLoad { size: self.used, traffic: self.traffic })
    }

    /// Returns how much of `resource` a replica with the load `weight` uses on this broker.
    fn step(&self, resource: Resource, weight: ReplicaLoad) -> u64 {
        match resource {
            Resource::Disk => self.share(weight.size),
            Resource::Traffic => weight.traffic,
        }
    }
}

impl<'a> MovePlanner<'a> {
    pub(super) fn new(hosts: BTreeMap<i32, BrokerLoad>, balance: &'a Balance) -> Self {
        Self { hosts, balance }
    }

    /// Returns every combination of resource and broker.
    pub(super) fn all(&self) -> impl Iterator<Item = (Resource, i32)> {
        let brokers = move |resource| self.hosts.keys().map(move |id| (resource, *id));
        [Resource::Disk, Resource::Traffic].into_iter().flat_map(brokers)
    }

    /// Returns the imbalance between a broker and the least loaded broker if it exceeds the tolerance.
    pub(super) fn difference(&self, resource: Resource, broker: i32) -> Option<Imbalance> {
        self.beyond(resource, broker, 1)
    }

    /// Returns whether a broker's load exceeds that of the least loaded broker by more than half the
    /// configured tolerance.
    pub(super) fn exceeds_half_tolerance(&self, resource: Resource, broker: i32) -> bool {
        self.beyond(resource, broker, 2).is_some()
    }

    /// Returns the imbalance between the most and the least loaded broker, if it exceeds the tolerance. An
    /// imbalance of disk usage takes precedence over an imbalance of traffic.
    pub(super) fn widest(&self) -> Option<Imbalance> {
        let all = self.all().filter_map(|(resource, id)| self.difference(resource, id));
        all.min_by_key(|one| (one.resource, Reverse(one.high.1)))
    }

    fn beyond(&self, resource: Resource, broker: i32, parts: u64) -> Option<Imbalance> {
        let host = self.hosts.get(&broker)?;
        // A broker's disk can be filled mostly by data other than logs, for example if the node uses the same
        // disk. Do not count such a broker as overloaded, because moving its few small logs would not help.
        let has_logs = host.share(host.logs) >= number(self.balance.disk_tolerance_percent) * PERCENT / 2;
        let (high, low) =
            ((broker, host.level(resource)), self.receivers(resource).min_by_key(|(_, level)| *level)?);
        let differs =
            (resource == Resource::Traffic || has_logs) && self.exceeds(resource, high.1, low.1, parts);
        differs.then_some(Imbalance { resource, high, low })
    }

    /// Returns whether two brokers' loads differ by more than `1 / parts` of the configured tolerance.
    fn exceeds(&self, resource: Resource, high: u64, low: u64, parts: u64) -> bool {
        let (balance, gap) = (self.balance, high.saturating_sub(low).saturating_mul(parts));
        match resource {
            Resource::Disk => {
                high >= number(balance.disk_floor_percent) * PERCENT
                    && gap > number(balance.disk_tolerance_percent) * PERCENT
            }
            Resource::Traffic => {
                gap >= number(balance.traffic_floor_bytes_per_second)
                    && gap.saturating_mul(100)
                        > high.saturating_mul(number(balance.traffic_tolerance_percent))
            }
        }
    }

    /// Returns the brokers that may receive load, with their current load.
    fn receivers(&self, resource: Resource) -> impl Iterator<Item = (i32, u64)> {
        self.hosts.iter().filter(|(_, host)| !host.is_full).map(move |(id, host)| (*id, host.level(resource)))
    }

    /// Selects moves that relieve the overloaded brokers in `due`, up to the limit of concurrent moves. Each
    /// selected move updates the planner's copy of the brokers' load, so later moves take it into account.
    pub(super) fn choose(
        &mut self,
        due: &[(Resource, i32)],
        candidates: &[Candidate],
        goals: &mut Goals<'_>,
    ) -> Vec<SelectedMove> {
        let most = usize::try_from(self.balance.moves_at_a_time).unwrap_or(1);
        let mut choices: Vec<SelectedMove> = Vec::new();
        for way in [MoveKind::Replica, MoveKind::Leader, MoveKind::LeaderOnNewReplica] {
            // Creating a new replica to balance traffic is expensive. If any other move was selected, wait
            // for new measurements to show whether that was enough.
            if way == MoveKind::LeaderOnNewReplica && !choices.is_empty() {
                break;
            }
            while choices.len() < most {
                let chosen: BTreeSet<PartitionKey> = choices.iter().map(|choice| choice.key).collect();
                let free: Vec<&Candidate> =
                    candidates.iter().filter(|one| !chosen.contains(&one.key)).collect();
                let Some(choice) = self.best(way, due, &free, goals) else { break };
                self.apply_move(&choice);
                choices.push(choice);
            }
        }
        choices
    }

    /// Selects one move of the kind `way`. Tries the overloaded brokers in `due`, most loaded first, and
    /// returns the most effective move of the first broker that has any. A move that makes its topic less
    /// even is the last resort.
    fn best(
        &self,
        way: MoveKind,
        due: &[(Resource, i32)],
        candidates: &[&Candidate],
        goals: &mut Goals<'_>,
    ) -> Option<SelectedMove> {
        let resource = if way == MoveKind::Replica { Resource::Disk } else { Resource::Traffic };
        let due = due.iter().filter(|(what, _)| *what == resource);
        let mut givers: Vec<(i32, u64)> =
            due.filter_map(|(_, id)| Some(self.beyond(resource, *id, 2)?.high)).collect();
        givers.sort_by_key(|(_, level)| Reverse(*level));
        let mut receivers: Vec<(i32, u64)> = self.receivers(resource).collect();
        receivers.sort_by_key(|(_, level)| *level);
        givers.into_iter().find_map(|high| {
            let moves = candidates.iter().filter(|one| one.holder == high.0).filter_map(|candidate| {
                goals.select_topic(candidate);
                let moves =
                    receivers.iter().filter(|(id, _)| !candidate.left.contains(id)).filter_map(|low| {
                        let why = Imbalance { resource, high, low: *low };
                        let (gain, choice) =
                            (self.gain(why, candidate.weight)?, self.arrange(way, candidate, why, goals)?);
                        let skews_topic =
                            choice.gone.and_then(|gone| goals.skew(candidate, gone, low.0)) > Some(0);
                        Some((skews_topic, gain, choice))
                    });
                moves.min_by_key(|(skews_topic, ..)| *skews_topic)
            });
            moves.max_by_key(|(skews_topic, gain, _)| (!skews_topic, *gain)).map(|(.., choice)| choice)
        })
    }

    /// Returns how much moving a partition reduces an imbalance. Returns `None` if the partition's load is
    /// too large or too small compared with the difference between the two brokers' loads.
    fn gain(&self, Imbalance { resource, high, low }: Imbalance, weight: ReplicaLoad) -> Option<u128> {
        let step = |id: i32| self.hosts.get(&id).map(|host| u128::from(host.step(resource, weight)));
        let (fall, rise, gap) = (step(high.0)?, step(low.0)?, u128::from(high.1.saturating_sub(low.1)));
        let larger = fall.max(rise);
        let fits = 3 * larger <= 2 * gap && larger * u128::from(MIN_GAP_DIVISOR) >= gap;
        (fits && self.exceeds(resource, high.1, low.1, 2)).then(|| fall.saturating_mul(2 * gap - fall - rise))
    }

    /// Builds a move of the kind `way` from the overloaded broker (`why.high`) to the less loaded broker
    /// (`why.low`). Returns `None` if zones, racks or disk space do not allow it.
    fn arrange(
        &self,
        way: MoveKind,
        candidate: &Candidate,
        why: Imbalance,
        goals: &Goals<'_>,
    ) -> Option<SelectedMove> {
        let Candidate { key, weight, state, .. } = candidate;
        let (from, to, replicas) = (why.high.0, why.low.0, &state.replicas);
        let is_leader = state.leader == Some(from);
        if replicas.contains(&to) != (way == MoveKind::Leader) || way != MoveKind::Replica && !is_leader {
            return None;
        }
        if way != MoveKind::Replica && candidate.zone.as_ref().is_some_and(|zone| !goals.is_in(zone, to)) {
            return None;
        }
        let may_replace =
            |gone: &i32| self.has_room(to, weight.size) && goals.skew(candidate, *gone, to).is_some();
        let gone = match way {
            MoveKind::Leader => None,
            MoveKind::Replica => Some(Some(from).filter(may_replace)?),
            // The new replica normally replaces the old leader's replica. If that is not allowed, for example
            // because a follower is in the new replica's rack, it replaces a follower.
            MoveKind::LeaderOnNewReplica => {
                let mut all = std::iter::once(from).chain(replicas.iter().copied());
                Some(all.find(|gone| may_replace(gone) && self.keeps_disks_even(*gone, to, weight.size))?)
            }
        };
        let mut target: Vec<i32> =
            replicas.iter().map(|id| if Some(*id) == gone { to } else { *id }).collect();
        if way != MoveKind::Replica {
            target.sort_by_key(|id| *id != to);
        }
        let leads = is_leader && target.first() == Some(&to);
        Some(SelectedMove { key: *key, weight: *weight, from, gone, target, leads, why })
    }

    /// Selects a move that puts a partition's leader in its producers' zone, and applies its effect to the
    /// simulated load. The leader is an existing replica or, if `may_copy` is set, a new replica.
    pub(super) fn choose_in_zone(
        &mut self,
        candidate: &Candidate,
        may_copy: bool,
        goals: &Goals<'_>,
    ) -> Option<SelectedMove> {
        let zone = candidate.zone.as_ref().filter(|zone| !goals.is_in(zone, candidate.holder))?;
        let high = (candidate.holder, self.hosts.get(&candidate.holder)?.traffic);
        let mut receivers: Vec<(i32, u64)> =
            self.receivers(Resource::Traffic).filter(|(id, _)| goals.is_in(zone, *id)).collect();
        receivers.sort_by_key(|(_, level)| *level);
        let arrange = |way: MoveKind, low: &(i32, u64)| {
            self.arrange(way, candidate, Imbalance { resource: Resource::Traffic, high, low: *low }, goals)
        };
        // Do not create a replica on a broker that the partition recently left, so that logs are not copied
        // back and forth. Moving only the leadership copies nothing, so it has no such restriction.
        let mut new = receivers.iter().filter(|(id, _)| may_copy && !candidate.left.contains(id));
        let choice = receivers.iter().find_map(|low| arrange(MoveKind::Leader, low));
        let choice = choice.or_else(|| new.find_map(|low| arrange(MoveKind::LeaderOnNewReplica, low)))?;
        self.apply_move(&choice);
        Some(choice)
    }

    fn has_room(&self, broker: i32, size: u64) -> bool {
        size <= self.hosts.get(&broker).map_or(0, |host| host.room)
    }

    /// Returns whether moving a log of `size` bytes to balance traffic would keep the brokers' disk usage
    /// balanced, or at least make it no more uneven.
    fn keeps_disks_even(&self, from: i32, to: i32, size: u64) -> bool {
        let (Some(from), Some(to)) = (self.hosts.get(&from), self.hosts.get(&to)) else { return false };
        let levels = || self.hosts.values().map(|host| host.level(Resource::Disk));
        let before = (levels().max().unwrap_or_default(), levels().min().unwrap_or_default());
        let high = before.0.max(to.share(to.used.saturating_add(size)));
        let low = before.1.min(from.share(from.used.saturating_sub(size)));
        (high, low) == before || !self.exceeds(Resource::Disk, high, low, 1)
    }

    fn apply_move(&mut self, choice: &SelectedMove) {
        let size = if choice.gone.is_some() { choice.weight.size } else { 0 };
        let traffic = if choice.leads { choice.weight.traffic } else { 0 };
        // The broker that loses the replica gains no free space yet, because its log is deleted only after
        // the move.
        if let Some(host) = choice.gone.and_then(|id| self.hosts.get_mut(&id)) {
            (host.used, host.logs) = (host.used.saturating_sub(size), host.logs.saturating_sub(size));
        }
        if let Some(host) = self.hosts.get_mut(&choice.from) {
            host.traffic = host.traffic.saturating_sub(traffic);
        }
        if let Some(host) = self.hosts.get_mut(&choice.why.low.0) {
            (host.used, host.logs) = (host.used.saturating_add(size), host.logs.saturating_add(size));
            (host.room, host.traffic) =
                (host.room.saturating_sub(size), host.traffic.saturating_add(traffic));
        }
    }
}

/// Judges moves by the placement goals that rank above load. [`MovePlanner`] itself tracks the disk space.
pub(super) struct Goals<'a> {
    view: &'a ClusterView<'a>,
    model: Model,
}

impl<'a> Goals<'a> {
    pub(super) fn new(view: &'a ClusterView<'a>) -> Self {
        Self { view, model: view.model(&DiskUsage::default()) }
    }

    fn select_topic(&mut self, candidate: &Candidate) {
        self.model.select_topic_by_counts(|id| self.view.chunks.topic_replicas(candidate.key.topic_id, id));
    }

    /// Returns how much less even the selected topic becomes if a replica moves, or `None` if it must not move.
    fn skew(&self, candidate: &Candidate, from: i32, to: i32) -> Option<i64> {
        let partition =
            Partition::new(candidate.key.partition, candidate.state.replicas.clone(), 0, Mobility::Free);
        let position = partition.replicas.iter().position(|id| *id == from)?;
        Some(self.model.move_cost(&partition, position, to)?.topic_replicas)
    }

    fn is_in(&self, zone: &str, broker: i32) -> bool {
        self.view.brokers.get(&broker).is_some_and(|broker| broker.rack.as_deref() == Some(zone))
    }
}

fn number(setting: impl TryInto<u64>) -> u64 {
    setting.try_into().unwrap_or_default()
}
