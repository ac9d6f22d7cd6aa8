//! Limits how long a restore point uploads a backlog, because all other topics wait for it (safety rule 23).
//!
//! The bytes that the broker has uploaded by the deadline measure its bandwidth. The smallest topics that fit in
//! those bytes together are saved in full. The others keep what they have uploaded, and are excepted.
//!
//! A partition with few bytes to upload is cut off only if the whole restore point would otherwise time out. Its upload
//! takes the time of a request, whatever the bandwidth is, so a later restore point would need just as long for it.

use std::{
    collections::{BTreeMap, BTreeSet, HashMap, HashSet},
    sync::{Arc, atomic::Ordering},
    time::Duration,
};

use milena_cluster_protocol::packs::{Cause, Unsaved};
use tokio::sync::SemaphorePermit;
use uuid::Uuid;

use super::{MAX_PACKED_BYTES, Mark, Saved, Scope, Uploads};
use crate::{
    catalog::CutError,
    layout::PartitionFolder,
    tier::{
        Archive, ArchivedLog, TierError,
        cutoff::{Cutoff, UploadWindow},
        run_blocking,
    },
};

/// Size in bytes above which a restore point does not even try to upload a partition's sealed segments.
const MAX_DUE_BYTES: u64 = 2 << 30;
/// Size in bytes up to which a partition's new records do not count as a backlog.
pub(in crate::tier) const SMALL_BYTES: u64 = 2 << 20;

/// Decides which of a broker's partitions a restore point saves only in part.
pub(in crate::tier) struct BacklogLimit {
    /// The [`SMALL_BYTES`], which simulations lower.
    pub small_bytes: u64,
    /// The time that a restore point's uploads may take.
    pub upload_time: Option<Duration>,
    /// The partitions whose keepers have sealed segments to upload.
    pub due: HashSet<PartitionFolder>,
    /// The partitions that the last restore point left with a backlog, each with its marked end offset.
    behind: HashMap<PartitionFolder, i64>,
    /// The bytes that were uploaded by the last deadline that passed.
    capacity: u64,
}

/// The part of a restore point's plan that [`BacklogLimit::finish`] needs.
pub(in crate::tier) struct Plan {
    archive: Option<Arc<Archive>>,
    window: Option<Arc<UploadWindow>>,
    marked_ends: HashMap<PartitionFolder, i64>,
}

impl BacklogLimit {
    pub(in crate::tier) fn new() -> BacklogLimit {
        let (upload_time, due, behind, capacity) = Default::default();
        BacklogLimit { small_bytes: SMALL_BYTES, upload_time, due, behind, capacity }
    }

    /// Postpones the known backlogs, gives the other marks their cutoffs, and sorts the smallest topics first.
    /// `catching_up` has the topics that the last restore point lacks in part. If it is `None`, no topic can be
    /// excepted, so there is no deadline.
    pub(in crate::tier) fn apply(
        &self,
        marks: &mut [(String, Mark, Uploads)],
        catching_up: Option<&BTreeSet<Uuid>>,
    ) -> Plan {
        let (mut by_topic, mut sizes) = (BTreeMap::<Uuid, u64>::new(), Vec::new());
        let mut with_small = BTreeMap::<Uuid, u64>::new();
        for (_, mark, uploads) in marks.iter_mut() {
            let topic_id = mark.log().folder.topic_id;
            let bytes =
                self.plan_partition(mark, uploads, catching_up.is_some_and(|all| all.contains(&topic_id)));
            *by_topic.entry(topic_id).or_default() += bytes;
            let is_exempt = bytes == 0 && *uploads == Uploads::UpToDamage;
            let new_bytes = is_exempt.then(|| mark.bytes_from(mark.saved_end()));
            let small = new_bytes.filter(|bytes| *bytes <= self.small_bytes).unwrap_or(0);
            *with_small.entry(topic_id).or_default() += bytes + small;
            sizes.push((bytes, small > 0));
        }
        let (mut ascending, mut total) = (Vec::from_iter(by_topic.values_mut()), 0);
        ascending.sort();
        for bytes in ascending {
            total += *bytes;
            *bytes = total;
        }
        let archive = marks.first().map(|(_, any, _)| any.log().archive.clone());
        let window = (catching_up.and(self.upload_time).zip(archive.as_ref()))
            .and_then(|(time, archive)| UploadWindow::open(archive, time));
        let has_backlog = !self.behind.is_empty() || marks.iter().any(|one| one.2 == Uploads::Postponed);
        for ((_, mark, uploads), (bytes, is_small)) in marks.iter_mut().zip(sizes) {
            let folder = mark.log().folder;
            let needed = by_topic.get(&folder.topic_id).copied().filter(|_| bytes > 0).unwrap_or(0);
            mark.cutoff = Cutoff { window: window.clone(), needed, is_small, floor: 0 };
            // A keeper's upload has no cutoff, so a large one must not get a reserved copier.
            let is_bounded = needed <= self.capacity || !self.due.contains(&folder);
            if has_backlog && is_bounded && *uploads != Uploads::Postponed {
                mark.log().prioritize();
            }
        }
        marks.sort_by_key(|(_, mark, _)| {
            let topic_id = mark.log().folder.topic_id;
            (with_small.get(&topic_id).copied(), topic_id)
        });
        Plan {
            archive,
            window,
            marked_ends: marks.iter().map(|(_, mark, _)| (mark.log().folder, mark.tail.end)).collect(),
        }
    }

    /// Adjusts a partition's `uploads`, and returns the bytes that count toward the size of its topic.
    fn plan_partition(&self, mark: &Mark, uploads: &mut Uploads, is_catching_up: bool) -> u64 {
        let (folder, saved) = (mark.log().folder, mark.log().pins.saved.lock().clone());
        let (was_packed, was_damaged) = saved.map_or((false, false), |one| (one.is_packed, one.is_damaged));
        let (reader, marked_end) = (mark.local.reader(), self.behind.get(&folder).copied());
        if mark.position.scope != Scope::Committed || (was_damaged && reader.is_damaged()) {
            return 0;
        }
        let (from, is_packed) = (mark.saved_end(), matches!(uploads, Uploads::PackedFrom(_)));
        let may_be_backlog = !is_packed || marked_end.is_some() || (is_catching_up && !was_packed);
        if !may_be_backlog || mark.bytes_from(from) <= self.small_bytes {
            return 0;
        }
        // A pack cannot stop at the deadline, so it takes no backlog.
        *uploads = Uploads::UpToDamage;
        if self.due.contains(&folder) && mark.keeper_is_behind(from, marked_end) {
            *uploads = Uploads::Postponed;
            return 0;
        }
        // A new leader uploads the records of earlier leaders again, which does not make the topic a bulk load.
        let own_epoch = reader.latest_epoch().filter(|one| one.epoch == mark.position.leader_epoch);
        let first_own = own_epoch.map_or(mark.tail.end, |one| one.start_offset);
        mark.bytes_from(if is_catching_up { from } else { from.max(first_own) })
    }

    /// Notes the backlogs that a restore point has left, and the bandwidth that it has measured. Adds advice to them.
    pub(in crate::tier) fn finish(&mut self, plan: &Plan, unsaved: &mut [Unsaved]) {
        self.capacity = plan.window.as_ref().and_then(|window| window.capacity()).unwrap_or(self.capacity);
        self.behind.clear();
        for backlog in unsaved.iter_mut().filter(|one| matches!(one.cause, Cause::Backlog(_))) {
            backlog.advice =
                plan.archive.as_ref().and_then(|archive| archive.describe_upload_limit()).map(str::to_owned);
            for &partition in &backlog.partitions {
                let folder = PartitionFolder { topic_id: backlog.topic_id, partition };
                self.behind.extend(plan.marked_ends.get(&folder).map(|end| (folder, *end)));
            }
        }
    }
}

impl Mark {
    /// Returns the offset up to which the manifest and the reusable objects of the last restore point reach.
    pub(super) fn saved_end(&self) -> i64 {
        let saved = self.log().pins.saved.lock().clone();
        self.end_of(&self.reusable_objects(saved.as_deref()))
    }

    /// Returns whether the keeper's segments after `from` are too large, or include one that the last restore point
    /// left out. Records after its `marked_end` do not count, or a busy partition could never catch up.
    fn keeper_is_behind(&self, from: i64, marked_end: Option<i64>) -> bool {
        let sealed = self.local.reader().sealed_segments(from, i64::MIN).unwrap_or_default();
        let (bytes, stable_end) = (self.bytes_from(from), self.local.stable_end());
        let mut ends = sealed.iter().map(|one| one.end).filter(|end| from < *end && *end <= stable_end);
        ends.clone().any(|end| Some(end) <= marked_end)
            || ends.next_back().is_some_and(|end| bytes.saturating_sub(self.bytes_from(end)) > MAX_DUE_BYTES)
    }

    /// Waits for the cutoff. If the partition must finish instead, gives it priority at the deadline.
    pub(super) async fn until_cutoff(&self) {
        self.cutoff.until_deadline().await;
        if !self.cutoff.is_reached() {
            self.log().prioritize();
            self.cutoff.until_last_deadline().await;
        }
    }

    /// Waits for `turn`, or returns `None` at the cutoff.
    pub(super) async fn wait_until_cutoff<T>(&self, turn: impl Future<Output = T>) -> Option<T> {
        tokio::select! {
            biased;
            turn = turn => (!self.cutoff.is_reached()).then_some(turn),
            () = self.until_cutoff() => None,
        }
    }

    /// Returns the offset that a partial save must reach, so that it has all records of the last restore point.
    pub(super) async fn backed_up_end(&self, previous: Option<&Saved>) -> Result<i64, TierError> {
        let (history, _) = self.log().read_or_reset_history(self.position.leader_epoch).await?;
        let Some(listed) = history.at(u64::MAX).map(|listed| listed.end()) else { return Ok(0) };
        if previous.is_some_and(|saved| saved.position.is_same_log(&self.position)) {
            return Ok(listed);
        }
        // Packs of an earlier leader may follow the listed objects, and a new entry cannot keep them.
        Ok(run_blocking(|| {
            let mut range = listed.max(self.tail.start)..self.tail.end;
            let unpacked = self.bytes_from(range.start).saturating_sub(MAX_PACKED_BYTES);
            while !range.is_empty() {
                let middle = range.start.midpoint(range.end);
                range = if self.bytes_from(middle) >= unpacked {
                    middle + 1..range.end
                } else {
                    range.start..middle
                };
            }
            range.start
        }))
    }

    /// Lists the manifest's segments in `restore-points.json`, unless that file has more records.
    pub(super) async fn save_manifest(&self, sequence: u64) -> Result<(), CutError> {
        let (history, _) = self.log().read_or_reset_history(self.position.leader_epoch).await?;
        if self.manifest.end() > history.at(sequence).map_or(0, |listed| listed.end()) {
            *self.log().pins.saved.lock() = None;
            self.record_history(sequence, &[], &[]).await?;
        }
        Ok(())
    }
}

impl ArchivedLog {
    /// Lets the partition's uploads pass those of a backlog until its mark is dropped. That includes the
    /// keeper's upload, for which the restore point waits.
    pub(super) fn prioritize(&self) {
        if !self.pins.has_priority.swap(true, Ordering::SeqCst) {
            self.archive.priority_count.fetch_add(1, Ordering::SeqCst);
        }
        self.pins.prioritized.notify_waiters();
    }

    pub(super) fn end_priority(&self) {
        if self.pins.has_priority.swap(false, Ordering::SeqCst) {
            self.archive.priority_count.fetch_sub(1, Ordering::SeqCst);
        }
    }

    /// Waits until this partition may send data. While other partitions have priority, the uploads without it take
    /// turns, so that together they use the bandwidth of one upload.
    pub(in crate::tier) async fn yield_to_priority(&self) -> Option<SemaphorePermit<'_>> {
        if self.archive.priority_count.load(Ordering::SeqCst) == 0
            || self.pins.has_priority.load(Ordering::SeqCst)
        {
            return None;
        }
        self.archive.backlog_turn.acquire().await.ok()
    }

    /// Waits until this partition has priority.
    pub(in crate::tier) async fn until_prioritized(&self) {
        loop {
            let changed = self.pins.prioritized.notified();
            if self.pins.has_priority.load(Ordering::SeqCst) {
                return;
            }
            changed.await;
        }
    }
}
