//! Keeps a retriable error from making an idempotent producer write duplicates.
//!
//! When a batch fails, the batches in flight behind it are out of order. If they get
//! OUT_OF_ORDER_SEQUENCE_NUMBER, librdkafka either stops with a fatal error, or bumps its epoch and renumbers
//! all unacknowledged batches, including those that reached the log before they timed out. So they get a
//! retriable error instead.

use std::{collections::HashMap, hash::BuildHasher as _};

use kafka_protocol::{ResponseError, error::ParseResponseErrorCode as _};
use milena_node::transport_state::BatchResult;
use milena_protocol::ProducedTopic;

/// Maximum number of batches behind a failed one. An idempotent producer has at most 5 in flight per partition.
const MAX_BATCHES_BEHIND: u8 = 4;
/// Maximum number of partitions tracked per connection.
const MAX_PARTITIONS: usize = 10_000;

/// For each partition with a recent retriable error on one connection, the number of batches that may still be
/// in flight behind the failed one. The key is a hash, because a topic name would keep its request in memory.
#[derive(Default)]
pub(crate) struct SequenceGaps(HashMap<u64, u8>);

impl SequenceGaps {
    /// Records a batch's result, and makes it retriable if an earlier failure explains it. Results must be passed
    /// in the order of their requests.
    pub(super) fn apply(&mut self, topic: &ProducedTopic, index: i32, result: &mut BatchResult) {
        use ResponseError::{
            KafkaStorageError, NotEnoughReplicas, NotEnoughReplicasAfterAppend, NotLeaderOrFollower,
            OutOfOrderSequenceNumber, RequestTimedOut,
        };
        if self.0.is_empty() && result.error_code == 0 {
            return;
        }
        let key = self.0.hasher().hash_one((&topic.name, topic.id, index));
        match (result.error_code.err(), self.0.remove(&key)) {
            (
                Some(
                    KafkaStorageError
                    | NotEnoughReplicas
                    | NotEnoughReplicasAfterAppend
                    | NotLeaderOrFollower
                    | RequestTimedOut,
                ),
                _,
            ) => {
                if self.0.len() >= MAX_PARTITIONS {
                    self.0.clear();
                }
                self.0.insert(key, MAX_BATCHES_BEHIND);
            }
            (Some(OutOfOrderSequenceNumber), Some(behind @ 1..)) => {
                self.0.insert(key, behind - 1);
                result.error_code = NotEnoughReplicas.code();
                result.error_message =
                    Some("an earlier batch of the producer failed; retry in order".to_owned());
            }
            _ if self.0.is_empty() => self.0.shrink_to_fit(),
            _ => {}
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::api::produce::{Outcome, PartitionError};

    const TIMED_OUT: i16 = 7;
    const TOO_LARGE: i16 = 10;
    const RETRY: i16 = 19;
    const GAP: i16 = 45;

    /// Returns the error codes that a client gets for these partitions and results.
    fn reported<const N: usize>(results: [(i32, i16); N]) -> [i16; N] {
        let topic = ProducedTopic { name: "orders".into(), id: uuid::Uuid::nil(), partition_count: 1 };
        let mut gaps = SequenceGaps::default();
        results.map(|(index, error_code)| {
            let failed = Outcome::Rejected(PartitionError::unauthorized(index));
            let mut result = BatchResult { error_code, ..failed.into_result() };
            gaps.apply(&topic, index, &mut result);
            result.error_code
        })
    }

    #[test]
    fn gap_is_retriable_only_for_batches_that_may_be_in_flight() {
        let results = [TIMED_OUT, GAP, GAP, GAP, GAP, GAP].map(|code| (0, code));
        assert_eq!(reported(results), [TIMED_OUT, RETRY, RETRY, RETRY, RETRY, GAP]);
    }

    #[test]
    fn gap_that_no_retry_will_fill_is_reported() {
        assert_eq!(reported([(0, TIMED_OUT), (1, GAP), (0, 0), (0, GAP)]), [TIMED_OUT, GAP, 0, GAP]);
        assert_eq!(reported([(0, TOO_LARGE), (0, GAP)]), [TOO_LARGE, GAP]);
    }
}
