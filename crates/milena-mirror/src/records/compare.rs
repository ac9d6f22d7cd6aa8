//! Checks whether a mirror's source cluster has the same records as a local log. The bytes may differ even if
//! the records are equal: each cluster compacts independently, legacy messages are stored here as batches,
//! and records that are copied back to the source after a cutover (*write-back*) may be put into new batches.

use std::hash::{DefaultHasher, Hash as _, Hasher as _};

use bytes::Bytes;
use milena_records::{Batch, BatchHeader, NO_TIMESTAMP, TimestampType};

use super::Fault;

/// Maximum decompressed size of a batch whose records are read, in bytes.
pub(super) const MAX_DECOMPRESSED: usize = 256 << 20;

/// A partition's local log.
pub trait LocalLog {
    /// Returns the log start offset.
    fn start(&self) -> i64;

    /// Returns the log end offset.
    fn end(&self) -> i64;

    /// Returns the batch that contains `offset`, or else the next batch. The result is empty if there is
    /// none.
    ///
    /// # Errors
    /// Fails if the log cannot be read.
    fn batch_at(&self, offset: i64) -> Result<Bytes, Fault>;
}

/// The result of comparing the source's records with the local log. When results are combined, the variant
/// declared last wins.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum LogMatch {
    /// Nothing could be compared, because no offset has a record in both logs.
    Unknown,
    /// Some offsets have a record in both logs, and all of those records are equal.
    Same,
    /// The records at this offset differ.
    Differs(i64),
}

/// Compares a batch from the source with the local records at the same offsets.
pub(super) fn compare(theirs: &Batch<'_>, log: &dyn LocalLog) -> Result<LogMatch, Fault> {
    let mut found = LogMatch::Unknown;
    let mut offset = theirs.header.base_offset.max(log.start());
    while offset < theirs.header.next_offset().min(log.end()) {
        let bytes = log.batch_at(offset)?;
        let Ok(ours) = Batch::parse(&bytes) else { break };
        if ours.header.base_offset > theirs.header.last_offset() {
            break;
        }
        found = found.max(compare_batches(&ours, theirs));
        offset = ours.header.next_offset().max(offset.saturating_add(1));
    }
    Ok(found)
}

/// Returns whether the log has a proxied batch at the offset that the source acknowledged. The source may
/// have lost the batch since then.
///
/// # Errors
/// Fails if the log cannot be read.
pub fn is_stored(sent: &Batch<'_>, base_offset: i64, log: &dyn LocalLog) -> Result<bool, Fault> {
    if base_offset < log.start() {
        return Ok(true);
    }
    let placed = Batch { header: BatchHeader { base_offset, ..sent.header }, ..*sent };
    let identity = |batch: &BatchHeader| {
        (batch.base_offset, batch.producer_id, batch.producer_epoch, batch.base_sequence)
    };
    let Ok(ours) = BatchHeader::parse(&log.batch_at(base_offset)?) else { return Ok(false) };
    // Identify the batch by its producer id, epoch and sequence number, as duplicate detection does. A batch
    // without a producer id must have the same checksum.
    if identity(&ours) == identity(&placed.header) && (ours.has_producer_id() || ours.crc == sent.header.crc)
    {
        return Ok(true);
    }
    Ok(!ours.is_control() && !matches!(compare(&placed, log)?, LogMatch::Differs(_)))
}

fn compare_batches(ours: &Batch<'_>, theirs: &Batch<'_>) -> LogMatch {
    let (a, b) = (&ours.header, &theirs.header);
    if a.record_count == 0 || b.record_count == 0 {
        return LogMatch::Unknown;
    }
    if (a.base_offset, a.crc, a.magic) == (b.base_offset, b.crc, b.magic) {
        return LogMatch::Same;
    }
    // The source has a transaction marker where the local log has a transactional record or another
    // producer's marker. That does not prove a difference: when the mirror copies records back to the source,
    // it may write its own marker in place of an aborted record or of another marker.
    if b.is_control() && a.is_transactional() && (!a.is_control() || a.producer_id != b.producer_id) {
        return LogMatch::Unknown;
    }
    let has_own_times = [a, b].iter().all(|header| {
        header.timestamp_type() == TimestampType::CreateTime
            && header.max_timestamp != NO_TIMESTAMP
            && !header.is_control()
    });
    let [ours, theirs] = [ours, theirs].map(|batch| digests(batch, has_own_times));
    let each = ours.iter().map(|(offset, digest)| {
        let there = theirs.binary_search_by_key(offset, |(offset, _)| *offset).ok();
        match there.and_then(|at| theirs.get(at)) {
            None => LogMatch::Unknown,
            Some((_, same)) if same == digest => LogMatch::Same,
            Some(_) => LogMatch::Differs(*offset),
        }
    });
    each.max().unwrap_or(LogMatch::Unknown)
}

/// Returns the offset and digest of each readable record.
fn digests(batch: &Batch<'_>, with_times: bool) -> Vec<(i64, u64)> {
    let Ok(records) = batch.records(MAX_DECOMPRESSED) else { return Vec::new() };
    let is_control = batch.header.is_control();
    let digests = records.iter().map_while(Result::ok).map(|record| {
        let mut hasher = DefaultHasher::new();
        // Ignore the value of a transaction marker. It holds the coordinator epoch, which the mirror resets
        // when it copies the marker.
        let value = record.value.filter(|_| !is_control);
        (is_control, record.key, value, with_times.then_some(record.timestamp)).hash(&mut hasher);
        record.headers.for_each(|header| (header.key, header.value).hash(&mut hasher));
        (record.offset, hasher.finish())
    });
    digests.collect()
}
