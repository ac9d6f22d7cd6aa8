//! Whether two logs hold the same records, although one of them was written by the way back.

use std::{
    collections::BTreeMap,
    hash::{DefaultHasher, Hash as _, Hasher as _},
};

use milena_records::{Batches, TimestampType};

use super::batches::MAX_RECORDS_BYTES;

/// What an offset holds.
enum Held {
    Marker,
    Record {
        content: u64,
        /// None where the broker gave it.
        timestamp: Option<i64>,
        is_transactional: bool,
    },
}

/// What the offsets that two logs both have say of them.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Likeness {
    /// Each holds the same.
    Same,
    /// One holds something else.
    Different,
    /// None holds a record in both.
    Unknown,
}

/// Compares two runs of batches. Producers, codecs and the bounds of batches may differ, and a marker may stand for a record
/// of a transaction.
#[must_use]
pub fn compare_records(ours: &[u8], theirs: &[u8]) -> Likeness {
    let (theirs, mut likeness) = (by_offset(theirs), Likeness::Unknown);
    for (offset, ours) in by_offset(ours) {
        match (&ours, theirs.get(&offset)) {
            (_, Some(theirs)) if !is_same(&ours, theirs) => return Likeness::Different,
            (Held::Record { .. }, Some(Held::Record { .. })) => likeness = Likeness::Same,
            _ => {}
        }
    }
    likeness
}

fn is_same(one: &Held, other: &Held) -> bool {
    match (one, other) {
        (Held::Marker, Held::Marker) => true,
        (Held::Marker, Held::Record { is_transactional, .. })
        | (Held::Record { is_transactional, .. }, Held::Marker) => *is_transactional,
        (Held::Record { content, timestamp, .. }, Held::Record { content: same, timestamp: then, .. }) => {
            content == same && timestamp.zip(*then).is_none_or(|(one, other)| one == other)
        }
    }
}

fn by_offset(batches: &[u8]) -> BTreeMap<i64, Held> {
    let mut held = BTreeMap::new();
    for batch in Batches::new(batches).flatten() {
        let header = &batch.header;
        if header.is_control() {
            held.insert(header.base_offset, Held::Marker);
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
                Held::Record { content: content.finish(), timestamp, is_transactional },
            );
        }
    }
    held
}
