//! Plans a whole drain, join or rebalance before any of it starts.
//!
//! The search makes several passes over the topics. Only the difference between the first
//! and the last state is carried out, so each partition moves at most once. The work is done in slices,
//! between which the controller holds elections.

use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet, VecDeque};

use uuid::Uuid;

use super::model::{Availability, Host, Mobility, Model, Partition};
use super::steps::{SAMPLE, Shift};

/// The work in one slice, in about the number of partitions read or costs compared.
const SLICE: usize = 20_000;

/// What a search is for.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct Scope {
    /// Whether to empty the leaving brokers.
    pub(crate) drain: bool,
    /// The brokers that should get their share. Data moves only onto them.
    pub(crate) joining: BTreeSet<i32>,
    /// Whether data may move between any brokers.
    pub(crate) rebalance: bool,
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
    Evacuate,
    /// Takes back a drain that does not fit, so that none of it starts.
    Revert,
    Separate,
    SpreadTopic,
    SpreadLoad,
    Reorder,
    Scatter,
    Collect,
}

#[derive(Debug)]
struct Topic {
    id: Uuid,
    /// Largest first.
    partitions: Vec<Partition>,
    /// Whether a drain affects the topic, and the topic was evenly spread before.
    must_stay_even: bool,
}

/// The position of the search within a pass.
#[derive(Debug, Default)]
struct Cursor {
    topic: usize,
    step: usize,
    exhausted: BTreeSet<i32>,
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
    pub(crate) moves: Vec<Move>,
    pub(crate) blockers: DrainBlockers,
}

impl Search {
    /// Starts a search on a model of empty brokers.
    pub(crate) fn new(model: Model, scope: Scope, topics: Vec<Uuid>) -> Self {
        use Pass::{Collect, Evacuate, Reorder, Scatter, Separate, SpreadLoad, SpreadTopic};
        // One change can make another possible, so the passes repeat. More rounds gain little.
        let passes = (scope.drain.then_some(Evacuate).into_iter())
            .chain(scope.rebalance.then_some(Separate))
            .chain([SpreadTopic, SpreadLoad].repeat(2))
            .chain([Reorder, Scatter].repeat(3))
            .chain([Reorder, Collect])
            .collect();
        let (cursor, moves, blockers) = Default::default();
        Self { model, scope, unread: topics, topics: Vec::new(), passes, cursor, moves, blockers }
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
        partitions.sort_by_key(|partition| Reverse(partition.size));
        partitions.iter().for_each(|partition| self.model.add(partition));
        self.topics.push(Topic { id, partitions, must_stay_even: false });
        if self.unread.is_empty() {
            self.begin_pass();
            self.model.update_typical_size();
        }
        work
    }

    /// Orders the topics for the next pass. A drain places the largest logs first, because they are the hardest
    /// to fit. The other passes go by topic id, so that a new broker gets a mix of sizes.
    fn begin_pass(&mut self) {
        let by_size = self.passes.front() == Some(&Pass::Evacuate);
        let size = |topic: &Topic| topic.partitions.first().filter(|_| by_size).map(|largest| largest.size);
        self.topics.sort_by_key(|topic| (Reverse(size(topic)), topic.id));
        self.cursor = Cursor::default();
    }

    /// Takes the next step of `pass`, and returns the work done.
    fn step(&mut self, pass: Pass) -> usize {
        let Self { model, scope, cursor, .. } = self;
        let Some(topic) = self.topics.get_mut(cursor.topic) else {
            if self.passes.pop_front() == Some(Pass::Evacuate) && !self.blockers.missing_space.is_empty() {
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
            work += count;
        }
        match (pass, topic.partitions.get_mut(index)) {
            (Pass::SpreadTopic | Pass::SpreadLoad, _) => {
                has_more = topic.spread(model, scope, pass == Pass::SpreadLoad, &mut cursor.exhausted);
                work += model.hosts.len() + count / SAMPLE + SAMPLE;
            }
            (Pass::Evacuate, Some(partition)) => drain(model, topic.id, partition, &mut self.blockers),
            (Pass::Revert, Some(partition)) => model.revert(partition),
            (Pass::Separate, Some(partition)) => model.separate(partition),
            (Pass::Reorder, Some(partition)) if scope.includes_leader(partition) => model.reorder(partition),
            (Pass::Reorder, Some(partition)) if scope.includes(partition) => model.promote(partition, 1),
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
    /// Returns whether the order of a partition's followers may change.
    fn includes(&self, partition: &Partition) -> bool {
        partition.replicas != partition.stored || self.includes_leader(partition)
    }

    /// Returns whether a partition's preferred leader may change. Load balancing may have chosen it.
    fn includes_leader(&self, partition: &Partition) -> bool {
        self.rebalance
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
        for_load: bool,
        exhausted: &mut BTreeSet<i32>,
    ) -> bool {
        let shares = Shares::new(model);
        let is_joining = |host: &Host| scope.joining.contains(&host.id);
        let allows = |from: &Host, to: &Host| {
            let joins = is_joining(to) && shares.is_owed(from, to) && !(for_load && is_joining(from));
            let repairs = self.must_stay_even && !for_load && from.zone == to.zone && !is_joining(to);
            scope.rebalance || joins || repairs
        };
        model.shift_replica(
            &mut self.partitions,
            &Shift { allows: &allows, may_copy: true, for_load },
            exhausted,
        )
    }
}

/// The averages that limit what a new broker receives.
#[derive(Default)]
struct Shares {
    /// The number of brokers that should host partitions, and whether some of them are not running yet.
    brokers: i64,
    some_are_down: bool,
    replicas: i64,
    topic_replicas: i64,
    /// By zone: the running brokers, and their replicas of the selected topic.
    zones: BTreeMap<Option<i32>, (i64, i64)>,
}

impl Shares {
    fn new(model: &Model) -> Self {
        let mut shares = Self::default();
        for host in model.available(Availability::Down) {
            shares.brokers += 1;
            shares.replicas += host.replicas;
            shares.topic_replicas += host.topic_replicas;
            if host.availability == Availability::Down {
                shares.some_are_down = true;
            } else {
                let zone = shares.zones.entry(host.zone).or_default();
                *zone = (zone.0 + 1, zone.1 + host.topic_replicas);
            }
        }
        shares
    }

    /// Returns whether `to` has less of the topic than the average in the zones of both brokers. While other
    /// new brokers are starting, it must also leave them their share, which would otherwise move twice.
    fn is_owed(&self, from: &Host, to: &Host) -> bool {
        let [here, there] = [from, to].map(|host| self.zones.get(&host.zone).copied().unwrap_or_default());
        let leaves_enough = to.replicas * self.brokers < self.replicas
            && to.topic_replicas * self.brokers < self.topic_replicas;
        to.topic_replicas * (here.0 + there.0) < here.1 + there.1 && (leaves_enough || !self.some_are_down)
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
    } else if partition.replicas.len() > model.available(Availability::Down).count() {
        blockers.too_wide.insert(topic);
    } else {
        model.evacuate(partition);
        blockers.missing_space.extend(model.missing_space(partition));
    }
}

/// Returns whether the selected topic has replicas on a leaving broker, and is even within each zone otherwise.
fn is_drained_and_even(model: &Model, scope: &Scope) -> bool {
    let mut ranges = BTreeMap::new();
    for host in model.available(Availability::Stopping).filter(|host| !scope.joining.contains(&host.id)) {
        let (fewest, most) = ranges.entry(host.zone).or_insert((i64::MAX, 0));
        (*fewest, *most) = (host.topic_replicas.min(*fewest), host.topic_replicas.max(*most));
    }
    model.hosts.values().any(|host| host.availability == Availability::Leaving && host.topic_replicas > 0)
        && ranges.values().all(|(fewest, most)| most - fewest <= 1)
}
