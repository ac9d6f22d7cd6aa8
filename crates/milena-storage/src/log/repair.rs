//! Repairs a sealed segment with records from other copies of the partition (safety rule 26).
//!
//! [`LogReader::prepare_repair`] writes a new file from the segment's intact batches and the fetched ones,
//! without the log's lock. [`Log::install_repair`] renames it over the old file.

use std::{
    ops::{ControlFlow, Range},
    path::PathBuf,
    sync::{Arc, atomic::Ordering},
};

use milena_records::{Batches, HEADER_LEN, MAX_LENGTH};

use super::Log;
use crate::{
    config::LogConfig,
    epochs::LeaderEpochs,
    error::StorageError,
    fs::{self, Access, failed},
    garbage::Garbage,
    num::to_u64,
    reader::{Chunk, LogReader, first_readable},
    segment::{
        Digest, Scanned, Segment, SegmentSource as _, Span, Summary, Survey, Surveyor, UncachedFile,
        clear_index_files, file_name, with_ends,
    },
};

/// Size of the buffer for saving damaged bytes.
const COPY_BYTES: usize = 1 << 20;

/// File suffixes of the indexes that are written with a new segment.
const INDEXES: [&str; 2] = ["timeindex", "index"];

/// The other copies of a partition.
pub trait RepairSource {
    /// Returns the first part of `offsets`, from any copy that has it.
    ///
    /// # Errors
    /// The repair must be abandoned for now.
    fn fetch(&mut self, offsets: Range<i64>) -> Result<Chunk, StorageError>;
}

/// New segment files that are written but not installed yet. Dropping it removes them.
#[derive(Debug)]
#[non_exhaustive]
pub struct Repair {
    /// The damaged segment is last, so that a crash during the installation repeats the repair.
    replacements: Vec<Replacement>,
    /// Whether the files have another copy's compaction progress.
    is_recopied: bool,
    rewrites: u64,
}

impl Repair {
    /// Returns whether the damaged segment's new file has no holes left.
    pub fn is_complete(&self) -> bool {
        self.replacements.last().is_some_and(|new| new.survey.holes.is_empty())
    }
}

#[derive(Debug)]
struct Replacement {
    old: Arc<Segment>,
    file: TemporaryFile,
    indexes: [TemporaryFile; 2],
    survey: Survey,
    epochs: LeaderEpochs,
    has_markers: bool,
}

#[derive(Debug)]
struct TemporaryFile(PathBuf);

impl Drop for TemporaryFile {
    fn drop(&mut self) {
        // If this fails, the next startup removes the file.
        let _ = fs::remove(&self.0);
    }
}

impl LogReader {
    /// Prepares the repair of the first damaged segment for which `source` has records, if there is one.
    ///
    /// # Errors
    /// `source` has failed or returned invalid batches, or a file cannot be read or written.
    pub fn prepare_repair(
        &self,
        config: &LogConfig,
        source: &mut dyn RepairSource,
    ) -> Result<Option<Repair>, StorageError> {
        let (rewrites, segments) = (self.shared.rewrites(), self.shared.segments());
        let first = first_readable(&segments, self.log_start_offset());
        let sealed = || with_ends(&segments).skip(first).filter(|(_, end)| *end < i64::MAX);
        let mut writer = Rewriter { reader: self, config, source, prefers_source: false };
        for (damaged, end) in sealed() {
            if !writer.can_improve(damaged)? {
                continue;
            }
            let repaired = writer.rewrite(damaged, end)?;
            let is_identical = damaged.summary().is_some_and(|summary| summary.size == repaired.survey.size);
            if is_identical || !config.cleanup_compact {
                return Ok(Some(Repair { replacements: vec![repaired], is_recopied: false, rewrites }));
            }
            // The source has compacted more or less than this log. Mixing the two could keep a record without
            // the tombstone or abort marker that cancels it, so take all sealed segments from the source.
            drop(repaired);
            writer.prefers_source = true;
            let mut replacements = Vec::new();
            for (other, end) in sealed().filter(|(other, _)| !Arc::ptr_eq(other, damaged)) {
                let copy = writer.rewrite(other, end)?;
                if copy.survey.size != other.size() || copy.has_markers {
                    replacements.push(copy);
                }
            }
            replacements.push(writer.rewrite(damaged, end)?);
            return Ok(Some(Repair { replacements, is_recopied: true, rewrites }));
        }
        Ok(None)
    }
}

struct Rewriter<'a> {
    reader: &'a LogReader,
    config: &'a LogConfig,
    source: &'a mut dyn RepairSource,
    /// Whether undamaged parts are fetched too.
    prefers_source: bool,
}

impl Rewriter<'_> {
    /// Returns whether a rewrite would shrink or remove a hole.
    fn can_improve(&mut self, segment: &Segment) -> Result<bool, StorageError> {
        let start = self.reader.log_start_offset();
        for hole in segment.holes().iter().filter(|hole| hole.offsets.end > start) {
            let (mut offset, mut is_available) = (hole.offsets.start.max(start), true);
            while offset < hole.offsets.end {
                let chunk = self.fetch(offset..hole.offsets.end)?;
                match chunk.batches {
                    Some(batches) if !batches.is_empty() => return Ok(true),
                    batches => is_available &= batches.is_some(),
                }
                offset = chunk.end;
            }
            if is_available {
                return Ok(true);
            }
        }
        Ok(false)
    }

    fn fetch(&mut self, offsets: Range<i64>) -> Result<Chunk, StorageError> {
        let chunk = self.source.fetch(offsets.clone())?;
        if chunk.end <= offsets.start || chunk.end > offsets.end {
            return Err(StorageError::UnexpectedOffset { expected: offsets.end, got: chunk.end });
        }
        Ok(chunk)
    }

    /// Returns the part of the new file that starts at `offset`.
    fn next_chunk(&mut self, segment: &Segment, offset: i64, end: i64) -> Result<Chunk, StorageError> {
        match segment.span_at(offset, end) {
            Ok(span) if self.prefers_source => match self.fetch(offset..span.offsets.end)? {
                Chunk { batches: None, end } => self.reader.read_chunk(offset..end),
                fetched => Ok(fetched),
            },
            Ok(span) => self.reader.read_chunk(offset..span.offsets.end),
            Err(hole) => {
                let chunk = self.fetch(offset..hole.offsets.end)?;
                if chunk.batches.is_none() {
                    save_damaged_bytes(segment, &hole)?;
                }
                Ok(chunk)
            }
        }
    }

    fn rewrite(&mut self, old: &Arc<Segment>, end: i64) -> Result<Replacement, StorageError> {
        let temporary = TemporaryFile(old.dir().join(file_name(old.base_offset, "repair.tmp")));
        let path = &temporary.0;
        let invalid = |reason: &str| StorageError::BadFile { path: path.clone(), reason: reason.to_owned() };
        let file = fs::open(path, Access::Replace).map_err(failed("create", path))?;
        let (mut offset, mut size) = (old.base_offset.max(self.reader.log_start_offset()), 0u64);
        let mut heads = Digest::EMPTY;
        while offset < end {
            self.reader.check_writable()?;
            let chunk = self.next_chunk(old, offset, end)?;
            for batch in Batches::new(chunk.batches.as_deref().unwrap_or_default()) {
                heads = heads.with_head(&batch?.header);
            }
            // Zeros stand for records that no copy has, so that the file stays recognizably damaged.
            let bytes = chunk.batches.as_deref().unwrap_or(&[0; HEADER_LEN]);
            if let Some(disk) = self.reader.shared.disk.get() {
                disk.check_space_for_follower(bytes.len())?;
            }
            fs::write_at(&file, size, bytes, &[]).map_err(failed("write", path))?;
            (offset, size) = (chunk.end, size.saturating_add(to_u64(bytes.len())));
            if size > to_u64(MAX_LENGTH) {
                return Err(invalid(
                    "the records do not fit into a segment until the source has compacted them",
                ));
            }
        }
        if let Ok(modified_ms) = old.modified_ms() {
            fs::set_modified(&file, modified_ms).map_err(failed("set the modification time of", path))?;
        }
        fs::sync_all(&file).map_err(failed("sync", path))?;

        let (mut epochs, mut has_markers) = (LeaderEpochs::default(), false);
        let visit = &mut |batch: &Scanned| {
            epochs.assign(batch.header.partition_leader_epoch, batch.header.base_offset);
            has_markers |= batch.header.is_control();
            ControlFlow::Continue(())
        };
        let mut surveyor =
            Surveyor { epochs: &LeaderEpochs::default(), interval: self.config.index_interval_bytes, visit };
        let mut survey =
            surveyor.read(path, Span { offsets: old.base_offset..end, bytes: 0..size }, false)?;
        if survey.heads != heads || survey.size != size {
            return Err(invalid("the repaired segment failed verification"));
        }
        let index_path = |suffix: &str| path.with_extension(format!("{suffix}.tmp"));
        let indexes = INDEXES.map(|suffix| TemporaryFile(index_path(suffix)));
        survey.index.complete_as(u64::MAX, index_path)?;
        Ok(Replacement { old: old.clone(), file: temporary, indexes, survey, epochs, has_markers })
    }
}

/// Copies a hole that stays unrepaired to a `.damaged` file, because the new segment file will not contain it.
fn save_damaged_bytes(segment: &Segment, hole: &Span) -> Result<(), StorageError> {
    let path = segment.dir().join(file_name(hole.offsets.start, "damaged"));
    if fs::size(&path) >= hole.bytes.end.saturating_sub(hole.bytes.start) {
        return Ok(());
    }
    let mut source = UncachedFile::open(&segment.path())?;
    source.len = source.len.min(hole.bytes.end);
    let copy = || {
        let file = fs::open(&path, Access::Replace)?;
        for position in hole.bytes.clone().step_by(COPY_BYTES) {
            let mut bytes = Vec::new();
            source.read_range(position, COPY_BYTES, &mut bytes)?;
            fs::write_at(&file, position - hole.bytes.start, &bytes, &[])?;
        }
        fs::sync_all(&file)
    };
    copy().map_err(failed("write", &path))
}

impl Log {
    /// Installs repaired segments. Returns `None` and changes nothing if the log has changed meanwhile.
    ///
    /// # Errors
    /// A file cannot be written or renamed.
    pub fn install_repair(&mut self, repair: Repair, now_ms: i64) -> Result<Option<Garbage>, StorageError> {
        self.shared.check_writable()?;
        if repair.rewrites != self.shared.rewrites()
            || !repair.replacements.iter().all(|new| self.contains(&new.old))
        {
            return Ok(None);
        }
        self.shared.count_rewrite();
        let mut garbage = Garbage::default();
        if repair.is_recopied {
            // Superseded records may return, so compaction must start over.
            self.first_dirty = self.log_start_offset();
            self.shared.parent_dir().map_or(Ok(()), |dir| dir.lower_cleaner_offset(self.first_dirty))?;
            self.shared.cleaned.store(true, Ordering::Release);
            let last = repair.replacements.iter().map(|new| new.old.base_offset).max();
            self.forget_snapshots_within(last.unwrap_or(0), &mut garbage)?;
        }
        for replacement in repair.replacements {
            let replaced = self.replace_segment(replacement, repair.is_recopied, now_ms);
            self.shared.guard(replaced)?;
        }
        self.complete_replay(now_ms)?;
        for segment in self.shared.segments().iter() {
            segment.integrity.lock().false_alarm_at = None;
        }
        Ok(Some(garbage))
    }

    fn replace_segment(
        &mut self,
        new: Replacement,
        is_recopied: bool,
        now_ms: i64,
    ) -> Result<(), StorageError> {
        let Replacement { old, file, indexes, survey, epochs, has_markers } = new;
        let previous = old.summary();
        let aborted = match is_recopied && (has_markers || !old.aborted()?.is_empty()) {
            true => Some(Digest::OUTDATED),
            false => previous.and_then(|summary| summary.aborted),
        };
        let summary = Summary { size: survey.size, heads: Some(survey.heads), aborted, verified_ms: now_ms };
        // A crash leaves the old or the new file. The stored summary must accept the new one, and reject the old
        // one exactly if it is damaged.
        let interim =
            if old.holes().is_empty() { Summary { size: 0, heads: None, ..summary } } else { summary };
        old.integrity.lock().summary = Some(interim);
        let stored = self.store_summaries();
        old.integrity.lock().summary = previous;
        stored?;

        let segment = Arc::new(Segment::adopt(old.dir(), old.base_offset, survey.size, survey.index));
        let mut state = segment.integrity.lock();
        (state.summary, state.holes) = (Some(summary), survey.holes);
        state.is_reported = true;
        drop(state);
        old.sync_aborted()?;
        let removal = self.shared.removal.lock();
        old.retire();
        let swap = || {
            clear_index_files(&segment)?;
            fs::rename(&file.0, &segment.path())?;
            let path = |suffix| segment.path().with_extension(suffix);
            indexes.iter().zip(INDEXES).try_for_each(|(index, suffix)| fs::rename(&index.0, &path(suffix)))
        };
        self.shared.poison_on_any_error(swap())?;
        let current = |own: &Arc<Segment>| if Arc::ptr_eq(own, &old) { segment.clone() } else { own.clone() };
        self.shared.set_segments(self.shared.segments().iter().map(current).collect());
        drop(removal);
        self.shared.poison_on_any_error(fs::sync_dir(segment.dir()))?;
        // The verification rebuilds the transaction index if necessary.
        segment.request_verification();
        // Recovery cannot find a leader epoch that starts in a hole.
        self.shared.epochs.write().merge(&epochs);
        self.shared.write_epochs(self.config.epoch_durability())?;
        self.store_summaries()
    }
}
