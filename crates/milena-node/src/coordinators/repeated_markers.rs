//! Keeps a marker from ending the producer's next transaction, if the coordinator repeats it because its log has lost
//! the completion of the marker's own transaction (safety rule 27).
//!
//! Both transactions can have the same producer epoch. The coordinator has the receipts of the transactions before the
//! marker's own, so an open transaction is a later one if the receipt of its predecessor in the partition is missing.

use std::sync::Arc;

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

/// Returns whether the producer's open transaction may be later than the transaction of a repeated marker. If so,
/// it is now hanging.
///
/// # Errors
/// The coordinator must retry.
pub(super) async fn has_later_transaction(
    coordinators: &Coordinators,
    partition: &Arc<Partition>,
    producer: Producer,
) -> Result<bool, ResponseError> {
    let retry = ResponseError::ConcurrentTransactions;
    let Some(open) = partition.open_transaction(producer.id).filter(|open| open.producer == producer) else {
        return Ok(false);
    };
    if open.doubt.is_some() {
        return if open.is_hanging() { Ok(true) } else { Err(retry) };
    }
    let state = partition.with_log(|log| log.producers().describe(producer.id)).flatten();
    if state.ok_or(retry)?.coordinator_epoch < 0 {
        // The partition has no marker of this producer.
        return Ok(false);
    }
    let (reader, end) = (partition.reader().clone(), open.first_offset);
    let predecessor =
        spawn_blocking(move || find_predecessor(&reader, producer, end)).await.map_err(|_| retry)?;
    let view = coordinators.node.view();
    match predecessor {
        Predecessor::Absent => return Ok(false),
        Predecessor::Unknown => {}
        Predecessor::BeginsAt(offset) => {
            let queries = [Query::earlier(partition, &open, offset)];
            match outcomes::request(coordinators, &view.image, &queries).await.pop() {
                Some(Verdict::Ended { .. }) => return Ok(false),
                Some(Verdict::Unavailable) | None => return Err(retry),
                Some(Verdict::Current { .. } | Verdict::Unknown | Verdict::Unsupported) => {}
            }
        }
    }
    hanging::mark_hanging(partition, &open, hanging::coordinator_epochs(&view));
    Ok(true)
}

/// The transaction that a producer's last marker has ended.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Predecessor {
    /// The log has no marker in the producer's epoch.
    Absent,
    /// The marker ended no records of that epoch, or the search failed.
    Unknown,
    BeginsAt(i64),
}

/// Searches the log backward from the offset `end`.
fn find_predecessor(reader: &LogReader, producer: Producer, mut end: i64) -> Predecessor {
    let (mut found, mut budget) = (Predecessor::Absent, MAX_SEARCH_BYTES);
    while end > reader.log_start_offset() {
        let Some((start, headers)) = read_step(reader, producer.id, end, &mut budget) else {
            // If the first batch has been found, the coordinator will confirm its receipt.
            return if found == Predecessor::Absent { Predecessor::Unknown } else { found };
        };
        for header in headers.iter().rev() {
            found = match (found, header.is_control()) {
                _ if header.producer_epoch != producer.epoch => return found,
                (Predecessor::Absent, true) => Predecessor::Unknown,
                (_, true) => return found,
                (_, false) => Predecessor::BeginsAt(header.base_offset),
            };
        }
        end = start;
    }
    found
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
