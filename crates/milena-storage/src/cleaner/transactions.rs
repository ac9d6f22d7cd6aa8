//! Tracks which transactional batches were aborted and which markers are still needed. Corresponds to Kafka's
//! `CleanedTransactionMetadata`.

use std::collections::{HashMap, HashSet};

use milena_records::BatchHeader;

use crate::transactions::AbortedTransaction;

/// Aborted transactions by producer ID, as ordered offset ranges from the first data batch to the marker.
#[derive(Debug, Default)]
pub(super) struct AbortedRanges {
    spans: HashMap<i64, Vec<(i64, i64)>>,
    /// First offset of each open transaction, by producer ID.
    open: HashMap<i64, i64>,
}

impl AbortedRanges {
    /// Builds the ranges from transaction index entries, which are ordered by marker offset.
    pub(super) fn of(entries: &[AbortedTransaction]) -> AbortedRanges {
        let mut aborted = AbortedRanges::default();
        for entry in entries {
            aborted.spans.entry(entry.producer_id).or_default().push((entry.first_offset, entry.last_offset));
        }
        aborted
    }

    /// Updates the open and aborted transactions with the next batch in log order. `commit` is `Some(true)`
    /// for a commit marker, `Some(false)` for an abort marker, and `None` for any other batch.
    pub(super) fn note(&mut self, header: &BatchHeader, commit: Option<bool>) {
        let producer = header.producer_id;
        match commit {
            None if header.is_transactional() && !header.is_control() => {
                self.open.entry(producer).or_insert(header.base_offset);
            }
            None => {}
            Some(commit) => match self.open.remove(&producer) {
                Some(first) if !commit => {
                    self.spans.entry(producer).or_default().push((first, header.base_offset));
                }
                _ => {}
            },
        }
    }

    /// Returns the first offset of the oldest open transaction.
    pub(super) fn first_open(&self) -> Option<i64> {
        self.open.values().copied().min()
    }

    /// Returns whether a data batch belongs to an aborted transaction.
    pub(super) fn contains(&self, header: &BatchHeader) -> bool {
        let offset = header.base_offset;
        header.is_transactional()
            && self.spans.get(&header.producer_id).is_some_and(|spans| {
                let next = spans.partition_point(|(first, _)| *first <= offset);
                next.checked_sub(1).and_then(|at| spans.get(at)).is_some_and(|(_, marker)| offset < *marker)
            })
    }
}

/// IDs of the producers for which the log cleaner has seen transactional data, but not yet the commit or
/// abort marker that follows it.
#[derive(Debug, Default)]
pub(super) struct SeenTransactions(HashSet<i64>);

impl SeenTransactions {
    /// If the batch is transactional, notes that its producer's current transaction has data in the log. Call
    /// this for every data batch, whether compaction retains or removes it.
    pub(super) fn data(&mut self, header: &BatchHeader) {
        if header.is_transactional() {
            self.0.insert(header.producer_id);
        }
    }

    /// Records a marker. Returns whether its transaction still has data in the log, in which case the marker
    /// is needed.
    pub(super) fn marker(&mut self, header: &BatchHeader) -> bool {
        self.0.remove(&header.producer_id)
    }
}

#[cfg(test)]
mod tests {
    use milena_records::BatchBuilder;

    use super::*;

    fn batch(producer: i64, offset: i64, control: bool) -> BatchHeader {
        let mut builder = BatchBuilder::new(offset).producer(producer, 0, 0).transactional();
        if control {
            builder = builder.control();
        }
        builder.append(0, Some(b"k"), Some(b"v"), &[]).unwrap();
        BatchHeader::parse(&builder.build().unwrap()).unwrap()
    }

    #[test]
    fn a_batch_is_aborted_from_its_first_record_to_its_marker() {
        let mut aborted = AbortedRanges::default();
        // Producer 1 has three transactions, by offset: 0..=2 is aborted, 3..=4 is committed, and 6..=8 is
        // aborted. Producer 2's batches are interleaved with them.
        for (producer, offset, commit) in [
            (1, 0, None),
            (2, 1, None),
            (1, 2, Some(false)),
            (1, 3, None),
            (1, 4, Some(true)),
            (2, 5, Some(true)),
            (1, 6, None),
            (1, 7, None),
            (1, 8, Some(false)),
            (1, 9, None),
        ] {
            aborted.note(&batch(producer, offset, commit.is_some()), commit);
        }
        let found = |producer| -> Vec<i64> {
            (0..12).filter(|offset| aborted.contains(&batch(producer, *offset, false))).collect()
        };
        assert_eq!(found(1), [0, 1, 6, 7]);
        assert_eq!(found(2), [0; 0]);
        assert_eq!(aborted.first_open(), Some(9));
    }
}
