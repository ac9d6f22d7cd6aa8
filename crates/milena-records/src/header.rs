//! The header of a record batch with magic 2 (KIP-98), and the changes that a broker makes to it.

use crate::batches::entry_len;
use crate::reader::Reader;
use crate::{Attributes, Compression, DELETE_HORIZON_BIT, Fault, RecordsError, TimestampType};

/// Size of the batch header in bytes.
pub const HEADER_LEN: usize = 61;
/// Size of the base offset and length fields in bytes, for every magic. The length field excludes them.
pub const LOG_OVERHEAD: usize = 12;
/// Number of bytes up to and including the magic byte, which has the same position in all formats.
pub const PREFIX_LEN: usize = 17;
/// Size in bytes of the *head*: the base offset, length and partition leader epoch. The broker rewrites the
/// head on append, and the CRC does not cover it.
pub const HEAD_LEN: usize = 16;
/// Position of the attributes, which are the first bytes that the CRC covers.
pub const CRC_START: usize = 21;
/// Minimum value of the length field for magic 2.
pub(crate) const MIN_BATCH_LENGTH: i32 = 49;
/// The largest value of a length field, which is an `i32`.
pub const MAX_LENGTH: usize = 0x7fff_ffff;
/// The magic byte of the current format.
pub const MAGIC_V2: i8 = 2;

/// Producer ID of a non-idempotent producer.
pub(crate) const NO_PRODUCER_ID: i64 = -1;
/// Producer epoch of a non-idempotent producer.
pub(crate) const NO_PRODUCER_EPOCH: i16 = -1;
/// Sequence number of a non-idempotent producer.
pub const NO_SEQUENCE: i32 = -1;
/// Timestamp of a record or batch that has none.
pub const NO_TIMESTAMP: i64 = -1;
/// Leader epoch of a batch that no leader has appended yet.
pub const NO_PARTITION_LEADER_EPOCH: i32 = -1;

/// The header of a record batch, with its fields in wire order.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct BatchHeader {
    /// Offset of the first record.
    pub base_offset: i64,
    /// Number of bytes after this field.
    pub batch_length: i32,
    /// Epoch of the leader that appended the batch.
    pub partition_leader_epoch: i32,
    /// The format version: 2, unless the header represents a legacy message ([`BatchHeader::of_message`]).
    pub magic: i8,
    /// CRC-32C of all bytes from the attributes to the end of the batch.
    pub crc: u32,
    /// Codec, timestamp type and flags.
    pub attributes: Attributes,
    /// Offset of the last record minus the base offset. Compaction preserves it.
    pub last_offset_delta: i32,
    /// The timestamp that the records' timestamp deltas are relative to, in milliseconds.
    pub base_timestamp: i64,
    /// The largest record timestamp, or the log append time, in milliseconds.
    pub max_timestamp: i64,
    /// Producer ID, or [`NO_PRODUCER_ID`].
    pub producer_id: i64,
    /// Producer epoch, or [`NO_PRODUCER_EPOCH`].
    pub producer_epoch: i16,
    /// Sequence number of the first record, or [`NO_SEQUENCE`].
    pub base_sequence: i32,
    /// Number of records in the batch.
    pub record_count: i32,
}

impl BatchHeader {
    /// Parses the header at the start of `bytes`. The records need not be present.
    ///
    /// # Errors
    /// Fails if the header is truncated, the magic is not 2, or the length is less than that of an empty
    /// batch.
    pub fn parse(bytes: &[u8]) -> Result<Self, RecordsError> {
        let Some(header) = bytes.first_chunk().and_then(|chunk| Self::read(chunk).ok()) else {
            // If the available bytes already show an invalid magic or length, report that instead of
            // truncation.
            entry_len(bytes)?;
            return Err(RecordsError::Incomplete { needed: HEADER_LEN, available: bytes.len() });
        };
        if header.magic != MAGIC_V2 || header.batch_length < MIN_BATCH_LENGTH {
            entry_len(bytes)?;
            return Err(RecordsError::UnexpectedMagic { magic: header.magic });
        }
        Ok(header)
    }

    fn read(bytes: &[u8; HEADER_LEN]) -> Result<Self, Fault> {
        let mut fields = Reader::new(bytes);
        Ok(Self {
            base_offset: fields.i64()?,
            batch_length: fields.i32()?,
            partition_leader_epoch: fields.i32()?,
            magic: fields.i8()?,
            crc: fields.u32()?,
            attributes: Attributes(fields.i16()?),
            last_offset_delta: fields.i32()?,
            base_timestamp: fields.i64()?,
            max_timestamp: fields.i64()?,
            producer_id: fields.i64()?,
            producer_epoch: fields.i16()?,
            base_sequence: fields.i32()?,
            record_count: fields.i32()?,
        })
    }

    /// Encodes the header.
    #[must_use]
    pub fn to_bytes(&self) -> [u8; HEADER_LEN] {
        let mut bytes = [0; HEADER_LEN];
        let mut rest = bytes.as_mut_slice();
        let mut put = |field: &[u8]| {
            if let Some((place, tail)) = std::mem::take(&mut rest).split_at_mut_checked(field.len()) {
                place.copy_from_slice(field);
                rest = tail;
            }
        };
        put(&self.base_offset.to_be_bytes());
        put(&self.batch_length.to_be_bytes());
        put(&self.partition_leader_epoch.to_be_bytes());
        put(&self.magic.to_be_bytes());
        put(&self.crc.to_be_bytes());
        put(&self.attributes.0.to_be_bytes());
        put(&self.last_offset_delta.to_be_bytes());
        put(&self.base_timestamp.to_be_bytes());
        put(&self.max_timestamp.to_be_bytes());
        put(&self.producer_id.to_be_bytes());
        put(&self.producer_epoch.to_be_bytes());
        put(&self.base_sequence.to_be_bytes());
        put(&self.record_count.to_be_bytes());
        bytes
    }

    /// Returns the offset of the last record.
    #[must_use]
    pub const fn last_offset(&self) -> i64 {
        self.base_offset.saturating_add(self.last_offset_delta as i64)
    }

    /// Returns the offset after the last record.
    #[must_use]
    pub const fn next_offset(&self) -> i64 {
        self.last_offset().saturating_add(1)
    }

    /// Returns the size of the whole batch in bytes.
    #[must_use]
    pub fn size_in_bytes(&self) -> usize {
        usize::try_from(self.batch_length).unwrap_or(0).saturating_add(LOG_OVERHEAD)
    }

    /// Returns the compression codec.
    ///
    /// # Errors
    /// Returns [`RecordsError::UnknownCompression`] if the codec ID is unknown.
    pub fn compression(&self) -> Result<Compression, RecordsError> {
        self.attributes.compression()
    }

    /// Returns the timestamp type.
    #[must_use]
    pub const fn timestamp_type(&self) -> TimestampType {
        self.attributes.timestamp_type()
    }

    /// Returns whether the batch is part of a transaction.
    #[must_use]
    pub const fn is_transactional(&self) -> bool {
        self.attributes.is_transactional()
    }

    /// Returns whether the batch holds control records.
    #[must_use]
    pub const fn is_control(&self) -> bool {
        self.attributes.is_control()
    }

    /// Returns whether the batch has a producer ID, that is, whether its producer is idempotent.
    #[must_use]
    pub const fn has_producer_id(&self) -> bool {
        self.producer_id > NO_PRODUCER_ID
    }

    /// Returns the sequence number of the last record, or [`NO_SEQUENCE`].
    #[must_use]
    pub const fn last_sequence(&self) -> i32 {
        if self.base_sequence == NO_SEQUENCE {
            return NO_SEQUENCE;
        }
        increment_sequence(self.base_sequence, self.last_offset_delta)
    }
}

/// Adds `increment` to a sequence number, wrapping from `i32::MAX` to 0. Neither argument may be negative.
#[must_use]
pub const fn increment_sequence(sequence: i32, increment: i32) -> i32 {
    sequence.wrapping_add(increment) & i32::MAX
}

/// Returns the first [`HEAD_LEN`] bytes of the batch with the given base offset and leader epoch.
///
/// The CRC does not cover these bytes, so a leader can write them followed by the rest of the producer's
/// batch, without copying the records.
#[must_use]
pub fn head_with(header: &BatchHeader, base_offset: i64, partition_leader_epoch: i32) -> [u8; HEAD_LEN] {
    let placed = BatchHeader { base_offset, partition_leader_epoch, ..*header };
    let bytes = placed.to_bytes();
    *bytes.first_chunk().unwrap_or(&[0; HEAD_LEN])
}

/// Returns the header of `batch` with a new timestamp type and maximum timestamp, and a recomputed CRC. The
/// records need not change.
///
/// # Errors
/// Fails if `batch` does not start with a complete batch.
pub fn restamped_header(
    batch: &[u8],
    timestamp_type: TimestampType,
    max_timestamp: i64,
) -> Result<BatchHeader, RecordsError> {
    let header = BatchHeader::parse(batch)?;
    let records = batch
        .get(HEADER_LEN..header.size_in_bytes())
        .ok_or(RecordsError::Incomplete { needed: header.size_in_bytes(), available: batch.len() })?;
    let restamped = BatchHeader {
        attributes: header.attributes.with_timestamp_type(timestamp_type),
        max_timestamp,
        ..header
    };
    Ok(restamped.with_crc_of(records))
}

impl BatchHeader {
    /// Returns the header of the empty batch that remains when compaction removes all records.
    ///
    /// It keeps the offsets, producer ID and sequence numbers, so that producer state can be rebuilt from it,
    /// like Kafka's `DefaultRecordBatch.writeEmptyHeader`. The header is the whole batch.
    #[must_use]
    pub fn emptied(&self) -> Self {
        let attributes = self.attributes.with_compression(Compression::None).without(DELETE_HORIZON_BIT);
        let emptied = Self {
            magic: MAGIC_V2,
            batch_length: MIN_BATCH_LENGTH,
            attributes,
            base_timestamp: NO_TIMESTAMP,
            record_count: 0,
            ..*self
        };
        emptied.with_crc_of(&[])
    }

    /// Returns the time in milliseconds after which the batch's tombstones and transaction markers may be
    /// removed, if the log cleaner has set it (KIP-534).
    #[must_use]
    pub fn delete_horizon(&self) -> Option<i64> {
        self.attributes.has_delete_horizon().then_some(self.base_timestamp)
    }

    /// Returns a copy whose CRC is computed from this header and `records`.
    #[must_use]
    pub fn with_crc_of(self, records: &[u8]) -> Self {
        let bytes = self.to_bytes();
        let covered = bytes.get(CRC_START..).unwrap_or_default();
        Self { crc: crate::crc::crc32c_of_parts(covered, records), ..self }
    }
}
