//! Reads a partition that this broker leads, from its disk or from tiered storage.

use std::{ops::Range, time::Duration};

use bytes::Bytes;
use milena_admin::{Error, Result};
use milena_records::Batches;
use milena_replicas::{FetchFrom, Partition, Reach, ReadLimits};
use tokio::{
    task::block_in_place,
    time::{sleep, timeout},
};

/// Maximum wait for a download from the bucket.
pub(super) const DOWNLOAD_TIMEOUT: Duration = Duration::from_secs(10);
/// Interval between checks whether a download has finished.
pub(super) const DOWNLOAD_POLL_INTERVAL: Duration = Duration::from_millis(20);

/// Consecutive batches of a log.
pub(crate) struct LocalBatches {
    pub bytes: Bytes,
    /// The producer ID and offsets of each aborted transaction among them.
    pub aborted: Vec<(i64, Range<i64>)>,
}

/// Returns the log start offset. Until the manifest is read, any record may be in the bucket.
pub(crate) fn start(replica: &Partition) -> i64 {
    replica.earliest_offset().map_or(0, |found| found.offset)
}

/// Returns the offset after the last of these batches.
pub(crate) fn end_of(batches: &[u8]) -> Option<i64> {
    Batches::new(batches).flatten().last().map(|batch| batch.header.next_offset())
}

/// Reads the first batches within `offsets`: up to `max_bytes`, unless the first batch is larger.
pub(crate) async fn read(replica: &Partition, offsets: Range<i64>, max_bytes: usize) -> Result<LocalBatches> {
    let on_disk = block_in_place(|| read_disk(replica, &offsets, max_bytes));
    // Check after the read, because a tiered segment can leave the disk at any time.
    if offsets.start >= replica.reader().log_start_offset() {
        return on_disk;
    }
    timeout(DOWNLOAD_TIMEOUT, read_bucket(replica, &offsets, max_bytes))
        .await
        .map_err(|_| unreadable(replica, format!("the bucket did not return offset {}", offsets.start)))?
}

fn read_disk(replica: &Partition, offsets: &Range<i64>, max_bytes: usize) -> Result<LocalBatches> {
    let (reader, failed) = (replica.reader(), |error| unreadable(replica, error));
    let bytes = reader.read(offsets.start, max_bytes, offsets.end, true).map_err(failed)?.bytes;
    let aborted = reader.aborted_in_read(offsets.start, bytes.len(), offsets.end).map_err(failed)?;
    let aborted = aborted.iter().map(|one| (one.producer_id, one.first_offset..one.last_offset)).collect();
    Ok(LocalBatches { bytes, aborted })
}

async fn read_bucket(replica: &Partition, offsets: &Range<i64>, max_bytes: usize) -> Result<LocalBatches> {
    let (offset, reach) = (offsets.start, Reach::LastStableOffset);
    let from = FetchFrom { offset, leader_epoch: -1, last_fetched_epoch: -1, reach, any_replica: false };
    let limits = ReadLimits { max_bytes, whole_batch: true, in_memory: usize::MAX };
    loop {
        let (found, mut bytes) =
            replica.fetch_in_memory(from, limits).map_err(|error| unreadable(replica, error))?;
        if found.is_from_bucket && bytes.is_empty() {
            sleep(DOWNLOAD_POLL_INTERVAL).await;
            continue;
        }
        let wanted =
            Batches::new(&bytes).flatten().take_while(|batch| batch.header.base_offset < offsets.end);
        bytes.truncate(wanted.map(|batch| batch.bytes.len()).sum());
        let with_end = |(id, first): (i64, i64)| Some((id, first..transaction_end(&bytes, id, first)?));
        let aborted = found.aborted.into_iter().filter_map(with_end).collect();
        return Ok(LocalBatches { bytes, aborted });
    }
}

/// Returns the offset of a transaction's marker, or the end of `batches` if the marker comes later.
fn transaction_end(batches: &[u8], producer_id: i64, first_offset: i64) -> Option<i64> {
    let mut headers = Batches::new(batches).flatten().map(|batch| batch.header);
    let marker = headers
        .find(|one| one.is_control() && one.producer_id == producer_id && one.base_offset >= first_offset);
    marker.map(|marker| marker.base_offset).or_else(|| end_of(batches))
}

fn unreadable(replica: &Partition, reason: impl ToString) -> Error {
    Error::Malformed { what: format!("the log of {}", replica.name()), reason: reason.to_string() }
}
