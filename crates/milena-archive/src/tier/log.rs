//! One replica's view of its partition's records in the bucket. It is shared by the partition's tiering task
//! ([`Keeper`](super::Keeper)) and readers.

use std::sync::{
    Arc, OnceLock,
    atomic::{AtomicBool, AtomicI64, Ordering},
};

use bytes::Bytes;
use parking_lot::{Mutex, RwLock};
use tokio::sync::Notify;
use uuid::Uuid;

use super::{Archive, TierError, audit::AuditState, pins::Pins};
use crate::{bucket::Bucket, layout::PartitionFolder, manifest::Manifest, pages::PageId};

/// The topic in another cluster from which a restored or copied partition gets its first records.
#[derive(Clone)]
pub struct Origin {
    /// The other cluster's bucket and prefix.
    pub bucket: Bucket,
    /// The topic ID in the other cluster.
    pub topic_id: Uuid,
    /// Only segments that were uploaded by this time are restored, in milliseconds since the Unix epoch.
    /// `None` restores all segments.
    pub moment_ms: Option<i64>,
    /// Sequence number of the consistent restore point to take the records from, if there is one. It takes
    /// precedence over `moment_ms`.
    pub sequence: Option<u64>,
}

/// The part of one replica's log that is in the bucket.
pub struct ArchivedLog {
    pub(super) archive: Arc<Archive>,
    pub(super) folder: PartitionFolder,
    pub(super) origin: OnceLock<Box<Origin>>,
    /// The partition's newest known manifest (its list of segments in the bucket), with the leader epoch in
    /// which this broker read or wrote it.
    published: RwLock<Option<(i32, Arc<Manifest>)>>,
    /// The log start offset that a DeleteRecords request asked for and that may not be written to the
    /// manifest yet, or 0 if no request is pending.
    wanted_start: AtomicI64,
    /// Whether a read found a segment missing from the bucket of the original cluster, which this cluster was
    /// restored or copied from.
    pub(super) misses_borrowed: AtomicBool,
    pub(super) work: Notify,
    pub(super) pins: Pins,
    pub(super) audit: AuditState,
    /// The pages that have left their trees since the keeper's last round.
    pub(super) replaced_pages: Mutex<Vec<PageId>>,
    listener: OnceLock<Box<dyn Fn() + Send + Sync>>,
    trouble: Mutex<Option<Box<TierError>>>,
}

impl ArchivedLog {
    /// Creates a log whose manifest has not been read yet.
    pub fn new(archive: Arc<Archive>, folder: PartitionFolder) -> Arc<ArchivedLog> {
        Arc::new(ArchivedLog {
            archive,
            folder,
            origin: OnceLock::new(),
            published: RwLock::default(),
            wanted_start: AtomicI64::new(0),
            misses_borrowed: AtomicBool::new(false),
            work: Notify::new(),
            pins: Pins::default(),
            audit: AuditState::default(),
            replaced_pages: Mutex::default(),
            listener: OnceLock::new(),
            trouble: Mutex::default(),
        })
    }

    /// Returns whether the partition starts with the records of another cluster.
    pub fn has_origin(&self) -> bool {
        self.origin.get().is_some()
    }

    /// Sets the topic in another cluster from which the partition gets its first records, as for a restore.
    /// It has no effect if the partition already has a manifest in the bucket. Later calls do nothing.
    pub fn set_origin(&self, origin: Origin) {
        let _ = self.origin.set(Box::new(origin));
    }

    /// Sets the callback that wakes waiting readers when more data may be available, or when
    /// [`ArchivedLog::trouble`] has a new error. Later calls do nothing.
    pub fn set_reader_wakeup(&self, listener: impl Fn() + Send + Sync + 'static) {
        let _ = self.listener.set(Box::new(listener));
    }

    pub(super) fn wake_readers(&self) {
        if let Some(listener) = self.listener.get() {
            listener();
        }
    }

    /// Returns the newest manifest that this broker has seen as leader, with its leader epoch at the time.
    /// If it [is paged](Manifest::is_paged), use [`ArchivedLog::segment_at`] to find a segment.
    pub fn manifest(&self) -> Option<(i32, Arc<Manifest>)> {
        self.published.read().clone()
    }

    pub(super) fn publish_to_readers(&self, leader_epoch: i32, manifest: Arc<Manifest>) {
        *self.published.write() = Some((leader_epoch, manifest));
        self.wake_readers();
    }

    /// Clears the cached manifest, the last error and any pending DeleteRecords offset. They become stale
    /// once another broker leads the partition.
    pub fn forget(&self) {
        *self.published.write() = None;
        *self.trouble.lock() = None;
        self.wanted_start.store(0, Ordering::Release);
    }

    /// Returns the log start offset requested by DeleteRecords, or 0 if no request is pending.
    pub fn wanted_start(&self) -> i64 {
        self.wanted_start.load(Ordering::Acquire)
    }

    /// Requests the deletion of the records below `offset`. The partition's tiering task removes them from
    /// the manifest and then from the disks.
    pub fn delete_records(&self, offset: i64) {
        self.wanted_start.fetch_max(offset, Ordering::AcqRel);
        self.wake_keeper();
    }

    /// Marks the DeleteRecords request for `offset` as done. Call this once the manifest's start offset has
    /// reached `offset`.
    pub(super) fn note_deleted(&self, offset: i64) {
        let _ = self.wanted_start.compare_exchange(offset, 0, Ordering::AcqRel, Ordering::Acquire);
    }

    /// Wakes the partition's [`Keeper`](super::Keeper), because there may be segments to upload or delete.
    pub fn wake_keeper(&self) {
        self.work.notify_one();
    }

    /// Waits until the partition may have segments to upload or delete.
    pub async fn until_work(&self) {
        self.work.notified().await;
    }

    /// Returns the error of the last attempt to upload, expire or compact the partition's segments, if it
    /// failed.
    pub fn trouble(&self) -> Option<TierError> {
        self.trouble.lock().as_deref().cloned()
    }

    pub(super) fn set_last_error(&self, error: Option<&TierError>) {
        *self.trouble.lock() = error.cloned().map(Box::new);
        if error.is_some() {
            self.wake_readers();
        }
    }

    /// Reads the producer state snapshot that covers the records below `offset` from the bucket. The result
    /// is empty if the partition's manifest lists no segments, and `None` if there is no manifest.
    ///
    /// # Errors
    /// A bucket request failed.
    pub async fn read_producers_before(&self, offset: i64) -> Result<Option<Bytes>, TierError> {
        let _turn = self.archive.manifests.acquire().await;
        let Some((manifest, _)) = Manifest::read_head(&self.archive.bucket, self.folder).await? else {
            return Ok(None);
        };
        match self
            .segment_at(&manifest, offset.saturating_sub(1))
            .await?
            .as_ref()
            .or(manifest.segments.last())
        {
            Some(segment) => self
                .archive
                .read_producers(&self.archive.object(self.folder, &manifest, segment)?)
                .await
                .map(Some),
            None => Ok(Some(Bytes::new())),
        }
    }
}
