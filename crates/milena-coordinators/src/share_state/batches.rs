//! Offset ranges with their persisted delivery state.

use std::collections::BTreeMap;

/// A range of records with the same delivery state.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct StateBatch {
    /// The first offset.
    pub first_offset: i64,
    /// The last offset, inclusive.
    pub last_offset: i64,
    /// The delivery state: 0 for available, 2 for acknowledged, 3 for archiving to the dead-letter topic, 4
    /// for archived.
    pub delivery_state: i8,
    /// The number of deliveries.
    pub delivery_count: i16,
}

/// Merges batches into ascending, disjoint batches, and drops the records before `start_offset`.
///
/// If batches overlap, the highest delivery count wins, and on a tie the highest delivery state. In this
/// ordering a record's count and state never go back, so the order of the updates does not matter.
#[must_use]
pub fn merge_batches(batches: &[StateBatch], start_offset: i64) -> Vec<StateBatch> {
    let mut edges = Vec::with_capacity(batches.len().saturating_mul(2));
    for batch in batches {
        let (first, end) = (batch.first_offset.max(start_offset).max(0), batch.last_offset.saturating_add(1));
        if first < end {
            let rank = (batch.delivery_count, batch.delivery_state);
            edges.extend([(first, 1_i32, rank), (end, -1, rank)]);
        }
    }
    edges.sort_unstable();
    let (mut merged, mut open, mut from) = (Vec::<StateBatch>::new(), BTreeMap::<(i16, i8), i32>::new(), 0);
    for (offset, step, rank) in edges {
        if let Some((&(delivery_count, delivery_state), _)) = open.last_key_value().filter(|_| from < offset)
        {
            let last_offset = offset - 1;
            match merged.last_mut() {
                Some(last)
                    if last.last_offset + 1 == from
                        && (last.delivery_count, last.delivery_state) == (delivery_count, delivery_state) =>
                {
                    last.last_offset = last_offset;
                }
                _ => merged.push(StateBatch {
                    first_offset: from,
                    last_offset,
                    delivery_state,
                    delivery_count,
                }),
            }
        }
        from = offset;
        let count = open.entry(rank).or_default();
        *count += step;
        if *count == 0 {
            open.remove(&rank);
        }
    }
    merged
}
