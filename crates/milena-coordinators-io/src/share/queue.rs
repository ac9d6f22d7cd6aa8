//! One partition of one share group: its in-flight records and the fetches that wait for records.
//!
//! Waiting fetches form a FIFO queue, and only one is woken at a time. When it finishes, it wakes the next if
//! records are left. An append therefore costs the same with one consumer as with a thousand.

use std::{collections::VecDeque, ops::Range, sync::Arc, time::Duration};

use kafka_protocol::ResponseError;
use milena_control::Refusal;
use milena_coordinators::{
    share_partition::{AcknowledgeError, Acknowledgements, FetchLimits, SharePartition},
    share_state::SharePartitionKey,
};
use milena_replicas::{Partition, Reach, View};
use parking_lot::Mutex;
use tokio::{
    sync::{Notify, watch},
    time::{Instant, timeout_at},
};

use super::{PartitionId, Queues, Settings};

/// Time that an acknowledgement waits for the share coordinator. It is shorter than the clients' request
/// timeout.
const WRITE_TIMEOUT: Duration = Duration::from_secs(20);

/// A share partition at its leader.
pub(super) struct Queue {
    pub(super) key: SharePartitionKey,
    pub(super) replica: Arc<Partition>,
    pub(super) leader_epoch: i32,
    pub(super) inner: Mutex<Inner>,
    /// Publishes the latest version of the delivery state that the share coordinator has persisted. If this
    /// broker has stopped serving the share partition, it also publishes the reason.
    written: watch::Sender<Written>,
    /// Notified when the delivery state has a change to persist, or no share session uses this share
    /// partition any more.
    pub(super) changed: Notify,
    /// Notified when a new record lock expires before the background task's next wakeup.
    pub(super) locked: Notify,
    /// Notified when dead letters are pending.
    pub(super) failed: Notify,
    began: Instant,
}

#[derive(Default)]
struct Written {
    version: u64,
    end: Option<Refusal>,
}

/// The mutable state of a queue. No I/O happens while its lock is held.
#[derive(Default)]
pub(super) struct Inner {
    /// The delivery state of the records. `None` before it is loaded and after the share partition is
    /// unloaded.
    pub(super) records: Option<SharePartition>,
    pub(super) sessions: usize,
    /// Time of the next check for expired record locks, in milliseconds since the queue was created.
    pub(super) wakes_at_ms: Option<i64>,
    /// No record is delivered until the share coordinator has persisted this version of the delivery state.
    /// This ensures that the group's start offset is stored before the first delivery.
    pub(super) usable_from: u64,
    written: u64,
    has_ended: bool,
    waiters: VecDeque<Arc<Notify>>,
    /// Fetches that wait for the state to be loaded or persisted.
    blocked: Vec<Arc<Notify>>,
}

/// A share session's reference to a share partition ([`Queue`]), which keeps the share partition loaded.
pub(super) struct QueueHandle {
    pub(super) queue: Arc<Queue>,
    /// The version of the delivery state that the share coordinator must have persisted before this share
    /// session gets records. That write fails if the group's offsets were reset after the state was loaded,
    /// so a new session never reads from stale state.
    usable_from: u64,
}

impl Drop for QueueHandle {
    fn drop(&mut self) {
        let mut inner = self.queue.inner.lock();
        inner.sessions = inner.sessions.saturating_sub(1);
        if inner.sessions == 0 {
            self.queue.changed.notify_one();
        }
    }
}

/// Acknowledgements that the leader has applied and the share coordinator may not have persisted yet.
pub struct PendingAcknowledgements {
    queue: Arc<Queue>,
    version: u64,
    deadline: Instant,
}

impl PendingAcknowledgements {
    /// Waits until the acknowledgements are persisted.
    ///
    /// # Errors
    /// The broker stopped serving the share partition or the wait timed out, so the acknowledgements may be
    /// lost.
    pub async fn written(self) -> Result<(), Refusal> {
        timeout_at(self.deadline, self.queue.until_written(self.version)).await.unwrap_or_else(|_| {
            Err(Refusal::new(
                ResponseError::CoordinatorNotAvailable,
                "The share coordinator did not respond in time.",
            ))
        })
    }
}

pub(super) fn not_leader() -> Refusal {
    Refusal::new(ResponseError::NotLeaderOrFollower, "Another broker leads this partition.")
}

/// Returns the replica of a partition that this broker leads, if `may_read` authorizes its topic.
///
/// # Errors
/// The error to return to the client for this partition.
pub fn led_replica<'a>(
    view: &'a View,
    (topic_id, index): PartitionId,
    may_read: &dyn Fn(&str) -> bool,
) -> Result<&'a Arc<Partition>, Refusal> {
    let refuse = |code, message: &str| Err(Refusal::new(code, message));
    match view.image.topic_by_id(topic_id) {
        None => refuse(ResponseError::UnknownTopicId, "This server does not host this topic ID."),
        Some(topic) if !may_read(&topic.name) => {
            refuse(ResponseError::TopicAuthorizationFailed, "Topic authorization failed.")
        }
        Some(topic) if !topic.has_partition(index) => Err(unknown_partition()),
        Some(_) => {
            let replica = view.hosted.partition(topic_id, index);
            replica.filter(|replica| replica.is_leader()).ok_or_else(not_leader)
        }
    }
}

fn unknown_partition() -> Refusal {
    Refusal::new(ResponseError::UnknownTopicOrPartition, "This server does not host this topic-partition.")
}

impl Queue {
    /// Creates the queue for a share partition, and a handle for its first share session. The delivery state
    /// is not loaded yet.
    pub(super) fn new(key: SharePartitionKey, replica: Arc<Partition>) -> (Arc<Queue>, QueueHandle) {
        let queue = Arc::new(Queue {
            key,
            leader_epoch: replica.state().leader_epoch,
            replica,
            inner: Mutex::new(Inner { sessions: 1, ..Inner::default() }),
            written: watch::Sender::default(),
            changed: Notify::new(),
            locked: Notify::new(),
            failed: Notify::new(),
            began: Instant::now(),
        });
        (queue.clone(), QueueHandle { queue, usable_from: 0 })
    }

    /// Returns a handle for another share session, or `None` if this share partition is no longer served.
    pub(super) fn join(self: &Arc<Self>) -> Option<QueueHandle> {
        let mut inner = self.inner.lock();
        if inner.has_ended {
            return None;
        }
        inner.sessions += 1;
        let usable_from = inner.records.as_mut().map_or(0, SharePartition::force_write);
        self.changed.notify_one();
        Some(QueueHandle { queue: self.clone(), usable_from })
    }

    /// Returns whether this share partition was created for `replica`, and this broker has led the partition
    /// without interruption since.
    pub(super) fn is_current_for(&self, replica: &Arc<Partition>) -> bool {
        Arc::ptr_eq(replica, &self.replica)
            && replica.is_leader()
            && replica.committed_end(self.leader_epoch).is_some()
    }

    /// Returns the time on the clock of the record locks: milliseconds since the queue was created.
    pub(super) fn now_ms(&self) -> i64 {
        i64::try_from(self.began.elapsed().as_millis()).unwrap_or(i64::MAX)
    }

    pub(super) fn with_records(&self, look: &mut dyn FnMut(&SharePartition)) {
        if let Some(records) = &self.inner.lock().records {
            look(records);
        }
    }

    /// Applies `change` to the delivery state, and wakes the background task if it has to persist the change
    /// or expire locks. Returns `None` if the state is not loaded.
    pub(super) fn change<T>(
        &self,
        settings: &Settings,
        change: impl FnOnce(&mut SharePartition) -> T,
    ) -> Option<T> {
        let mut inner = self.inner.lock();
        let records = inner.records.as_mut()?;
        let version = records.version();
        let result = change(records);
        self.notify_task(&mut inner, version, settings);
        Some(result)
    }

    fn notify_task(&self, inner: &mut Inner, version: u64, settings: &Settings) {
        let Some(records) = &inner.records else { return };
        if records.version() != version {
            self.changed.notify_one();
            if records.dead_letters().next().is_some() {
                self.failed.notify_one();
            }
        }
        // The change may have acquired record locks. Make sure that the background task, which expires such
        // locks, wakes up no later than when they expire.
        let until_ms = self.now_ms().saturating_add(settings.limits.lock_ms);
        if inner.wakes_at_ms.is_none_or(|wakes_at_ms| wakes_at_ms > until_ms) {
            inner.wakes_at_ms = Some(until_ms);
            self.locked.notify_one();
        }
    }

    /// Returns the offset up to which the group may read.
    pub(super) fn readable_end(&self, settings: &Settings) -> i64 {
        let high_watermark = self.replica.high_watermark();
        match settings.reach {
            Reach::LastStableOffset => self.replica.reader().last_stable_offset(high_watermark),
            _ => high_watermark,
        }
    }

    /// Wakes the first waiting fetch if records are available.
    pub(super) fn wake_next(&self, settings: &Settings) {
        let mut inner = self.inner.lock();
        if inner.waiters.is_empty() {
            return;
        }
        let next = inner.records.as_ref().and_then(|records| records.next_offset(&settings.limits));
        if next.is_some_and(|next| next < self.readable_end(settings))
            && let Some(first) = inner.waiters.pop_front()
        {
            first.notify_one();
        }
    }

    /// Removes a finished fetch from the waiters and wakes the next fetch, because the finished fetch may not
    /// have taken all available records.
    pub(super) fn remove_waiter(&self, fetch: &Arc<Notify>, settings: &Settings) {
        let mut inner = self.inner.lock();
        inner.waiters.retain(|other| !Arc::ptr_eq(other, fetch));
        inner.blocked.retain(|other| !Arc::ptr_eq(other, fetch));
        drop(inner);
        self.wake_next(settings);
    }

    /// Records that the share coordinator has persisted `version` of the delivery state, and wakes the
    /// fetches that wait for it. Version 0 is the state as loaded.
    pub(super) fn mark_written(&self, version: u64) {
        let mut inner = self.inner.lock();
        inner.written = version;
        inner.blocked.drain(..).for_each(|fetch| fetch.notify_one());
        drop(inner);
        self.written.send_modify(|written| written.version = version);
    }

    /// Stops serving the share partition, and wakes all waiters with the reason.
    pub(super) fn end(&self, inner: &mut Inner, why: Refusal) {
        (inner.has_ended, inner.records) = (true, None);
        self.written.send_modify(|written| {
            written.end.get_or_insert(why);
        });
        inner.waiters.drain(..).chain(inner.blocked.drain(..)).for_each(|fetch| fetch.notify_one());
    }

    /// Returns why the share partition is no longer served, if it has stopped.
    pub(super) fn why_ended(&self) -> Option<Refusal> {
        self.written.borrow().end.clone()
    }

    pub(super) async fn until_written(&self, version: u64) -> Result<(), Refusal> {
        let mut written = self.written.subscribe();
        match written.wait_for(|written| written.version >= version || written.end.is_some()).await {
            Ok(written) if written.version >= version => Ok(()),
            Ok(written) => Err(written.end.clone().unwrap_or_else(not_leader)),
            Err(_) => Err(not_leader()),
        }
    }
}

impl QueueHandle {
    /// Returns the offsets that a fetch should read, if any, and registers the fetch as waiting.
    pub(super) fn offsets_to_read(
        &self,
        fetch: &Arc<Notify>,
        limits: &FetchLimits,
        settings: &Settings,
    ) -> Option<Range<i64>> {
        let inner = &mut *self.queue.inner.lock();
        let is_usable = inner.written >= inner.usable_from.max(self.usable_from);
        let Some(records) = inner.records.as_ref().filter(|_| is_usable) else {
            if inner.has_ended {
                fetch.notify_one();
            }
            // This fetch cannot take records now. Remove it from `waiters`, of which only one is woken at a
            // time, so that it does not use up another fetch's wakeup.
            inner.waiters.retain(|other| !Arc::ptr_eq(other, fetch));
            if !inner.blocked.iter().any(|other| Arc::ptr_eq(other, fetch)) {
                inner.blocked.push(fetch.clone());
            }
            return None;
        };
        if !inner.waiters.iter().any(|other| Arc::ptr_eq(other, fetch)) {
            inner.waiters.push_back(fetch.clone());
        }
        let end = self.queue.readable_end(settings);
        let offsets = records.offsets_to_read(limits, &settings.limits)?;
        (offsets.start < end).then(|| offsets.start..offsets.end.min(end))
    }

    /// Returns whether the share partition is loaded and below its limit on in-flight records.
    pub(super) fn can_deliver(&self, settings: &Settings) -> bool {
        let inner = self.queue.inner.lock();
        inner.written >= inner.usable_from.max(self.usable_from)
            && inner.records.as_ref().is_some_and(|records| records.next_offset(&settings.limits).is_some())
    }
}

impl Queues {
    /// Applies a consumer's acknowledgements to a partition that this broker leads.
    ///
    /// # Errors
    /// The partition is not loaded or an acknowledgement is invalid. None of them is applied then.
    pub fn acknowledge(
        &self,
        session: &super::Session,
        replica: &Arc<Partition>,
        acknowledgements: &Acknowledgements,
        settings: &Settings,
    ) -> Result<PendingAcknowledgements, Refusal> {
        let key = session.key_of((replica.topic_id, replica.index));
        let queue = self.queues.lock().get(&key).cloned().ok_or_else(unknown_partition)?;
        let taken = queue.change(settings, |records| {
            let taken =
                records.acknowledge(&session.member_id, acknowledgements, queue.now_ms(), &settings.limits);
            taken.map(|()| records.version())
        });
        let version = taken.ok_or_else(unknown_partition)?.map_err(Self::refusal)?;
        self.metrics.count_acknowledged(acknowledgements);
        queue.wake_next(settings);
        Ok(PendingAcknowledgements { queue, version, deadline: Instant::now() + WRITE_TIMEOUT })
    }

    /// Converts an acknowledgement error to the error for the client.
    pub fn refusal(error: AcknowledgeError) -> Refusal {
        match error {
            AcknowledgeError::InvalidRequest(why) => Refusal::new(ResponseError::InvalidRequest, why),
            AcknowledgeError::InvalidRecordState(why) => Refusal::new(ResponseError::InvalidRecordState, why),
        }
    }
}
