//! Reads the records of a batch, decompressing them if needed.

use std::borrow::Cow;

use bytes::Bytes;

use crate::compression::{self, Lz4Header};
use crate::header::{HEADER_LEN, LOG_OVERHEAD, MAX_LENGTH};
use crate::memory::Claim;
use crate::reader::Reader;
use crate::record::RawRecord;
use crate::{
    Batch, BatchBuilder, BatchHeader, Codec, Compression, Record, RecordsError, TimestampType, legacy,
};

/// The records of one batch, either borrowed from the batch or decompressed.
#[derive(Debug, Clone)]
pub struct BatchRecords<'a> {
    header: BatchHeader,
    encoded: Cow<'a, [u8]>,
    _claim: Claim,
}

impl<'a> Batch<'a> {
    /// Returns the records. An uncompressed batch is read in place, and a compressed batch is decompressed to
    /// at most `limit` bytes.
    ///
    /// # Errors
    /// Fails if the codec is unknown, the data is corrupt, or it decompresses to more than `limit` bytes.
    pub fn records(&self, limit: usize) -> Result<BatchRecords<'a>, RecordsError> {
        let claim = Claim::open();
        if self.header.is_message() {
            let (header, encoded) = legacy::records_of_message(self.bytes, limit)?;
            return Ok(BatchRecords { header, encoded: encoded.into(), _claim: claim });
        }
        let encoded = self.bytes.get(HEADER_LEN..).unwrap_or_default();
        let encoded = match self.header.compression()? {
            Compression::None => Cow::Borrowed(encoded),
            codec => compression::decompress(codec, encoded, limit, Lz4Header::Standard)?.into(),
        };
        Ok(BatchRecords { header: self.header, encoded, _claim: claim })
    }

    /// Re-encodes the batch with another codec, preserving offsets, timestamps and producer fields.
    ///
    /// # Errors
    /// Fails like [`Batch::records`], or with [`RecordsError::Compress`].
    pub fn recompressed(&self, codec: impl Into<Codec>, limit: usize) -> Result<Bytes, RecordsError> {
        let records = self.records(limit)?;
        assemble(records.header, codec.into(), &records.encoded)
    }

    /// Re-encodes the batch with `codec` and assigns consecutive offsets from the base offset. Some old
    /// clients send other offsets, and Kafka corrects them too.
    ///
    /// # Errors
    /// Fails like [`Batch::recompressed`].
    pub fn renumbered(&self, codec: impl Into<Codec>, limit: usize) -> Result<Bytes, RecordsError> {
        let mut batch = BatchBuilder::from_original(&self.header)?.compression(codec);
        let records = self.records(limit)?;
        for record in &records {
            let Record { timestamp, key, value, headers, .. } = record?;
            batch.append(timestamp, key, value, &headers.collect::<Vec<_>>())?;
        }
        batch.build()
    }
}

/// Builds a batch from a header and encoded records: compresses the records and fills in the length and CRC.
pub(crate) fn assemble(mut header: BatchHeader, codec: Codec, encoded: &[u8]) -> Result<Bytes, RecordsError> {
    header.attributes = header.attributes.with_compression(codec.compression);
    let mut bytes = vec![0; HEADER_LEN];
    compression::compress(codec, encoded, &mut bytes, Lz4Header::Standard)?;
    let size = bytes.len();
    header.batch_length =
        i32::try_from(size - LOG_OVERHEAD).map_err(|_| RecordsError::TooLarge { size, limit: MAX_LENGTH })?;
    let header = header.with_crc_of(bytes.get(HEADER_LEN..).unwrap_or_default());
    if let Some(place) = bytes.first_chunk_mut() {
        *place = header.to_bytes();
    }
    Ok(bytes.into())
}

impl BatchRecords<'_> {
    /// Returns an iterator over the records, in offset order.
    #[must_use]
    pub fn iter(&self) -> RecordIter<'_> {
        RecordIter { header: self.header, encoded: Reader::new(&self.encoded), index: 0 }
    }

    /// Returns the encoded, uncompressed records.
    pub(crate) fn encoded(&self) -> &[u8] {
        &self.encoded
    }
}

impl<'r> IntoIterator for &'r BatchRecords<'_> {
    type Item = Result<Record<'r>, RecordsError>;
    type IntoIter = RecordIter<'r>;

    fn into_iter(self) -> RecordIter<'r> {
        self.iter()
    }
}

/// An iterator over as many records as the header declares. It ends after the first error.
#[derive(Debug, Clone)]
pub struct RecordIter<'r> {
    header: BatchHeader,
    encoded: Reader<'r>,
    index: i32,
}

impl<'r> RecordIter<'r> {
    fn read(&mut self) -> Result<Record<'r>, RecordsError> {
        let index = self.index;
        let raw =
            RawRecord::read(&mut self.encoded).map_err(|fault| RecordsError::Malformed { index, fault })?;
        let header = &self.header;
        let timestamp = match header.timestamp_type() {
            TimestampType::CreateTime => header.base_timestamp.wrapping_add(raw.timestamp_delta),
            TimestampType::LogAppendTime => header.max_timestamp,
        };
        Ok(Record {
            offset: header.base_offset.saturating_add(i64::from(raw.offset_delta)),
            timestamp,
            key: raw.key,
            value: raw.value,
            headers: raw.headers,
        })
    }
}

impl<'r> Iterator for RecordIter<'r> {
    type Item = Result<Record<'r>, RecordsError>;

    fn next(&mut self) -> Option<Self::Item> {
        let count = self.header.record_count;
        if self.index >= count {
            let trailing = self.encoded.remaining();
            self.encoded = Reader::new(&[]);
            return (trailing > 0).then_some(Err(RecordsError::BytesAfterRecords { trailing, count }));
        }
        let record = self.read();
        self.index = if record.is_ok() { self.index + 1 } else { count };
        if record.is_err() {
            self.encoded = Reader::new(&[]);
        }
        Some(record)
    }
}
