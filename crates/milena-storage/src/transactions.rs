//! Kafka's transaction index files (`.txnindex`, version 0), and tracking of a log's undecided transactions.

use std::{
    collections::VecDeque,
    path::{Path, PathBuf},
};

use crate::{
    error::StorageError,
    fs::{self, Access, Durability, failed},
    num::to_u64,
    producer::ProducerState,
    segment::file_name,
};

const SUFFIX: &str = "txnindex";
const VERSION: i16 = 0;
/// Entry size in bytes: version, producer ID, first offset, last offset and last stable offset.
const ENTRY_LEN: usize = 2 + 8 + 8 + 8 + 8;

/// An aborted transaction. Its index entry belongs to the segment that contains its marker.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct AbortedTransaction {
    /// Producer ID.
    pub producer_id: i64,
    /// Offset of the transaction's first record.
    pub first_offset: i64,
    /// Offset of the transaction's abort marker.
    pub last_offset: i64,
    /// The log's last stable offset right after the abort. No transaction that was aborted later has records
    /// below this offset.
    pub last_stable_offset: i64,
}

impl AbortedTransaction {
    fn encode(&self, out: &mut Vec<u8>) {
        out.extend(VERSION.to_be_bytes());
        for field in [self.producer_id, self.first_offset, self.last_offset, self.last_stable_offset] {
            out.extend(field.to_be_bytes());
        }
    }

    fn decode(bytes: &[u8]) -> Option<AbortedTransaction> {
        let (version, rest) = bytes.split_first_chunk()?;
        let (producer_id, rest) = rest.split_first_chunk()?;
        let (first_offset, rest) = rest.split_first_chunk()?;
        let (last_offset, rest) = rest.split_first_chunk()?;
        (i16::from_be_bytes(*version) == VERSION).then_some(AbortedTransaction {
            producer_id: i64::from_be_bytes(*producer_id),
            first_offset: i64::from_be_bytes(*first_offset),
            last_offset: i64::from_be_bytes(*last_offset),
            last_stable_offset: i64::from_be_bytes(*rest.first_chunk()?),
        })
    }
}

fn path(dir: &Path, base_offset: i64) -> PathBuf {
    dir.join(file_name(base_offset, SUFFIX))
}

/// Reads the entries of a segment's transaction index, oldest first. Stops at the first invalid entry.
pub(crate) fn read(dir: &Path, base_offset: i64) -> Result<Vec<AbortedTransaction>, StorageError> {
    let bytes = fs::read_small(&path(dir, base_offset))?.unwrap_or_default();
    Ok(bytes.chunks_exact(ENTRY_LEN).map_while(AbortedTransaction::decode).collect())
}

/// Writes `entries` after the first `count` entries of a segment's transaction index, replacing anything that
/// a crash left there.
pub(crate) fn write(
    dir: &Path,
    base_offset: i64,
    count: usize,
    entries: &[AbortedTransaction],
) -> Result<(), StorageError> {
    let path = path(dir, base_offset);
    if count == 0 && entries.is_empty() {
        return fs::remove(&path);
    }
    let mut bytes = Vec::with_capacity(ENTRY_LEN.saturating_mul(entries.len()));
    entries.iter().for_each(|entry| entry.encode(&mut bytes));
    let position = to_u64(ENTRY_LEN.saturating_mul(count));
    let file = fs::open(&path, Access::Create).map_err(failed("open", &path))?;
    fs::set_len(&file, position)
        .and_then(|()| fs::write_at(&file, position, &bytes, &[]))
        .map_err(failed("write", &path))
}

/// Replaces all entries of a segment's transaction index atomically and durably.
pub(crate) fn replace(
    dir: &Path,
    base_offset: i64,
    entries: &[AbortedTransaction],
) -> Result<(), StorageError> {
    if entries.is_empty() {
        return fs::remove(&path(dir, base_offset));
    }
    let mut bytes = Vec::with_capacity(ENTRY_LEN.saturating_mul(entries.len()));
    entries.iter().for_each(|entry| entry.encode(&mut bytes));
    fs::write_atomic(&path(dir, base_offset), &bytes, Durability::Machine)
}

/// Syncs a segment's transaction index file if it exists.
pub(crate) fn sync(dir: &Path, base_offset: i64) -> Result<(), StorageError> {
    fs::sync_existing(&path(dir, base_offset))
}

/// The undecided transactions of a log: those that are open, and those whose marker can still be truncated
/// because the high watermark has not passed it.
#[derive(Debug, Default)]
pub(crate) struct Undecided {
    /// First offset of the oldest open transaction.
    open: Option<i64>,
    /// First offset and marker offset of each ended transaction, ordered by marker offset.
    ended: VecDeque<(i64, i64)>,
}

impl Undecided {
    /// Creates the tracker for a log. At first it has only the transactions that are open in `producers`.
    pub(crate) fn of(producers: &ProducerState) -> Undecided {
        Undecided { open: producers.first_undecided_offset(), ended: VecDeque::new() }
    }

    /// Reads the first offset of the oldest open transaction from `producers` again.
    pub(crate) fn set_open(&mut self, producers: &ProducerState) {
        self.open = producers.first_undecided_offset();
    }

    /// Records that a transaction has ended with the marker at offset `marker`.
    pub(crate) fn end(&mut self, first_offset: i64, marker: i64) {
        self.ended.push_back((first_offset, marker));
    }

    /// Returns whether there are no undecided transactions. A transaction that has ended still counts until
    /// [`Undecided::first`] is called with a high watermark above its marker.
    pub(crate) fn is_empty(&self) -> bool {
        self.open.is_none() && self.ended.is_empty()
    }

    /// Returns the first offset of the oldest undecided transaction. Drops transactions whose markers are
    /// below `high_watermark`.
    pub(crate) fn first(&mut self, high_watermark: i64) -> Option<i64> {
        while self.ended.front().is_some_and(|(_, marker)| *marker < high_watermark) {
            self.ended.pop_front();
        }
        self.ended.iter().map(|(first, _)| *first).chain(self.open).min()
    }
}

/// Adds to `found` the aborted transactions in `entries` that overlap the offsets `from..to`. Returns whether
/// later segments may have more such transactions.
pub(crate) fn within(
    entries: &[AbortedTransaction],
    from: i64,
    to: i64,
    found: &mut Vec<AbortedTransaction>,
) -> bool {
    for entry in entries {
        if entry.last_offset >= from && entry.first_offset < to {
            found.push(*entry);
        }
        if entry.last_stable_offset >= to {
            return false;
        }
    }
    true
}

#[cfg(test)]
mod tests {
    use super::*;

    fn aborted(producer_id: i64, first: i64, last: i64, stable: i64) -> AbortedTransaction {
        AbortedTransaction { producer_id, first_offset: first, last_offset: last, last_stable_offset: stable }
    }

    #[test]
    fn entries_use_kafkas_format() {
        let dir = tempfile::tempdir().unwrap();
        let entry = aborted(0x0102, 6, 11, 12);
        write(dir.path(), 0, 0, &[entry]).unwrap();
        let bytes = std::fs::read(dir.path().join("00000000000000000000.txnindex")).unwrap();
        let expected: Vec<u8> =
            [&[0; 8], &[1, 2][..], &[0; 7], &[6], &[0; 7], &[11], &[0; 7], &[12]].concat();
        assert_eq!(bytes, expected);
        assert_eq!(read(dir.path(), 0).unwrap(), [entry]);
    }

    #[test]
    fn torn_entry_is_ignored_and_replaced() {
        let dir = tempfile::tempdir().unwrap();
        let (one, two) = (aborted(1, 0, 5, 6), aborted(2, 6, 9, 10));
        write(dir.path(), 0, 0, &[one, two]).unwrap();
        let path = dir.path().join("00000000000000000000.txnindex");
        let whole = std::fs::read(&path).unwrap();
        std::fs::write(&path, &whole[..whole.len() - 3]).unwrap();
        assert_eq!(read(dir.path(), 0).unwrap(), [one]);
        write(dir.path(), 0, 1, &[two]).unwrap();
        assert_eq!(read(dir.path(), 0).unwrap(), [one, two]);
        write(dir.path(), 0, 1, &[]).unwrap();
        assert_eq!(read(dir.path(), 0).unwrap(), [one]);
        write(dir.path(), 0, 0, &[]).unwrap();
        assert!(!path.exists());
    }

    #[test]
    fn only_overlapping_transactions_are_found() {
        let entries = [aborted(1, 0, 5, 3), aborted(2, 3, 9, 10), aborted(1, 12, 20, 21)];
        let found = |from, to| {
            let mut found = Vec::new();
            let more = within(&entries, from, to, &mut found);
            (found.iter().map(|entry| entry.first_offset).collect::<Vec<i64>>(), more)
        };
        assert_eq!(found(0, 3), (vec![0], false));
        assert_eq!(found(4, 10), (vec![0, 3], false));
        assert_eq!(found(6, 30), (vec![3, 12], true));
        assert_eq!(found(21, 30), (vec![], true));
    }

    #[test]
    fn transaction_is_decided_once_the_high_watermark_passes_its_marker() {
        let mut undecided = Undecided::default();
        undecided.end(2, 7);
        undecided.end(5, 9);
        assert_eq!(undecided.first(7), Some(2));
        assert_eq!(undecided.first(8), Some(5));
        assert_eq!(undecided.first(10), None);
        assert!(undecided.is_empty());
    }
}
