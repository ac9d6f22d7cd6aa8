//! Writes one partition's local log back to the source.

use std::{
    sync::{
        Arc,
        atomic::{AtomicI64, Ordering},
    },
    time::Duration,
};

use backon::{BackoffBuilder as _, ExponentialBackoff, ExponentialBuilder};
use kafka_protocol::ResponseError;
use milena_admin::{Cluster, Error, Resource};
use milena_control::cluster::Topic;
use milena_crds::mirror::Phase;
use milena_mirror::write_back::{
    LogMatch, LogSlice, Outgoing, SourceLog, Step, compare_records, first_conflicting_marker,
    is_commit_marker,
};
use milena_records::Batches;
use milena_replicas::{Partition, Waiter};
use parking_lot::Mutex;
use tokio::{
    task::block_in_place,
    time::{Instant, sleep},
};
use tracing::debug;

use super::{
    carried::{ReservedOffsets, first_open_offset},
    link::{METADATA_CACHE_TIME, WriteBackLink},
    transaction::Aborter,
};
use crate::topics::{
    local_log::{self, LocalBatches},
    logs::{Log, PartitionLeader},
};

/// Maximum number of bytes read from the local log per step, unless the first batch is larger.
const STEP_BYTES: usize = 128 << 10;
/// Number of offsets before the source's end that are compared with the local log.
const COMPARED_OFFSETS: i64 = 16;
/// Interval between checks of an idle partition's end offset at the source, where another client may write.
const IDLE_CHECK_INTERVAL: Duration = Duration::from_secs(10);
/// Bounds of [`RETRY_DELAYS`].
const SHORTEST_PAUSE: Duration = Duration::from_millis(50);
const LONGEST_PAUSE: Duration = Duration::from_secs(2);
/// Backoff after a failure.
const RETRY_DELAYS: ExponentialBuilder = ExponentialBuilder::new()
    .with_min_delay(SHORTEST_PAUSE)
    .with_max_delay(LONGEST_PAUSE)
    .without_max_times();
/// Polling interval while waiting for the source cluster to write a transaction's abort marker.
const MARKER_PAUSE: Duration = Duration::from_millis(2);
/// Interval between checks whether a failback has blocked writes yet.
const WRITES_BLOCKED_CHECK_INTERVAL: Duration = Duration::from_millis(100);
/// Maximum wait for the source to write an abort marker. After the timeout, the writer restarts with a new
/// producer epoch, which forces the source to write the marker.
const MARKER_TIMEOUT: Duration = Duration::from_secs(10);

/// The write-back status of a partition.
#[derive(Clone)]
pub(crate) struct WriterStatus {
    /// The source's log end offset, or `None` until it is known.
    pub end: Option<i64>,
    /// The last time at which the source had all records below the local last stable offset.
    pub in_sync_at: Instant,
    /// The number of the failback attempt for which this partition is ready, if any. Ready means that client
    /// writes are blocked and that the source has all local records.
    pub ready_in: Option<i64>,
    /// The reason why write-back makes no progress.
    pub trouble: Option<String>,
}

/// Why the write-back of a partition stops.
pub(crate) enum WriterError {
    /// A request failed. A retry may succeed, for example after an election at the source.
    Failed(Error),
    /// Write-back cannot proceed yet, for the given reason. The reason is reported only if retries keep
    /// failing.
    Waits(String),
    /// The local records cannot be written to the source at the same offsets, for example because another
    /// client wrote there. The reason is reported at once, and the writer checks again periodically.
    OutOfSync(String),
    /// The source cluster appended a batch at offset `got`, but the batch has offset `wanted` in the local
    /// log.
    Misplaced { wanted: i64, got: i64 },
}

impl From<Error> for WriterError {
    fn from(error: Error) -> WriterError {
        WriterError::Failed(error)
    }
}

/// Writes one partition's records back to the source, during one leader epoch.
pub(crate) struct Writer {
    /// The replica that is written back.
    pub replica: Arc<Partition>,
    link: Arc<WriteBackLink>,
    topic: Arc<Topic>,
    epoch: i32,
    /// The offset that a written-back batch should have had at the source, if another client's write took
    /// that offset first. Otherwise `i64::MAX`.
    conflict_offset: AtomicI64,
    status: Mutex<WriterStatus>,
}

/// The state of one write-back attempt for a partition. After any failure, the writer starts a new session.
struct Session<'a> {
    source: &'a Cluster,
    place: PartitionLeader<'a>,
    known: SourceLog,
    aborter: Option<Aborter>,
}

impl Writer {
    /// Creates a writer that has not contacted the source yet.
    pub(crate) fn new(link: Arc<WriteBackLink>, topic: Arc<Topic>, replica: Arc<Partition>) -> Writer {
        let status =
            Mutex::new(WriterStatus { end: None, in_sync_at: Instant::now(), ready_in: None, trouble: None });
        Writer {
            epoch: replica.state().leader_epoch,
            conflict_offset: AtomicI64::new(i64::MAX),
            replica,
            link,
            topic,
            status,
        }
    }

    /// Returns whether this writer is still valid for `replica`: it was created for that replica, in the
    /// current leader epoch, and for the same source topic.
    pub(crate) fn is_for(&self, topic: &Topic, replica: &Arc<Partition>) -> bool {
        Arc::ptr_eq(&self.replica, replica)
            && self.epoch == replica.state().leader_epoch
            && self.topic.origin == topic.origin
    }

    /// Returns the current status.
    pub(crate) fn status(&self) -> WriterStatus {
        self.status.lock().clone()
    }

    /// Writes records back until the task is aborted.
    pub(crate) async fn run(self: Arc<Self>) {
        let mut delays = RETRY_DELAYS.build();
        loop {
            let Err(stop) = self.write(&mut delays).await;
            let pause = delays.next().unwrap_or(LONGEST_PAUSE);
            let trouble = match stop {
                WriterError::Failed(error) => {
                    debug!(partition = self.replica.name(), %error, "write-back failed; retrying");
                    (pause == LONGEST_PAUSE).then(|| error.to_string())
                }
                WriterError::Waits(why) => (pause == LONGEST_PAUSE).then_some(why),
                WriterError::OutOfSync(why) => Some(why),
                WriterError::Misplaced { wanted, got } => {
                    debug!(
                        partition = self.replica.name(),
                        wanted, got, "a batch got an unexpected offset at the source"
                    );
                    self.conflict_offset.store(wanted, Ordering::Relaxed);
                    Some(foreign_records_message(got))
                }
            };
            let status = self.status();
            *self.status.lock() =
                WriterStatus { ready_in: None, trouble: trouble.or(status.trouble), ..status };
            sleep(pause).await;
        }
    }

    async fn write(&self, delays: &mut ExponentialBackoff) -> Result<std::convert::Infallible, WriterError> {
        let (mirror, name) = (&self.link.mirror, &*self.topic.name);
        let source = mirror.source().await?;
        let listing = self.link.listing(&source, METADATA_CACHE_TIME).await?;
        let listed = listing.origin_of(&self.topic).ok_or_else(|| self.missing_origin())?;
        let Log::Source(_, place) = Log::at_source(&source, name, listed, self.replica.index)? else {
            return Err(Error::Missing(Resource::Topic(name.to_string())).into());
        };
        if self.link.is_loop(&source, name).await? {
            return Err(WriterError::OutOfSync(
                "the source mirrors this topic from this cluster with its own KafkaMirror".to_owned(),
            ));
        }
        let mut session = Session { source: &source, place, known: SourceLog::default(), aborter: None };
        self.refresh_source_end(&mut session).await?;
        self.end_open_transactions(&mut session).await?;
        let (waiter, mut plans) = (Arc::<Waiter>::default(), mirror.plan_changes());
        loop {
            self.replica.wake_on_advance(&waiter);
            let has_written = self.step(&mut session).await?;
            *delays = RETRY_DELAYS.build();
            let (plan, end) = (plans.borrow_and_update().clone(), session.known.end());
            let status = WriterStatus { end: Some(end), trouble: None, ..self.status() };
            *self.status.lock() = status.clone();
            if has_written {
                continue;
            }
            let waits = plan.phase == Phase::Returning && status.ready_in != Some(plan.round);
            if waits && self.replica.held_end() == Some(end) {
                self.refresh_source_end(&mut session).await?;
                self.status.lock().ready_in = Some(plan.round).filter(|_| session.known.end() == end);
                continue;
            }
            tokio::select! {
                () = waiter.woken() => {}
                Ok(()) = plans.changed() => {}
                () = sleep(WRITES_BLOCKED_CHECK_INTERVAL), if waits => {}
                () = sleep(IDLE_CHECK_INTERVAL) => {
                    self.check_origin(&source, IDLE_CHECK_INTERVAL).await?;
                    self.refresh_source_end(&mut session).await?;
                }
            }
            // The writer was idle only because the source already had every local record. So the source has
            // been in sync up to this moment.
            session.known.note_end(session.known.end());
            self.status.lock().in_sync_at = Instant::now();
        }
    }

    /// Checks that the source's topic was not deleted or re-created, by metadata of at most this age.
    async fn check_origin(&self, source: &Cluster, age: Duration) -> Result<(), Error> {
        let listing = self.link.listing(source, age).await?;
        listing.origin_of(&self.topic).map(drop).ok_or_else(|| self.missing_origin())
    }

    fn missing_origin(&self) -> Error {
        Error::Missing(Resource::Other(format!("mirrored topic {} at the source", self.topic.name)))
    }

    /// Ends the transactions that are open in the source cluster's copy of the partition. If they ended
    /// later, their commit or abort markers would take offsets at which local records must be written back.
    async fn end_open_transactions(&self, session: &mut Session<'_>) -> Result<(), WriterError> {
        let (source, place) = (session.source, session.place);
        let mut reserved = ReservedOffsets::around(&self.replica, session.known.end()).await?;
        if let Some(reserved) = &mut reserved {
            reserved.end_at_source(&self.replica, source, place).await?;
        }
        if first_open_offset(source, place).await?.is_some() {
            // A former leader of this partition may have left a write-back transaction open at the source.
            // Initializing the transactional producer aborts it.
            session.aborter = Some(Aborter::begin(source, &self.link.mirror.name, place).await?);
            if let Some(offset) = first_open_offset(source, place).await? {
                return Err(WriterError::Waits(format!(
                    "the transaction that begins at offset {offset} is still open at the source. Writing resumes when it \
                     ends or times out there"
                )));
            }
        }
        self.refresh_source_end(session).await?;
        match &reserved {
            Some(reserved) => reserved.check_outcomes(Log::Source(source, place)).await,
            None => Ok(()),
        }
    }

    /// Checks that the source's last batches, up to its end offset `end`, match the local log. The source's
    /// log may be longer than the local log by some abort markers. In that case, appends placeholders to the
    /// local log, so that both logs end at the same offset.
    async fn compare_tail(&self, source: Log<'_>, end: i64) -> Result<(), WriterError> {
        let reader = self.replica.reader();
        let (from, own_end) = ((end - COMPARED_OFFSETS).max(0), reader.log_end_offset());
        if own_end < from {
            return Err(WriterError::OutOfSync(foreign_records_message(end)));
        }
        let (mut ours, mut aborted, mut theirs) = (Vec::new(), Vec::new(), Vec::new());
        let mut next = from.max(local_log::start(&self.replica));
        while next < end.min(own_end) {
            let batch = local_log::read(&self.replica, next..i64::MAX, 1).await?;
            next = local_log::end_of(&batch.bytes).unwrap_or(end);
            if Batches::new(&batch.bytes).flatten().all(|batch| batch.header.base_offset < end) {
                ours.extend_from_slice(&batch.bytes);
                aborted.extend(batch.aborted);
            }
        }
        source.read(from..end, &mut |batch| theirs.extend_from_slice(batch)).await?;
        let open = self.replica.active_producers().map_err(|error| WriterError::Waits(error.to_string()))?;
        let is_open =
            |id| open.iter().any(|one| one.producer_id == id && one.current_txn_first_offset.is_some());
        let late_aborts = Batches::new(&theirs).flatten().filter(|batch| {
            batch.header.base_offset >= own_end
                && is_commit_marker(batch) == Some(false)
                && !is_open(batch.header.producer_id)
        });
        if late_aborts.count() < (own_end..end).count()
            || compare_records(&ours, &theirs) == LogMatch::Different
        {
            return Err(WriterError::OutOfSync(foreign_records_message(end)));
        }
        if let Some(offset) =
            first_conflicting_marker(LogSlice { batches: &ours, aborted: &aborted, end }, &theirs)
        {
            return Err(WriterError::OutOfSync(foreign_records_message(offset + 1)));
        }
        for offset in own_end..end {
            let skipped = self.replica.skip_offset(self.epoch, offset);
            skipped.map_err(|error| {
                WriterError::Waits(format!(
                    "cannot skip local offset {offset}, which holds an abort marker at the source: {error}"
                ))
            })?;
        }
        Ok(())
    }

    /// Reads the source's end offset again. If it is not the offset that this writer expects, checks that the
    /// source's last records match the local log.
    async fn refresh_source_end(&self, session: &mut Session<'_>) -> Result<(), WriterError> {
        let theirs = Log::Source(session.source, session.place);
        let end = theirs.end().await?;
        if end != session.known.end() {
            if end > self.conflict_offset.load(Ordering::Relaxed) {
                return Err(WriterError::OutOfSync(foreign_records_message(end)));
            }
            self.compare_tail(theirs, end).await?;
        }
        self.conflict_offset.store(i64::MAX, Ordering::Relaxed);
        session.known.note_end(end);
        self.status.lock().end = Some(end);
        Ok(())
    }

    /// Writes the next batches or marker to the source. Returns false if the source has all records below the
    /// last stable offset.
    async fn step(&self, session: &mut Session<'_>) -> Result<bool, WriterError> {
        let (reader, from) = (self.replica.reader(), session.known.end());
        let end = reader.last_stable_offset(self.replica.high_watermark());
        if from >= end || !self.replica.is_leader() {
            return Ok(false);
        }
        if from < local_log::start(&self.replica) {
            return Err(WriterError::OutOfSync(format!(
                "offset {from} was deleted in this cluster before it was written back"
            )));
        }
        let _permit = self.link.steps.acquire().await;
        let LocalBatches { bytes, aborted } = local_log::read(&self.replica, from..end, STEP_BYTES).await?;
        let next =
            block_in_place(|| session.known.next_step(LogSlice { batches: &bytes, aborted: &aborted, end }));
        match next.map_err(|error| WriterError::OutOfSync(error.to_string()))? {
            None => return Ok(false),
            Some(Step::LookBack(first)) => {
                let (theirs, known) = (Log::Source(session.source, session.place), &mut session.known);
                theirs.read(first..from, &mut |batch| known.note_batches(from, batch)).await?;
                known.note_batches(first, &[]);
            }
            Some(Step::Produce(batches)) => self.produce(session, &batches).await?,
            Some(Step::Chain(batches)) => self.produce_chain(session, &batches).await?,
            Some(Step::Abort { batches, marker }) => self.abort(session, batches, marker).await?,
        }
        if session.known.end() >= end {
            self.status.lock().in_sync_at = Instant::now();
        }
        Ok(true)
    }

    async fn produce(&self, session: &mut Session<'_>, batches: &[Outgoing]) -> Result<(), WriterError> {
        use ResponseError::{
            DuplicateSequenceNumber, InvalidProducerEpoch, OutOfOrderSequenceNumber, UnknownProducerId,
        };
        let offsets =
            self.link.produce(session.place, batches.iter().map(Outgoing::to_bytes).collect()).await;
        for (batch, offset) in batches.iter().zip(offsets) {
            let codes =
                [OutOfOrderSequenceNumber, DuplicateSequenceNumber, UnknownProducerId, InvalidProducerEpoch];
            match offset {
                Ok(got) if got == batch.offset() => session.known.note_written(batch),
                Ok(got) => return Err(WriterError::Misplaced { wanted: batch.offset(), got }),
                Err(error) if error.kafka().is_some_and(|error| codes.iter().any(|code| error.is(*code))) => {
                    // Another leader of this partition may already have written these batches to the source.
                    // To find out, read the source's end offset again. Pause first, because the end offset
                    // includes the batches only once the source has committed them.
                    sleep(SHORTEST_PAUSE).await;
                    self.refresh_source_end(session).await?;
                    if session.known.end() == batch.offset() && !session.known.note_refused(batch) {
                        return Err(error.into());
                    }
                    break;
                }
                Err(error) => return Err(error.into()),
            }
        }
        Ok(())
    }

    async fn produce_chain(
        &self,
        session: &mut Session<'_>,
        batches: &[Outgoing],
    ) -> Result<(), WriterError> {
        let Some(wanted) = batches.last().map(Outgoing::offset) else { return Ok(()) };
        match self.link.produce_chain(session.place, batches.iter().map(Outgoing::to_bytes).collect()).await {
            Ok(got) if got == wanted => batches.iter().for_each(|batch| session.known.note_written(batch)),
            Ok(got) => return Err(WriterError::Misplaced { wanted, got }),
            Err(error) => {
                // The error does not say which batch was rejected or why. The next attempt finds that out,
                // because it sends only the first batch that the source lacks.
                debug!(partition = self.replica.name(), %error, "the source did not accept all written-back batches; retrying");
                sleep(SHORTEST_PAUSE).await;
                self.refresh_source_end(session).await?;
            }
        }
        Ok(())
    }

    async fn abort(
        &self,
        session: &mut Session<'_>,
        batches: Vec<Outgoing>,
        marker: i64,
    ) -> Result<(), WriterError> {
        let (source, place) = (session.source, session.place);
        let Some(aborter) = &mut session.aborter else {
            session.aborter = Some(Aborter::begin(source, &self.link.mirror.name, place).await?);
            return self.refresh_source_end(session).await;
        };
        aborter.add_partition(source, place).await?;
        for batch in batches {
            let (wanted, got) = (batch.offset(), aborter.produce(source, place, batch).await?);
            if got != wanted {
                aborter.abort(source).await?;
                return Err(WriterError::Misplaced { wanted, got });
            }
        }
        aborter.abort(source).await?;
        let begun = Instant::now();
        while begun.elapsed() < MARKER_TIMEOUT {
            match Log::Source(source, place).end().await? - marker {
                ..=0 => sleep(MARKER_PAUSE).await,
                1 => {
                    session.known.note_marker(marker);
                    return Ok(());
                }
                _ => return self.refresh_source_end(session).await,
            }
        }
        Err(Error::Missing(Resource::Other("marker of an aborted transaction".to_owned())).into())
    }
}

pub(crate) fn foreign_records_message(end: i64) -> String {
    format!(
        "the source has records before offset {end} that did not come from this cluster: another client wrote \
         there, or the source repeated a transaction marker when its coordinator moved. Delete the topic at the source \
         to have it written again, or exclude it from spec.topics"
    )
}
