//! Fails a KafkaJS request as a whole if one of its batches needs `_schemas` while that topic is unavailable.
//!
//! As with the producer budget, KafkaJS loses records if it retries, or if a broker accepts part of a request.

use kafka_protocol::ResponseError;
use milena_isolation::compute;
use milena_records::{Batch, BatchHeader};
use milena_replicas::{Deferral, Partition, PartitionError};

use super::{Call, Destination, Outcome, ProduceCall, budget};
use crate::schemas::{Freshness, check_records};

/// Batch size in bytes above which schema validation counts as a long computation.
const LONG_CHECK_BYTES: usize = 64 << 10;

impl ProduceCall {
    /// Defers all batches of a KafkaJS request if one must wait for a refresh of the cached schemas.
    pub(super) fn defer_together(&mut self) {
        if self.find_schema_error(Freshness::Unchecked).is_some() {
            budget::admit(&self.call, &mut self.outcomes.0);
            self.is_admitted = true;
            self.outcomes
                .routed()
                .for_each(|(.., destination)| *destination = Destination::Deferred(Deferral::Schemas));
        }
    }

    /// Rejects all batches of the request with the message of `error` and a code that KafkaJS does not retry.
    pub(super) fn reject_together(&mut self, error: &PartitionError) {
        for outcome in self.outcomes.0.iter_mut().filter(|outcome| matches!(outcome, Outcome::Routed(..))) {
            let (partition, code) = (outcome.partition(), ResponseError::PolicyViolation);
            *outcome = Outcome::Rejected(PartitionError { partition, code, ..error.clone() });
        }
    }

    /// Returns the first retriable error that schema validation would give a request of KafkaJS.
    pub(super) fn find_schema_error(&mut self, freshness: Freshness) -> Option<PartitionError> {
        let call = &self.call;
        self.outcomes
            .routed()
            .find_map(|(_, batch, _)| retriable_error(call, &batch.replica, &batch.records, freshness))
    }
}

/// Returns the retriable error that schema validation would give a batch of KafkaJS.
fn retriable_error(
    call: &Call,
    replica: &Partition,
    records: &[u8],
    freshness: Freshness,
) -> Option<PartitionError> {
    BatchHeader::parse(records).ok().filter(|header| call.may_be_from_kafkajs(header))?;
    let demands = replica.config().schemas.filter(|_| replica.is_leader() && !replica.is_mirrored())?;
    let batch = Batch::parse(records).ok()?;
    compute(records.len() > LONG_CHECK_BYTES, || {
        check_records(&call.node, replica, demands, &batch, freshness)
    })
    .err()
    .filter(|error| error.code == ResponseError::NotEnoughReplicas)
}
