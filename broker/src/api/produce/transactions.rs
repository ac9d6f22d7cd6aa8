//! Transaction verification for Produce. The coordinator must know every partition that a transaction writes
//! to; otherwise it would never write the commit or abort marker there.

use std::sync::Arc;

use kafka_protocol::{ResponseError, error::ParseResponseErrorCode as _};
use milena_control::cluster::Topic;
use milena_coordinators::{
    Guard,
    transactions::{Error, Generation, Producer, Topics},
};
use milena_node::coordinators::{Codes, Membership};
use milena_protocol::ProduceRequest;
use milena_records::BatchHeader;
use milena_replicas::{Partition, PartitionError};

use super::{super::Call, authorization::transactional_id, find};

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

/// What must happen before the transactional records of a Produce request can be appended.
pub enum Joins {
    /// Ask the transaction coordinator to verify that the partitions are part of the transaction, or to add
    /// them.
    Verify {
        /// The request to send to the coordinator. It lists the partitions that the transaction has not
        /// written to yet.
        asked: Membership,
        /// The check that each partition's append must pass, in the order of the Produce request. The list
        /// may be shorter than the request; the remaining partitions use the result of [`guard`].
        guards: Vec<Guard>,
    },
    /// One of the partitions is mirrored, or a mirror has paused writes to it. The `diverted` module handles
    /// the whole request. It decides from the mirror's state when to consult the transaction coordinator, and
    /// for which partitions.
    Diverted,
}

/// Collects the partitions of a Produce request that the transaction coordinator must verify or add to the
/// transaction.
#[derive(Default)]
pub struct VerificationBuilder {
    partitions: Topics,
    producer: Option<Producer>,
}

impl VerificationBuilder {
    /// Collects the partition of a batch that will be appended locally, if the transaction coordinator must
    /// verify it or add it to the transaction. Returns the transaction check that the append must pass.
    pub fn note(
        &mut self,
        call: &Call,
        request: &ProduceRequest,
        replica: &Partition,
        batch: &BatchHeader,
    ) -> Guard {
        let (adds, unasked) = (call.head.api_version >= ADDS_PARTITIONS, guard(call, request));
        let asks = batch.is_transactional()
            && transactional_id(request).is_some()
            && (adds || unasked != Guard::Epoch);
        let Some(now) = asks.then(|| replica.guard(writer(batch))).flatten() else { return unasked };
        if call.admit_producer(replica, batch.producer_id).is_err() {
            // The append will be rejected, because the memory budget for producer state is full. So do not
            // add the partition to the transaction. If it were added, the coordinator would write a commit or
            // abort marker to it, and that marker would create producer state despite the full budget.
            return unasked;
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
    pub fn record_proxied_batch(&mut self, call: &Call, replica: &Partition, batch: &BatchHeader) {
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
    pub fn membership(self, call: &Call, request: &ProduceRequest) -> Option<Membership> {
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
pub fn guard(call: &Call, request: &ProduceRequest) -> Guard {
    let verifies = call.node.config().transaction_verification;
    match transactional_id(request) {
        Some(_) if verifies || call.head.api_version >= ADDS_PARTITIONS => UNVERIFIED,
        None if verifies => Guard::Open,
        _ => Guard::Epoch,
    }
}

/// Returns what must happen before the request's transactional records can be appended. Returns `None` if
/// nothing is needed, which is the usual case: the transaction has already written to all these partitions,
/// or there is no transaction.
pub fn joins(call: &Call, request: &ProduceRequest) -> Option<Box<Joins>> {
    if request.transactional_id.is_empty() {
        return None;
    }
    let adds = call.head.api_version >= ADDS_PARTITIONS;
    let unasked = guard(call, request);
    if !adds && unasked == Guard::Epoch {
        return None;
    }
    let view = call.node.view();
    let (mut asking, mut guards, mut place) = (VerificationBuilder::default(), Vec::new(), 0);
    let mut topics = request.topics();
    while let Some(topic) = topics.topic() {
        let found = find(call, &view, &topic);
        while let Some(partition) = topics.partition() {
            if let (Ok(topic), Ok(header)) = (found, BatchHeader::parse(&partition.records))
                && let Ok(replica) = view.replica(topic, partition.index)
            {
                if replica.diverts_writes() {
                    return Some(Box::new(Joins::Diverted));
                }
                let guard = asking.note(call, request, &replica, &header);
                if guard != unasked {
                    guards.resize(place, unasked);
                    guards.push(guard);
                }
            }
            place += 1;
        }
    }
    Some(Box::new(Joins::Verify { asked: asking.membership(call, request)?, guards }))
}

fn writer(header: &BatchHeader) -> Producer {
    Producer { id: header.producer_id, epoch: header.producer_epoch }
}

/// Converts the coordinator's error for a partition, if any, to one that the client understands.
pub fn refusal(
    call: &Call,
    refused: &Codes,
    topic: Result<&Arc<Topic>, ResponseError>,
    index: i32,
) -> Option<PartitionError> {
    refusal_of(call, refused, &topic.ok()?.name, index)
}

/// Like [`refusal`], but takes the topic's name. Converts the transaction coordinator's error for a
/// partition, if any, to an error that the producer understands.
pub fn refusal_of(call: &Call, refused: &Codes, topic: &Arc<str>, index: i32) -> Option<PartitionError> {
    if refused.is_empty() {
        return None;
    }
    let code = *refused.get(&(topic.clone(), index)).filter(|code| **code != 0)?;
    let is = |errors: &[Error]| errors.iter().any(|error| error.code() == code);
    let told = if is(&[Error::ProducerFenced]) {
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
        index,
        told,
        "the coordinator did not confirm that the partition is part of the transaction",
    ))
}

/// Replaces an append's UNKNOWN_PRODUCER_ID error with TRANSACTION_ABORTABLE if the producer bumps its epoch
/// in every transaction (KIP-890).
///
/// For such a producer, the error can only mean that it is retrying a batch that the partition's producer
/// state no longer remembers. The producer can recover by aborting the transaction, which gives it a new
/// epoch.
pub fn to_recoverable_error(call: &Call, error: PartitionError) -> PartitionError {
    let has_epoch = call.head.api_version >= ADDS_PARTITIONS;
    match error.code {
        ResponseError::UnknownProducerId if has_epoch => {
            PartitionError { code: ResponseError::TransactionAbortable, ..error }
        }
        _ => error,
    }
}
