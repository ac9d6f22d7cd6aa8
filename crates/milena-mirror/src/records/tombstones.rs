//! Detects compaction at the source that may have removed a tombstone before the mirror fetched it.

use milena_records::Batches;

/// Looks for offsets that compaction removed from `records`, the batches fetched from offset `log_end` on.
/// Returns an offset at or before the first missing offset, or `None` if none is missing.
#[must_use]
pub fn first_gap(records: &[u8], log_end: i64) -> Option<i64> {
    let mut expected = log_end;
    for header in Batches::new(records).map_while(Result::ok).map(|batch| batch.header) {
        if header.next_offset().saturating_sub(expected) > i64::from(header.record_count) {
            return Some(expected);
        }
        expected = header.next_offset();
    }
    None
}

#[cfg(test)]
mod tests {
    use milena_records::BatchBuilder;

    use super::*;

    #[test]
    fn a_missing_batch_is_a_gap() {
        let batch = |offset| {
            let mut batch = BatchBuilder::new(offset);
            (0..2).for_each(|_| batch.append(7, None, None, &[]).unwrap());
            batch.build().unwrap().to_vec()
        };
        assert_eq!(first_gap(&[batch(4), batch(6)].concat(), 4), None);
        assert_eq!(first_gap(&[batch(4), batch(8)].concat(), 4), Some(6));
        assert_eq!(first_gap(&batch(4), 3), Some(3));
    }
}
