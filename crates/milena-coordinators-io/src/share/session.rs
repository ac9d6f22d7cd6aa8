//! Share sessions, which track the partitions that a consumer reads from this broker.
//!
//! A session ends with its final request or when the connection that opened it closes. The consumer's records
//! are then released.

use std::{
    collections::BTreeMap,
    ops::Range,
    sync::{Arc, Weak},
};

use kafka_protocol::ResponseError;
use milena_control::Refusal;
use milena_coordinators::{share_partition::FetchLimits, share_state::SharePartitionKey};
use milena_replicas::{PartitionError, View};
use parking_lot::Mutex;
use tokio::sync::Notify;
use uuid::Uuid;

use super::{
    Delivery, Queues, Settings, led_replica,
    metrics::records_in,
    queue::{Queue, QueueHandle},
    read::{ByteBudget, deliver, fetch_from},
};

/// The epoch of the request that opens a session.
pub const INITIAL_EPOCH: i32 = 0;
/// The epoch of the request that closes a session.
pub const FINAL_EPOCH: i32 = -1;
/// Maximum number of partitions in a session beyond the number that this broker hosts.
const MAX_UNHOSTED_PARTITIONS: usize = 10_000;

/// Topic ID and partition index.
pub type PartitionId = (Uuid, i32);
/// Group ID and member ID.
pub(super) type SessionKey = (Arc<str>, Arc<str>);
/// The result of a fetch for one partition.
pub type Outcome = Result<Delivery, Refusal>;

/// The share session of one consumer on this broker.
pub struct Session {
    group_id: Arc<str>,
    pub(super) member_id: Arc<str>,
    /// Wakes the session's waiting fetch.
    wake: Arc<Notify>,
    state: Mutex<State>,
}

struct State {
    /// The expected epoch of the next request; `None` once the session is closed.
    epoch: Option<i32>,
    entries: BTreeMap<PartitionId, Entry>,
    /// The last partition that delivered records. The next fetch starts after it, so that a partition with a
    /// backlog does not starve the others.
    last_served: Option<PartitionId>,
}

#[derive(Default)]
struct Entry {
    /// Whether the consumer still fetches from the partition. If not, the entry remains only to track the
    /// records that the consumer has acquired there.
    is_fetched: bool,
    /// Whether a response has included the partition without an error since the consumer added it to the
    /// session.
    is_reported: bool,
    /// Whether the last response had an error for the partition.
    has_failed: bool,
    handle: Option<QueueHandle>,
}

/// The parameters of a share fetch.
pub struct FetchParams<'a> {
    /// The number of records to acquire.
    pub wish: FetchLimits,
    /// The fetch waits until this many bytes are available.
    pub min_bytes: usize,
    /// Maximum size of the response, in bytes.
    pub max_bytes: usize,
    /// Whether the maximum wait time has passed.
    pub is_late: bool,
    /// Whether the consumer may read a topic.
    pub may_read: &'a dyn Fn(&str) -> bool,
}

/// The result of one attempt to serve a fetch.
pub enum FetchAttempt {
    /// The response is ready.
    Answer(Vec<(PartitionId, Outcome)>),
    /// All records that were read turned out to be aborted, deleted or acquired by another consumer. Try
    /// again at once, because more records may follow.
    Again,
    /// No records are available. Try again after [`Session::woken`] completes.
    Wait,
}

/// The sessions that one connection has opened.
#[derive(Default)]
pub struct ConnectionSessions(Mutex<Vec<(Weak<Queues>, Weak<Session>)>>);

impl Drop for ConnectionSessions {
    fn drop(&mut self) {
        for (queues, session) in self.0.get_mut().drain(..) {
            if let Some((queues, session)) = queues.upgrade().zip(session.upgrade()) {
                queues.close_session(&session);
            }
        }
    }
}

impl Queues {
    /// Opens a consumer's session. If it replaces an earlier session, the consumer keeps its acquired
    /// records.
    ///
    /// # Errors
    /// SHARE_SESSION_LIMIT_REACHED
    pub fn open_session(
        self: &Arc<Self>,
        group_id: &str,
        member_id: &str,
        connection: &ConnectionSessions,
    ) -> Result<Arc<Session>, ResponseError> {
        let key: SessionKey = (group_id.into(), member_id.into());
        let state =
            Mutex::new(State { epoch: Some(INITIAL_EPOCH + 1), entries: BTreeMap::new(), last_served: None });
        let session = Arc::new(Session {
            group_id: key.0.clone(),
            member_id: key.1.clone(),
            wake: Arc::default(),
            state,
        });
        let earlier = {
            let mut sessions = self.sessions.lock();
            if sessions.len() >= self.node.config().group_share_max_sessions && !sessions.contains_key(&key) {
                return Err(ResponseError::ShareSessionLimitReached);
            }
            sessions.insert(key, session.clone())
        };
        if let Some(earlier) = earlier {
            let mut entries = earlier.end(&self.settings(group_id));
            entries.values_mut().for_each(|entry| entry.is_fetched = false);
            session.state.lock().entries.extend(entries);
        }
        let mut opened = connection.0.lock();
        opened.retain(|(_, session)| session.strong_count() > 0);
        opened.push((Arc::downgrade(self), Arc::downgrade(&session)));
        Ok(session)
    }

    /// Returns the session that a request continues, after checking and advancing its epoch.
    ///
    /// # Errors
    /// SHARE_SESSION_NOT_FOUND or INVALID_SHARE_SESSION_EPOCH.
    pub fn continue_session(
        &self,
        group_id: &str,
        member_id: &str,
        epoch: i32,
    ) -> Result<Arc<Session>, ResponseError> {
        let key: SessionKey = (group_id.into(), member_id.into());
        let session = self.sessions.lock().get(&key).cloned().ok_or(ResponseError::ShareSessionNotFound)?;
        if epoch != FINAL_EPOCH {
            let mut state = session.state.lock();
            if state.epoch != Some(epoch) {
                return Err(ResponseError::InvalidShareSessionEpoch);
            }
            state.epoch = Some(epoch.checked_add(1).unwrap_or(INITIAL_EPOCH + 1));
        }
        Ok(session)
    }

    /// Closes a session and releases the records that its consumer holds.
    pub fn close_session(&self, session: &Arc<Session>) {
        {
            let (mut sessions, key) =
                (self.sessions.lock(), (session.group_id.clone(), session.member_id.clone()));
            if sessions.get(&key).is_some_and(|known| Arc::ptr_eq(known, session)) {
                sessions.remove(&key);
            }
        }
        let settings = self.settings(&session.group_id);
        for handle in session.end(&settings).into_values().filter_map(|entry| entry.handle) {
            handle
                .queue
                .change(&settings, |records| records.release_member(&session.member_id, &settings.limits));
            handle.queue.wake_next(&settings);
        }
    }
}

impl Session {
    pub(super) fn key_of(&self, (topic_id, partition): PartitionId) -> SharePartitionKey {
        SharePartitionKey { group_id: self.group_id.clone(), topic_id, partition }
    }

    fn end(&self, settings: &Settings) -> BTreeMap<PartitionId, Entry> {
        let mut state = self.state.lock();
        self.leave_lines_of(&state, settings);
        state.epoch = None;
        self.wake.notify_one();
        std::mem::take(&mut state.entries)
    }

    /// Adds partitions to the session and removes the forgotten ones.
    ///
    /// # Errors
    /// `INVALID_REQUEST` if the session would have far more partitions than this broker hosts.
    pub fn update(
        &self,
        view: &View,
        added: &mut dyn Iterator<Item = PartitionId>,
        forgotten: &mut dyn Iterator<Item = PartitionId>,
    ) -> Result<(), ResponseError> {
        let entries = &mut self.state.lock().entries;
        let mut most = None;
        for id in added {
            // The session's partition limit depends on the number of partitions that this broker hosts.
            // Counting them is slow, so do it only if the session is large.
            if entries.len() >= MAX_UNHOSTED_PARTITIONS
                && entries.len()
                    >= *most.get_or_insert_with(|| MAX_UNHOSTED_PARTITIONS + view.hosted.counts().0)
            {
                return Err(ResponseError::InvalidRequest);
            }
            let entry = entries.entry(id).or_default();
            entry.is_reported &= entry.is_fetched;
            entry.is_fetched = true;
        }
        for id in forgotten {
            entries.entry(id).and_modify(|entry| entry.is_fetched = false);
        }
        let has_records = |handle: &QueueHandle| {
            let inner = handle.queue.inner.lock();
            inner.records.as_ref().is_some_and(|records| records.is_held_by(&self.member_id))
        };
        entries.retain(|_, entry| entry.is_fetched || entry.handle.as_ref().is_some_and(has_records));
        Ok(())
    }

    /// Returns the IDs of the session's topics.
    pub fn topic_ids(&self) -> Vec<Uuid> {
        let mut ids: Vec<Uuid> = self.state.lock().entries.keys().map(|(id, _)| *id).collect();
        ids.dedup();
        ids
    }

    /// Waits until another fetch attempt may find records.
    pub async fn woken(&self) {
        self.wake.notified().await;
    }

    /// Removes this session from the list of waiting fetches in each of its share partitions. Must be called
    /// after each fetch, however it ends.
    pub fn leave_lines(&self, settings: &Settings) {
        self.leave_lines_of(&self.state.lock(), settings);
    }

    fn leave_lines_of(&self, state: &State, settings: &Settings) {
        for handle in state.entries.values().filter_map(|entry| entry.handle.as_ref()) {
            handle.queue.remove_waiter(&self.wake, settings);
        }
    }

    /// Acquires records from the session's partitions, if enough bytes are available or the wait time has
    /// passed.
    pub fn look(&self, queues: &Arc<Queues>, view: &View, params: &FetchParams<'_>) -> FetchAttempt {
        let settings = queues.settings(&self.group_id);
        let state = &mut *self.state.lock();
        let (mut found, mut ready) = (BTreeMap::<PartitionId, Outcome>::new(), Vec::new());
        // A new partition error makes the fetch respond immediately. An error that the consumer has already
        // seen does not, so the fetch can still wait for records of other partitions.
        let (mut is_urgent, mut can_wait) = (params.is_late, false);
        for (id, entry) in state.entries.iter_mut().filter(|(_, entry)| entry.is_fetched) {
            match self.handle(queues, view, (*id, &mut entry.handle), params) {
                Ok(handle) => {
                    can_wait = true;
                    let offsets = handle.offsets_to_read(&self.wake, &params.wish, &settings);
                    ready.extend(offsets.map(|offsets| (*id, offsets)));
                    is_urgent |= params.min_bytes == 0 && handle.can_deliver(&settings);
                }
                Err(refusal) => {
                    is_urgent |= !entry.has_failed;
                    found.insert(*id, Err(refusal));
                }
            }
        }
        is_urgent |= !can_wait;
        let handle_of = |id: &PartitionId| state.entries.get(id).and_then(|entry| entry.handle.as_ref());
        let mut handles: Vec<_> =
            ready.into_iter().filter_map(|(id, offsets)| Some((id, handle_of(&id)?, offsets))).collect();
        if !is_urgent && params.min_bytes > 1 {
            let bytes = |(_, handle, offsets): &(_, &QueueHandle, Range<i64>)| {
                waiting_bytes(&handle.queue, offsets, params, &settings)
            };
            let records = handles
                .iter()
                .map(|(_, _, offsets)| offsets.end - offsets.start)
                .fold(0, i64::saturating_add);
            if records < params.wish.max_records
                && handles.iter().map(bytes).fold(0, usize::saturating_add) < params.min_bytes
            {
                return FetchAttempt::Wait;
            }
        }
        let first = handles.partition_point(|(id, ..)| Some(*id) <= state.last_served);
        handles.rotate_left(first);
        let (mut limits, mut room) = (params.wish, ByteBudget { bytes: params.max_bytes, is_empty: true });
        let (mut has_missed, mut last_served) = (false, state.last_served);
        for (id, handle, _) in handles {
            if limits.max_records <= 0 || room.bytes == 0 {
                break;
            }
            let Some(offsets) = handle.offsets_to_read(&self.wake, &limits, &settings) else { continue };
            match deliver(&handle.queue, &self.member_id, (offsets, room), &limits, &settings) {
                Ok(None) => {}
                Ok(Some(delivery)) if delivery.acquired.is_empty() => has_missed = true,
                Ok(Some(delivery)) => {
                    let count = delivery.acquired.iter().map(|acquired| records_in(&acquired.offsets)).sum();
                    queues.metrics.delivered.inc_by(count);
                    limits.max_records = limits.max_records.saturating_sub_unsigned(count);
                    let bytes: usize = delivery.batches.iter().map(|batch| batch.len()).sum();
                    room = ByteBudget { bytes: room.bytes.saturating_sub(bytes), is_empty: false };
                    found.insert(id, Ok(delivery));
                    last_served = Some(id);
                    is_urgent = true;
                }
                Err(PartitionError { code, message, .. }) => {
                    found.insert(id, Err(Refusal::new(code, message)));
                    is_urgent = true;
                }
            }
        }
        state.last_served = last_served;
        match (is_urgent, has_missed) {
            (true, _) => FetchAttempt::Answer(state.build_response(found)),
            (false, true) => FetchAttempt::Again,
            (false, false) => FetchAttempt::Wait,
        }
    }

    /// Returns the session's handle to a share partition, which is the group's queue of records in one topic
    /// partition. Gets a new handle if the session has no usable handle.
    fn handle<'a>(
        &self,
        queues: &Arc<Queues>,
        view: &View,
        (id, handle): (PartitionId, &'a mut Option<QueueHandle>),
        params: &FetchParams<'_>,
    ) -> Result<&'a QueueHandle, Refusal> {
        let ended = handle.as_ref().and_then(|handle| handle.queue.why_ended());
        if ended.is_some() {
            *handle = None;
        }
        let replica = led_replica(view, id, params.may_read)?;
        // If the share partition was unloaded because the group's offsets were reset (`FencedStateEpoch`),
        // load its new state. If it was unloaded for any other reason, return that error. For example, if a
        // newer leader has fenced this broker, a reload would be fenced too.
        match ended {
            Some(why) if why.code != ResponseError::FencedStateEpoch => Err(why),
            _ => Ok(handle.get_or_insert_with(|| queues.join(self.key_of(id), replica))),
        }
    }
}

impl State {
    /// Builds the fetch response from the per-partition results in `found`. Adds an empty result for each
    /// partition that is new in the session or has recovered from an error.
    fn build_response(&mut self, mut found: BTreeMap<PartitionId, Outcome>) -> Vec<(PartitionId, Outcome)> {
        let mut response = Vec::with_capacity(found.len());
        for (id, entry) in self.entries.iter_mut().filter(|(_, entry)| entry.is_fetched) {
            let outcome = found.remove(id).or_else(|| (!entry.is_reported).then(|| Ok(Delivery::default())));
            entry.has_failed = matches!(outcome, Some(Err(_)));
            entry.is_reported = !entry.has_failed;
            response.extend(outcome.map(|outcome| (*id, outcome)));
        }
        response
    }
}

/// Returns the bytes available to a fetch. Returns `usize::MAX` if the fetch should not wait, because there
/// are more records than it can take or it has an error to report.
fn waiting_bytes(
    queue: &Queue,
    offsets: &Range<i64>,
    params: &FetchParams<'_>,
    settings: &Settings,
) -> usize {
    let from = fetch_from(offsets.start, settings.reach);
    match queue.replica.measure(from, params.max_bytes) {
        Ok((bytes, false)) if offsets.end >= queue.readable_end(settings) => bytes,
        _ => usize::MAX,
    }
}
