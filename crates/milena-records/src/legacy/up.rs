//! Up-conversion from a produced message set to one batch with magic 2.

use bytes::Bytes;

use crate::{BatchBuilder, Compression, Fault, RecordsError, TimestampType, compression, memory::Claim};

use super::{Message, MessageFormat, MessageSet};

/// Converts a message set from Produce v0 to v2 into one batch with magic 2 and base offset 0, which
/// [`crate::validate_produce`] then checks like any other batch.
///
/// As in Kafka, the offsets in the set are ignored. Messages with magic 0 get no timestamp. The batch uses
/// the codec of the last wrapper. Unlike Kafka, this accepts a mix of wrappers and uncompressed messages,
/// which makes no difference to old clients. `limit` bounds the total decompressed size of all wrappers, in
/// bytes.
///
/// # Errors
/// Fails if:
/// - the set is empty, has magic 2, or mixes magics;
/// - a message is truncated, is malformed, has a wrong CRC, or uses `LogAppendTime`;
/// - a wrapper is nested, cannot be decompressed, or uses zstd, which message sets do not support.
pub fn up_convert(message_set: &[u8], limit: usize) -> Result<Bytes, RecordsError> {
    let claim = Claim::open();
    claim.grow_to(message_set.len())?;
    let mut conversion =
        Conversion { batch: BatchBuilder::new(0), format: None, codec: Compression::None, limit };
    for message in MessageSet::new(message_set) {
        conversion.outer(&message?)?;
        claim.grow_to(limit - conversion.limit)?;
    }
    conversion.batch.compression(conversion.codec).build()
}

struct Conversion {
    batch: BatchBuilder,
    /// The format of the first message, which all other messages must share.
    format: Option<MessageFormat>,
    /// The compression codec for the converted batch: that of the most recent compressed (wrapper) message in
    /// the set.
    codec: Compression,
    /// Remaining decompression budget, in bytes.
    limit: usize,
}

impl Conversion {
    fn outer(&mut self, message: &Message<'_>) -> Result<(), RecordsError> {
        let magic = message.format.magic();
        if *self.format.get_or_insert(message.format) != message.format {
            return Err(RecordsError::UnexpectedMagic { magic });
        }
        if message.timestamp_type() == TimestampType::LogAppendTime {
            return Err(RecordsError::LogAppendTimeFromProducer);
        }
        match message.attributes.compression()? {
            Compression::None => self.add_message(message),
            codec @ Compression::Zstd => Err(RecordsError::CompressionNotAllowed { codec }),
            codec => self.wrapper(message, codec),
        }
    }

    fn wrapper(&mut self, wrapper: &Message<'_>, codec: Compression) -> Result<(), RecordsError> {
        let value = wrapper.value.ok_or_else(|| self.malformed(Fault::NullWrapper))?;
        let inner_set = compression::decompress(codec, value, self.limit, wrapper.format.lz4_header())?;
        self.limit = self.limit.saturating_sub(inner_set.len());
        self.codec = codec;
        let before = self.batch.record_count();
        for inner in MessageSet::new(&inner_set) {
            let inner = inner?;
            if inner.format != wrapper.format {
                return Err(self.malformed(Fault::InnerMagic(inner.format.magic())));
            }
            if inner.attributes.is_compressed() {
                return Err(self.malformed(Fault::NestedWrapper));
            }
            self.add_message(&inner)?;
        }
        if self.batch.record_count() == before {
            return Err(RecordsError::Empty);
        }
        Ok(())
    }

    fn add_message(&mut self, message: &Message<'_>) -> Result<(), RecordsError> {
        self.batch.append(message.timestamp, message.key, message.value, &[])
    }

    fn malformed(&self, fault: Fault) -> RecordsError {
        RecordsError::Malformed { index: self.batch.record_count(), fault }
    }
}
