//! Simulates consumers of both protocols in one group, with lost responses, session timeouts, growing topics
//! and coordinator moves. No partition ever has two owners, and each has one owner once the group settles.

mod restarts;

use std::{
    collections::{BTreeMap, BTreeSet, HashMap},
    sync::Arc,
};

use milena_coordinators::groups::{
    Config, Effects, Error, Response,
    classic::LeavingMember,
    consumer::{AWAY, Heartbeat, HeartbeatRequest, JOINING, LEAVING, TopicRegex},
    log::Partitions,
};
use proptest::prelude::*;
use uuid::Uuid;

use crate::support::{TopicList, World, classic_consumer, classic_consumer::Classic, replay};

const CLIENTS: usize = 5;
const SESSION_MS: i64 = 45_000;
/// A rebalance timeout that never expires during a test, so only sessions time out.
const REBALANCE_MS: i32 = 3_600_000;

#[derive(Debug, Clone, Copy)]
enum Op {
    /// A client takes its next step.
    Act(usize),
    /// A response is lost.
    Lose(usize),
    /// A client stops, gracefully or by `kill -9`, and restarts with the given protocol.
    Restart {
        client: usize,
        in_order: bool,
        classic: bool,
    },
    /// A client subscribes to other topics.
    Subscribe(usize),
    /// A client unsubscribes, which leaves the group, and subscribes to the same topics again.
    Resubscribe(usize),
    /// Adds a partition to topic `a` (false), or to topic `b2` (true), which is created on first use.
    Grow(bool),
    Advance(i64),
    Work,
    Written,
    WriteRefused(usize),
    /// Another broker takes over as coordinator. Only this many of the old coordinator's pending writes have
    /// reached the log.
    Move(usize),
}

fn op() -> impl Strategy<Value = Op> {
    let client = 0..CLIENTS;
    let restart = (client.clone(), any::<bool>(), any::<bool>());
    prop_oneof![
        30 => client.clone().prop_map(Op::Act),
        2 => client.clone().prop_map(Op::Lose),
        3 => restart.prop_map(|(client, in_order, classic)| Op::Restart { client, in_order, classic }),
        1 => client.clone().prop_map(Op::Subscribe),
        2 => client.prop_map(Op::Resubscribe),
        1 => any::<bool>().prop_map(Op::Grow),
        4 => (1..9_000_i64).prop_map(Op::Advance),
        10 => Just(Op::Work),
        10 => Just(Op::Written),
        1 => (0..3_usize).prop_map(Op::WriteRefused),
        1 => (0..3_usize).prop_map(Op::Move),
    ]
}

/// A model of a real consumer client.
#[derive(Debug)]
struct Client {
    name: String,
    instance: Option<String>,
    wants_both: bool,
    uses_regex: bool,
    member_id: String,
    epoch: i32,
    /// The partitions that the client consumes.
    owned: Partitions,
    /// An assignment that the client has received but not applied.
    received: Option<Partitions>,
    /// The partitions that the client last reported to the coordinator.
    known: Option<Partitions>,
    /// The reply token of the outstanding request.
    token: Option<u64>,
    sent_ms: i64,
    /// The time until which the client may keep consuming without a response from the coordinator.
    alive_until_ms: i64,
    /// The client's classic protocol state, if it uses that protocol.
    classic: Option<Classic>,
}

impl Client {
    fn new(index: usize) -> Self {
        Self {
            name: format!("c{index}"),
            instance: (index == 1).then(|| "static".to_owned()),
            wants_both: index != 0,
            uses_regex: index == 2,
            member_id: Uuid::new_v4().to_string(),
            epoch: JOINING,
            owned: Partitions::new(),
            received: None,
            known: None,
            token: None,
            sent_ms: 0,
            alive_until_ms: i64::MAX,
            classic: (index % 2 == 1).then(Classic::default),
        }
    }

    fn topics(&self) -> BTreeSet<String> {
        let both = if self.wants_both { &["a", "b"][..] } else { &["a"] };
        both.iter().map(|topic| (*topic).to_owned()).collect()
    }

    fn wants(&self, topic: &str) -> bool {
        let matches = self.uses_regex && self.classic.is_none() && topic.starts_with('b');
        topic == "a" || (self.wants_both && (topic == "b" || matches))
    }

    /// Returns whether the client is a member and has applied its latest assignment.
    fn is_settled(&self) -> bool {
        let is_member = self.classic.as_ref().map_or(self.epoch > JOINING, Classic::is_member);
        is_member
            && self.received.as_ref().is_none_or(|received| *received == self.owned)
            && self.owned.keys().all(|id| {
                ["a", "b", "b2"].iter().any(|topic| TopicList::id(topic) == *id && self.wants(topic))
            })
    }

    /// Abandons all partitions and prepares to rejoin.
    fn lose_all(&mut self) {
        self.epoch = JOINING;
        self.owned.clear();
        self.received = None;
        self.known = None;
        self.token = None;
        self.alive_until_ms = i64::MAX;
        if let Some(classic) = &mut self.classic {
            *classic = Classic::default();
            self.member_id.clear();
        }
    }

    fn heartbeat(&self, epoch: i32) -> HeartbeatRequest {
        let is_full = self.known.is_none() || epoch == JOINING;
        let topics = (!self.uses_regex).then(|| self.topics());
        let regex = self.uses_regex.then_some(if self.wants_both { "a|b.*" } else { "a" });
        HeartbeatRequest {
            group_id: "g".to_owned(),
            member_id: self.member_id.clone(),
            new_member_id: Uuid::nil(),
            requires_member_id: true,
            member_epoch: epoch,
            instance_id: self.instance.clone(),
            rack_id: None,
            rebalance_timeout_ms: is_full.then_some(REBALANCE_MS),
            topics: Some(topics.unwrap_or_default()).filter(|_| is_full),
            regex: Some(TopicRegex::new(regex.unwrap_or_default()).unwrap()).filter(|_| is_full),
            viewer: None,
            assignor: None,
            owned: Some(self.owned.clone()).filter(|owned| is_full || self.known.as_ref() != Some(owned)),
            client_id: self.name.clone(),
            client_host: "/127.0.0.1".to_owned(),
        }
    }
}

struct Sim {
    world: World<u64>,
    topics: TopicList,
    image_id: usize,
    clients: Vec<Client>,
    /// The index of the client that each reply token belongs to.
    tokens: HashMap<u64, usize>,
    next_token: u64,
}

impl Sim {
    fn new(config: Config) -> Self {
        let config = Config { initial_rebalance_delay_ms: 500, ..config };
        let topics = TopicList([("a".to_owned(), 4), ("b".to_owned(), 2)].into());
        let clients = (0..CLIENTS).map(Client::new).collect();
        let (world, tokens) = (World::new(config), HashMap::new());
        let mut sim = Self { world, topics, image_id: 0, clients, tokens, next_token: 0 };
        sim.publish_topics();
        sim
    }

    fn publish_topics(&mut self) {
        self.image_id += 1;
        self.world.coordinator.update_topics(self.image_id, || Arc::new(self.topics.clone()));
    }

    fn apply(&mut self, op: Op) {
        match op {
            Op::Act(index) => self.act(index),
            Op::Lose(index) => {
                self.clients[index].token = None;
                self.clients[index].known = None;
            }
            Op::Restart { client, in_order, classic } => self.restart(client, in_order, classic),
            Op::Subscribe(index) => {
                let client = &mut self.clients[index];
                client.wants_both = !client.wants_both;
                client.known = None;
                if let Some(classic) = &mut client.classic {
                    classic.join_again();
                    // Abandon the outstanding request, because it has the previous subscription.
                    client.token = None;
                }
            }
            Op::Resubscribe(index) => {
                self.leave(index);
                self.clients[index].lose_all();
            }
            Op::Grow(is_new) => {
                let name = if is_new { "b2" } else { "a" };
                *self.topics.0.entry(name.to_owned()).or_default() += 1;
                self.publish_topics();
            }
            Op::Advance(by_ms) => self.advance(by_ms),
            Op::Work => self.world.work_done(),
            Op::Written if !self.world.writes.is_empty() => self.world.written(),
            Op::Written => {}
            Op::WriteRefused(kept) => {
                self.world.refuse_write(kept);
                self.publish_topics();
            }
            Op::Move(kept) => {
                self.world.move_coordinator(kept);
                self.publish_topics();
            }
        }
        self.take_replies();
        self.check_owners();
    }

    fn token(&mut self, index: usize) -> u64 {
        self.next_token += 1;
        self.tokens.insert(self.next_token, index);
        self.clients[index].token = Some(self.next_token);
        self.clients[index].sent_ms = self.world.now_ms;
        self.next_token
    }

    fn act(&mut self, index: usize) {
        let client = &mut self.clients[index];
        if let Some(received) = client.received.take() {
            // Apply the received assignment.
            client.owned = received;
        }
        if client.token.is_some() {
            return;
        }
        if client.classic.is_some() {
            return self.act_classic(index);
        }
        let request = client.heartbeat(client.epoch);
        if let Some(owned) = &request.owned {
            client.known = Some(owned.clone());
        }
        let token = self.token(index);
        self.world.act(|coordinator, now_ms, effects| {
            coordinator.consumer_heartbeat(request, token, now_ms, effects);
        });
    }

    fn act_classic(&mut self, index: usize) {
        let token = self.token(index);
        let client = &mut self.clients[index];
        let topics = client.topics();
        let classic = client.classic.as_mut().unwrap();
        let request = classic_consumer::Client {
            name: &client.name,
            instance: client.instance.as_deref(),
            member_id: &client.member_id,
            topics: &topics,
            owned: &mut client.owned,
        };
        if !classic.act(request, token, &mut self.world) {
            client.token = None;
        }
        if classic.is_lost() {
            client.lose_all();
        } else {
            // If the coordinator responded at once, as it does to a heartbeat, the client's session is
            // renewed. Otherwise the client is waiting to join the group. It owns no partitions then, so it
            // may wait indefinitely.
            let has_response = client.token.is_none();
            client.alive_until_ms = if has_response { self.world.now_ms + SESSION_MS } else { i64::MAX };
        }
    }

    /// Leaves the group. A static classic member sends nothing, and is removed when its session expires.
    fn leave(&mut self, index: usize) {
        let client = &mut self.clients[index];
        if client.classic.is_none() && client.epoch > JOINING {
            let epoch = if client.instance.is_some() { AWAY } else { LEAVING };
            let request = HeartbeatRequest { member_epoch: epoch, ..client.heartbeat(epoch) };
            let token = self.token(index);
            self.world.act(|coordinator, now_ms, effects| {
                coordinator.consumer_heartbeat(request, token, now_ms, effects);
            });
        } else if client.classic.is_some() && client.instance.is_none() && !client.member_id.is_empty() {
            let leaving =
                vec![LeavingMember { member_id: client.member_id.clone(), group_instance_id: None }];
            let _ = self
                .world
                .act(|coordinator, now_ms, effects| coordinator.leave("g", leaving, now_ms, effects));
        }
    }

    fn restart(&mut self, index: usize, in_order: bool, classic: bool) {
        if in_order {
            self.leave(index);
        }
        let client = &mut self.clients[index];
        client.classic = classic.then(Classic::default);
        client.lose_all();
        client.member_id = if classic { String::new() } else { Uuid::new_v4().to_string() };
    }

    fn advance(&mut self, by_ms: i64) {
        self.world.advance_to(self.world.now_ms + by_ms);
        for client in &mut self.clients {
            if client.alive_until_ms <= self.world.now_ms {
                client.lose_all();
            }
        }
    }

    fn take_replies(&mut self) {
        for (token, response) in std::mem::take(&mut self.world.replies) {
            let index = self.tokens.remove(&token).expect("one response per request");
            let client = &mut self.clients[index];
            if client.token != Some(token) {
                continue;
            }
            client.token = None;
            match response {
                Response::ConsumerHeartbeat(Ok(heartbeat)) => Self::receive_heartbeat(client, heartbeat),
                Response::ConsumerHeartbeat(Err(refusal)) => Self::refused(client, refusal.error),
                response => {
                    let classic = client.classic.as_mut().expect("a consumer of the classic protocol");
                    match classic.on_response(response, &mut client.member_id, &self.topics) {
                        Ok(received) => {
                            client.received = received;
                            client.alive_until_ms = client.sent_ms + SESSION_MS;
                        }
                        Err(error) => Self::refused(client, error),
                    }
                }
            }
        }
    }

    fn receive_heartbeat(client: &mut Client, heartbeat: Heartbeat) {
        client.epoch = heartbeat.member_epoch;
        client.alive_until_ms = client.sent_ms + SESSION_MS;
        client.received = heartbeat.assignment.or(client.received.take());
    }

    fn refused(client: &mut Client, error: Error) {
        match error {
            Error::FencedMemberEpoch | Error::UnknownMemberId | Error::FencedInstanceId => client.lose_all(),
            // The previous instance is still a member.
            Error::UnreleasedInstanceId => client.known = None,
            Error::NotCoordinator | Error::CoordinatorNotAvailable => client.known = None,
            // The group's records never reached the log, or the group was dropped after its last member left.
            Error::GroupIdNotFound => client.lose_all(),
            other => panic!("{} got {other:?}", client.name),
        }
    }

    fn check_owners(&self) {
        let mut owners = BTreeMap::new();
        for client in &self.clients {
            for (topic_id, partitions) in &client.owned {
                for partition in partitions {
                    let other = owners.insert((topic_id, partition), &client.name);
                    assert_eq!(
                        other, None,
                        "{} also owns partition {partition}: {:?}",
                        client.name, self.clients
                    );
                }
            }
        }
    }

    /// Runs without faults until every partition is assigned.
    fn run_until_stable(&mut self) {
        for _ in 0..300 {
            for index in 0..CLIENTS {
                self.act(index);
                while !self.world.work.is_empty() {
                    self.world.work_done();
                }
                self.world.settle();
                self.take_replies();
                self.check_owners();
            }
            if self.missing().is_empty() && self.clients.iter().all(Client::is_settled) {
                return self.check_log();
            }
            self.advance(1_000);
            self.take_replies();
        }
        panic!("unassigned partitions {:?}: {:#?}", self.missing(), self.clients);
    }

    /// Returns the subscribed partitions that have no owner.
    fn missing(&self) -> Vec<(&str, i32)> {
        let mut missing = Vec::new();
        for (name, count) in &self.topics.0 {
            let wants = |client: &&Client| client.wants(name);
            let owns = |partition: i32| {
                let mut owned =
                    self.clients.iter().filter_map(|client| client.owned.get(&TopicList::id(name)));
                owned.any(|partitions| partitions.contains(&partition))
            };
            if self.clients.iter().any(|client| wants(&client)) {
                missing
                    .extend((0..*count).filter(|partition| !owns(*partition)).map(|index| (&**name, index)));
            }
        }
        missing
    }

    /// Checks that replaying the log restores the same group.
    fn check_log(&self) {
        let log = replay(&self.world.log);
        let next = log.finish::<u64>(self.world.config.clone(), self.world.now_ms, &mut Effects::default());
        assert_eq!(next.describe_consumer("g"), self.world.coordinator.describe_consumer("g"));
    }
}

proptest! {
    #![proptest_config(ProptestConfig { cases: 100, failure_persistence: None, ..ProptestConfig::default() })]

    #[test]
    fn no_partition_has_two_owners_and_none_is_left_out(ops in proptest::collection::vec(op(), 1..250)) {
        let mut sim = Sim::new(Config::default());
        for op in ops {
            sim.apply(op);
        }
        sim.run_until_stable();
    }
}
