//! Reads a partition's records from this cluster's newest restore point.

use std::{ops::Range, sync::Arc, time::Instant};

use bytes::Bytes;
use milena_records::Batches;
use tokio::sync::{Mutex, SemaphorePermit};
use tracing::error;

use super::{Archive, ArchivedLog, HistoryEnd, LocalLog, TierError, origin::Source};
use crate::{
    catalog::{History, RestorePoint},
    manifest::{Manifest, Segment},
};

/// How far the bucket's copies of a partition reach.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct BucketEnds {
    /// The end of the tiered segments, if there are any.
    pub segments: Option<HistoryEnd>,
    /// The time of the newest restore point in milliseconds, and the partition's end in it, if it has records.
    pub restore_point: Option<(i64, HistoryEnd)>,
}

/// The newest restore point, and when the search for it began. Partitions that are elected together share it.
#[derive(Default)]
pub(super) struct NewestPoint(Mutex<Option<(Instant, Arc<Source>)>>);

impl NewestPoint {
    /// Frees the memory and the downloaded packs, unless a partition reads them.
    pub(super) fn close_idle(&self) {
        if let Ok(mut shared) = self.0.try_lock() {
            shared.take_if(|(_, source)| Arc::strong_count(source) == 1);
        }
    }
}

impl Archive {
    /// Returns a restore point that was the newest at some time after `since`.
    async fn newest_point(&self, since: Instant) -> Result<Arc<Source>, TierError> {
        let mut shared = self.newest.0.lock().await;
        if let Some((_, source)) = shared.as_ref().filter(|(began, _)| *began > since) {
            return Ok(source.clone());
        }
        let (began, point) = (Instant::now(), RestorePoint::newest_consistent(&self.bucket, None).await?);
        if point.is_none() {
            self.verify_prefix().await?;
        }
        let known = shared.take().map(|(_, source)| source).filter(|source| source.is_intact(point.as_ref()));
        let source = known.unwrap_or_else(|| Arc::new(Source::new(point)));
        *shared = Some((began, source.clone()));
        Ok(source)
    }
}

/// The readable records of one partition in a restore point.
pub(super) struct Backup<'a> {
    /// The log start offset and the partition's own objects. `None` if `restore-points.json` lacks them.
    pub(super) objects: Option<Manifest>,
    /// The offset from which packs continue the objects, and their batches.
    pub(super) packed: (i64, Bytes),
    pub(super) end: HistoryEnd,
    /// Limits the number of partitions that have records in memory.
    _turn: Option<SemaphorePermit<'a>>,
}

impl ArchivedLog {
    /// Like [`Archive::newest_point`], but skips restore points that refer to an earlier one for this partition.
    pub(super) async fn newest_point(&self, since: Instant) -> Result<Arc<Source>, TierError> {
        let mut source = self.archive.newest_point(since).await?;
        while let Some(time_ms) = source.point.as_ref().and_then(|point| point.earlier_time_of(self.folder)) {
            let _turn = self.archive.readers.acquire().await;
            let earlier = RestorePoint::newest_consistent(&self.archive.bucket, Some(time_ms)).await?;
            source = Arc::new(Source::new(earlier));
        }
        Ok(source)
    }

    /// Reads how far the partition reaches in the bucket. Any replica may call this.
    ///
    /// # Errors
    /// A bucket request failed, or the manifest is damaged.
    pub async fn read_ends(&self) -> Result<BucketEnds, TierError> {
        let since = Instant::now();
        let manifest = {
            let _turn = self.archive.manifests.acquire().await;
            Manifest::read_head(&self.archive.bucket, self.folder).await?
        };
        let manifest = manifest.map(|(manifest, _)| manifest).filter(|one| !one.segments.is_empty());
        let source = self.newest_point(since).await?;
        let end = self.read_backup(&source, i64::MAX).await?.map(|backup| backup.end);
        Ok(BucketEnds {
            segments: manifest.as_ref().map(HistoryEnd::of_manifest),
            restore_point: source.point.as_ref().map(|point| point.time_ms).zip(end),
        })
    }

    /// Gives a partition that a restore point saves an entry in the control plane, even if it has no manifest.
    /// The entry tells later leaders that the bucket may have records that they lack (safety rule 20).
    pub fn record_backup(&self, local: &dyn LocalLog) {
        if !local.remote().was_backed_up()
            && let Some((leader_epoch, manifest)) = self.manifest()
            && manifest.segments.is_empty()
        {
            local.propose_backed_up(leader_epoch);
            self.archive.proposals.notify_one();
        }
    }

    /// Returns the offset at which this leader's history passes from `leader_epoch` to a later epoch.
    pub fn end_of_epoch(&self, local: &dyn LocalLog, leader_epoch: i32) -> Option<i64> {
        let on_disk = local.reader().epochs().into_iter().find(|one| one.epoch > leader_epoch);
        let tiered = self.manifest()?.1.epoch_end(leader_epoch).map(|(_, end)| end);
        tiered.into_iter().chain(on_disk.map(|one| one.start_offset)).min()
    }

    /// Checks whether this leader has a record of another epoch in place of the newest restore point's last
    /// record, and returns the start offset of that epoch. Unlike [`ArchivedLog::end_of_epoch`], this notices a
    /// log from a history that an earlier election had abandoned. The restore point is looked up after `since`.
    ///
    /// # Errors
    /// A bucket request failed.
    pub async fn find_replaced(
        &self,
        local: &dyn LocalLog,
        since: Instant,
    ) -> Result<Option<i64>, TierError> {
        let source = self.newest_point(since).await?;
        let Some(end) = self.read_backup(&source, i64::MAX).await?.map(|backup| backup.end) else {
            return Ok(None);
        };
        let reader = local.reader();
        let epochs: Vec<(i32, i64)> = match end.offset > reader.log_start_offset() {
            true => reader.epochs().iter().map(|one| (one.epoch, one.start_offset)).collect(),
            false => self.manifest().ok_or(TierError::Changed)?.1.epochs.clone(),
        };
        let own = epochs.into_iter().rfind(|(_, start)| *start < end.offset);
        Ok(own.filter(|(epoch, _)| *epoch != end.last_epoch).map(|(_, start)| start))
    }

    /// Returns `None` if the restore point has no readable record of this partition. The result may lack objects
    /// below offset `from`.
    pub(super) async fn read_backup(
        &self,
        source: &Source,
        from: i64,
    ) -> Result<Option<Backup<'_>>, TierError> {
        let Some(point) = source.point.as_ref().filter(|point| point.end_of(self.folder) > 0) else {
            return Ok(None);
        };
        let own_end =
            point.records.tail_of(self.folder).map_or(point.end_of(self.folder), |(_, tail)| tail.start);
        let mut history = self
            .skip_damage(self.read_history_within(from.min(own_end.saturating_sub(1))..own_end).await)
            .await?;
        let mut objects = history.as_ref().and_then(|history| history.at(point.catalog.sequence?));
        if objects.is_none() {
            self.archive.verify_prefix().await?;
        }
        let (_turn, mut packed) = (self.archive.readers.acquire().await.ok(), (0, Bytes::new()));
        if let Some((chain, tail)) = point.records.tail_of(self.folder)
            && let Some(reader) = source.open_chain(&self.archive.bucket, chain, &self.archive).await?
        {
            let (batches, result) =
                reader.read_intact(self.folder, &(tail.start..point.end_of(self.folder))).await;
            self.skip_damage(result).await?;
            packed = (tail.start, batches);
        }
        let mut end = end_of(&packed.1);
        let mut below = i64::MAX;
        while end.is_none()
            && let Some(listed) = &objects
        {
            let Some(segment) = listed.segments.iter().rfind(|segment| segment.start < below).copied() else {
                break;
            };
            (end, below) =
                (self.skip_damage(self.read_end(listed, &segment).await).await?.flatten(), segment.start);
            if end.is_none()
                && let Some(mut history) = history.take()
            {
                // The preceding objects may be in pages.
                self.pages().load_readable(&mut history, |_| true).await?;
                objects = point.catalog.sequence.and_then(|sequence| history.at(sequence));
            }
        }
        Ok(end.map(|end| Backup { objects, packed, end, _turn }))
    }

    /// Reads `restore-points.json` with the pages that overlap `offsets`. Any replica may call this.
    pub(super) async fn read_history_within(&self, offsets: Range<i64>) -> Result<History, TierError> {
        let _turn = self.archive.manifests.acquire().await;
        let (mut history, _) = History::read_head(&self.archive.bucket, self.folder).await?;
        self.pages().load(&mut history, |page| page.overlaps(&offsets)).await?;
        if history.lost_pages().any(|page| page.overlaps(&offsets)) {
            Box::pin(history.load_surviving(self.pages())).await?;
        }
        Ok(history)
    }

    async fn read_end(&self, objects: &Manifest, segment: &Segment) -> Result<Option<HistoryEnd>, TierError> {
        let (object, index) = self.open(objects, segment).await?;
        let Some(chunk) = object.chunks(&index, 0).last() else { return Ok(None) };
        Ok(end_of(&self.archive.read_served(&object, chunk, 0).await?))
    }

    /// Returns `None` if an object is missing or damaged, because waiting would not bring it back.
    pub(super) async fn skip_damage<T>(&self, read: Result<T, TierError>) -> Result<Option<T>, TierError> {
        match read {
            Err(error @ (TierError::Missing(_) | TierError::Damaged { .. })) => {
                // An unmounted volume is no damage.
                self.archive.verify_prefix().await?;
                error!(partition = %self.folder, %error, "DAMAGE: part of the newest restore point is unreadable");
                Ok(None)
            }
            read => read.map(Some),
        }
    }
}

fn end_of(batches: &[u8]) -> Option<HistoryEnd> {
    let header = Batches::new(batches).map_while(Result::ok).last()?.header;
    Some(HistoryEnd { last_epoch: header.partition_leader_epoch, offset: header.next_offset() })
}
