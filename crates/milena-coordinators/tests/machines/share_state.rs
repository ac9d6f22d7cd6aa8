//! Tests of the share coordinator with an in-memory log.

use std::sync::Arc;

use milena_coordinators::{
    LogRecord, Machine, Replay as _, Write,
    share_state::{
        Config, Coordinator, Effects, Error, Event, Replay, Request, Response, SharePartitionKey, State,
        StateBatch, Summary, merge_batches,
    },
};
use uuid::Uuid;

const CONFIG: Config = Config {
    updates_per_snapshot: 3,
    write_timeout_ms: 5_000,
    prune_interval_ms: 100,
    cold_snapshot_interval_ms: 100,
};

pub(crate) fn key(partition: i32) -> SharePartitionKey {
    SharePartitionKey { group_id: "g".into(), topic_id: Uuid::from_u128(7), partition }
}

/// A coordinator whose writes are committed when the test says so.
pub(crate) struct TestCoordinator {
    coordinator: Coordinator<u64>,
    log: Vec<LogRecord>,
    pub log_start: usize,
    uncommitted: Vec<Write>,
    pub replies: Vec<(u64, Response)>,
    now_ms: i64,
}

impl TestCoordinator {
    pub(crate) fn new() -> TestCoordinator {
        let coordinator =
            Coordinator::start(Replay::default(), Arc::new(CONFIG), 0, 0, &mut Effects::default());
        TestCoordinator {
            coordinator,
            log: Vec::new(),
            log_start: 0,
            uncommitted: Vec::new(),
            replies: Vec::new(),
            now_ms: 0,
        }
    }

    fn act(&mut self, action: impl FnOnce(&mut Coordinator<u64>, i64, &mut Effects<u64>)) {
        let mut effects = Effects::default();
        action(&mut self.coordinator, self.now_ms, &mut effects);
        assert!(!effects.is_unwritable);
        self.uncommitted.extend(effects.writes);
        self.replies.extend(effects.replies);
        for Event::Prunable(offset) in effects.events {
            self.log_start = self.log_start.max(offset.try_into().unwrap());
        }
    }

    pub(crate) fn send(&mut self, key: &SharePartitionKey, request: &Request, token: u64) {
        self.act(|coordinator, now_ms, effects| coordinator.handle(key, request, token, now_ms, effects));
    }

    pub(crate) fn commit(&mut self) {
        for write in std::mem::take(&mut self.uncommitted) {
            let offset = self.log.len().try_into().unwrap();
            self.log.extend(write.records);
            self.act(|coordinator, now_ms, effects| coordinator.written(write.id, offset, now_ms, effects));
        }
    }

    pub(crate) fn pass(&mut self, ms: i64) {
        self.now_ms += ms;
        self.act(Machine::tick);
    }

    /// Simulates a move of the coordinator to another broker, which replays the log. The first `kept`
    /// uncommitted writes survive the move, and the others are lost.
    pub(crate) fn move_away(&mut self, kept: usize) {
        self.log.extend(self.uncommitted.drain(..).take(kept).flat_map(|write| write.records));
        let mut replay = Replay::default();
        for (offset, record) in self.log.iter().enumerate().skip(self.log_start) {
            replay.record(offset.try_into().unwrap(), &record.key, record.value.as_deref()).unwrap();
        }
        self.coordinator =
            Coordinator::start(replay, Arc::new(CONFIG), 0, self.now_ms, &mut Effects::default());
    }

    pub(crate) fn call(&mut self, key: &SharePartitionKey, request: &Request) -> Response {
        self.send(key, request, u64::MAX);
        self.commit();
        self.replies.pop().unwrap().1
    }
}

fn batch(first_offset: i64, last_offset: i64, delivery_state: i8, delivery_count: i16) -> StateBatch {
    StateBatch { first_offset, last_offset, delivery_state, delivery_count }
}

fn write(state_epoch: i32, leader_epoch: i32, start_offset: i64, batches: &[StateBatch]) -> Request {
    let summary = Summary { state_epoch, leader_epoch, start_offset, delivery_complete_count: 0 };
    Request::Write(State { summary, batches: batches.to_vec() })
}

fn initialize(state_epoch: i32, start_offset: i64) -> Request {
    Request::Initialize { state_epoch, start_offset }
}

#[test]
fn merge_prefers_higher_delivery_count_then_state() {
    let all = [
        batch(8, 20, 0, 2),
        batch(0, 9, 0, 1),
        batch(10, 11, 2, 2),
        batch(12, 13, 4, 1),
        batch(30, 31, 0, 2),
    ];
    let merged =
        [batch(5, 7, 0, 1), batch(8, 9, 0, 2), batch(10, 11, 2, 2), batch(12, 20, 0, 2), batch(30, 31, 0, 2)];
    assert_eq!(merge_batches(&all, 5), merged);
    assert_eq!(merge_batches(&[batch(9, 3, 0, 1), batch(i64::MIN, -1, 0, 1)], -1), []);
}

#[test]
fn keys_are_written_as_kafka_writes_them() {
    let key = SharePartitionKey { group_id: "a:b".into(), ..key(3) };
    assert_eq!(key.coordinator_key(), "a:b:AAAAAAAAAAAAAAAAAAAABw:3");
    assert_eq!(SharePartitionKey::parse(&key.coordinator_key()), Some(key));
    assert_eq!(SharePartitionKey::parse("a:short:3"), None);
}

#[test]
fn stale_leader_and_state_epochs_are_fenced() {
    let (mut hosted, key) = (TestCoordinator::new(), key(0));
    assert!(matches!(hosted.call(&key, &Request::Read { leader_epoch: 1 }), Err(Error::Invalid(_))));
    hosted.call(&key, &initialize(2, -1)).unwrap();
    hosted.call(&key, &Request::Read { leader_epoch: 4 }).unwrap();
    hosted.move_away(0);
    assert_eq!(hosted.call(&key, &write(2, 3, 9, &[])), Err(Error::FencedLeaderEpoch));
    assert_eq!(hosted.call(&key, &Request::Read { leader_epoch: 3 }), Err(Error::FencedLeaderEpoch));
    hosted.call(&key, &write(2, 4, 9, &[])).unwrap();
    hosted.call(&key, &write(2, 4, 5, &[])).unwrap();
    hosted.call(&key, &initialize(2, -1)).unwrap();
    hosted.call(&key, &initialize(2, 0)).unwrap();
    let start =
        |hosted: &mut TestCoordinator| hosted.call(&key, &Request::Summarize).unwrap().summary.start_offset;
    assert_eq!(start(&mut hosted), 9, "delayed and duplicate requests do not revert progress");
    hosted.call(&key, &initialize(3, 1)).unwrap();
    assert_eq!(hosted.call(&key, &write(2, 4, 12, &[])), Err(Error::FencedStateEpoch));
    assert_eq!(hosted.call(&key, &initialize(2, 0)), Err(Error::FencedStateEpoch));
    assert_eq!(start(&mut hosted), 1);
    hosted.call(&key, &Request::Delete).unwrap();
    hosted.move_away(0);
    assert_eq!(start(&mut hosted), -1);
}

#[test]
fn responses_wait_for_commit() {
    let (mut hosted, key) = (TestCoordinator::new(), key(0));
    hosted.send(&key, &initialize(1, 5), 1);
    hosted.send(&key, &Request::Summarize, 2);
    assert_eq!(hosted.replies, []);
    hosted.pass(CONFIG.write_timeout_ms);
    assert_eq!(hosted.replies, [(1, Err(Error::NotAvailable)), (2, Err(Error::NotAvailable))]);
}

#[test]
fn an_idle_partition_does_not_keep_the_log_from_being_pruned() {
    let mut hosted = TestCoordinator::new();
    for partition in [0, 1] {
        hosted.call(&key(partition), &initialize(1, 0)).unwrap();
    }
    hosted.call(&key(0), &write(1, 0, 2, &[batch(4, 6, 2, 1)])).unwrap();
    for start in 1..200 {
        hosted.call(&key(1), &write(1, 0, start, &[])).unwrap();
        hosted.pass(10);
    }
    assert!(hosted.log.len() - hosted.log_start < 40, "{} of {}", hosted.log_start, hosted.log.len());
    for _ in 0..2 {
        hosted.pass(100);
        hosted.commit();
    }
    let length = hosted.log.len();
    for _ in 0..5 {
        hosted.pass(100);
        hosted.commit();
    }
    assert_eq!(hosted.log.len(), length, "an idle log does not grow");
    hosted.move_away(0);
    let idle = hosted.call(&key(0), &Request::Read { leader_epoch: 0 }).unwrap();
    assert_eq!((idle.summary.start_offset, idle.batches), (2, vec![batch(4, 6, 2, 1)]));
    assert_eq!(hosted.call(&key(1), &Request::Summarize).unwrap().summary.start_offset, 199);
}

#[test]
fn truncated_record_is_rejected() {
    let mut hosted = TestCoordinator::new();
    hosted.call(&key(0), &initialize(1, 0)).unwrap();
    hosted.call(&key(0), &write(1, 0, 2, &[batch(4, 6, 2, 1)])).unwrap();
    for LogRecord { key, value } in &hosted.log {
        let value = value.as_ref().unwrap();
        for end in 0..value.len() {
            assert!(Replay::default().record(0, key, Some(&value[..end])).is_err(), "{end}");
        }
    }
}
