//! Ranges of records with the state that is kept of them.

use std::collections::BTreeMap;

/// Records that are in one state.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct StateBatch {
    /// Offset of the first.
    pub first_offset: i64,
    /// Offset of the last.
    pub last_offset: i64,
    /// 0: available; 2: acknowledged; 3: on its way to the dead-letter topic; 4: archived.
    pub delivery_state: i8,
    /// How often they were delivered.
    pub delivery_count: i16,
}

/// Batches in any order as batches that rise and do not overlap, without the records before `start_offset`. Where several
/// name a record the one with most deliveries counts, then the one with the highest state. Both only rise in a record's life,
/// so the order in which changes arrive does not matter.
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
