//! Why a partition refuses a request.

use std::borrow::Cow;

use kafka_protocol::{ResponseError, error::ParseResponseErrorCode};
use milena_records::{RecordFault, RecordsError};
use milena_storage::{ProducerError, StorageError};

/// Kafka's error for a partition, with a message for the client.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("{message}")]
pub struct PartitionError {
    /// Number of the partition.
    pub partition: i32,
    /// Kafka's error code.
    pub code: ResponseError,
    /// What was wrong, with the wrong value.
    pub message: Cow<'static, str>,
    /// Leader and leader epoch to go to instead, where that is why (KIP-951).
    pub leader: Option<(i32, i32)>,
    /// Records that are why, by their index in the batch (KIP-467).
    pub records: Vec<(i32, RecordFault)>,
    /// First offset of the log, -1 where it was not asked: by it producers tell why they are not known.
    pub log_start_offset: i64,
    /// A mirror has the say: what was to be written goes to its source, or waits.
    pub is_diverted: bool,
}

impl PartitionError {
    /// An error with that code and message.
    pub fn new(partition: i32, code: ResponseError, message: impl Into<Cow<'static, str>>) -> PartitionError {
        PartitionError {
            partition,
            code,
            message: message.into(),
            leader: None,
            records: Vec::new(),
            log_start_offset: -1,
            is_diverted: false,
        }
    }

    /// Nothing is appended now, because of a mirror. Clients and coordinators come again after that.
    pub fn diverted(partition: i32) -> PartitionError {
        let message = "the partition belongs to a KafkaMirror, and takes no records here now";
        let error = PartitionError::new(partition, ResponseError::NotEnoughReplicas, message);
        PartitionError { is_diverted: true, ..error }
    }

    /// The client may not do that with the topic.
    pub fn unauthorized(partition: i32) -> PartitionError {
        let code = ResponseError::TopicAuthorizationFailed;
        PartitionError::new(partition, code, "Topic authorization failed.")
    }

    /// The error that a client is given for bytes that are no proper records.
    pub fn records(partition: i32, error: &RecordsError) -> PartitionError {
        let code = error.kafka_error().code().err().unwrap_or(ResponseError::CorruptMessage);
        let records = match error {
            RecordsError::Refused(refused) => refused.named().to_vec(),
            _ => Vec::new(),
        };
        PartitionError { records, ..PartitionError::new(partition, code, error.to_string()) }
    }

    /// The error that a client is given for what its log says.
    pub fn storage(partition: i32, error: &StorageError) -> PartitionError {
        let code = match error {
            StorageError::Records(error) => return PartitionError::records(partition, error),
            StorageError::Producer(error) => producer_code(error),
            StorageError::OffsetOutOfRange { .. } => ResponseError::OffsetOutOfRange,
            StorageError::BatchTooLarge { .. } => ResponseError::RecordListTooLarge,
            StorageError::Corrupt { .. } => ResponseError::CorruptMessage,
            // Retriable: clients try again, and succeed where space returns or another broker leads.
            _ => ResponseError::KafkaStorageError,
        };
        PartitionError::new(partition, code, error.to_string())
    }
}

fn producer_code(error: &ProducerError) -> ResponseError {
    match error {
        ProducerError::OutOfOrderSequence { .. } => ResponseError::OutOfOrderSequenceNumber,
        ProducerError::UnknownProducerId { .. } => ResponseError::UnknownProducerId,
        ProducerError::InvalidProducerEpoch { .. } => ResponseError::InvalidProducerEpoch,
        ProducerError::InvalidTxnState { .. } => ResponseError::InvalidTxnState,
        ProducerError::CoordinatorFenced { .. } => ResponseError::TransactionCoordinatorFenced,
    }
}
