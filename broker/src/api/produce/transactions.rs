//! What is written within a transaction: its coordinator has to know of each partition, or the transaction would never end
//! there.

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

use super::{super::Call, find, rights::transactional_id};

/// From this version on the first write makes a partition part of the transaction (KIP-890).
const ADDS_PARTITIONS: i16 = 12;
/// From this version on TRANSACTION_ABORTABLE is understood.
const KNOWS_ABORTABLE: i16 = 11;

/// Of no leader epoch: unless its transaction is open in the partition, the client is to come again. This broker may have begun to
/// lead there after it had looked for what to ask the coordinator.
const NOT_ASKED: Guard = Guard::Verified { leader_epoch: -1, last_marker: None };

/// What has to happen before anything is appended.
pub enum Joins {
    /// A coordinator is asked.
    Asked {
        /// The partitions that the transaction has not written to yet.
        asked: Membership,
        /// What the records of each partition of the request rest on; where it ends, [`guard`] holds.
        guards: Vec<Guard>,
    },
    /// A mirror decides when that is, and for which partitions.
    Diverted,
}

/// Gathers the partitions that a coordinator is asked about.
#[derive(Default)]
pub struct Asking {
    partitions: Topics,
    producer: Option<Producer>,
}

impl Asking {
    /// Notes a batch that is to be appended here; answers what it rests on.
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
            // The append is refused too. If the partition joined the transaction, its marker would create the state anyway.
            return unasked;
        }
        self.add(replica, batch);
        if adds { Guard::Epoch } else { now }
    }

    /// Notes a batch that goes to a mirror's source. That verifies for itself, but adds nothing; and the log here, which is
    /// behind, does not tell which transaction is open.
    pub fn note_passed_on(&mut self, call: &Call, replica: &Partition, batch: &BatchHeader) {
        if batch.is_transactional() && call.head.api_version >= ADDS_PARTITIONS {
            self.add(replica, batch);
        }
    }

    fn add(&mut self, replica: &Partition, batch: &BatchHeader) {
        self.partitions.entry(replica.topic.clone()).or_default().insert(replica.index);
        self.producer = Some(writer(batch));
    }

    /// The question, if there is one.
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

/// What records rest on where no coordinator is asked.
pub fn guard(call: &Call, request: &ProduceRequest) -> Guard {
    let verifies = call.node.config().transaction_verification;
    match transactional_id(request) {
        Some(_) if verifies || call.head.api_version >= ADDS_PARTITIONS => NOT_ASKED,
        None if verifies => Guard::Open,
        _ => Guard::Epoch,
    }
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
    let (mut asking, mut guards, mut place) = (Asking::default(), Vec::new(), 0);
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
    Some(Box::new(Joins::Asked { asked: asking.membership(call, request)?, guards }))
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
    refusal_of(call, refused, &topic.ok()?.name, index)
}

/// The same by the topic's name.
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
        // Producers try again after that. The coordinator attempts nothing while another topic of the request is new to it.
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
