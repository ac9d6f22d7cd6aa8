//! Saves one partition for a restore point (safety rule 23). The partition's leader first notes the end
//! offset, which is called a *mark*, and then saves the records up to that offset.
//!
//! The records that the manifest does not have yet are uploaded as *tail* objects. Batches of transactions
//! that were open at the mark are uploaded without their records, so a restored partition has no open
//! transaction. Later restore points reuse the tail objects. A busy partition uploads its decided records as
//! segment objects instead, which the manifest [adopts](super::adopt) later. A slow partition
//! uploads no object of its own, because its records are [packed](packing) with those of other partitions.

mod backlog;
mod frozen;
mod history;
mod packing;

use std::{
    collections::BTreeSet,
    future::pending,
    ops::Range,
    sync::{Arc, atomic::Ordering},
};

use bytes::Bytes;
use milena_cluster_protocol::packs::Tail;
use milena_crds::partition::RemoteState;
use milena_records::Batches;
use milena_storage::{AbortedTransaction, Log, LogReader};
use tracing::warn;

pub(super) use backlog::{BacklogLimit, SMALL_BYTES};
pub use frozen::freeze_ends;
pub use packing::MAX_PACKED_BYTES;
pub(super) use packing::Packed;

use super::{
    ArchivedLog, LocalLog, TierError,
    copiers::Copier,
    cutoff::Cutoff,
    run_blocking,
    upload::{Writer, bytes_to_read, damaged_records, write_segment},
};
use crate::{
    catalog::CutError,
    manifest::{Manifest, Segment},
};

/// Maximum bytes read from the log at a time.
const READ_BYTES: usize = 512 << 10;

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
    /// Call [`freeze_ends`] first to include the records that only restore points have.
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

impl Position {
    fn is_same_log(&self, other: &Position) -> bool {
        (self.leader_epoch, self.truncations) == (other.leader_epoch, other.truncations)
    }

    /// Returns whether both positions have the same log start offset and the same tiered segments.
    fn has_same_manifest(&self, other: &Position) -> bool {
        let key = |one: &Position| (one.manifest_sequence, one.scope, one.bounds.offsets.start);
        self.is_same_log(other) && key(self) == key(other)
    }
}

/// Selects the records that a restore point uploads to a partition's own folder.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Uploads {
    /// All records that the folder lacks.
    All,
    /// The same, but only up to the first damaged record.
    UpToDamage,
    /// None, because packs have the records from this offset on.
    PackedFrom(i64),
    /// None, because they are a backlog that the keeper or a later restore point uploads.
    Postponed,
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
    /// The first sequence number of the restore point's entry in `restore-points.json`, if it has an entry.
    since: Option<u64>,
    /// Whether packs have the records that follow `tails`.
    is_packed: bool,
    /// Whether the partition was saved only up to a damaged record.
    is_damaged: bool,
}

impl ArchivedLog {
    /// Returns whether the last restore point needed no object of the partition's own beyond its manifest.
    pub fn is_slow(&self) -> bool {
        self.pins.saved.lock().as_ref().is_none_or(|saved| saved.tails.is_empty())
    }

    /// Returns the objects that the last restore point has beyond its manifest, and whether `restore-points.json`
    /// lists it. Ignores a save in an earlier epoch, because another leader may have pruned it since.
    pub(super) fn saved_objects(&self, leader_epoch: i32) -> Option<(Vec<Segment>, bool)> {
        let saved = self.pins.saved.lock();
        let saved = saved.as_ref().filter(|saved| saved.position.leader_epoch == leader_epoch)?;
        Some((saved.tails.clone(), saved.since.is_some()))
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
        self.log.end_priority();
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
    /// The transactions within `tail` that were aborted at the mark. Set by [`Mark::read_transactions`].
    aborted: Vec<AbortedTransaction>,
    /// The transactions that were open at the mark. Set by [`Mark::read_transactions`].
    open: OpenTransactions,
    /// Whether `tail` was shortened to end before a damaged record.
    is_damaged: bool,
    cutoff: Cutoff,
    /// The size of the marked records that were left out as a backlog, in bytes.
    pub(super) backlog_bytes: Option<u64>,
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
        if scope != Scope::Copied {
            *log.pins.frozen_end.lock() = None;
        }
        let tail = from..match scope {
            Scope::Committed => bounds.offsets.end,
            Scope::Copied => log.frozen_end().unwrap_or(from).min(bounds.offsets.end).max(from),
            Scope::Nothing => from,
        };
        let position =
            Position { leader_epoch, truncations, manifest_sequence: manifest.sequence, scope, bounds };
        Some(Mark {
            hold,
            local,
            manifest,
            position,
            tail,
            aborted: Vec::new(),
            open: BTreeSet::new(),
            is_damaged: false,
            cutoff: Cutoff::default(),
            backlog_bytes: None,
        })
    }

    pub(super) fn log(&self) -> &ArchivedLog {
        &self.hold.log
    }

    /// Returns the partition's end offset in the restore point, if a damaged record has lowered it.
    pub(super) fn damaged_at(&self) -> Option<i64> {
        self.is_damaged.then(|| self.end())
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

    /// Returns whether the partition is unchanged since the last restore point, and its own objects have all
    /// its records. If so, it need not be saved again.
    pub fn is_saved(&self) -> bool {
        let saved = self.hold.log.pins.saved.lock();
        saved
            .as_ref()
            .is_some_and(|saved| saved.position == self.position && !saved.is_packed && !saved.is_damaged)
    }

    /// Uploads the records that are not tiered yet, and stores what the restore point with the number
    /// `sequence` contains of this partition.
    ///
    /// # Errors
    /// A bucket request failed, or the partition's log or leader changed after this `Mark` was created.
    pub async fn save(mut self, sequence: u64, now_ms: i64) -> Result<(), CutError> {
        self.save_own_objects(Uploads::All, sequence, now_ms).await.map(drop)
    }

    /// Updates the objects in the partition's folder. Returns where packs continue them, if they do.
    pub(super) async fn save_own_objects(
        &mut self,
        uploads: Uploads,
        sequence: u64,
        now_ms: i64,
    ) -> Result<Option<Tail>, CutError> {
        let log = self.hold.log.clone();
        // Wait for the keeper's current upload. It starts no other while this mark exists.
        if uploads == Uploads::Postponed || self.wait_until_cutoff(log.pins.copying.acquire()).await.is_none()
        {
            self.backlog_bytes = Some(read_in_turn(&log, || self.bytes_from(self.saved_end())).await);
            return self.save_manifest(sequence).await.map(|()| None);
        }
        // Clear the cached result of the previous save until this save succeeds. After a failure it may be
        // unknown whether `restore-points.json` was changed, so the next restore point must not reuse any
        // uploaded object.
        let last_saved = log.pins.saved.lock().take();
        let (previous, remote) = (last_saved.as_deref(), self.local.remote().recorded());
        let (reused, uploaded) = self.collect_objects(uploads, previous, now_ms).await?;
        if self.backlog_bytes.is_some() && uploaded.is_empty() {
            // The partition keeps its entry, and with it any packed records.
            self.hold.may_leave_orphan = false;
            *log.pins.saved.lock() = last_saved;
            return self.save_manifest(sequence).await.map(|()| None);
        }
        let tails = [reused.as_slice(), &uploaded].concat();
        let (start, is_damaged) = (self.end_of(&tails), self.is_damaged);
        let is_packed = start < self.tail.end;
        let unchanged =
            previous.filter(|saved| saved.position.has_same_manifest(&self.position) && saved.tails == tails);
        let since = match unchanged.and_then(|saved| saved.since) {
            Some(since) if is_packed && self.is_current() => Some(since),
            _ => self.record_history(sequence, &tails, &reused).await?,
        };
        if is_damaged && previous.is_none_or(|saved| !saved.is_damaged) {
            warn!(
                partition = %log.folder, offset = self.end(),
                "the log is damaged; restore points lack its records from this offset on until it is repaired"
            );
        }
        self.hold.may_leave_orphan = false;
        let (position, emptied) = (self.position.clone(), self.open.clone());
        *log.pins.saved.lock() =
            Some(Arc::new(Saved { position, remote, emptied, tails, since, is_packed, is_damaged }));
        Ok(since.filter(|_| is_packed).map(|since| Tail::new(start, since)))
    }

    /// Returns the objects that follow the manifest: first the reused ones, and then the uploaded ones.
    async fn collect_objects(
        &mut self,
        uploads: Uploads,
        previous: Option<&Saved>,
        now_ms: i64,
    ) -> Result<(Vec<Segment>, Vec<Segment>), TierError> {
        if let Uploads::PackedFrom(start) = uploads {
            // An audit may have found an object missing while the packs were written.
            let reused = Some(self.reusable_objects(previous)).filter(|reused| self.end_of(reused) == start);
            return Ok((reused.ok_or(TierError::Changed)?, Vec::new()));
        }
        let (log, tolerates_damage) = (self.hold.log.clone(), uploads == Uploads::UpToDamage);
        match read_in_turn(&log, || self.read_transactions()).await {
            Err(TierError::Local(_)) if tolerates_damage => self.stop_at(self.tail.start),
            read => read?,
        }
        self.use_current_manifest(self.decided_end());
        let reused = self.reusable_objects(previous);
        let from = self.end_of(&reused);
        self.hold.may_leave_orphan = from < self.tail.end;
        let mut uploaded = match self.upload(from, now_ms).await {
            Err(TierError::Local(_)) if tolerates_damage => {
                log.pins.has_orphans.store(true, Ordering::SeqCst);
                read_in_turn(&log, || self.stop_at_damage(from)).await;
                self.upload(from, now_ms).await?
            }
            uploaded => uploaded?,
        };
        if let Some(end) = uploaded.last().map(|last| last.end).filter(|end| *end < self.tail.end) {
            // An upload that could not reuse the earlier objects must not replace them with fewer records.
            self.cutoff.floor = self.backed_up_end(previous).await?;
            if end < self.cutoff.floor {
                self.log().prioritize();
                let _turn = self.acquire_copier(end).await;
                uploaded.extend(self.upload_objects(end, now_ms).await?);
            }
        }
        let end = uploaded.last().map_or(from, |last| last.end);
        if end < self.tail.end {
            self.backlog_bytes = Some(read_in_turn(&log, || self.bytes_from(end)).await);
            (self.tail.end, self.position.bounds.offsets.end) = (end, end);
        }
        Ok((reused, uploaded))
    }

    /// Uploads the marked records that begin at `from`, until the cutoff.
    async fn upload(&self, from: i64, now_ms: i64) -> Result<Vec<Segment>, TierError> {
        if from >= self.tail.end {
            return Ok(Vec::new());
        }
        let Some(_turn) = self.wait_until_cutoff(self.acquire_copier(from)).await else {
            return Ok(Vec::new());
        };
        let prioritize_at_deadline = async {
            self.until_cutoff().await;
            pending().await
        };
        tokio::select! {
            biased;
            never = prioritize_at_deadline => never,
            uploaded = self.upload_objects(from, now_ms) => uploaded,
        }
    }

    /// Waits until the partition may upload the marked records that begin at `from`.
    async fn acquire_copier(&self, from: i64) -> Option<Copier<'_>> {
        let bytes =
            read_in_turn(self.log(), || bytes_to_read(&self.local.reader(), from..self.tail.end)).await;
        self.log().acquire_copier(bytes).await
    }

    /// Like [`Mark::upload`], for a caller that holds a copier.
    async fn upload_objects(&self, from: i64, now_ms: i64) -> Result<Vec<Segment>, TierError> {
        let mut objects = self.upload_segments(from..self.decided_end(), now_ms).await?;
        let from = objects.last().map_or(from, |last| last.end);
        if from < self.tail.end && !self.cutoff.stops_at(from) {
            objects.push(self.upload_tail(from, now_ms).await?);
        }
        Ok(objects)
    }

    /// Returns the offset after `objects`, which follow the manifest.
    fn end_of(&self, objects: &[Segment]) -> i64 {
        objects.last().map_or(self.tail.start, |last| last.end)
    }

    /// Returns the first offset that was not committed and decided at the mark.
    fn decided_end(&self) -> i64 {
        self.open.iter().map(|(_, first)| *first).fold(self.tail.end, i64::min)
    }

    /// Ends the marked records before the first damaged batch at or after `from`, if there is one.
    fn stop_at_damage(&mut self, from: i64) {
        let reader = self.local.reader();
        // A damaged header fails a whole read, so the search ends with single batches.
        let end = [READ_BYTES, 1]
            .into_iter()
            .fold(from, |from, bytes| intact_end(&reader, from..self.tail.end, bytes));
        if end < self.tail.end {
            // A failed verification starts the repair (safety rule 26).
            let _ = reader.verify(end..self.tail.end);
            self.stop_at(end);
        }
    }

    fn stop_at(&mut self, end: i64) {
        (self.tail.end, self.is_damaged) = (end, true);
        self.reopen_later_aborts();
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
            segments.push(
                write_segment(log, &*self.local, start..end, leader_epoch, now_ms, &self.cutoff).await?,
            );
            if self.cutoff.stops_at(self.end_of(&segments)) {
                break;
            }
            start = end;
        }
        Ok(segments)
    }

    /// Returns whether the log has had no leader change or truncation since the mark.
    fn is_current(&self) -> bool {
        self.local.leads_in(self.position.leader_epoch)
            && self.local.reader().truncations() == self.position.truncations
    }

    /// Finds the transactions that were aborted or open at the mark.
    fn read_transactions(&mut self) -> Result<(), TierError> {
        self.open.clone_from(&self.position.bounds.open);
        if !self.tail.is_empty() {
            self.aborted = self.local.reader().aborted(self.tail.start, self.tail.end)?;
            self.reopen_later_aborts();
        }
        Ok(())
    }

    /// Treats a transaction as open if its abort marker is beyond the restore point's end offset, although the
    /// log's producer state already shows it as ended.
    fn reopen_later_aborts(&mut self) {
        let later = self.aborted.extract_if(.., |one| one.last_offset >= self.tail.end);
        self.open.extend(later.map(|one| (one.producer_id, one.first_offset)));
    }

    fn aborted_from(&self, offset: i64) -> Vec<AbortedTransaction> {
        self.aborted.iter().filter(|one| one.last_offset >= offset).copied().collect()
    }

    /// Returns the offset up to which an earlier upload can be reused that omitted the records of the `emptied`
    /// transactions. If such a transaction has ended since, this restore point needs its records.
    fn reusable_end(&self, emptied: &OpenTransactions) -> i64 {
        emptied.difference(&self.open).map(|(_, first)| *first).fold(self.tail.end, i64::min)
    }

    /// Returns the objects that were uploaded for earlier restore points and that this restore point can
    /// reuse.
    fn reusable_objects(&self, previous: Option<&Saved>) -> Vec<Segment> {
        let is_reusable = |saved: &&Saved| {
            saved.position.is_same_log(&self.position)
                && saved.tails.first().is_some_and(|first| first.start <= self.tail.start)
                && (saved.remote == self.local.remote().recorded()
                    || saved.tails.iter().all(|one| one.id.is_tail))
        };
        let Some(saved) = previous.filter(is_reusable) else { return Vec::new() };
        let end = self.reusable_end(&saved.emptied);
        let clip = |tail: &Segment| Segment {
            start: tail.start.max(self.tail.start),
            end: tail.end.min(end),
            ..*tail
        };
        saved.tails.iter().map(clip).filter(|tail| tail.start < tail.end).collect()
    }

    async fn upload_tail(&self, from: i64, now_ms: i64) -> Result<Segment, TierError> {
        let (log, reader, mut end) = (&*self.hold.log, self.local.reader(), self.tail.end);
        let mut writer = Writer::for_tail(log, from, self.position.leader_epoch);
        let mut offset = writer.add_from(&reader, from..self.decided_end().max(from), &self.cutoff).await?;
        while offset < end {
            if offset > from && self.cutoff.stops_at(offset) {
                end = offset;
                break;
            }
            let read = run_blocking(|| reader.read(offset, READ_BYTES, end, true))?;
            let Some((batches, next)) = empty_open_batches(&read.bytes, &self.open)? else { break };
            writer.add(batches).await?;
            offset = next;
        }
        writer.index.aborted = self.aborted_from(from);
        writer.index.aborted.retain(|one| one.first_offset < end);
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
        contents.pages.clone_from(&self.manifest.pages);
        contents.segments = [self.manifest.segments_from(start), tails].concat();
        Some(contents)
    }
}

/// Producer id and first offset of each transaction.
type OpenTransactions = BTreeSet<(i64, i64)>;

/// Returns the offset up to which `offsets` can be read and verified, in reads of `max_bytes`.
fn intact_end(reader: &LogReader, mut offsets: Range<i64>, max_bytes: usize) -> i64 {
    while let Ok(read) = reader.read(offsets.start, max_bytes, offsets.end, true) {
        if read.bytes.is_empty() {
            return offsets.end;
        }
        let batches = Batches::new(&read.bytes).map_while(Result::ok);
        let Some(last) = batches.take_while(|batch| batch.verify_crc().is_ok()).last() else { break };
        offsets.start = last.header.next_offset();
    }
    offsets.start
}

/// Replaces each batch of an open transaction with its header, as compaction does, so that consumers advance past its offsets.
/// Returns the batches and the next offset, or None if there are no batches.
fn empty_open_batches(batches: &[u8], open: &OpenTransactions) -> Result<Option<(Bytes, i64)>, TierError> {
    let (mut kept, mut next) = (Vec::with_capacity(batches.len()), None);
    for batch in Batches::new(batches) {
        let batch = batch.map_err(damaged_records)?;
        let header = &batch.header;
        let begun = (header.producer_id, i64::MIN)..=(header.producer_id, header.last_offset());
        if header.is_transactional() && open.range(begun).next().is_some() {
            // The new checksum must not hide a damaged header.
            batch.verify_crc().map_err(damaged_records)?;
            kept.extend_from_slice(&header.emptied().to_bytes());
        } else {
            kept.extend_from_slice(batch.bytes);
        }
        next = Some(header.next_offset());
    }
    Ok(next.map(|next| (kept.into(), next)))
}

/// Runs a blocking read of a save that holds no copier.
async fn read_in_turn<T>(log: &ArchivedLog, read: impl FnOnce() -> T) -> T {
    let _turn = log.archive.save_reads.acquire().await;
    run_blocking(read)
}
