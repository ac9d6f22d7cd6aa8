//! What is written within a transaction: its coordinator has to know of each partition, or the transaction would never end
//! there.

use std::sync::Arc;

use kafka_protocol::{ResponseError, error::ParseResponseErrorCode as _};
use milena_control::cluster::Topic;
use milena_coordinators::{
    Guard,
    transactions::{Error, Generation, Producer, Topics},
};
use milena_protocol::ProduceRequest;
use milena_records::BatchHeader;
use milena_replicas::PartitionError;

use super::{super::Call, find};
use crate::coordinators::{Codes, Membership};

/// From this version on the first write makes a partition part of the transaction (KIP-890).
const ADDS_PARTITIONS: i16 = 12;
/// From this version on TRANSACTION_ABORTABLE is understood.
const KNOWS_ABORTABLE: i16 = 11;

/// What a coordinator is to be asked before anything is appended.
pub struct Joins {
    /// The partitions that the transaction has not written to yet.
    pub asked: Membership,
    /// What the records of each partition of the request rest on; where it ends, [`guard`] holds.
    pub guards: Vec<Guard>,
}

/// What records rest on where no coordinator is asked. Where each transaction has an epoch, that tells what comes too late.
pub fn guard(call: &Call, request: &ProduceRequest) -> Guard {
    let has_epoch = call.head.api_version >= ADDS_PARTITIONS && !request.transactional_id.is_empty();
    if has_epoch || !call.node.config().transaction_verification { Guard::Epoch } else { Guard::Open }
}

/// The partitions of a request that its transaction has not written to yet; none for most requests.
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
    let (mut partitions, mut producer) = (Topics::new(), None);
    let (mut guards, mut place) = (Vec::new(), 0);
    let mut topics = request.topics();
    while let Some(topic) = topics.topic() {
        let found = find(call, &view, &topic);
        while let Some(partition) = topics.partition() {
            if let (Ok(topic), Ok(header)) = (found, BatchHeader::parse(&partition.records))
                && header.is_transactional()
                && let Ok(replica) = view.replica(topic, partition.index)
                && let Some(now) = replica.guard(writer(&header))
            {
                partitions.entry(topic.name.clone()).or_default().insert(partition.index);
                producer = Some(writer(&header));
                guards.resize(place, unasked);
                guards.push(if adds { unasked } else { now });
            }
            place += 1;
        }
    }
    let asked = Membership {
        id: std::str::from_utf8(&request.transactional_id).ok()?.to_owned(),
        producer: producer?,
        partitions,
        generation: if adds { Generation::EpochPerTransaction } else { Generation::First },
    };
    Some(Box::new(Joins { asked, guards }))
}

fn writer(header: &BatchHeader) -> Producer {
    Producer { id: header.producer_id, epoch: header.producer_epoch }
}

/// Why a partition may not be written to, as the client understands it.
pub fn refusal(
    call: &Call,
    refused: &Codes,
    topic: Result<&Arc<Topic>, ResponseError>,
    index: i32,
) -> Option<PartitionError> {
    if refused.is_empty() {
        return None;
    }
    let code = *refused.get(&(topic.ok()?.name.clone(), index)).filter(|code| **code != 0)?;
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
    ]) {
        // Producers try again after that.
        ResponseError::NotEnoughReplicas
    } else {
        code.err()?
    };
    Some(PartitionError::new(index, told, "the partition is not part of the transaction, as far as is known"))
}

/// An error of the log as the client understands it. Where each transaction has an epoch, no earlier one can have used its
/// sequences: the log has forgotten a batch that is sent again. The end of the transaction gives the producer another epoch.
pub fn as_understood(call: &Call, error: PartitionError) -> PartitionError {
    let has_epoch = call.head.api_version >= ADDS_PARTITIONS;
    match error.code {
        ResponseError::UnknownProducerId if has_epoch => {
            PartitionError { code: ResponseError::TransactionAbortable, ..error }
        }
        _ => error,
    }
}
