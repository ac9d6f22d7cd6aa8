//! Writing one object: the batches as they come, then what is known of them.

use std::{ops::Range, sync::Arc};

use bytes::Bytes;
use milena_storage::LogReader;

use super::{
    ArchivedLog, TierError, aside,
    object::{CHUNK_BYTES, Index},
    to_u64,
};
use crate::{bucket::Upload, layout::ObjectId, manifest::Segment};

/// An object on its way to the bucket, which no manifest names yet.
pub(super) struct Writer<'a> {
    log: &'a ArchivedLog,
    id: ObjectId,
    upload: Upload,
    pub(super) index: Index,
}

impl<'a> Writer<'a> {
    pub(super) fn new(log: &'a ArchivedLog, first_offset: i64, leader_epoch: i32) -> Writer<'a> {
        let id = ObjectId { first_offset, leader_epoch, random: rand::random() };
        Writer {
            log,
            id,
            upload: log.archive.bucket.upload(&log.folder.segment(id)),
            index: Index::default(),
        }
    }

    /// Adds whole batches, and answers the offset behind them; none where there are none.
    pub(super) async fn add(&mut self, batches: Bytes) -> Result<Option<i64>, TierError> {
        let end = aside(|| self.index.add_batches(&batches))
            .map_err(|error| TierError::Local(format!("damaged records are not copied: {error}")))?;
        let archive = &self.log.archive;
        if end.is_some() {
            archive.counters.copy.count_wait(archive.copy_quota.take(to_u64(batches.len())).await);
            self.upload.write(batches).await?;
        }
        Ok(end)
    }

    /// Adds what the log on disk has within `offsets`.
    pub(super) async fn add_from(
        &mut self,
        reader: &Arc<LogReader>,
        offsets: Range<i64>,
    ) -> Result<(), TierError> {
        // Before the batches are read: a cleaning may take both meanwhile.
        self.index.aborted = aside(|| reader.aborted(offsets.start, offsets.end))?;
        let epochs = reader.epochs();
        let begun = epochs.iter().take_while(|one| one.start_offset <= offsets.start).count();
        let within =
            epochs.iter().skip(begun.saturating_sub(1)).take_while(|one| one.start_offset < offsets.end);
        self.index.epochs = within.map(|one| (one.epoch, one.start_offset.max(offsets.start))).collect();
        let mut next = Some(offsets.start);
        while let Some(offset) = next.filter(|next| *next < offsets.end) {
            let read = aside(|| reader.read(offset, CHUNK_BYTES, offsets.end, true))?;
            next = self.add(read.bytes).await?;
        }
        Ok(())
    }

    /// Ends the object, which serves the offsets up to `end`.
    pub(super) async fn finish(
        mut self,
        end: i64,
        producers: &[u8],
        copied_ms: i64,
    ) -> Result<Segment, TierError> {
        let (rest, index_bytes) = self.index.encode_with(producers);
        self.upload.write(rest.into()).await?;
        self.upload.finish().await?;
        Ok(Segment {
            id: self.id,
            start: self.id.first_offset,
            end,
            bytes: self.index.bytes(),
            index_bytes,
            producer_bytes: u32::try_from(producers.len()).unwrap_or(u32::MAX),
            newest_ms: self.index.newest_ms(),
            copied_ms,
            origin: None,
        })
    }
}
