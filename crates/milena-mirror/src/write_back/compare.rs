//! Checks whether two logs have the same records, allowing for the changes that write-back makes.

use std::{
    collections::BTreeMap,
    hash::{DefaultHasher, Hash as _, Hasher as _},
};

use milena_records::{Batches, TimestampType};

use super::batches::MAX_RECORDS_BYTES;

/// The content of one offset.
enum OffsetContent {
    Marker,
    Record {
        content: u64,
        /// The record's timestamp, or `None` if the broker assigned it (`LogAppendTime`).
        timestamp: Option<i64>,
        is_transactional: bool,
    },
}

/// The result of comparing two logs at their common offsets.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum LogMatch {
    /// All common offsets have the same content.
    Same,
    /// At least one offset differs.
    Different,
    /// No offset has a record in both logs.
    Unknown,
}

/// Compares the records in two sequences of batches, offset by offset. Differences in producer ids,
/// compression and batch boundaries are ignored. A transaction marker in one sequence also matches a
/// transactional record at the same offset in the other.
#[must_use]
pub fn compare_records(ours: &[u8], theirs: &[u8]) -> LogMatch {
    let (theirs, mut likeness) = (by_offset(theirs), LogMatch::Unknown);
    for (offset, ours) in by_offset(ours) {
        match (&ours, theirs.get(&offset)) {
            (_, Some(theirs)) if !is_same(&ours, theirs) => return LogMatch::Different,
            (OffsetContent::Record { .. }, Some(OffsetContent::Record { .. })) => likeness = LogMatch::Same,
            _ => {}
        }
    }
    likeness
}

fn is_same(one: &OffsetContent, other: &OffsetContent) -> bool {
    match (one, other) {
        (OffsetContent::Marker, OffsetContent::Marker) => true,
        (OffsetContent::Marker, OffsetContent::Record { is_transactional, .. })
        | (OffsetContent::Record { is_transactional, .. }, OffsetContent::Marker) => *is_transactional,
        (
            OffsetContent::Record { content, timestamp, .. },
            OffsetContent::Record { content: same, timestamp: then, .. },
        ) => content == same && timestamp.zip(*then).is_none_or(|(one, other)| one == other),
    }
}

fn by_offset(batches: &[u8]) -> BTreeMap<i64, OffsetContent> {
    let mut held = BTreeMap::new();
    for batch in Batches::new(batches).flatten() {
        let header = &batch.header;
        if header.is_control() {
            held.insert(header.base_offset, OffsetContent::Marker);
            continue;
        }
        let Ok(records) = batch.records(MAX_RECORDS_BYTES) else { continue };
        for record in records.iter().flatten() {
            let mut content = DefaultHasher::new();
            (record.key, record.value).hash(&mut content);
            record.headers.for_each(|header| (header.key, header.value).hash(&mut content));
            let timestamp =
                (header.timestamp_type() == TimestampType::CreateTime).then_some(record.timestamp);
            let is_transactional = header.is_transactional();
            held.insert(
                record.offset,
                OffsetContent::Record { content: content.finish(), timestamp, is_transactional },
            );
        }
    }
    held
}
