//! Per-partition errors for clients.

use std::borrow::Cow;

use kafka_protocol::{ResponseError, error::ParseResponseErrorCode};
use milena_records::{RecordFault, RecordsError};
use milena_storage::{ProducerError, StorageError};

/// A Kafka error for one partition, with a message for the client.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("{message}")]
pub struct PartitionError {
    /// The partition index.
    pub partition: i32,
    /// Kafka's error code.
    pub code: ResponseError,
    /// A description of the problem.
    pub message: Cow<'static, str>,
    /// The current leader and leader epoch, if the client should go there (KIP-951).
    pub leader: Option<(i32, i32)>,
    /// The records that caused the error, by their index in the batch (KIP-467).
    pub records: Vec<(i32, RecordFault)>,
    /// The log start offset, or -1 if it does not apply. Producers use it to interpret UNKNOWN_PRODUCER_ID.
    pub log_start_offset: i64,
    /// Why Produce handles the write later instead of failing it.
    pub deferral: Option<Deferral>,
}

/// The reason why a batch cannot be appended at once.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Deferral {
    /// The batch must be proxied to a mirror's source cluster, or must wait for a cutover or failback.
    Mirror,
    /// The batch must wait for a refresh of the cached schemas.
    Schemas,
    /// The batch must wait for a planned election, or for the end of the leader's pause.
    Handover,
}

impl PartitionError {
    /// Creates an error from a code and a message.
    pub fn new(partition: i32, code: ResponseError, message: impl Into<Cow<'static, str>>) -> PartitionError {
        PartitionError {
            partition,
            code,
            message: message.into(),
            leader: None,
            records: Vec::new(),
            log_start_offset: -1,
            deferral: None,
        }
    }

    /// Returns the retriable error for a batch that cannot be appended at once.
    pub fn deferred(partition: i32, deferral: Deferral) -> PartitionError {
        let message = match deferral {
            Deferral::Mirror => {
                "the partition belongs to a KafkaMirror and does not accept writes at the moment"
            }
            Deferral::Schemas => "the broker has not read the newest schemas yet",
            Deferral::Handover => "the partition is being handed over to another leader",
        };
        let error = PartitionError::new(partition, ResponseError::NotEnoughReplicas, message);
        PartitionError { deferral: Some(deferral), ..error }
    }

    /// Returns TOPIC_AUTHORIZATION_FAILED.
    pub fn unauthorized(partition: i32) -> PartitionError {
        let code = ResponseError::TopicAuthorizationFailed;
        PartitionError::new(partition, code, "Topic authorization failed.")
    }

    /// Converts an error about invalid records.
    pub fn records(partition: i32, error: &RecordsError) -> PartitionError {
        let code = error.kafka_error().code().err().unwrap_or(ResponseError::CorruptMessage);
        let records = match error {
            RecordsError::Refused(refused) => refused.named().to_vec(),
            _ => Vec::new(),
        };
        PartitionError { records, ..PartitionError::new(partition, code, error.to_string()) }
    }

    /// Converts a storage error.
    pub(crate) fn storage(partition: i32, error: &StorageError) -> PartitionError {
        let code = match error {
            StorageError::Records(error) => return PartitionError::records(partition, error),
            StorageError::Producer(error) => producer_code(error),
            StorageError::OffsetOutOfRange { .. } => ResponseError::OffsetOutOfRange,
            StorageError::BatchTooLarge { .. } => ResponseError::RecordListTooLarge,
            StorageError::Corrupt { .. } => ResponseError::CorruptMessage,
            // Clients retry this error, and succeed once space is freed or another broker leads.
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
