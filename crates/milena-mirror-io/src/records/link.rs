//! Fetches all mirrored partitions that one source broker leads. The next fetch is in flight while the
//! previous response is appended.

use std::{
    sync::{
        Arc,
        atomic::{AtomicBool, AtomicI64, Ordering},
    },
    time::Duration,
};

use bytes::Bytes;
use kafka_protocol::{
    ResponseError,
    messages::{FetchRequest, FetchResponse, fetch_response::PartitionData},
};
use milena_admin::{Cluster, Connection, Pending, Resource};
use milena_mirror::{
    records::{Cursor, Fault, FetchedPartition, Fingerprint, LocalLog as _, NewBatches, Step, rewrite},
    transactions::cutover::{ends_open_transaction, is_final_check},
};
use milena_node::memory;
use milena_protocol::client::{EARLIEST, LATEST};
use milena_replicas::{Partition, clock::now_ms};
use prometheus_client::metrics::counter::Counter;
use tokio::{
    sync::mpsc,
    task::{JoinSet, yield_now},
    time::sleep,
};

use super::{
    Mirror, duration,
    end_offsets::list_offsets,
    fault_of, fault_of_code, monotonic_ms,
    route::SourcePartition,
    session::{Entry, Key, Session},
    slot::{ReplicaLog, Slot},
};

/// Maximum time that the source waits for records, in milliseconds.
const MAX_WAIT_MS: i32 = 500;
/// Initial and maximum response size limit, in bytes. The limit grows while responses arrive quickly.
const RESPONSE_BYTES: (usize, usize) = (128 << 10, 4 << 20);
/// Number of fetch tasks (one per source broker) that can each use the maximum response size. If there are
/// more tasks, they split this many times the maximum size evenly.
const FULL_SIZE_FETCHERS: usize = 4;
/// If a fetch from the source takes longer than this many milliseconds, the response size limit of later
/// fetches is halved.
const SLOW_RESPONSE_MS: i64 = 2_000;
/// Gap between fetch responses, in milliseconds, after which the source's partitions are checked again if
/// fetches use topic names. During a longer gap, a source topic could have been deleted, re-created and
/// refilled beyond its old end offset.
const MAX_RESPONSE_GAP_MS: i64 = 2_000;
/// Delay before the next fetch if the source responded without new records in less than this time. It
/// prevents a busy loop.
const IDLE_BACKOFF: Duration = Duration::from_millis(10);
/// Sentinel for an unset time.
const NEVER: i64 = -1;

/// The handle of the task that fetches from one source broker.
pub(super) struct FetchLink {
    pub cluster: Cluster,
    pub broker: i32,
    added: mpsc::UnboundedSender<(Arc<Slot>, u64, SourcePartition)>,
    /// Whether this fetch task has partitions to drop, because they were closed or are now fetched from
    /// another source broker.
    has_stale: AtomicBool,
    last_response_at: AtomicI64,
    requested_at: AtomicI64,
    /// When the source broker last sent an unthrottled fetch response of at most half the size limit, in
    /// milliseconds of the monotonic clock.
    had_spare_capacity_at: AtomicI64,
}

impl FetchLink {
    pub(crate) fn start(
        mirror: &Arc<Mirror>,
        cluster: &Cluster,
        broker: i32,
        tasks: &mut JoinSet<()>,
    ) -> Arc<FetchLink> {
        let (added, inbox) = mpsc::unbounded_channel();
        let [last_response_at, requested_at, had_spare_capacity_at] = [NEVER; 3].map(AtomicI64::new);
        let (cluster, has_stale) = (cluster.clone(), AtomicBool::new(false));
        let link = Arc::new(FetchLink {
            cluster,
            broker,
            added,
            has_stale,
            last_response_at,
            requested_at,
            had_spare_capacity_at,
        });
        let fetcher = Fetcher {
            fetched_bytes: mirror.node.metrics.mirrors.fetched_bytes(&mirror.name),
            mirror: mirror.clone(),
            link: link.clone(),
            inbox,
            session: Session::default(),
            max_bytes: RESPONSE_BYTES.0,
            rewritten: Vec::new(),
        };
        tasks.spawn(fetcher.run());
        link
    }

    /// Adds a partition to this fetch task. `ticket` is a number that identifies this assignment of the
    /// partition to the task. Once the partition has another ticket, the task ignores responses for it.
    pub(crate) fn add(&self, slot: Arc<Slot>, ticket: u64, place: SourcePartition) {
        // The send cannot fail, because the fetch task keeps running while any partition is routed to it.
        let _ = self.added.send((slot, ticket, place));
    }

    /// Asks the fetch task to drop the partitions that are no longer routed to it.
    pub(crate) fn sweep(&self) {
        self.has_stale.store(true, Ordering::Release);
    }

    pub(crate) fn last_response_at(&self) -> i64 {
        self.last_response_at.load(Ordering::Relaxed)
    }

    /// Returns how long the fetch request in flight has waited for the source's response, in milliseconds, or
    /// 0 if none is in flight.
    pub(crate) fn waits_for(&self, now: i64) -> i64 {
        Some(self.requested_at.load(Ordering::Relaxed)).filter(|at| *at != NEVER).map_or(0, |at| now - at)
    }

    /// Returns when this source broker last sent an unthrottled fetch response of at most half the size
    /// limit, in milliseconds of the monotonic clock.
    pub(crate) fn had_spare_capacity_at(&self) -> i64 {
        self.had_spare_capacity_at.load(Ordering::Relaxed)
    }
}

struct Fetcher {
    mirror: Arc<Mirror>,
    link: Arc<FetchLink>,
    inbox: mpsc::UnboundedReceiver<(Arc<Slot>, u64, SourcePartition)>,
    session: Session,
    max_bytes: usize,
    /// Reusable buffer for rewritten batches.
    rewritten: Vec<u8>,
    fetched_bytes: Counter,
}

/// Fetched batches that have yet to be appended.
struct PendingAppend {
    key: Key,
    slot: Arc<Slot>,
    records: Bytes,
    taken: NewBatches,
}

impl Fetcher {
    async fn run(mut self) {
        while let Some(added) = self.inbox.recv().await {
            self.add(added);
            let ended = self.fetch().await;
            self.link.requested_at.store(NEVER, Ordering::Relaxed);
            if let Err(error) = ended {
                // Also fail the partitions that are still queued for this fetch task, because they were
                // assigned to it based on metadata from before the failure.
                self.apply_route_changes();
                let fault = fault_of(&error);
                self.session.entries().for_each(|(_, entry)| entry.slot.fail(entry.ticket, fault.clone()));
                self.mirror.records.unrouted.notify_one();
            }
            (self.session, self.rewritten) = Default::default();
        }
    }

    fn add(&mut self, (slot, ticket, place): (Arc<Slot>, u64, SourcePartition)) {
        let loss = match &*slot.status.lock() {
            status if status.ticket == ticket => status.loss.clone(),
            _ => return,
        };
        let view = self.mirror.node.view();
        let origin = view.image.topic_by_id(slot.replica.topic_id).and_then(|topic| topic.origin.as_ref());
        let has_topic_id = origin.is_some_and(|origin| origin.id == Some(place.topic_id));
        let cursor = Cursor::new(&ReplicaLog(&slot.replica), loss.as_ref()).with_topic_id(has_topic_id);
        self.session.add(slot, ticket, place, cursor);
    }

    fn apply_route_changes(&mut self) {
        if self.link.has_stale.swap(false, Ordering::AcqRel) {
            let stale =
                self.session.entries().filter(|(_, entry)| entry.slot.status.lock().ticket != entry.ticket);
            for key in stale.map(|(key, _)| key.clone()).collect::<Vec<_>>() {
                self.session.remove(&key);
            }
        }
        while let Ok(added) = self.inbox.try_recv() {
            self.add(added);
        }
    }

    fn fail(&mut self, key: &Key, fault: Fault) {
        if let Some(entry) = self.session.remove(key) {
            entry.slot.fail(entry.ticket, fault);
            self.mirror.records.unrouted.notify_one();
        }
    }

    /// Fetches until the connection fails or no partition is left.
    async fn fetch(&mut self) -> milena_admin::Result<()> {
        self.link.requested_at.store(monotonic_ms(), Ordering::Relaxed);
        let mut connection = self.link.cluster.dedicated_connection(self.link.broker).await?;
        self.max_bytes = RESPONSE_BYTES.0;
        let (mut due, mut pause) = (Vec::new(), Duration::ZERO);
        loop {
            if !pause.is_zero() || !self.mirror.records.throttle.pause().is_zero() {
                self.store(&mut due);
                sleep(pause).await;
                while let pause = self.mirror.records.throttle.pause()
                    && !pause.is_zero()
                {
                    sleep(pause).await;
                }
            }
            self.apply_route_changes();
            if self.session.is_empty() {
                return Ok(());
            }
            // Authenticate again before the SASL session expires. The fetch session outlives the connection.
            if connection.is_session_expiring() {
                connection = self.link.cluster.dedicated_connection(self.link.broker).await?;
            }
            let version = connection.version::<FetchRequest>(self.session.newest_version())?;
            let sent = self.send(&connection, version).await;
            // Let the connection's task send the request before this task blocks on the disk.
            yield_now().await;
            self.store(&mut due);
            let requested_at = monotonic_ms();
            self.link.requested_at.store(requested_at, Ordering::Relaxed);
            let (pending, limit) = sent?;
            let response = pending.answer().await?;
            self.link.requested_at.store(NEVER, Ordering::Relaxed);
            let now = monotonic_ms();
            if Session::uses_topic_names(version) && now - self.link.last_response_at() > MAX_RESPONSE_GAP_MS
            {
                self.session.entries().for_each(|(_, entry)| entry.cursor.request_check());
            }
            self.adapt_limits(&response, limit, now - requested_at);
            let throttled = duration(response.throttle_time_ms.into());
            let has_moved = self.handle_response(&connection, response, &mut due).await?;
            self.link.last_response_at.store(now, Ordering::Relaxed);
            let is_hasty = !has_moved && duration(now - requested_at) < IDLE_BACKOFF;
            pause = if is_hasty { throttled.max(IDLE_BACKOFF) } else { throttled };
        }
    }

    /// Sends the next fetch request. Also returns its size limit.
    async fn send(
        &mut self,
        connection: &Connection,
        version: i16,
    ) -> milena_admin::Result<(Pending<FetchRequest>, usize)> {
        let records = &self.mirror.records;
        let share = memory::budgets().answer_bytes().min(RESPONSE_BYTES.1) * FULL_SIZE_FETCHERS
            / records.links.load(Ordering::Relaxed).max(FULL_SIZE_FETCHERS);
        let limit = self.max_bytes.min(share.max(RESPONSE_BYTES.0)).min(records.throttle.piece());
        let bytes = |bytes: usize| i32::try_from(bytes).unwrap_or(i32::MAX);
        let request = self.session.request(version, bytes(RESPONSE_BYTES.1));
        let request = request.with_max_wait_ms(MAX_WAIT_MS).with_min_bytes(1).with_max_bytes(bytes(limit));
        Ok((connection.send(&request, version).await?, limit))
    }

    fn adapt_limits(&mut self, response: &FetchResponse, limit: usize, took_ms: i64) {
        let partitions = response.responses.iter().flat_map(|topic| &topic.partitions);
        let bytes: usize =
            partitions.filter_map(|partition| partition.records.as_ref()).map(Bytes::len).sum();
        self.mirror.records.throttle.took(bytes);
        self.fetched_bytes.inc_by(u64::try_from(bytes).unwrap_or(0));
        if took_ms > SLOW_RESPONSE_MS {
            self.max_bytes = (self.max_bytes / 2).max(RESPONSE_BYTES.0);
        } else if bytes > 0 {
            self.max_bytes = (self.max_bytes * 2).min(RESPONSE_BYTES.1);
        } else {
            self.rewritten = Vec::new();
        }
        if bytes <= limit / 2 && response.throttle_time_ms == 0 {
            self.link.had_spare_capacity_at.store(monotonic_ms(), Ordering::Relaxed);
        }
    }

    /// Handles each partition of a fetch response. Returns whether any fetch offset changed.
    async fn handle_response(
        &mut self,
        connection: &Connection,
        response: FetchResponse,
        due: &mut Vec<PendingAppend>,
    ) -> milena_admin::Result<bool> {
        self.session.on_response(&response);
        let ends_session = [
            ResponseError::FetchSessionIdNotFound,
            ResponseError::InvalidFetchSessionEpoch,
            ResponseError::FetchSessionTopicIdError,
        ];
        if let Some(error) = milena_admin::KafkaError::new(response.error_code, None)
            && !ends_session.into_iter().any(|code| error.is(code))
        {
            return Err(milena_admin::Error::Refused {
                resource: Resource::Other("a fetch from the source".to_owned()),
                error,
            });
        }
        let (mut has_moved, mut out_of_range) = (false, Vec::new());
        for topic in response.responses {
            let Some(mut key) = self.session.topic_of(&topic) else { continue };
            for data in topic.partitions {
                key.1 = data.partition_index;
                if data.error_code == ResponseError::OffsetOutOfRange.code() {
                    out_of_range.extend(self.session.entry(&key).map(|entry| (key.clone(), entry.place)));
                } else if let Some(fault) = fault_of_code(data.error_code) {
                    self.fail(&key, fault);
                } else {
                    has_moved |= self.handle_partition(&key, data, due);
                }
            }
        }
        if !out_of_range.is_empty() {
            self.find_range(connection, &out_of_range).await?;
        }
        Ok(has_moved)
    }

    fn handle_partition(&mut self, key: &Key, data: PartitionData, due: &mut Vec<PendingAppend>) -> bool {
        let Some(Entry { slot, ticket, cursor, .. }) = self.session.entry(key) else { return false };
        let (records, requested, log) =
            (data.records.unwrap_or_default(), cursor.next_offset(), ReplicaLog(&slot.replica));
        let response =
            FetchedPartition { start: data.log_start_offset, end: data.high_watermark, records: &records };
        let taken = match cursor.on_response(&response, &log) {
            Step::Stop(fault) => {
                self.fail(key, fault);
                return false;
            }
            Step::Store(taken) => Some((records.slice(taken.bytes.clone()), taken)),
            Step::Nothing | Step::SkipTo(_) => None,
        };
        if let Some((records, taken)) = &taken {
            slot.check_tombstones(records, taken.from);
        }
        let (now, mut status) = (monotonic_ms(), slot.status.lock());
        if status.ticket != *ticket {
            return false;
        }
        // During the cutover, do not append a commit or abort marker for a transaction that is open in the
        // local log. The transaction's other partitions may already have been reported ready for cutover
        // without their markers. This cluster could then end the transaction differently in those partitions
        // (safety rule 15).
        //
        // There is no race with the start of the cutover, because the mirror's phase is read under the
        // partition's status lock. A marker that passes this check is included in the source's end offset
        // before the partition can be reported ready.
        if let Some((records, _)) = &taken
            && is_final_check(&self.mirror.plan())
            && ends_open_transaction(records, |id| has_open_transaction(&slot.replica, id))
        {
            drop(status);
            self.fail(key, Fault::EndedDuringCutover);
            return false;
        }
        let (heard, position) =
            (status.last_response_time(), if cursor.follows() { cursor.next_offset() } else { log.end() });
        let age = taken
            .as_ref()
            .filter(|(_, taken)| taken.timestamp > 0)
            .map(|(_, taken)| now_ms() - taken.timestamp);
        status.lag.on_response(position, data.high_watermark, age, heard.unwrap_or(NEVER), now);
        if cursor.follows() {
            slot.note_following(&mut status);
            (status.source_start, status.source_stable) = (data.log_start_offset, data.last_stable_offset);
        } else {
            status.note_unverified();
        }
        if let Some((records, taken)) = taken {
            if let Some(end) = Fingerprint::end_of_direct_writes(&records, &status.proxied) {
                status.of_others = Some((end, now));
            }
            due.push(PendingAppend { key: key.clone(), slot: slot.clone(), records, taken });
        }
        drop(status);
        if cursor.follows() {
            slot.replica.follow_log_start(data.log_start_offset);
        }
        let has_moved = cursor.next_offset() != requested;
        if has_moved {
            self.session.note_moved(key);
        }
        has_moved
    }

    /// Handles `OFFSET_OUT_OF_RANGE` by reading the source's offset range for each affected partition.
    async fn find_range(
        &mut self,
        connection: &Connection,
        lacking: &[(Key, SourcePartition)],
    ) -> milena_admin::Result<()> {
        let requested: Vec<_> =
            lacking.iter().map(|(key, place)| (key.clone(), place.leader_epoch)).collect();
        let starts = list_offsets(connection, &requested, EARLIEST).await?;
        let ends = list_offsets(connection, &requested, LATEST).await?;
        for (key, _) in lacking {
            let range = starts.get(key).cloned().zip(ends.get(key).cloned());
            let range = range.map_or(Err(Fault::Missing), |(start, end)| Ok((start?, end?)));
            let Some(entry) = self.session.entry(key) else { continue };
            match range.and_then(|(start, end)| skip(entry, start, end)) {
                Ok(()) => self.session.note_moved(key),
                Err(fault) => self.fail(key, fault),
            }
        }
        Ok(())
    }

    fn store(&mut self, due: &mut Vec<PendingAppend>) {
        for PendingAppend { key, slot, records, taken } in due.drain(..) {
            let (leader_epoch, offset) = (slot.replica.state().leader_epoch, taken.from);
            let stored = rewrite(&records, leader_epoch, &mut self.rewritten)
                .map_err(|error| Fault::Unreadable { offset, reason: error.to_string() })
                .and_then(|()| {
                    slot.replica.store_mirrored(&self.rewritten, offset, leader_epoch).map_err(|error| {
                        match error.code {
                            ResponseError::CorruptMessage => {
                                Fault::Unreadable { offset, reason: error.to_string() }
                            }
                            _ => Fault::Storage(error.to_string()),
                        }
                    })
                });
            if let Err(fault) = stored {
                self.fail(&key, fault);
            }
        }
    }
}

fn has_open_transaction(replica: &Partition, producer_id: i64) -> bool {
    let producers = replica.active_producers().unwrap_or_default();
    producers.iter().any(|one| one.producer_id == producer_id && one.current_txn_first_offset.is_some())
}

/// Moves the fetch position into the source's offset range `start..end`, or fails if that would be unsafe.
fn skip(entry: &mut Entry, start: i64, end: i64) -> Result<(), Fault> {
    let (replica, log) = (&entry.slot.replica, ReplicaLog(&entry.slot.replica));
    let own_end = log.end();
    match entry.cursor.on_out_of_range(start, end, &log) {
        Step::Stop(fault) => return Err(fault),
        Step::SkipTo(start) => {
            let skipped = replica.skip_mirrored(start, own_end, replica.state().leader_epoch);
            skipped.map_err(|error| Fault::Storage(error.to_string()))?;
            // The source deleted these offsets before they were fetched. Report that, unless the local log is
            // new and empty: a new mirror is expected to start at the source's log start offset.
            if own_end > 0 {
                entry.slot.note_missed(own_end, start);
            }
        }
        Step::Nothing | Step::Store(_) => {}
    }
    entry.slot.status.lock().note_unverified();
    Ok(())
}
