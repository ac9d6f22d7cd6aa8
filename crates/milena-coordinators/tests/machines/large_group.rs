//! Checks how many heartbeat rounds a rebalance of 500 members and 5,000 partitions takes. To see the
//! timings, run `cargo test --release -p milena-coordinators large_group -- --nocapture`.

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
    time::Instant,
};

use milena_coordinators::groups::{
    Response,
    consumer::{HeartbeatRequest, JOINING, LEAVING},
    log::Partitions,
};
use uuid::Uuid;

use crate::support::{TopicList, World, eager};

const MEMBERS: usize = 500;
const TOPICS: i32 = 50;
const PARTITIONS: i32 = 100;

struct Group {
    world: World<usize>,
    /// The epoch and partitions of each member.
    members: Vec<(i32, Partitions)>,
}

impl Group {
    fn beat(&mut self, index: usize, epoch: i32) {
        let joins = epoch == JOINING;
        let topics: BTreeSet<String> = (0..TOPICS).map(|topic| format!("t{topic}")).collect();
        let request = HeartbeatRequest {
            group_id: "g".to_owned(),
            member_id: format!("m{index}"),
            new_member_id: Uuid::nil(),
            requires_member_id: true,
            member_epoch: epoch,
            instance_id: None,
            rack_id: None,
            rebalance_timeout_ms: joins.then_some(60_000),
            topics: Some(topics).filter(|_| joins),
            regex: None,
            viewer: None,
            assignor: None,
            owned: Some(self.members[index].1.clone()),
            client_id: "c".to_owned(),
            client_host: "/127.0.0.1".to_owned(),
        };
        self.world.act(|coordinator, now_ms, effects| {
            coordinator.consumer_heartbeat(request, index, now_ms, effects);
        });
    }

    /// Sends a heartbeat for each member and applies the responses. Returns the elapsed microseconds.
    fn round(&mut self, members: std::ops::Range<usize>) -> u128 {
        let began = Instant::now();
        for index in members {
            self.beat(index, self.members[index].0);
        }
        while !self.world.work.is_empty() {
            self.world.work_done();
        }
        self.world.settle();
        for (index, response) in std::mem::take(&mut self.world.replies) {
            let Response::ConsumerHeartbeat(Ok(heartbeat)) = response else { panic!("{response:?}") };
            let member = &mut self.members[index];
            member.0 = heartbeat.member_epoch;
            if let Some(assignment) = heartbeat.assignment {
                member.1 = assignment;
            }
        }
        began.elapsed().as_micros()
    }

    /// Returns the minimum and maximum partition count per member. Asserts that every partition has one
    /// owner.
    fn shares(&self) -> (usize, usize) {
        let mut owners = BTreeMap::new();
        for (index, (_, owned)) in self.members.iter().enumerate() {
            for place in owned.iter().flat_map(|(id, list)| list.iter().map(move |partition| (id, partition)))
            {
                assert_eq!(owners.insert(place, index), None, "{place:?} has two owners");
            }
        }
        assert_eq!(owners.len(), usize::try_from(TOPICS * PARTITIONS).unwrap());
        let sizes = self.members.iter().filter(|(epoch, _)| *epoch > JOINING);
        let sizes: Vec<usize> = sizes.map(|(_, owned)| owned.values().map(BTreeSet::len).sum()).collect();
        (*sizes.iter().min().unwrap(), *sizes.iter().max().unwrap())
    }
}

#[test]
fn five_hundred_members_share_five_thousand_partitions_in_a_few_heartbeats() {
    let topics = TopicList((0..TOPICS).map(|topic| (format!("t{topic}"), PARTITIONS)).collect());
    let mut group =
        Group { world: World::new(eager()), members: vec![(JOINING, Partitions::new()); MEMBERS + 1] };
    group.world.coordinator.update_topics(1, || Arc::new(topics));

    let joined = group.round(0..MEMBERS);
    let settled = group.round(0..MEMBERS) + group.round(0..MEMBERS);
    assert_eq!(group.shares(), (10, 10));
    println!("{MEMBERS} members join: {joined} µs; two more heartbeats of each: {settled} µs");

    let joined = group.round(MEMBERS..MEMBERS + 1);
    let settled = group.round(0..MEMBERS + 1) + group.round(0..MEMBERS + 1) + group.round(0..MEMBERS + 1);
    assert_eq!(group.shares(), (9, 10));
    println!("one more joins: {joined} µs; three more heartbeats of each: {settled} µs");

    group.beat(0, LEAVING);
    group.world.settle();
    group.world.replies.clear();
    group.members[0] = (JOINING, Partitions::new());
    let settled = group.round(1..MEMBERS + 1) + group.round(1..MEMBERS + 1);
    assert_eq!(group.shares(), (10, 10));
    println!("one leaves: two heartbeats of each: {settled} µs");
}
