//! All transactional ids of one partition of `__transaction_state`.

use std::{
    collections::{BTreeSet, HashMap, VecDeque},
    sync::Arc,
};

use super::{
    Error, Receipt, Replay,
    pause::Pause,
    record,
    requests::Held,
    safeguards::Safeguards,
    transaction::{NO_TIMEOUT, Producer, State, Topics, Transaction},
};
use crate::{DeletedTopic, Machine, Unavailable, Write, WriteId};

/// Longest interval between checks for unused transactional ids (Kafka's
/// `transaction.remove.expired.transaction.cleanup.interval.ms`).
const MAX_EXPIRY_INTERVAL_MS: i64 = 3_600_000;
/// Shortest interval between checks for unused transactional ids.
const MIN_EXPIRY_INTERVAL_MS: i64 = 1_000;
/// How long a request waits for its record to be committed.
const WRITE_TIMEOUT_MS: i64 = 5_000;

/// The transaction coordinator's configuration.
#[derive(Debug, Clone)]
pub struct Config {
    /// `transaction.max.timeout.ms`.
    pub max_timeout_ms: i32,
    /// `transactional.id.expiration.ms`.
    pub id_expiration_ms: i64,
}

impl Default for Config {
    fn default() -> Self {
        Self { max_timeout_ms: 900_000, id_expiration_ms: 604_800_000 }
    }
}

impl Config {
    /// Returns the interval between checks for unused transactional ids. A short
    /// `transactional.id.expiration.ms` shortens it, because admins lower that value to free the memory of
    /// unused ids.
    fn expiry_interval_ms(&self) -> i64 {
        self.id_expiration_ms.clamp(MIN_EXPIRY_INTERVAL_MS, MAX_EXPIRY_INTERVAL_MS)
    }
}

/// The response to a transaction request: the producer id and epoch to use from now on.
pub type Response = Result<Producer, Error>;

/// An event that the broker logs, or passes to the task that sends transaction markers.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Event {
    /// A producer was initialized.
    Initialized {
        /// The producer's transactional id.
        id: Arc<str>,
        /// The producer's id and epoch.
        producer: Producer,
    },
    /// A transaction timed out and is being aborted.
    TimedOut {
        /// The transactional id of the transaction.
        id: Arc<str>,
    },
    /// There are commit or abort markers to send to partition leaders.
    MarkersDue,
}

/// The output of a transaction coordinator call.
pub type Effects<R> = crate::Effects<R, Response, Event>;

/// The in-memory state of a transactional id.
#[derive(Debug)]
pub(super) struct Slot {
    /// The transactional id's latest state that is committed to `__transaction_state`.
    pub(super) now: Transaction,
    /// Whether a new state of the transactional id is being written to `__transaction_state`.
    pub(super) is_changing: bool,
    /// When the open transaction times out.
    pub(super) times_out_ms: Option<i64>,
    /// The partitions that still need the transaction's commit or abort marker.
    pub(super) unmarked: Topics,
    /// The receipts for the marker that are not in the log yet.
    pub(super) receipts: Vec<Receipt>,
    /// The safeguards of the latest state, which may not be committed yet.
    pub(super) safeguards: Safeguards,
    /// The number of the newest connection on which the producer has added to its undecided transaction, or 0.
    pub(super) newest_connection: u64,
}

impl Slot {
    /// Estimates the memory of a transactional id and its state, in bytes.
    fn memory_bytes(&self, id: &str) -> usize {
        /// Estimated bytes of a hash table entry. The size is doubled, because a table that has just grown is
        /// less than half full.
        const SLOT_BYTES: usize = 2 * size_of::<(Arc<str>, Slot)>() + 32;
        /// Estimated memory overhead of an open transaction, in bytes: the first node of its map of topics,
        /// and its entry in `timers` or `ending`.
        const OPEN_BYTES: usize = 640;
        const TOPIC_BYTES: usize = 192;
        const PARTITION_BYTES: usize = 12;

        let topics = self.now.partitions.iter();
        let topics: usize =
            topics.map(|(name, indexes)| TOPIC_BYTES + name.len() + indexes.len() * PARTITION_BYTES).sum();
        // Count the memory of the transaction's partition list twice, because the list is copied into
        // `unmarked` when the transaction ends.
        let open = if topics == 0 { 0 } else { 2 * (OPEN_BYTES + topics) + id.len() };
        SLOT_BYTES + id.len() + open
    }
}

/// A state change of a transactional id that is being written to the log.
#[derive(Debug)]
struct Change<R> {
    id: Arc<str>,
    /// The new state, or `None` to delete the transactional id.
    next: Option<Transaction>,
    response: Option<(R, Response)>,
}

/// The transactional ids of one partition of `__transaction_state`, while this broker leads it.
#[derive(Debug)]
pub struct Coordinator<R> {
    pub(super) config: Arc<Config>,
    pub(super) slots: HashMap<Arc<str>, Slot>,
    /// Sum of [`Slot::memory_bytes`] over `slots`.
    slot_bytes: usize,
    /// Transactional ids whose transaction is committing or aborting and still has markers to send.
    pub(super) ending: BTreeSet<Arc<str>>,
    /// Transactional ids whose open transaction waits for its outcome in a mirror's source cluster, or will
    /// wait once a pending write is committed.
    pub(super) waiting: BTreeSet<Arc<str>>,
    /// Set while commit markers are held back so that a restore point can be taken.
    pub(super) pause: Option<Pause>,
    /// When ongoing transactions time out.
    pub(super) timers: BTreeSet<(i64, Arc<str>)>,
    changes: HashMap<WriteId, Change<R>>,
    /// Requests that wait until the pending state change of their transactional id has been written.
    held: HashMap<Arc<str>, Vec<Held<R>>>,
    /// The deadlines of the requests in `held`, in ascending order.
    held_until: VecDeque<(i64, Arc<str>)>,
    /// The deadlines of requests that wait for a write, in ascending order.
    deadlines: VecDeque<(i64, WriteId)>,
    next_write: u64,
    expiry_at_ms: i64,
    pub(super) leader_epoch: i32,
    /// Whether transactions [share a coordinator epoch](Self::share_epochs).
    pub(super) shares_epochs: bool,
    ahead_ms: i64,
    doubted_ms: i64,
}

impl<R> Coordinator<R> {
    pub(super) fn new(config: Arc<Config>, leader_epoch: i32, now_ms: i64) -> Self {
        Self {
            expiry_at_ms: now_ms.saturating_add(config.expiry_interval_ms()),
            config,
            slots: HashMap::new(),
            slot_bytes: 0,
            ending: BTreeSet::new(),
            waiting: BTreeSet::new(),
            pause: None,
            timers: BTreeSet::new(),
            changes: HashMap::new(),
            held: HashMap::new(),
            held_until: VecDeque::new(),
            deadlines: VecDeque::new(),
            next_write: 0,
            leader_epoch,
            shares_epochs: false,
            ahead_ms: 0,
            doubted_ms: 0,
        }
    }

    /// Converts the monotonic time `now_ms` to wall-clock time.
    pub(super) fn wall_clock_ms(&self, now_ms: i64) -> i64 {
        now_ms.saturating_add(self.ahead_ms)
    }

    /// Returns the committed state of a transactional id.
    #[must_use]
    pub fn describe(&self, id: &str) -> Option<&Transaction> {
        self.slots.get(id).map(|slot| &slot.now).filter(|transaction| transaction.producer.epoch >= 0)
    }

    /// Returns all transactional ids, in arbitrary order.
    pub fn list(&self) -> impl Iterator<Item = (&Arc<str>, &Transaction)> {
        let begun = self.slots.iter().filter(|(_, slot)| slot.now.producer.epoch >= 0);
        begun.map(|(id, slot)| (id, &slot.now))
    }

    /// Installs a state that was loaded or has just been committed.
    pub(super) fn set(&mut self, id: &Arc<str>, mut next: Transaction, now_ms: i64) {
        // A topic without partitions would wait forever for a marker.
        next.partitions.retain(|_, partitions| !partitions.is_empty());
        if let Some(Slot { times_out_ms: Some(before_ms), .. }) = self.slots.get(id) {
            self.timers.remove(&(*before_ms, id.clone()));
        }
        if next.waits_for_source() {
            self.waiting.insert(id.clone());
        } else {
            self.waiting.remove(id);
        }
        let waits = next.state == State::Ongoing && next.timeout_ms != NO_TIMEOUT && !next.waits_for_source();
        let times_out_ms = waits.then(|| {
            let timeout_ms = i64::from(next.timeout_ms.max(0));
            let passed_ms = self.wall_clock_ms(now_ms).saturating_sub(next.started_ms);
            // Keep the remaining time between 0 and the full timeout, because the wall clock may have been
            // adjusted since the transaction started.
            now_ms.saturating_add(timeout_ms.saturating_sub(passed_ms).clamp(0, timeout_ms))
        });
        self.timers.extend(times_out_ms.map(|at_ms| (at_ms, id.clone())));
        let unmarked = if next.state.is_ending() { next.partitions.clone() } else { Topics::new() };
        if unmarked.is_empty() {
            self.ending.remove(id);
            if let Some(pause) = &mut self.pause {
                pause.draining.remove(id);
            }
        } else {
            self.ending.insert(id.clone());
        }
        let (safeguards, newest_connection) = self
            .slots
            .get(id)
            .map(|slot| (slot.safeguards, slot.newest_connection_in(&next)))
            .unwrap_or_default();
        let slot = Slot {
            now: next,
            is_changing: false,
            times_out_ms,
            unmarked,
            receipts: Vec::new(),
            safeguards,
            newest_connection,
        };
        self.slot_bytes += slot.memory_bytes(id);
        if let Some(replaced) = self.slots.insert(id.clone(), slot) {
            self.slot_bytes = self.slot_bytes.saturating_sub(replaced.memory_bytes(id));
        }
    }

    /// Writes the next state of a transactional id, and responds once it is committed.
    pub(super) fn change(
        &mut self,
        id: &Arc<str>,
        mut next: Option<Transaction>,
        response: Option<(R, Response)>,
        now_ms: i64,
        effects: &mut Effects<R>,
    ) {
        let write = WriteId(self.next_write);
        self.next_write = self.next_write.wrapping_add(1);
        if let (Some(slot), Some(next)) = (self.slots.get_mut(id), &mut next) {
            slot.safeguards.advance(slot.now.state, next, self.leader_epoch, self.shares_epochs);
        }
        let (receipts, safeguards) =
            self.slots.get(id).map(|slot| (slot.receipts.as_slice(), slot.safeguards)).unwrap_or_default();
        match record::encode(id, next.as_ref(), receipts, safeguards) {
            Ok(record) => {
                let (timestamp_ms, records) = (self.wall_clock_ms(now_ms), vec![record]);
                effects.writes.push(Write { id: write, timestamp_ms, records, transaction: None });
            }
            Err(_) => effects.is_unwritable = true,
        }
        if response.is_some() {
            self.deadlines.push_back((now_ms.saturating_add(WRITE_TIMEOUT_MS), write));
        }
        if let Some(slot) = self.slots.get_mut(id) {
            slot.is_changing = true;
        }
        self.changes.insert(write, Change { id: id.clone(), next, response });
    }

    /// Fails requests whose write has not committed in time. The write may still commit later.
    fn time_out_writes(&mut self, now_ms: i64, effects: &mut Effects<R>) {
        while let Some((deadline_ms, write)) = self.deadlines.front().copied() {
            if deadline_ms > now_ms {
                return;
            }
            self.deadlines.pop_front();
            let response = self.changes.get_mut(&write).and_then(|change| change.response.take());
            effects.replies.extend(response.map(|(token, _)| (token, Err(Error::CoordinatorNotAvailable))));
        }
    }

    pub(super) fn hold(&mut self, id: &Arc<str>, held: Held<R>) {
        self.held_until.push_back((held.until_ms, id.clone()));
        self.held.entry(id.clone()).or_default().push(held);
    }

    /// Fails requests that have waited too long for an earlier change of their transactional id.
    fn time_out_held(&mut self, now_ms: i64, effects: &mut Effects<R>) {
        while self.held_until.front().is_some_and(|(until_ms, _)| *until_ms <= now_ms) {
            let Some((_, id)) = self.held_until.pop_front() else { return };
            let (due, waiting) = self
                .held
                .remove(&id)
                .unwrap_or_default()
                .into_iter()
                .partition::<Vec<_>, _>(|held| held.until_ms <= now_ms);
            effects
                .replies
                .extend(due.into_iter().map(|held| (held.token, Err(Error::ConcurrentTransactions))));
            if !waiting.is_empty() {
                self.held.insert(id, waiting);
            }
        }
    }

    fn abort_timed_out(&mut self, now_ms: i64, effects: &mut Effects<R>) {
        while let Some((at_ms, id)) = self.timers.pop_first() {
            if at_ms > now_ms {
                self.timers.insert((at_ms, id));
                return;
            }
            let Some(slot) = self.slots.get_mut(&id) else { continue };
            slot.times_out_ms = None;
            // Do not abort the transaction while another change of its state is being written. Once that
            // write is committed, it either restarts the transaction's timeout or ends the transaction.
            if slot.is_changing || slot.now.state != State::Ongoing {
                continue;
            }
            let next = slot.now.fenced(now_ms.saturating_add(self.ahead_ms));
            effects.events.push(Event::TimedOut { id: id.clone() });
            self.change(&id, Some(next), None, now_ms, effects);
        }
    }

    fn expire_unused_ids(&mut self, now_ms: i64, effects: &mut Effects<R>) {
        let trusted_ms = self.wall_clock_ms(now_ms).saturating_sub(self.doubted_ms);
        let before_ms = trusted_ms.saturating_sub(self.config.id_expiration_ms);
        let is_unused = |slot: &Slot| {
            let rests = matches!(slot.now.state, State::Empty | State::CompleteCommit | State::CompleteAbort);
            rests && !slot.is_changing && slot.now.updated_ms <= before_ms
        };
        let unused: Vec<Arc<str>> =
            self.slots.iter().filter(|(_, slot)| is_unused(slot)).map(|(id, _)| id.clone()).collect();
        for id in unused {
            self.change(&id, None, None, now_ms, effects);
        }
    }
}

impl<R> Machine for Coordinator<R> {
    type Token = R;
    type Response = Response;
    type Event = Event;
    type Error = Error;
    type Config = Config;
    type Replay = Replay;

    fn start(
        replay: Replay,
        config: Arc<Config>,
        leader_epoch: i32,
        now_ms: i64,
        effects: &mut Effects<R>,
    ) -> Self {
        replay.finish(config, leader_epoch, now_ms, effects)
    }

    fn set_config(&mut self, config: Arc<Config>) {
        self.config = config;
    }

    fn set_ahead(&mut self, ahead_ms: i64) {
        self.ahead_ms = ahead_ms;
    }

    fn retention_ms(&self) -> i64 {
        self.config.id_expiration_ms
    }

    fn set_doubted(&mut self, doubted_ms: i64) {
        self.doubted_ms = doubted_ms;
    }

    fn next_deadline(&self) -> i64 {
        let timeout = self.timers.first().map_or(i64::MAX, |(at_ms, _)| *at_ms);
        let write = self.deadlines.front().map_or(i64::MAX, |(at_ms, _)| *at_ms);
        let held = self.held_until.front().map_or(i64::MAX, |(until_ms, _)| *until_ms);
        let pause = self.pause.as_ref().map_or(i64::MAX, |pause| pause.until_ms);
        timeout.min(write).min(held).min(pause).min(self.expiry_at_ms)
    }

    fn tick(&mut self, now_ms: i64, effects: &mut Effects<R>) {
        self.time_out_writes(now_ms, effects);
        self.time_out_held(now_ms, effects);
        self.abort_timed_out(now_ms, effects);
        if self.pause.as_ref().is_some_and(|pause| pause.until_ms <= now_ms) {
            self.end_pause(effects);
        }
        if now_ms >= self.expiry_at_ms {
            self.expiry_at_ms = now_ms.saturating_add(self.config.expiry_interval_ms());
            self.expire_unused_ids(now_ms, effects);
        }
    }

    fn written(&mut self, id: WriteId, _base_offset: i64, now_ms: i64, effects: &mut Effects<R>) {
        let Some(Change { id, next, response }) = self.changes.remove(&id) else { return };
        while self.deadlines.front().is_some_and(|(_, write)| !self.changes.contains_key(write)) {
            self.deadlines.pop_front();
        }
        effects.replies.extend(response);
        if let Some(next) = next {
            if next.state == State::Empty {
                effects.events.push(Event::Initialized { id: id.clone(), producer: next.producer });
            }
            self.set(&id, next, now_ms);
            self.advance_markers(&id, now_ms, effects);
        } else if let Some(removed) = self.slots.remove(&id) {
            self.slot_bytes = self.slot_bytes.saturating_sub(removed.memory_bytes(&id));
            if self.slots.len() <= self.slots.capacity() / 4 {
                self.slots.shrink_to_fit();
            }
        }
        for Held { request, token, until_ms } in self.held.remove(&id).unwrap_or_default() {
            self.serve(request, token, until_ms, now_ms, effects);
        }
    }

    /// Does nothing, because the partitions of a deleted topic stay part of open transactions. Commit and
    /// abort markers are sent to those partitions for as long as a topic with that name may exist.
    fn topics_deleted(&mut self, _topics: &[DeletedTopic], _now_ms: i64, _effects: &mut Effects<R>) {}

    fn unload(self, why: Unavailable) -> Vec<(R, Response)> {
        let changing =
            self.changes.into_values().filter_map(|change| change.response).map(|(token, _)| token);
        let held = self.held.into_values().flatten().map(|held| held.token);
        changing.chain(held).map(|token| (token, Err(why.into()))).collect()
    }

    fn count(&self) -> usize {
        self.slots.len()
    }

    fn transaction_bytes(&self) -> usize {
        self.slot_bytes
    }
}
