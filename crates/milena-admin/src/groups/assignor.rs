//! Subscriptions of the classic consumer protocol, and the assignment that a group leader computes from them.

use std::collections::{BTreeMap, BTreeSet};

use bytes::{Buf as _, BufMut as _, Bytes, BytesMut};
use kafka_protocol::{
    messages::{
        ConsumerProtocolAssignment, ConsumerProtocolSubscription, TopicName,
        consumer_protocol_assignment::TopicPartition,
    },
    protocol::Encodable,
};

use super::{AssignedPartitions, assignment};
use crate::{Error, Result};

/// The strategy whose members keep their partitions during a rebalance (KIP-429).
pub(crate) const COOPERATIVE_STRATEGY: &str = "cooperative-sticky";
/// The strategies that a member offers. A coordinator rejects an application that shares none with the current
/// members, so the list has all standard ones. Only the leader runs a strategy, and [`assign`] is valid for each.
pub(crate) const OFFERED_STRATEGIES: [&str; 4] = ["range", "roundrobin", "sticky", COOPERATIVE_STRATEGY];

/// A member's topics, and the partitions that it still consumes.
#[derive(Debug, Default, PartialEq, Eq)]
pub(crate) struct Subscription {
    pub topics: BTreeSet<String>,
    pub owned: Vec<AssignedPartitions>,
}

impl Subscription {
    /// Decodes any client's subscription, without allocating for the lengths that it claims.
    pub(crate) fn decode(mut bytes: Bytes, is_cooperative: bool) -> Option<Subscription> {
        let version = bytes.try_get_i16().ok()?;
        let mut subscription = Subscription::default();
        for _ in 0..bytes.try_get_i32().ok()? {
            subscription.topics.insert(assignment::read_string(&mut bytes).ok()?);
        }
        if is_cooperative && version >= 1 {
            let user_data = usize::try_from(bytes.try_get_i32().ok()?).unwrap_or_default();
            bytes.advance(user_data.min(bytes.len()));
            subscription.owned = assignment::read_partitions(&mut bytes).ok()?;
        }
        Some(subscription)
    }

    fn owns(&self, topic: &str, partition: i32) -> bool {
        self.owned.iter().any(|it| it.topic == topic && it.partitions.contains(&partition))
    }
}

/// Returns the partitions of each member. Topics with the same subscribers are divided alike, which joins need.
/// A partition that another member still owns stays unassigned until that member has released it and rejoined.
pub(crate) fn assign(
    members: &[Subscription],
    partition_counts: &BTreeMap<String, usize>,
) -> Vec<Vec<AssignedPartitions>> {
    let assign_member = |index: usize, member: &Subscription| {
        let assign_topic = |topic: &String| {
            let subscribers =
                |count| members.iter().take(count).filter(|it| it.topics.contains(topic)).count();
            let all = (0_i32..).take(*partition_counts.get(topic)?);
            let mut partitions: Vec<i32> =
                all.skip(subscribers(index)).step_by(subscribers(members.len())).collect();
            partitions
                .retain(|it| member.owns(topic, *it) || !members.iter().any(|other| other.owns(topic, *it)));
            (!partitions.is_empty()).then(|| AssignedPartitions { topic: topic.clone(), partitions })
        };
        member.topics.iter().filter_map(assign_topic).collect::<Vec<_>>()
    };
    members.iter().enumerate().map(|(index, member)| assign_member(index, member)).collect()
}

pub(crate) fn encode_subscription(topics: &[String]) -> Result<Bytes> {
    let topics = topics.iter().map(|topic| topic.clone().into()).collect();
    encode(&ConsumerProtocolSubscription::default().with_topics(topics))
}

pub(crate) fn encode_assignment(assigned: Vec<AssignedPartitions>) -> Result<Bytes> {
    let entry = |it: AssignedPartitions| {
        TopicPartition::default().with_topic(TopicName(it.topic.into())).with_partitions(it.partitions)
    };
    encode(
        &ConsumerProtocolAssignment::default()
            .with_assigned_partitions(assigned.into_iter().map(entry).collect()),
    )
}

/// Encodes a message in version 0, which every client reads.
fn encode(message: &impl Encodable) -> Result<Bytes> {
    let mut bytes = BytesMut::new();
    bytes.put_i16(0);
    message.encode(&mut bytes, 0).map_err(|error| Error::Setting(error.to_string()))?;
    Ok(bytes.freeze())
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    fn assigned(members: &[Subscription]) -> Vec<String> {
        let counts = BTreeMap::from([("a".to_owned(), 3), ("b".to_owned(), 1)]);
        let text = |it: &AssignedPartitions| format!("{}{:?}", it.topic, it.partitions);
        assign(members, &counts).iter().map(|all| all.iter().map(text).collect()).collect()
    }

    fn subscribed(topics: &str) -> Subscription {
        let topics: Vec<String> = topics.split(' ').map(str::to_owned).collect();
        Subscription::decode(encode_subscription(&topics).unwrap(), true).unwrap()
    }

    #[test]
    fn each_partition_goes_to_one_subscriber() {
        assert_eq!(assigned(&["a missing", "a b", "b"].map(subscribed)), ["a[0, 2]", "a[1]b[0]", ""]);
    }

    #[test]
    fn cooperative_member_releases_a_partition_before_it_moves() {
        let owns_1 = b"\0\x01\0\0\0\x01\0\x01a\0\0\0\x01x\0\0\0\x01\0\x01a\0\0\0\x01\0\0\0\x01";
        let owner =
            |is_cooperative| Subscription::decode(Bytes::from_static(owns_1), is_cooperative).unwrap();
        assert_eq!(assigned(&[owner(true), subscribed("a")]), ["a[0, 2]", ""]);
        assert_eq!(assigned(&[owner(false), subscribed("a")]), ["a[0, 2]", "a[1]"]);
    }

    proptest! {
        #[test]
        fn arbitrary_input_does_not_panic(bytes in proptest::collection::vec(0..3_u8, 0..100)) {
            let _ = Subscription::decode(bytes.into(), true);
        }
    }
}
