use std::collections::BTreeMap;

use uuid::Uuid;

use super::AssignorGroup;
use crate::groups::log::Partitions;

pub(super) fn assign(group: &AssignorGroup) -> Vec<Partitions> {
    // Put static members first, ordered by instance id, so that they keep their partitions when they rejoin
    // with a new member id.
    let mut order: Vec<_> = group.members.iter().enumerate().collect();
    order.sort_by_key(|(_, member)| (member.instance_id.is_none(), member.instance_id.as_ref(), &member.id));
    let mut subscribers = BTreeMap::<Uuid, (i32, Vec<usize>)>::new();
    for (index, member) in order {
        for topic in group.topics_of(member) {
            let (_, members) = subscribers.entry(topic.id).or_insert_with(|| (topic.partitions, Vec::new()));
            members.push(index);
        }
    }
    let mut targets = vec![Partitions::new(); group.members.len()];
    for (topic_id, (partitions, members)) in subscribers {
        let count = i32::try_from(members.len()).unwrap_or(i32::MAX);
        let (least, more) = (partitions / count.max(1), partitions % count.max(1));
        let mut first = 0;
        for (place, member) in (0..).zip(members) {
            let end = first + least + i32::from(place < more);
            if first == end {
                break;
            }
            if let Some(target) = targets.get_mut(member) {
                target.insert(topic_id, (first..end).collect());
            }
            first = end;
        }
    }
    targets
}
