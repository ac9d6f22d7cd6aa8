//! Tests that a remote segment is read like a local one.

use std::{io, path::Path, sync::Arc};

use milena_storage::{LogReader, RemoteSegment, SegmentSource, StorageError};
use milena_test_support::log::{NOW, batch, placed, scratch};

#[derive(Debug)]
struct InMemory(Vec<u8>);

impl SegmentSource for InMemory {
    fn read_range(&self, position: u64, len: usize, buffer: &mut Vec<u8>) -> io::Result<usize> {
        let rest = &self.0[position as usize..];
        let range = &rest[..len.min(rest.len())];
        buffer.extend_from_slice(range);
        Ok(range.len())
    }
}

fn batch_at(offset: i64) -> Vec<u8> {
    placed(&batch(NOW + offset, &[&[7; 500]]), offset, 0)
}

fn reader_of(bytes: Vec<u8>, index_dir: &Path) -> LogReader {
    RemoteSegment { offsets: 100..200, size: bytes.len() as u64, source: Arc::new(InMemory(bytes)) }
        .into_reader(index_dir)
}

#[test]
fn batches_are_found_by_offset_and_by_time() {
    let dir = scratch();
    let reader = reader_of((100..200).flat_map(batch_at).collect(), dir.path());
    for offset in [100, 157, 199] {
        assert_eq!(reader.read(offset, 1, 200, true).unwrap().bytes, batch_at(offset));
        assert_eq!(reader.offset_for_timestamp(NOW + offset).unwrap().unwrap().offset, offset);
    }
    assert!(matches!(reader.read(99, 1, 200, true), Err(StorageError::OffsetOutOfRange { .. })));
}

#[test]
fn damage_is_found() {
    let mut bytes: Vec<u8> = (100..200).flat_map(batch_at).collect();
    *bytes.last_mut().unwrap() ^= 1;
    let dir = scratch();
    assert!(matches!(
        reader_of(bytes, dir.path()).read(199, 1, 200, true),
        Err(StorageError::Corrupt { .. })
    ));
}
