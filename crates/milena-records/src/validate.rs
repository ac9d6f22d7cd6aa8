//! Validates a producer's batch like Kafka's `LogValidator`, without allocating or copying.

use std::ops::ControlFlow;

use crate::compression::{MemoryCheck, has_linked_blocks};
use crate::header::{HEADER_LEN, MAX_LENGTH, NO_TIMESTAMP};
use crate::{Batch, BatchHeader, Compression, RecordFault, RecordsError, RefusedRecords, TimestampType};

/// The validation rules, derived from the topic config and the request version.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct ProduceRules {
    /// Maximum size of the whole batch in bytes (`max.message.bytes`).
    pub max_message_bytes: usize,
    /// Whether zstd is allowed, which requires Produce v7 or later.
    pub allow_zstd: bool,
    /// Whether every record must have a key, as in compacted topics.
    pub require_keys: bool,
    /// `message.timestamp.type`.
    pub timestamp_type: TimestampType,
    /// The broker's time in milliseconds.
    pub now_ms: i64,
    /// `message.timestamp.before.max.ms`.
    pub timestamp_before_max_ms: i64,
    /// `message.timestamp.after.max.ms`.
    pub timestamp_after_max_ms: i64,
    /// Maximum decompressed size of the whole batch, in bytes.
    pub max_decompressed_bytes: usize,
    /// Maximum size of one record in a compressed batch, in bytes (`max.decompressed.message.bytes`).
    pub max_decompressed_record_bytes: usize,
}

/// The default of `max.decompressed.message.bytes`, which means unlimited. With this value, validation skips
/// the extra pass over the records that checks their sizes.
const UNLIMITED_RECORD_BYTES: usize = 2_147_483_639;

impl ProduceRules {
    /// Returns the rules for a topic with Kafka's default configs. Decompression is limited only by the
    /// largest batch size that the format allows.
    #[must_use]
    pub const fn defaults(now_ms: i64) -> Self {
        Self {
            max_message_bytes: 1_048_588,
            allow_zstd: true,
            require_keys: false,
            timestamp_type: TimestampType::CreateTime,
            now_ms,
            timestamp_before_max_ms: i64::MAX,
            timestamp_after_max_ms: 3_600_000,
            max_decompressed_bytes: MAX_LENGTH,
            max_decompressed_record_bytes: UNLIMITED_RECORD_BYTES,
        }
    }

    /// Returns the range of allowed record timestamps.
    const fn timestamp_bounds(&self) -> TimestampBounds {
        match self.timestamp_type {
            TimestampType::CreateTime => TimestampBounds {
                earliest: self.now_ms.saturating_sub(self.timestamp_before_max_ms),
                latest: self.now_ms.saturating_add(self.timestamp_after_max_ms),
            },
            TimestampType::LogAppendTime => TimestampBounds { earliest: i64::MIN, latest: i64::MAX },
        }
    }
}

#[derive(Clone, Copy)]
struct TimestampBounds {
    earliest: i64,
    latest: i64,
}

impl TimestampBounds {
    #[inline]
    fn check(self, timestamp: i64) -> Result<(), RecordFault> {
        let Self { earliest, latest } = self;
        if (earliest <= timestamp && timestamp <= latest) || timestamp == NO_TIMESTAMP {
            return Ok(());
        }
        Err(RecordFault::Timestamp { timestamp, earliest, latest })
    }
}

/// A batch that has passed validation.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct ProduceBatch {
    /// The header as the producer wrote it.
    pub header: BatchHeader,
    /// The codec.
    pub compression: Compression,
    /// The maximum timestamp to store: the largest record timestamp, or the log append time.
    pub max_timestamp: i64,
    /// The timestamp type to store.
    pub timestamp_type: TimestampType,
    /// Whether the record offsets are consecutive from 0. If not, store the result of [`Batch::renumbered`],
    /// as Kafka does.
    pub is_numbered: bool,
}

impl ProduceBatch {
    /// Returns whether the maximum timestamp or the timestamp type must be rewritten with
    /// [`crate::restamped_header`] before the batch is stored.
    #[must_use]
    pub fn needs_restamp(&self) -> bool {
        self.header.max_timestamp != self.max_timestamp || self.header.timestamp_type() != self.timestamp_type
    }
}

/// Validates the records that a client produced to one partition, which must be exactly one batch with magic
/// 2.
///
/// Every record is checked, even in a compressed batch. The maximum timestamp is computed from the records,
/// because the value in the header is unreliable.
///
/// # Errors
/// Fails for a batch that Kafka's `LogValidator` or `UnifiedLog` would reject. [`RecordsError::kafka_error`]
/// gives the error code for the response.
pub fn validate_produce(bytes: &[u8], rules: &ProduceRules) -> Result<ProduceBatch, RecordsError> {
    if bytes.is_empty() {
        return Err(RecordsError::Empty);
    }
    let batch = Batch::with_header(BatchHeader::parse(bytes)?, bytes)?;
    let size = batch.bytes.len();
    if size < bytes.len() {
        return Err(RecordsError::TrailingBytes { trailing: bytes.len() - size });
    }
    if size > rules.max_message_bytes {
        return Err(RecordsError::TooLarge { size, limit: rules.max_message_bytes });
    }
    batch.verify_crc()?;
    let compression = batch.header.compression()?;
    if compression == Compression::Zstd && !rules.allow_zstd {
        return Err(RecordsError::CompressionNotAllowed { codec: compression });
    }
    check_header(&batch.header)?;
    let encoded = batch.bytes.get(HEADER_LEN..).unwrap_or_default();
    if compression == Compression::Lz4 && has_linked_blocks(encoded) {
        let reason =
            "frames with linked blocks are not supported, because Kafka clients cannot read them".to_owned();
        return Err(RecordsError::Decompress { codec: compression, reason });
    }
    if compression != Compression::None && rules.max_decompressed_record_bytes < UNLIMITED_RECORD_BYTES {
        batch.check_record_sizes(rules.max_decompressed_record_bytes, rules.max_decompressed_bytes)?;
    }
    let RecordSummary { newest, is_numbered } = check_records(&batch, rules)?;
    let max_timestamp = match rules.timestamp_type {
        TimestampType::CreateTime => newest,
        TimestampType::LogAppendTime => rules.now_ms,
    };
    Ok(ProduceBatch {
        header: batch.header,
        compression,
        max_timestamp,
        timestamp_type: rules.timestamp_type,
        is_numbered,
    })
}

fn check_header(header: &BatchHeader) -> Result<(), RecordsError> {
    let BatchHeader { base_offset, record_count: count, last_offset_delta, .. } = *header;
    if base_offset != 0 {
        return Err(RecordsError::BaseOffset { base_offset });
    }
    if count <= 0 || last_offset_delta != count - 1 {
        return Err(RecordsError::RecordCount { count, last_offset_delta });
    }
    if header.is_control() {
        return Err(RecordsError::ControlBatch);
    }
    if header.timestamp_type() == TimestampType::LogAppendTime {
        return Err(RecordsError::LogAppendTimeFromProducer);
    }
    if header.has_producer_id() && (header.base_sequence < 0 || header.producer_epoch < 0) {
        return Err(RecordsError::ProducerState {
            producer_id: header.producer_id,
            producer_epoch: header.producer_epoch,
            base_sequence: header.base_sequence,
        });
    }
    if header.is_transactional() && !header.has_producer_id() {
        return Err(RecordsError::TransactionalWithoutProducer);
    }
    Ok(())
}

/// Facts collected from the records of a batch.
struct RecordSummary {
    /// The largest record timestamp.
    newest: i64,
    is_numbered: bool,
}

fn check_records(batch: &Batch<'_>, rules: &ProduceRules) -> Result<RecordSummary, RecordsError> {
    let bounds = rules.timestamp_bounds();
    let mut found = RecordSummary { newest: NO_TIMESTAMP, is_numbered: true };
    let mut refused = RefusedRecords::default();
    let mut index = 0;
    // Keys are required only in compacted topics. The log cleaner will hold all records of such a batch in
    // memory at once, so check now that they fit.
    let memory = if rules.require_keys { MemoryCheck::Whole } else { MemoryCheck::Decoder };
    batch.each_record_of_batch(rules.max_decompressed_bytes, memory, |record| {
        if rules.require_keys && !record.has_key {
            refused.add(index, RecordFault::NoKey);
        } else if let Err(fault) = bounds.check(record.timestamp) {
            refused.add(index, fault);
        }
        found.newest = found.newest.max(record.timestamp);
        found.is_numbered &= record.offset == i64::from(index);
        index += 1;
        ControlFlow::Continue(())
    })?;
    refused.none()?;
    Ok(found)
}
