//! Reads a partition's records from its restore points, to repair a damaged log (safety rule 26).

use std::ops::Range;

use bytes::Bytes;
use milena_records::Batches;

use super::{ArchivedLog, TierError, object::batches_within};
use crate::{
    catalog::History,
    manifest::{Manifest, Segment},
};

impl ArchivedLog {
    /// Returns a restore point's copy of the first batches of `offsets`, or `None` if no restore point has the
    /// batch at `offsets.start`. The batches have valid checksums and no gaps, and were written in
    /// `leader_epoch`. Any replica may call this.
    ///
    /// # Errors
    /// A bucket request failed, or the prefix belongs to another cluster.
    pub async fn read_from_restore_points(
        &self,
        offsets: Range<i64>,
        leader_epoch: i32,
    ) -> Result<Option<Bytes>, TierError> {
        let found = self.salvage_from_objects(&offsets, leader_epoch).await?;
        // A clone of this cluster can have other records with the same offsets and epoch (safety rule 22).
        self.archive.bucket.verify_owner().await?;
        Ok(found)
    }

    async fn salvage_from_objects(
        &self,
        offsets: &Range<i64>,
        leader_epoch: i32,
    ) -> Result<Option<Bytes>, TierError> {
        let history = if_readable(History::read(&self.archive.bucket, self.folder).await)?;
        for segment in history.unwrap_or_default().0.objects_with(offsets.start) {
            let batches = if_readable(self.read_object_from(&segment, offsets.start).await)?;
            if let Some(copy) = batches.and_then(|batches| exact_copy(&batches, offsets, leader_epoch)) {
                return Ok(Some(copy));
            }
        }
        Ok(None)
    }

    async fn read_object_from(&self, segment: &Segment, offset: i64) -> Result<Bytes, TierError> {
        let (object, index) = self.open(&Manifest::empty(0), segment).await?;
        let Some(chunk) = object.chunks(&index, offset).first() else { return Ok(Bytes::new()) };
        self.archive.read_served(&object, chunk, offset).await
    }
}

/// Returns `None` for an object that is missing or damaged, because another object may have the records.
fn if_readable<T>(read: Result<T, TierError>) -> Result<Option<T>, TierError> {
    match read {
        Err(TierError::Missing(_) | TierError::Damaged { .. }) => Ok(None),
        read => read.map(Some),
    }
}

/// Returns the adjacent batches from `offsets.start` on. Stops at a batch without records, because restore
/// points omit the records of open transactions.
fn exact_copy(batches: &Bytes, offsets: &Range<i64>, leader_epoch: i32) -> Option<Bytes> {
    let within = batches.slice(batches_within(batches, offsets));
    let (mut next, mut len) = (offsets.start, 0);
    for batch in Batches::new(&within).map_while(Result::ok) {
        let header = &batch.header;
        if header.base_offset > next
            || header.partition_leader_epoch != leader_epoch
            || header.record_count == 0
        {
            break;
        }
        (next, len) = (header.next_offset(), len + batch.bytes.len());
    }
    (len > 0).then(|| within.slice(..len))
}
