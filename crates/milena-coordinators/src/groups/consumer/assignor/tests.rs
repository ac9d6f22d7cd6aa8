use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use proptest::prelude::*;
use uuid::Uuid;

use super::{Assignor, AssignorGroup, AssignorMember, Topic};
use crate::groups::log::Partitions;

/// Builds a group from the partition count of each topic and the topic indexes that each member subscribes
/// to.
fn group(topics: &[i32], members: &[BTreeSet<usize>]) -> AssignorGroup {
    let topic = |index: &usize| Topic { id: id(*index), partitions: topics[*index] };
    let mut subscriptions: Vec<&BTreeSet<usize>> = members.iter().collect();
    subscriptions.sort();
    subscriptions.dedup();
    let members = members.iter().enumerate().map(|(index, subscribed)| AssignorMember {
        id: format!("m{index:04}").into(),
        instance_id: None,
        subscription: subscriptions.iter().position(|subscription| *subscription == subscribed).unwrap(),
        target: Arc::default(),
    });
    AssignorGroup {
        members: members.collect(),
        subscriptions: subscriptions.iter().map(|topics| topics.iter().map(topic).collect()).collect(),
    }
}

fn id(topic: usize) -> Uuid {
    Uuid::from_u128(topic as u128 + 1)
}

fn loads(targets: &[Partitions]) -> Vec<usize> {
    targets.iter().map(|target| target.values().map(BTreeSet::len).sum()).collect()
}

fn set_targets(group: &mut AssignorGroup, targets: &[Partitions]) {
    for (member, target) in group.members.iter_mut().zip(targets) {
        member.target = Arc::new(target.clone());
    }
}

/// Returns the owner of each partition. Asserts that every subscribed partition has exactly one owner, which
/// subscribes to it.
fn owners(group: &AssignorGroup, targets: &[Partitions]) -> BTreeMap<(Uuid, i32), usize> {
    assert_eq!(targets.len(), group.members.len());
    let mut owners = BTreeMap::new();
    for (index, target) in targets.iter().enumerate() {
        let subscribed = group.topics_of(&group.members[index]);
        for (topic_id, partitions) in target {
            let place = subscribed.binary_search_by_key(topic_id, |topic| topic.id);
            let topic = subscribed[place.expect("a subscribed topic")];
            for partition in partitions {
                assert!((0..topic.partitions).contains(partition));
                assert_eq!(
                    owners.insert((*topic_id, *partition), index),
                    None,
                    "partition {partition} has two owners"
                );
            }
        }
    }
    let wanted = group.subscriptions.iter().flatten();
    let wanted: BTreeSet<_> =
        wanted.flat_map(|topic| (0..topic.partitions).map(|partition| (topic.id, partition))).collect();
    assert_eq!(owners.keys().copied().collect::<BTreeSet<_>>(), wanted);
    owners
}

fn moves(before: &BTreeMap<(Uuid, i32), usize>, after: &BTreeMap<(Uuid, i32), usize>) -> usize {
    after
        .iter()
        .filter(|(partition, owner)| before.get(*partition).is_some_and(|last| last != *owner))
        .count()
}

#[test]
fn range_assigns_contiguous_copartitioned_ranges() {
    let group = group(&[5, 2], &vec![[0, 1].into(); 2]);
    let targets = Assignor::Range.assign(&group);
    assert_eq!(targets[0], [(id(0), [0, 1, 2].into()), (id(1), [0].into())].into());
    assert_eq!(targets[1], [(id(0), [3, 4].into()), (id(1), [1].into())].into());
}

#[test]
fn range_keeps_static_member_partitions_under_new_id() {
    let mut group = group(&[4], &vec![[0].into(); 2]);
    group.members[1].instance_id = Some("first".to_owned());
    let before = Assignor::Range.assign(&group)[1].clone();
    group.members[1].id = "a".into();
    assert_eq!(Assignor::Range.assign(&group)[1], before);
    assert_eq!(before, [(id(0), [0, 1].into())].into());
}

#[test]
fn uniform_moves_few_partitions_when_member_joins_large_group() {
    for (topics, assignor) in [(vec![5_000], Assignor::Uniform), (vec![1; 5_000], Assignor::Uniform)] {
        let all: BTreeSet<usize> = (0..topics.len()).collect();
        let mut smaller = group(&topics, &vec![all.clone(); 500]);
        let before = assignor.assign(&smaller);
        set_targets(&mut smaller, &before);
        assert_eq!(assignor.assign(&smaller), before, "unchanged input must not move partitions");
        let mut larger = group(&topics, &vec![all; 501]);
        set_targets(&mut larger, &before);
        let after = assignor.assign(&larger);
        assert_eq!(moves(&owners(&smaller, &before), &owners(&larger, &after)), 9);
    }
}

fn subscriptions() -> impl Strategy<Value = (Vec<i32>, Vec<BTreeSet<usize>>)> {
    let topics = prop::collection::vec(0..9_i32, 1..6);
    topics.prop_flat_map(|topics| {
        let wanted = prop::collection::btree_set(0..topics.len(), 0..=topics.len());
        (Just(topics), prop::collection::vec(wanted, 1..8))
    })
}

proptest! {
    #[test]
    fn every_subscribed_partition_has_one_owner((topics, members) in subscriptions()) {
        let group = group(&topics, &members);
        for assignor in Assignor::ALL {
            owners(&group, &assignor.assign(&group));
        }
    }

    #[test]
    fn uniform_is_even_and_moves_no_more_than_it_must(topics in prop::collection::vec(0..9_i32, 1..5),
                                                     before in 1..9_usize, after in 1..9_usize) {
        let all: BTreeSet<usize> = (0..topics.len()).collect();
        let mut smaller = group(&topics, &vec![all.clone(); before]);
        let first = Assignor::Uniform.assign(&smaller);
        set_targets(&mut smaller, &first);
        let mut next = group(&topics, &vec![all; after]);
        set_targets(&mut next, &first);
        let second = Assignor::Uniform.assign(&next);
        let even = loads(&second);
        prop_assert!(even.iter().max().unwrap() - even.iter().min().unwrap() <= 1, "{:?}", even);
        let least = *even.iter().min().unwrap();
        let more = even.iter().filter(|load| **load > least).count();
        let mut had: Vec<usize> = loads(&first).into_iter().take(after).collect();
        had.sort_by_key(|load| std::cmp::Reverse(*load));
        let can_stay: usize =
            had.iter().enumerate().map(|(place, load)| *load.min(&(least + usize::from(place < more)))).sum();
        let total: usize = even.iter().sum();
        prop_assert_eq!(moves(&owners(&smaller, &first), &owners(&next, &second)), total - can_stay);
    }

    #[test]
    fn uniform_is_balanced_with_mixed_subscriptions((topics, members) in subscriptions()) {
        let mut group = group(&topics, &members);
        let targets = Assignor::Uniform.assign(&group);
        let loads = loads(&targets);
        for ((topic_id, _), owner) in owners(&group, &targets) {
            let wants = |member: &usize| {
                group.topics_of(&group.members[*member]).iter().any(|topic| topic.id == topic_id)
            };
            let least = (0..members.len()).filter(wants).map(|member| loads[member]).min().unwrap();
            prop_assert!(loads[owner] <= least + 1, "{:?}", loads);
        }
        set_targets(&mut group, &targets);
        prop_assert_eq!(Assignor::Uniform.assign(&group), targets, "unchanged input must not move partitions");
    }
}
