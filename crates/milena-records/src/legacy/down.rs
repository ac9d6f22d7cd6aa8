//! Down-conversion from log entries to a message set.

use bytes::Bytes;

use crate::header::NO_TIMESTAMP;
use crate::{Batch, BatchHeader, Batches, Compression, Record, RecordsError, compression, memory::Claim};

use super::{Message, MessageFormat};

/// Converts the complete batches in `batches` to a message set, for Fetch v0 to v3. A truncated last batch is
/// ignored.
///
/// - Legacy messages are copied unchanged, unless they have magic 1 and magic 0 is requested.
/// - Keys, values, offsets and codecs are preserved. Headers and control batches are dropped, as are
///   timestamps for magic 0.
/// - A compressed batch becomes one wrapper with all its records.
/// - In an uncompressed batch, records below `first_offset` are dropped, because librdkafka assumes that a
///   message set starts at the requested offset.
///
/// The result may be empty even though there were batches. The caller must then continue after them. `limit`
/// bounds the total decompressed size of all batches, in bytes.
///
/// # Errors
/// Returns [`RecordsError::CompressionNotAllowed`] for zstd, which old clients cannot read, and any error
/// from reading a batch. Checksums are not verified. If earlier batches were already converted, the result
/// ends before the failing batch instead, and the client gets the error when it fetches that offset.
pub fn down_convert(
    batches: &[u8],
    format: MessageFormat,
    first_offset: i64,
    limit: usize,
) -> Result<Bytes, RecordsError> {
    let mut conversion = Conversion { format, first_offset, limit, out: Vec::new() };
    for batch in Batches::new(batches) {
        let converted = conversion.out.len();
        match batch.and_then(|batch| conversion.batch(&batch)) {
            Ok(()) => {}
            Err(error) if converted == 0 && !error.is_incomplete() => return Err(error),
            Err(_) => {
                conversion.out.truncate(converted);
                break;
            }
        }
    }
    Ok(conversion.out.into())
}

struct Conversion {
    format: MessageFormat,
    first_offset: i64,
    /// Number of bytes that the conversion may still decompress.
    limit: usize,
    out: Vec<u8>,
}

impl Conversion {
    fn batch(&mut self, batch: &Batch<'_>) -> Result<(), RecordsError> {
        if batch.header.is_control() {
            return Ok(());
        }
        if batch.header.magic <= self.format.magic() {
            self.out.extend_from_slice(batch.bytes);
            return Ok(());
        }
        match batch.header.compression()? {
            Compression::None => self.plain(batch),
            codec @ Compression::Zstd => Err(RecordsError::CompressionNotAllowed { codec }),
            codec => self.wrapper(batch, codec),
        }
    }

    fn plain(&mut self, batch: &Batch<'_>) -> Result<(), RecordsError> {
        for record in &batch.records(self.limit)? {
            let record = record?;
            if record.offset >= self.first_offset {
                self.message(&batch.header, &record, record.offset).write(&mut self.out)?;
            }
        }
        Ok(())
    }

    fn wrapper(&mut self, batch: &Batch<'_>, codec: Compression) -> Result<(), RecordsError> {
        let records = batch.records(self.limit)?;
        self.limit = self.limit.saturating_sub(records.encoded().len());
        let claim = Claim::open();
        let mut inner_set = Vec::new();
        let mut offsets = None;
        let mut max_timestamp = NO_TIMESTAMP;
        for record in &records {
            let record = record?;
            let (first, _) = offsets.unwrap_or((record.offset, record.offset));
            offsets = Some((first, record.offset));
            max_timestamp = max_timestamp.max(record.timestamp);
            let inner_offset = match self.format {
                MessageFormat::V0 => record.offset,
                MessageFormat::V1 => record.offset.saturating_sub(first),
            };
            self.message(&batch.header, &record, inner_offset).write(&mut inner_set)?;
            // Count the converted data against the memory limit too, because small records are several times
            // larger as legacy messages.
            claim.grow_to(inner_set.len())?;
        }
        // Write nothing for a batch without records, which compaction can leave behind.
        let Some((_, last)) = offsets else { return Ok(()) };
        let mut value = Vec::new();
        compression::compress(codec.into(), &inner_set, &mut value, self.format.lz4_header())?;
        let wrapper = Message {
            offset: last,
            format: self.format,
            attributes: self.format.attributes(codec, batch.header.timestamp_type()),
            timestamp: max_timestamp,
            key: None,
            value: Some(&value),
        };
        wrapper.write(&mut self.out)
    }

    fn message<'r>(&self, header: &BatchHeader, record: &Record<'r>, offset: i64) -> Message<'r> {
        Message {
            offset,
            format: self.format,
            attributes: self.format.attributes(Compression::None, header.timestamp_type()),
            timestamp: record.timestamp,
            key: record.key,
            value: record.value,
        }
    }
}
