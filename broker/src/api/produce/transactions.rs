//! Transaction verification for Produce. The coordinator must know every partition that a transaction writes
//! to; otherwise it would never write the commit or abort marker there.

use kafka_protocol::{ResponseError, error::ParseResponseErrorCode as _};
use milena_coordinators::{
    Guard,
    transactions::{Error, Generation, Producer, Topics},
};
use milena_coordinators_io::{Codes, Membership};
use milena_protocol::ProduceRequest;
use milena_records::BatchHeader;
use milena_replicas::{Deferral, Partition, PartitionError};

use super::{Call, Destination, Outcome, Outcomes, authorization::transactional_id};

/// First version in which a write implicitly adds the partition to the transaction (KIP-890).
const ADDS_PARTITIONS: i16 = 12;
/// First version whose clients understand TRANSACTION_ABORTABLE.
const KNOWS_ABORTABLE: i16 = 11;

/// The check for an append to a partition that the transaction coordinator has not verified. That happens if
/// this broker became the partition's leader only after it had collected the partitions to verify.
///
/// No partition has the leader epoch -1. The append is therefore rejected and the client must retry, unless
/// its transaction is already open in the partition.
const UNVERIFIED: Guard = Guard::Verified { leader_epoch: -1, last_marker: None };

/// Collects the partitions of a Produce request that the transaction coordinator must verify or add to the
/// transaction.
#[derive(Default)]
pub(crate) struct VerificationBuilder {
    partitions: Topics,
    producer: Option<Producer>,
}

impl VerificationBuilder {
    /// Collects the partition of a batch that will be appended locally, if the transaction coordinator must
    /// verify it or add it to the transaction. Returns the transaction check that the append must pass.
    pub(crate) fn note(
        &mut self,
        call: &Call,
        request: &ProduceRequest,
        replica: &Partition,
        batch: &BatchHeader,
    ) -> Guard {
        let (adds, default) = (call.head.api_version >= ADDS_PARTITIONS, guard(call, request));
        let needs_coordinator = batch.is_transactional()
            && transactional_id(request).is_some()
            && (adds || default != Guard::Epoch);
        let Some(now) = needs_coordinator.then(|| replica.guard(writer(batch))).flatten() else {
            return default;
        };
        if !call.admit_to_transaction(replica, batch.producer_id) {
            // The append will be rejected, because the memory budget for producer state is full. So do not
            // add the partition to the transaction. If it were added, the coordinator would write a commit or
            // abort marker to it, and that marker would create producer state despite the full budget.
            return default;
        }
        self.add(replica, batch);
        if adds { Guard::Epoch } else { now }
    }

    /// Collects the partition of a batch that will be proxied to a mirror's source cluster, so that the
    /// partition is added to the transaction first. When the source gets the batch, it only verifies that the
    /// partition is part of the transaction, and does not add it.
    ///
    /// The partition is added again for every batch, because the local log lags behind the source's and
    /// cannot show whether the transaction already includes the partition.
    pub(crate) fn record_proxied_batch(&mut self, call: &Call, replica: &Partition, batch: &BatchHeader) {
        if batch.is_transactional() && call.head.api_version >= ADDS_PARTITIONS {
            self.add(replica, batch);
        }
    }

    fn add(&mut self, replica: &Partition, batch: &BatchHeader) {
        self.partitions.entry(replica.topic.clone()).or_default().insert(replica.index);
        self.producer = Some(writer(batch));
    }

    /// Builds the request that asks the transaction coordinator to verify the collected partitions or to add
    /// them to the transaction. Returns `None` if there are no such partitions.
    pub(crate) fn membership(self, call: &Call, request: &ProduceRequest) -> Option<Membership> {
        let adds = call.head.api_version >= ADDS_PARTITIONS;
        Some(Membership {
            producer: self.producer?,
            id: transactional_id(request)?.to_owned(),
            partitions: self.partitions,
            generation: if adds { Generation::EpochPerTransaction } else { Generation::First },
        })
    }
}

/// Returns the default transaction check. An append must pass it if the transaction coordinator was not asked
/// about the partition.
pub(crate) fn guard(call: &Call, request: &ProduceRequest) -> Guard {
    let verifies = call.node.config().transaction_verification;
    match transactional_id(request) {
        Some(_) if verifies || call.head.api_version >= ADDS_PARTITIONS => UNVERIFIED,
        None if verifies => Guard::Open,
        _ => Guard::Epoch,
    }
}

/// Sets the transaction check of each local batch, and returns the request that the coordinator must approve first.
/// Usually there is none, because the transaction has already written to these partitions, or there is no transaction.
pub(crate) fn prepare(call: &Call, request: &ProduceRequest, outcomes: &mut Outcomes) -> Option<Membership> {
    if request.transactional_id.is_empty() || guard(call, request) == Guard::Epoch {
        return None;
    }
    // The coordinator verifies one producer per request. It would never end the transaction of another.
    if has_several_writers(outcomes) {
        for outcome in outcomes.0.iter_mut().filter(|outcome| matches!(outcome, Outcome::Routed(..))) {
            *outcome = Outcome::Rejected(PartitionError::new(
                outcome.partition(),
                ResponseError::InvalidProducerIdMapping,
                "the request has transactional batches with different producer IDs or epochs",
            ));
        }
        return None;
    }
    // A mirror's state decides when to consult the coordinator, and for which partitions of the request.
    if outcomes.routed().any(|(_, batch, _)| batch.replica.defers_writes()) {
        outcomes
            .routed()
            .for_each(|(.., destination)| *destination = Destination::Deferred(Deferral::Mirror));
        return None;
    }
    let mut verification = VerificationBuilder::default();
    for (_, batch, destination) in outcomes.routed() {
        if let Some(header) = single_batch(&batch.records) {
            *destination = Destination::Log(verification.note(call, request, &batch.replica, &header));
        }
    }
    verification.membership(call, request)
}

/// Returns the header if `records` is exactly one batch. The append rejects anything else, so the partition must
/// not join the transaction.
fn single_batch(records: &[u8]) -> Option<BatchHeader> {
    BatchHeader::parse(records).ok().filter(|header| header.size_in_bytes() == records.len())
}

fn has_several_writers(outcomes: &mut Outcomes) -> bool {
    let headers = outcomes.routed().filter_map(|(_, batch, _)| single_batch(&batch.records));
    let mut writers = headers.filter(BatchHeader::is_transactional).map(|header| writer(&header));
    writers.next().is_some_and(|first| writers.any(|other| other != first))
}

fn writer(header: &BatchHeader) -> Producer {
    Producer { id: header.producer_id, epoch: header.producer_epoch }
}

/// Converts the coordinator's error for a partition, if any, to one that the client understands.
pub(crate) fn coordinator_error(call: &Call, errors: &Codes, replica: &Partition) -> Option<PartitionError> {
    if errors.is_empty() {
        return None;
    }
    let code = *errors.get(&(replica.topic.clone(), replica.index)).filter(|code| **code != 0)?;
    let is = |errors: &[Error]| errors.iter().any(|error| error.code() == code);
    let error = if is(&[Error::ProducerFenced]) {
        ResponseError::InvalidProducerEpoch
    } else if is(&[Error::TransactionAbortable]) && call.head.api_version < KNOWS_ABORTABLE {
        ResponseError::InvalidTxnState
    } else if is(&[
        Error::ConcurrentTransactions,
        Error::CoordinatorLoadInProgress,
        Error::CoordinatorNotAvailable,
        Error::NotCoordinator,
    ]) || code == ResponseError::OperationNotAttempted.code()
    {
        // These coordinator errors are temporary, so return NOT_ENOUGH_REPLICAS, which producers retry.
        // OPERATION_NOT_ATTEMPTED is temporary too: another topic in the request is not known to the
        // coordinator yet, so the coordinator skipped this partition as well.
        ResponseError::NotEnoughReplicas
    } else {
        code.err()?
    };
    Some(PartitionError::new(
        replica.index,
        error,
        "the coordinator did not confirm that the partition is part of the transaction",
    ))
}

/// Replaces an append's UNKNOWN_PRODUCER_ID error with TRANSACTION_ABORTABLE if the producer bumps its epoch
/// in every transaction (KIP-890).
///
/// For such a producer, the error can only mean that it is retrying a batch that the partition's producer
/// state no longer remembers. The producer can recover by aborting the transaction, which gives it a new
/// epoch.
pub(crate) fn to_recoverable_error(call: &Call, error: PartitionError) -> PartitionError {
    let has_epoch = call.head.api_version >= ADDS_PARTITIONS;
    match error.code {
        ResponseError::UnknownProducerId if has_epoch => {
            PartitionError { code: ResponseError::TransactionAbortable, ..error }
        }
        _ => error,
    }
}
