//! Extends a log's producer state with producers and batches from before its snapshot or its first segment on local
//! disk.

use std::collections::hash_map::Entry;

use super::ProducerState;

impl ProducerState {
    /// Keeps only the batches below `offset`, and drops the producers that lose all of theirs. Also forgets all open transactions.
    pub(crate) fn retain_producers_before(mut self, offset: i64) -> ProducerState {
        self.ongoing.clear();
        self.producers.retain(|_, entry| {
            entry.current_txn_first_offset = None;
            entry.batches().is_empty() || entry.retain_batches_before(offset)
        });
        self
    }

    /// Adds the older batches from `earlier` to the producers that have a batch in this state.
    pub(crate) fn add_earlier_batches(&mut self, mut earlier: ProducerState) {
        earlier.producers.retain(|id, _| self.last_data_offset(*id).is_some());
        self.add_earlier(earlier);
    }

    /// Adds the producers and batches from `earlier` that this state lacks.
    pub(crate) fn add_earlier(&mut self, earlier: ProducerState) {
        for (producer_id, before) in earlier.producers {
            match self.producers.entry(producer_id) {
                Entry::Vacant(unknown) => {
                    unknown.insert(before);
                }
                Entry::Occupied(mut known) => known.get_mut().add_earlier_batches(&before),
            }
        }
    }
}
