//! Inspects transaction markers while a mirror replicates records back to its source cluster after a cutover.
//!
//! The source cluster may write markers of its own, which do not come from the local log. A *placeholder* is
//! a batch in the local log that reserves the offset for such a marker.

use milena_coordinators::transactions::Placeholder;
use milena_records::{Batch, Batches};

use super::{LogSlice, RunKind, batches::runs};

/// Maximum decompressed size of a control batch, in bytes.
const MAX_CONTROL_BYTES: usize = 64 << 10;

/// Returns true for a commit marker, false for an abort marker, and `None` for any other batch.
#[must_use]
pub fn is_commit_marker(batch: &Batch<'_>) -> Option<bool> {
    let records = batch.header.is_control().then(|| batch.records(MAX_CONTROL_BYTES))?.ok()?;
    let record = records.iter().next()?.ok()?;
    match record.key? {
        [_, _, 0, kind @ (0 | 1), ..] => Some(*kind == 1),
        _ => None,
    }
}

/// Decodes a placeholder batch, and returns `None` for any other batch. If a transaction is open at cutover,
/// the source cluster later writes a marker for it. The placeholder reserves an offset for that marker in the
/// local log.
#[must_use]
pub fn placeholder_in(batch: &Batch<'_>) -> Option<Placeholder> {
    let is_placeholder = batch.header.is_control() && batch.header.producer_id == Placeholder::PRODUCER.id;
    let records = is_placeholder.then(|| batch.records(MAX_CONTROL_BYTES))?.ok()?;
    let mut record = records.iter().next()?.ok()?;
    Placeholder::decode(record.headers.find(|header| header.key == Placeholder::HEADER)?.value?)
}

/// Returns the offset of the first transaction marker in the source's batches (`theirs`) that conflicts with
/// the local log (`ours`). A marker conflicts if the local log has one of these at the same offset:
///
/// - a record that was not aborted
/// - a marker of the same producer with the opposite outcome
#[must_use]
pub fn first_conflicting_marker(ours: LogSlice<'_>, theirs: &[u8]) -> Option<i64> {
    let conflicts = |marker: &Batch<'_>| {
        let offset = marker.header.base_offset;
        let Some(Ok(run)) = runs(ours, offset).next() else { return false };
        let has_other_outcome = run.batch.header.producer_id == marker.header.producer_id
            && is_commit_marker(&run.batch).zip(is_commit_marker(marker)).is_some_and(|(a, b)| a != b);
        run.offsets.start == offset && (run.kind == RunKind::Visible || has_other_outcome)
    };
    let mut markers = Batches::new(theirs).flatten().filter(|batch| batch.header.is_control());
    markers.find(conflicts).map(|marker| marker.header.base_offset)
}
