//! Plans a whole drain, join or rebalance before any of it starts.
//!
//! The search makes several passes over the topics. Only the difference between the first
//! and the last state is carried out, so each partition moves at most once. The work is done in slices,
//! between which the controller holds elections.

use std::cell::LazyCell;
use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet, VecDeque};

use milena_crds::partition::MoveCause;
use uuid::Uuid;

use super::leaders::Handovers;
use super::model::{Availability, Host, Mobility, Model, Partition};
use super::shares::{Round, Shares};
use super::steps::{SAMPLE, Shift, median_size};

/// The work in one slice, in about the number of partitions read or costs compared.
const SLICE: usize = 20_000;
/// Percentage of the partitions from which a zone counts as having had them all. It is well above a single broker's
/// share, which is 75% with 4 brokers and 3 replicas.
const MOST_PERCENT: usize = 90;

/// What a search is for.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct Scope {
    /// Whether to empty the leaving brokers.
    pub(crate) drain: bool,
    /// The leaving brokers that have been down for longer than a restart takes.
    pub(crate) lost: BTreeSet<i32>,
    /// Whether to raise partitions to their default replication factor. Such a search changes nothing else.
    pub(crate) copies: bool,
    /// The topics that get their copies before all others.
    pub(crate) first: BTreeSet<Uuid>,
    /// The brokers that should get their share. Without `respread`, data moves only onto them.
    pub(crate) joining: BTreeSet<i32>,
    /// The brokers that take replicas out of zones with several replicas of a partition, even beyond their share.
    pub(crate) respread: BTreeSet<i32>,
    /// Whether data may move between any brokers.
    pub(crate) rebalance: bool,
    /// The topics that got partitions while a broker was unavailable, each with the first such partition. Only
    /// these partitions move, and only for zones, nodes and their topic's spread.
    pub(crate) repair: BTreeMap<Uuid, i32>,
}

impl Scope {
    /// Returns the cause of the moves that such a search finds.
    pub(crate) fn cause(&self) -> MoveCause {
        if self.copies {
            MoveCause::ReplicationFactor
        } else if self.drain {
            MoveCause::Drain
        } else if !self.joining.is_empty() {
            MoveCause::Join
        } else if self.rebalance {
            MoveCause::Request
        } else {
            MoveCause::Balancing
        }
    }
}

/// The reasons why brokers cannot be drained.
#[derive(Debug, Default)]
pub(crate) struct DrainBlockers {
    /// Topics with more replicas than there are remaining brokers.
    pub(crate) too_wide: BTreeSet<Uuid>,
    pub(crate) paused: BTreeSet<Uuid>,
    /// The bytes that do not fit, by the broker that would have to take them.
    pub(crate) missing_space: BTreeMap<i32, i64>,
}

/// A planned change of one partition's replicas.
#[derive(Debug)]
pub(crate) struct Move {
    pub(crate) topic: Uuid,
    pub(crate) partition: Partition,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Pass {
    AddCopies,
    Evacuate,
    /// Takes back a drain that does not fit, because a part of it would fill the volumes and free no broker.
    Revert,
    /// After a revert, replaces as many replicas of lost brokers as fit, because each restores redundancy.
    ReplaceLost,
    /// Restores the spread over the zones before a join, while the joining brokers are still empty.
    Respread,
    Separate,
    Shift(Round),
    Reorder,
    FindHandovers,
    ShiftLeaders,
    Scatter,
    ChooseSuccessors,
    Collect,
}

#[derive(Debug)]
pub(super) struct Topic {
    id: Uuid,
    /// Largest first.
    pub(super) partitions: Vec<Partition>,
    /// Whether a drain or [`Pass::Respread`] affects the topic, and the topic was evenly spread before.
    must_stay_even: bool,
    /// Whether the topic was evenly spread before brokers joined. The first round decides it.
    is_even: Option<bool>,
}

/// The position of the search within a pass.
#[derive(Debug, Default)]
struct Cursor {
    topic: usize,
    step: usize,
    exhausted: BTreeSet<i32>,
    /// Whether the topic was even within each zone when [`Pass::Respread`] reached it.
    was_even: bool,
}

/// Counts of the partitions that need a zone for their spread.
#[derive(Clone, Copy, Debug, Default)]
struct ZoneUsage {
    /// Partitions with a replica in the zone.
    present: usize,
    /// Partitions that lack the zone, and have several replicas in another zone.
    lacking: usize,
}

/// A plan that is being computed.
#[derive(Debug)]
pub(crate) struct Search {
    model: Model,
    scope: Scope,
    unread: Vec<Uuid>,
    topics: Vec<Topic>,
    passes: VecDeque<Pass>,
    cursor: Cursor,
    handovers: Handovers,
    /// For a drain: how the partitions used each zone before it.
    zone_usage: BTreeMap<Option<i32>, ZoneUsage>,
    pub(crate) moves: Vec<Move>,
    pub(crate) blockers: DrainBlockers,
}

impl Search {
    /// Starts a search on a model of empty brokers.
    pub(crate) fn new(model: Model, scope: Scope, topics: Vec<Uuid>) -> Self {
        let passes = scope.passes();
        let (cursor, handovers, zone_usage, moves, blockers) = Default::default();
        Self {
            model,
            scope,
            unread: topics,
            topics: Vec::new(),
            passes,
            cursor,
            handovers,
            zone_usage,
            moves,
            blockers,
        }
    }

    /// Returns whether, before the planned drain, a zone had [`MOST_PERCENT`] of the partitions that need it.
    pub(crate) fn had_most_partitions(&self, zone: &str) -> bool {
        let zone = self.model.zones.get(zone).copied();
        let ZoneUsage { present, lacking } = self.zone_usage.get(&zone).copied().unwrap_or_default();
        present * 100 >= (present + lacking) * MOST_PERCENT
    }

    fn count_zone_usage(&mut self, partition: &Partition) {
        for zone in self.model.lacking_zones(partition) {
            self.zone_usage.entry(zone).or_default().lacking += 1;
        }
        // Partitions with few replicas are spread without a third zone, so they would inflate its percentage.
        if partition.replicas.len() < self.model.zones.len().min(3) || partition.mobility != Mobility::Free {
            return;
        }
        let hosts = partition.replicas.iter().filter_map(|id| self.model.hosts.get(id));
        for zone in hosts.map(|host| host.zone).collect::<BTreeSet<_>>() {
            self.zone_usage.entry(zone).or_default().present += 1;
        }
    }

    /// Does one slice of the work, and returns whether the plan is complete. `read` returns a topic's partitions.
    pub(crate) fn advance(&mut self, read: impl Fn(Uuid) -> Vec<Partition>) -> bool {
        let mut work = 0;
        while work < SLICE {
            work += match (self.unread.pop(), self.passes.front()) {
                (Some(id), _) => self.add_topic(id, read(id)),
                (None, Some(pass)) => self.step(*pass),
                (None, None) => return true,
            };
        }
        false
    }

    /// Adds a topic to the model, and returns the work done.
    fn add_topic(&mut self, id: Uuid, mut partitions: Vec<Partition>) -> usize {
        let work = SAMPLE * partitions.len();
        if !self.scope.repair.is_empty() {
            let first = self.scope.repair.get(&id).copied().unwrap_or(i32::MAX);
            partitions.iter_mut().filter(|it| it.index < first).for_each(|it| it.mobility = Mobility::Paused);
        }
        partitions.sort_by_key(|partition| Reverse(partition.size));
        partitions.iter().for_each(|partition| self.model.add(partition));
        if self.scope.drain {
            partitions.iter().for_each(|partition| self.count_zone_usage(partition));
        }
        self.topics.push(Topic { id, partitions, must_stay_even: false, is_even: None });
        if self.unread.is_empty() {
            self.begin_pass();
            self.model.update_typical_size();
        }
        work
    }

    /// Orders the topics for the next pass. A drain places the largest logs first, because they are the hardest
    /// to fit. If not all fit, the smallest come first. So do they for copies, which then protect the most topics.
    /// The other passes go by topic id, so that a new broker gets a mix of sizes.
    fn begin_pass(&mut self) {
        let size = |topic: &Topic| topic.partitions.first().map(|largest| largest.size);
        match self.passes.front() {
            _ if self.scope.copies => {
                self.topics
                    .sort_by_key(|topic| (!self.scope.first.contains(&topic.id), size(topic), topic.id));
            }
            Some(Pass::Evacuate) => self.topics.sort_by_key(|topic| (Reverse(size(topic)), topic.id)),
            Some(Pass::ReplaceLost) => self.topics.sort_by_key(|topic| (size(topic), topic.id)),
            _ => self.topics.sort_by_key(|topic| topic.id),
        }
        self.cursor = Cursor::default();
    }

    /// Takes the next step of `pass`, and returns the work done.
    fn step(&mut self, pass: Pass) -> usize {
        let Self { model, scope, cursor, .. } = self;
        if pass == Pass::ShiftLeaders
            && let Some(work) = self.handovers.shift_leader(model, &mut self.topics)
        {
            return work;
        }
        let Some(topic) = self.topics.get_mut(cursor.topic).filter(|_| pass != Pass::ShiftLeaders) else {
            if self.passes.pop_front() == Some(Pass::Evacuate) && !self.blockers.missing_space.is_empty() {
                self.passes.push_front(Pass::ReplaceLost);
                self.passes.push_front(Pass::Revert);
            }
            self.begin_pass();
            return self.topics.len();
        };
        let (index, count) = (cursor.step, topic.partitions.len());
        let (mut work, mut has_more) = (model.hosts.len(), index + 1 < count);
        if index == 0 {
            model.select_topic(topic.partitions.iter().map(|partition| &partition.replicas));
            topic.must_stay_even |= pass == Pass::Evacuate && is_drained_and_even(model, scope);
            cursor.was_even = pass == Pass::Respread && is_even_within_zones(model, scope);
            work += count;
        }
        match (pass, topic.partitions.get_mut(index)) {
            (Pass::Shift(round), _) => {
                has_more = topic.spread(model, scope, round, &mut cursor.exhausted);
                work += model.hosts.len() + count / SAMPLE + SAMPLE;
            }
            (Pass::AddCopies, Some(partition)) => model.add_copies(partition),
            (Pass::Evacuate, Some(partition)) => drain(model, topic.id, partition, &mut self.blockers),
            (Pass::Revert, Some(partition)) => model.revert(partition),
            (Pass::ReplaceLost, Some(partition)) if partition.mobility != Mobility::Paused => {
                model.replace_lost(partition, &scope.lost)
            }
            (Pass::Respread, Some(partition)) => {
                while model.respread(partition, &scope.respread) {
                    topic.must_stay_even |= cursor.was_even;
                    work += model.hosts.len();
                }
            }
            (Pass::Separate, Some(partition)) => model.separate(partition),
            (Pass::Reorder, Some(partition)) if scope.includes_leader(partition) => model.reorder(partition),
            (Pass::Reorder | Pass::ChooseSuccessors, Some(partition)) if scope.includes(partition) => {
                model.promote(partition, 1)
            }
            (Pass::FindHandovers, Some(partition)) => {
                self.handovers.add(model, partition, cursor.topic, index)
            }
            (Pass::Scatter, Some(partition)) if scope.includes(partition) => {
                model.scatter(&mut topic.partitions, index, scope.rebalance);
                if let Some(partition) = topic.partitions.get_mut(index).filter(|_| scope.rebalance) {
                    model.move_successor(partition);
                }
            }
            (Pass::Collect, Some(partition)) if partition.replicas != partition.stored => {
                self.moves.push(Move { topic: topic.id, partition: std::mem::take(partition) });
            }
            _ if index > 0 => work = 1,
            _ => {}
        }
        cursor.step += 1;
        if !has_more {
            *cursor = Cursor { topic: cursor.topic + 1, ..Cursor::default() };
        }
        work
    }
}

impl Scope {
    /// Returns the passes. One change can make another possible, so some repeat. More repeats gain little.
    fn passes(&self) -> VecDeque<Pass> {
        use Round::{BeyondShare, Crowded, Load, Scattered, Share, Spread, Surplus};
        if self.copies {
            return [Pass::AddCopies, Pass::Collect].into();
        }
        let (joins, mut passes) = (!self.joining.is_empty(), VecDeque::new());
        passes.extend(self.drain.then_some(Pass::Evacuate));
        passes.extend((!self.respread.is_empty()).then_some(Pass::Respread));
        passes.extend((self.rebalance || !self.repair.is_empty()).then_some(Pass::Separate));
        let rounds: &[Round] = match (joins, self.rebalance) {
            (true, _) => &[Spread, Share, Crowded, Scattered, Surplus, BeyondShare, Load, Spread, Load],
            (false, true) => &[Spread, Load, Spread, Load],
            (false, false) => &[Spread, Spread],
        };
        passes.extend(rounds.iter().copied().map(Pass::Shift));
        passes.extend([Pass::Reorder, Pass::Scatter].repeat(3));
        passes.push_back(Pass::Reorder);
        if joins || self.rebalance {
            passes.extend([Pass::FindHandovers, Pass::ShiftLeaders, Pass::ChooseSuccessors]);
        }
        passes.push_back(Pass::Collect);
        passes
    }

    /// Returns whether the order of a partition's followers may change.
    fn includes(&self, partition: &Partition) -> bool {
        partition.replicas != partition.stored || self.includes_leader(partition)
    }

    /// Returns whether a partition's preferred leader may change for the sake of its topic's spread.
    fn includes_leader(&self, partition: &Partition) -> bool {
        self.rebalance
            || !self.repair.is_empty() && partition.mobility == Mobility::Free
            || partition.replicas.first() != partition.stored.first()
            || partition.replicas.iter().any(|id| self.joining.contains(id))
    }
}

impl Topic {
    /// Shifts one replica, as far as the scope allows. Returns false once no move is left.
    fn spread(
        &mut self,
        model: &mut Model,
        scope: &Scope,
        round: Round,
        exhausted: &mut BTreeSet<i32>,
    ) -> bool {
        let (size, for_load) = (median_size(&self.partitions), round.is_for_load());
        let is_even = *self.is_even.get_or_insert_with(|| {
            self.must_stay_even || Shares::new(model, size).is_topic_even(&scope.joining)
        });
        if is_even && matches!(round, Round::Share | Round::BeyondShare) {
            return false;
        }
        let is_joining = |host: &Host| scope.joining.contains(&host.id);
        let restrict = |model: &Model, from: &Host, receivers: &mut Vec<&Host>| {
            if scope.rebalance || scope.repair.contains_key(&self.id) {
                return;
            }
            let shares = LazyCell::new(|| Shares::new(model, size));
            receivers.retain(|to| {
                if is_joining(to) {
                    !(for_load && is_joining(from)) && shares.is_owed(round, is_even, from, to)
                } else {
                    self.must_stay_even && !for_load && from.zone == to.zone
                }
            });
        };
        let shift = Shift { restrict: &restrict, may_copy: true, round };
        model.shift_replica(&mut self.partitions, &shift, exhausted)
    }
}

/// Moves a partition off the leaving brokers, or records why that is impossible.
fn drain(model: &mut Model, topic: Uuid, partition: &mut Partition, blockers: &mut DrainBlockers) {
    let mut hosts = partition.replicas.iter().filter_map(|id| model.hosts.get(id));
    if !hosts.any(|host| host.availability == Availability::Leaving) {
        return;
    }
    if partition.mobility == Mobility::Paused {
        blockers.paused.insert(topic);
    } else if partition.lowered_to.unwrap_or(partition.replicas.len())
        > model.available(Availability::Down).count()
    {
        blockers.too_wide.insert(topic);
    } else {
        model.drop_surplus(partition);
        model.evacuate(partition);
        blockers.missing_space.extend(model.missing_space(partition));
    }
}

/// Returns whether the selected topic has replicas on a leaving broker, and is even within each zone otherwise.
fn is_drained_and_even(model: &Model, scope: &Scope) -> bool {
    model.hosts.values().any(|host| host.availability == Availability::Leaving && host.topic_replicas > 0)
        && is_even_within_zones(model, scope)
}

/// Returns whether the selected topic is even among the staying old brokers of each zone.
fn is_even_within_zones(model: &Model, scope: &Scope) -> bool {
    let mut ranges = BTreeMap::new();
    for host in model.available(Availability::Stopping).filter(|host| !scope.joining.contains(&host.id)) {
        let (fewest, most) = ranges.entry(host.zone).or_insert((i64::MAX, 0));
        (*fewest, *most) = (host.topic_replicas.min(*fewest), host.topic_replicas.max(*most));
    }
    ranges.values().all(|(fewest, most)| most - fewest <= 1)
}
