//! One replica of a partition: its log, its part in replication, and what clients may do with it.

use std::{
    borrow::Cow,
    sync::{
        Arc, OnceLock, Weak,
        atomic::{AtomicBool, AtomicI64, Ordering},
    },
};

use arc_swap::{ArcSwap, ArcSwapOption};
use kafka_protocol::ResponseError;
use milena_archive::tier::ArchivedLog;
use milena_config::TopicConfig;
use milena_crds::partition::{Member, PartitionState, Report};
use milena_replication::{Replica, Successor};
use milena_storage::{Log, LogDir, LogReader, StorageError};
use parking_lot::Mutex;
use tracing::{error, warn};
use uuid::Uuid;

use super::{
    PartitionError, Traffic, Waiter,
    exchanges::{Exchanges, FollowerSlot},
    leadership::LeadershipEpochs,
    log_start,
    log_view::Seen,
    mirror::Mirroring,
    overtaking::EarlyBatches,
    remote::Remote,
    waiters::Waiters,
    watch::{Mailbox, Watchers},
};
use crate::clock;

/// Trouble with a log is told once in so many milliseconds.
const COMPLAINT_INTERVAL_MS: i64 = 10_000;

/// One replica, on this broker. Appends take the lock of its log, over their I/O; what replicas tell each other takes the lock
/// of its part in replication, and a read, or a wait for an acknowledgement, takes none.
pub struct Partition {
    /// Kafka's name of the topic.
    pub topic: Arc<str>,
    /// The topic's id.
    pub topic_id: Uuid,
    /// Number of the partition.
    pub index: i32,
    /// What clients write and read here.
    pub traffic: Traffic,
    /// This broker, and the generation of its log.
    pub(super) me: Member,
    pub(super) config: ArcSwap<TopicConfig>,
    pub(super) state: ArcSwap<PartitionState>,
    /// The broker that leads instead, as a follower has told that left; it counts until a state of that epoch is acted on.
    pub(super) successor: ArcSwapOption<Successor>,
    /// Another one once the log has moved to another directory.
    reader: ArcSwap<LogReader>,
    /// Itself, for listeners.
    myself: OnceLock<Weak<Partition>>,
    /// There until this replica is closed or deleted.
    pub(super) log: Mutex<Option<Log>>,
    /// The replica's part in replication. Where both are needed the log comes first; only a new leader does I/O meanwhile.
    pub(super) replica: Mutex<Replica>,
    pub(super) high_watermark: AtomicI64,
    /// Changes with the lock of `replica`.
    pub(super) leadership: LeadershipEpochs,
    /// Records below are as durable as the topic asks for.
    pub(super) durable_end: AtomicI64,
    /// When the log's trouble was told last: clients try again many times a second.
    complained_at_ms: AtomicI64,
    /// Whether records were found that cannot be served because what is on disk is not what was written.
    damaged: AtomicBool,
    pub(super) waiters: Waiters,
    /// Requests that wait for the disk.
    pub(super) flush_waiters: Waiters,
    /// Fetches of consumers, which read up to the high watermark.
    pub(super) watchers: Watchers,
    /// Exchanges with followers.
    pub(super) exchanges: Exchanges,
    /// The partition is queued for an ISR check.
    pub(super) isr_queued: AtomicBool,
    /// A file beside the log says that it is copied anew.
    pub(super) is_copy_noted: AtomicBool,
    /// Batches of producers that the log does not know.
    pub(super) early: EarlyBatches,
    /// What a KafkaMirror means for appends.
    pub(super) mirroring: Mirroring,
    /// Its part in the bucket, where the broker has one.
    pub(super) archived: Option<Arc<ArchivedLog>>,
    /// Whether the partition has records in the bucket.
    pub(super) remote: Remote,
}

impl Partition {
    /// A replica over an open log. It neither leads nor follows until [`Partition::act_on`].
    pub fn new(
        topic: Arc<str>,
        topic_id: Uuid,
        index: i32,
        me: Member,
        config: Arc<TopicConfig>,
        state: PartitionState,
        mut log: Log,
    ) -> Partition {
        let mirroring = Mirroring::of(&state);
        if state.mirror.is_some() {
            log.set_config(mirroring.log_config(&config));
        }
        let reader = log.reader();
        // In what is there this broker may have led (rule 10).
        let remembered = log.latest_epoch().map_or(-1, |latest| latest.epoch);
        Partition {
            topic,
            topic_id,
            index,
            traffic: Traffic::new(),
            me,
            config: ArcSwap::new(config),
            state: ArcSwap::from_pointee(state),
            successor: ArcSwapOption::empty(),
            high_watermark: AtomicI64::new(log.log_start_offset()),
            durable_end: AtomicI64::new(log.durable_end()),
            reader: ArcSwap::from_pointee(reader),
            myself: OnceLock::new(),
            log: Mutex::new(Some(log)),
            replica: Mutex::new(Replica::new(me, remembered, false)),
            leadership: LeadershipEpochs::default(),
            complained_at_ms: AtomicI64::new(0),
            damaged: AtomicBool::new(false),
            waiters: Waiters::default(),
            exchanges: Exchanges::default(),
            isr_queued: AtomicBool::new(false),
            is_copy_noted: AtomicBool::new(false),
            early: EarlyBatches::default(),
            mirroring,
            archived: None,
            remote: Remote::default(),
            flush_waiters: Waiters::default(),
            watchers: Watchers::default(),
        }
    }

    /// How far the log has been compacted; none where it is not compacted, or closed.
    pub fn cleaned_to(&self) -> Option<i64> {
        self.with_log(|log| log.config().cleanup_compact.then(|| log.first_dirty_offset())).flatten()
    }

    /// The log was known to be committed up to `offset` when that was written down last.
    #[must_use]
    pub fn committed_to(self, offset: i64) -> Partition {
        let known = offset.min(self.reader().log_end_offset());
        self.high_watermark.fetch_max(known, Ordering::AcqRel);
        self
    }

    /// An earlier life of this broker led it in that leader epoch, whatever its log knows of that (rule 10).
    #[must_use]
    pub fn led_before(mut self, epoch: i32) -> Partition {
        let replica = self.replica.get_mut();
        *replica = Replica::new(self.me, epoch.max(replica.lowest_epoch()), false);
        self
    }

    /// For many to use, and told of the flushes of its log.
    pub fn share(self) -> Arc<Partition> {
        let partition = Arc::new(self);
        // Set once, here.
        let _ = partition.myself.set(Arc::downgrade(&partition));
        partition.with_log(|log| partition.listen(log));
        partition.listen_to_bucket();
        partition
    }

    fn listen(&self, log: &Log) {
        let Some(weak) = self.myself.get().cloned() else { return };
        log.on_flush(move || {
            if let Some(partition) = weak.upgrade() {
                partition.flushed();
            }
        });
    }

    /// The settings in force.
    pub fn config(&self) -> Arc<TopicConfig> {
        self.config.load_full()
    }

    /// Puts other settings in force, from the next append on.
    pub fn set_config(&self, config: Arc<TopicConfig>) {
        let mut log = self.log.lock();
        if let Some(log) = &mut *log {
            log.set_config(self.mirroring.log_config(&config));
        }
        let mut replica = self.replica.lock();
        let min_in_sync = config.min_in_sync.of(&self.state());
        let leader = replica.leader_mut();
        let moved = leader.is_some_and(|leader| leader.set_min_in_sync(min_in_sync));
        self.config.store(config);
        self.suspect_legacy_if_tiered();
        self.publish(&replica, moved);
    }

    /// Raises the log start offset to `offset`, -1 for the high watermark; answers the new one.
    ///
    /// # Errors
    /// OFFSET_OUT_OF_RANGE beyond the high watermark.
    pub fn delete_records(&self, offset: i64) -> Result<i64, PartitionError> {
        let mut log = self.log.lock();
        let Some(log) = log.as_mut().filter(|_| self.is_leader() && !self.is_held()) else {
            return Err(self.not_leader());
        };
        if self.is_mirrored() {
            let message = "the partition follows the source of a KafkaMirror; delete the records there";
            return Err(self.error(ResponseError::PolicyViolation, message));
        }
        let high_watermark = self.high_watermark();
        let offset = if offset == -1 { high_watermark } else { offset };
        if !(0..=high_watermark).contains(&offset) {
            let message = format!("offset {offset} is not between 0 and the high watermark {high_watermark}");
            return Err(self.error(ResponseError::OffsetOutOfRange, message));
        }
        if self.may_have_remote_records() {
            // The keeper updates the manifest first, so that it never ends before the local log starts (rule 18).
            let message = "the partition has records in a bucket, and this broker has no bucket";
            let start = self.delete_in_bucket(offset);
            self.watchers.mark();
            return start.ok_or_else(|| self.error(ResponseError::KafkaStorageError, message));
        }
        let start = log.delete_records(offset).map_err(|error| self.storage_error(&error))?;
        log_start::save(log);
        self.watchers.mark();
        self.exchanges.each(FollowerSlot::queue);
        Ok(self.delete_in_bucket(offset).unwrap_or(start))
    }

    /// The lowest offset at which a log of this partition begins, of the leader's and those of the other replicas that
    /// are up (`is_up`): no replica that may lead next has what lies before it. -1 where one has not said so yet.
    pub fn low_watermark(&self, is_up: impl Fn(i32) -> bool) -> i64 {
        let state = self.state();
        let others = state.replicas.iter().filter(|id| **id != self.me.broker && is_up(**id));
        let lowest = others.map(|id| self.exchanges.log_start_of(*id)).min();
        lowest.unwrap_or(i64::MAX).min(self.reader().log_start_offset()).min(self.start_in_manifest())
    }

    /// The high watermark: consumers read below it.
    pub fn high_watermark(&self) -> i64 {
        self.high_watermark.load(Ordering::Acquire)
    }

    /// Whether this broker leads.
    pub fn is_leader(&self) -> bool {
        self.leadership.is_leader()
    }

    /// The newest state that this replica acts on.
    pub fn state(&self) -> Arc<PartitionState> {
        self.state.load_full()
    }

    /// The leader, and its leader epoch, by the newest that this replica was told; none where there is no leader.
    pub fn leader(&self) -> Option<Successor> {
        let state = self.state.load();
        let told = self.successor.load_full().filter(|told| told.epoch > state.leader_epoch);
        let known = || state.leader.map(|leader| Successor { leader, epoch: state.leader_epoch });
        told.map(|told| *told).or_else(known)
    }

    /// Reads of this replica's log.
    pub fn reader(&self) -> Arc<LogReader> {
        self.reader.load_full()
    }

    /// Wakes `waiter` once, when the high watermark advances or another broker leads.
    pub fn wake_on_advance(&self, waiter: &Arc<Waiter>) {
        self.waiters.add(waiter);
    }

    /// From now on changes of what a consumer can read mark `slot` in `mailbox`. What is there already marks nothing: look
    /// after this call.
    pub fn watch(&self, mailbox: &Arc<Mailbox>, slot: u32) {
        self.watchers.add(mailbox, slot);
    }

    /// Takes a watch back.
    pub fn unwatch(&self, mailbox: &Arc<Mailbox>, slot: u32) {
        self.watchers.remove(mailbox, slot);
    }

    /// Requests that wait or watch here have to look elsewhere, perhaps.
    pub fn announce_change(&self) {
        self.waiters.wake();
        self.flush_waiters.wake();
        self.watchers.mark();
        self.exchanges.each(FollowerSlot::urgent);
    }

    /// Runs housekeeping on the log, with its lock held: for work that does little I/O. None once it is closed.
    pub fn with_log<T>(&self, work: impl FnOnce(&mut Log) -> T) -> Option<T> {
        self.log.lock().as_mut().map(work)
    }

    /// Puts the log that `swap` makes of this one in its place, and gives this one back; none where this replica is
    /// closed. Appends wait meanwhile.
    ///
    /// # Errors
    /// What `swap` says; nothing has changed then.
    pub fn swap_log(
        &self,
        swap: impl FnOnce(&Log) -> Result<Log, StorageError>,
    ) -> Result<Option<Log>, StorageError> {
        let mut guard = self.log.lock();
        let Some(log) = &mut *guard else { return Ok(None) };
        let mut new = swap(log)?;
        new.set_config(self.mirroring.log_config(&self.config.load()));
        self.listen(&new);
        self.reader.store(Arc::new(new.reader()));
        let old = std::mem::replace(log, new);
        drop(guard);
        // What the log has is on disk.
        self.flushed();
        self.announce_change();
        Ok(Some(old))
    }

    /// How far this log goes, for a recovery election in the leader epoch `stored`; none while this replica does not know
    /// of it, or where there is a leader (rule 8).
    pub fn report(&self, stored: i32) -> Option<Report> {
        // Nothing is being appended while both are held, nor is from then on.
        let log = self.log.lock();
        log.as_ref()?;
        self.replica.lock().report(stored, &Seen(&self.reader()))
    }

    /// Stops leading, whatever broker leads instead.
    pub fn suspend(&self) {
        let led = {
            let _log = self.log.lock();
            let mut replica = self.replica.lock();
            replica.suspend();
            self.leadership.end()
        };
        if led {
            warn!(partition = %self.name(), "no longer led from here: its state is not known any more");
        }
        self.announce_change();
    }

    /// Refuses every leader epoch up to `known` from now on, and answers up to which (rule 13).
    pub fn freeze(&self, known: i32) -> i32 {
        let refuses = {
            let _log = self.log.lock();
            let mut replica = self.replica.lock();
            self.leadership.end();
            replica.freeze(known)
        };
        self.announce_change();
        refuses
    }

    /// Neither leads nor serves from here on, and gives its log back: for a clean stop or a deletion.
    pub fn take_log(&self) -> Option<Log> {
        let mut log = self.log.lock();
        {
            let mut replica = self.replica.lock();
            self.leadership.end();
            replica.stand_down();
        }
        let taken = log.take();
        drop(log);
        self.announce_change();
        taken
    }

    /// Whether the log lies in that directory.
    pub fn lies_in(&self, dir: &LogDir) -> bool {
        self.reader().dir().parent() == Some(dir.path())
    }

    /// Bytes of the log.
    pub fn size_in_bytes(&self) -> i64 {
        i64::try_from(self.reader().size_in_bytes()).unwrap_or(i64::MAX)
    }

    /// `topic-partition`, as Kafka's logs have it.
    pub fn name(&self) -> String {
        format!("{}-{}", self.topic, self.index)
    }

    pub(super) fn error(&self, code: ResponseError, message: impl Into<Cow<'static, str>>) -> PartitionError {
        PartitionError::new(self.index, code, message)
    }

    /// NOT_LEADER_OR_FOLLOWER, with the leader to go to.
    pub(super) fn not_leader(&self) -> PartitionError {
        self.with_leader(
            self.error(ResponseError::NotLeaderOrFollower, "another broker leads this partition"),
        )
    }

    /// The error, with the leader to go to (KIP-951).
    pub(super) fn with_leader(&self, error: PartitionError) -> PartitionError {
        PartitionError { leader: self.leader().map(|known| (known.leader, known.epoch)), ..error }
    }

    /// Whether damage was found in its log since the broker started.
    pub fn is_damaged(&self) -> bool {
        self.damaged.load(Ordering::Relaxed)
    }

    pub(super) fn storage_error(&self, error: &StorageError) -> PartitionError {
        let refused = PartitionError::storage(self.index, error);
        if matches!(error, StorageError::Reserved { .. } | StorageError::DirOffline { .. }) {
            // Told once, of the directory.
            return refused;
        }
        let now_ms = clock::now_ms();
        let last = self.complained_at_ms.load(Ordering::Relaxed);
        let due = now_ms.saturating_sub(last) > COMPLAINT_INTERVAL_MS;
        if let StorageError::Corrupt { .. } = error {
            self.damaged.store(true, Ordering::Relaxed);
            if due {
                self.complained_at_ms.store(now_ms, Ordering::Relaxed);
                error!(partition = %self.name(), %error, "DAMAGE: records are unreadable, and are not served; look at the disk");
            }
        } else if refused.code == ResponseError::KafkaStorageError && due {
            self.complained_at_ms.store(now_ms, Ordering::Relaxed);
            error!(partition = %self.name(), %error, "the log cannot be used");
        }
        refused
    }
}
