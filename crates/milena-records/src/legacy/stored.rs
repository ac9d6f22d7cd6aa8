//! Reads legacy messages in a log as if they were batches.
//!
//! Kafka before 0.11 wrote such messages, and a log keeps them unchanged until they are deleted or compacted.
//! Each message counts as one batch with an unknown leader epoch and no producer ID.

use crate::attributes::{COMPRESSION_MASK, TIMESTAMP_TYPE_BIT};
use crate::compression::{self, Decompressor};
use crate::header::{
    MAGIC_V2, MAX_LENGTH, NO_PARTITION_LEADER_EPOCH, NO_PRODUCER_EPOCH, NO_PRODUCER_ID, NO_SEQUENCE,
    NO_TIMESTAMP,
};
use crate::reader::Reader;
use crate::scan::Input;
use crate::{
    Attributes, Batch, BatchBuilder, BatchHeader, Compression, Fault, RecordsError, TimestampType, entry_len,
    magic_of,
};

use super::{Message, MessageFormat, MessageSet};

impl BatchHeader {
    /// Returns a batch header that represents a legacy message (magic 0 or 1). `prefix` is the start of the
    /// message, and need not extend past the timestamp.
    ///
    /// A compressed wrapper message stores only the offset of its last inner message. The header covers just
    /// that offset until [`BatchHeader::beginning_at`] extends it.
    ///
    /// # Errors
    /// Fails if `prefix` is too short, or if the magic or length is invalid for a message.
    pub fn of_message(prefix: &[u8]) -> Result<Self, RecordsError> {
        let needed = entry_len(prefix)?;
        let magic = magic_of(prefix).unwrap_or(MAGIC_V2);
        let format = MessageFormat::from_magic(magic).ok_or(RecordsError::UnexpectedMagic { magic })?;
        Self::read_message(prefix, format)
            .map_err(|_| RecordsError::Incomplete { needed, available: prefix.len() })
    }

    fn read_message(prefix: &[u8], format: MessageFormat) -> Result<Self, Fault> {
        let mut fields = Reader::new(prefix);
        let offset = fields.i64()?;
        let length = fields.i32()?;
        let crc = fields.u32()?;
        let magic = fields.i8()?;
        let attributes = i16::from(fields.u8()?);
        let (known, timestamp) = match format {
            MessageFormat::V0 => (COMPRESSION_MASK, NO_TIMESTAMP),
            MessageFormat::V1 => (COMPRESSION_MASK | TIMESTAMP_TYPE_BIT, fields.i64()?),
        };
        Ok(Self {
            base_offset: offset,
            batch_length: length,
            partition_leader_epoch: NO_PARTITION_LEADER_EPOCH,
            magic,
            crc,
            attributes: Attributes(attributes & known),
            last_offset_delta: 0,
            base_timestamp: timestamp,
            max_timestamp: timestamp,
            producer_id: NO_PRODUCER_ID,
            producer_epoch: NO_PRODUCER_EPOCH,
            base_sequence: NO_SEQUENCE,
            record_count: 1,
        })
    }

    /// Returns whether this header represents a message with magic 0 or 1.
    #[must_use]
    pub const fn is_message(&self) -> bool {
        self.magic < MAGIC_V2
    }

    /// Returns whether this header represents a wrapper, that is, a compressed message that contains other
    /// messages.
    #[must_use]
    pub const fn is_wrapper(&self) -> bool {
        self.is_message() && self.attributes.is_compressed()
    }

    /// If the header represents a compressed wrapper message, returns it with the base offset set to `first`
    /// and the last offset unchanged. Returns any other header unchanged.
    #[must_use]
    pub fn beginning_at(self, first: i64) -> Self {
        let delta = self.last_offset().checked_sub(first).and_then(|delta| i32::try_from(delta).ok());
        match delta.filter(|delta| *delta >= 0 && self.is_wrapper()) {
            Some(last_offset_delta) => Self { base_offset: first, last_offset_delta, ..self },
            None => self,
        }
    }
}

/// Parses the message at the start of `bytes` as a batch.
pub(crate) fn parse_message(bytes: &[u8]) -> Result<Batch<'_>, RecordsError> {
    let header = BatchHeader::of_message(bytes)?;
    let batch = Batch::with_header(header, bytes)?;
    if !header.is_wrapper() {
        return Ok(batch);
    }
    // If the wrapper cannot be decompressed, only its last offset is known.
    let first = Wrapper::of(batch.bytes).and_then(|wrapper| wrapper.first_offset());
    Ok(Batch { header: first.map_or(header, |first| header.beginning_at(first)), ..batch })
}

/// Re-encodes the contents of a message as uncompressed records with magic 2, and returns them with a
/// matching header. Offsets and timestamps are preserved. A wrapper is decompressed to at most `limit` bytes.
pub(crate) fn records_of_message(bytes: &[u8], limit: usize) -> Result<(BatchHeader, Vec<u8>), RecordsError> {
    let outer = Message::unchecked(bytes)?;
    let codec = outer.attributes.compression()?;
    let set;
    let (messages, shift) = match codec {
        Compression::None => (bytes, 0),
        _ => {
            let wrapper = Wrapper::of(bytes)?;
            set = compression::decompress(codec, wrapper.set, limit, wrapper.format.lz4_header())?;
            (set.as_slice(), wrapper.shift(last_offset_in(&set)?))
        }
    };
    let mut builder: Option<BatchBuilder> = None;
    for message in MessageSet::new(messages) {
        let message = message?;
        let offset = message.offset.saturating_add(shift);
        let records = builder.get_or_insert_with(|| match outer.timestamp_type() {
            TimestampType::CreateTime => BatchBuilder::new(offset),
            TimestampType::LogAppendTime => BatchBuilder::new(offset).log_append_time(outer.timestamp),
        });
        if codec != Compression::None && message.attributes.is_compressed() {
            let index = records.record_count();
            return Err(RecordsError::Malformed { index, fault: Fault::NestedWrapper });
        }
        records.append_at(offset, message.timestamp, message.key, message.value, &[])?;
    }
    let (header, encoded) = builder.ok_or(RecordsError::Empty)?.into_records();
    Ok((BatchHeader { attributes: header.attributes.with_compression(codec), ..header }, encoded))
}

/// Returns the offset field of the last message in `set`.
fn last_offset_in(mut set: &[u8]) -> Result<i64, RecordsError> {
    let mut last = None;
    while !set.is_empty() {
        last = set.first_chunk().copied();
        set = set.get(entry_len(set)?..).unwrap_or_default();
    }
    last.map(i64::from_be_bytes).ok_or(RecordsError::Empty)
}

/// A compressed message.
struct Wrapper<'a> {
    offset: i64,
    format: MessageFormat,
    codec: Compression,
    /// The compressed inner message set.
    set: &'a [u8],
}

impl<'a> Wrapper<'a> {
    fn of(bytes: &'a [u8]) -> Result<Self, RecordsError> {
        let Message { offset, format, attributes, value, .. } = Message::unchecked(bytes)?;
        let codec = attributes.compression()?;
        if codec == Compression::Zstd {
            return Err(RecordsError::CompressionNotAllowed { codec });
        }
        let set = value.ok_or(RecordsError::Malformed { index: 0, fault: Fault::NullWrapper })?;
        Ok(Self { offset, format, codec, set })
    }

    /// Returns the amount to add to the offsets of the wrapper's inner messages to make them absolute. `last`
    /// is the offset stored in the last inner message. The result is 0 for magic 0, whose inner offsets are
    /// already absolute.
    fn shift(&self, last: i64) -> i64 {
        match self.format {
            MessageFormat::V0 => 0,
            MessageFormat::V1 => self.offset.saturating_sub(last),
        }
    }

    /// Returns the absolute offset of the first inner message, without keeping the decompressed data.
    fn first_offset(&self) -> Result<i64, RecordsError> {
        let pieces = Decompressor::new(self.codec, self.set, MAX_LENGTH, self.format.lz4_header())?;
        let mut set = Input::new(pieces);
        let first = set.skip_message()?;
        let mut last = first;
        while self.format == MessageFormat::V1 && set.more()? {
            last = set.skip_message()?;
        }
        Ok(first.saturating_add(self.shift(last)))
    }
}
