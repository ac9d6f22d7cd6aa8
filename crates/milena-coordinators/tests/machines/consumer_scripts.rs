//! Runs every script in `scripts/consumer/`. A script lists consumer-protocol heartbeats and the expected
//! responses.
//!
//! ```text
//! topics a=4 b=2                      the existing topics
//! beat m 0 topics=a                   a heartbeat in epoch 0: m joins
//! beat m 1 owned=a:0,1 => m: 2 a:0    … in epoch 1, with m's partitions; expects this epoch and assignment
//! commit m 1 a:0 => ok                an OffsetCommit
//! transaction m 1 a:0 => ok           a TxnOffsetCommit
//! at 45000                            time passes
//! session 50000                       sets the group's session timeout
//! interval 1000                       sets the group's assignment interval
//! next => 5000                        the heartbeat interval in the last response
//! ```
//!
//! Writes and background work complete immediately. After `hold`, `written` and `work` complete the oldest
//! one. `moved` loads the log into a new coordinator. `-` means no partitions.

use std::{
    collections::{BTreeSet, HashMap},
    sync::Arc,
};

use milena_coordinators::{
    Guard,
    groups::{
        Response, Timeouts,
        consumer::{HeartbeatRequest, JOINING, TopicRegex},
        log::Partitions,
        offsets::{CommitPartition, CommitRequest, CommitTopic},
    },
    transactions::Producer,
};
use uuid::Uuid;

use crate::support::{TopicList, World, eager};

macro_rules! scripts {
    ($($name:ident)*) => {$(
        #[test]
        fn $name() {
            run(include_str!(concat!("scripts/consumer/", stringify!($name), ".txt")));
        }
    )*};
}

scripts! {
    rebalances
    static_members
    time_outs
    offsets
    intervals
}

fn run(text: &str) {
    let mut script =
        Script { world: World::new(eager()), topics: TopicList::default(), holds: false, next_ms: 0 };
    let mut wrong = String::new();
    for (number, line) in (1..).zip(text.lines()) {
        let line = line.split('#').next().unwrap().trim();
        if !line.is_empty() {
            let (command, expected) = line.split_once("=>").unwrap_or((line, ""));
            let got = script.step(command.trim());
            if got != expected.trim() {
                wrong += &format!("line {number}: {} => {got}\n", command.trim());
            }
        }
    }
    assert!(wrong.is_empty(), "\n{wrong}");
}

struct Script {
    world: World<String>,
    topics: TopicList,
    holds: bool,
    next_ms: i32,
}

impl Script {
    fn step(&mut self, command: &str) -> String {
        let mut words = command.split_whitespace();
        let verb = words.next().unwrap();
        let mut reply = None;
        match verb {
            "topics" => {
                let topic = |word: &str| {
                    let (name, partitions) = word.split_once('=').unwrap();
                    (name.to_owned(), partitions.parse().unwrap())
                };
                self.topics.0.extend(words.map(topic));
                self.publish_topics();
            }
            "hold" => self.holds = true,
            "written" => self.world.written(),
            "work" => self.world.work_done(),
            "at" => self.world.advance_to(words.next().unwrap().parse().unwrap()),
            "moved" => {
                self.world.move_coordinator(0);
                self.publish_topics();
            }
            "session" | "interval" => {
                let mut config = eager();
                let time_ms = words.next().unwrap().parse().unwrap();
                let timeouts = match verb {
                    "session" => Timeouts { session_ms: time_ms, ..config.consumer_timeouts },
                    _ => Timeouts { assignment_interval_ms: time_ms, ..config.consumer_timeouts },
                };
                config.timeouts_by_group.insert("g".to_owned(), timeouts);
                self.world.coordinator.set_config(Arc::new(config));
            }
            "beat" => {
                let member = words.next().unwrap().to_owned();
                let request =
                    heartbeat(&member, words.next().unwrap().parse().unwrap(), &words.collect::<Vec<_>>());
                self.world.act(|coordinator, now_ms, effects| {
                    coordinator.consumer_heartbeat(request, member, now_ms, effects);
                });
            }
            "commit" => {
                let request = commit(&words.collect::<Vec<_>>());
                self.world.act(|coordinator, now_ms, effects| {
                    coordinator.commit(request, "commit".to_owned(), now_ms, effects);
                });
            }
            "transaction" => {
                let request =
                    CommitRequest { knows_group_id_not_found: false, ..commit(&words.collect::<Vec<_>>()) };
                let producer = Producer { id: 1, epoch: 0 };
                self.world.act(|coordinator, now_ms, effects| {
                    coordinator.commit_in_transaction(
                        request,
                        producer,
                        Guard::Epoch,
                        "commit".to_owned(),
                        now_ms,
                        effects,
                    );
                });
            }
            "next" => reply = Some(self.next_ms.to_string()),
            "state" => {
                let group = self.world.coordinator.describe_consumer("g").unwrap();
                reply = Some(format!("{} {}/{}", group.state, group.target_epoch, group.epoch));
            }
            other => panic!("{other}?"),
        }
        if !self.holds {
            self.world.settle();
            while !self.world.work.is_empty() {
                self.world.work_done();
                self.world.settle();
            }
        }
        let replies = std::mem::take(&mut self.world.replies);
        for (_, response) in &replies {
            if let Response::ConsumerHeartbeat(Ok(heartbeat)) = response {
                self.next_ms = heartbeat.interval_ms;
            }
        }
        let reported: Vec<String> =
            replies.iter().map(|(member, response)| self.show(member, response)).collect();
        reply.unwrap_or_else(|| reported.join("; "))
    }

    fn publish_topics(&mut self) {
        // The address of the `Arc` serves as the id of this version of the topic metadata.
        let topics = Arc::new(self.topics.clone());
        self.world.coordinator.update_topics(Arc::as_ptr(&topics).addr(), || topics);
    }

    fn show(&self, member: &str, response: &Response) -> String {
        match response {
            Response::ConsumerHeartbeat(Err(refusal)) => format!("{member}: {:?}", refusal.error),
            Response::ConsumerHeartbeat(Ok(heartbeat)) => match &heartbeat.assignment {
                None => format!("{member}: {}", heartbeat.member_epoch),
                Some(partitions) => {
                    format!("{member}: {} {}", heartbeat.member_epoch, self.show_partitions(partitions))
                }
            },
            Response::Commit(Ok(_)) => "ok".to_owned(),
            Response::Commit(Err(error)) => format!("{error:?}"),
            other => panic!("{other:?}"),
        }
    }

    fn show_partitions(&self, partitions: &Partitions) -> String {
        let topic = |name: &String| {
            let list: Vec<String> =
                partitions.get(&TopicList::id(name))?.iter().map(i32::to_string).collect();
            Some(format!("{name}:{}", list.join(",")))
        };
        let topics: Vec<String> = self.topics.0.keys().filter_map(topic).collect();
        if topics.is_empty() { "-".to_owned() } else { topics.join(" ") }
    }
}

/// Parses `a:0,1` or `a:0+b:1`.
fn partitions(text: &str) -> Partitions {
    let topic = |text: &str| {
        let (name, list) = text.split_once(':').unwrap();
        (TopicList::id(name), list.split(',').map(|partition| partition.parse().unwrap()).collect())
    };
    text.split('+').filter(|topic| *topic != "-").map(topic).collect()
}

fn heartbeat(member: &str, epoch: i32, options: &[&str]) -> HeartbeatRequest {
    let options: HashMap<&str, &str> = options.iter().map(|option| option.split_once('=').unwrap()).collect();
    let joins = epoch == JOINING;
    let topics =
        options.get("topics").copied().or(Some("a").filter(|_| joins && !options.contains_key("regex")));
    let names = |names: &str| names.split(',').map(str::to_owned).collect::<BTreeSet<String>>();
    HeartbeatRequest {
        group_id: "g".to_owned(),
        member_id: member.to_owned(),
        new_member_id: Uuid::nil(),
        requires_member_id: true,
        member_epoch: epoch,
        instance_id: options.get("instance").map(|&id| id.to_owned()),
        rack_id: None,
        rebalance_timeout_ms: joins.then_some(60_000),
        topics: topics.map(names),
        regex: options.get("regex").map(|regex| TopicRegex::new(regex).unwrap()),
        viewer: None,
        assignor: options.get("assignor").map(|&name| name.to_owned()),
        owned: options.get("owned").copied().or(Some("-").filter(|_| joins)).map(partitions),
        client_id: "c".to_owned(),
        client_host: "/127.0.0.1".to_owned(),
    }
}

fn commit(words: &[&str]) -> CommitRequest {
    let (topic, partition) = words[2].split_once(':').unwrap();
    let partition = CommitPartition {
        partition: partition.parse().unwrap(),
        offset: 1,
        leader_epoch: -1,
        metadata: None,
        commit_timestamp_ms: None,
    };
    let topic = CommitTopic {
        name: topic.to_owned(),
        topic_id: Some(TopicList::id(topic)),
        partitions: vec![partition],
    };
    CommitRequest {
        group_id: "g".to_owned(),
        generation_id: words[1].parse().unwrap(),
        member_id: words[0].to_owned(),
        group_instance_id: None,
        retention_time_ms: None,
        knows_group_id_not_found: true,
        topics: vec![topic],
    }
}
