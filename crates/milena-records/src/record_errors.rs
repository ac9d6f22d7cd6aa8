//! Per-record errors (KIP-467), reported in the same form as by Kafka's `LogValidator`.

use std::fmt;

use thiserror::Error;

use crate::KafkaError;

/// Maximum number of record errors that are listed, to bound the response size. Kafka lists all of them.
const MAX_LISTED_ERRORS: usize = 100;
/// Maximum number of record errors in the error message for the whole batch.
const MAX_ERRORS_IN_MESSAGE: usize = 3;

/// The reason why a topic rejects a record.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Error)]
pub enum RecordFault {
    /// The record has no key, and the topic is compacted.
    #[error("Compacted topic cannot accept message without key")]
    NoKey,
    /// The timestamp is outside the range that `message.timestamp.before.max.ms` and
    /// `message.timestamp.after.max.ms` allow.
    #[error(
        "Timestamp {timestamp} of message is out of range. The timestamp should be within [{earliest}, {latest}]"
    )]
    Timestamp {
        /// The record's timestamp, milliseconds since the epoch.
        timestamp: i64,
        /// The earliest allowed timestamp.
        earliest: i64,
        /// The latest allowed timestamp.
        latest: i64,
    },
    /// The key or value has no schema ID, and the topic validates schemas.
    #[error(
        "The topic requires a schema (confluent.{part}.schema.validation), but the record {part} has no schema ID"
    )]
    NoSchema {
        /// `key` or `value`.
        part: &'static str,
    },
    /// The schema of the key or value is not registered under the expected subject.
    #[error(
        "The topic requires a schema (confluent.{part}.schema.validation), but the schema of the record {part} is not registered under its subject"
    )]
    UnknownSchema {
        /// `key` or `value`.
        part: &'static str,
    },
}

/// The invalid records of a batch. One invalid record causes the whole batch to be rejected.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct RefusedRecords {
    named: Vec<(i32, RecordFault)>,
    total: usize,
    has_timestamp_error: bool,
}

impl RefusedRecords {
    /// Records an error for the record at `index` in the batch.
    pub fn add(&mut self, index: i32, fault: RecordFault) {
        self.total += 1;
        self.has_timestamp_error |= matches!(fault, RecordFault::Timestamp { .. });
        if self.named.len() < MAX_LISTED_ERRORS {
            self.named.push((index, fault));
        }
    }

    /// Returns the first 100 errors, as (index in the batch, reason).
    #[must_use]
    pub fn named(&self) -> &[(i32, RecordFault)] {
        &self.named
    }

    /// Returns the error code for the whole batch.
    #[must_use]
    pub(crate) const fn kafka_error(&self) -> KafkaError {
        if self.has_timestamp_error { KafkaError::InvalidTimestamp } else { KafkaError::InvalidRecord }
    }

    /// Returns `Ok` if no record was rejected.
    ///
    /// # Errors
    /// Returns `self` if any record was rejected.
    pub(crate) fn none(self) -> Result<(), RefusedRecords> {
        if self.total == 0 { Ok(()) } else { Err(self) }
    }
}

impl std::error::Error for RefusedRecords {}

impl fmt::Display for RefusedRecords {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        if self.has_timestamp_error {
            return out.write_str("One or more records have been rejected due to invalid timestamp");
        }
        let total = self.total;
        write!(out, "One or more records have been rejected due to {total} record errors in total, ")?;
        out.write_str("and only showing the first three errors at most:")?;
        self.named
            .iter()
            .take(MAX_ERRORS_IN_MESSAGE)
            .try_for_each(|(index, fault)| write!(out, " [{index}: {fault}]"))
    }
}
