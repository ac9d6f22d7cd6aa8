//! Keeps a marker from ending the producer's next transaction, if the coordinator repeats it because its log has lost
//! the completion of the marker's own transaction (safety rule 27).
//!
//! Both transactions can have the same producer epoch. The coordinator has the receipts of the transactions before the
//! marker's own, so an open transaction is a later one if the receipt of its predecessor in the partition is missing.
//! Retention and compaction also remove receipts and the records that they name. Timestamps decide those cases.

use std::sync::Arc;

use bytes::{Buf as _, Bytes};
use kafka_protocol::ResponseError;
use milena_coordinators::transactions::Producer;
use milena_records::{BatchHeader, Batches};
use milena_replicas::Partition;
use milena_storage::LogReader;
use tokio::task::spawn_blocking;

use super::{
    Coordinators, hanging,
    outcomes::{self, Query, Verdict},
};

/// Bytes that are read at a time.
const READ_BYTES: usize = 1 << 20;
/// Number of offsets that each step of the backward search covers. It is small because records can be large.
const STEP_OFFSETS: i64 = 128;
/// Maximum number of bytes to search, because the coordinator waits for the response.
const MAX_SEARCH_BYTES: usize = 256 << 20;
/// Difference between the brokers' clocks up to which a missing receipt counts, in milliseconds.
const MAX_CLOCK_SKEW_MS: i64 = 5_000;

/// When the transaction of a repeated marker began and was decided, in milliseconds since the Unix epoch.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) struct TransactionTimes {
    pub started_ms: i64,
    pub decided_ms: i64,
}

impl TransactionTimes {
    pub fn encode(self) -> Bytes {
        [self.started_ms, self.decided_ms].into_iter().flat_map(i64::to_be_bytes).collect()
    }

    /// Reads a missing time as 0, so that only a receipt can admit the marker.
    pub fn decode(mut bytes: &[u8]) -> TransactionTimes {
        let mut next = || bytes.try_get_i64().unwrap_or(0);
        TransactionTimes { started_ms: next(), decided_ms: next() }
    }

    /// Returns whether a marker that was written at `marker_ms` belongs to an earlier transaction. Such markers precede
    /// the start, and the transaction's own follow the decision, so the middle tolerates the most clock skew.
    fn follows(self, marker_ms: i64) -> bool {
        marker_ms < self.decided_ms && marker_ms <= self.started_ms.midpoint(self.decided_ms)
    }
}

/// Returns whether the producer's open transaction may be later than the transaction of a repeated marker. If so,
/// it is now hanging.
///
/// # Errors
/// The coordinator must retry.
pub(super) async fn has_later_transaction(
    coordinators: &Coordinators,
    partition: &Arc<Partition>,
    producer: Producer,
    times: TransactionTimes,
) -> Result<bool, ResponseError> {
    let retry = ResponseError::ConcurrentTransactions;
    let Some(open) = partition.open_transaction(producer.id).filter(|open| open.producer == producer) else {
        return Ok(false);
    };
    if open.doubt.is_some() {
        return if open.is_hanging() { Ok(true) } else { Err(retry) };
    }
    let state =
        partition.with_log(|log| Some((log.producers().describe(producer.id)?, log.first_dirty_offset())));
    let (state, first_dirty) = state.flatten().ok_or(retry)?;
    if state.coordinator_epoch < 0 {
        // The partition has no marker of this producer.
        return Ok(false);
    }
    let (reader, end) = (partition.reader().clone(), open.first_offset);
    let found = spawn_blocking(move || find_predecessor(&reader, producer, end)).await.map_err(|_| retry)?;
    let is_intact =
        found.first_offset.is_some() && found.boundary.is_some_and(|offset| offset >= first_dirty);
    let is_own = match found.marker_ms {
        Some(marker_ms) if is_intact => times.follows(marker_ms.saturating_add(MAX_CLOCK_SKEW_MS)),
        Some(marker_ms) => times.follows(marker_ms),
        None => found.open_since_ms.is_none_or(|since_ms| since_ms <= times.decided_ms),
    };
    if is_own {
        return Ok(false);
    }
    let view = coordinators.node.view();
    if let Some(offset) = found.first_offset {
        let queries = [Query::earlier(partition, &open, offset)];
        match outcomes::request(coordinators, &view.image, &queries).await.pop() {
            Some(Verdict::Ended { .. }) => return Ok(false),
            Some(Verdict::Unavailable) | None => return Err(retry),
            Some(Verdict::Current { .. } | Verdict::Unknown | Verdict::Unsupported) => {}
        }
    }
    hanging::mark_hanging(partition, &open, hanging::coordinator_epochs(&view));
    Ok(true)
}

/// What the log has of the transaction before a producer's open transaction, in the same producer epoch.
#[derive(Default)]
struct Predecessor {
    /// The timestamp of its marker.
    marker_ms: Option<i64>,
    /// The offset of its first remaining record.
    first_offset: Option<i64>,
    /// An offset below which it certainly had no records.
    boundary: Option<i64>,
    /// If the search was abandoned: the timestamp of the open transaction's first batch.
    open_since_ms: Option<i64>,
}

/// Searches the log backward from `first_open`, the first offset of the open transaction.
fn find_predecessor(reader: &LogReader, producer: Producer, first_open: i64) -> Predecessor {
    let (mut found, mut budget, mut end) = (Predecessor::default(), MAX_SEARCH_BYTES, first_open);
    while end > reader.log_start_offset() {
        let Some((start, headers)) = read_step(reader, producer.id, end, &mut budget) else {
            return Predecessor { open_since_ms: timestamp_at(reader, first_open), ..found };
        };
        for header in headers.iter().rev() {
            if header.producer_epoch != producer.epoch || (header.is_control() && found.marker_ms.is_some()) {
                return Predecessor { boundary: Some(header.base_offset), ..found };
            } else if header.is_control() {
                found.marker_ms = Some(header.max_timestamp);
            } else {
                found.first_offset = Some(header.base_offset);
            }
        }
        end = start;
    }
    Predecessor { boundary: (reader.log_start_offset() == 0).then_some(0), ..found }
}

fn timestamp_at(reader: &LogReader, offset: i64) -> Option<i64> {
    let bytes = reader.read(offset, 1, i64::MAX, true).ok()?.bytes;
    Some(Batches::new(&bytes).next()?.ok()?.header.max_timestamp)
}

/// Reads the last batches below `end`. Returns their first offset and the producer's headers, or `None` if the log is
/// unreadable or `budget` has too few bytes.
fn read_step(
    reader: &LogReader,
    producer_id: i64,
    end: i64,
    budget: &mut usize,
) -> Option<(i64, Vec<BatchHeader>)> {
    let mut start = end.saturating_sub(STEP_OFFSETS).max(reader.log_start_offset());
    let (mut offset, mut headers) = (start, Vec::new());
    while offset < end {
        let (bytes, before) = (reader.read(offset, READ_BYTES, end, true).ok()?.bytes, offset);
        // Gaps that compaction has left must use up the budget too.
        *budget = budget.checked_sub(bytes.len().max(4096))?;
        for batch in Batches::new(&bytes) {
            let header = batch.ok()?.header;
            (start, offset) = (start.min(header.base_offset), header.next_offset());
            if header.producer_id == producer_id && header.is_transactional() && header.base_offset < end {
                headers.push(header);
            }
        }
        if offset <= before {
            break;
        }
    }
    Some((start, headers))
}
