//! One partition for one share group: its records in flight, and the fetches that wait for some.
//!
//! Fetches wait in line, and one is woken at a time; when it ends it wakes the next if records are left. So an append costs the
//! same with one consumer and with a thousand.

use std::{collections::VecDeque, ops::Range, sync::Arc, time::Duration};

use kafka_protocol::ResponseError;
use milena_control::Refusal;
use milena_coordinators::{
    share_partition::{AcknowledgeError, Acknowledgements, SharePartition, Wish},
    share_state::SharePartitionKey,
};
use milena_replicas::{Partition, Reach, View};
use parking_lot::Mutex;
use tokio::{
    sync::{Notify, watch},
    time::{Instant, timeout_at},
};

use super::{PartitionId, Queues, Settings};

/// How long an acknowledgement waits for the share coordinator: less than clients wait for an answer.
const WRITE_PATIENCE: Duration = Duration::from_secs(20);

/// A share partition at its leader.
pub(super) struct Queue {
    pub(super) key: SharePartitionKey,
    pub(super) replica: Arc<Partition>,
    pub(super) leader_epoch: i32,
    pub(super) inner: Mutex<Inner>,
    /// The version that the share coordinator has; an error once the queue has ended.
    written: watch::Sender<Written>,
    /// There is a change to write, or the last session has gone.
    pub(super) changed: Notify,
    /// A lock ends before the task would wake.
    pub(super) locked: Notify,
    /// There are dead letters.
    pub(super) failed: Notify,
    began: Instant,
}

#[derive(Default)]
struct Written {
    version: u64,
    end: Option<Refusal>,
}

/// What a queue's lock guards. Nothing is read or written while it is held.
#[derive(Default)]
pub(super) struct Inner {
    /// None until they are loaded, and after the end.
    pub(super) records: Option<SharePartition>,
    pub(super) sessions: usize,
    /// When the task looks for locks that have ended.
    pub(super) wakes_at_ms: Option<i64>,
    /// Whether the start offset came from the log's end, which is elsewhere the next time, and has yet to be written.
    pub(super) is_start_unwritten: bool,
    /// Nothing is delivered before this version is written.
    usable_from: u64,
    written: u64,
    has_ended: bool,
    line: VecDeque<Arc<Notify>>,
    /// Fetches that wait for the load or for a write.
    held_up: Vec<Arc<Notify>>,
}

/// A session's hold on a queue.
pub(super) struct Place {
    pub(super) queue: Arc<Queue>,
    /// The session gets nothing before this version is written: the group may have been reset since the queue was loaded.
    usable_from: u64,
}

impl Drop for Place {
    fn drop(&mut self) {
        let mut inner = self.queue.inner.lock();
        inner.sessions = inner.sessions.saturating_sub(1);
        if inner.sessions == 0 {
            self.queue.changed.notify_one();
        }
    }
}

/// Acknowledgements that count here, and that the share coordinator may not have yet.
pub struct Unwritten {
    queue: Arc<Queue>,
    version: u64,
    deadline: Instant,
}

impl Unwritten {
    /// Ends once they cannot be lost.
    ///
    /// # Errors
    /// They may be lost.
    pub async fn written(self) -> Result<(), Refusal> {
        timeout_at(self.deadline, self.queue.until_written(self.version)).await.unwrap_or_else(|_| {
            Err(Refusal::new(
                ResponseError::CoordinatorNotAvailable,
                "The share coordinator does not answer.",
            ))
        })
    }
}

pub(super) fn not_leader() -> Refusal {
    Refusal::new(ResponseError::NotLeaderOrFollower, "Another broker leads this partition.")
}

/// The replica of a partition that this broker leads, for a client that may read the topics that `may_read` names.
///
/// # Errors
/// What the client is told of that partition.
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
        Some(topic) if topic.partition(index).is_none() => Err(unknown_partition()),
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
    /// A queue that is not loaded yet, and the place of its first session.
    pub(super) fn new(key: SharePartitionKey, replica: Arc<Partition>) -> (Arc<Queue>, Place) {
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
        (queue.clone(), Place { queue, usable_from: 0 })
    }

    /// A place for one more session, unless the queue has ended.
    pub(super) fn join(self: &Arc<Self>) -> Option<Place> {
        let mut inner = self.inner.lock();
        if inner.has_ended {
            return None;
        }
        inner.sessions += 1;
        let usable_from = inner.records.as_mut().map_or(0, SharePartition::ask_for_write);
        self.changed.notify_one();
        Some(Place { queue: self.clone(), usable_from })
    }

    /// Whether it is of that replica, and no other broker has led since it began.
    pub(super) fn is_of(&self, replica: &Arc<Partition>) -> bool {
        Arc::ptr_eq(replica, &self.replica)
            && replica.is_leader()
            && replica.committed_end(self.leader_epoch).is_some()
    }

    /// The clock of its locks.
    pub(super) fn now_ms(&self) -> i64 {
        i64::try_from(self.began.elapsed().as_millis()).unwrap_or(i64::MAX)
    }

    pub(super) fn look(&self, look: &mut dyn FnMut(&SharePartition)) {
        if let Some(records) = &self.inner.lock().records {
            look(records);
        }
    }

    /// Changes the records, and has done what follows from that; none unless they are loaded.
    pub(super) fn change<T>(
        &self,
        settings: &Settings,
        change: impl FnOnce(&mut SharePartition) -> T,
    ) -> Option<T> {
        let mut inner = self.inner.lock();
        let records = inner.records.as_mut()?;
        let version = records.version();
        let result = change(records);
        self.follow_change(&mut inner, version, settings);
        Some(result)
    }

    fn follow_change(&self, inner: &mut Inner, version: u64, settings: &Settings) {
        let Some(records) = &inner.records else { return };
        if records.version() != version {
            self.changed.notify_one();
            if records.dead_letters().next().is_some() {
                self.failed.notify_one();
            }
        }
        // Any new lock ends then.
        let until_ms = self.now_ms().saturating_add(settings.limits.lock_ms);
        if inner.wakes_at_ms.is_none_or(|wakes_at_ms| wakes_at_ms > until_ms) {
            inner.wakes_at_ms = Some(until_ms);
            self.locked.notify_one();
        }
    }

    /// Where the records end that the group may read.
    fn readable_end(&self, settings: &Settings) -> i64 {
        let high_watermark = self.replica.high_watermark();
        match settings.reach {
            Reach::LastStableOffset => self.replica.reader().last_stable_offset(high_watermark),
            _ => high_watermark,
        }
    }

    /// Has a start offset written that came from the log's end, once the log has ever had a record. Until then the group has no
    /// offset, as in Kafka.
    pub(super) fn write_start(&self, inner: &mut Inner) {
        if inner.is_start_unwritten
            && self.replica.high_watermark() > 0
            && let Some(records) = &mut inner.records
        {
            inner.usable_from = records.ask_for_write();
            inner.is_start_unwritten = false;
            self.changed.notify_one();
        }
    }

    /// Wakes the first fetch in line if there are records for it.
    pub(super) fn wake_next(&self, settings: &Settings) {
        let mut inner = self.inner.lock();
        if inner.line.is_empty() {
            return;
        }
        let next = inner.records.as_ref().and_then(|records| records.next_offset(&settings.limits));
        if next.is_some_and(|next| next < self.readable_end(settings))
            && let Some(first) = inner.line.pop_front()
        {
            first.notify_one();
        }
    }

    /// A fetch has ended. It may have been woken for records that it has left.
    pub(super) fn leave_line(&self, fetch: &Arc<Notify>, settings: &Settings) {
        let mut inner = self.inner.lock();
        inner.line.retain(|other| !Arc::ptr_eq(other, fetch));
        inner.held_up.retain(|other| !Arc::ptr_eq(other, fetch));
        drop(inner);
        self.wake_next(settings);
    }

    /// The share coordinator has that version; 0 after the load.
    pub(super) fn mark_written(&self, version: u64) {
        let mut inner = self.inner.lock();
        inner.written = version;
        inner.held_up.drain(..).for_each(|fetch| fetch.notify_one());
        drop(inner);
        self.written.send_modify(|written| written.version = version);
    }

    /// Ends it, and tells all that wait why.
    pub(super) fn end(&self, inner: &mut Inner, why: Refusal) {
        (inner.has_ended, inner.records) = (true, None);
        self.written.send_modify(|written| {
            written.end.get_or_insert(why);
        });
        inner.line.drain(..).chain(inner.held_up.drain(..)).for_each(|fetch| fetch.notify_one());
    }

    /// Why it has ended, if it has.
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

impl Place {
    /// What to read for a fetch, if anything. The fetch is in line from now on.
    pub(super) fn offsets_to_read(
        &self,
        fetch: &Arc<Notify>,
        wish: &Wish,
        settings: &Settings,
    ) -> Option<Range<i64>> {
        let inner = &mut *self.queue.inner.lock();
        self.queue.write_start(inner);
        let is_usable = inner.written >= inner.usable_from.max(self.usable_from);
        let Some(records) = inner.records.as_ref().filter(|_| is_usable) else {
            if inner.has_ended {
                fetch.notify_one();
            }
            // It must not take a turn from those that can use it.
            inner.line.retain(|other| !Arc::ptr_eq(other, fetch));
            if !inner.held_up.iter().any(|other| Arc::ptr_eq(other, fetch)) {
                inner.held_up.push(fetch.clone());
            }
            return None;
        };
        if !inner.line.iter().any(|other| Arc::ptr_eq(other, fetch)) {
            inner.line.push_back(fetch.clone());
        }
        let end = self.queue.readable_end(settings);
        let offsets = records.offsets_to_read(wish, &settings.limits)?;
        (offsets.start < end).then(|| offsets.start..offsets.end.min(end))
    }
}

impl Queues {
    /// Takes a consumer's acknowledgements for a partition that this broker leads.
    ///
    /// # Errors
    /// None of them counts.
    pub fn acknowledge(
        &self,
        session: &super::Session,
        replica: &Arc<Partition>,
        acknowledgements: &Acknowledgements,
        settings: &Settings,
    ) -> Result<Unwritten, Refusal> {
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
        Ok(Unwritten { queue, version, deadline: Instant::now() + WRITE_PATIENCE })
    }

    /// What a client is told of acknowledgements that are wrong.
    pub fn refusal(error: AcknowledgeError) -> Refusal {
        match error {
            AcknowledgeError::InvalidRequest(why) => Refusal::new(ResponseError::InvalidRequest, why),
            AcknowledgeError::InvalidRecordState(why) => Refusal::new(ResponseError::InvalidRecordState, why),
        }
    }
}
