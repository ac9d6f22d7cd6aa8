//! Scans the records of a batch without keeping their keys, values or headers.

use std::ops::ControlFlow;

use crate::compression::{Decompressor, Lz4Header, MemoryCheck};
use crate::header::{HEADER_LEN, LOG_OVERHEAD, MAX_LENGTH, NO_TIMESTAMP};
use crate::reader::Reader;
use crate::record::RawRecord;
use crate::varint;
use crate::{Batch, BatchHeader, Fault, Record, RecordsError, TimestampType};

/// The metadata of a record, without its key, value and headers.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct RecordHead {
    /// Offset in the partition.
    pub offset: i64,
    /// Timestamp in milliseconds, or [`NO_TIMESTAMP`].
    pub timestamp: i64,
    /// Whether the key is non-null.
    pub has_key: bool,
}

impl Batch<'_> {
    /// Calls `visit` for each record until it returns `Break`.
    ///
    /// The records are decompressed incrementally, to at most `limit` bytes, into a small reused buffer.
    ///
    /// # Errors
    /// Fails if the codec is unknown, the compressed data is corrupt or expands to more than `limit` bytes, a
    /// record is malformed, or the record count differs from the header's.
    pub fn each_record(
        &self,
        limit: usize,
        mut visit: impl FnMut(RecordHead) -> ControlFlow<()>,
    ) -> Result<(), RecordsError> {
        if !self.header.is_message() {
            return self.each_record_of_batch(limit, MemoryCheck::Unchecked, visit);
        }
        for record in &self.records(limit)? {
            let Record { offset, timestamp, key, .. } = record?;
            if visit(RecordHead { offset, timestamp, has_key: key.is_some() }).is_break() {
                break;
            }
        }
        Ok(())
    }

    /// Like [`Batch::each_record`], for a batch that is known to have magic 2.
    pub(crate) fn each_record_of_batch(
        &self,
        limit: usize,
        memory: MemoryCheck,
        mut visit: impl FnMut(RecordHead) -> ControlFlow<()>,
    ) -> Result<(), RecordsError> {
        let header = self.header;
        let stamped = header.timestamp_type() == TimestampType::LogAppendTime;
        let mut show = |timestamp_delta: i64, offset_delta: i32, has_key: bool| {
            let created = header.base_timestamp.wrapping_add(timestamp_delta);
            visit(RecordHead {
                offset: header.base_offset.saturating_add(i64::from(offset_delta)),
                timestamp: if stamped { header.max_timestamp } else { created },
                has_key,
            })
        };
        let encoded = self.bytes.get(HEADER_LEN..).unwrap_or_default();
        let pieces = Decompressor::new(header.compression()?, encoded, limit, Lz4Header::Standard)?;
        let mut input = Input::new(pieces.within_memory(memory));
        let count = header.record_count;
        while input.index < count {
            let mut index = input.index;
            // Fast path: most records are entirely within one piece of decompressed data.
            let mut whole = Reader::new(input.rest());
            while index < count {
                let mut next = whole;
                let Ok(record) = RawRecord::read(&mut next) else { break };
                if show(record.timestamp_delta, record.offset_delta, record.key.is_some()).is_break() {
                    return Ok(());
                }
                whole = next;
                index += 1;
            }
            let left = whole.remaining();
            input.resume_at(index, left);
            if index < count {
                let (timestamp_delta, offset_delta, has_key) = input.record()?;
                if show(timestamp_delta, offset_delta, has_key).is_break() {
                    return Ok(());
                }
                input.index += 1;
            }
        }
        match input.more()? {
            true => Err(RecordsError::BytesAfterRecords { trailing: input.rest().len(), count }),
            false => Ok(()),
        }
    }

    /// Checks that no record of a batch with magic 2 exceeds `limit` bytes. Fails as soon as it reads the
    /// length of such a record, without decompressing the rest.
    pub(crate) fn check_record_sizes(&self, limit: usize, batch_limit: usize) -> Result<(), RecordsError> {
        let encoded = self.bytes.get(HEADER_LEN..).unwrap_or_default();
        let pieces =
            Decompressor::new(self.header.compression()?, encoded, batch_limit, Lz4Header::Standard)?;
        let mut input = Input::new(pieces.within_memory(MemoryCheck::Decoder));
        while input.index < self.header.record_count {
            input.record_left = usize::MAX;
            let len = input.varint()?;
            let size = usize::try_from(len).map_err(|_| input.fault(Fault::NegativeLength(len)))?;
            if size > limit {
                return Err(RecordsError::RecordTooLarge { size, limit });
            }
            input.skip(size)?;
            input.index += 1;
        }
        Ok(())
    }

    /// Returns the largest record timestamp. Falls back to the header's `max_timestamp` only if the records
    /// cannot be read.
    #[must_use]
    pub fn newest_timestamp(&self) -> i64 {
        let mut newest = NO_TIMESTAMP;
        let read = self.each_record(MAX_LENGTH, |record| {
            newest = newest.max(record.timestamp);
            ControlFlow::Continue(())
        });
        if read.is_ok() { newest } else { self.header.max_timestamp }
    }

    /// Returns the header, with `max_timestamp` recomputed from the records if it is provably wrong.
    #[must_use]
    pub fn corrected_header(&self) -> BatchHeader {
        if self.header.has_invalid_max_timestamp() {
            return BatchHeader { max_timestamp: self.newest_timestamp(), ..self.header };
        }
        self.header
    }
}

impl BatchHeader {
    /// Returns whether `max_timestamp` may be wrong, so that only the records give the true value.
    ///
    /// Milena 0.1 stored compressed batches with the producer's `max_timestamp`, and some producers set it
    /// too low or not at all. Legacy messages are not affected, because Kafka validated them.
    #[must_use]
    pub fn has_unverified_max_timestamp(&self) -> bool {
        self.attributes.is_compressed()
            && self.timestamp_type() == TimestampType::CreateTime
            && !self.is_message()
    }

    /// Returns whether `max_timestamp` is provably wrong, because it is less than the first record's
    /// timestamp.
    #[must_use]
    pub fn has_invalid_max_timestamp(&self) -> bool {
        self.max_timestamp < self.base_timestamp
            && self.has_unverified_max_timestamp()
            && self.delete_horizon().is_none()
            && self.record_count > 0
    }
}

/// A reader of a batch's records. The decompressor yields the data in pieces, and a read continues across
/// their boundaries.
pub(crate) struct Input<'a> {
    pieces: Decompressor<'a>,
    /// Position in the current piece of decompressed data.
    at: usize,
    /// Index of the next record.
    index: i32,
    /// Number of unread bytes in the current record.
    record_left: usize,
}

impl<'a> Input<'a> {
    pub(crate) fn new(pieces: Decompressor<'a>) -> Self {
        Self { pieces, at: 0, index: 0, record_left: 0 }
    }

    /// Skips one message of a message set and returns its offset field.
    pub(crate) fn skip_message(&mut self) -> Result<i64, RecordsError> {
        self.record_left = usize::MAX;
        let mut head = [0; LOG_OVERHEAD];
        for place in &mut head {
            *place = self.byte()?;
        }
        let mut fields = Reader::new(&head);
        let read = fields.i64().and_then(|offset| Ok((offset, fields.i32()?)));
        let (offset, length) = read.map_err(|fault| self.fault(fault))?;
        self.skip(usize::try_from(length).map_err(|_| self.fault(Fault::NegativeLength(length)))?)?;
        Ok(offset)
    }

    fn rest(&self) -> &[u8] {
        self.pieces.piece().get(self.at..).unwrap_or_default()
    }

    /// Resumes at record `index`, which starts `left` bytes before the end of the current piece of
    /// decompressed data.
    fn resume_at(&mut self, index: i32, left: usize) {
        self.index = index;
        self.at = self.pieces.piece().len().saturating_sub(left);
    }

    /// Returns whether any bytes remain. Decompresses more data if the current piece has been read
    /// completely.
    pub(crate) fn more(&mut self) -> Result<bool, RecordsError> {
        if self.rest().is_empty() {
            self.at = 0;
            return self.pieces.advance();
        }
        Ok(true)
    }

    fn fault(&self, fault: Fault) -> RecordsError {
        RecordsError::Malformed { index: self.index, fault }
    }

    /// Reads a record that spans several pieces of decompressed data or is malformed. Returns its timestamp
    /// delta, its offset delta and whether it has a key.
    fn record(&mut self) -> Result<(i64, i32, bool), RecordsError> {
        self.record_left = usize::MAX;
        let len = self.varint()?;
        self.record_left = usize::try_from(len).map_err(|_| self.fault(Fault::NegativeLength(len)))?;
        let _attributes = self.byte()?;
        let timestamp_delta = self.varlong()?;
        let offset_delta = self.varint()?;
        let key_len = self.skip_bytes()?;
        self.skip_bytes()?;
        let headers = self.varint()?;
        if headers < 0 {
            return Err(self.fault(Fault::NegativeLength(headers)));
        }
        for _ in 0..headers {
            let header_key_len = self.skip_bytes()?;
            if header_key_len < 0 {
                return Err(self.fault(Fault::NegativeLength(header_key_len)));
            }
            self.skip_bytes()?;
        }
        match self.record_left {
            0 => Ok((timestamp_delta, offset_delta, key_len >= 0)),
            left => {
                self.skip(left)?;
                Err(self.fault(Fault::LeftOver(left)))
            }
        }
    }

    fn varint(&mut self) -> Result<i32, RecordsError> {
        let encoded = self.varint_bytes()?;
        Reader::new(&encoded).varint().map_err(|fault| self.fault(fault))
    }

    fn varlong(&mut self) -> Result<i64, RecordsError> {
        let encoded = self.varint_bytes()?;
        Reader::new(&encoded).varlong().map_err(|fault| self.fault(fault))
    }

    /// Copies the bytes of a varint, which may span pieces, so that it can be decoded from a slice.
    fn varint_bytes(&mut self) -> Result<[u8; varint::MAX_LEN_64], RecordsError> {
        let mut encoded = [0; varint::MAX_LEN_64];
        for place in &mut encoded {
            *place = self.byte()?;
            if varint::is_last_byte(*place) {
                break;
            }
        }
        Ok(encoded)
    }

    fn byte(&mut self) -> Result<u8, RecordsError> {
        // Decompress more data if everything decompressed so far has been read.
        self.more()?;
        let byte = self.rest().first().copied();
        self.skip(1)?;
        byte.ok_or_else(|| self.fault(Fault::Overrun))
    }

    /// Skips a length-prefixed field and returns its length. A negative length means null.
    fn skip_bytes(&mut self) -> Result<i32, RecordsError> {
        let len = self.varint()?;
        self.skip(usize::try_from(len).unwrap_or(0))?;
        Ok(len)
    }

    fn skip(&mut self, mut len: usize) -> Result<(), RecordsError> {
        self.record_left = self.record_left.checked_sub(len).ok_or_else(|| self.fault(Fault::Overrun))?;
        while len > 0 {
            if !self.more()? {
                return Err(self.fault(Fault::Overrun));
            }
            let step = len.min(self.rest().len());
            self.at += step;
            len -= step;
        }
        Ok(())
    }
}
