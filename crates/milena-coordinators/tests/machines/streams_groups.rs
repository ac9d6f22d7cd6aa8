//! Streams group scenarios, and invariants that must hold under member and coordinator failures.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use milena_coordinators::groups::log::Record;
use milena_coordinators::groups::log::streams::{
    CopartitionGroup, Endpoint, InternalTopic, Role, Subtopology, Task, Tasks, Topology,
};
use milena_coordinators::groups::offsets::{CommitPartition, CommitRequest, CommitTopic};
use milena_coordinators::groups::streams::{
    Description, GroupConfig, HeartbeatRequest, HeartbeatResponse, StatusCode, TaskOffsets,
};
use milena_coordinators::groups::{Config, Error, Response};
use milena_test_support::mutate::{Random, cases, mutate};

use crate::support::{TopicList, World};

const GROUP: &str = "app";

fn task(partition: i32) -> Task {
    Task { subtopology: "0".into(), partition }
}

fn internal(name: &str, partitions: i32) -> InternalTopic {
    InternalTopic { name: name.to_owned(), partitions, ..InternalTopic::default() }
}

/// Returns a topology that counts the records of topic `in`.
fn counting() -> Topology {
    let (source_topics, changelogs) = (vec!["in".to_owned()], vec![internal("counts", 0)]);
    Topology::new(
        0,
        vec![Subtopology { id: "0".into(), source_topics, changelogs, ..Subtopology::default() }],
    )
}

/// A thread of Kafka Streams. Its id is its process, a dash and a number.
#[derive(Default)]
struct Thread {
    epoch: i32,
    has: Tasks,
    /// An assignment that the thread has received but not applied.
    received: Option<Tasks>,
    offsets: TaskOffsets,
    end_offsets: TaskOffsets,
}

struct App {
    world: World<()>,
    topology: Arc<Topology>,
    topics: TopicList,
    image_id: usize,
    threads: BTreeMap<String, Thread>,
}

impl App {
    fn new(partitions: i32, change: impl FnOnce(&mut GroupConfig)) -> Self {
        let mut config = Config::default();
        (config.streams.defaults.assignment_interval_ms, config.streams.defaults.initial_delay_ms) = (0, 0);
        change(&mut config.streams.defaults);
        let topics = TopicList([("in".to_owned(), partitions), ("counts".to_owned(), partitions)].into());
        Self {
            world: World::new(config),
            topology: Arc::new(counting()),
            topics,
            image_id: 0,
            threads: BTreeMap::new(),
        }
    }

    fn request(&mut self, id: &str) -> HeartbeatRequest {
        let thread = self.threads.entry(id.to_owned()).or_default();
        let of_role =
            |role| thread.has.iter().filter(|held| held.0 == role).map(|held| held.1.clone()).collect();
        let process = id.split('-').next().unwrap().to_owned();
        HeartbeatRequest {
            version: 1,
            group_id: GROUP.to_owned(),
            member_id: id.to_owned(),
            member_epoch: thread.epoch,
            rebalance_timeout_ms: Some(20_000),
            topology: (thread.epoch == 0).then(|| self.topology.clone()),
            owned: Role::ALL.map(|role| Some(of_role(role))),
            endpoint: Some(Endpoint { host: process.clone(), port: 50_000 }),
            process_id: Some(process),
            tags: Some(vec![("zone".to_owned(), "a".to_owned())]),
            offsets: Some(thread.offsets.clone()),
            end_offsets: Some(thread.end_offsets.clone()),
            ..HeartbeatRequest::default()
        }
    }

    fn send(&mut self, request: HeartbeatRequest) {
        self.image_id += 1;
        self.world.act(|coordinator, now_ms, effects| {
            coordinator.update_topics(self.image_id, || Arc::new(self.topics.clone()));
            coordinator.streams_heartbeat(request, (), now_ms, effects);
        });
    }

    /// Completes all pending work successfully and returns the single resulting response.
    fn complete_request(&mut self) -> Response {
        while !self.world.work.is_empty() {
            self.world.work_done();
        }
        self.world.settle();
        assert_eq!(self.world.replies.len(), 1, "{:?}", self.world.replies);
        self.world.replies.remove(0).1
    }

    /// Sends a heartbeat and stores the response without applying the assignment.
    fn heartbeat_without_applying(&mut self, id: &str) -> HeartbeatResponse {
        let request = self.request(id);
        self.send(request);
        let Response::StreamsHeartbeat(response) = self.complete_request() else { panic!("no heartbeat") };
        let thread = self.threads.get_mut(id).unwrap();
        match &response {
            Ok(heartbeat) => {
                thread.epoch = heartbeat.member_epoch;
                thread.received = heartbeat.tasks.clone().or(thread.received.take());
            }
            Err(_) => *thread = Thread::default(),
        }
        response
    }

    fn apply_assignment(&mut self, id: &str) {
        let thread = self.threads.entry(id.to_owned()).or_default();
        thread.has = thread.received.take().unwrap_or(thread.has.clone());
    }

    /// Runs heartbeat rounds until the group is stable.
    fn settle(&mut self) {
        for _ in 0..8 {
            for id in self.threads.keys().cloned().collect::<Vec<_>>() {
                let _ = self.heartbeat_without_applying(&id);
                self.apply_assignment(&id);
                self.check();
            }
        }
        assert_eq!(self.describe().state, "Stable");
    }

    fn join(&mut self, id: &str) {
        self.threads.entry(id.to_owned()).or_default();
        self.settle();
    }

    fn describe(&self) -> Description {
        self.world.coordinator.describe_streams(GROUP).unwrap()
    }

    fn has(&self, id: &str, role: Role) -> Vec<i32> {
        self.threads[id].has.iter().filter(|held| held.0 == role).map(|held| held.1.partition).collect()
    }

    /// Asserts that no task is active twice and that no process has a task twice.
    fn check(&self) {
        let (mut running, mut open) = (BTreeSet::new(), BTreeSet::new());
        for (id, thread) in &self.threads {
            for (role, task) in &thread.has {
                assert!(*role != Role::Active || running.insert(task), "{task:?} runs twice");
                assert!(open.insert((id.split('-').next(), task)), "the process of {id} has {task:?} twice");
            }
        }
    }

    fn commit(&mut self, id: &str, epoch: i32, partitions: &[i32], offset: i64) -> Result<(), Error> {
        let partition = |partition: &i32| CommitPartition {
            partition: *partition,
            offset,
            leader_epoch: -1,
            metadata: None,
            commit_timestamp_ms: None,
        };
        let partitions = partitions.iter().map(partition).collect();
        let request = CommitRequest {
            group_id: GROUP.to_owned(),
            generation_id: epoch,
            member_id: id.to_owned(),
            group_instance_id: None,
            retention_time_ms: None,
            knows_group_id_not_found: true,
            topics: vec![CommitTopic { name: "in".to_owned(), topic_id: None, partitions }],
        };
        self.world.act(|coordinator, now_ms, effects| coordinator.commit(request, (), now_ms, effects));
        let Response::Commit(response) = self.complete_request() else { panic!("no commit") };
        response.map(drop)
    }

    /// Creates an application whose only member, `a-1`, runs all tasks and has committed offset `records` for
    /// each.
    fn with_committed_offsets(partitions: i32, records: i64, change: impl FnOnce(&mut GroupConfig)) -> Self {
        let mut app = Self::new(partitions, change);
        app.join("a-1");
        app.commit("a-1", app.threads["a-1"].epoch, &app.has("a-1", Role::Active), records).unwrap();
        app
    }

    fn report(&mut self, id: &str, partition: i32, offset: i64, end: i64) {
        let thread = self.threads.get_mut(id).unwrap();
        thread.offsets.insert(task(partition), offset);
        thread.end_offsets.insert(task(partition), end);
        self.settle();
    }

    /// Advances time while all members keep sending heartbeats.
    fn pass(&mut self, ms: i64) {
        for _ in 0..ms / 10_000 {
            self.world.advance_to(self.world.now_ms + 10_000);
            self.settle();
        }
    }
}

#[test]
fn a_task_with_little_state_moves_at_once() {
    let mut app = App::with_committed_offsets(4, 10_000, |_| {});
    app.join("b-1");
    assert_eq!((app.has("b-1", Role::Active).len(), app.has("b-1", Role::Warmup).len()), (2, 0));
}

#[test]
fn tasks_with_much_state_are_warmed_up_two_at_a_time() {
    let mut app = App::with_committed_offsets(6, 1_000_000, |_| {});
    app.join("b-1");
    assert_eq!((app.has("a-1", Role::Active).len(), app.has("b-1", Role::Warmup)), (6, vec![3, 4]));
    let epoch = app.describe().epoch;
    app.report("b-1", 4, 50_000, 60_001);
    assert_eq!((app.describe().epoch, app.has("b-1", Role::Active)), (epoch, vec![]));
    app.report("b-1", 4, 50_001, 60_001);
    assert_eq!((app.has("b-1", Role::Active), app.has("b-1", Role::Warmup)), (vec![4], vec![3, 5]));
    // The next coordinator continues the warm-ups.
    app.world.move_coordinator(0);
    app.report("b-1", 3, 9, 9);
    app.report("b-1", 5, 9, 9);
    assert_eq!((app.has("a-1", Role::Active), app.has("b-1", Role::Active)), (vec![0, 1, 2], vec![3, 4, 5]));
    assert!(app.has("b-1", Role::Warmup).is_empty());
}

#[test]
fn warm_up_with_unknown_lag_times_out_but_lagging_one_continues() {
    let mut app = App::with_committed_offsets(4, 1_000_000, |_| {});
    app.join("b-1");
    app.report("b-1", 2, 70, i64::MAX);
    app.report("b-1", 3, 70, 1_000_000);
    app.pass(110_000);
    assert_eq!(app.has("b-1", Role::Warmup), [2, 3]);
    app.pass(200_000);
    assert_eq!((app.has("b-1", Role::Active), app.has("b-1", Role::Warmup)), (vec![2], vec![3]));
}

#[test]
fn no_warm_up_within_a_process_or_when_disabled() {
    for (id, warmup_replicas) in [("a-2", 2), ("b-1", 0)] {
        let mut app =
            App::with_committed_offsets(4, 1_000_000, |config| config.warmup_replicas = warmup_replicas);
        app.join(id);
        assert_eq!(app.has(id, Role::Active).len(), 2);
    }
}

#[test]
fn a_standby_stays_open_until_its_task_runs_there() {
    let mut app = App::new(2, |config| config.standby_replicas = 1);
    app.join("a-1");
    app.join("b-1");
    assert_eq!((app.has("b-1", Role::Active), app.has("b-1", Role::Standby)), (vec![1], vec![0]));
    // `a-1` stops sending heartbeats.
    app.threads.remove("a-1");
    app.pass(40_000);
    assert_eq!(app.has("b-1", Role::Standby), [0]);
    app.world.advance_to(45_000);
    let received = app.heartbeat_without_applying("b-1").unwrap().tasks.unwrap();
    assert_eq!(received, Tasks::from([(Role::Active, task(0)), (Role::Active, task(1))]));
}

#[test]
fn member_that_does_not_revoke_is_removed_and_cannot_commit() {
    let mut app = App::new(2, |_| {});
    app.join("a-1");
    let first = app.threads["a-1"].epoch;
    app.heartbeat_without_applying("b-1").unwrap();
    app.heartbeat_without_applying("a-1").unwrap();
    app.world.advance_to(19_999);
    app.heartbeat_without_applying("a-1").unwrap();
    assert_eq!(app.commit("a-1", first, &[0, 1], 5), Ok(()));
    assert_eq!(app.commit("b-1", first, &[1], 5), Err(Error::StaleMemberEpoch));
    app.world.advance_to(20_000);
    assert_eq!(app.commit("a-1", first, &[0, 1], 5), Err(Error::UnknownMemberId));
    assert_eq!(app.heartbeat_without_applying("b-1").unwrap().tasks.unwrap().len(), 2);
}

#[test]
fn assignment_waits_for_initial_delay_and_interval() {
    let mut app =
        App::new(2, |config| (config.initial_delay_ms, config.assignment_interval_ms) = (3_000, 1_000));
    let mut at = |now_ms, id| {
        app.world.advance_to(now_ms);
        let heartbeat = app.heartbeat_without_applying(id).unwrap();
        (heartbeat.member_epoch, heartbeat.status.iter().map(|status| status.code).collect::<Vec<_>>())
    };
    let delayed = vec![StatusCode::AssignmentDelayed];
    assert_eq!([at(1, "a-1"), at(3_000, "b-1")], [(1, delayed.clone()), (1, delayed.clone())]);
    assert_eq!(
        [at(3_001, "a-1"), at(4_000, "c-1"), at(4_001, "c-1")],
        [(3, vec![]), (3, delayed), (4, vec![])]
    );
}

#[test]
fn repartition_counts_follow_upstream_and_copartitioned_topics() {
    let names = |names: &[&str]| names.iter().map(|name| (*name).to_owned()).collect::<Vec<String>>();
    let parts = vec![
        Subtopology {
            id: "0".into(),
            repartition_sources: vec![internal("second", 0), internal("fixed", 7)],
            changelogs: vec![internal("wide", 0)],
            ..Subtopology::default()
        },
        Subtopology {
            id: "1".into(),
            source_topics: names(&["table"]),
            repartition_sources: vec![internal("first", 0)],
            repartition_sinks: names(&["second"]),
            copartition_groups: vec![CopartitionGroup {
                source_topics: vec![0],
                repartition_sources: vec![0],
                ..CopartitionGroup::default()
            }],
            ..Subtopology::default()
        },
        Subtopology {
            id: "2".into(),
            source_topics: names(&["in"]),
            repartition_sinks: names(&["first", "fixed"]),
            ..Subtopology::default()
        },
    ];
    let mut app = App::new(2, |_| {});
    app.topology = Arc::new(Topology::new(0, parts));
    assert_eq!(
        app.heartbeat_without_applying("a-1").unwrap().status[0].detail,
        "Source topics table are missing."
    );
    app.topics.0.insert("table".to_owned(), 5);
    let heartbeat = app.heartbeat_without_applying("a-1").unwrap();
    let wanted = [internal("second", 5), internal("fixed", 7), internal("wide", 7), internal("first", 5)];
    assert_eq!((&heartbeat.missing_topics[..], heartbeat.creates_topics), (&wanted[..], true));
    assert!(
        !app.heartbeat_without_applying("b-1").unwrap().creates_topics,
        "the first member is creating them"
    );
    app.topics.0.extend(wanted.map(|topic| (topic.name, topic.partitions)));
    app.settle();
    assert_eq!(app.threads.values().map(|thread| thread.has.len()).sum::<usize>(), 7 + 5 + 2);
}

#[test]
fn partly_created_topic_gets_time_for_remaining_partitions() {
    let mut app = App::new(4, |_| {});
    app.topics.0.remove("counts");
    assert!(app.heartbeat_without_applying("a-1").unwrap().creates_topics);
    app.topics.0.insert("counts".to_owned(), 3);
    let codes = [5_000, 10_000, 15_000].map(|now_ms| {
        app.world.advance_to(now_ms);
        app.heartbeat_without_applying("a-1").unwrap().status[0].code
    });
    let missing = StatusCode::MissingInternalTopics;
    assert_eq!(codes, [missing, missing, StatusCode::IncorrectlyPartitionedTopics]);
}

#[test]
fn a_group_that_is_deleted_leaves_nothing_in_the_log() {
    let mut app = App::with_committed_offsets(2, 5, |_| {});
    app.world.advance_to(45_000);
    app.world.act(|coordinator, now_ms, effects| coordinator.delete_group(GROUP, (), now_ms, effects));
    assert_eq!(app.complete_request(), Response::DeleteGroup(Ok(())));
    let newest: BTreeMap<_, _> =
        app.world.log.iter().map(|(record, _)| (&record.key, &record.value)).collect();
    assert!(newest.len() >= 7 && newest.values().all(|value| value.is_none()), "{newest:?}");
}

/// Keeps the newest record of each key.
fn compact(world: &mut World<()>) {
    let mut seen = BTreeSet::new();
    world.log.reverse();
    world.log.retain(|(record, _)| seen.insert(record.key.clone()) && record.value.is_some());
    world.log.reverse();
}

#[test]
fn no_task_runs_twice_and_all_run_in_the_end() {
    const IDS: [&str; 5] = ["a-1", "a-2", "b-1", "b-2", "c-1"];
    cases(25, |random: &mut Random| {
        let standbys = random.below(3);
        let mut app = App::with_committed_offsets(5, 1_000_000, |config| config.standby_replicas = standbys);
        for _ in 0..60 {
            let id = IDS[random.below(IDS.len())];
            match random.below(12) {
                0..=3 => _ = app.heartbeat_without_applying(id),
                4..=6 => app.apply_assignment(id),
                7 => {
                    // The member sends a heartbeat, but the response is lost.
                    app.apply_assignment(id);
                    let request = app.request(id);
                    app.send(request);
                    app.complete_request();
                }
                8 => {
                    // Another broker takes over as coordinator, at a random point during the handling of a
                    // heartbeat.
                    app.apply_assignment(id);
                    let request = app.request(id);
                    app.send(request);
                    if random.below(2) == 0 {
                        app.world.work_done();
                    }
                    app.world.move_coordinator(random.below(4));
                    app.world.replies.clear();
                }
                9 => {
                    app.world.settle();
                    compact(&mut app.world);
                    app.world.move_coordinator(0);
                }
                10 => {
                    let request = HeartbeatRequest { member_epoch: -1, topology: None, ..app.request(id) };
                    app.threads.remove(id);
                    app.send(request);
                    app.complete_request();
                }
                _ => {
                    let thread = app.threads.entry(id.to_owned()).or_default();
                    let partition = i32::try_from(random.below(5)).unwrap();
                    thread.offsets.insert(task(partition), 10);
                    thread.end_offsets.insert(task(partition), 10);
                }
            }
            app.check();
        }
        app.join("a-1");
        // Every member has caught up on every task.
        for thread in app.threads.values_mut() {
            thread.offsets = (0..5).map(|partition| (task(partition), 10)).collect();
            thread.end_offsets = thread.offsets.clone();
        }
        app.settle();
        let counts: Vec<usize> = app.threads.keys().map(|id| app.has(id, Role::Active).len()).collect();
        assert_eq!(counts.iter().sum::<usize>(), 5);
        assert!(counts.iter().max().unwrap() - counts.iter().min().unwrap() <= 1, "{counts:?}");
        for member in app.describe().members {
            assert_eq!(member.tasks, app.threads[&member.member_id].has);
        }
    });
}

#[test]
fn mutated_records_round_trip_or_fail() {
    let mut app = App::with_committed_offsets(4, 1_000_000, |config| config.standby_replicas = 1);
    app.join("b-1");
    let samples: Vec<_> = app.world.log.iter().filter(|(record, _)| record.key[1] >= 17).collect();
    assert_eq!(samples.iter().map(|(record, _)| record.key[1]).collect::<BTreeSet<_>>().len(), 6);
    cases(8_000, |random: &mut Random| {
        let (record, _) = samples[random.below(samples.len())];
        let value = mutate(random, record.value.as_deref().unwrap_or_default());
        if let Ok(read) = Record::decode(&record.key, Some(&value)) {
            let again = read.encode().unwrap();
            assert_eq!(Record::decode(&again.key, again.value.as_deref()).unwrap(), read);
        }
    });
}

#[test]
fn topology_description_requests_back_off() {
    let mut config = Config::default();
    config.streams.keeps_descriptions = true;
    let mut app = App { world: World::new(config), ..App::new(1, |_| ()) };
    let mut requested_at = Vec::new();
    for second in (0..=240).step_by(30) {
        app.world.advance_to(second * 1_000);
        requested_at.extend(app.heartbeat_without_applying("a-1").unwrap().wants_description.map(|_| second));
    }
    assert_eq!(requested_at, [0, 30, 90, 210]);
    // The session expires, and the application restarts.
    app.world.advance_to(300_000);
    assert_eq!(app.heartbeat_without_applying("b-1").unwrap().wants_description, Some(0));
}

#[test]
fn many_internal_topics_are_created_in_batches_across_a_coordinator_move() {
    let mut topology = counting();
    topology.subtopologies[0].changelogs = (0..600).map(|n| internal(&format!("store-{n}"), 0)).collect();
    let mut app = App { topology: Arc::new(topology), ..App::new(2, |_| {}) };
    for size in [256, 256, 88] {
        let heartbeat = app.heartbeat_without_applying("a-1").unwrap();
        assert_eq!((heartbeat.missing_topics.len(), heartbeat.creates_topics), (size, true));
        app.topics.0.extend(heartbeat.missing_topics.into_iter().map(|topic| (topic.name, topic.partitions)));
        app.world.advance_to(app.world.now_ms + 5_000);
        if app.topics.0.len() > 500 {
            app.world.move_coordinator(0);
        }
    }
    app.settle();
    assert_eq!(app.has("a-1", Role::Active), [0, 1]);
}

#[test]
fn repeated_source_topic_is_listed_once_per_endpoint() {
    let mut topology = counting();
    topology.subtopologies[0].source_topics = vec!["in".to_owned(); 3];
    let mut app = App { topology: Arc::new(topology), ..App::new(2, |_| {}) };
    let endpoints = app.heartbeat_without_applying("a-1").unwrap().endpoints.unwrap();
    assert_eq!(endpoints[0].active, [("in".to_owned(), vec![0, 1])]);
}
