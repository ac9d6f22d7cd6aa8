//! Whether the source has the same records as a log here. The bytes may differ: each side compacts for itself, old messages
//! are stored as batches, and the way back writes batches of its own.

use std::hash::{DefaultHasher, Hash as _, Hasher as _};

use bytes::Bytes;
use milena_records::{Batch, BatchHeader, NO_TIMESTAMP, TimestampType};

use super::Fault;

/// A batch that decompresses to more is not looked into.
pub(super) const MAX_DECOMPRESSED: usize = 256 << 20;

/// A partition's log here.
pub trait OwnLog {
    /// Its first offset.
    fn start(&self) -> i64;

    /// The offset behind its last one.
    fn end(&self) -> i64;

    /// The batch that holds an offset, or else the next one; empty where there is none.
    ///
    /// # Errors
    /// It cannot be read.
    fn batch_at(&self, offset: i64) -> Result<Bytes, Fault>;
}

/// What a comparison has found. Of two findings the greater one counts.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Likeness {
    /// No offset has a record on both sides.
    Unknown,
    /// Some have, and all of those are the same.
    Same,
    /// The records at this offset are not.
    Differs(i64),
}

/// Compares a batch of the source with what the log has at its offsets.
pub(super) fn compare(theirs: &Batch<'_>, log: &dyn OwnLog) -> Result<Likeness, Fault> {
    let mut found = Likeness::Unknown;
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

/// Whether the log has a client's batch where the source says that it has put it. The source may have lost it since.
///
/// # Errors
/// The log cannot be read.
pub fn is_stored(sent: &Batch<'_>, base_offset: i64, log: &dyn OwnLog) -> Result<bool, Fault> {
    if base_offset < log.start() {
        return Ok(true);
    }
    let placed = Batch { header: BatchHeader { base_offset, ..sent.header }, ..*sent };
    let identity = |batch: &BatchHeader| {
        (batch.base_offset, batch.producer_id, batch.producer_epoch, batch.base_sequence)
    };
    let Ok(ours) = BatchHeader::parse(&log.batch_at(base_offset)?) else { return Ok(false) };
    // As for any broker, a producer's sequence names its batch.
    if identity(&ours) == identity(&placed.header) && (ours.has_producer_id() || ours.crc == sent.header.crc)
    {
        return Ok(true);
    }
    Ok(!ours.is_control() && !matches!(compare(&placed, log)?, Likeness::Differs(_)))
}

fn compare_batches(ours: &Batch<'_>, theirs: &Batch<'_>) -> Likeness {
    let (a, b) = (&ours.header, &theirs.header);
    if a.record_count == 0 || b.record_count == 0 {
        return Likeness::Unknown;
    }
    if (a.base_offset, a.crc, a.magic) == (b.base_offset, b.crc, b.magic) {
        return Likeness::Same;
    }
    // The way back ends what was part of a transaction with markers of its own.
    if b.is_control() && a.is_transactional() && (!a.is_control() || a.producer_id != b.producer_id) {
        return Likeness::Unknown;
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
            None => Likeness::Unknown,
            Some((_, same)) if same == digest => Likeness::Same,
            Some(_) => Likeness::Differs(*offset),
        }
    });
    each.max().unwrap_or(Likeness::Unknown)
}

/// Offset and digest of each record that can be read.
fn digests(batch: &Batch<'_>, with_times: bool) -> Vec<(i64, u64)> {
    let Ok(records) = batch.records(MAX_DECOMPRESSED) else { return Vec::new() };
    let is_control = batch.header.is_control();
    let digests = records.iter().map_while(Result::ok).map(|record| {
        let mut hasher = DefaultHasher::new();
        // A marker's value is the epoch of its coordinator, which is not kept.
        let value = record.value.filter(|_| !is_control);
        (is_control, record.key, value, with_times.then_some(record.timestamp)).hash(&mut hasher);
        record.headers.for_each(|header| (header.key, header.value).hash(&mut hasher));
        (record.offset, hasher.finish())
    });
    digests.collect()
}
