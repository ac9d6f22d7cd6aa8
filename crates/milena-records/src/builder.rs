//! Builds record batches with magic 2.

use bytes::Bytes;

use crate::batch_records::assemble;
use crate::header::{
    BatchHeader, HEADER_LEN, MAGIC_V2, MAX_LENGTH, NO_PARTITION_LEADER_EPOCH, NO_PRODUCER_EPOCH,
    NO_PRODUCER_ID, NO_SEQUENCE, NO_TIMESTAMP,
};
use crate::record::NewRecord;
use crate::{
    Attributes, CONTROL_BIT, Codec, DELETE_HORIZON_BIT, Header, RecordsError, TRANSACTIONAL_BIT,
    TimestampType,
};

/// Builds one batch, record by record.
#[derive(Debug, Clone)]
pub struct BatchBuilder {
    header: BatchHeader,
    codec: Codec,
    /// If this batch is rebuilt from another batch, as in compaction, the last offset of that batch. The new
    /// batch keeps it.
    original_last_offset: Option<i64>,
    /// The encoded, uncompressed records.
    encoded: Vec<u8>,
}

impl BatchBuilder {
    /// Starts a batch at `base_offset`. By default it is uncompressed, uses `CreateTime` and has no producer
    /// ID.
    #[must_use]
    pub fn new(base_offset: i64) -> Self {
        let header = BatchHeader {
            base_offset,
            batch_length: 0,
            partition_leader_epoch: NO_PARTITION_LEADER_EPOCH,
            magic: MAGIC_V2,
            crc: 0,
            attributes: Attributes::default(),
            last_offset_delta: -1,
            base_timestamp: NO_TIMESTAMP,
            max_timestamp: NO_TIMESTAMP,
            producer_id: NO_PRODUCER_ID,
            producer_epoch: NO_PRODUCER_EPOCH,
            base_sequence: NO_SEQUENCE,
            record_count: 0,
        };
        Self { header, codec: Codec::default(), original_last_offset: None, encoded: Vec::new() }
    }

    /// Starts a batch for the records that are retained from the batch `whole`, as in compaction. It keeps
    /// the original's offset range, sequence numbers, leader epoch, flags and codec.
    ///
    /// # Errors
    /// Returns [`RecordsError::UnknownCompression`] if the original's codec is unknown.
    pub fn from_original(whole: &BatchHeader) -> Result<Self, RecordsError> {
        let mut builder = Self::new(whole.base_offset);
        builder.codec = whole.compression()?.into();
        builder.original_last_offset = Some(whole.last_offset());
        let empty = builder.header;
        let has_base = whole.attributes.has_delete_horizon();
        let max_timestamp = match whole.timestamp_type() {
            TimestampType::CreateTime => NO_TIMESTAMP,
            TimestampType::LogAppendTime => whole.max_timestamp,
        };
        builder.header = BatchHeader {
            last_offset_delta: empty.last_offset_delta,
            // The result has magic 2 even if the original is a legacy message.
            magic: empty.magic,
            base_timestamp: if has_base { whole.base_timestamp } else { empty.base_timestamp },
            max_timestamp,
            record_count: 0,
            ..*whole
        };
        Ok(builder)
    }

    /// Sets the time, in milliseconds, after which compaction may remove the batch's tombstones or
    /// transaction marker (KIP-534). Call this before appending records, because their timestamps are stored
    /// relative to it.
    #[must_use]
    pub fn delete_horizon(mut self, horizon_ms: i64) -> Self {
        self.header.attributes = self.header.attributes.with(DELETE_HORIZON_BIT);
        self.header.base_timestamp = horizon_ms;
        self
    }

    /// Compresses the records with this codec.
    #[must_use]
    pub fn compression(mut self, codec: impl Into<Codec>) -> Self {
        self.codec = codec.into();
        self
    }

    /// Sets the producer ID, the producer epoch and the sequence number of the first record.
    #[must_use]
    pub fn producer(mut self, id: i64, epoch: i16, base_sequence: i32) -> Self {
        self.header.producer_id = id;
        self.header.producer_epoch = epoch;
        self.header.base_sequence = base_sequence;
        self
    }

    /// Marks the batch as part of a transaction.
    #[must_use]
    pub fn transactional(mut self) -> Self {
        self.header.attributes = self.header.attributes.with(TRANSACTIONAL_BIT);
        self
    }

    /// Marks the batch as a control batch.
    #[must_use]
    pub fn control(mut self) -> Self {
        self.header.attributes = self.header.attributes.with(CONTROL_BIT);
        self
    }

    /// Sets the timestamp type to `LogAppendTime`, so that every record has the timestamp `now_ms`.
    #[must_use]
    pub fn log_append_time(mut self, now_ms: i64) -> Self {
        self.header.attributes = self.header.attributes.with_timestamp_type(TimestampType::LogAppendTime);
        self.header.max_timestamp = now_ms;
        self
    }

    /// Sets the epoch of the leader that appends the batch.
    #[must_use]
    pub fn leader_epoch(mut self, epoch: i32) -> Self {
        self.header.partition_leader_epoch = epoch;
        self
    }

    /// Returns the number of records appended so far.
    #[must_use]
    pub(crate) const fn record_count(&self) -> i32 {
        self.header.record_count
    }

    /// Returns the current size of the batch in bytes, before compression.
    #[must_use]
    pub const fn uncompressed_len(&self) -> usize {
        HEADER_LEN + self.encoded.len()
    }

    /// Adds a record at the next offset.
    ///
    /// # Errors
    /// [`RecordsError::TooLarge`] if a length or the count does not fit the format.
    pub fn append(
        &mut self,
        timestamp: i64,
        key: Option<&[u8]>,
        value: Option<&[u8]>,
        headers: &[Header<'_>],
    ) -> Result<(), RecordsError> {
        self.append_at(self.header.next_offset(), timestamp, key, value, headers)
    }

    /// Adds a record at `offset`, which must be greater than the previous record's offset. Gaps are allowed,
    /// because conversion and compaction produce them.
    ///
    /// # Errors
    /// Returns [`RecordsError::OffsetOrder`] if the offset does not increase or is too far from the base
    /// offset, and [`RecordsError::TooLarge`] if a length or the count does not fit the format.
    pub fn append_at(
        &mut self,
        offset: i64,
        timestamp: i64,
        key: Option<&[u8]>,
        value: Option<&[u8]>,
        headers: &[Header<'_>],
    ) -> Result<(), RecordsError> {
        let header = &mut self.header;
        let out_of_order = RecordsError::OffsetOrder { offset, base_offset: header.base_offset };
        let offset_delta = offset
            .checked_sub(header.base_offset)
            .and_then(|delta| i32::try_from(delta).ok())
            .filter(|delta| *delta > header.last_offset_delta)
            .ok_or(out_of_order)?;
        if header.record_count == 0 && !header.attributes.has_delete_horizon() {
            header.base_timestamp = timestamp;
        }
        let timestamp_delta = timestamp.wrapping_sub(header.base_timestamp);
        let start = self.encoded.len();
        let record = NewRecord { timestamp_delta, offset_delta, key, value, headers };
        if record.write(&mut self.encoded).is_none() || i32::try_from(self.encoded.len()).is_err() {
            let size = self.encoded.len();
            self.encoded.truncate(start);
            return Err(RecordsError::TooLarge { size, limit: MAX_LENGTH });
        }
        header.last_offset_delta = offset_delta;
        header.record_count += 1;
        if header.timestamp_type() == TimestampType::CreateTime {
            header.max_timestamp = header.max_timestamp.max(timestamp);
        }
        Ok(())
    }

    /// Returns the header and the encoded, uncompressed records. The header's codec, length and CRC are not
    /// filled in.
    pub(crate) fn into_records(self) -> (BatchHeader, Vec<u8>) {
        (self.header, self.encoded)
    }

    /// Compresses the records and returns the finished batch.
    ///
    /// # Errors
    /// Returns [`RecordsError::Empty`] if there are no records, and [`RecordsError::Compress`] if compression
    /// fails.
    pub fn build(self) -> Result<Bytes, RecordsError> {
        if self.header.record_count == 0 {
            return Err(RecordsError::Empty);
        }
        let mut header = self.header;
        if let Some(last_offset) = self.original_last_offset {
            let delta = last_offset.saturating_sub(header.base_offset);
            header.last_offset_delta = i32::try_from(delta).unwrap_or(header.last_offset_delta);
        }
        assemble(header, self.codec, &self.encoded)
    }
}
