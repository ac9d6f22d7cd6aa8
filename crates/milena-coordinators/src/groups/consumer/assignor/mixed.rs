//! The uniform assignor for members with different subscriptions.
//!
//! Each unassigned partition goes to the least-loaded subscriber. An assigned partition moves only if its
//! owner has at least 2 partitions more than another subscriber.

use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet, BinaryHeap};

use uuid::Uuid;

use super::table::AssignmentTable;
use super::{AssignorGroup, Topic};
use crate::groups::log::Partitions;

/// Maximum number of balancing rounds. Balancing one topic can unbalance another, but it converges long
/// before this limit.
const MAX_ROUNDS: usize = 16;

struct Subscribed {
    topic: Topic,
    subscribers: Vec<usize>,
}

pub(super) fn assign(group: &AssignorGroup) -> Vec<Partitions> {
    let topics = topics(group);
    let mut table = AssignmentTable::new(topics.iter().map(|topic| topic.topic), group.members.len());
    table.keep_targets(&group.members, |member, topic_id| {
        group.topics_of(member).binary_search_by_key(&topic_id, |topic| topic.id).is_ok()
    });
    for topic in &topics {
        fill(&mut table, topic);
    }
    for _ in 0..MAX_ROUNDS {
        let moved =
            topics.iter().map(|topic| balance(&mut table, topic)).fold(false, |any, moved| any | moved);
        if !moved {
            break;
        }
    }
    table.into_targets()
}

/// Returns the subscribed topics, ordered by partitions per subscriber, highest first. Topics with a high
/// ratio are assigned first because they leave the least choice of members.
fn topics(group: &AssignorGroup) -> Vec<Subscribed> {
    let mut by_id = BTreeMap::<Uuid, Subscribed>::new();
    for (index, member) in group.members.iter().enumerate() {
        for topic in group.topics_of(member) {
            let entry = by_id.entry(topic.id);
            entry.or_insert(Subscribed { topic: *topic, subscribers: Vec::new() }).subscribers.push(index);
        }
    }
    let mut topics: Vec<Subscribed> = by_id.into_values().collect();
    topics.sort_by_key(|topic| {
        let share = usize::try_from(topic.topic.partitions).unwrap_or(0) / topic.subscribers.len().max(1);
        (Reverse(share), topic.subscribers.len(), topic.topic.id)
    });
    topics
}

/// Gives a topic's unassigned partitions to the least-loaded subscribers.
fn fill(table: &mut AssignmentTable, topic: &Subscribed) {
    let free: Vec<usize> =
        table.slots_of(topic.topic.id).filter(|slot| table.owner(*slot).is_none()).collect();
    if free.is_empty() {
        return;
    }
    let mut least: BinaryHeap<Reverse<(usize, usize)>> =
        topic.subscribers.iter().map(|member| Reverse((table.load(*member), *member))).collect();
    for slot in free {
        let Some(Reverse((load, member))) = least.pop() else { return };
        table.give(slot, Some(member));
        least.push(Reverse((load + 1, member)));
    }
}

/// Moves a topic's partitions from the most-loaded to the least-loaded subscribers. Returns whether any
/// moved.
fn balance(table: &mut AssignmentTable, topic: &Subscribed) -> bool {
    let slots = table.slots_of(topic.topic.id);
    let most = slots.clone().filter_map(|slot| table.owner(slot)).map(|owner| table.load(owner)).max();
    let least = topic.subscribers.iter().map(|member| table.load(*member)).min();
    if !matches!((most, least), (Some(most), Some(least)) if most > least + 1) {
        return false;
    }
    let mut owned = BTreeMap::<usize, Vec<usize>>::new();
    for slot in slots {
        if let Some(owner) = table.owner(slot) {
            owned.entry(owner).or_default().push(slot);
        }
    }
    let by_load =
        |table: &AssignmentTable, members: &mut dyn Iterator<Item = usize>| -> BTreeSet<(usize, usize)> {
            members.map(|member| (table.load(member), member)).collect()
        };
    let mut owners = by_load(table, &mut owned.keys().copied());
    let mut subscribers = by_load(table, &mut topic.subscribers.iter().copied());
    let mut moved = false;
    while let (Some(from), Some(to)) = (owners.last().copied(), subscribers.first().copied()) {
        if from.0 <= to.0 + 1 {
            break;
        }
        owners.remove(&from);
        let slots = owned.entry(from.1).or_default();
        let Some(slot) = slots.pop() else { continue };
        let is_last = slots.is_empty();
        table.give(slot, Some(to.1));
        owned.entry(to.1).or_default().push(slot);
        subscribers.remove(&from);
        subscribers.remove(&to);
        subscribers.extend([(from.0 - 1, from.1), (to.0 + 1, to.1)]);
        if !is_last {
            owners.insert((from.0 - 1, from.1));
        }
        owners.remove(&to);
        owners.insert((to.0 + 1, to.1));
        moved = true;
    }
    moved
}
