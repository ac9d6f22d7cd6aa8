//! Records that come late, after the marker that has ended their transaction: they would begin one that nothing ends.

use milena_coordinators::Guard;
use milena_records::BatchHeader;
use milena_storage::ProducerState;

/// Of records whose coordinator is asked now.
pub(super) fn now(producers: &ProducerState, producer_id: i64, leader_epoch: i32) -> Guard {
    Guard::Verified { leader_epoch, last_marker: producers.last_marker(producer_id) }
}

/// Whether a batch may be appended now.
pub(super) fn admits(
    guard: Guard,
    batch: &BatchHeader,
    producers: &ProducerState,
    leader_epoch: i32,
) -> bool {
    let (id, epoch) = (batch.producer_id, batch.producer_epoch);
    guard == Guard::Epoch
        || !batch.is_transactional()
        || producers.has_open_transaction(id, epoch)
        || guard == now(producers, id, leader_epoch)
}

#[cfg(test)]
mod tests {
    use bytes::Bytes;
    use kafka_protocol::ResponseError;
    use milena_records::BatchBuilder;

    use super::*;
    use crate::{
        Partition, ProduceVersion, Produced,
        testing::{PRODUCER, end_transaction, leads},
    };

    fn append(partition: &Partition, sequence: i32, guard: Guard) -> Result<Produced, ResponseError> {
        let mut batch = BatchBuilder::new(0).producer(PRODUCER.id, PRODUCER.epoch, sequence).transactional();
        batch.append(0, None, Some(b"one"), &[]).unwrap();
        let records: Bytes = batch.build().unwrap();
        partition.produce(records, false, ProduceVersion(9), guard).map_err(|error| error.code)
    }

    #[test]
    fn a_record_that_comes_after_the_marker_of_its_transaction_is_refused() {
        let partition = leads(4);
        // Of a producer that is new here, and of one that has ended a transaction here before.
        for sequence in [0, 1] {
            let asked = partition.guard(PRODUCER).unwrap();
            end_transaction(&partition);
            let refused = append(&partition, sequence, asked).map(drop);
            assert_eq!(refused, Err(ResponseError::NotLeaderOrFollower), "its coordinator is asked again");
            let refused = append(&partition, sequence, Guard::Open).map(drop);
            assert_eq!(refused, Err(ResponseError::InvalidTxnState));
            let asked = partition.guard(PRODUCER).unwrap();
            append(&partition, sequence, asked).unwrap();
            assert_eq!(partition.guard(PRODUCER), None, "it is open");
            end_transaction(&partition);
        }
        append(&partition, 2, partition.guard(PRODUCER).unwrap()).unwrap();
        append(&partition, 3, Guard::Open).unwrap();
    }
}
