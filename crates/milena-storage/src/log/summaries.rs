//! Stores the [`Summary`] of each sealed segment. Without it, a missing or shortened segment file would look
//! like a gap that compaction left.
//!
//! A segment's entry is removed before the segment is changed on purpose. Losing an entry is harmless, so the
//! file is synced only while it records damage.

use std::{collections::BTreeMap, path::Path, sync::Arc};

use milena_records::crc32c;

use super::{Log, LogStart, OpenMode};
use crate::{
    epochs::LeaderEpochs,
    error::StorageError,
    fs::{self, Durability},
    num::to_u64,
    segment::{Digest, SUMMARIES_FILE, Segment, Span, Summary, with_ends},
};

/// Entry size in bytes: 7 fields and a CRC, of 8 bytes each.
const ENTRY_LEN: usize = 64;

/// An entry of the file. It supersedes earlier entries with the same base offset.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
struct Entry {
    base_offset: i64,
    summary: Summary,
    is_damaged: bool,
    is_requested: bool,
}

impl Entry {
    fn of(segment: &Segment) -> Option<Entry> {
        let state = segment.integrity.lock();
        let (is_damaged, is_requested) = (!state.holes.is_empty(), state.is_requested);
        Some(Entry { base_offset: segment.base_offset, summary: state.summary?, is_damaged, is_requested })
    }

    fn encode(&self) -> Vec<u8> {
        let Summary { size, heads, aborted, verified_ms } = self.summary;
        let [heads, aborted] = [heads, aborted].map(|digest| digest.map_or(0, |digest| digest.0));
        let [base, verified] = [self.base_offset, verified_ms].map(i64::cast_unsigned);
        let fields = [base, size, heads, aborted, verified, self.is_damaged.into(), self.is_requested.into()];
        let mut bytes = fields.map(u64::to_be_bytes).concat();
        bytes.extend(u64::from(crc32c(&bytes)).to_be_bytes());
        bytes
    }

    fn decode(bytes: &[u8]) -> Option<Entry> {
        let (fields, crc) = bytes.split_last_chunk::<8>()?;
        let [base, size, heads, aborted, verified, is_damaged, is_requested] =
            <[[u8; 8]; 7]>::try_from(fields.as_chunks::<8>().0).ok()?.map(u64::from_be_bytes);
        let [heads, aborted] = [heads, aborted].map(|digest| (digest != 0).then_some(Digest(digest)));
        (u64::from(crc32c(fields)) == u64::from_be_bytes(*crc)).then_some(Entry {
            base_offset: i64::try_from(base).ok()?,
            summary: Summary { size, heads, aborted, verified_ms: verified.cast_signed() },
            is_damaged: is_damaged != 0,
            is_requested: is_requested != 0,
        })
    }
}

/// The file's content at startup.
#[derive(Debug, Default)]
pub(super) struct StoredSummaries {
    /// The entries that still apply, by base offset.
    entries: BTreeMap<i64, Entry>,
    /// Number of entries in the file.
    count: usize,
}

impl StoredSummaries {
    /// Reads the file. Creates an empty file for each segment that is missing from `sizes`, and adds it there.
    pub(super) fn load(
        dir: &Arc<Path>,
        sizes: &mut BTreeMap<i64, u64>,
        start: LogStart,
    ) -> Result<Self, StorageError> {
        let bytes = fs::read_small(&dir.join(SUMMARIES_FILE))?.unwrap_or_default();
        let stored: BTreeMap<_, _> = bytes
            .chunks(ENTRY_LEN)
            .filter_map(Entry::decode)
            .map(|entry| (entry.base_offset, entry))
            .collect();
        let mut entries = BTreeMap::new();
        for (base, mut entry) in stored.into_iter().rev() {
            let Some((&end, _)) = sizes.range(base.saturating_add(1)..).next() else { continue };
            // A power loss can shorten an unsynced file, but cannot remove it while a later one remains.
            let is_missing = sizes.get(&base).is_none_or(|size| *size == 0 && entry.is_damaged);
            let may_be_torn = start.mode == OpenMode::Recover && end > start.recovery_point && !is_missing;
            if may_be_torn || end <= start.log_start_offset {
                continue;
            }
            if start.may_have_gaps && !entry.is_damaged {
                // Apache Kafka may have changed the log, and does not know this file.
                let Some(&size) = sizes.get(&base) else { continue };
                entry.summary = Summary { size, heads: None, aborted: None, ..entry.summary };
            }
            if let std::collections::btree_map::Entry::Vacant(missing) = sizes.entry(base) {
                missing.insert(Segment::create(dir, base)?.size());
            }
            entries.insert(base, entry);
        }
        Ok(StoredSummaries { entries, count: bytes.len().div_ceil(ENTRY_LEN) })
    }

    /// Marks the missing segments as holes, so that recovery keeps the segments after them.
    pub(super) fn mark_missing(&self, segments: &[Arc<Segment>]) {
        for (segment, end) in with_ends(segments).filter(|(segment, _)| segment.size() == 0) {
            if self.entries.get(&segment.base_offset).is_some_and(|entry| entry.summary.size > 0) {
                segment.integrity.lock().holes =
                    vec![Span { offsets: segment.base_offset..end, bytes: 0..0 }];
            }
        }
    }

    /// Gives each sealed segment its summary, and finds the holes of those that are known to be damaged.
    pub(super) fn apply(&self, segments: &[Arc<Segment>], epochs: &LeaderEpochs) -> Result<(), StorageError> {
        for (segment, end) in with_ends(segments).filter(|(_, end)| *end < i64::MAX) {
            let Some(entry) = self.entries.get(&segment.base_offset) else {
                let verified_ms = segment.modified_ms().unwrap_or(0);
                segment.close_file();
                segment.integrity.lock().summary =
                    Some(Summary { size: segment.size(), heads: None, aborted: None, verified_ms });
                continue;
            };
            let mut state = segment.integrity.lock();
            (state.summary, state.is_requested) = (Some(entry.summary), entry.is_requested);
            drop(state);
            if entry.is_damaged || entry.summary.size != segment.size() {
                segment.locate_damage(end, epochs)?;
            }
        }
        Ok(())
    }
}

impl Log {
    fn summary_entries(&self) -> Vec<Entry> {
        self.shared.segments().iter().filter_map(|segment| Entry::of(segment)).collect()
    }

    /// Brings the file up to date after the log was opened.
    pub(super) fn adopt_summaries(&mut self, stored: &StoredSummaries) -> Result<(), StorageError> {
        self.stored_summaries = stored.count;
        if stored.entries.values().any(|entry| entry.is_damaged) {
            // The process may have crashed before it made a repair durable.
            fs::sync_dir(&self.shared.dir)?;
        }
        let entries = self.summary_entries();
        if entries.len() == stored.count && entries.iter().eq(stored.entries.values()) {
            return Ok(());
        }
        self.store_summaries()
    }

    /// Replaces the file, or removes it if that fails.
    pub(crate) fn store_summaries(&mut self) -> Result<(), StorageError> {
        let (path, entries) = (self.shared.dir.join(SUMMARIES_FILE), self.summary_entries());
        let is_damaged = entries.iter().any(|entry| entry.is_damaged);
        let durability = if is_damaged { Durability::Machine } else { Durability::Process };
        let bytes: Vec<u8> = entries.iter().flat_map(Entry::encode).collect();
        let written = (!entries.is_empty()).then(|| fs::write_atomic(&path, &bytes, durability));
        self.stored_summaries = match written {
            Some(Ok(())) => entries.len(),
            // The file may be the only evidence that a segment is missing.
            Some(Err(error)) if is_damaged && !matches!(error, StorageError::DiskFull { .. }) => {
                return Err(error);
            }
            _ => fs::remove(&path).map(|()| 0)?,
        };
        Ok(())
    }

    /// Saves the entry of a segment whose content has not changed. Appending avoids a rename, which makes
    /// some file systems write to the disk.
    pub(super) fn save_summary(&mut self, segment: &Segment) {
        let Some(entry) = Entry::of(segment) else { return };
        let (path, segments) = (self.shared.dir.join(SUMMARIES_FILE), self.shared.segments().len());
        let saved = if entry.is_damaged || !(segments / 4..segments * 4).contains(&self.stored_summaries) {
            self.store_summaries()
        } else {
            let position = to_u64(self.stored_summaries.saturating_mul(ENTRY_LEN));
            self.stored_summaries += 1;
            let written = fs::open_or_create(&path)
                .and_then(|file| fs::write_at(&file, position, &entry.encode(), &[]));
            written.map_err(fs::failed("write", &path))
        };
        if let Err(error) = saved {
            tracing::debug!(%error, "cannot save a segment's summary");
        }
    }

    /// Removes the entries of segments that are about to be changed or deleted.
    pub(crate) fn forget_summaries(&mut self, segments: &[Arc<Segment>]) -> Result<(), StorageError> {
        for segment in segments {
            segment.integrity.lock().summary = None;
        }
        if self.stored_summaries == 0 { Ok(()) } else { self.store_summaries() }
    }
}
