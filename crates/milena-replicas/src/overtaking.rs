//! Gives a transactional batch a retriable error if its sequence number proves that it has overtaken an earlier
//! batch. Kafka returns OUT_OF_ORDER_SEQUENCE_NUMBER, which could make the producer abort its transaction.

use std::collections::HashMap;

use kafka_protocol::ResponseError;
use milena_records::BatchHeader;
use parking_lot::Mutex;

use crate::{Partition, PartitionError};

/// Maximum number of producers tracked per partition.
const MAX_EARLY_PRODUCERS: usize = 1000;

impl Partition {
    /// Returns whether the log knows the sequence number with which a producer must continue.
    pub fn knows_sequence(&self, producer_id: i64) -> bool {
        producer_id >= 0 && self.with_log(|log| log.producers().knows_sequence(producer_id)) == Some(true)
    }

    /// Returns the retriable error for a batch that has overtaken an earlier batch of its producer.
    pub fn overtaking_error(&self) -> PartitionError {
        if !self.is_leader() && !self.may_be_ingress() {
            return self.not_leader();
        }
        let message = "the batch arrived before an earlier batch of the producer; retry in order";
        self.error(ResponseError::NotEnoughReplicas, message)
    }
}

/// Batches that were rejected for overtaking. Maps each producer ID to the producer epoch and base sequence of
/// one such batch.
#[derive(Default)]
pub(crate) struct EarlyBatches(Mutex<HashMap<i64, (i16, i32)>>);

impl EarlyBatches {
    /// Returns whether to reject a batch that has overtaken an earlier batch. It is rejected only once: clients
    /// retry in order, so no earlier batch is outstanding if the same batch arrives again.
    pub(crate) fn sends_back(&self, batch: &BatchHeader) -> bool {
        let sent = (batch.producer_epoch, batch.base_sequence);
        let mut early = self.0.lock();
        match early.get(&batch.producer_id) {
            Some(first) if *first == sent => {
                early.remove(&batch.producer_id);
                return false;
            }
            // Remember only the rejected batch with the lowest sequence number, because the producer retries
            // that batch first.
            Some(first) if first.0 == sent.0 && first.1 < sent.1 => return true,
            _ => {}
        }
        if early.len() >= MAX_EARLY_PRODUCERS {
            early.clear();
        }
        early.insert(batch.producer_id, sent);
        true
    }

    /// Forgets a producer's rejected batch, because the producer has made progress since.
    pub(crate) fn forget(&self, producer_id: i64) {
        self.0.lock().remove(&producer_id);
    }
}

#[cfg(test)]
mod tests {
    use kafka_protocol::ResponseError;
    use milena_coordinators::transactions::{Marker, Producer};
    use milena_records::BatchBuilder;

    use crate::{
        Acks, Append, Partition, ProduceVersion,
        testing::{leads, leads_in},
    };

    fn append(partition: &Partition, version: i16, sequence: i32) -> Result<i64, ResponseError> {
        let mut batch = BatchBuilder::new(0).producer(7, 0, sequence).transactional();
        batch.append(0, None, Some(b"one"), &[]).unwrap();
        let appended =
            partition.append(Append::new(batch.build().unwrap(), Acks::All, ProduceVersion(version)));
        appended.map(|produced| produced.base_offset).map_err(|error| error.code)
    }

    #[test]
    fn overtaking_batch_is_accepted_after_the_first_of_its_transaction() {
        let partition = leads(4);
        assert_eq!(append(&partition, 12, 1), Err(ResponseError::NotEnoughReplicas));
        assert_eq!(append(&partition, 12, 0), Ok(1));
        assert_eq!(append(&partition, 12, 1), Ok(2));
    }

    #[test]
    fn overtaking_batch_can_be_retried_after_the_marker_of_an_earlier_transaction() {
        let dir = tempfile::tempdir().unwrap();
        let (partition, producer) = (leads_in(dir.path(), 4), Producer { id: 7, epoch: 0 });
        partition.write_marker(Marker { producer, is_commit: true, coordinator_epoch: 0 }).unwrap();
        assert_eq!(append(&partition, 12, 1), Err(ResponseError::NotEnoughReplicas));
        assert_eq!([0, 1].map(|sequence| append(&partition, 12, sequence)), [Ok(2), Ok(3)]);
    }

    #[test]
    fn forgotten_producer_continues_without_an_error() {
        assert_eq!(append(&leads(4), 11, 5), Ok(1));
    }
}
