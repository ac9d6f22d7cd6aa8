//! Limits how much of a backlog one restore point uploads, because all other topics wait for it (safety rule 23).

use std::{
    collections::{BTreeSet, HashMap, HashSet},
    sync::atomic::Ordering,
};

use milena_records::Batches;
use tokio::sync::SemaphorePermit;
use uuid::Uuid;

use super::{Mark, Scope, Uploads};
use crate::{catalog::CutError, layout::PartitionFolder, tier::ArchivedLog};

/// Maximum size of the backlog that a broker uploads for one restore point, in bytes.
const MAX_BACKLOG_BYTES: u64 = 2 << 30;

/// Decides which of a broker's partitions a restore point saves only in part.
#[derive(Default)]
pub(in crate::tier) struct BacklogLimit {
    /// The bytes that the upload quota allows for one restore point.
    pub quota_bytes: Option<u64>,
    /// The partitions whose keepers have sealed segments to upload.
    pub due: HashSet<PartitionFolder>,
    /// The end offsets of the last attempt. Later records are no backlog, or a busy topic could never catch up.
    marked_ends: HashMap<PartitionFolder, i64>,
}

/// The size of a partition's records that the bucket lacks, in bytes.
struct Missing {
    all: u64,
    /// The part that the last attempt had already marked.
    old: u64,
    /// The part that no restore point of this leader has saved.
    unsaved: u64,
    /// The unsaved part without the records of earlier leaders, which earlier restore points mostly have.
    own: u64,
    /// The part that the keeper is about to upload.
    due: u64,
}

impl BacklogLimit {
    /// Shortens the marks that exceed the limit, and returns the bytes that each of them leaves out. A topic that
    /// is not `catching_up` is limited only if its keepers have fallen behind, or its new records exceed the quota.
    pub(in crate::tier) fn apply(
        &mut self,
        marks: &mut [(String, Mark, Uploads)],
        catching_up: &BTreeSet<Uuid>,
    ) -> Vec<(PartitionFolder, u64)> {
        let quota_bytes = self.quota_bytes.unwrap_or(u64::MAX);
        let limit = quota_bytes.min(MAX_BACKLOG_BYTES);
        let (mut sized, mut due_by_topic) = (Vec::new(), HashMap::<Uuid, u64>::new());
        let mut new_by_topic = HashMap::<Uuid, u64>::new();
        let marked_ends = std::mem::take(&mut self.marked_ends);
        for (_, mark, uploads) in marks.iter_mut().filter(|one| one.1.position.scope == Scope::Committed) {
            let folder = mark.log().folder;
            self.marked_ends.insert(folder, mark.tail.end);
            let is_catching_up = catching_up.contains(&folder.topic_id);
            let (was_packed, ended_at_damage) = mark
                .log()
                .pins
                .saved
                .lock()
                .as_ref()
                .map_or((false, false), |saved| (saved.is_packed, saved.is_damaged));
            let is_slow = matches!(uploads, Uploads::PackedFrom(_)) && (was_packed || !is_catching_up);
            if is_slow || (ended_at_damage && mark.local.reader().is_damaged()) {
                continue;
            }
            let missing = mark.missing(marked_ends.get(&folder).copied(), self.due.contains(&folder));
            *due_by_topic.entry(folder.topic_id).or_default() +=
                if is_catching_up { missing.due.min(missing.old) } else { missing.due };
            *new_by_topic.entry(folder.topic_id).or_default() +=
                if is_catching_up { missing.unsaved - missing.old } else { missing.own };
            sized.push((missing, is_catching_up, mark, uploads));
        }
        sized.sort_by_key(|(missing, ..)| missing.unsaved);
        let (mut budget, mut shortened) = (limit, Vec::new());
        for (missing, is_catching_up, mark, uploads) in sized {
            let folder = mark.log().folder;
            let (cost, due_limit) = match new_by_topic.get(&folder.topic_id) > Some(&quota_bytes) {
                true => (missing.unsaved, limit),
                false if is_catching_up => (missing.old, limit),
                false => (0, quota_bytes),
            };
            let is_behind =
                missing.due > MAX_BACKLOG_BYTES || due_by_topic.get(&folder.topic_id) > Some(&due_limit);
            if (is_behind && missing.due > 0) || (cost > budget && (missing.due > 0 || budget == 0)) {
                *uploads = Uploads::Postponed;
                shortened.push((folder, missing.all));
            } else {
                if cost > budget && mark.leave_out(cost - budget) {
                    *uploads = Uploads::UpToDamage;
                    shortened.push((folder, cost - budget));
                }
                budget = budget.saturating_sub(cost);
            }
        }
        shortened
    }
}

impl Mark {
    /// Returns the offset up to which the manifest and the last restore point's objects reach.
    fn saved_end(&self) -> i64 {
        let saved = self.log().pins.saved.lock();
        let saved = saved.as_ref().filter(|saved| saved.position.is_same_log(&self.position));
        saved.map_or(0, |saved| self.end_of(&saved.tails)).max(self.tail.start)
    }

    fn missing(&self, marked_end: Option<i64>, is_due: bool) -> Missing {
        let saved = self.log().pins.saved.lock().clone();
        let all = self.bytes_from(self.end_of(&self.reusable_objects(saved.as_deref())));
        let new = marked_end.map_or(0, |end| self.bytes_from(end));
        let mut due = 0;
        if is_due && let Ok(sealed) = self.local.reader().sealed_segments(self.tail.start, i64::MIN) {
            let stable_end = self.local.stable_end();
            let last = sealed.iter().rfind(|one| one.end <= stable_end);
            due = last.map_or(0, |last| all.saturating_sub(self.bytes_from(last.end)));
        }
        let unsaved = self.bytes_from(self.saved_end());
        let own_epoch =
            self.local.reader().latest_epoch().filter(|one| one.epoch == self.position.leader_epoch);
        let own = own_epoch.map_or(0, |one| self.bytes_from(one.start_offset)).min(unsaved);
        Missing { all, old: unsaved.saturating_sub(new), unsaved, own, due }
    }

    /// Drops whole batches of about `bytes` from the end of the marked records. Returns whether it dropped any.
    fn leave_out(&mut self, bytes: u64) -> bool {
        let mut range = self.saved_end()..self.tail.end;
        let mut end = range.start;
        while !range.is_empty() {
            let middle = range.start.midpoint(range.end);
            range = if self.bytes_from(middle) > bytes { middle + 1..range.end } else { range.start..middle };
        }
        if range.start > end {
            // If this read fails, the upload stops at the damage.
            let Ok(read) = self.local.reader().read(range.start - 1, 1, self.tail.end, true) else {
                return false;
            };
            let Some(Ok(last)) = Batches::new(&read.bytes).next() else { return false };
            end = last.header.next_offset();
        }
        let is_shorter = end < self.tail.end;
        if is_shorter {
            (self.tail.end, self.position.bounds.offsets.end) = (end, end);
        }
        is_shorter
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

    /// Lets the partition's uploads pass those of a backlog until this mark is dropped. That includes the
    /// keeper's upload, for which the restore point waits.
    pub(in crate::tier) fn prioritize(&self) {
        self.log().pins.has_priority.store(true, Ordering::SeqCst);
    }
}

impl ArchivedLog {
    /// Waits until this partition may upload an object.
    pub(in crate::tier) async fn acquire_copier(&self) -> Option<SemaphorePermit<'_>> {
        let reserved = async {
            loop {
                let changed = self.archive.priorities_changed.notified();
                if self.pins.has_priority.load(Ordering::SeqCst) {
                    return self.archive.reserved_copiers.acquire().await;
                }
                changed.await;
            }
        };
        tokio::select! {
            biased;
            permit = self.archive.copiers.acquire() => permit.ok(),
            permit = reserved => permit.ok(),
        }
    }
}
