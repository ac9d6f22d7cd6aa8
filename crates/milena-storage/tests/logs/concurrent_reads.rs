//! Reads that race with compaction or retention return correct results.

use std::{path::Path, sync::Arc, thread};

use milena_test_support::log::NOW;

use milena_records::{Batch, BatchBuilder, Batches};
use milena_storage::{CleanerLimits, Log, LogConfig, LogReader, Origin, StorageError};

const SEGMENTS: i64 = 8;
/// Offsets per segment: a record, its abort marker, and a record outside any transaction.
const OFFSETS: i64 = 3;
const END: i64 = SEGMENTS * OFFSETS;
const ROUNDS: usize = 50;

/// Returns a log with one aborted transaction in each segment.
fn log_with_aborted_transactions(dir: &Path) -> Log {
    let config = LogConfig { cleanup_compact: true, ..LogConfig::default() };
    let mut log = Log::create(&dir.join("topic-0"), None, Arc::new(config), NOW).unwrap();
    for producer in 0..SEGMENTS {
        let transactional = |sequence| BatchBuilder::new(0).producer(producer, 0, sequence).transactional();
        for mut batch in [transactional(0), transactional(-1).control(), BatchBuilder::new(0)] {
            batch.append(NOW, Some(&[0; 4]), Some(&[0; 6]), &[]).unwrap();
            log.append(&Batch::parse(&batch.build().unwrap()).unwrap(), Origin::Coordinator, 0, NOW).unwrap();
        }
        log.roll(NOW).unwrap();
    }
    log.flush().unwrap();
    log
}

/// Reads like a `read_committed` consumer, and checks that it can recognize every aborted record.
fn read_committed(reader: &LogReader, offset: i64) -> Result<(), StorageError> {
    let bytes = reader.read(offset, 1 << 20, END, true)?.bytes;
    let aborted = reader.aborted_in_read(offset, bytes.len(), END)?;
    for batch in Batches::new(&bytes).map(Result::unwrap) {
        let header = &batch.header;
        let has_records = batch.records(1 << 20).unwrap().iter().next().is_some();
        if header.is_transactional() && !header.is_control() && has_records {
            assert!(aborted.iter().any(|one| one.producer_id == header.producer_id), "{header:?} is exposed");
        }
    }
    Ok(())
}

/// Calls `read` with the base offset of each segment in turn until `change` has finished.
fn race(change: impl FnOnce() + Send, read: impl Fn(i64)) {
    thread::scope(|scope| {
        let writer = scope.spawn(change);
        (0..SEGMENTS).cycle().take_while(|_| !writer.is_finished()).for_each(|index| read(index * OFFSETS));
    });
}

#[test]
fn reads_succeed_while_compacted_segments_are_installed() {
    for _ in 0..ROUNDS {
        let dir = tempfile::tempdir().unwrap();
        let mut log = log_with_aborted_transactions(dir.path());
        let reader = log.reader();
        let cleaned = log.clean_task(NOW, END).unwrap().unwrap().run(&CleanerLimits::default(), &()).unwrap();
        // The second call drops the cached transaction indexes.
        (0..2).for_each(|_| log.close_idle_files());
        race(
            || log.install(cleaned).unwrap().remove().unwrap(),
            |offset| {
                read_committed(&reader, offset).unwrap();
                assert!(reader.offset_for_timestamp(NOW).unwrap().is_some());
            },
        );
        assert!(reader.was_cleaned() && !reader.is_damaged());
    }
}

#[test]
fn batches_that_grow_after_a_read_do_not_hide_aborted_transactions() {
    let dir = tempfile::tempdir().unwrap();
    let config = LogConfig { cleanup_compact: true, index_interval_bytes: 1, ..LogConfig::default() };
    let mut log = Log::create(&dir.path().join("topic-0"), None, Arc::new(config), NOW).unwrap();
    // A delete horizon makes the timestamp of each tombstone longer.
    let mut tombstones = BatchBuilder::new(0);
    for key in 0..1000u16 {
        tombstones.append(NOW, Some(&key.to_be_bytes()), None, &[]).unwrap();
    }
    let transactional = |sequence| BatchBuilder::new(0).producer(1, 0, sequence).transactional();
    for mut batch in [tombstones, BatchBuilder::new(0), transactional(0), transactional(-1).control()] {
        batch.append(NOW, Some(&[0; 4]), Some(&[0; 6]), &[]).unwrap();
        log.append(&Batch::parse(&batch.build().unwrap()).unwrap(), Origin::Coordinator, 0, NOW).unwrap();
    }
    log.roll(NOW).unwrap();
    log.flush().unwrap();
    let (reader, end) = (log.reader(), log.log_end_offset());
    let read_len = || reader.read(0, 1 << 20, end, true).unwrap().bytes.len();
    let len = read_len();
    let cleaned = log.clean_task(NOW, end).unwrap().unwrap().run(&CleanerLimits::default(), &()).unwrap();
    log.install(cleaned).unwrap().remove().unwrap();
    assert!(read_len() > len + 1000);
    assert_eq!(reader.aborted_in_read(0, len, end).unwrap().len(), 1);
}

#[test]
fn records_deleted_after_a_read_do_not_look_committed() {
    let dir = tempfile::tempdir().unwrap();
    let mut log = log_with_aborted_transactions(dir.path());
    let len = log.reader().read(0, 1 << 20, END, true).unwrap().bytes.len();
    log.delete_records(END).unwrap();
    log.retention(NOW, END).unwrap().remove().unwrap();
    let aborted = log.reader().aborted_in_read(0, len, END);
    assert!(matches!(aborted, Err(StorageError::OffsetOutOfRange { .. })), "{aborted:?}");
}
