//! Keeps a partition's objects for as long as a retained restore point needs them (safety rule 23).

use std::{
    collections::BTreeSet,
    sync::{
        Arc,
        atomic::{AtomicBool, AtomicI64, AtomicUsize, Ordering},
    },
};

use milena_records::deletion;
use parking_lot::Mutex;
use tokio::sync::Semaphore;

use super::{Archive, ArchivedLog, Keeper, Policy, TierError, keeper::delete_at_ms, mark::Saved};
use crate::{
    bucket::{BucketError, Entry, Version},
    catalog::{History, is_needed},
    layout::ObjectId,
};

/// The state that keeps a partition's tiering task ([`Keeper`]) from deleting or compacting records that
/// restore points need.
pub(super) struct Pins {
    /// Number of restore points in progress that have chosen the partition's end offset, but have not yet
    /// uploaded the records up to that offset.
    pub(super) holds: AtomicUsize,
    /// Whether the partition's tiering task has postponed work until a restore point finishes uploading the
    /// partition's records.
    pub(super) keeper_waits: AtomicBool,
    /// Whether a failed restore point may have uploaded an object that `restore-points.json` does not list.
    pub(super) has_orphans: AtomicBool,
    /// Whether the partition may use the reserved copiers, because a restore point waits for it.
    pub(super) has_priority: AtomicBool,
    pub(super) saved: Mutex<Option<Arc<Saved>>>,
    /// The end offset at the last attempt to take a restore point. Later records count as new.
    pub(super) marked_end: AtomicI64,
    /// While uploads are disabled: a leader epoch, and the end offset of the partition's restore points in it.
    pub(super) frozen_end: Mutex<Option<(i32, i64)>>,
    seen: Mutex<Option<Box<SeenHistory>>>,
    /// Has one permit, which the tiering task holds while it adds records to the manifest.
    pub(super) copying: Semaphore,
    /// Size in bytes from which a restore point uploads objects that the manifest can adopt, if it may.
    pub(super) busy_bytes: Mutex<Option<u64>>,
}

impl Default for Pins {
    fn default() -> Pins {
        let (holds, keeper_waits, has_orphans, saved, marked_end, seen, busy_bytes) = Default::default();
        Pins {
            holds,
            keeper_waits,
            has_orphans,
            has_priority: AtomicBool::new(false),
            saved,
            marked_end,
            frozen_end: Mutex::new(None),
            seen,
            copying: Semaphore::new(1),
            busy_bytes,
        }
    }
}

impl Pins {
    /// Returns the number of segment entries that `restore-points.json` was last seen with.
    pub(super) fn history_len(&self) -> usize {
        self.seen.lock().as_ref().map_or(0, |seen| seen.segment_count)
    }
}

/// A cached summary of `restore-points.json`. It shows whether the file has entries that only expired restore
/// points need, without a request to the bucket.
struct SeenHistory {
    /// The leader epoch in which this broker last read or wrote `restore-points.json`, and the file's
    /// `revision` at that time.
    version: (i32, u64),
    past_ranges: BTreeSet<(u64, u64)>,
    segment_count: usize,
}

impl Archive {
    /// Sets the sequence numbers of the restore points that are still retained, in ascending order. A restore
    /// point counts as expired if it is not listed but a later restore point is. Partition leaders then stop
    /// keeping objects for it.
    pub fn set_retained(&self, sequences: &[u64]) {
        *self.retained.lock() = sequences.into();
    }
}

impl ArchivedLog {
    /// Returns whether a restore point in progress has noted this partition's end offset but has not saved
    /// the records up to that offset yet. Those records must not be compacted meanwhile.
    pub fn is_marked(&self) -> bool {
        self.pins.holds.load(Ordering::SeqCst) > 0
    }

    /// Returns whether a restore point is saving the partition's records, so that the partition's tiering
    /// task must not upload, delete or compact them yet. If so, the task is woken when the save ends.
    pub(super) fn waits_for_restore_point(&self) -> bool {
        self.is_marked() && {
            self.pins.keeper_waits.store(true, Ordering::SeqCst);
            // Check again to avoid a lost wakeup. If the restore point finished just before `keeper_waits`
            // was set, nothing would wake the tiering task.
            self.is_marked()
        }
    }

    /// Returns whether `restore-points.json` may list objects that only expired restore points need. Uses a
    /// cached summary of the file, so it sends no request to the bucket.
    pub fn has_expired_pins(&self, leader_epoch: i32) -> bool {
        let retained = self.archive.retained.lock().clone();
        let seen = self.pins.seen.lock();
        let seen = seen.as_ref().filter(|seen| seen.version.0 == leader_epoch);
        !retained.is_empty()
            && seen.is_none_or(|seen| seen.past_ranges.iter().any(|range| !is_needed(*range, &retained)))
    }

    pub(super) async fn read_history(
        &self,
        leader_epoch: i32,
    ) -> Result<(History, Option<Version>), TierError> {
        let _turn = self.archive.manifests.acquire().await;
        let read = History::read(&self.archive.bucket, self.folder).await;
        if matches!(read, Err(TierError::Damaged { .. })) {
            // The next restore point must save the partition again, which replaces the file.
            *self.pins.saved.lock() = None;
        }
        let (history, version) = read?;
        if history.leader_epoch > leader_epoch {
            return Err(TierError::Fenced(history.leader_epoch));
        }
        self.note_history(&history, leader_epoch);
        Ok((history, version))
    }

    /// Like [`ArchivedLog::read_history`], but starts a new history in place of a damaged one, which would
    /// otherwise stop the restore points of the whole cluster.
    pub(super) async fn read_or_reset_history(
        &self,
        leader_epoch: i32,
    ) -> Result<(History, Option<Version>), TierError> {
        let read = self.read_history(leader_epoch).await;
        if let Err(error @ TierError::Damaged { .. }) = &read {
            let (bytes, version) = self.archive.bucket.get(&self.folder.history()).await?;
            if History::is_damaged(&bytes) {
                self.write_history(History::default(), Some(&version), leader_epoch).await?;
                tracing::error!(%error, "DAMAGE: replaced a partition's list of restore points; the earlier ones are incomplete");
                return self.read_history(leader_epoch).await;
            }
        }
        read
    }

    pub(super) async fn write_history(
        &self,
        mut history: History,
        version: Option<&Version>,
        leader_epoch: i32,
    ) -> Result<(), TierError> {
        (history.leader_epoch, history.revision) = (leader_epoch, history.revision.saturating_add(1));
        let _turn = self.archive.manifests.acquire().await;
        match self.archive.bucket.put_if(&self.folder.history(), history.encode().into(), version).await {
            Ok(_) => {
                self.note_history(&history, leader_epoch);
                Ok(())
            }
            Err(BucketError::LostRace | BucketError::NotFound) => Err(TierError::Changed),
            Err(error) => Err(error.into()),
        }
    }

    fn note_history(&self, history: &History, leader_epoch: i32) {
        let (version, past_ranges) = ((leader_epoch, history.revision), history.past_ranges());
        let mut seen = self.pins.seen.lock();
        if seen.as_ref().is_none_or(|seen| seen.version <= version) {
            *seen =
                Some(Box::new(SeenHistory { version, past_ranges, segment_count: history.segment_count() }));
        }
    }
}

impl Keeper {
    /// Returns the bucket objects that existing restore points need. Returns `None` while a restore point is
    /// in progress, because it may need more objects.
    ///
    /// No future restore point can need an object that was removed from the manifest before this call and is
    /// not in the result.
    pub(super) async fn pinned_objects(&self) -> Result<Option<BTreeSet<ObjectId>>, TierError> {
        if self.log.waits_for_restore_point() {
            return Ok(None);
        }
        let (history, version) = self.log.read_history(self.leader_epoch).await?;
        let pinned = history.pinned_objects();
        // Write `restore-points.json` with this leader's epoch, to fence an earlier leader that is still
        // saving a restore point.
        if version.is_none() || history.leader_epoch < self.leader_epoch {
            self.log.write_history(history, version.as_ref(), self.leader_epoch).await?;
        }
        Ok(Some(pinned))
    }

    /// Deletes leftover objects that were uploaded for a restore point but that no restore point needs.
    /// `listed` is the listing of the partition's folder in the bucket.
    ///
    /// Returns the objects that the manifest or a restore point refers to. Returns `None` while a restore
    /// point is in progress, because it may need more objects.
    pub(super) async fn sweep_tails(
        &self,
        listed: &[Entry],
    ) -> Result<Option<BTreeSet<ObjectId>>, TierError> {
        let mut known: BTreeSet<ObjectId> = self.manifest()?.known_objects().into_iter().collect();
        let mut unknown: Vec<ObjectId> =
            listed.iter().filter_map(|entry| self.log.folder.object_of(&entry.name)).collect();
        unknown.retain(|id| !known.contains(id));
        if unknown.is_empty() {
            return Ok(Some(known));
        }
        let Some(pinned) = self.pinned_objects().await? else { return Ok(None) };
        unknown.retain(|id| id.is_tail);
        self.delete_tails(unknown, &pinned).await?;
        known.extend(pinned);
        Ok(Some(known))
    }

    /// Deletes, at once or after a delay, the objects that were kept only for restore points that have
    /// expired. If this is interrupted, the next search for orphaned objects finds them.
    pub(super) async fn release_pins(&mut self, policy: &Policy) -> Result<(), TierError> {
        let log = Arc::clone(&self.log);
        if log.pins.has_orphans.swap(false, Ordering::SeqCst) {
            self.sweep_at_ms = self.sweep_at_ms.min(delete_at_ms(policy));
        }
        if !log.has_expired_pins(self.leader_epoch) || log.waits_for_restore_point() {
            return Ok(());
        }
        let retained = log.archive.retained.lock().clone();
        let (found, version) = log.read_history(self.leader_epoch).await?;
        let mut history = found.clone();
        let (tails, mut segments): (Vec<_>, Vec<_>) =
            history.prune(&retained).into_iter().partition(|id| id.is_tail);
        if history == found {
            return Ok(());
        }
        let pinned = history.pinned_objects();
        log.write_history(history, version.as_ref(), self.leader_epoch).await?;
        let known = self.manifest()?.known_objects();
        segments.retain(|id| !known.contains(id));
        self.change(|next| next.retired.extend(segments.iter().map(|id| (*id, delete_at_ms(policy)))))
            .await?;
        // `tails` are objects that were uploaded only for restore points. Delete them without the usual delay
        // for running fetches: the partition's manifest never lists them, so no fetch in this cluster can be
        // reading them.
        self.delete_tails(tails, &pinned).await
    }

    async fn delete_tails(
        &self,
        mut tails: Vec<ObjectId>,
        pinned: &BTreeSet<ObjectId>,
    ) -> Result<(), TierError> {
        tails.retain(|id| deletion::may_delete_tail(id.leader_epoch, self.leader_epoch, pinned.contains(id)));
        for id in tails {
            let _turn = self.log.archive.manifests.acquire().await;
            self.log.archive.delete(&self.log.folder.segment(id)).await?;
        }
        Ok(())
    }
}
