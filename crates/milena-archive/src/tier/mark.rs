//! Saves one partition for a restore point (safety rule 23). The partition's leader first notes the end
//! offset, which is called a *mark*, and then saves the records up to that offset.
//!
//! The records that the manifest does not have yet are uploaded as *tail* objects. Batches of transactions
//! that were open at the mark are uploaded without their records, so a restored partition has no open
//! transaction. Later restore points reuse the tail objects. A busy partition uploads its decided records as
//! segment objects instead, which the manifest [adopts](super::adopt) later.

use std::{
    collections::BTreeSet,
    ops::Range,
    sync::{Arc, atomic::Ordering},
};

use bytes::Bytes;
use milena_crds::partition::RemoteState;
use milena_records::Batches;
use milena_storage::{AbortedTransaction, Log};

use super::{
    ArchivedLog, LocalLog, TierError, run_blocking,
    upload::{Writer, upload_segment},
};
use crate::{
    catalog::{CutError, History},
    manifest::{Manifest, Segment},
};

/// Maximum bytes read from the log at a time.
const READ_BYTES: usize = 512 << 10;
/// Maximum attempts to write `restore-points.json`. An attempt can lose a race with the partition's tiering
/// task, which prunes the same file.
const WRITE_ATTEMPTS: usize = 4;

/// The committed part of a leader's log.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Bounds {
    /// The committed offsets: from the partition's log start offset, which may be in the bucket, to the high
    /// watermark.
    offsets: Range<i64>,
    /// Producer id and first offset of each open transaction.
    open: BTreeSet<(i64, i64)>,
}

impl Bounds {
    /// Collects the transactions that are open in `log` and began below `offsets.end`, which must be the high
    /// watermark. The caller must hold the log's lock from reading the high watermark until this call
    /// returns.
    pub fn of(log: &Log, offsets: Range<i64>) -> Bounds {
        let mut open = BTreeSet::new();
        if log.producers().first_undecided_offset().is_some() {
            let active = log.producers().active();
            let begun = active.filter_map(|one| Some((one.producer_id, one.current_txn_first_offset?)));
            open.extend(begun.filter(|(_, first)| *first < offsets.end));
        }
        Bounds { offsets, open }
    }
}

/// Selects which of a partition's records a restore point includes.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Scope {
    /// All committed records.
    Committed,
    /// Only the records that are already in the bucket, because `remote.log.copy.disable` forbids uploads.
    Copied,
    /// No records, because the topic does not use tiered storage.
    Nothing,
}

/// The state of a partition that determines which of its records a restore point contains. Two restore points
/// with an equal `Position` contain the same records of the partition.
#[derive(Clone, Debug, PartialEq, Eq)]
struct Position {
    leader_epoch: i32,
    truncations: u64,
    manifest_sequence: u64,
    scope: Scope,
    bounds: Bounds,
}

/// What was saved for the partition's last restore point.
pub(super) struct Saved {
    position: Position,
    /// The partition's remote state since before the first segment object in `tails` was uploaded.
    remote: Option<RemoteState>,
    /// The transactions that were open at the restore point. Their batches were uploaded without records, so
    /// that a restored partition has no open transaction.
    emptied: BTreeSet<(i64, i64)>,
    /// The objects with the records that the manifest lacked, in offset order.
    tails: Vec<Segment>,
    /// Whether `restore-points.json` has an entry for the restore point.
    has_history: bool,
}

impl ArchivedLog {
    /// Returns the objects that the last restore point has beyond its manifest, and whether `restore-points.json`
    /// lists it. Ignores a save in an earlier epoch, because another leader may have pruned it since.
    pub(super) fn saved_objects(&self, leader_epoch: i32) -> Option<(Vec<Segment>, bool)> {
        let saved = self.pins.saved.lock();
        let saved = saved.as_ref().filter(|saved| saved.position.leader_epoch == leader_epoch)?;
        Some((saved.tails.clone(), saved.has_history))
    }

    /// Returns the segment objects that the last restore point has beyond its manifest, if they still match
    /// the log. After a change of the remote state they may not, because compaction can have dropped the
    /// tombstones of their keys (safety rule 18).
    pub(super) fn saved_segments(&self, local: &dyn LocalLog, leader_epoch: i32) -> Vec<Segment> {
        let current = (leader_epoch, local.reader().truncations(), local.remote().recorded());
        let saved = self.pins.saved.lock();
        let valid = saved.iter().filter(|saved| {
            (saved.position.leader_epoch, saved.position.truncations, saved.remote) == current
        });
        valid.flat_map(|saved| &saved.tails).filter(|object| !object.id.is_tail).copied().collect()
    }
}

/// A guard that blocks compaction and deletion of the records that a restore point is about to save.
struct Hold {
    log: Arc<ArchivedLog>,
    /// Whether the bucket may have an orphan: an object that was uploaded for this restore point but is not
    /// listed in `restore-points.json`.
    may_leave_orphan: bool,
}

impl Drop for Hold {
    fn drop(&mut self) {
        let pins = &self.log.pins;
        pins.has_orphans.fetch_or(self.may_leave_orphan, Ordering::SeqCst);
        pins.holds.fetch_sub(1, Ordering::SeqCst);
        if pins.keeper_waits.swap(false, Ordering::SeqCst) || self.may_leave_orphan {
            self.log.wake_keeper();
        }
    }
}

/// The state of a partition at the instant of a restore point, kept until its records are saved.
pub struct Mark {
    hold: Hold,
    local: Arc<dyn LocalLog>,
    manifest: Arc<Manifest>,
    position: Position,
    /// The offsets that are not tiered yet, whose records must be uploaded from the local log for the restore
    /// point.
    tail: Range<i64>,
}

impl Mark {
    /// Notes the partition's current end offset for a restore point, without any I/O. Returns `None` unless
    /// this broker leads the partition and has read its tiered storage manifest.
    pub fn new(
        log: &Arc<ArchivedLog>,
        local: Arc<dyn LocalLog>,
        scope: Scope,
        bounds: impl FnOnce() -> Option<Bounds>,
    ) -> Option<Mark> {
        // The order of these steps matters:
        // 1. Block deletion, so that the records that the later steps see stay available.
        // 2. Read the local log start offset before the manifest, so that there is no gap between the records
        //    in the manifest and those in the local log.
        // 3. Read the manifest before the high watermark. Otherwise compaction could have removed a record
        //    from the manifest because of a newer record that the restore point does not include.
        log.pins.holds.fetch_add(1, Ordering::SeqCst);
        let hold = Hold { log: log.clone(), may_leave_orphan: false };
        let reader = local.reader();
        let (truncations, local_start) = (reader.truncations(), reader.log_start_offset());
        let (leader_epoch, manifest) = log.manifest()?;
        let mut bounds = bounds().filter(|_| local.leads_in(leader_epoch))?;
        bounds.offsets.start = bounds.offsets.start.max(manifest.start);
        let from = manifest.end().max(local_start).max(bounds.offsets.start);
        let tail = from..if scope == Scope::Committed { bounds.offsets.end } else { from };
        let position =
            Position { leader_epoch, truncations, manifest_sequence: manifest.sequence, scope, bounds };
        Some(Mark { hold, local, manifest, position, tail })
    }

    /// Returns the leader epoch in which the partition's end was noted for the restore point.
    pub fn leader_epoch(&self) -> i32 {
        self.position.leader_epoch
    }

    /// Returns the offset after the partition's last record that the restore point includes.
    pub fn end(&self) -> i64 {
        let start = self.position.bounds.offsets.start;
        if self.tail.is_empty() { self.manifest.end().max(start) } else { self.tail.end }
    }

    /// Returns whether the restore point includes all records below the high watermark that the partition had
    /// when the restore point was taken.
    pub fn is_complete(&self) -> bool {
        self.end() >= self.position.bounds.offsets.end
    }

    /// Returns whether the partition is unchanged since the last restore point. If so, saving it again needs
    /// no bucket request.
    pub fn is_saved(&self) -> bool {
        self.hold.log.pins.saved.lock().as_ref().is_some_and(|saved| saved.position == self.position)
    }

    /// Uploads the records that are not tiered yet, and stores what the restore point with the number
    /// `sequence` contains of this partition.
    ///
    /// # Errors
    /// A bucket request failed, or the partition's log or leader changed after this `Mark` was created.
    pub async fn save(mut self, sequence: u64, now_ms: i64) -> Result<(), CutError> {
        let log = self.hold.log.clone();
        let failed = |error: TierError| CutError::Failed(error.to_string());
        // Wait for the keeper's current upload. It starts no other while this mark exists.
        drop(log.pins.copying.acquire().await);
        // Clear the cached result of the previous save until this save succeeds. After a failure it may be
        // unknown whether `restore-points.json` was changed, so the next restore point must not reuse any
        // uploaded object.
        let previous = log.pins.saved.lock().take();
        let (aborted, emptied) = self.transactions().map_err(failed)?;
        let decided_end = emptied.iter().map(|(_, first)| *first).fold(self.tail.end, i64::min);
        self.use_current_manifest(decided_end);
        let remote = self.local.remote().recorded();
        let previous =
            previous.filter(|saved| saved.remote == remote || saved.tails.iter().all(|one| one.id.is_tail));
        let reused = previous.map(|saved| self.reusable_tails(&saved, &emptied)).unwrap_or_default();
        let mut tails = reused.clone();
        let from = tails.last().map_or(self.tail.start, |last| last.end);
        self.hold.may_leave_orphan = from < self.tail.end;
        tails.extend(self.upload_segments(from..decided_end, now_ms).await.map_err(failed)?);
        let from = tails.last().map_or(self.tail.start, |last| last.end);
        if from < self.tail.end {
            tails.push(self.upload_tail(from, aborted, &emptied, now_ms).await.map_err(failed)?);
        }
        let (contents, leader_epoch) = (self.contents(&tails), self.position.leader_epoch);
        for _ in 0..WRITE_ATTEMPTS {
            let (found, version) = log.read_history(leader_epoch).await.map_err(failed)?;
            if !self.is_valid(&found, &reused) {
                break;
            }
            let mut history = found.clone();
            history.record(sequence, contents.as_ref()).map_err(CutError::Superseded)?;
            if history != found || (version.is_some() && found.leader_epoch < leader_epoch) {
                match log.write_history(history, version.as_ref(), leader_epoch).await {
                    Err(TierError::Changed) => continue,
                    written => written.map_err(failed)?,
                }
            }
            self.hold.may_leave_orphan = false;
            *log.pins.saved.lock() = Some(Box::new(Saved {
                position: self.position.clone(),
                remote,
                emptied,
                tails,
                has_history: contents.is_some(),
            }));
            return Ok(());
        }
        Err(failed(TierError::Changed))
    }

    /// Switches to the current manifest if it has gained records since the mark, and has lost none. It must
    /// end by `decided_end`, the first offset that was not committed and decided at the mark.
    fn use_current_manifest(&mut self, decided_end: i64) {
        if let Some((leader_epoch, manifest)) = self.hold.log.manifest()
            && leader_epoch == self.position.leader_epoch
            && manifest.start <= self.position.bounds.offsets.start
            && manifest.end() > self.tail.start
            && manifest.end() <= decided_end
        {
            (self.tail.start, self.position.manifest_sequence) = (manifest.end(), manifest.sequence);
            self.manifest = manifest;
        }
    }

    /// Uploads the first records of `offsets` as one segment object per local segment, if the partition is
    /// busy.
    async fn upload_segments(&self, offsets: Range<i64>, now_ms: i64) -> Result<Vec<Segment>, TierError> {
        let (log, reader, leader_epoch) = (&*self.hold.log, self.local.reader(), self.position.leader_epoch);
        let (mut start, end) = (offsets.start, offsets.end.min(self.local.stable_end()));
        let busy_bytes = *log.pins.busy_bytes.lock();
        let bytes = || reader.bytes_from(start).saturating_sub(reader.bytes_from(end));
        if start >= end || busy_bytes.is_none_or(|busy_bytes| run_blocking(bytes) < busy_bytes) {
            return Ok(Vec::new());
        }
        if !self.local.remote().allows_tiering(leader_epoch) {
            // The keeper must first record that the partition has a manifest (safety rule 18).
            log.wake_keeper();
            return Ok(Vec::new());
        }
        let sealed = run_blocking(|| reader.sealed_segments(start, i64::MIN))?;
        let mut ends: Vec<i64> = sealed.iter().map(|one| one.end).filter(|one| *one < end).collect();
        ends.push(end);
        let mut segments = Vec::new();
        for end in ends {
            segments.push(upload_segment(log, &*self.local, start..end, leader_epoch, now_ms).await?);
            start = end;
        }
        Ok(segments)
    }

    /// Returns whether the partition can still be saved for the restore point. The log must have had no
    /// leader change or truncation since its end offset was noted. `history` must still list the objects in
    /// `reused`, which were uploaded for earlier restore points.
    fn is_valid(&self, history: &History, reused: &[Segment]) -> bool {
        let current: BTreeSet<_> = history.current_segments().map(|segment| segment.id).collect();
        self.local.leads_in(self.position.leader_epoch)
            && self.local.reader().truncations() == self.position.truncations
            && reused.iter().all(|tail| current.contains(&tail.id))
    }

    /// Returns the aborted transactions and the open transactions among the records to upload, both as of the
    /// time when the restore point was taken.
    fn transactions(&self) -> Result<(Vec<AbortedTransaction>, OpenTransactions), TierError> {
        let mut open = self.position.bounds.open.clone();
        if self.tail.is_empty() {
            return Ok((Vec::new(), open));
        }
        let all = run_blocking(|| self.local.reader().aborted(self.tail.start, self.tail.end))?;
        let (aborted, later): (Vec<_>, Vec<_>) =
            all.into_iter().partition(|one| one.last_offset < self.tail.end);
        // If a transaction's abort marker is beyond the restore point's end offset, the transaction is still
        // open in the restore point, although the log's producer state already shows it as ended.
        open.extend(later.iter().map(|one| (one.producer_id, one.first_offset)));
        Ok((aborted, open))
    }

    /// Returns the objects that were uploaded for earlier restore points and that this restore point can
    /// reuse.
    ///
    /// The objects omit the records of transactions that were open when they were uploaded. If such a
    /// transaction has ended since, this restore point needs its records. The objects are then reused only up
    /// to the transaction's first offset.
    fn reusable_tails(&self, saved: &Saved, open: &OpenTransactions) -> Vec<Segment> {
        let (before, now) = (&saved.position, &self.position);
        let is_same_log = (before.leader_epoch, before.truncations) == (now.leader_epoch, now.truncations);
        if !is_same_log || saved.tails.first().is_none_or(|first| first.start > self.tail.start) {
            return Vec::new();
        }
        let end = saved.emptied.difference(open).map(|(_, first)| *first).fold(self.tail.end, i64::min);
        let clip = |tail: &Segment| Segment {
            start: tail.start.max(self.tail.start),
            end: tail.end.min(end),
            ..*tail
        };
        saved.tails.iter().map(clip).filter(|tail| tail.start < tail.end).collect()
    }

    async fn upload_tail(
        &self,
        from: i64,
        mut aborted: Vec<AbortedTransaction>,
        open: &OpenTransactions,
        now_ms: i64,
    ) -> Result<Segment, TierError> {
        let (log, reader, end) = (&*self.hold.log, self.local.reader(), self.tail.end);
        let _turn = log.archive.copiers.acquire().await;
        let mut writer = Writer::for_tail(log, from, self.position.leader_epoch);
        let mut offset = open.iter().map(|(_, first)| *first).fold(end, i64::min).max(from);
        writer.add_from(&reader, from..offset).await?;
        while offset < end {
            let read = run_blocking(|| reader.read(offset, READ_BYTES, end, true))?;
            let Some((batches, next)) = empty_open_batches(&read.bytes, open)? else { break };
            writer.add(batches).await?;
            offset = next;
        }
        aborted.retain(|one| one.last_offset >= from);
        writer.index.aborted = aborted;
        writer.finish(end, &[], now_ms).await
    }

    /// Returns the partition's contents in the restore point, or None if there is nothing to restore.
    fn contents(&self, tails: &[Segment]) -> Option<Manifest> {
        if self.position.scope == Scope::Nothing || self.end() == 0 {
            return None;
        }
        let start = self.position.bounds.offsets.start;
        let mut contents = Manifest::empty(start);
        contents.cleaned_to = self.manifest.cleaned_to;
        contents.origins.clone_from(&self.manifest.origins);
        contents.segments = [self.manifest.segments_from(start), tails].concat();
        Some(contents)
    }
}

/// Producer id and first offset of each transaction.
type OpenTransactions = BTreeSet<(i64, i64)>;

/// Replaces each batch of an open transaction with its header, as compaction does, so that consumers advance past its offsets.
/// Returns the batches and the next offset, or None if there are no batches.
fn empty_open_batches(batches: &[u8], open: &OpenTransactions) -> Result<Option<(Bytes, i64)>, TierError> {
    let (mut kept, mut next) = (Vec::with_capacity(batches.len()), None);
    for batch in Batches::new(batches) {
        let batch = batch.map_err(|error| TierError::Local(format!("the log is damaged: {error}")))?;
        let header = &batch.header;
        let begun = (header.producer_id, i64::MIN)..=(header.producer_id, header.last_offset());
        if header.is_transactional() && open.range(begun).next().is_some() {
            kept.extend_from_slice(&header.emptied().to_bytes());
        } else {
            kept.extend_from_slice(batch.bytes);
        }
        next = Some(header.next_offset());
    }
    Ok(next.map(|next| (kept.into(), next)))
}
