//! Reads and acquires records from the log for one share fetch and one share partition.

use std::{ops::Range, sync::Arc};

use bytes::Bytes;
use kafka_protocol::ResponseError;
use milena_coordinators::share_partition::{Acquired, FetchLimits, LogBatch};
use milena_protocol::Records;
use milena_records::{BatchHeader, Batches};
use milena_replicas::{FetchFrom, Partition, PartitionError, Reach, ReadLimits};

use super::{Settings, queue::Queue};

/// The records of one partition that are delivered to a consumer.
#[derive(Default)]
pub struct Delivery {
    /// The batches that contain the records.
    pub batches: Vec<Records>,
    /// The offset ranges in those batches that the consumer has acquired.
    pub acquired: Vec<Acquired>,
}

/// The remaining byte budget of a response.
#[derive(Clone, Copy)]
pub(super) struct ByteBudget {
    pub(super) bytes: usize,
    /// Whether the response has no batch yet. If so, the next batch is included even if it exceeds `bytes`.
    pub(super) is_empty: bool,
}

pub(super) fn fetch_from(offset: i64, reach: Reach) -> FetchFrom {
    FetchFrom { offset, leader_epoch: -1, last_fetched_epoch: -1, reach, any_replica: false }
}

/// Reads whole batches from an offset, at least one if any is available. Also returns the aborted
/// transactions among them.
pub(super) fn read_batches(
    replica: &Partition,
    from: FetchFrom,
    max_bytes: usize,
) -> Result<(Bytes, Vec<(i64, i64)>), PartitionError> {
    let found = replica.fetch(from, ReadLimits { max_bytes, whole_batch: true, in_memory: usize::MAX })?;
    let aborted = replica.aborted(from, &found)?;
    Ok((if let Records::Memory(bytes) = found.records { bytes } else { Bytes::new() }, aborted))
}

/// Reads `offsets` from the log, and locks for the consumer those records that no other consumer has acquired
/// meanwhile. Returns `None` if nothing can be read yet.
pub(super) fn deliver(
    queue: &Queue,
    member_id: &Arc<str>,
    (offsets, room): (Range<i64>, ByteBudget),
    limits: &FetchLimits,
    settings: &Settings,
) -> Result<Option<Delivery>, PartitionError> {
    let (batches, bytes) = match read_offsets(&queue.replica, &offsets, room, settings.reach) {
        Err(error) if error.code == ResponseError::OffsetOutOfRange => {
            let start = queue.replica.earliest_offset()?.offset;
            queue.change(settings, |records| records.skip_missing(offsets.start..start));
            return Ok((offsets.start < start).then(Delivery::default));
        }
        Ok((batches, _)) if batches.is_empty() => return Ok(None),
        read => read?,
    };
    let acquired = queue.change(settings, |records| {
        records.acquire(
            member_id,
            limits,
            (offsets.start, batches.as_slice()),
            queue.now_ms(),
            &settings.limits,
        )
    });
    let acquired = acquired.unwrap_or_default();
    let is_needed = |batch: &LogBatch| {
        let before = acquired.partition_point(|acquired| acquired.offsets.end <= batch.offsets.start);
        acquired.get(before).is_some_and(|acquired| acquired.offsets.start < batch.offsets.end)
    };
    let needed = batches.iter().zip(bytes).filter(|(batch, _)| is_needed(batch));
    let batches = needed.map(|(_, bytes)| Records::Memory(bytes)).collect();
    Ok(Some(Delivery { batches, acquired }))
}

/// Reads the batches that cover `offsets`. A log read takes a size in bytes, so the size of each read is
/// estimated from the batches read so far.
///
/// Some offsets have no deliverable record: those of control batches, of batches that compaction has emptied,
/// and of gaps between batches. They are marked like aborted batches, so that no consumer acquires them.
/// Otherwise librdkafka would never acknowledge a response with only such offsets, and the partition would
/// stall until they reach the delivery count limit.
fn read_offsets(
    replica: &Partition,
    offsets: &Range<i64>,
    mut room: ByteBudget,
    reach: Reach,
) -> Result<(Vec<LogBatch>, Vec<Bytes>), PartitionError> {
    let (mut batches, mut pieces) = (Vec::new(), Vec::new());
    let (mut next, mut guess, mut total) = (offsets.start, 1, 0_usize);
    while next < offsets.end {
        let (bytes, mut aborted) = match read_batches(replica, fetch_from(next, reach), guess) {
            // Deliver the batches read so far. The next fetch gets the error.
            Err(_) if !batches.is_empty() => break,
            read => read?,
        };
        let before = next;
        for batch in Batches::new(&bytes) {
            let batch = batch.map_err(|error| PartitionError::records(replica.index, &error))?;
            let size = batch.bytes.len();
            if next >= offsets.end || (size > room.bytes && !room.is_empty) {
                return Ok((batches, pieces));
            }
            let header = &batch.header;
            if next < header.base_offset && !batches.is_empty() {
                batches.push(LogBatch { offsets: next..header.base_offset, is_aborted: true });
                pieces.push(Bytes::new());
            }
            next = header.next_offset();
            let is_skipped =
                is_aborted(header, &mut aborted) || header.is_control() || header.record_count == 0;
            batches.push(LogBatch { offsets: header.base_offset..next, is_aborted: is_skipped });
            pieces.push(bytes.slice_ref(batch.bytes));
            room = ByteBudget { bytes: room.bytes.saturating_sub(size), is_empty: false };
            total += size;
        }
        let (Some(first), true) = (batches.first(), next > before) else { break };
        let count = |offsets: i64| usize::try_from(offsets).unwrap_or(0).max(1);
        let for_each_offset = total.div_ceil(count(next - first.offsets.start));
        guess = for_each_offset.saturating_mul(count(offsets.end - next)).min(room.bytes).max(1);
    }
    Ok((batches, pieces))
}

/// Returns whether a batch belongs to an aborted transaction. `aborted` lists the producer ID and first
/// offset of each aborted transaction. An entry is removed when the batch is that transaction's marker.
fn is_aborted(header: &BatchHeader, aborted: &mut Vec<(i64, i64)>) -> bool {
    let is_of = |(producer_id, first_offset): &(i64, i64)| {
        header.is_transactional()
            && *producer_id == header.producer_id
            && *first_offset <= header.last_offset()
    };
    if header.is_control() {
        aborted.retain(|transaction| !is_of(transaction));
    }
    aborted.iter().any(is_of)
}
