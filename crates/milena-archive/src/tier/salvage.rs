//! Reads a partition's records from its restore points, to repair a damaged log (safety rule 26).

use std::{collections::BTreeSet, ops::Range};

use bytes::Bytes;
use milena_records::Batches;

use super::{ArchivedLog, TierError, object::batches_within, unpack::ChainReader};
use crate::{
    catalog::{RestorePoint, list_restore_points},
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
        let mut found = self.salvage_from_objects(&offsets, leader_epoch).await?;
        if found.is_none() {
            found = self.salvage_from_packs(&offsets, leader_epoch).await?;
        }
        // A clone of this cluster can have other records with the same offsets and epoch (safety rule 22).
        self.archive.bucket.verify_owner().await?;
        Ok(found)
    }

    async fn salvage_from_objects(
        &self,
        offsets: &Range<i64>,
        leader_epoch: i32,
    ) -> Result<Option<Bytes>, TierError> {
        let history =
            if_readable(self.read_history_within(offsets.start..offsets.start.saturating_add(1)).await)?;
        for segment in history.unwrap_or_default().objects_with(offsets.start) {
            let batches = if_readable(self.read_object_from(&segment, offsets.start).await)?;
            if let Some(copy) = batches.and_then(|batches| exact_copy(&batches, offsets, leader_epoch)) {
                return Ok(Some(copy));
            }
        }
        Ok(None)
    }

    async fn salvage_from_packs(
        &self,
        offsets: &Range<i64>,
        leader_epoch: i32,
    ) -> Result<Option<Bytes>, TierError> {
        let (bucket, mut tried) = (&self.archive.bucket, BTreeSet::new());
        for time_ms in list_restore_points(bucket).await?.into_iter().rev() {
            let Some(point) = RestorePoint::read_if_consistent(bucket, time_ms).await? else { continue };
            let end = point.end_of(self.folder);
            if end <= offsets.start && point.records.damaged.is_empty() {
                // The records are newer than this and all earlier restore points.
                break;
            }
            if let Some((chain, tail)) = point.records.tail_of(self.folder)
                && (tail.start..end).contains(&offsets.start)
                && tried.insert(chain.id)
            {
                let read = ChainReader::open(bucket, chain, &[]).await?.read(self.folder, offsets).await;
                if let Some(copy) =
                    if_readable(read)?.and_then(|read| exact_copy(&read.batches, offsets, leader_epoch))
                {
                    return Ok(Some(copy));
                }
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
