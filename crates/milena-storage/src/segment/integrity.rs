//! What is known about a segment's integrity: its expected content, and the damage found in it.

use std::{
    ops::Range,
    sync::{
        Arc,
        atomic::{AtomicU64, Ordering},
    },
    time::{Duration, Instant},
};

use milena_records::BatchHeader;

use super::Segment;
use crate::{error::StorageError, transactions::AbortedTransaction};

/// Time for which failed reads do not trigger another verification, after one that found nothing new.
const FALSE_ALARM_DELAY: Duration = Duration::from_secs(10);

static REQUESTS: AtomicU64 = AtomicU64::new(0);

/// Returns a counter that rises whenever a segment of this process needs an early verification. While it is
/// unchanged, there is no need to search the logs for such segments.
pub fn verification_requests() -> u64 {
    REQUESTS.load(Ordering::Acquire)
}

/// A part of a segment.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Span {
    /// The offsets that its records may have. The active segment's last span ends at `i64::MAX`.
    pub(crate) offsets: Range<i64>,
    /// Its positions in the file.
    pub(crate) bytes: Range<u64>,
}

/// A checksum of data that Kafka's formats leave unprotected. Changing one input always changes it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Digest(pub(crate) u64);

impl Digest {
    /// The digest of no data.
    pub(crate) const EMPTY: Digest = Digest(0xcbf2_9ce4_8422_2325);
    /// A value that matches no data, for a transaction index that must be rebuilt.
    pub(crate) const OUTDATED: Digest = Digest(1);

    fn with(self, value: i64) -> Digest {
        Digest((self.0 ^ value.cast_unsigned()).wrapping_mul(0x9e37_79b9_7f4a_7c15).rotate_left(29))
    }

    /// Adds the fields of a batch that its CRC does not cover.
    pub(crate) fn with_head(self, header: &BatchHeader) -> Digest {
        self.with(header.last_offset()).with(header.partition_leader_epoch.into())
    }

    /// Returns the digest of a transaction index.
    pub(crate) fn of_aborted(entries: &[AbortedTransaction]) -> Digest {
        entries
            .iter()
            .flat_map(|entry| {
                [entry.producer_id, entry.first_offset, entry.last_offset, entry.last_stable_offset]
            })
            .fold(Digest::EMPTY, Digest::with)
    }
}

/// The expected content of a sealed segment. An unknown digest is learned at the first verification.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Summary {
    /// Size of the `.log` file in bytes.
    pub(crate) size: u64,
    /// Digest of the batches' offsets and leader epochs.
    pub(crate) heads: Option<Digest>,
    /// Digest of the transaction index.
    pub(crate) aborted: Option<Digest>,
    /// Time at which the segment was last written or verified, in milliseconds since the Unix epoch.
    pub(crate) verified_ms: i64,
}

/// The integrity state of a segment.
#[derive(Debug, Default)]
pub(crate) struct Integrity {
    pub(crate) summary: Option<Summary>,
    /// The damaged parts, in order. They are never served.
    pub(crate) holes: Vec<Span>,
    /// Whether a verification has reported the holes.
    pub(crate) is_reported: bool,
    /// Whether a read has failed since the last verification.
    pub(crate) is_suspect: bool,
    /// Whether a verification was requested before it is due.
    pub(crate) is_requested: bool,
    /// When a suspicion last proved unfounded.
    pub(crate) false_alarm_at: Option<Instant>,
    /// Whether the batches match the summary although the leader epoch cache disagrees with them.
    pub(crate) contradicts_epoch_cache: bool,
    /// Whether the cached transaction index matches the summary.
    pub(crate) is_aborted_checked: bool,
}

impl Segment {
    pub(crate) fn summary(&self) -> Option<Summary> {
        self.integrity.lock().summary
    }

    /// Returns the known damaged parts.
    pub(crate) fn holes(&self) -> Vec<Span> {
        self.integrity.lock().holes.clone()
    }

    /// Asks for a verification before it is due, at the scan's limited rate.
    pub(crate) fn request_verification(&self) {
        self.integrity.lock().is_requested = true;
        REQUESTS.fetch_add(1, Ordering::AcqRel);
    }

    /// Asks for an immediate verification.
    pub(crate) fn suspect(&self) {
        let mut state = self.integrity.lock();
        if !state.is_suspect && state.false_alarm_at.is_none_or(|at| at.elapsed() >= FALSE_ALARM_DELAY) {
            state.is_suspect = true;
            REQUESTS.fetch_add(1, Ordering::AcqRel);
        }
    }

    /// Returns the undamaged part that contains `offset`, or as an error the hole that contains it. `end` is
    /// the base offset of the next segment.
    pub(crate) fn span_at(&self, offset: i64, end: i64) -> Result<Span, Span> {
        let offset = offset.max(self.base_offset);
        let mut span = Span { offsets: self.base_offset..end, bytes: 0..self.size() };
        for hole in &self.integrity.lock().holes {
            if hole.offsets.contains(&offset) {
                return Err(hole.clone());
            }
            if offset < hole.offsets.start {
                (span.offsets.end, span.bytes.end) = (hole.offsets.start, hole.bytes.start);
                break;
            }
            (span.offsets.start, span.bytes.start) = (hole.offsets.end, hole.bytes.end);
        }
        Ok(span)
    }

    /// Returns the error for a read of a hole.
    pub(crate) fn hole_error(&self, hole: &Span) -> StorageError {
        self.corrupt(hole.bytes.start, format!("the records at offset {} are damaged", hole.offsets.start))
    }

    /// Like [`Segment::aborted`], but fails if the index is damaged, because an incomplete index would make
    /// aborted records visible.
    pub(crate) fn checked_aborted(&self) -> Result<Arc<Vec<AbortedTransaction>>, StorageError> {
        let entries = self.aborted()?;
        let mut state = self.integrity.lock();
        if let Some(expected) = state.summary.and_then(|summary| summary.aborted)
            && !state.is_aborted_checked
        {
            if Digest::of_aborted(&entries) != expected {
                drop(state);
                self.suspect();
                return Err(self.corrupt(0, "the transaction index is damaged"));
            }
            state.is_aborted_checked = true;
        }
        Ok(entries)
    }
}
