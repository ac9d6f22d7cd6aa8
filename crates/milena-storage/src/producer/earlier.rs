//! Producers that wrote before a log begins.

use std::collections::hash_map::Entry;

use super::ProducerState;

impl ProducerState {
    /// Those whose last batch lies below `offset`, with no transaction open.
    pub(crate) fn settled_before(mut self, offset: i64) -> ProducerState {
        self.ongoing.clear();
        self.producers.retain(|_, entry| {
            entry.current_txn_first_offset = None;
            entry.last().is_none_or(|last| last.last_offset < offset)
        });
        self
    }

    /// Adds what `earlier` knows and the log itself has not told.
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
