//! The file that supplements a snapshot in Kafka's format, which has only each producer's last batch, with all batches
//! that a producer may retry.
//!
//! It holds the version, a CRC-32C of the rest, the first bytes of its snapshot, and fixed-size entries. Those bytes
//! include the snapshot's CRC, so the file does not apply to a snapshot that another program has written.

use milena_records::{BatchChecksum, crc32c};

use super::{
    ProducerState,
    entry::BatchMetadata,
    snapshot::{CRC_END, Cursor, with_version_and_crc},
};

const VERSION: i16 = 1;
/// The stored checksum of a batch whose checksum is unknown. No real batch has that many bytes of records.
const NO_CHECKSUM: [u32; 3] = [u32::MAX; 3];

impl ProducerState {
    /// Serializes the batches of the producers that have more than one. `snapshot` is the result of
    /// [`ProducerState::to_snapshot`]. Returns `None` if the snapshot has every batch.
    pub(crate) fn to_recent_batches(&self, snapshot: &[u8]) -> Option<Vec<u8>> {
        let mut body = snapshot.get(..CRC_END)?.to_vec();
        for (producer_id, entry) in self.producers.iter().filter(|(_, entry)| entry.batches().len() > 1) {
            for batch in entry.batches() {
                body.extend(producer_id.to_be_bytes());
                body.extend(batch.last_sequence.to_be_bytes());
                body.extend(batch.last_offset.to_be_bytes());
                body.extend(batch.offset_delta.to_be_bytes());
                body.extend(batch.timestamp.to_be_bytes());
                let checksum = batch.checksum.map_or(NO_CHECKSUM, BatchChecksum::to_parts);
                body.extend(checksum.into_iter().flat_map(u32::to_be_bytes));
            }
        }
        (body.len() > CRC_END).then(|| with_version_and_crc(VERSION, &body))
    }

    /// Adds the batches in `file` to a state that was just parsed from `snapshot`. Returns `false` and changes nothing
    /// if the file is corrupt or belongs to another snapshot.
    pub(crate) fn restore_recent_batches(&mut self, file: &[u8], snapshot: &[u8]) -> bool {
        let Some(batches) = parse(file, snapshot) else { return false };
        for own in batches.chunk_by(|one, next| one.0 == next.0) {
            // The producer may have expired.
            if let Some(entry) = own.first().and_then(|(producer_id, _)| self.producers.get_mut(producer_id))
            {
                entry.restore_batches(own.iter().map(|(_, batch)| *batch));
            }
        }
        true
    }
}

/// Returns each batch with its producer ID.
fn parse(file: &[u8], snapshot: &[u8]) -> Option<Vec<(i64, BatchMetadata)>> {
    let mut cursor = Cursor(file);
    let version = i16::from_be_bytes(cursor.take()?);
    let crc = u32::from_be_bytes(cursor.take()?);
    if version != VERSION || crc != crc32c(cursor.0) || !snapshot.starts_with(&cursor.take::<CRC_END>()?) {
        return None;
    }
    let mut batches = Vec::new();
    while !cursor.0.is_empty() {
        batches.push(read_batch(&mut cursor)?);
    }
    Some(batches)
}

fn read_batch(cursor: &mut Cursor<'_>) -> Option<(i64, BatchMetadata)> {
    let producer_id = i64::from_be_bytes(cursor.take()?);
    let last_sequence = i32::from_be_bytes(cursor.take()?);
    let last_offset = i64::from_be_bytes(cursor.take()?);
    let offset_delta = i32::from_be_bytes(cursor.take()?);
    let timestamp = i64::from_be_bytes(cursor.take()?);
    let parts = [cursor.take()?, cursor.take()?, cursor.take()?].map(u32::from_be_bytes);
    let checksum = (parts != NO_CHECKSUM).then(|| BatchChecksum::from_parts(parts));
    Some((producer_id, BatchMetadata { last_sequence, last_offset, offset_delta, timestamp, checksum }))
}

#[cfg(test)]
mod tests {
    use milena_records::{BatchBuilder, BatchHeader};
    use proptest::{prelude::*, sample::Index};

    use super::*;
    use crate::{Check, Origin};

    fn header(sequence: i32) -> BatchHeader {
        let mut batch = BatchBuilder::new(0).producer(7, 0, sequence);
        batch.append(5, None, Some(b"value"), &[]).unwrap();
        BatchHeader::parse(&batch.build().unwrap()).unwrap()
    }

    /// Returns the snapshot and the file of a producer with 2 batches.
    fn files() -> (Vec<u8>, Vec<u8>) {
        let mut state = ProducerState::default();
        state.update(&header(0), 10);
        state.update(&header(1), 20);
        let snapshot = state.to_snapshot();
        let file = state.to_recent_batches(&snapshot).unwrap();
        (snapshot, file)
    }

    #[test]
    fn version_1_is_stable() {
        let (snapshot, file) = files();
        let mut body = snapshot[..6].to_vec();
        for (sequence, offset) in [(0, 10), (1, 20)] {
            let checksum = BatchChecksum::of(&header(sequence)).to_parts();
            let fields = [0, 7, sequence.cast_unsigned(), 0, offset, 0, 0, 5];
            body.extend(fields.into_iter().chain(checksum).flat_map(u32::to_be_bytes));
        }
        assert_eq!(file, [&[0, 1][..], &crc32c(&body).to_be_bytes(), &body].concat());
    }

    proptest! {
        #![proptest_config(ProptestConfig::with_cases(100))]

        #[test]
        fn damaged_file_acknowledges_nothing(byte: Index, flip in 1..=255_u8, is_cut: bool) {
            let (snapshot, mut file) = files();
            let at = byte.index(file.len());
            file[at] ^= flip;
            if is_cut {
                file.truncate(at);
            }
            let mut state = ProducerState::from_snapshot(&snapshot, 0, i64::MAX).unwrap();
            prop_assert!(!state.restore_recent_batches(&file, &snapshot));
            prop_assert!(state.check(&header(0), Origin::Client).is_err());
            prop_assert_eq!(state.check(&header(2), Origin::Client), Ok(Check::New));
        }
    }
}
