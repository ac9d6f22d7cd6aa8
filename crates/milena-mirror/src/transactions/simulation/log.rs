//! A partition's log, with one offset per batch.

use std::collections::{BTreeMap, BTreeSet};

use milena_coordinators::transactions::Producer;

use crate::records::LogProducer;

#[derive(Clone, Copy, Debug)]
pub(crate) enum Content {
    /// A record of the client transaction with this number.
    Record(usize),
    Marker {
        is_commit: bool,
    },
}

#[derive(Clone, Copy, Debug)]
pub(crate) struct Batch {
    pub offset: i64,
    pub producer: Producer,
    pub content: Content,
    /// Whether retention or compaction has removed the batch. The oracle still sees it.
    is_removed: bool,
}

impl Batch {
    pub(crate) fn marker(&self) -> Option<bool> {
        match self.content {
            Content::Record(_) => None,
            Content::Marker { is_commit } => Some(is_commit),
        }
    }
}

#[derive(Default)]
pub(crate) struct Log {
    batches: Vec<Batch>,
    pub producers: BTreeMap<i64, LogProducer>,
}

impl Log {
    pub(crate) fn end(&self) -> i64 {
        self.batches.len().try_into().unwrap()
    }

    pub(crate) fn append(&mut self, producer: Producer, content: Content) {
        let batch = Batch { offset: self.end(), producer, content, is_removed: false };
        let open_from = self.producers.get(&producer.id).and_then(|known| known.open_from);
        let open_from = batch.marker().is_none().then_some(open_from.unwrap_or(batch.offset));
        self.producers.insert(producer.id, LogProducer { producer, open_from });
        self.batches.push(batch);
    }

    /// Returns the id and epoch of a producer that has an open transaction in the log.
    pub(crate) fn open_producer(&self, id: i64) -> Option<Producer> {
        self.producers.get(&id).filter(|one| one.open_from.is_some()).map(|one| one.producer)
    }

    /// Returns the batches from `offset` on, including those that were removed.
    pub(crate) fn history(&self, offset: i64) -> &[Batch] {
        &self.batches[usize::try_from(offset).unwrap()..]
    }

    pub(crate) fn read(&self, offset: i64) -> Vec<Batch> {
        self.history(offset).iter().filter(|batch| !batch.is_removed).copied().collect()
    }

    /// Removes batches below `end` and the last stable offset. Compaction keeps every third batch, and
    /// the marker of each transaction that still has a record.
    pub(crate) fn clean(&mut self, end: i64, is_compaction: bool) {
        let end = self.producers.values().filter_map(|one| one.open_from).fold(end, i64::min);
        let mut with_records = BTreeSet::new();
        for batch in self.batches.iter_mut().filter(|batch| batch.offset < end) {
            let is_needed = batch.marker().is_some() && with_records.remove(&batch.producer.id);
            batch.is_removed |= !is_needed && (!is_compaction || batch.offset % 3 != 0);
            if batch.marker().is_none() && !batch.is_removed {
                with_records.insert(batch.producer.id);
            }
        }
    }

    /// Returns each record's transaction number, and whether a `read_committed` consumer gets the record.
    /// That is `None` while the transaction is open.
    pub(crate) fn outcomes(&self) -> Vec<(usize, Option<bool>)> {
        let (mut next_markers, mut outcomes) = (BTreeMap::new(), Vec::new());
        for batch in self.batches.iter().rev() {
            match batch.content {
                Content::Marker { is_commit } => _ = next_markers.insert(batch.producer.id, is_commit),
                Content::Record(number) => {
                    outcomes.push((number, next_markers.get(&batch.producer.id).copied()))
                }
            }
        }
        outcomes.reverse();
        outcomes
    }
}
