//! Prepares batches from the source cluster for the local log. It replaces their leader epochs and
//! coordinator epochs, and converts legacy message formats. Nothing else is changed.

use milena_records::{Batch, BatchBuilder, Batches, HEAD_LEN, RecordsError, TimestampType, head_with};

use super::compare::MAX_DECOMPRESSED;

/// The record value of a transaction marker, with version 0 and coordinator epoch 0.
const MARKER_VALUE: [u8; 6] = [0; 6];
/// Approximate size in bytes of the batches into which uncompressed legacy messages are combined.
const LEGACY_BATCH_BYTES: usize = 16 << 10;

/// Replaces the contents of `out` with the source's batches, stamped with this cluster's leader epoch.
///
/// Markers get coordinator epoch 0, because the source's epoch would fence the local coordinators after
/// cutover. Messages from before Kafka 0.11 are converted to batches, because they have no field for the
/// leader epoch that followers rely on.
///
/// # Errors
/// Fails if a batch cannot be read.
pub fn rewrite(records: &[u8], leader_epoch: i32, out: &mut Vec<u8>) -> Result<(), RecordsError> {
    out.clear();
    out.reserve(records.len());
    let mut writer = Writer { out, leader_epoch, gathered: None };
    for batch in Batches::new(records) {
        let batch = batch?;
        if batch.header.is_message() {
            writer.message(&batch)?;
            continue;
        }
        writer.flush()?;
        if batch.header.is_control() { writer.control(&batch)? } else { writer.put(batch.bytes)? }
    }
    writer.flush()
}

struct Writer<'a> {
    out: &'a mut Vec<u8>,
    leader_epoch: i32,
    /// The legacy messages that are being combined into a batch, and the offset of the first.
    gathered: Option<(BatchBuilder, i64)>,
}

impl Writer<'_> {
    fn put(&mut self, batch: &[u8]) -> Result<(), RecordsError> {
        let header = Batch::parse(batch)?.header;
        self.out.extend_from_slice(&head_with(&header, header.base_offset, self.leader_epoch));
        self.out.extend_from_slice(batch.get(HEAD_LEN..).unwrap_or_default());
        Ok(())
    }

    fn flush(&mut self) -> Result<(), RecordsError> {
        self.gathered.take().map_or(Ok(()), |(gathered, _)| self.put(&gathered.build()?))
    }

    fn control(&mut self, batch: &Batch<'_>) -> Result<(), RecordsError> {
        // Verify the CRC before it is recomputed, so that corruption is not hidden.
        batch.verify_crc()?;
        let records = batch.records(MAX_DECOMPRESSED)?;
        let marker = records.iter().next().transpose()?.filter(|record| {
            matches!(record.key, Some([_, _, 0, 0 | 1, ..])) && record.value != Some(&MARKER_VALUE[..])
        });
        let Some(marker) = marker else { return self.put(batch.bytes) };
        let mut rebuilt = BatchBuilder::from_original(&batch.header)?;
        rebuilt.append_at(marker.offset, marker.timestamp, marker.key, Some(&MARKER_VALUE), &[])?;
        self.put(&rebuilt.build()?)
    }

    fn message(&mut self, message: &Batch<'_>) -> Result<(), RecordsError> {
        message.verify_crc()?;
        let header = &message.header;
        if header.is_wrapper() || header.timestamp_type() == TimestampType::LogAppendTime {
            self.flush()?;
            return self.put(&message.recompressed(header.compression()?, MAX_DECOMPRESSED)?);
        }
        let is_full = |(gathered, first): &(BatchBuilder, i64)| {
            gathered.uncompressed_len() + message.bytes.len() > LEGACY_BATCH_BYTES
                || i32::try_from(header.base_offset.saturating_sub(*first)).is_err()
        };
        if self.gathered.as_ref().is_some_and(is_full) {
            self.flush()?;
        }
        let (gathered, _) =
            self.gathered.get_or_insert_with(|| (BatchBuilder::new(header.base_offset), header.base_offset));
        for record in &message.records(MAX_DECOMPRESSED)? {
            let record = record?;
            gathered.append_at(record.offset, record.timestamp, record.key, record.value, &[])?;
        }
        Ok(())
    }
}
