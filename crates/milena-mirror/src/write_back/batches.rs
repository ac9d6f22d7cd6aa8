//! Converts batches from the local log into batches that the mirror can write back to the source cluster with
//! an ordinary Produce request.

use bytes::Bytes;
use milena_records::{
    Batch, BatchBuilder, BatchHeader, Batches, HEADER_LEN, NO_PARTITION_LEADER_EPOCH, RecordsError,
    TRANSACTIONAL_BIT, TimestampType, increment_sequence,
};

use super::{LogSlice, Run, RunKind};

/// Maximum decompressed size of a batch, in bytes.
pub(super) const MAX_RECORDS_BYTES: usize = 100 << 20;

/// A producer and its next sequence number.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Producer {
    /// Producer id.
    pub id: i64,
    /// Producer epoch.
    pub epoch: i16,
    /// Sequence number of the next record.
    pub sequence: i32,
}

impl Producer {
    pub(super) const NONE: Producer = Producer { id: -1, epoch: -1, sequence: -1 };
}

/// A batch to write back to the source.
#[derive(Clone, Debug)]
pub struct Outgoing {
    /// The batch header. Its base offset is the offset that the batch must get at the source.
    pub(super) header: BatchHeader,
    records: Bytes,
}

impl Outgoing {
    pub(super) fn new(run: &Run<'_>, producer: Producer) -> Result<Outgoing, RecordsError> {
        // Verify the CRC before it is recomputed, so that corruption is not hidden.
        run.batch.verify_crc()?;
        let stored = &run.batch.header;
        let is_as_produced = run.is_whole()
            && !stored.is_message()
            && !stored.attributes.has_delete_horizon()
            && stored.timestamp_type() == TimestampType::CreateTime;
        let bytes = if is_as_produced { Bytes::copy_from_slice(run.batch.bytes) } else { rebuild(run)? };
        let header = BatchHeader::parse(&bytes)?;
        let header = BatchHeader { attributes: header.attributes.without(TRANSACTIONAL_BIT), ..header };
        Ok(Outgoing { header, records: bytes.slice(HEADER_LEN..) }.of(producer))
    }

    fn of(mut self, producer: Producer) -> Outgoing {
        let header = &mut self.header;
        (header.producer_id, header.producer_epoch) = (producer.id, producer.epoch);
        header.base_sequence = producer.sequence;
        self
    }

    /// Returns the same records as a transactional batch of `producer`.
    #[must_use]
    pub fn in_transaction_of(mut self, producer: Producer) -> Outgoing {
        self.header.attributes = self.header.attributes.with(TRANSACTIONAL_BIT);
        self.of(producer)
    }

    /// Returns the offset that the first record must get at the source.
    #[must_use]
    pub fn offset(&self) -> i64 {
        self.header.base_offset
    }

    /// Returns the batch's producer id and epoch, with the sequence number for that producer's next batch.
    #[must_use]
    pub fn next_producer(&self) -> Producer {
        let sequence = increment_sequence(self.header.last_sequence(), 1);
        Producer { id: self.header.producer_id, epoch: self.header.producer_epoch, sequence }
    }

    /// Encodes the batch for a Produce request.
    #[must_use]
    pub fn to_bytes(&self) -> Bytes {
        let header =
            BatchHeader { base_offset: 0, partition_leader_epoch: NO_PARTITION_LEADER_EPOCH, ..self.header };
        [&header.with_crc_of(&self.records).to_bytes(), &*self.records].concat().into()
    }
}

fn rebuild(run: &Run<'_>) -> Result<Bytes, RecordsError> {
    let mut batch = BatchBuilder::new(run.offsets.start).compression(run.batch.header.compression()?);
    for record in &run.batch.records(MAX_RECORDS_BYTES)? {
        let record = record?;
        if run.offsets.contains(&record.offset) {
            batch.append(record.timestamp, record.key, record.value, &record.headers.collect::<Vec<_>>())?;
        }
    }
    batch.build()
}

/// Splits the batches of `piece` into [`Run`]s, starting at offset `from`. A run is a part of one batch whose
/// records have consecutive offsets.
pub(super) fn runs(piece: LogSlice<'_>, from: i64) -> impl Iterator<Item = Result<Run<'_>, RecordsError>> {
    Batches::new(piece.batches).flat_map(move |batch| match batch.and_then(|it| runs_of(it, piece, from)) {
        Ok(runs) => runs.into_iter().map(Ok).collect(),
        Err(error) => vec![Err(error)],
    })
}

fn runs_of<'a>(batch: Batch<'a>, piece: LogSlice<'_>, from: i64) -> Result<Vec<Run<'a>>, RecordsError> {
    let header = &batch.header;
    let mut aborted = piece.aborted.iter().filter(|(id, _)| *id == header.producer_id);
    let kind = if header.is_control() {
        RunKind::Marker
    } else if header.is_transactional() && aborted.any(|(_, offsets)| offsets.contains(&header.base_offset)) {
        RunKind::Aborted
    } else {
        RunKind::Visible
    };
    let wanted = from.max(header.base_offset)..header.next_offset().min(piece.end);
    if wanted.is_empty() {
        return Ok(Vec::new());
    }
    if i64::from(header.record_count) == header.next_offset() - header.base_offset {
        return Ok(vec![Run { batch, offsets: wanted, kind }]);
    }
    let mut runs: Vec<Run<'a>> = Vec::new();
    for record in &batch.records(MAX_RECORDS_BYTES)? {
        let offset = record?.offset;
        match runs.last_mut() {
            _ if !wanted.contains(&offset) => {}
            Some(run) if run.offsets.end == offset => run.offsets.end += 1,
            _ => runs.push(Run { batch, offsets: offset..offset + 1, kind }),
        }
    }
    Ok(runs)
}
