//! Going over the records of a batch without keeping what they hold.

use std::ops::ControlFlow;

use crate::compression::{Lz4Header, Memory, Pieces};
use crate::header::{HEADER_LEN, LOG_OVERHEAD, MAX_LENGTH, NO_TIMESTAMP};
use crate::reader::Reader;
use crate::record::RawRecord;
use crate::varint;
use crate::{Batch, BatchHeader, Fault, Record, RecordsError, TimestampType};

/// A record without its key, value and headers.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct RecordHead {
    /// Its offset in the partition.
    pub offset: i64,
    /// Its timestamp in milliseconds, or [`NO_TIMESTAMP`].
    pub timestamp: i64,
    /// Whether its key is not null.
    pub has_key: bool,
}

impl Batch<'_> {
    /// Shows the records to `visit`, one after the other, until it has seen enough. They are decompressed piece by piece,
    /// to at most `limit` bytes: however many there are, it takes little memory, and none that is new.
    ///
    /// # Errors
    /// An unknown codec, data that it cannot read, or more than `limit` bytes of it; records that are malformed, or not as
    /// many as the header says.
    pub fn each_record(
        &self,
        limit: usize,
        mut visit: impl FnMut(RecordHead) -> ControlFlow<()>,
    ) -> Result<(), RecordsError> {
        if !self.header.is_message() {
            return self.each_record_of_batch(limit, Memory::Unchecked, visit);
        }
        for record in &self.records(limit)? {
            let Record { offset, timestamp, key, .. } = record?;
            if visit(RecordHead { offset, timestamp, has_key: key.is_some() }).is_break() {
                break;
            }
        }
        Ok(())
    }

    /// As [`Batch::each_record`], of a batch that is known to be of magic 2.
    pub(crate) fn each_record_of_batch(
        &self,
        limit: usize,
        memory: Memory,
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
        let pieces = Pieces::new(header.compression()?, encoded, limit, Lz4Header::Standard)?;
        let mut input = Input::new(pieces.within_memory(memory));
        let count = header.record_count;
        while input.index < count {
            let mut index = input.index;
            // Most records lie in one piece.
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
            input.go_on_at(index, left);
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

    /// Checks that no record of a batch of magic 2 has more than `limit` bytes, before it is decompressed further.
    pub(crate) fn check_record_sizes(&self, limit: usize, batch_limit: usize) -> Result<(), RecordsError> {
        let encoded = self.bytes.get(HEADER_LEN..).unwrap_or_default();
        let pieces = Pieces::new(self.header.compression()?, encoded, batch_limit, Lz4Header::Standard)?;
        let mut input = Input::new(pieces.within_memory(Memory::Decoder));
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

    /// The greatest timestamp of the records, whatever the header says; the header's where they cannot be read.
    #[must_use]
    pub fn newest_timestamp(&self) -> i64 {
        let mut newest = NO_TIMESTAMP;
        let read = self.each_record(MAX_LENGTH, |record| {
            newest = newest.max(record.timestamp);
            ControlFlow::Continue(())
        });
        if read.is_ok() { newest } else { self.header.max_timestamp }
    }

    /// The header, with the greatest timestamp of the records where its own cannot be right.
    #[must_use]
    pub fn timed_header(&self) -> BatchHeader {
        if self.header.has_wrong_time() {
            return BatchHeader { max_timestamp: self.newest_timestamp(), ..self.header };
        }
        self.header
    }
}

impl BatchHeader {
    /// Whether the records alone tell how new they are. Milena 0.1 stored compressed batches with the greatest timestamp that
    /// their producers wrote, and some write too small a one, or none. Those of older formats Kafka has checked.
    #[must_use]
    pub fn has_doubtful_time(&self) -> bool {
        self.attributes.is_compressed()
            && self.timestamp_type() == TimestampType::CreateTime
            && !self.is_message()
    }

    /// Whether the greatest timestamp is not even that of the first record.
    #[must_use]
    pub fn has_wrong_time(&self) -> bool {
        self.max_timestamp < self.base_timestamp
            && self.has_doubtful_time()
            && self.delete_horizon().is_none()
            && self.record_count > 0
    }
}

/// Decompressed bytes, read beyond the ends of pieces.
pub(crate) struct Input<'a> {
    pieces: Pieces<'a>,
    /// Where in the piece.
    at: usize,
    /// The record that comes next.
    index: i32,
    /// How much of it has not been read.
    record_left: usize,
}

impl<'a> Input<'a> {
    pub(crate) fn new(pieces: Pieces<'a>) -> Self {
        Self { pieces, at: 0, index: 0, record_left: 0 }
    }

    /// Skips a message of a set. The answer is the offset that it says.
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

    /// The record `index` comes next, `left` bytes before the end of the piece.
    fn go_on_at(&mut self, index: i32, left: usize) {
        self.index = index;
        self.at = self.pieces.piece().len().saturating_sub(left);
    }

    /// Whether there are more bytes. Then some are in the piece.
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

    /// Reads a record that lies in several pieces, or is malformed: timestamp delta, offset delta, whether it has a key.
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
        let encoded = self.integer()?;
        Reader::new(&encoded).varint().map_err(|fault| self.fault(fault))
    }

    fn varlong(&mut self) -> Result<i64, RecordsError> {
        let encoded = self.integer()?;
        Reader::new(&encoded).varlong().map_err(|fault| self.fault(fault))
    }

    /// The bytes of an integer of variable length.
    fn integer(&mut self) -> Result<[u8; varint::MAX_LEN_64], RecordsError> {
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
        // Not before the next piece is there.
        self.more()?;
        let byte = self.rest().first().copied();
        self.skip(1)?;
        byte.ok_or_else(|| self.fault(Fault::Overrun))
    }

    /// Skips a length and that many bytes; none for a negative length. The answer is the length.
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
