//! Compacting batches that are in no log's files. The caller brings them, twice, and writes what stays. Pure.

use std::collections::HashMap;

use milena_records::{Batches, RecordsError};

use super::{
    CleanerLimits,
    filter::{Filter, Kept, note_keys},
    offset_map::OffsetMap,
    transactions::{Aborted, Met},
};
use crate::transactions::AbortedTransaction;

/// One cleaning. Every transaction among its batches is decided, and their checksums are right.
#[derive(Debug)]
pub struct Compaction {
    map: OffsetMap,
    first_dirty: i64,
    /// Keys of records from here on are not in the map.
    end: i64,
    delete_retention_ms: i64,
    now_ms: i64,
    met: Met,
}

impl Compaction {
    /// A cleaning of a log whose `dirty` offsets have been through none yet.
    pub fn new(
        limits: &CleanerLimits,
        dirty: std::ops::Range<i64>,
        delete_retention_ms: i64,
        now_ms: i64,
    ) -> Compaction {
        let records = usize::try_from(dirty.end.saturating_sub(dirty.start)).unwrap_or(0);
        let map = OffsetMap::new(limits.map_bytes, limits.map_load_percent, records);
        let (first_dirty, end) = (dirty.start, dirty.start);
        Compaction { map, first_dirty, end, delete_retention_ms, now_ms, met: Met::default() }
    }

    /// The first pass: notes the keys of dirty batches, in the order of the log. False where there is no room for more.
    ///
    /// # Errors
    /// The bytes are no whole batches.
    pub fn learn(&mut self, batches: &[u8], aborted: &[AbortedTransaction]) -> Result<bool, RecordsError> {
        let aborted = Aborted::of(aborted);
        for batch in Batches::new(batches) {
            let batch = batch?;
            if note_keys(batch.bytes, self.first_dirty, Some(&aborted), &mut self.map).is_err() {
                return Ok(false);
            }
            self.end = self.end.max(batch.header.next_offset());
        }
        Ok(true)
    }

    /// The first pass has seen every batch below `offset`.
    pub fn note_learned_to(&mut self, offset: i64) {
        self.end = self.end.max(offset);
    }

    /// Up to where this cleaning gets.
    pub fn end(&self) -> i64 {
        self.end
    }

    /// The second pass, from the start of the log on: what stays of batches of a segment that ends at `upper_bound`. None: all of
    /// them, as they are.
    ///
    /// # Errors
    /// The bytes are no whole batches, or there is no memory for the records of one.
    pub fn filter(
        &mut self,
        batches: &[u8],
        aborted: &[AbortedTransaction],
        upper_bound: i64,
    ) -> Result<Option<Vec<u8>>, RecordsError> {
        // Producers are known by snapshots, not by their last batches.
        let (last_records, settled) = (HashMap::new(), HashMap::new());
        let mut filter = Filter {
            map: &self.map,
            end: self.end,
            upper_bound,
            now_ms: self.now_ms,
            believed_ms: crate::clock::believed(self.now_ms),
            delete_retention_ms: Some(self.delete_retention_ms),
            aborted: Some(Aborted::of(aborted)),
            last_records: &last_records,
            settled: &settled,
            met: std::mem::take(&mut self.met),
            ends: Vec::new(),
            stay: Vec::new(),
        };
        let (mut left, mut has_changed) = (Vec::new(), false);
        for batch in Batches::new(batches) {
            let bytes = batch?.bytes;
            let kept = filter.batch(bytes)?;
            has_changed |= kept != Kept::All;
            match kept {
                Kept::All => left.extend_from_slice(bytes),
                Kept::Some(rest) => left.extend(rest),
                Kept::None => {}
            }
        }
        self.met = filter.met;
        Ok(has_changed.then_some(left))
    }
}
