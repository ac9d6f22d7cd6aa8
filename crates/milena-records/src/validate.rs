//! The checks of a client's batch, as Kafka's `LogValidator` makes them, without an allocation or a copy.

use std::ops::ControlFlow;

use crate::compression::{Memory, has_linked_blocks};
use crate::header::{HEADER_LEN, MAX_LENGTH, NO_TIMESTAMP};
use crate::{Batch, BatchHeader, Compression, RecordFault, RecordsError, RefusedRecords, TimestampType};

/// What a topic and a request version allow.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct ProduceRules {
    /// `max.message.bytes`: size of the whole batch.
    pub max_message_bytes: usize,
    /// Whether zstd is allowed: Produce 7 and above.
    pub allow_zstd: bool,
    /// Whether every record needs a key: compacted topics.
    pub require_keys: bool,
    /// `message.timestamp.type`.
    pub timestamp_type: TimestampType,
    /// The broker's time in milliseconds.
    pub now_ms: i64,
    /// `message.timestamp.before.max.ms`.
    pub timestamp_before_max_ms: i64,
    /// `message.timestamp.after.max.ms`.
    pub timestamp_after_max_ms: i64,
    /// The most bytes that compressed records may hold.
    pub max_decompressed_bytes: usize,
    /// `max.decompressed.message.bytes`: size of one record of a compressed batch.
    pub max_decompressed_record_bytes: usize,
}

/// The default of `max.decompressed.message.bytes`, which is no limit: only a lower one costs a pass over the records.
const ANY_RECORD_BYTES: usize = 2_147_483_639;

impl ProduceRules {
    /// Kafka's defaults for a topic, and as many decompressed bytes as a batch has without compression.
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
            max_decompressed_record_bytes: ANY_RECORD_BYTES,
        }
    }

    /// The earliest and the latest timestamp that a record may have.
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

/// A batch that may be appended.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct ProduceBatch {
    /// The header as the producer wrote it.
    pub header: BatchHeader,
    /// The codec.
    pub compression: Compression,
    /// What the maximum timestamp of the stored batch must be: the greatest of the records, or the time of append.
    pub max_timestamp: i64,
    /// What the timestamp type of the stored batch must be.
    pub timestamp_type: TimestampType,
    /// Whether the records' offsets count up from 0. Where they do not, [`Batch::renumbered`] is what Kafka stores.
    pub is_numbered: bool,
}

impl ProduceBatch {
    /// Whether the stored header differs from the producer's beyond its head, so that
    /// [`crate::restamped_header`] is needed.
    #[must_use]
    pub fn needs_restamp(&self) -> bool {
        self.header.max_timestamp != self.max_timestamp || self.header.timestamp_type() != self.timestamp_type
    }
}

/// Checks what a client produced to one partition: exactly one batch of magic 2.
///
/// Every record is looked at, compressed or not, and the greatest timestamp is taken from them: producers write anything
/// into the header.
///
/// # Errors
/// What `LogValidator` and `UnifiedLog` refuse; [`RecordsError::kafka_error`] says how it is answered.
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
        let reason = "Kafka's clients cannot read blocks that refer to each other".to_owned();
        return Err(RecordsError::Decompress { codec: compression, reason });
    }
    if compression != Compression::None && rules.max_decompressed_record_bytes < ANY_RECORD_BYTES {
        batch.check_record_sizes(rules.max_decompressed_record_bytes, rules.max_decompressed_bytes)?;
    }
    let Records { newest, is_numbered } = check_records(&batch, rules)?;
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

/// What the records say.
struct Records {
    /// Their greatest timestamp.
    newest: i64,
    is_numbered: bool,
}

fn check_records(batch: &Batch<'_>, rules: &ProduceRules) -> Result<Records, RecordsError> {
    let bounds = rules.timestamp_bounds();
    let mut found = Records { newest: NO_TIMESTAMP, is_numbered: true };
    let mut refused = RefusedRecords::default();
    let mut index = 0;
    // Compaction needs all records of a batch at once.
    let memory = if rules.require_keys { Memory::Whole } else { Memory::Decoder };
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
