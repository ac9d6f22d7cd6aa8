//! The keeper: a partition leader's task that uploads, expires and compacts segments in the bucket. Each call
//! of [`Keeper::run_round`] does the work that is due. Only the keeper changes the contents of the manifest, the
//! object that lists the partition's segments in the bucket.
//!
//! Every manifest change is a compare-and-swap on the version that the keeper last read or wrote. If a change
//! fails, the keeper rereads the manifest and abandons the objects that it had uploaded but not yet listed:
//! it never adds them later. This makes it safe to delete orphaned objects. If the manifest lists an object
//! neither before nor after a successful change, no later manifest can list it, so that change may schedule
//! the object's deletion (safety rule 19). The exception is an object that a restore point lists, which the
//! keeper may still [adopt](super::adopt) and never treats as orphaned.

use std::{
    collections::BTreeMap,
    ops::Range,
    pin::pin,
    sync::{Arc, atomic::Ordering},
};

use milena_crds::partition::RemoteData;
use milena_storage::{Log, LogReader, StorageError};
use tracing::{debug, info, warn};

use super::{
    ArchivedLog, PageStore, Policy, RemoteTracker, RestoreHold, TierError,
    adopt::CopyStep,
    compact::RewriteState,
    plan::{self, Expiry, delete_at_ms},
    run_blocking,
    upload::{epochs_within, upload_segment},
};
use crate::{
    bucket::{BucketError, Version},
    layout::PartitionFolder,
    manifest::{Manifest, Segment},
    pages::{PageId, PageRef, Step},
};

/// Number of consecutive compare-and-swap conflicts on the manifest at which the bucket is reported as
/// unavailable. A normal leader change causes only 1 or 2 conflicts.
const MAX_LOST_RACES: u32 = 5;
/// Number of consecutive failed rounds at which a compaction is abandoned. It may have run for hours, but it
/// blocks the compaction of other partitions.
const MAX_FAILED_ROUNDS: u32 = 5;

/// The local replica that a [`Keeper`] works on.
pub trait LocalLog: Send + Sync {
    /// Returns a reader for the replica's local log.
    fn reader(&self) -> Arc<LogReader>;
    /// Returns whether the replica leads in `leader_epoch`.
    fn leads_in(&self, leader_epoch: i32) -> bool;
    /// Returns the last stable offset: all records below it are committed and outside open transactions.
    fn stable_end(&self) -> i64;
    /// Returns the producer state as of `offset`, in the format of a `.snapshot` file.
    fn producers_at(&self, offset: i64) -> Vec<u8>;
    /// Deletes the records below `offset` from the disks of all replicas, provided that this replica leads in
    /// `leader_epoch`.
    fn drop_below(&self, leader_epoch: i32, offset: i64);
    /// Returns whether a new replica would skip records if the log started at `offset`, and may do so now (safety
    /// rule 25).
    fn may_shorten_to(&self, offset: i64) -> bool;
    /// Discards all local records and sets the log start and end offsets to `offset`. Does nothing unless
    /// this replica leads in `leader_epoch` and the log still ends at `log_end`. Returns whether the log was
    /// reset.
    fn go_on_from(&self, leader_epoch: i32, log_end: i64, offset: i64) -> bool;
    /// Tells the replica that its log has been reconciled with the bucket, which ends its hold.
    fn note_start_known(&self, leader_epoch: i32);
    /// Returns whether the local log may lack records that the bucket has. The replica then serves nobody.
    fn is_held(&self) -> bool;
    /// Runs `edit` on a held log. If the records change, all of them count as committed.
    ///
    /// # Errors
    /// The error of `edit`, or [`TierError::Changed`] unless the replica is held and leads in `leader_epoch`.
    fn edit_held_log(
        &self,
        leader_epoch: i32,
        edit: &mut dyn FnMut(&mut Log) -> Result<(), StorageError>,
    ) -> Result<(), TierError>;
    /// Returns whether compaction may remove records from the local log.
    fn is_compacted(&self) -> bool;
    /// Returns whether the partition is mirrored from another cluster. Mirroring can move the log start
    /// offset past the manifest's end offset.
    fn is_mirrored(&self) -> bool;
    /// Returns the tracker that says whether the partition has records in the bucket, as far as this replica
    /// knows.
    fn remote(&self) -> RemoteTracker;
    /// Asks the control plane to store `data`, which says whether the partition has records in the bucket.
    /// [`Self::remote`] returns the new state only after it is stored.
    fn propose_remote(&self, leader_epoch: i32, data: RemoteData);
    /// Asks the control plane to store the state of [`RemoteTracker::propose_backed_up`].
    fn propose_backed_up(&self, leader_epoch: i32);
}

/// The leader's task that uploads, expires and compacts one partition's segments in the bucket during one
/// leader epoch.
pub struct Keeper {
    pub(super) log: Arc<ArchivedLog>,
    pub(super) local: Arc<dyn LocalLog>,
    pub(super) leader_epoch: i32,
    held: Option<Held>,
    /// Time of the next search for orphaned objects.
    pub(super) sweep_at_ms: i64,
    pub(super) has_swept: bool,
    /// The pages that have left their trees, each with its earliest deletion time. If this keeper ends first, a
    /// later sweep finds them.
    pub(super) unused_pages: BTreeMap<PageId, i64>,
    /// Number of manifest writes that lost a race since the last one that succeeded.
    lost_races: u32,
    /// Number of rounds that failed since the last one that succeeded.
    failed_rounds: u32,
    /// Earliest time of the next compaction or merge.
    pub(super) clean_at_ms: i64,
    pub(super) rewrite_state: RewriteState,
    /// The offset up to which this leader has compacted the records after a [`RestoreHold`](super::RestoreHold).
    pub(super) newer_cleaned_to: i64,
    /// A restored cluster copies the original cluster's segments to its own bucket prefix, newest first. This
    /// is how far that has got: segments that start below this offset still have to be copied. Later segments
    /// were copied, or were skipped after an error.
    pub(super) borrowed_below: i64,
    /// The value of `Archive::audit_round` at this partition's last audit.
    pub(super) audited_round: u64,
    /// The end offset of the last adopted object. Each object is adopted only once, because a repair may have
    /// removed it from the manifest since.
    pub(super) adopted_to: i64,
}

/// The last known manifest in the bucket.
struct Held {
    manifest: Arc<Manifest>,
    /// The version of the manifest object, for compare-and-swap. `None` if the bucket has no manifest.
    version: Option<Version>,
    /// The number of times that the local log had been truncated when it was compared with the manifest.
    truncations: u64,
}

impl Keeper {
    /// Creates the task that uploads, expires and compacts segments for a replica that leads in
    /// `leader_epoch`.
    pub fn new(log: Arc<ArchivedLog>, local: Arc<dyn LocalLog>, leader_epoch: i32) -> Keeper {
        Keeper {
            audited_round: log.archive.audit_round.load(Ordering::Acquire),
            log,
            local,
            leader_epoch,
            held: None,
            sweep_at_ms: 0,
            has_swept: false,
            unused_pages: BTreeMap::new(),
            lost_races: 0,
            failed_rounds: 0,
            clean_at_ms: 0,
            rewrite_state: RewriteState::Idle,
            newer_cleaned_to: 0,
            borrowed_below: i64::MAX,
            adopted_to: 0,
        }
    }

    /// Runs the work that is due for this partition in the bucket: uploading at most one segment, applying
    /// retention, and one step of compaction. Returns whether there may be more work. Cancel safe.
    ///
    /// # Errors
    /// The reason why the work ended early. No data is lost.
    pub async fn run_round(&mut self, policy: &Policy) -> Result<bool, TierError> {
        let done = self.work(policy).await;
        let is_trouble = |error: &&TierError| !matches!(error, TierError::Changed);
        self.log.set_last_error(done.as_ref().err().filter(is_trouble));
        self.failed_rounds = if done.is_err() { self.failed_rounds.saturating_add(1) } else { 0 };
        if self.failed_rounds >= MAX_FAILED_ROUNDS {
            self.rewrite_state.release_permit();
        }
        if done.is_err() {
            // The failure may have left an uploaded object that no manifest lists, so schedule a search for
            // such objects.
            self.sweep_at_ms = self.sweep_at_ms.min(policy.now_ms.saturating_add(policy.delete_delay_ms));
        }
        done
    }

    async fn work(&mut self, policy: &Policy) -> Result<bool, TierError> {
        if self.held.as_ref().is_none_or(|held| held.truncations != self.local.reader().truncations())
            || self.log.archive.bucket.fenced().is_some()
        {
            self.held = None;
            self.rewrite_state.release_permit();
            self.reconcile(policy).await.inspect_err(|_| self.held = None)?;
        }
        self.record_completed_restore(policy).await?;
        self.expire(policy).await?;
        self.propose_remote_state(policy)?;
        self.drop_local(policy).await?;
        let copied = self.copy_next(policy).await?;
        self.convert_to_pages().await?;
        let repaired = self.audit(policy).await?;
        self.release_pins(policy).await?;
        self.sweep(policy).await?;
        let deleted = self.delete_retired(policy).await? | self.delete_unused_pages(policy).await?;
        self.refresh_origin_segments().await?;
        let cleaned = self.copy_borrowed(policy).await? || self.rewrite(policy, copied).await?;
        Ok(copied || repaired || deleted || cleaned)
    }

    pub(super) fn manifest(&self) -> Result<Arc<Manifest>, TierError> {
        self.held.as_ref().map(|held| held.manifest.clone()).ok_or(TierError::Changed)
    }

    /// Caches a manifest that was compared with the log after this many truncations.
    pub(super) fn cache_manifest(&mut self, manifest: Manifest, version: Option<Version>, truncations: u64) {
        self.held = Some(Held { manifest: Arc::new(manifest), version, truncations });
    }

    /// Returns whether the manifest has been written to the bucket.
    pub(super) fn has_stored_manifest(&self) -> bool {
        self.held.as_ref().is_some_and(|held| held.version.is_some())
    }

    /// Checks that the bucket still has the cached manifest. If not, the next round starts by reading it.
    pub(super) async fn confirm_manifest(&mut self) -> Result<(), TierError> {
        let _turn = self.log.archive.manifests.acquire().await;
        let stored = Manifest::read_head(&self.log.archive.bucket, self.log.folder).await?;
        self.held.take_if(|held| stored.is_none_or(|(stored, _)| stored != *held.manifest));
        self.manifest().map(drop)
    }

    /// Records that the log still continues the manifest after this keeper has truncated it.
    pub(super) fn note_own_truncations(&mut self) {
        self.held.iter_mut().for_each(|held| held.truncations = self.local.reader().truncations());
    }

    /// Writes `next` as the partition's manifest, by compare-and-swap on the last known version.
    pub(super) async fn publish(&mut self, mut next: Manifest) -> Result<(), TierError> {
        // Forget the cached manifest until the write is confirmed. If the response is lost or the future is
        // canceled, it is unknown which manifest the bucket has.
        let held = self.held.take().ok_or(TierError::Changed)?;
        if !self.local.leads_in(self.leader_epoch) || self.local.reader().truncations() != held.truncations {
            return Err(TierError::Changed);
        }
        (next.leader_epoch, next.sequence) = (self.leader_epoch, held.manifest.sequence.wrapping_add(1));
        let remote = self.local.remote();
        if let Some(state) = remote.recorded().filter(|_| remote.is_present()) {
            next.remote_version = state.version;
        }
        let (archive, name) = (&self.log.archive, self.log.folder.manifest());
        let _turn = archive.manifests.acquire().await;
        if held.version.is_none() {
            archive.verify_prefix().await?;
            next.takeover = archive.bucket.takeover();
        }
        let replaced_pages = std::mem::take(&mut next.loaded);
        if next.is_paged() || archive.paging.should_convert(&next) {
            next.validate().map_err(|reason| TierError::Local(format!("cannot write {name}: {reason}")))?;
            self.log.write_pages(next.split(archive.paging.size())).await?;
        }
        let version = match archive.bucket.put_if(&name, next.encode().into(), held.version.as_ref()).await {
            Err(BucketError::LostRace | BucketError::NotFound) => {
                self.lost_races = self.lost_races.saturating_add(1);
                let contended = format!(
                    "conditional writes of {name} keep failing because it has changed: look for another \
                     writer, or for a cache in front of the bucket"
                );
                return Err(match self.lost_races < MAX_LOST_RACES {
                    true => TierError::Changed,
                    false => BucketError::Unavailable(contended).into(),
                });
            }
            written => written?,
        };
        self.lost_races = 0;
        self.log.replaced_pages.lock().extend(replaced_pages);
        self.held = Some(Held { manifest: Arc::new(next), version: Some(version), ..held });
        Ok(())
    }

    /// Changes the manifest and publishes it to readers.
    pub(super) async fn change(&mut self, change: impl FnOnce(&mut Manifest)) -> Result<(), TierError> {
        self.change_loaded(self.manifest()?, change).await
    }

    /// Like [`Keeper::change`], given a copy of the manifest with the pages that `change` touches.
    pub(super) async fn change_loaded(
        &mut self,
        loaded: Arc<Manifest>,
        change: impl FnOnce(&mut Manifest),
    ) -> Result<(), TierError> {
        let mut next = Arc::unwrap_or_clone(loaded);
        change(&mut next);
        if next != *self.manifest()? {
            self.publish(next).await?;
            self.log.publish_to_readers(self.leader_epoch, self.manifest()?);
        }
        Ok(())
    }

    /// Returns a copy of the manifest in which the segments within `offsets` can be replaced, and tells the next
    /// restore point to compare them.
    pub(super) async fn load_for_rewrite(&self, offsets: Range<i64>) -> Result<Arc<Manifest>, TierError> {
        let mut manifest = self.manifest()?;
        if manifest.is_paged() && !offsets.is_empty() {
            self.log.pages().load(&mut manifest, |page| page.overlaps(&offsets)).await?;
            self.log.pins.note_rewrite(manifest.sequence.wrapping_add(1), offsets);
        }
        Ok(manifest)
    }

    /// Returns a copy of the manifest whose start can be raised to `start`. Returns `None` if the new first
    /// segment is in a lost page, which must not stop uploads. Retention continues when that page has expired.
    pub(super) async fn load_for_start(&self, start: i64) -> Result<Option<Arc<Manifest>>, TierError> {
        let mut manifest = self.manifest()?;
        match self.log.pages().load_first(&mut manifest, |segment| segment.end > start).await {
            Err(error) if error.is_unreadable() => {
                self.log.audit.suspect(start);
                Ok(None)
            }
            loaded => loaded.map(|_| Some(manifest)),
        }
    }

    /// Converts a long manifest even if nothing else changes it, to free its memory.
    async fn convert_to_pages(&mut self) -> Result<(), TierError> {
        let (manifest, archive) = (self.manifest()?, self.log.archive.clone());
        if archive.paging.should_convert(&manifest) {
            let _ticket = archive.paging.loads.admit(manifest.segment_count()).await;
            self.publish(Arc::unwrap_or_clone(manifest)).await?;
            self.log.publish_to_readers(self.leader_epoch, self.manifest()?);
        }
        Ok(())
    }

    /// Returns the log start offset according to retention. Loads only the pages in which retention stops, or
    /// in which the restored records end, because their summaries cannot decide.
    async fn start_by_retention(&self, uncopied_bytes: u64, policy: &Policy) -> Result<i64, TierError> {
        let mut manifest = self.manifest()?;
        let restored_end = manifest.restored.map_or(0, |restored| restored.end);
        let local = self.local.reader().retention_history();
        loop {
            let start = plan::start_by_retention(&manifest, &local, uncopied_bytes, policy);
            let loaded = manifest.loaded.len();
            let is_held =
                RestoreHold::on_size(&manifest, uncopied_bytes, &policy.log, policy.now_ms).is_some();
            let next = Step::toward(start, &manifest.segments, &manifest.pages);
            let is_undecided = |page: &PageRef| {
                let is_mixed = page.summary.start < restored_end && restored_end < page.summary.end;
                matches!(&next, Step::Descend(next) if next.id == page.id)
                    || (is_mixed && (is_held || page.summary.end <= start))
            };
            self.log.pages().load_readable(&mut manifest, is_undecided).await?;
            if manifest.loaded.len() == loaded {
                return Ok(start);
            }
        }
    }

    /// Removes records from the manifest if clients have deleted them, retention no longer keeps them, or
    /// `remote.log.delete.on.disable` discards them.
    async fn expire(&mut self, policy: &Policy) -> Result<(), TierError> {
        let (reader, delete_at_ms) = (self.local.reader(), delete_at_ms(policy));
        if self.local.remote().has_discarded(&*self.manifest()?) {
            self.rewrite_state.release_permit();
            self.change(|next| next.clear(reader.log_start_offset(), delete_at_ms)).await?;
        }
        let manifest = self.manifest()?;
        let mut start = manifest.start;
        if !manifest.segments.is_empty() {
            let uncopied = run_blocking(|| reader.bytes_from(manifest.end()));
            start = self.start_by_retention(uncopied, policy).await?;
            if start > reader.log_start_offset() {
                run_blocking(|| self.local.drop_below(self.leader_epoch, start));
            }
        }
        let wanted = self.log.wanted_start();
        let log = reader.log_start_offset()..reader.log_end_offset();
        let (deleted_to, remote) = (wanted.min(log.end), self.local.remote());
        match plan::expiry(&manifest, self.has_stored_manifest(), start, wanted, log, remote, policy) {
            Expiry::Keep => {}
            Expiry::RaiseStart(start) => {
                let last_epoch = reader.epoch_at(start - 1);
                let Some(loaded) = self.load_for_start(start).await? else { return Ok(()) };
                self.change_loaded(loaded, |next| {
                    next.raise_start(start, delete_at_ms);
                    // If no segment remains, keep the leader epoch of the last deleted record in the manifest. A
                    // future leader may still have records at the deleted offsets. It compares leader epochs to
                    // find out whether they are the deleted records or new ones.
                    if let Some(epoch) = last_epoch.filter(|_| next.segments.is_empty()) {
                        next.epochs = vec![(epoch, start)];
                    }
                })
                .await?;
            }
            Expiry::FenceEarlierLeaders => {
                self.publish(Manifest::clone(&manifest)).await?;
                self.log.publish_to_readers(self.leader_epoch, self.manifest()?);
            }
        }
        if deleted_to > reader.log_start_offset() {
            run_blocking(|| self.local.drop_below(self.leader_epoch, deleted_to));
        }
        self.log.note_deleted(wanted);
        Ok(())
    }

    /// Deletes the local records that the manifest lists and that exceed local retention or that a new replica
    /// skips (safety rule 18), after confirming that the bucket has them now (safety rule 25).
    async fn drop_local(&mut self, policy: &Policy) -> Result<(), TierError> {
        let (manifest, reader) = (self.manifest()?, self.local.reader());
        if manifest.end() <= reader.log_start_offset() || self.log.waits_for_restore_point() {
            return Ok(());
        }
        let remote = self.local.remote();
        let expired_to_ms = match policy.tier.local_retention_ms {
            ..0 => i64::MIN,
            retention_ms => policy.now_ms.saturating_sub(retention_ms),
        };
        let from = reader.log_start_offset();
        let sealed = run_blocking(|| reader.sealed_segments(from, expired_to_ms))?;
        let start = plan::local_start(&manifest, &sealed, reader.active_segment().bytes, policy);
        let shortened = plan::shortened_start(&manifest, policy)
            .filter(|offset| *offset > start && self.local.may_shorten_to(*offset));
        let start = shortened.unwrap_or(start);
        let start = if remote.allows_tiering(self.leader_epoch) { start } else { manifest.start };
        if start <= from {
            return Ok(());
        }
        // Audit after an error too, because object stores reject a read past the end of a truncated object.
        if !matches!(self.find_missing_object(&manifest, from..start).await, Ok(None)) {
            self.log.audit.suspect(from);
            return Ok(());
        }
        if self.has_stored_manifest() {
            self.confirm_manifest().await?;
        }
        // During these requests, a user may have discarded the records in the bucket, or a replica may have failed.
        if self.local.remote() != remote || shortened.is_some_and(|offset| !self.local.may_shorten_to(offset))
        {
            return Err(TierError::Changed);
        }
        run_blocking(|| self.local.drop_below(self.leader_epoch, start));
        if shortened == Some(reader.log_start_offset()) {
            info!(partition = %self.log.folder, offset = start, "shortened the log for a new replica");
        }
        Ok(())
    }

    /// Returns the offsets that the manifest lacks of the next sealed segment, if its upload is due.
    pub(super) fn next_upload(&self, policy: &Policy) -> Result<Option<Range<i64>>, TierError> {
        let reader = self.local.reader();
        let (from, active) = (self.manifest()?.end().max(reader.log_start_offset()), reader.active_segment());
        if !policy.tier.copies() || from >= active.base_offset {
            return Ok(None);
        }
        let (waiting, stable_end) =
            (run_blocking(|| reader.sealed_segments(from, i64::MIN))?, self.local.stable_end());
        let due = plan::next_to_copy(&waiting, active.bytes, stable_end, &policy.tier, policy.now_ms);
        Ok(due.map(|due| from..due.end))
    }

    /// Adds records of the oldest sealed segment that the manifest lacks, if that segment is due. Returns
    /// whether any were added.
    async fn copy_next(&mut self, policy: &Policy) -> Result<bool, TierError> {
        let (log, reader) = (self.log.clone(), self.local.reader());
        let is_busy =
            self.update_busy_bytes(policy)?.is_some_and(|bytes| reader.active_segment().bytes >= bytes);
        let due = self.next_upload(policy)?;
        if (due.is_some() || is_busy) && !self.local.remote().allows_tiering(self.leader_epoch) {
            return self.begin_tiering().await.map(|()| false);
        }
        let Some(due) = due else { return Ok(false) };
        let from = due.start;
        // Take turns with restore points, which would upload the same records.
        let _copying = log.pins.copying.acquire().await;
        if log.waits_for_restore_point() {
            return Ok(false);
        }
        let epochs = reader.epochs();
        let segments = match self.next_copy_step(due)? {
            CopyStep::Adopt(objects) => {
                objects.into_iter().map(|object| Segment { copied_ms: policy.now_ms, ..object }).collect()
            }
            CopyStep::UploadTo(end) => vec![self.upload(from..end, policy).await?],
        };
        let before = self.manifest()?;
        if segments.iter().any(|segment| segment.end <= before.start) {
            return Err(TierError::Changed);
        }
        if from > before.end() && !before.segments.is_empty() && self.log.wanted_start() == 0 {
            warn!(
                partition = %log.folder, from = before.end(), to = from,
                "records were deleted from the local log before they were uploaded; the bucket lacks these \
                 offsets"
            );
        }
        let local = self.local.reader().retention_history();
        self.change(|next| {
            if next.segments.is_empty() {
                next.baseline_end = policy.log.cleanup_compact.then(|| reader.log_end_offset());
            }
            for segment in &segments {
                next.push(*segment, &epochs_within(&epochs, segment.start..segment.end));
                let retention_ms = plan::retention_at_upload(segment.end, &local, policy);
                next.retention_history.begin(segment.start, retention_ms);
            }
        })
        .await?;
        for segment in &segments {
            debug!(partition = %log.folder, segment = %segment.id, bytes = segment.bytes, "uploaded a segment to the bucket");
        }
        Ok(true)
    }

    async fn upload(&mut self, offsets: Range<i64>, policy: &Policy) -> Result<Segment, TierError> {
        let (log, local) = (self.log.clone(), self.local.clone());
        let mut upload = pin!(upload_segment(&log, &*local, offsets, self.leader_epoch, policy.now_ms));
        let uploaded = loop {
            tokio::select! {
                biased;
                uploaded = &mut upload => break uploaded,
                // DeleteRecords must not wait for an upload.
                () = log.until_work() => self.expire(policy).await?,
            }
        };
        log.archive.counters.copy.count(&uploaded, |segment| segment.bytes);
        uploaded
    }

    /// Writes the partition's first manifest, and then asks the control plane to record that the manifest
    /// exists. In this order, the control plane never refers to a manifest that does not exist.
    ///
    /// No segment is uploaded until the control plane has recorded the manifest, because that is what tells
    /// the replicas to keep tombstones when they compact their local logs. A tombstone is needed as long as
    /// the value that it deletes may be in the bucket.
    async fn begin_tiering(&mut self) -> Result<(), TierError> {
        if self.held.as_ref().is_some_and(|held| held.version.is_none()) {
            self.publish(Manifest::clone(&*self.manifest()?)).await?;
            self.log.publish_to_readers(self.leader_epoch, self.manifest()?);
        }
        // Check that the bucket is still accessible before telling the control plane that the manifest
        // exists. If the volume behind a `file://` bucket was unmounted during the write, the manifest may
        // not have reached it.
        self.log.archive.verify_prefix().await?;
        self.propose(RemoteData::Present { since: self.local.reader().log_end_offset() });
        Ok(())
    }

    /// Asks the control plane to record whether the partition has records in the bucket, if the recorded
    /// state does not match the manifest.
    fn propose_remote_state(&self, policy: &Policy) -> Result<(), TierError> {
        let (manifest, remote, reader) = (self.manifest()?, self.local.remote(), self.local.reader());
        if manifest.segments.is_empty() {
            let has_ended = remote.is_present() && !policy.tier.copies();
            if has_ended || remote.must_verify(reader.log_start_offset(), &policy.log) {
                self.propose(RemoteData::Absent);
            }
        } else if !remote.is_present() && !remote.has_discarded(&manifest) {
            // The manifest has segments, but the control plane has not recorded that. Either an older Milena
            // version uploaded them, or they belong to the cluster that this one was restored from.
            self.propose(RemoteData::Present { since: reader.log_end_offset() });
        }
        Ok(())
    }

    fn propose(&self, data: RemoteData) {
        self.local.propose_remote(self.leader_epoch, data);
        self.log.archive.proposals.notify_one();
    }

    /// A restored or copied cluster reads old segments from the original cluster's bucket prefix. If a read
    /// has found such a segment missing, this reloads the original cluster's manifest and updates this
    /// partition's manifest to match it.
    async fn refresh_origin_segments(&mut self) -> Result<(), TierError> {
        if !self.log.misses_borrowed.swap(false, Ordering::AcqRel) {
            return Ok(());
        }
        warn!(
            partition = %self.log.folder,
            "the cluster that this one was restored or copied from deleted a segment that this partition \
             reads; serving the remaining records"
        );
        for place in &self.manifest()?.origins {
            let folder = PartitionFolder { topic_id: place.topic_id, ..self.log.folder };
            let bucket = self.log.archive.bucket_at(place)?;
            match Manifest::read_head(&bucket, folder).await? {
                Some((mut theirs, _)) => {
                    let _ticket = self.log.archive.paging.loads.admit(theirs.segment_count()).await;
                    PageStore::uncached(&bucket, folder).load_surviving(&mut theirs).await?;
                    let loaded = self.load_for_rewrite(0..i64::MAX).await?;
                    let mut refreshed = Manifest::clone(&loaded);
                    refreshed.refresh_borrowed(&theirs, place);
                    if refreshed != *loaded {
                        self.rewrite_state.release_permit();
                        self.change(|next| *next = refreshed).await?;
                    }
                }
                None => return Err(TierError::Missing(format!("{}/{}", place.url, folder.manifest()))),
            }
        }
        Ok(())
    }
}
