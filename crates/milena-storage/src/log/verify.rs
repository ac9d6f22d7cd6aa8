//! Verifies a segment and its indexes (safety rule 26). The segment is read without the log's lock, and
//! [`Log::apply_verification`] then records its holes and replaces damaged indexes.

use std::{ops::ControlFlow, sync::Arc, time::Instant};

use super::{Log, Shared, replay::rebuild_aborted};
use crate::{
    cleaner::Pace,
    error::StorageError,
    fs,
    index::IndexCheck,
    num::to_u64,
    reader::{LogReader, first_readable},
    segment::{Digest, Scanned, Segment, Summary, Survey, Surveyor, indexed_batch, with_ends},
    transactions::{self, AbortedTransaction},
};

/// The verification state of a segment.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct SegmentStatus {
    /// Base offset of the segment.
    pub base_offset: i64,
    /// Size in bytes.
    pub bytes: u64,
    /// Time at which the segment was last written or verified, in milliseconds since the Unix epoch. `None`
    /// for the active segment.
    pub verified_ms: Option<i64>,
    /// Whether a read has failed since then.
    pub is_suspect: bool,
    /// Whether [`Log::request_verification`] was called since then.
    pub is_requested: bool,
}

/// What a verification has newly found.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct Findings {
    /// Whether records are damaged.
    pub damaged_records: bool,
    /// Whether an index was damaged. It has been rebuilt.
    pub damaged_index: bool,
}

/// The result of reading a segment.
#[derive(Debug)]
#[non_exhaustive]
pub struct Verification {
    segment: Arc<Segment>,
    is_sealed: bool,
    rewrites: u64,
    survey: Survey,
    is_index_intact: bool,
    aborted: TransactionIndex,
}

#[derive(Debug)]
enum TransactionIndex {
    Intact(Digest),
    Rebuilt(Vec<AbortedTransaction>),
    /// The index is damaged, and so are the records from which it would be rebuilt.
    AwaitingRepair,
}

impl LogReader {
    /// Returns the verification state of the segments, oldest first.
    pub fn segment_statuses(&self) -> Vec<SegmentStatus> {
        let segments = self.shared.segments();
        let status = |(segment, end): (&Arc<Segment>, i64)| {
            let state = segment.integrity.lock();
            SegmentStatus {
                base_offset: segment.base_offset,
                bytes: segment.size(),
                verified_ms: (end < i64::MAX).then(|| state.summary.map_or(0, |summary| summary.verified_ms)),
                is_suspect: state.is_suspect,
                is_requested: state.is_requested,
            }
        };
        with_ends(&segments).skip(first_readable(&segments, self.log_start_offset())).map(status).collect()
    }

    /// Reads the segment at `base_offset` from the disk, bypassing the page cache. Returns `None` if there is no
    /// such segment, or if `pace` cancels.
    ///
    /// # Errors
    /// The process lacks memory or file descriptors. Read errors count as damage.
    pub fn verify_segment(
        &self,
        base_offset: i64,
        index_interval: u32,
        pace: &dyn Pace,
    ) -> Result<Option<Verification>, StorageError> {
        let (rewrites, segments) = (self.shared.rewrites(), self.shared.segments());
        let Some((segment, end)) =
            with_ends(&segments).find(|(segment, _)| segment.base_offset == base_offset)
        else {
            return Ok(None);
        };
        let (mut check, mut is_canceled) = (IndexCheck::load(segment.dir(), base_offset), false);
        let visit = &mut |batch: &Scanned| {
            if let Some((check, batch)) =
                check.as_mut().zip(indexed_batch(base_offset, &batch.header, batch.position))
            {
                check.confirm(batch);
            }
            is_canceled = is_canceled || !pace.charge(to_u64(batch.header.size_in_bytes()));
            if is_canceled { ControlFlow::Break(()) } else { ControlFlow::Continue(()) }
        };
        let epochs = &self.shared.epochs.read().clone();
        let survey = segment.survey(end, &mut Surveyor { epochs, interval: index_interval, visit })?;
        if is_canceled {
            return Ok(None);
        }
        let is_index_intact = survey.size == 0
            || check.is_some_and(|check| {
                check.is_intact(&survey.index)
                    && segment.index_lengths().is_none_or(|loaded| loaded == check.lengths)
            });
        let aborted = check_transaction_index(&self.shared, segment, survey.holes.is_empty())?;
        let (segment, is_sealed) = (segment.clone(), end < i64::MAX);
        Ok(Some(Verification { segment, is_sealed, rewrites, survey, is_index_intact, aborted }))
    }
}

fn check_transaction_index(
    shared: &Shared,
    segment: &Segment,
    is_whole: bool,
) -> Result<TransactionIndex, StorageError> {
    let expected = segment.summary().and_then(|summary| summary.aborted);
    match transactions::read(segment.dir(), segment.base_offset).map(|entries| Digest::of_aborted(&entries)) {
        Ok(actual) if expected.is_none_or(|expected| expected == actual) => {
            Ok(TransactionIndex::Intact(actual))
        }
        Err(error) if !error.is_failed_disk() => Err(error),
        _ if !is_whole => Ok(TransactionIndex::AwaitingRepair),
        _ => match rebuild_aborted(&shared.segments(), segment.base_offset) {
            Err(error) if shared.suspect_damage(&error) => Ok(TransactionIndex::AwaitingRepair),
            rebuilt => rebuilt.map(TransactionIndex::Rebuilt),
        },
    }
}

impl Log {
    /// Marks all segments as due for verification.
    ///
    /// # Errors
    /// The log is not writable.
    pub fn request_verification(&mut self) -> Result<(), StorageError> {
        self.shared.check_writable()?;
        for segment in self.shared.segments().iter() {
            segment.request_verification();
        }
        self.store_summaries()
    }

    /// Records a verification's result, unless the segment has changed meanwhile. A damaged active segment is
    /// sealed and must be verified again, because only sealed segments can be repaired.
    ///
    /// # Errors
    /// A file cannot be written.
    pub fn apply_verification(
        &mut self,
        verification: Verification,
        now_ms: i64,
    ) -> Result<Findings, StorageError> {
        self.shared.check_writable()?;
        let segment = verification.segment.clone();
        if verification.rewrites != self.shared.rewrites() || !self.contains(&segment) {
            return Ok(Findings::default());
        }
        let was_suspect = segment.integrity.lock().is_suspect;
        let mut findings = Findings::default();
        if verification.is_sealed {
            let applied = apply_to_sealed(verification, now_ms);
            findings = self.shared.guard(applied)?;
        } else if !verification.survey.holes.is_empty() {
            segment.integrity.lock().false_alarm_at = None;
            segment.suspect();
            return self.roll(now_ms).map(|()| findings);
        }
        if findings.damaged_records {
            self.shared.count_rewrite();
        }
        let is_false_alarm = was_suspect && findings == Findings::default();
        if is_false_alarm && let Ok(file) = segment.file() {
            // The damage may be only in the page cache.
            let _ = fs::drop_cache(&file);
        }
        let mut state = segment.integrity.lock();
        (state.is_suspect, state.is_requested) = (false, false);
        state.false_alarm_at = is_false_alarm.then(Instant::now);
        drop(state);
        self.save_summary(&segment);
        self.complete_replay(now_ms)?;
        Ok(findings)
    }

    pub(super) fn contains(&self, segment: &Arc<Segment>) -> bool {
        self.shared.segments().iter().any(|own| Arc::ptr_eq(own, segment))
    }
}

fn apply_to_sealed(verification: Verification, now_ms: i64) -> Result<Findings, StorageError> {
    let Verification { segment, survey, is_index_intact, aborted, .. } = verification;
    let is_whole = survey.holes.is_empty();
    let mut state = segment.integrity.lock();
    let mut summary = state.summary.unwrap_or(Summary {
        size: segment.size(),
        heads: None,
        aborted: None,
        verified_ms: now_ms,
    });
    let has_changed = state.holes != survey.holes;
    let damaged_records = !is_whole && (has_changed || !state.is_reported);
    (state.holes, state.is_reported) = (survey.holes, true);
    drop(state);
    if has_changed {
        // The file may have been removed or replaced.
        segment.close_file();
        segment.set_size(survey.size);
    }
    let damaged_index = is_whole && !is_index_intact || matches!(aborted, TransactionIndex::Rebuilt(_));
    if !is_index_intact {
        segment.replace_index(survey.index)?;
    }
    match aborted {
        TransactionIndex::Intact(digest) => summary.aborted = Some(digest),
        TransactionIndex::Rebuilt(entries) => {
            summary.aborted = Some(Digest::of_aborted(&entries));
            segment.restore_aborted(&entries)?;
        }
        TransactionIndex::AwaitingRepair => {}
    }
    if is_whole {
        (summary.size, summary.heads) = (survey.size, Some(survey.heads));
    }
    segment.integrity.lock().summary = Some(Summary { verified_ms: now_ms, ..summary });
    Ok(Findings { damaged_records, damaged_index })
}
