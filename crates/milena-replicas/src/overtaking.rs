//! Keeps an idempotent producer's second request from overtaking its first. If both are in flight while this
//! broker becomes the leader, it may reject the first. If it then accepted the second, every retry of the
//! first would fail as out of order.

use std::collections::HashMap;

use milena_records::BatchHeader;
use parking_lot::Mutex;

/// Maximum number of producers tracked per partition.
const MAX_EARLY_PRODUCERS: usize = 1000;

/// Batches of unknown producers that were rejected because they may have arrived ahead of the producer's
/// first batch. Maps each producer ID to the producer epoch and base sequence of one such batch.
#[derive(Default)]
pub struct EarlyBatches(Mutex<HashMap<i64, (i16, i32)>>);

impl EarlyBatches {
    /// Returns whether to reject a batch from an unknown producer whose sequence number is not 0.
    ///
    /// Such a batch may have arrived ahead of the producer's first batch, so it is rejected once and accepted
    /// when it is retried. Clients retry batches in order. If the same batch arrives again while the producer
    /// is still unknown, no earlier batch is outstanding, and the log has merely lost the producer's state.
    pub fn sends_back(&self, batch: &BatchHeader) -> bool {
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
    pub fn forget(&self, producer_id: i64) {
        self.0.lock().remove(&producer_id);
    }
}

#[cfg(test)]
mod tests {
    use kafka_protocol::ResponseError;
    use milena_coordinators::Guard;
    use milena_records::BatchBuilder;

    use crate::{Partition, ProduceVersion, testing::leads};

    fn append(partition: &Partition, producer_id: i64, sequence: i32) -> Result<i64, ResponseError> {
        let mut batch = BatchBuilder::new(0).producer(producer_id, 0, sequence);
        batch.append(0, None, Some(b"one"), &[]).unwrap();
        let appended = partition.produce_checked(
            batch.build().unwrap(),
            true,
            ProduceVersion(9),
            Guard::Epoch,
            &|_, _| Ok(()),
        );
        appended.map(|produced| produced.base_offset).map_err(|error| error.code)
    }

    #[test]
    fn overtaking_batch_is_accepted_after_the_first() {
        let partition = leads(4);
        assert_eq!(append(&partition, 7, 1), Err(ResponseError::NotEnoughReplicas));
        assert_eq!(append(&partition, 7, 0), Ok(1));
        assert_eq!(append(&partition, 7, 1), Ok(2));
    }

    #[test]
    fn forgotten_producer_continues_after_a_retry() {
        let partition = leads(4);
        assert_eq!(append(&partition, 7, 5), Err(ResponseError::NotEnoughReplicas));
        assert_eq!(append(&partition, 7, 6), Err(ResponseError::NotEnoughReplicas));
        assert_eq!(append(&partition, 7, 5), Ok(1));
        assert_eq!(append(&partition, 7, 6), Ok(2));
    }
}
