//! Finds objects that something else has deleted from the bucket, such as a lifecycle rule (safety rule 25).
//! Records that are still on disk are uploaded again. Other records are reported as unavailable.

use std::{
    ops::Range,
    sync::atomic::{AtomicBool, AtomicI64, Ordering},
    time::Duration,
};

use milena_records::deletion;
use tokio::time::Instant;
use tracing::error;

use super::{
    Archive, ArchivedLog, Keeper, Policy, TierError, keeper::delete_at_ms, object::producers_range, plan,
    to_u64,
};
use crate::{
    bucket::{BucketError, Entry},
    layout::{ObjectId, PartitionFolder},
    manifest::{Manifest, Segment},
};

/// The audit state of one partition.
#[derive(Default)]
pub(super) struct AuditState {
    is_requested: AtomicBool,
    /// The offset after the last record that the last audit found neither in the bucket nor on disk, or 0.
    missing_end: AtomicI64,
}

impl AuditState {
    pub(super) fn request(&self) {
        self.is_requested.store(true, Ordering::Release);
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
    /// other partitions too.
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
fn listed_bytes(listed: &[Entry], name: &str) -> Option<u64> {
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
        manifest: &Manifest,
        offsets: Range<i64>,
    ) -> Result<Option<String>, TierError> {
        let ArchivedLog { archive, folder, .. } = &*self.log;
        let overlaps = |segment: &&Segment| segment.start.max(offsets.start) < offsets.end;
        let segments = manifest.segments_from(offsets.start).iter().take_while(overlaps);
        let own: Vec<&Segment> = segments.filter(|segment| segment.origin.is_none()).collect();
        for segment in own {
            let (name, bytes) = (folder.segment(segment.id), object_bytes(segment));
            let (last, _turn) = (bytes.saturating_sub(1), archive.manifests.acquire().await);
            let found_bytes = match archive.bucket.get_range(&name, last..bytes).await {
                Err(BucketError::NotFound) => None,
                read => Some(last.saturating_add(to_u64(read?.len()))),
            };
            if !deletion::may_drop_uploaded(bytes, found_bytes) {
                return Ok(Some(name));
            }
        }
        Ok(None)
    }

    /// Compares the partition's folder with its manifest and its last restore point, if an audit is due.
    /// Returns whether records must be uploaded again.
    pub(super) async fn audit(&mut self, policy: &Policy) -> Result<bool, TierError> {
        let log = self.log.clone();
        let round = log.archive.audit_round.load(Ordering::Acquire);
        let is_follow_up = round != self.audited_round || log.missing_records_end().is_some();
        if !is_follow_up && !log.audit.is_requested.load(Ordering::Acquire) {
            return Ok(false);
        }
        // Read what should exist before the listing, because a restore point may upload more meanwhile.
        let (tails, has_history) = log.saved_objects(self.leader_epoch).unwrap_or_default();
        let listed = {
            let _turn = log.archive.manifests.acquire().await;
            log.archive.bucket.list(&log.folder.to_string()).await?
        };
        let if_missing = |name: String| listed_bytes(&listed, &name).is_none().then_some(name);
        let segments = missing_segments(log.folder, &self.manifest()?.segments, &listed);
        let tail =
            missing_segments(log.folder, &tails, &listed).pop().map(|tail| log.folder.segment(tail.id));
        let of_restore_point = tail.or_else(|| if_missing(log.folder.history()).filter(|_| has_history));
        let lacks_manifest = self.has_stored_manifest() && if_missing(log.folder.manifest()).is_some();
        if !segments.is_empty() || of_restore_point.is_some() || lacks_manifest {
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
        let repaired = self.repair(&segments, policy).await?;
        self.audited_round = round;
        log.audit.is_requested.store(false, Ordering::Release);
        Ok(repaired)
    }

    /// Schedules the upload of the `missing` segments that are on disk, and records which are not.
    async fn repair(&mut self, missing: &[Segment], policy: &Policy) -> Result<bool, TierError> {
        let reader = self.local.reader();
        let local_start = reader.log_start_offset();
        let last_lost = missing.iter().rfind(|segment| segment.start < local_start);
        let missing_end = last_lost.map_or(0, |segment| segment.end.min(local_start));
        if self.log.audit.missing_end.swap(missing_end, Ordering::AcqRel) != missing_end {
            self.log.wake_readers();
        }
        let Some(first) = missing.iter().find(|segment| segment.end > local_start) else { return Ok(false) };
        self.log.archive.report_missing_object(&self.log.folder.segment(first.id));
        if !policy.tier.copies() {
            return Ok(false);
        }
        // The disk and the bucket are compacted independently, so their segments must not be mixed.
        let from = if policy.log.cleanup_compact { local_start } else { first.start.max(local_start) };
        self.change(|next| {
            plan::restart_upload(next, from, |offset| reader.epoch_at(offset), delete_at_ms(policy))
        })
        .await?;
        Ok(true)
    }

    /// Returns whether the partition's manifest and segments are all gone from a prefix that is otherwise
    /// intact, while the local log has every record that they held.
    pub(super) async fn can_rebuild_folder(&self, policy: &Policy) -> bool {
        let (ArchivedLog { archive, folder, .. }, reader) = (&*self.log, self.local.reader());
        // If this leader never saw the manifest, only a non-empty log that starts at 0 is complete.
        let known = self.log.manifest().map_or(0..1, |(_, manifest)| manifest.start..manifest.end());
        let is_on_disk = reader.log_start_offset() <= known.start && reader.log_end_offset() >= known.end;
        // This leader may have uploaded later records before it noticed the loss.
        let is_later = |id: ObjectId| id.leader_epoch == self.leader_epoch && id.first_offset >= known.end;
        let has_seen_manifest = self.log.manifest().is_some();
        let is_tiered = |entry: &Entry| {
            entry.name == folder.manifest()
                || folder.segment_of(&entry.name).is_some_and(|id| !(has_seen_manifest && is_later(id)))
        };
        policy.tier.copies()
            && is_on_disk
            && archive.verify_prefix().await.is_ok()
            && archive
                .bucket
                .list(&folder.to_string())
                .await
                .is_ok_and(|listed| !listed.iter().any(is_tiered))
    }
}
