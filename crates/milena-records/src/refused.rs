//! Records that a topic does not take, each with why (KIP-467), as Kafka's `LogValidator` tells of them.

use std::fmt;

use thiserror::Error;

use crate::KafkaError;

/// Most records that are named: each takes room in the answer. Kafka names all.
const MOST_NAMED: usize = 100;
/// Most records that the message of the whole batch names.
const MOST_SHOWN: usize = 3;

/// Why a topic does not take a record.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Error)]
pub enum RecordFault {
    /// A record without a key for a compacted topic.
    #[error("Compacted topic cannot accept message without key")]
    NoKey,
    /// A timestamp outside of what `message.timestamp.before/after.max.ms` allow.
    #[error(
        "Timestamp {timestamp} of message is out of range. The timestamp should be within [{earliest}, {latest}]"
    )]
    Timestamp {
        /// The record's timestamp, milliseconds since the epoch.
        timestamp: i64,
        /// The earliest that is allowed.
        earliest: i64,
        /// The latest that is allowed.
        latest: i64,
    },
    /// A key or a value that names no schema, for a topic that demands one.
    #[error("The topic demands schemas (confluent.{part}.schema.validation), and the {part} names none")]
    NoSchema {
        /// `key` or `value`.
        part: &'static str,
    },
    /// A key or a value with a schema that is no version of its subject.
    #[error(
        "The topic demands schemas (confluent.{part}.schema.validation), and that of the {part} is no version of its subject"
    )]
    UnknownSchema {
        /// `key` or `value`.
        part: &'static str,
    },
}

/// The records of a batch that are not taken, for which none of the batch is.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct RefusedRecords {
    named: Vec<(i32, RecordFault)>,
    total: usize,
    bad_time: bool,
}

impl RefusedRecords {
    /// One more, by its index in the batch.
    pub fn add(&mut self, index: i32, fault: RecordFault) {
        self.total += 1;
        self.bad_time |= matches!(fault, RecordFault::Timestamp { .. });
        if self.named.len() < MOST_NAMED {
            self.named.push((index, fault));
        }
    }

    /// The first of them: index in the batch, and why.
    #[must_use]
    pub fn named(&self) -> &[(i32, RecordFault)] {
        &self.named
    }

    /// What the batch is refused with.
    #[must_use]
    pub const fn kafka_error(&self) -> KafkaError {
        if self.bad_time { KafkaError::InvalidTimestamp } else { KafkaError::InvalidRecord }
    }

    /// Nothing where all are taken.
    ///
    /// # Errors
    /// There are some that are not.
    pub fn none(self) -> Result<(), RefusedRecords> {
        if self.total == 0 { Ok(()) } else { Err(self) }
    }
}

impl std::error::Error for RefusedRecords {}

impl fmt::Display for RefusedRecords {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        if self.bad_time {
            return out.write_str("One or more records have been rejected due to invalid timestamp");
        }
        let total = self.total;
        write!(out, "One or more records have been rejected due to {total} record errors in total, ")?;
        out.write_str("and only showing the first three errors at most:")?;
        self.named.iter().take(MOST_SHOWN).try_for_each(|(index, fault)| write!(out, " [{index}: {fault}]"))
    }
}
