//! A producer's second request that comes before its first. Both were on their way when a leader began, and it refused the
//! first: were the second taken, the first would never follow.

use std::collections::HashMap;

use milena_records::BatchHeader;
use parking_lot::Mutex;

/// So many producers are remembered.
const MAX_EARLY_PRODUCERS: usize = 1000;

/// What was refused for coming too early: epoch and sequence by producer id.
#[derive(Default)]
pub struct EarlyBatches(Mutex<HashMap<i64, (i16, i32)>>);

impl EarlyBatches {
    /// Whether a batch in the midst of what a producer sends, which the log does not know, is to be sent again. Clients do
    /// that in order: one that comes twice overtakes nothing. The log has forgotten what lies before it.
    pub fn sends_back(&self, batch: &BatchHeader) -> bool {
        let sent = (batch.producer_epoch, batch.base_sequence);
        let mut early = self.0.lock();
        match early.get(&batch.producer_id) {
            Some(first) if *first == sent => {
                early.remove(&batch.producer_id);
                return false;
            }
            // The earliest of several requests on their way is the one that the producer begins with again.
            Some(first) if first.0 == sent.0 && first.1 < sent.1 => return true,
            _ => {}
        }
        if early.len() >= MAX_EARLY_PRODUCERS {
            early.clear();
        }
        early.insert(batch.producer_id, sent);
        true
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
        let appended = partition.produce(batch.build().unwrap(), true, ProduceVersion(9), Guard::Epoch);
        appended.map(|produced| produced.base_offset).map_err(|error| error.code)
    }

    #[test]
    fn what_overtakes_a_producers_first_request_is_taken_after_it() {
        let partition = leads(4);
        assert_eq!(append(&partition, 7, 1), Err(ResponseError::NotEnoughReplicas));
        assert_eq!(append(&partition, 7, 0), Ok(1));
        assert_eq!(append(&partition, 7, 1), Ok(2));
    }

    #[test]
    fn a_producer_that_is_forgotten_goes_on() {
        let partition = leads(4);
        assert_eq!(append(&partition, 7, 5), Err(ResponseError::NotEnoughReplicas));
        assert_eq!(append(&partition, 7, 6), Err(ResponseError::NotEnoughReplicas));
        assert_eq!(append(&partition, 7, 5), Ok(1));
        assert_eq!(append(&partition, 7, 6), Ok(2));
    }
}
