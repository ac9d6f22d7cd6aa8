//! A coordinator with a log behind it that can be held up, fail, and be read back by another coordinator.

pub mod classic_consumer;

use std::collections::{BTreeMap, VecDeque};
use std::sync::Arc;

use milena_coordinators::groups::consumer::{Topic, Topics, Work};
use milena_coordinators::groups::{Config, Coordinator, Effects, Error, Event, Replay, Response};
use milena_coordinators::{InTransaction, LogRecord, Replay as _, Write};
use uuid::Uuid;

/// Kafka's defaults, but for groups that share partitions out as often as something changes.
pub fn eager() -> Config {
    let mut config = Config::default();
    config.consumer_timeouts.assignment_interval_ms = 0;
    config
}

/// A record, and the transaction that it is part of, or that it ends.
pub type Logged = (LogRecord, Option<InTransaction>);

/// A coordinator, its log, and the writes that the log has not answered yet.
pub struct World<R> {
    pub config: Arc<Config>,
    pub coordinator: Coordinator<R>,
    pub log: Vec<Logged>,
    pub writes: VecDeque<Write>,
    pub now_ms: i64,
    /// By how much the day's clock is ahead of `now_ms`.
    pub ahead_ms: i64,
    pub replies: Vec<(R, Response)>,
    /// What coordinators have handed out to be done elsewhere.
    pub work: VecDeque<Work>,
}

impl<R> World<R> {
    pub fn new(config: Config) -> Self {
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

    /// Lets the coordinator do something and collects what follows.
    pub fn act<T>(&mut self, action: impl FnOnce(&mut Coordinator<R>, i64, &mut Effects<R>) -> T) -> T {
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
        assert!(!effects.is_unwritable, "a record that its format cannot hold");
        for write in effects.writes {
            assert!(!write.records.is_empty(), "a write without records");
            self.writes.push_back(write);
        }
    }

    /// The log has the oldest write.
    pub fn written(&mut self) {
        let write = self.writes.pop_front().expect("a write under way");
        let base_offset = i64::try_from(self.log.len()).unwrap();
        self.append(write.records, write.transaction);
        self.act(|coordinator, now_ms, effects| coordinator.written(write.id, base_offset, now_ms, effects));
    }

    fn append(&mut self, records: Vec<LogRecord>, transaction: Option<InTransaction>) {
        self.log.extend(records.into_iter().map(|record| (record, transaction)));
    }

    /// The oldest work is done, whoever has handed it out.
    pub fn work_done(&mut self) {
        if let Some(work) = self.work.pop_front() {
            let done = work.run();
            self.act(|coordinator, now_ms, effects| coordinator.work_done(done, now_ms, effects));
        }
    }

    /// The log refuses a write after so many others that it takes: the coordinator is loaded anew.
    pub fn refuse_write(&mut self, writes_kept: usize) {
        self.load_anew(writes_kept, Error::CoordinatorNotAvailable);
    }

    /// The log has every write.
    pub fn settle(&mut self) {
        while !self.writes.is_empty() {
            self.written();
        }
    }

    /// Time passes; everything that falls due on the way happens when it is due.
    pub fn advance_to(&mut self, now_ms: i64) {
        while self.coordinator.next_deadline() <= now_ms {
            self.now_ms = self.now_ms.max(self.coordinator.next_deadline());
            self.act(|coordinator, now_ms, effects| coordinator.tick(now_ms, effects));
        }
        self.now_ms = now_ms;
    }

    /// The coordinator moves: everyone that waits is sent away, what was being written may or may not have
    /// reached the log, and the next one reads the log.
    pub fn move_coordinator(&mut self, writes_kept: usize) {
        self.load_anew(writes_kept, Error::NotCoordinator);
    }

    fn load_anew(&mut self, writes_kept: usize, error: Error) {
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

pub fn replay(log: &[Logged]) -> Replay {
    let mut replay = Replay::default();
    for (offset, (record, transaction)) in (0_i64..).zip(log) {
        let (key, value) = (&record.key, record.value.as_deref());
        match transaction {
            None => replay.record(offset, key, value).unwrap(),
            Some(transaction) if transaction.is_marker => {
                // The second half of a marker's key is 1 for a commit.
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
pub struct TopicList(pub BTreeMap<String, i32>);

impl TopicList {
    /// A topic's id tells its name.
    pub fn id(name: &str) -> Uuid {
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
