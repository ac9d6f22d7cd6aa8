//! A coordinator with an in-memory log whose writes can be delayed, failed, and replayed by another
//! coordinator.

pub(crate) mod classic_consumer;

use std::collections::{BTreeMap, VecDeque};
use std::sync::Arc;

use milena_coordinators::groups::consumer::{Topic, Topics, Work};
use milena_coordinators::groups::{Config, Coordinator, Effects, Error, Event, Replay, Response};
use milena_coordinators::{InTransaction, LogRecord, Replay as _, Write};
use uuid::Uuid;

/// Returns Kafka's defaults without the assignment interval, so that every change reassigns immediately.
pub(crate) fn eager() -> Config {
    let mut config = Config::default();
    config.consumer_timeouts.assignment_interval_ms = 0;
    config
}

/// A record and the transaction that it belongs to or ends.
pub(crate) type Logged = (LogRecord, Option<InTransaction>);

/// A coordinator, its log, and its pending writes.
pub(crate) struct World<R> {
    pub config: Arc<Config>,
    pub coordinator: Coordinator<R>,
    pub log: Vec<Logged>,
    pub writes: VecDeque<Write>,
    pub now_ms: i64,
    /// How far the wall clock is ahead of `now_ms`, in milliseconds.
    pub ahead_ms: i64,
    pub replies: Vec<(R, Response)>,
    /// Background work that coordinators have requested.
    pub work: VecDeque<Work>,
}

impl<R> World<R> {
    pub(crate) fn new(config: Config) -> Self {
        let config = Arc::new(config);
        let coordinator = Replay::default().finish(config.clone(), 0, &mut Effects::default());
        Self {
            config,
            coordinator,
            log: Vec::new(),
            writes: VecDeque::new(),
            now_ms: 0,
            ahead_ms: 0,
            replies: Vec::new(),
            work: VecDeque::new(),
        }
    }

    /// Runs `action` on the coordinator and collects its effects.
    pub(crate) fn act<T>(
        &mut self,
        action: impl FnOnce(&mut Coordinator<R>, i64, &mut Effects<R>) -> T,
    ) -> T {
        let mut effects = Effects::default();
        let result = action(&mut self.coordinator, self.now_ms, &mut effects);
        self.take(effects);
        result
    }

    fn take(&mut self, effects: Effects<R>) {
        self.replies.extend(effects.replies);
        self.work.extend(effects.events.into_iter().filter_map(|event| match event {
            Event::Work(work) => Some(work),
            _ => None,
        }));
        assert!(!effects.is_unwritable, "a record failed to encode");
        for write in effects.writes {
            assert!(!write.records.is_empty(), "a write without records");
            self.writes.push_back(write);
        }
    }

    /// Commits the oldest pending write.
    pub(crate) fn written(&mut self) {
        let write = self.writes.pop_front().expect("a pending write");
        let base_offset = i64::try_from(self.log.len()).unwrap();
        self.append(write.records, write.transaction);
        self.act(|coordinator, now_ms, effects| coordinator.written(write.id, base_offset, now_ms, effects));
    }

    fn append(&mut self, records: Vec<LogRecord>, transaction: Option<InTransaction>) {
        self.log.extend(records.into_iter().map(|record| (record, transaction)));
    }

    /// Runs the oldest background work, even if a former coordinator requested it.
    pub(crate) fn work_done(&mut self) {
        if let Some(work) = self.work.pop_front() {
            let done = work.run();
            self.act(|coordinator, now_ms, effects| coordinator.work_done(done, now_ms, effects));
        }
    }

    /// Simulates a failed write: only the first `writes_kept` pending writes reach the log, and the
    /// coordinator is reloaded from it.
    pub(crate) fn refuse_write(&mut self, writes_kept: usize) {
        self.reload(writes_kept, Error::CoordinatorNotAvailable);
    }

    /// Commits all pending writes.
    pub(crate) fn settle(&mut self) {
        while !self.writes.is_empty() {
            self.written();
        }
    }

    /// Advances time, ticking at each deadline on the way.
    pub(crate) fn advance_to(&mut self, now_ms: i64) {
        while self.coordinator.next_deadline() <= now_ms {
            self.now_ms = self.now_ms.max(self.coordinator.next_deadline());
            self.act(|coordinator, now_ms, effects| coordinator.tick(now_ms, effects));
        }
        self.now_ms = now_ms;
    }

    /// Moves the coordinator: pending requests fail, the first `writes_kept` pending writes reach the log,
    /// and a new coordinator loads the log.
    pub(crate) fn move_coordinator(&mut self, writes_kept: usize) {
        self.reload(writes_kept, Error::NotCoordinator);
    }

    fn reload(&mut self, writes_kept: usize, error: Error) {
        for write in std::mem::take(&mut self.writes).into_iter().take(writes_kept) {
            self.append(write.records, write.transaction);
        }
        let mut effects = Effects::default();
        let next = replay(&self.log).finish(self.config.clone(), self.now_ms, &mut effects);
        let last = std::mem::replace(&mut self.coordinator, next);
        self.replies.extend(last.unload(error));
        self.take(effects);
    }
}

pub(crate) fn replay(log: &[Logged]) -> Replay {
    let mut replay = Replay::default();
    for (offset, (record, transaction)) in (0_i64..).zip(log) {
        let (key, value) = (&record.key, record.value.as_deref());
        match transaction {
            None => replay.record(offset, key, value).unwrap(),
            Some(transaction) if transaction.is_marker => {
                // The last 2 bytes of a transaction marker's key are its type: 1 for commit, 0 for abort.
                replay.end_transaction(transaction.producer.id, key[3] == 1);
            }
            Some(transaction) => {
                replay.record_in_transaction(transaction.producer.id, offset, key, value).unwrap();
            }
        }
    }
    replay
}

/// The topics of a cluster: their names and how many partitions each has.
#[derive(Debug, Clone, Default)]
pub(crate) struct TopicList(pub BTreeMap<String, i32>);

impl TopicList {
    /// Returns a topic id that encodes the topic name.
    pub(crate) fn id(name: &str) -> Uuid {
        let mut bytes = [0; 16];
        bytes[..name.len()].copy_from_slice(name.as_bytes());
        Uuid::from_bytes(bytes)
    }
}

impl Topics for TopicList {
    fn topic(&self, name: &str) -> Option<Topic> {
        self.0.get(name).map(|partitions| Topic { id: Self::id(name), partitions: *partitions })
    }

    fn name(&self, id: Uuid) -> Option<Arc<str>> {
        self.0.keys().find(|name| Self::id(name) == id).map(|name| name.as_str().into())
    }

    fn for_each_name(&self, each: &mut dyn FnMut(&str)) {
        self.0.keys().for_each(|name| each(name));
    }
}
