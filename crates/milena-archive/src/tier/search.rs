//! Timestamp lookups in tiered records (ListOffsets). The manifest and the index narrow a lookup to one
//! chunk.

use std::{cmp::Reverse, ops::ControlFlow, ops::Range, sync::Arc};

use milena_records::{Batches, MAX_LENGTH};
use milena_storage::TimestampOffset;

use super::{
    ArchivedLog, TierError,
    archive::Object,
    object::{Chunk, Index},
    run_blocking,
};
use crate::manifest::{Manifest, Segment};

impl ArchivedLog {
    /// Returns the first record within `offsets` whose timestamp is at least `time_ms`.
    ///
    /// # Errors
    /// A bucket request failed, or an object is missing or damaged.
    pub async fn offset_for_time(
        &self,
        manifest: &Manifest,
        offsets: Range<i64>,
        time_ms: i64,
    ) -> Result<Option<TimestampOffset>, TierError> {
        let (mut loaded, mut left) = (Arc::new(manifest.clone()), offsets.clone());
        loop {
            let may_match = |segment: &Segment| overlaps(segment, &left) && segment.newest_ms >= time_ms;
            let Some(segment) = self.pages().load_first(&mut loaded, may_match).await? else {
                return Ok(None);
            };
            left.start = segment.end;
            let (object, index) = self.open(manifest, &segment).await?;
            for chunk in
                object.chunks(&index, offsets.start).iter().filter(|chunk| chunk.newest_ms >= time_ms)
            {
                let mut found = None;
                let first = |record| {
                    found = Some(record);
                    ControlFlow::Break(())
                };
                self.each_record_from(&object, chunk, &offsets, time_ms, first).await?;
                if found.is_some() {
                    return Ok(found);
                }
            }
        }
    }

    /// Returns the first record with the largest timestamp within `offsets`, if that is at least `time_ms`
    /// (KIP-734).
    ///
    /// # Errors
    /// As [`ArchivedLog::offset_for_time`].
    pub async fn newest_record(
        &self,
        manifest: &Manifest,
        offsets: Range<i64>,
        time_ms: i64,
    ) -> Result<Option<TimestampOffset>, TierError> {
        let mut best: Option<TimestampOffset> = None;
        let floor =
            |best: &Option<TimestampOffset>| best.map_or(time_ms, |best| best.timestamp.saturating_add(1));
        // Search the segments, and the chunks within each segment, in descending order of their largest
        // timestamp. The first chunk searched then has the result, unless its newest record has been deleted.
        let mut left = Arc::new(manifest.clone());
        loop {
            let newest_ms = largest_timestamp(&left, &offsets);
            let Some(newest_ms) = newest_ms.filter(|newest_ms| *newest_ms >= floor(&best)) else { break };
            let is_newest = |segment: &Segment| overlaps(segment, &offsets) && segment.newest_ms >= newest_ms;
            let Some(segment) = self.pages().load_first(&mut left, is_newest).await? else { continue };
            Arc::make_mut(&mut left).segments.retain(|other| *other != segment);
            let (object, index) = self.open(manifest, &segment).await?;
            let mut chunks = object.chunks(&index, offsets.start).to_vec();
            chunks.sort_by_key(|chunk| Reverse(chunk.newest_ms));
            for chunk in &chunks {
                let from_ms = floor(&best);
                if chunk.newest_ms < from_ms {
                    break;
                }
                let newer = |record: TimestampOffset| {
                    if record.timestamp >= floor(&best) {
                        best = Some(record);
                    }
                    ControlFlow::Continue(())
                };
                self.each_record_from(&object, chunk, &offsets, from_ms, newer).await?;
            }
        }
        Ok(best)
    }

    pub(super) async fn open(
        &self,
        manifest: &Manifest,
        segment: &Segment,
    ) -> Result<(Object, Index), TierError> {
        let object = self.archive.object(self.folder, manifest, segment)?;
        let _turn = self.archive.manifests.acquire().await;
        let index = self.archive.read_index(&object).await.inspect_err(|error| {
            self.note_missing(segment, error);
        })?;
        Ok((object, index))
    }

    /// Reads one chunk (a byte range of a segment in the bucket), and visits its records that are within
    /// `offsets` and have a timestamp of at least `time_ms`.
    async fn each_record_from(
        &self,
        object: &Object,
        chunk: &Chunk,
        offsets: &Range<i64>,
        time_ms: i64,
        mut visit: impl FnMut(TimestampOffset) -> ControlFlow<()>,
    ) -> Result<(), TierError> {
        let _turn = self.archive.readers.acquire().await;
        let bytes = self.archive.read_served(object, chunk, offsets.start).await?;
        let mut flow = ControlFlow::Continue(());
        run_blocking(|| {
            let batches = Batches::new(&bytes).map_while(Result::ok);
            for batch in batches.filter(|batch| batch.corrected_header().max_timestamp >= time_ms) {
                let leader_epoch = Some(batch.header.partition_leader_epoch).filter(|epoch| *epoch >= 0);
                let read = batch.each_record(MAX_LENGTH, |record| {
                    if offsets.contains(&record.offset) && record.timestamp >= time_ms {
                        flow = visit(TimestampOffset {
                            offset: record.offset,
                            timestamp: record.timestamp,
                            leader_epoch,
                        });
                    }
                    flow
                });
                if read.is_err() {
                    // As for a local log, fall back to the header of a batch whose records cannot be read.
                    let offset = batch.header.base_offset.max(offsets.start);
                    flow = visit(TimestampOffset {
                        offset,
                        timestamp: batch.header.max_timestamp,
                        leader_epoch,
                    });
                }
                if flow.is_break() {
                    break;
                }
            }
        });
        Ok(())
    }
}

fn overlaps(segment: &Segment, offsets: &Range<i64>) -> bool {
    segment.start.max(offsets.start) < segment.end.min(offsets.end)
}

fn largest_timestamp(manifest: &Manifest, offsets: &Range<i64>) -> Option<i64> {
    let all = manifest.segments.iter().copied().chain(manifest.pages.iter().map(|page| page.as_segment()));
    all.filter(|segment| overlaps(segment, offsets)).map(|segment| segment.newest_ms).max()
}
