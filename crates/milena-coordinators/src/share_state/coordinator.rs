//! The share coordinator. Each instance manages the share partitions whose state is stored in one partition
//! of `__share_group_state`.

use std::{
    collections::{BTreeMap, VecDeque},
    sync::Arc,
};

use uuid::Uuid;

use super::{
    Error, NO_START_OFFSET, Replay, Request, Response, SharePartitionKey, State, Summary, merge_batches,
    record::{Stored, tombstone},
};
use crate::{
    DeletedTopic, LogRecord, Machine, RecoveredLogs, Unavailable, Write, WriteId, groups::log::EncodeError,
};

/// Maximum size of a group id. The record format uses a 16-bit length.
const MAX_GROUP_ID_BYTES: usize = 32_767;
/// Number of times that old snapshots are rewritten after the last state change, once per
/// `cold_snapshot_interval_ms`. It takes 2, because a snapshot is rewritten only once it is a whole interval
/// old.
const COLD_ROUNDS: u8 = 2;

/// The output of a share coordinator call.
pub type Effects<T> = crate::Effects<T, Response, Event>;

/// The share coordinator's configuration.
#[derive(Debug, Clone)]
pub struct Config {
    /// Number of updates to a share partition between snapshots.
    pub updates_per_snapshot: u32,
    /// How long a request waits for its record to be committed.
    pub write_timeout_ms: i64,
    /// Interval between deletions of records that later snapshots have superseded.
    pub prune_interval_ms: i64,
    /// Interval between rewrites of old (cold) snapshots, which would otherwise keep the start of the log
    /// from being deleted.
    pub cold_snapshot_interval_ms: i64,
}

/// An event for the broker to act on.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Event {
    /// The records of this `__share_group_state` partition before the given offset can be deleted.
    Prunable(i64),
}

/// The type of a record in `__share_group_state` that is not committed yet. It is tracked because committing
/// a snapshot or a tombstone can make older records deletable.
#[derive(Debug)]
enum RecordKind {
    Snapshot(SharePartitionKey),
    Tombstone(SharePartitionKey),
    Update,
}

/// A response that waits for records to be committed.
#[derive(Debug)]
struct PendingResponse<T> {
    write: WriteId,
    until_ms: i64,
    token: T,
    response: Response,
}

/// The share coordinator for one partition of `__share_group_state`. It exists while this broker leads that
/// partition, and holds the state of the share partitions that are stored there.
#[derive(Debug)]
pub struct Coordinator<T> {
    config: Arc<Config>,
    /// The current state, including uncommitted changes.
    partitions: BTreeMap<SharePartitionKey, Stored>,
    /// The log offset of each share partition's last committed snapshot.
    snapshot_offsets: BTreeMap<SharePartitionKey, i64>,
    committed_end: i64,
    /// The committed log end offset when old snapshots were last rewritten. Snapshots below it are rewritten
    /// next time.
    cold_before: i64,
    /// Number of remaining periodic rewrites of old snapshots. Any change of a share partition's state resets
    /// this to [`COLD_ROUNDS`]. In an idle coordinator it reaches 0, so the log stops growing.
    cold_rounds_left: u8,
    uncommitted: VecDeque<RecordKind>,
    waiting: VecDeque<PendingResponse<T>>,
    next_write: u64,
    pruned_ms: i64,
    cold_snapshots_ms: i64,
    ahead_ms: i64,
}

impl<T> Coordinator<T> {
    /// Handles a request, and responds once all earlier writes are committed.
    pub fn handle(
        &mut self,
        key: &SharePartitionKey,
        request: &Request,
        token: T,
        now_ms: i64,
        effects: &mut Effects<T>,
    ) {
        let response = check(key, request).and_then(|()| self.serve(key, request, now_ms, effects));
        self.respond(token, response, now_ms, effects);
    }

    /// Forgets the deliveries beyond the end of recovered logs (safety rule 28), and responds once that is
    /// committed. Returns the changed share partitions with their old and new end offsets.
    pub fn rewind(
        &mut self,
        logs: &RecoveredLogs,
        token: T,
        now_ms: i64,
        effects: &mut Effects<T>,
    ) -> Vec<(SharePartitionKey, i64, i64)> {
        let mut rewound = Vec::new();
        for (key, stored) in &mut self.partitions {
            let Some(log) = logs.get(key.topic_id, key.partition) else { continue };
            let (State { summary, batches }, end) = (&mut stored.state, log.kept.end);
            let old_end = batches.last().map_or(summary.start_offset, |it| it.last_offset.saturating_add(1));
            if old_end <= end || summary.leader_epoch >= log.leader_epoch {
                continue;
            }
            batches.retain(|batch| batch.first_offset < end);
            batches.iter_mut().for_each(|batch| batch.last_offset = batch.last_offset.min(end - 1));
            summary.start_offset = summary.start_offset.min(end);
            // The leader's next write has the exact count.
            summary.delivery_complete_count = 0;
            summary.leader_epoch = log.leader_epoch;
            rewound.push((key.clone(), old_end, end));
        }
        rewound.iter().for_each(|(key, ..)| self.snapshot(key, now_ms, effects));
        self.respond(token, Ok(State::default()), now_ms, effects);
        rewound
    }

    fn respond(&mut self, token: T, response: Response, now_ms: i64, effects: &mut Effects<T>) {
        if self.uncommitted.is_empty() {
            effects.replies.push((token, response));
        } else {
            let write = WriteId(self.next_write.wrapping_sub(1));
            let until_ms = now_ms.saturating_add(self.config.write_timeout_ms);
            self.waiting.push_back(PendingResponse { write, until_ms, token, response });
        }
    }

    /// Returns the share partitions of a group, including uncommitted changes.
    pub fn states_of<'a>(
        &'a self,
        group_id: &'a str,
    ) -> impl Iterator<Item = (&'a SharePartitionKey, &'a State)> {
        let first = SharePartitionKey { group_id: group_id.into(), topic_id: Uuid::nil(), partition: 0 };
        let of_group = self.partitions.range(first..).take_while(move |(key, _)| *key.group_id == *group_id);
        of_group.map(|(key, stored)| (key, &stored.state))
    }

    /// Deletes the share partitions of deleted topics.
    pub fn delete_topics(
        &mut self,
        is_deleted: &dyn Fn(Uuid) -> bool,
        now_ms: i64,
        effects: &mut Effects<T>,
    ) {
        let keys: Vec<_> = self.partitions.keys().filter(|key| is_deleted(key.topic_id)).cloned().collect();
        for key in keys {
            self.delete(&key, now_ms, effects);
        }
    }

    fn serve(
        &mut self,
        key: &SharePartitionKey,
        request: &Request,
        now_ms: i64,
        effects: &mut Effects<T>,
    ) -> Response {
        let current = self.partitions.get(key).map(|stored| stored.state.summary);
        match (request, current) {
            (&Request::Initialize { state_epoch, start_offset }, _) => {
                self.initialize(key, state_epoch, start_offset, now_ms, effects)?;
            }
            (Request::Read { .. }, None) => {
                return Err(Error::Invalid("Read operation on uninitialized share partition not allowed."));
            }
            (&Request::Read { leader_epoch }, Some(current)) => {
                if leader_epoch < current.leader_epoch {
                    return Err(Error::FencedLeaderEpoch);
                }
                if leader_epoch > current.leader_epoch {
                    let update = State { summary: Summary { leader_epoch, ..current }, batches: Vec::new() };
                    self.update(key, &update, now_ms, effects);
                }
                return Ok(self.partitions.get(key).map(|stored| stored.state.clone()).unwrap_or_default());
            }
            (Request::Write(_), None) => {
                return Err(Error::Invalid("Write operation on uninitialized share partition not allowed."));
            }
            (Request::Write(written), Some(current)) => {
                let update = validate_write(current, written)?;
                if update.summary != current || !update.batches.is_empty() {
                    self.update(key, &update, now_ms, effects);
                }
            }
            (Request::Delete, _) => self.delete(key, now_ms, effects),
            (Request::Summarize, _) => {
                return Ok(State { summary: current.unwrap_or_default(), batches: Vec::new() });
            }
        }
        Ok(State::default())
    }

    fn initialize(
        &mut self,
        key: &SharePartitionKey,
        state_epoch: i32,
        start_offset: i64,
        now_ms: i64,
        effects: &mut Effects<T>,
    ) -> Result<(), Error> {
        let before = self.partitions.get(key);
        match before.map(|stored| stored.state.summary.state_epoch) {
            Some(epoch) if epoch > state_epoch => return Err(Error::FencedStateEpoch),
            // The same state epoch means a duplicate of the last initialization request. Ignore it, because
            // initializing again would undo the consumers' progress.
            Some(epoch) if epoch == state_epoch => return Ok(()),
            _ => {}
        }
        let delivery_complete_count = if start_offset == NO_START_OFFSET { -1 } else { 0 };
        let summary = Summary { state_epoch, leader_epoch: 0, start_offset, delivery_complete_count };
        let stored = Stored {
            state: State { summary, batches: Vec::new() },
            snapshot_epoch: before.map_or(-1, |stored| stored.snapshot_epoch),
            created_ms: now_ms.saturating_add(self.ahead_ms),
            updates: 0,
        };
        self.partitions.insert(key.clone(), stored);
        self.cold_rounds_left = COLD_ROUNDS;
        self.snapshot(key, now_ms, effects);
        Ok(())
    }

    fn update(&mut self, key: &SharePartitionKey, update: &State, now_ms: i64, effects: &mut Effects<T>) {
        let Some(stored) = self.partitions.get_mut(key) else { return };
        self.cold_rounds_left = COLD_ROUNDS;
        stored.apply(update);
        if stored.updates > self.config.updates_per_snapshot {
            stored.created_ms = now_ms.saturating_add(self.ahead_ms);
            self.snapshot(key, now_ms, effects);
        } else {
            let record = stored.update(key, update);
            self.append(record, RecordKind::Update, now_ms, effects);
        }
    }

    fn snapshot(&mut self, key: &SharePartitionKey, now_ms: i64, effects: &mut Effects<T>) {
        let Some(stored) = self.partitions.get_mut(key) else { return };
        stored.snapshot_epoch = stored.snapshot_epoch.wrapping_add(1);
        stored.updates = 0;
        let record = stored.snapshot(key, now_ms.saturating_add(self.ahead_ms));
        self.append(record, RecordKind::Snapshot(key.clone()), now_ms, effects);
    }

    fn delete(&mut self, key: &SharePartitionKey, now_ms: i64, effects: &mut Effects<T>) {
        if self.partitions.remove(key).is_some() {
            self.cold_rounds_left = COLD_ROUNDS;
            self.append(tombstone(key), RecordKind::Tombstone(key.clone()), now_ms, effects);
        }
    }

    fn append(
        &mut self,
        record: Result<LogRecord, EncodeError>,
        written: RecordKind,
        now_ms: i64,
        effects: &mut Effects<T>,
    ) {
        let id = WriteId(self.next_write);
        self.next_write = self.next_write.wrapping_add(1);
        self.uncommitted.push_back(written);
        let timestamp_ms = now_ms.saturating_add(self.ahead_ms);
        match record {
            Ok(record) => {
                effects.writes.push(Write { id, timestamp_ms, records: vec![record], transaction: None })
            }
            Err(_) => effects.is_unwritable = true,
        }
    }

    /// Appends a new snapshot for each share partition that has had none since this function last ran. The
    /// older records can then be deleted from the start of the log.
    fn snapshot_cold_partitions(&mut self, now_ms: i64, effects: &mut Effects<T>) {
        // Skip the snapshots if many writes are uncommitted, because they would only queue up behind those
        // writes. Also skip them if the coordinator has been idle, so that its log stops growing.
        if self.uncommitted.len() > self.partitions.len() || self.cold_rounds_left == 0 {
            return;
        }
        self.cold_rounds_left -= 1;
        let before = std::mem::replace(&mut self.cold_before, self.committed_end);
        let cold = self.snapshot_offsets.iter().filter(|(_, offset)| **offset < before);
        for key in cold.map(|(key, _)| key.clone()).collect::<Vec<_>>() {
            self.snapshot(&key, now_ms, effects);
        }
    }

    fn prune_at_ms(&self) -> i64 {
        self.pruned_ms.saturating_add(self.config.prune_interval_ms)
    }

    fn cold_snapshots_at_ms(&self) -> i64 {
        self.cold_snapshots_ms.saturating_add(self.config.cold_snapshot_interval_ms)
    }
}

fn check(key: &SharePartitionKey, request: &Request) -> Result<(), Error> {
    let (leader_epoch, state_epoch) = match request {
        Request::Initialize { state_epoch, .. } => (0, *state_epoch),
        Request::Read { leader_epoch } => (*leader_epoch, 0),
        Request::Write(state) => (state.summary.leader_epoch, state.summary.state_epoch),
        Request::Delete | Request::Summarize => (0, 0),
    };
    let faults = [
        (key.group_id.is_empty() || key.group_id.len() > MAX_GROUP_ID_BYTES, "The group id is not valid."),
        (key.partition < 0, "The partition id cannot be a negative number."),
        (leader_epoch < 0, "The leader epoch cannot be a negative number."),
        (state_epoch < 0, "The state epoch cannot be a negative number."),
    ];
    faults.into_iter().find(|(is_so, _)| *is_so).map_or(Ok(()), |(_, why)| Err(Error::Invalid(why)))
}

/// Validates a partition leader's write and returns the update to store. A delayed write never moves the
/// start offset back.
fn validate_write(current: Summary, written: &State) -> Result<State, Error> {
    let new = written.summary;
    if new.leader_epoch < current.leader_epoch {
        return Err(Error::FencedLeaderEpoch);
    }
    // Reject a higher state epoch as well as a lower one. A write can have a higher epoch only if it was sent
    // before the group was deleted and re-created.
    if new.state_epoch != current.state_epoch {
        return Err(Error::FencedStateEpoch);
    }
    let (start_offset, delivery_complete_count) = (current.start_offset, current.delivery_complete_count)
        .max((new.start_offset, new.delivery_complete_count));
    Ok(State {
        summary: Summary { start_offset, delivery_complete_count, ..current },
        batches: merge_batches(&written.batches, start_offset),
    })
}

impl<T> Machine for Coordinator<T> {
    type Token = T;
    type Response = Response;
    type Event = Event;
    type Error = Error;
    type Config = Config;
    type Replay = Replay;

    fn start(replay: Replay, config: Arc<Config>, _: i32, now_ms: i64, _: &mut Effects<T>) -> Self {
        Self {
            config,
            partitions: replay.partitions,
            snapshot_offsets: replay.snapshot_offsets,
            committed_end: replay.end_offset,
            cold_before: replay.end_offset,
            cold_rounds_left: COLD_ROUNDS,
            uncommitted: VecDeque::new(),
            waiting: VecDeque::new(),
            next_write: 0,
            pruned_ms: now_ms,
            cold_snapshots_ms: now_ms,
            ahead_ms: 0,
        }
    }

    fn set_config(&mut self, config: Arc<Config>) {
        self.config = config;
    }

    fn set_ahead(&mut self, ahead_ms: i64) {
        self.ahead_ms = ahead_ms;
    }

    /// Does nothing. This hook keeps a suspected jump of the wall clock from expiring state early, but share
    /// state never expires.
    fn set_doubted(&mut self, _: i64) {}

    fn next_deadline(&self) -> i64 {
        let response_deadline_ms = self.waiting.front().map_or(i64::MAX, |waiting| waiting.until_ms);
        response_deadline_ms.min(self.prune_at_ms()).min(self.cold_snapshots_at_ms())
    }

    fn tick(&mut self, now_ms: i64, effects: &mut Effects<T>) {
        while self.waiting.front().is_some_and(|waiting| waiting.until_ms <= now_ms) {
            let late = self.waiting.pop_front();
            effects.replies.extend(late.map(|late| (late.token, Err(Error::NotAvailable))));
        }
        if self.prune_at_ms() <= now_ms {
            self.pruned_ms = now_ms;
            let needed = self.snapshot_offsets.values().copied().min().unwrap_or(self.committed_end);
            effects.events.extend((needed > 0).then_some(Event::Prunable(needed)));
        }
        if self.cold_snapshots_at_ms() <= now_ms {
            self.cold_snapshots_ms = now_ms;
            self.snapshot_cold_partitions(now_ms, effects);
        }
    }

    fn written(&mut self, id: WriteId, base_offset: i64, _: i64, effects: &mut Effects<T>) {
        self.committed_end = base_offset.saturating_add(1);
        match self.uncommitted.pop_front() {
            Some(RecordKind::Snapshot(key)) => {
                self.snapshot_offsets.insert(key, base_offset);
            }
            Some(RecordKind::Tombstone(key)) => {
                self.snapshot_offsets.remove(&key);
            }
            Some(RecordKind::Update) | None => {}
        }
        while self.waiting.front().is_some_and(|waiting| waiting.write <= id) {
            effects.replies.extend(self.waiting.pop_front().map(|done| (done.token, done.response)));
        }
    }

    fn topics_deleted(&mut self, topics: &[DeletedTopic], now_ms: i64, effects: &mut Effects<T>) {
        self.delete_topics(&|id| topics.iter().any(|topic| topic.topic_id == Some(id)), now_ms, effects);
    }

    fn unload(self, why: Unavailable) -> Vec<(T, Response)> {
        self.waiting.into_iter().map(|waiting| (waiting.token, Err(why.into()))).collect()
    }

    fn count(&self) -> usize {
        self.partitions.len()
    }
}
