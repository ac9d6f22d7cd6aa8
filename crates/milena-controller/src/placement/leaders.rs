//! Evens out the brokers' numbers of preferred leaders across all topics.
//!
//! A broker with too many leaders may share no partition with a broker that has too few. Leadership then
//! passes along a chain of partitions, and the brokers in between keep their counts.

use std::collections::{BTreeMap, BTreeSet, VecDeque};

use super::model::{Availability, Model, Partition};
use super::search::Topic;

/// A partition whose leader may change. Those that suit their topic's spread of leaders sort first.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
struct Handover {
    topic_leaders: i64,
    partition: usize,
    topic: usize,
}

/// The possible changes of preferred leaders.
#[derive(Debug, Default)]
pub(super) struct Handovers {
    /// By leader and follower.
    between: BTreeMap<(i32, i32), BTreeSet<Handover>>,
    /// The brokers from which no chain leads to a broker with at least 2 fewer leaders.
    exhausted: BTreeSet<i32>,
}

impl Handovers {
    /// Adds a partition of the selected topic, given the indexes of both in the search.
    pub(super) fn add(&mut self, model: &Model, partition: &Partition, topic: usize, index: usize) {
        let Some(from) = model.host(partition, 0).filter(|_| partition.may_move(0)) else { return };
        for to in (1..partition.replicas.len()).filter_map(|position| model.host(partition, position)) {
            let handover =
                Handover { topic_leaders: to.topic_leaders - from.topic_leaders, partition: index, topic };
            self.between.entry((from.id, to.id)).or_default().insert(handover);
        }
    }

    /// Takes one leader from the broker that has the most, along the shortest chain. Returns the work done, or
    /// `None` once all brokers are exhausted.
    pub(super) fn shift_leader(&mut self, model: &mut Model, topics: &mut [Topic]) -> Option<usize> {
        let donors = model.available(Availability::Up).filter(|host| !self.exhausted.contains(&host.id));
        let (most, donor) = donors.map(|host| (host.leaders, host.id)).max()?;
        let (mut reached, mut queue, mut work) = (BTreeMap::new(), VecDeque::from([donor]), 0);
        while let Some(from) = queue.pop_front() {
            work += model.hosts.len();
            for (&(_, to), handovers) in self.between.range_mut((from, i32::MIN)..=(from, i32::MAX)) {
                while to != donor
                    && !reached.contains_key(&to)
                    && let Some(&handover) = handovers.first()
                {
                    work += 1;
                    if handover.is_possible(model, topics, from, to) == Some(true) {
                        reached.insert(to, (from, handover));
                        queue.push_back(to);
                    } else {
                        handovers.pop_first();
                    }
                }
            }
            let fewest = queue.iter().filter_map(|id| Some((model.hosts.get(id)?.leaders, *id))).min();
            if let Some((_, mut to)) = fewest.filter(|(leaders, _)| leaders + 2 <= most) {
                while let Some((from, handover)) = reached.remove(&to) {
                    let partition = topics.get_mut(handover.topic)?.partitions.get_mut(handover.partition)?;
                    model.edit(partition, |replicas| replicas.sort_by_key(|id| *id != to));
                    to = from;
                }
                return Some(work);
            }
        }
        self.exhausted.extend(reached.into_keys().chain([donor]));
        Some(work)
    }
}

impl Handover {
    fn is_possible(self, model: &Model, topics: &[Topic], from: i32, to: i32) -> Option<bool> {
        let partition = topics.get(self.topic)?.partitions.get(self.partition)?;
        let leader = model.host(partition, 0).filter(|leader| leader.id == from)?;
        Some(model.handover_cost(partition, leader, model.hosts.get(&to)?)?.imbalance == 0)
    }
}
