//! Errors for invalid records, and the Kafka error codes that they map to.

use thiserror::Error;

use crate::{Compression, RefusedRecords};

/// An error from reading, validating or writing records. Variants carry the offending value.
#[derive(Debug, Clone, PartialEq, Eq, Error)]
pub enum RecordsError {
    /// The buffer ends inside a batch or message, either after a torn write or because more bytes are still
    /// to come.
    #[error("incomplete record batch or message: {needed} bytes needed, but only {available} available")]
    Incomplete {
        /// Size of the batch or message, or of its header, in bytes.
        needed: usize,
        /// Number of available bytes.
        available: usize,
    },
    /// The length field is below the minimum for the format that the magic byte names.
    #[error("the length field of a record batch or message is {length}, below the minimum of {minimum}")]
    LengthTooSmall {
        /// The length field as read.
        length: i32,
        /// The smallest legal value.
        minimum: i32,
    },
    /// The length field does not match the number of bytes given.
    #[error("a record batch or message declares a size of {declared} bytes, but {available} were given")]
    LengthMismatch {
        /// Size of the batch or message according to its length field, in bytes.
        declared: usize,
        /// Number of bytes given.
        available: usize,
    },
    /// The magic byte does not identify a known format.
    #[error("unknown record format version (magic {magic})")]
    UnknownMagic {
        /// The magic byte as read.
        magic: i8,
    },
    /// The format is known, but not allowed in this context.
    #[error("record format version (magic {magic}) is known, but not allowed in this context")]
    UnexpectedMagic {
        /// The magic byte as read.
        magic: i8,
    },
    /// The stored checksum does not match the data.
    #[error("CRC mismatch: stored {stored:#010x}, computed {computed:#010x}")]
    CrcMismatch {
        /// The checksum stored in the batch or message.
        stored: u32,
        /// The checksum computed from the data.
        computed: u32,
    },
    /// The compression bits do not identify a known codec.
    #[error("unknown compression codec {id}")]
    UnknownCompression {
        /// The codec bits of the attributes.
        id: u8,
    },
    /// The codec is known, but not allowed for this request or format.
    #[error("{codec} compression is not supported by this request version or record format")]
    CompressionNotAllowed {
        /// The compression codec.
        codec: Compression,
    },
    /// The compressed data is invalid.
    #[error("cannot decompress {codec} data: {reason}")]
    Decompress {
        /// The compression codec.
        codec: Compression,
        /// The decoder's error message.
        reason: String,
    },
    /// The decompressed data is larger than the caller allows.
    #[error("{codec} data decompresses to more than {limit} bytes")]
    DecompressedTooLarge {
        /// The compression codec.
        codec: Compression,
        /// The limit in bytes.
        limit: usize,
    },
    /// One record of a compressed batch is larger than its topic allows.
    #[error(
        "Invalid record size: {size} exceeds the configured maximum record size of {limit} (max.decompressed.message.bytes)."
    )]
    RecordTooLarge {
        /// The decompressed size of the record, in bytes.
        size: usize,
        /// The limit in bytes.
        limit: usize,
    },
    /// The records must be held in memory at once, and exceed the per-batch memory limit.
    #[error(
        "the records of a batch need more than the {limit} bytes that the broker's memory limit allows: send smaller \
         batches, or raise the limit"
    )]
    BeyondMemory {
        /// Maximum size of one batch's records, in bytes.
        limit: usize,
    },
    /// The data could not be compressed.
    #[error("cannot compress with {codec}: {reason}")]
    Compress {
        /// The compression codec.
        codec: Compression,
        /// The encoder's error message.
        reason: String,
    },
    /// The batch or message is larger than `max.message.bytes`.
    #[error("a record batch or message of {size} bytes exceeds the maximum of {limit} bytes")]
    TooLarge {
        /// Size in bytes.
        size: usize,
        /// The limit in bytes.
        limit: usize,
    },
    /// There are no records.
    #[error("no records")]
    Empty,
    /// A buffer that must hold exactly one batch has additional bytes.
    #[error("expected exactly one batch, but {trailing} bytes follow it")]
    TrailingBytes {
        /// Number of bytes after the first batch.
        trailing: usize,
    },
    /// A client's batch starts at an offset other than 0.
    #[error("base offset of a produced batch must be 0, but is {base_offset}")]
    BaseOffset {
        /// The base offset as read.
        base_offset: i64,
    },
    /// The record count is not positive, or does not match the last offset delta.
    #[error("record count {count} does not match last offset delta {last_offset_delta}")]
    RecordCount {
        /// The count as read.
        count: i32,
        /// The last offset delta as read.
        last_offset_delta: i32,
    },
    /// A client may not write control batches.
    #[error("clients may not write control batches")]
    ControlBatch,
    /// The batch has a producer ID, but a negative producer epoch or sequence number.
    #[error(
        "invalid producer epoch {producer_epoch} or base sequence {base_sequence} for producer ID {producer_id}"
    )]
    ProducerState {
        /// The producer ID as read.
        producer_id: i64,
        /// The producer epoch as read.
        producer_epoch: i16,
        /// The base sequence as read.
        base_sequence: i32,
    },
    /// A transactional batch has no producer ID.
    #[error("transactional batch has no producer ID")]
    TransactionalWithoutProducer,
    /// A producer set the timestamp type to `LogAppendTime`, which only the broker may do.
    #[error("producers may not set the timestamp type to LogAppendTime")]
    LogAppendTimeFromProducer,
    /// Some records violate the topic's config.
    #[error(transparent)]
    Refused(#[from] RefusedRecords),
    /// A record's offset is not greater than the previous record's, or is too far from the base offset.
    #[error("offset {offset} is out of order or out of range for a batch with base offset {base_offset}")]
    OffsetOrder {
        /// The record's offset.
        offset: i64,
        /// The batch's base offset.
        base_offset: i64,
    },
    /// A record cannot be decoded.
    #[error("record {index} is malformed: {fault}")]
    Malformed {
        /// Index of the record in its batch.
        index: i32,
        /// The reason why decoding failed.
        fault: Fault,
    },
    /// The batch has bytes after its last record.
    #[error("{trailing} unexpected bytes after the last of {count} records")]
    BytesAfterRecords {
        /// Number of bytes after the last record.
        trailing: usize,
        /// Number of records that the header declares.
        count: i32,
    },
}

/// The reason why a record or message cannot be decoded.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Error)]
pub enum Fault {
    /// A field extends past the end of the record or batch.
    #[error("a field extends past the end of the data")]
    Overrun,
    /// A varint has too many bytes.
    #[error("varint is too long")]
    Varint,
    /// A non-nullable field has a negative length.
    #[error("negative length {0}")]
    NegativeLength(i32),
    /// The record is longer than the sum of its fields.
    #[error("{0} unexpected bytes after the last field")]
    LeftOver(usize),
    /// The offset delta is not the record's index.
    #[error("offset delta {0} does not match the record's index in the batch")]
    OffsetDelta(i32),
    /// A compressed wrapper message has no value.
    #[error("compressed message has no value")]
    NullWrapper,
    /// A compressed wrapper message is nested inside another.
    #[error("compressed message is nested inside another compressed message")]
    NestedWrapper,
    /// An inner message has a different magic than its wrapper.
    #[error("inner message has magic {0}, which differs from its wrapper")]
    InnerMagic(i8),
}

/// The Kafka error code that a [`RecordsError`] maps to.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum KafkaError {
    /// CORRUPT_MESSAGE
    CorruptMessage,
    /// MESSAGE_TOO_LARGE
    MessageTooLarge,
    /// INVALID_TIMESTAMP
    InvalidTimestamp,
    /// UNSUPPORTED_COMPRESSION_TYPE
    UnsupportedCompressionType,
    /// INVALID_RECORD
    InvalidRecord,
}

impl KafkaError {
    /// Returns the numeric error code.
    #[must_use]
    pub const fn code(self) -> i16 {
        match self {
            Self::CorruptMessage => 2,
            Self::MessageTooLarge => 10,
            Self::InvalidTimestamp => 32,
            Self::UnsupportedCompressionType => 76,
            Self::InvalidRecord => 87,
        }
    }
}

impl RecordsError {
    /// Returns the error code that Apache Kafka sends to a producer in this case.
    #[must_use]
    pub fn kafka_error(&self) -> KafkaError {
        match self {
            Self::LengthTooSmall { .. }
            | Self::UnknownMagic { .. }
            | Self::CrcMismatch { .. }
            | Self::Compress { .. } => KafkaError::CorruptMessage,
            Self::TooLarge { .. } | Self::DecompressedTooLarge { .. } | Self::BeyondMemory { .. } => KafkaError::MessageTooLarge,
            Self::LogAppendTimeFromProducer => KafkaError::InvalidTimestamp,
            Self::Refused(refused) => refused.kafka_error(),
            Self::UnknownCompression { .. } | Self::CompressionNotAllowed { .. } => {
                KafkaError::UnsupportedCompressionType
            }
            // Kafka returns INVALID_RECORD for a truncated batch: it skips the batch, and then rejects the
            // request because no batch is left.
            Self::Incomplete { .. }
            | Self::LengthMismatch { .. }
            | Self::UnexpectedMagic { .. }
            | Self::Empty
            | Self::TrailingBytes { .. }
            | Self::BaseOffset { .. }
            | Self::RecordCount { .. }
            | Self::ControlBatch
            | Self::ProducerState { .. }
            | Self::TransactionalWithoutProducer
            | Self::OffsetOrder { .. }
            | Self::RecordTooLarge { .. }
            // In the following cases the batch's CRC is valid, so the producer itself built a bad batch. Do
            // not return CORRUPT_MESSAGE, because that error is retriable and the producer would resend the
            // same batch.
            | Self::Decompress { .. }
            | Self::Malformed { .. }
            | Self::BytesAfterRecords { .. } => KafkaError::InvalidRecord,
        }
    }

    /// Returns whether the batch or message is merely truncated, as after a torn write, rather than corrupt.
    #[must_use]
    pub const fn is_incomplete(&self) -> bool {
        matches!(self, Self::Incomplete { .. })
    }
}
