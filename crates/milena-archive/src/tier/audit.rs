//! Finds objects that something else has deleted from the bucket, such as a lifecycle rule (safety rule 25).
//! Records that are still on disk are uploaded again. Other records are reported as unavailable.

use std::{
    ops::Range,
    sync::{
        Arc,
        atomic::{AtomicBool, AtomicI64, Ordering},
    },
    time::Duration,
};

use futures::future::try_join_all;
use milena_records::deletion;
use tokio::time::Instant;
use tracing::error;

use super::{
    Archive, ArchivedLog, Keeper, PageStore, Policy, TierError,
    listing::{Comparison, is_long},
    object::producers_range,
    plan::{self, Repair, delete_at_ms},
    to_u64,
};
use crate::{
    bucket::{BucketError, Entry},
    layout::PartitionFolder,
    manifest::{Manifest, Segment},
    pages::PageKind,
};

/// Number of a partition's objects that are checked at once. A move waits for the check of a whole local log.
const CONCURRENT_CHECKS: usize = 8;
/// The audit state of one partition.
#[derive(Default)]
pub(super) struct AuditState {
    is_requested: AtomicBool,
    /// Whether something seems to be missing, so that the next audit lists even a long folder.
    needs_listing: AtomicBool,
    /// The last offset that could not be read. Audits read its pages, because a listing shows no corruption.
    suspect_offset: AtomicI64,
    /// The offset after the last record that the last audit found neither in the bucket nor on disk, or 0.
    missing_end: AtomicI64,
}

impl AuditState {
    pub(super) fn request(&self) {
        self.is_requested.store(true, Ordering::Release);
    }

    pub(super) fn request_listing(&self) {
        self.needs_listing.store(true, Ordering::Release);
        self.request();
    }

    /// Requests a full audit, because an object for `offset` could not be read.
    pub(super) fn suspect(&self, offset: i64) {
        self.suspect_offset.store(offset, Ordering::Release);
        self.request_listing();
    }

    pub(super) fn suspect_offset(&self) -> i64 {
        self.suspect_offset.load(Ordering::Acquire)
    }
}

impl Archive {
    /// Reports that an object has disappeared from the bucket while its records are still on disk.
    pub fn report_missing_object(&self, name: &str) {
        error!(
            object = name,
            "an object is missing from the bucket; its records stay on disk until they are uploaded again"
        );
        *self.last_missing.lock() = Some((name.to_owned(), Instant::now()));
    }

    /// Returns the name of an object that went missing within `period`, and whose records were still on disk.
    pub fn recently_missing_object(&self, period: Duration) -> Option<String> {
        self.last_missing.lock().clone().filter(|(_, at)| at.elapsed() < period).map(|(name, _)| name)
    }
}

impl ArchivedLog {
    /// Makes the leader check that the partition's objects exist. If any is missing, the broker checks its
    /// other partitions too. Of more than 1,000 segments, only the oldest and the newest are checked, and the
    /// others daily.
    pub fn request_audit(&self) {
        self.audit.request();
        self.wake_keeper();
    }

    /// Returns the offset after the last record that is neither in the bucket nor on disk, if there is one.
    pub fn missing_records_end(&self) -> Option<i64> {
        let (end, (_, manifest)) = (self.audit.missing_end.load(Ordering::Acquire), self.manifest()?);
        (end > manifest.start).then_some(end)
    }
}

fn object_bytes(segment: &Segment) -> u64 {
    producers_range(segment).end
}

/// Returns an object's size from a listing that is sorted by name.
pub(super) fn listed_bytes(listed: &[Entry], name: &str) -> Option<u64> {
    let index = listed.binary_search_by(|entry| entry.name.as_str().cmp(name)).ok()?;
    listed.get(index).map(|entry| entry.size)
}

/// Returns whether a listing of `folder` has a segment's object with its full size.
pub(crate) fn is_listed_in_full(folder: PartitionFolder, segment: &Segment, listed: &[Entry]) -> bool {
    deletion::may_drop_uploaded(object_bytes(segment), listed_bytes(listed, &folder.segment(segment.id)))
}

/// Returns this cluster's own segments whose objects are missing or truncated in a listing of `folder`.
pub(super) fn missing_segments(
    folder: PartitionFolder,
    segments: &[Segment],
    listed: &[Entry],
) -> Vec<Segment> {
    segments
        .iter()
        .filter(|segment| segment.origin.is_none() && !is_listed_in_full(folder, segment, listed))
        .copied()
        .collect()
}

impl Keeper {
    /// Returns the name of the first missing or truncated object that should hold any of `offsets`. Reads the
    /// last byte of each object, because a listing grows with the partition.
    pub(super) async fn find_missing_object(
        &self,
        manifest: &Arc<Manifest>,
        offsets: Range<i64>,
    ) -> Result<Option<String>, TierError> {
        // The segments are of no use without their pages, which may only be in the cache.
        let (mut manifest, store) =
            (manifest.clone(), PageStore::uncached(&self.log.archive.bucket, self.log.folder));
        store.load(&mut manifest, |page| page.overlaps(&offsets)).await?;
        let mut objects = Vec::new();
        for segment in manifest.segments_from(offsets.start) {
            if segment.start.max(offsets.start) >= offsets.end {
                break;
            }
            if segment.origin.is_none() {
                objects.push((self.log.folder.segment(segment.id), object_bytes(segment)));
            }
        }
        for chunk in objects.chunks(CONCURRENT_CHECKS) {
            let checks: Vec<_> = chunk.iter().map(|(name, bytes)| self.has_object(name, *bytes)).collect();
            let found = try_join_all(checks).await?;
            if let Some(((name, _), _)) = chunk.iter().zip(found).find(|(_, is_found)| !is_found) {
                return Ok(Some(name.clone()));
            }
        }
        Ok(None)
    }

    /// Returns whether an object exists and has at least this size.
    async fn has_object(&self, name: &str, bytes: u64) -> Result<bool, TierError> {
        let (last, _turn) = (bytes.saturating_sub(1), self.log.archive.manifests.acquire().await);
        let found_bytes = match self.log.archive.bucket.get_range(name, last..bytes).await {
            Err(BucketError::NotFound) => None,
            read => Some(last.saturating_add(to_u64(read?.len()))),
        };
        Ok(deletion::may_drop_uploaded(bytes, found_bytes))
    }

    /// Returns whether the oldest and the newest object of each kind exist. Lifecycle rules delete the oldest
    /// objects first.
    async fn has_sample(&self, manifest: &Manifest, tails: &[Segment], has_history: bool) -> bool {
        let folder = self.log.folder;
        let mut sample = vec![(folder.manifest(), 1)];
        sample.extend(has_history.then(|| (folder.history(), 1)));
        sample.extend(
            manifest.pages.iter().min_by_key(|page| page.id).map(|page| (page.id.name(folder), page.size)),
        );
        for segment in [manifest.segments.first(), manifest.segments.last(), tails.first(), tails.last()] {
            let own = segment.filter(|segment| segment.origin.is_none());
            sample.extend(own.map(|segment| (folder.segment(segment.id), object_bytes(segment))));
        }
        for (name, bytes) in sample {
            if !matches!(self.has_object(&name, bytes).await, Ok(true)) {
                return false;
            }
        }
        true
    }

    /// Compares the partition's folder with its manifest and its last restore point, if an audit is due.
    /// Returns whether records must be uploaded again.
    pub(super) async fn audit(&mut self, policy: &Policy) -> Result<bool, TierError> {
        let log = self.log.clone();
        let round = log.archive.audit_round.load(Ordering::Acquire);
        let is_follow_up = round != self.audited_round || log.missing_records_end().is_some();
        // A long folder with a known loss is listed again only on request, and not in every round.
        let is_due = round != self.audited_round || (is_follow_up && !is_long(&*self.manifest()?));
        if !is_due && !log.audit.is_requested.load(Ordering::Acquire) {
            return Ok(false);
        }
        // Read what should exist before the listing, because a restore point may upload more meanwhile.
        let (tails, has_history) = log.saved_objects(self.leader_epoch).unwrap_or_default();
        let (manifest, history_pages) = (self.manifest()?, log.pins.history_pages(self.leader_epoch));
        let may_sample =
            is_long(&manifest) && !is_follow_up && !log.audit.needs_listing.load(Ordering::Acquire);
        if may_sample && self.has_sample(&manifest, &tails, has_history).await {
            log.audit.is_requested.store(false, Ordering::Release);
            return Ok(false);
        }
        let Some(listed) = self.list_folder().await? else { return Ok(false) };
        if to_u64(listed.pages(PageKind::History).count()) < history_pages {
            // The sweep finds out whether the history has lost a page.
            self.sweep_at_ms = policy.now_ms;
        }
        let if_missing = |name: String| listed_bytes(&listed.entries, &name).is_none().then_some(name);
        let compared = self.compare_listing(&listed).await?;
        let tail = missing_segments(log.folder, &tails, &listed.entries)
            .pop()
            .map(|tail| log.folder.segment(tail.id));
        let of_restore_point = tail.or_else(|| if_missing(log.folder.history()).filter(|_| has_history));
        let lacks_manifest = self.has_stored_manifest() && if_missing(log.folder.manifest()).is_some();
        if !compared.is_complete() || of_restore_point.is_some() || lacks_manifest {
            // An unmounted volume or a newer leader's deletions are no loss.
            log.archive.verify_prefix().await?;
            if !is_follow_up {
                log.archive.audit_round.fetch_add(1, Ordering::AcqRel);
            }
            if self.has_stored_manifest() {
                self.confirm_manifest().await?;
            }
            if lacks_manifest {
                // The manifest is back, so the listing is outdated.
                return Ok(false);
            }
        }
        if let Some(name) = of_restore_point {
            log.archive.report_missing_object(&name);
            *log.pins.saved.lock() = None;
        }
        let repaired = self.repair(&compared, policy).await?;
        self.audited_round = round;
        log.audit.needs_listing.store(false, Ordering::Release);
        log.audit.is_requested.store(false, Ordering::Release);
        Ok(repaired)
    }

    /// Schedules the upload of the missing segments that are on disk, and records which are not.
    async fn repair(&mut self, compared: &Comparison, policy: &Policy) -> Result<bool, TierError> {
        let reader = self.local.reader();
        let Comparison { missing, lost_pages, .. } = compared;
        let Repair { missing_end, restart } =
            plan::repair(self.log.folder, missing, lost_pages, reader.log_start_offset(), policy);
        if self.log.audit.missing_end.swap(missing_end, Ordering::AcqRel) != missing_end {
            self.log.wake_readers();
        }
        let Some((name, from)) = restart else { return Ok(false) };
        self.log.archive.report_missing_object(&name);
        if !policy.tier.copies() {
            return Ok(false);
        }
        let mut loaded = Manifest::clone(&*self.manifest()?);
        match self.log.pages().load_before(&mut loaded, from).await {
            // The preceding page is reported as lost. The repair continues when it is back or its records are deleted.
            Err(error) if error.is_unreadable() => return Ok(false),
            result => result?,
        }
        self.rewrite_state.release_permit();
        self.change_loaded(loaded.into(), |next| {
            plan::restart_upload(next, from, |offset| reader.epoch_at(offset), delete_at_ms(policy))
        })
        .await?;
        Ok(true)
    }
}
