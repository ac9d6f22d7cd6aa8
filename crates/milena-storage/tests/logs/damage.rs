//! Corruption in the middle of a log: corrupt batches are never served, and those before and after them stay
//! readable.

use std::{os::unix::fs::FileExt, path::Path, sync::Arc};

use milena_test_support::log::{NOW, append, batch, last_batch, open, scratch, start};

use milena_storage::{Log, LogConfig, LogReader, OpenMode, StorageError};

const BATCHES: i64 = 100;

fn config() -> Arc<LogConfig> {
    Arc::new(LogConfig { index_interval_bytes: 1000, ..LogConfig::default() })
}

/// Writes and closes a log of 100 single-record batches. Returns their positions.
fn written(dir: &Path) -> Vec<u64> {
    let mut log = Log::create(dir, None, config(), NOW).unwrap();
    let mut positions = Vec::new();
    for number in 0..BATCHES {
        positions.push(log.size_in_bytes());
        append(&mut log, &batch(NOW + number, &[&[number as u8; 100]])).unwrap();
    }
    log.close_clean().unwrap();
    positions
}

/// Flips a byte of the segment.
fn flip(dir: &Path, position: u64) {
    let path = dir.join("00000000000000000000.log");
    let file = std::fs::OpenOptions::new().read(true).write(true).open(path).unwrap();
    let mut byte = [0];
    file.read_exact_at(&mut byte, position).unwrap();
    file.write_all_at(&[byte[0] ^ 0x55], position).unwrap();
}

/// Returns the offsets at which reads fail as corrupt. Asserts that every other offset returns its own batch.
fn refused(reader: &LogReader) -> Vec<i64> {
    let refused = |offset: &i64| match reader.read(*offset, 1, i64::MAX, true) {
        Ok(slice) => {
            let found = last_batch(&slice.bytes).unwrap();
            assert_eq!(found.base_offset, *offset);
            assert_eq!(slice.bytes.last(), Some(&0), "the record ends with its header count");
            false
        }
        Err(StorageError::Corrupt { .. }) => true,
        Err(error) => unreachable!("{error}"),
    };
    (0..BATCHES).filter(refused).collect()
}

#[test]
fn corrupt_record_loses_only_its_batch() {
    let dir = scratch();
    let path = dir.path().join("sample-0");
    let positions = written(&path);
    flip(&path, positions[50] + 90);
    for mode in [OpenMode::Clean, OpenMode::SameBoot] {
        // After a process crash (`SameBoot`), recovery verifies the end of the log. This log is so small that
        // the check reaches the corrupt batch.
        let (log, report) = open(&path, &config(), start(mode, BATCHES, 0));
        if mode == OpenMode::Clean {
            assert_eq!(refused(&log.reader()), [50]);
            assert_eq!(refused(&log.reader()), [50], "same result on a second read");
        } else {
            assert!(
                report.lost_bytes() && report.below_recovery_point,
                "must be reported as corruption: {report:?}"
            );
        }
    }
}

#[test]
fn corrupt_header_loses_batches_up_to_the_next_index_entry() {
    for field in [8, 16, 20] {
        // The corrupted bytes are in the batch's length, magic byte and CRC.
        let dir = scratch();
        let path = dir.path().join("sample-0");
        let positions = written(&path);
        flip(&path, positions[50] + field);
        let (log, _) = open(&path, &config(), start(OpenMode::Clean, BATCHES, 0));
        let lost = refused(&log.reader());
        assert!(lost.contains(&50) && lost.len() < 10, "byte {field}: {lost:?}");
        assert_eq!(refused(&log.reader()), lost, "byte {field}, second read");
        assert_eq!(log.log_end_offset(), BATCHES);
    }
}

#[test]
fn tail_read_returns_no_corrupt_batch() {
    let dir = scratch();
    let mut log = Log::create(dir.path(), None, config(), NOW).unwrap();
    let one = batch(NOW, &[b"one"]);
    for _ in 0..2 {
        append(&mut log, &one).unwrap();
    }
    let read = || log.reader().read_tail(1, 1000, i64::MAX).map(|(bytes, next)| (bytes.len(), next));
    let len = log.size_in_bytes() / 2;
    // Nothing protects the leader epoch in bytes 12 to 15.
    for position in (0..12).chain(16..len) {
        assert_eq!(read(), Some((one.len(), 2)));
        flip(dir.path(), len + position);
        assert_eq!(read(), None, "byte {position}");
        flip(dir.path(), len + position);
    }
}
