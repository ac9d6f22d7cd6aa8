//! One mirrored partition, for as long as this broker leads it without a break.

use std::sync::Arc;

use bytes::Bytes;
use milena_mirror::records::{Fault, Fingerprint, LagClock, OwnLog};
use milena_replicas::{Partition, stalls::watched};
use parking_lot::Mutex;
use tracing::{info, warn};
use uuid::Uuid;

use super::{link::Link, steady_ms};

/// A partition that the source has lost records of, or cannot give, is looked at again after so many milliseconds.
const STOPPED_RETRY_MS: i64 = 30_000;
/// Others after a quarter of the time that their trouble has lasted, within these bounds.
const RETRY_MS: (i64, i64) = (50, 2_000);

/// The partition, and what is known of it.
pub(crate) struct Slot {
    pub replica: Arc<Partition>,
    /// The leader epoch in which it was made.
    leader_epoch: i32,
    pub(super) status: Mutex<Status>,
}

/// Where a partition is at the source.
#[derive(Clone)]
pub(super) struct Route {
    pub link: Arc<Link>,
    /// The source's; -1 where it does not say.
    pub leader_epoch: i32,
    /// Nil where it has none.
    pub topic_id: Uuid,
}

/// What the tasks note of a partition.
pub(super) struct Status {
    pub route: Option<Route>,
    /// Rises when the route is taken away: a link fetches only with the newest.
    pub ticket: u64,
    /// Without a route: when to look for one.
    pub retry_at: i64,
    pub is_closed: bool,
    /// Since when the log is not known to be the beginning of the source's; none while it is.
    pub unsure_since: Option<i64>,
    /// Why not.
    pub fault: Option<Fault>,
    /// That the source has lost records, which no other fault hides.
    pub loss: Option<Fault>,
    /// What the source deleted too early, and when that was noticed.
    pub missed: Option<(Fault, i64)>,
    /// Whether the source may have removed tombstones before they were fetched.
    pub has_missed_tombstones: bool,
    /// Estimated time at which the log was last complete before this broker became its leader.
    pub resumed_from: Option<i64>,
    pub lag: LagClock,
    /// The source's log start offset and last stable offset; -1 where it does not say.
    pub source_start: i64,
    pub source_stable: i64,
    /// The first offset of a transaction whose marker seems to be gone, and since when.
    pub undecided: Option<(i64, i64)>,
    /// Batches that were passed on and have not come back.
    pub passed_on: Vec<Fingerprint>,
    /// The end of the last batch that was none of them, and when it came.
    pub of_others: Option<(i64, i64)>,
    /// A round of the cut, and the source's end once nothing was passed on in it any more.
    pub asked_end: Option<(i64, i64)>,
    /// A cutover round, and the log end at which all open transactions were found safe to carry in that round.
    pub checked_end: Option<(i64, i64)>,
}

impl Slot {
    pub fn new(replica: Arc<Partition>) -> Slot {
        let now = steady_ms();
        let status = Status {
            route: None,
            ticket: 0,
            retry_at: 0,
            is_closed: false,
            unsure_since: Some(now),
            fault: None,
            loss: None,
            missed: None,
            has_missed_tombstones: false,
            resumed_from: None,
            lag: LagClock::new(replica.reader().log_end_offset(), now),
            source_start: -1,
            source_stable: -1,
            undecided: None,
            passed_on: Vec::new(),
            of_others: None,
            asked_end: None,
            checked_end: None,
        };
        Slot { leader_epoch: replica.state().leader_epoch, replica, status: Mutex::new(status) }
    }

    /// Takes over an earlier leader's finding that the source lacks records of this log. Only equal records clear it.
    pub fn assume_diverged(&self) {
        let log = LogOf(&self.replica);
        if log.start() < log.end() {
            self.status.lock().loss = Some(Fault::Differs { offset: log.end() - 1 });
        }
    }

    /// Whether no other broker has led since it was made.
    pub fn is_current(&self) -> bool {
        self.replica.committed_end(self.leader_epoch).is_some()
    }

    /// Records that the transactions that are open in the log up to `end` can be carried across the cutover.
    pub fn note_transactions_checked(&self, round: i64, end: i64) {
        self.status.lock().checked_end = Some((round, end));
    }

    /// Nothing is fetched for it any more.
    pub fn close(&self) {
        let mut status = self.status.lock();
        status.is_closed = true;
        status.unroute();
    }

    /// Takes the route of that ticket away until a later attempt.
    pub fn fail(&self, ticket: u64, fault: Fault) {
        let mut status = self.status.lock();
        if status.ticket != ticket {
            return;
        }
        status.unroute();
        let now = steady_ms();
        let lasted = now - status.unsure_since.unwrap_or(now);
        let is_stopped = fault.is_loss() || matches!(fault, Fault::Unreadable { .. });
        let pause = if is_stopped { STOPPED_RETRY_MS } else { (lasted / 4).clamp(RETRY_MS.0, RETRY_MS.1) };
        status.retry_at = now + pause;
        if fault.is_loss() {
            status.loss = Some(fault.clone());
        }
        status.fault = Some(fault);
    }

    /// The log is known to be the beginning of the source's.
    pub(super) fn note_following(&self, status: &mut Status) {
        (status.unsure_since, status.fault) = (None, None);
        if status.loss.take().is_some() {
            info!(partition = %self.replica.name(), "the source has the same records again, and is followed");
        }
    }

    /// The source has deleted these offsets before they were fetched.
    pub fn note_missed(&self, from: i64, to: i64) {
        warn!(partition = %self.replica.name(), from, to, "the source has deleted records before they were fetched");
        self.status.lock().missed = Some((Fault::Missed { from, to }, steady_ms()));
    }
}

impl Status {
    /// The link that has the partition lets go of it.
    pub fn unroute(&mut self) {
        if let Some(heard) = self.heard() {
            self.lag.on_break(heard);
        }
        if let Some(route) = self.route.take() {
            route.link.sweep();
        }
        self.ticket += 1;
        self.note_unsure();
    }

    /// The log has to be compared with the source's.
    pub fn note_unsure(&mut self) {
        self.unsure_since.get_or_insert_with(steady_ms);
        self.asked_end = None;
    }

    /// The route of a partition that follows.
    pub fn sure_route(&self) -> Option<&Route> {
        self.route.as_ref().filter(|_| self.unsure_since.is_none())
    }

    /// When the source answered last, if the partition follows.
    pub fn heard(&self) -> Option<i64> {
        self.sure_route().map(|route| route.link.heard_at())
    }
}

/// A replica's log, as it is compared with the source's.
pub(super) struct LogOf<'a>(pub &'a Partition);

impl OwnLog for LogOf<'_> {
    fn start(&self) -> i64 {
        self.0.reader().log_start_offset()
    }

    fn end(&self) -> i64 {
        self.0.reader().log_end_offset()
    }

    fn batch_at(&self, offset: i64) -> Result<Bytes, Fault> {
        let read = watched(|| self.0.reader().read(offset, 1, i64::MAX, true));
        read.map(|slice| slice.bytes).map_err(|error| Fault::Storage(error.to_string()))
    }
}
