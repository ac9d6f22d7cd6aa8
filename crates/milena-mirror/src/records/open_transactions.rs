//! Decides whether the transactions that are open in a partition can stay open (be *carried*) across a
//! cutover.
//!
//! A transaction can be carried if a coordinator of this cluster will end it in all its partitions, and the source has not
//! ended it in any of them.

use std::collections::HashMap;

use milena_coordinators::transactions::{Placeholder, PlaceholderKind, Producer, State, Topics};

/// An incomplete transaction, as its coordinator describes it.
#[derive(Clone, Debug)]
pub struct OpenTransaction {
    /// The transactional id.
    pub id: String,
    /// The producer id and epoch.
    pub producer: Producer,
    /// The transaction's state: `Ongoing`, or `PrepareCommit` or `PrepareAbort` while its markers are being
    /// written.
    pub state: State,
    /// The partitions that were added to the transaction.
    pub partitions: Topics,
}

impl OpenTransaction {
    /// Returns whether records with the producer id and epoch of `writer` belong to this transaction. The
    /// transaction's epoch may be higher by one, because the decision to commit or abort can bump it.
    pub(crate) fn ends_records_of(&self, writer: Producer) -> bool {
        let is_raised = self.state.is_ending() && writer.epoch.checked_add(1) == Some(self.producer.epoch);
        writer.id == self.producer.id && (writer.epoch == self.producer.epoch || is_raised)
    }
}

/// The open transactions of one cluster, by partition.
#[derive(Debug, Default)]
pub struct TransactionIndex<'a>(HashMap<(&'a str, i32), Vec<&'a OpenTransaction>>);

impl<'a> TransactionIndex<'a> {
    /// Indexes these transactions.
    pub fn new(transactions: &'a [OpenTransaction]) -> Self {
        let mut index = TransactionIndex::default();
        for transaction in transactions {
            for (topic, partitions) in &transaction.partitions {
                for partition in partitions {
                    index.0.entry((&**topic, *partition)).or_default().push(transaction);
                }
            }
        }
        index
    }

    /// Returns the transactions that include a partition.
    pub fn get(&self, topic: &'a str, partition: i32) -> &[&'a OpenTransaction] {
        self.0.get(&(topic, partition)).map(Vec::as_slice).unwrap_or_default()
    }
}

/// A producer in a partition's log.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct LogProducer {
    /// The producer id and its latest epoch.
    pub producer: Producer,
    /// The first offset of the producer's open transaction, or `None` if it has none in this partition.
    pub open_from: Option<i64>,
}

/// Why a partition cannot be cut over.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Blocker {
    /// No coordinator of this cluster knows this open transaction, so its producer is connected to the source.
    Direct(LogProducer),
    /// The source has ended the transaction of this transactional id, but it is still open in this cluster.
    EndedAtSource(String),
}

/// Checks whether a partition's open transactions can stay open across a cutover. Returns a [`Placeholder`]
/// for each transaction that is open in the partition at the source. A placeholder reserves an offset for the
/// source's transaction marker.
///
/// `log` has the producers in the partition's log, and must be read before the coordinators are queried.
/// `here` and `source` have the open transactions according to each cluster's coordinators. `source` is
/// `None` if the source was not queried, or is too old to list transactions. Even then, the producer epochs
/// in `log` reveal a transaction timeout or a fenced producer.
///
/// # Errors
/// Returns the transactions that cannot stay open across the cutover.
pub fn check_transactions(
    log: &[LogProducer],
    here: &[&OpenTransaction],
    source: Option<&[&OpenTransaction]>,
) -> Result<Vec<Placeholder>, Vec<Blocker>> {
    let (mut placeholders, mut blockers) = (Vec::new(), Vec::new());
    let placeholder = |transaction: &OpenTransaction, kind| Placeholder {
        id: Some(transaction.id.clone()),
        producer: transaction.producer,
        kind,
    };
    for writer in log.iter().filter(|writer| writer.open_from.is_some()) {
        match here.iter().find(|transaction| transaction.ends_records_of(writer.producer)) {
            Some(transaction) => placeholders.push(placeholder(transaction, PlaceholderKind::Records)),
            None => blockers.push(Blocker::Direct(*writer)),
        }
    }
    let in_log = |producer: Producer| log.iter().find(|writer| writer.producer.id == producer.id);
    let has_records = |producer| in_log(producer).is_some_and(|writer| writer.open_from.is_some());
    for transaction in here.iter().filter(|one| one.state == State::Ongoing && !has_records(one.producer)) {
        let producer = transaction.producer;
        let is_fenced = in_log(producer).is_some_and(|writer| writer.producer.epoch > producer.epoch);
        if is_fenced || source.is_some_and(|source| source.iter().all(|there| there.producer != producer)) {
            blockers.push(Blocker::EndedAtSource(transaction.id.clone()));
        } else {
            placeholders.push(placeholder(transaction, PlaceholderKind::Empty));
        }
    }
    for there in source.unwrap_or_default() {
        if placeholders.iter().all(|known| known.producer.id != there.producer.id) {
            placeholders.push(placeholder(there, PlaceholderKind::Direct));
        }
    }
    if blockers.is_empty() { Ok(placeholders) } else { Err(blockers) }
}

#[cfg(test)]
mod tests {
    use PlaceholderKind::{Direct, Empty, Records};
    use State::{Ongoing, PrepareAbort};

    use super::*;

    fn transaction(epoch: i16, state: State) -> OpenTransaction {
        let producer = Producer { id: 7, epoch };
        OpenTransaction { id: "sink".to_owned(), producer, state, partitions: Topics::new() }
    }

    fn writer(epoch: i16, is_open: bool) -> LogProducer {
        LogProducer { producer: Producer { id: 7, epoch }, open_from: is_open.then_some(40) }
    }

    #[test]
    fn only_transactions_that_this_cluster_will_end_whole_are_carried() {
        let (ongoing, timed_out) = (transaction(3, Ongoing), transaction(4, PrepareAbort));
        let direct = |epoch| Err(vec![Blocker::Direct(writer(epoch, true))]);
        let ended = || Err(vec![Blocker::EndedAtSource("sink".to_owned())]);
        for (log, here, source, expected) in [
            (writer(3, true), Some(&ongoing), None, Ok(vec![Records])),
            (writer(3, true), Some(&timed_out), Some(vec![&ongoing]), Ok(vec![Records])),
            (writer(3, true), None, None, direct(3)),
            // The log has a higher producer epoch than the local coordinator. So a newer instance of the
            // producer is connected directly to the source.
            (writer(4, true), Some(&ongoing), None, direct(4)),
            (writer(3, false), Some(&ongoing), Some(vec![&ongoing]), Ok(vec![Empty])),
            (writer(3, false), Some(&ongoing), Some(vec![]), ended()),
            (writer(4, false), Some(&ongoing), None, ended()),
            (writer(3, false), None, Some(vec![&ongoing]), Ok(vec![Direct])),
            (writer(3, false), None, Some(vec![]), Ok(vec![])),
        ] {
            let checked = check_transactions(&[log], here.as_slice(), source.as_deref());
            let kinds = checked.map(|all| all.iter().map(|one| one.kind).collect::<Vec<_>>());
            assert_eq!(kinds, expected, "{log:?} {here:?} {source:?}");
        }
    }
}
