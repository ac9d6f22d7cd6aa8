//! Tests that retries of a producer's last 5 batches are recognized however its state is reloaded.

use std::{
    fs,
    ops::Range,
    path::{Path, PathBuf},
    sync::Arc,
};

use milena_storage::{Log, LogDirs, OpenMode, Owner, ProducerError, StorageError, TopicPartition, ids};
use milena_test_support::log::{
    NOW, append, batch, idempotent, in_transaction, open, read_all, scratch, start,
};

fn send(log: &mut Log, sequence: i32) -> Result<i64, StorageError> {
    append(log, &idempotent(9, 1, sequence, NOW, &[b"value"])).map(|info| info.base_offset)
}

fn write(log: &mut Log, sequences: Range<i32>) {
    for sequence in sequences {
        send(log, sequence).unwrap();
    }
}

/// Creates a log with 8 batches, whose sequence numbers equal their offsets.
fn filled(dir: &Path) -> Log {
    let mut log = Log::create(dir, None, Arc::default(), NOW).unwrap();
    write(&mut log, 0..8);
    log
}

fn reopen(dir: &Path, mode: OpenMode) -> Log {
    open(dir, &Arc::default(), start(mode, 8, 0)).0
}

/// Returns the sequence numbers whose retries are acknowledged at their original offsets.
fn recognized(log: &mut Log) -> Vec<i32> {
    let end = log.log_end_offset();
    let found =
        (0..end as i32).filter(|it| send(log, *it).is_ok_and(|offset| offset == i64::from(*it))).collect();
    assert_eq!(log.log_end_offset(), end, "a retry was appended");
    found
}

fn file(dir: &Path, offset: i64) -> PathBuf {
    dir.join(format!("{offset:020}.recent-batches.tmp"))
}

/// Returns the offsets in the names of the files with recent batches, also of those that await their removal.
fn file_offsets(dir: &Path) -> Vec<i64> {
    let names = fs::read_dir(dir).unwrap().map(|entry| entry.unwrap().file_name().into_string().unwrap());
    let mut offsets: Vec<_> = names
        .filter(|name| name.contains("recent-batches"))
        .map(|name| name[..20].parse().unwrap())
        .collect();
    offsets.sort_unstable();
    offsets
}

#[test]
fn clean_restarts_keep_all_batches() {
    let dir = scratch();
    filled(dir.path()).close_clean().unwrap();
    reopen(dir.path(), OpenMode::Clean).close_clean().unwrap();
    let mut log = reopen(dir.path(), OpenMode::Clean);
    assert_eq!(recognized(&mut log), [3, 4, 5, 6, 7]);
    write(&mut log, 8..9);
    log.close_clean().unwrap();
    assert_eq!(recognized(&mut reopen(dir.path(), OpenMode::Clean)), [4, 5, 6, 7, 8]);
    assert_eq!(file_offsets(dir.path()), [9]);
}

#[test]
fn crash_and_truncation_after_a_roll_keep_all_batches() {
    let dir = scratch();
    let mut log = filled(dir.path());
    log.roll(NOW).unwrap();
    write(&mut log, 8..10);
    drop(log);
    let mut log = reopen(dir.path(), OpenMode::SameBoot);
    assert_eq!(recognized(&mut log), [5, 6, 7, 8, 9]);
    log.truncate_to(8, NOW).unwrap();
    assert_eq!(recognized(&mut log), [3, 4, 5, 6, 7]);
    log.truncate_to(6, NOW).unwrap();
    assert_eq!(recognized(&mut log), [1, 2, 3, 4, 5]);
    assert!(file_offsets(dir.path()).is_empty());
}

#[test]
fn power_loss_that_empties_the_file_keeps_all_batches() {
    for filler_bytes in [10, 900_000] {
        let dir = scratch();
        let mut log = Log::create(dir.path(), None, Arc::default(), NOW).unwrap();
        for _ in 0..6 {
            append(&mut log, &batch(NOW, &[&vec![0; filler_bytes]])).unwrap();
        }
        write(&mut log, 6..9);
        log.roll(NOW).unwrap();
        write(&mut log, 9..11);
        log.roll(NOW).unwrap();
        drop(log);
        fs::write(file(dir.path(), 11), b"").unwrap();
        let mut log = open(dir.path(), &Arc::default(), start(OpenMode::Recover, 11, 0)).0;
        assert_eq!(recognized(&mut log), [6, 7, 8, 9, 10]);
    }
}

#[test]
fn batches_outlive_their_segment_and_files_go_with_their_snapshots() {
    let dir = scratch();
    let mut log = filled(dir.path());
    log.roll(NOW).unwrap();
    write(&mut log, 8..10);
    log.roll(NOW).unwrap();
    log.delete_records(10).unwrap();
    log.retention(NOW, 10).unwrap().remove().unwrap();
    assert_eq!(file_offsets(dir.path()), [10]);
    drop(log);
    assert_eq!(recognized(&mut reopen(dir.path(), OpenMode::SameBoot)), [5, 6, 7, 8, 9]);

    fs::remove_file(dir.path().join(format!("{:020}.snapshot", 10))).unwrap();
    reopen(dir.path(), OpenMode::SameBoot);
    assert!(file_offsets(dir.path()).is_empty());
}

#[test]
fn file_of_another_snapshot_acknowledges_nothing() {
    let dir = scratch();
    filled(dir.path()).close_clean().unwrap();
    let stale = fs::read(file(dir.path(), 8)).unwrap();
    // Another program replaces the records, and takes a snapshot with the same offset and the same last batch.
    let mut log = reopen(dir.path(), OpenMode::Clean);
    log.truncate_to(0, NOW).unwrap();
    for sequence in 0..7 {
        append(&mut log, &idempotent(10, 1, sequence, NOW, &[b"other"])).unwrap();
    }
    write(&mut log, 7..8);
    log.close_clean().unwrap();
    fs::write(file(dir.path(), 8), stale).unwrap();
    assert_eq!(recognized(&mut reopen(dir.path(), OpenMode::Clean)), [7]);
}

#[test]
fn other_records_with_a_transactions_sequence_number_are_no_retry() {
    let dir = scratch();
    let mut log = Log::create(dir.path(), None, Arc::default(), NOW).unwrap();
    for sequence in 0..2 {
        append(&mut log, &in_transaction(9, sequence, &[b"value"])).unwrap();
    }
    log.close_clean().unwrap();
    let mut log = reopen(dir.path(), OpenMode::Clean);
    assert!(append(&mut log, &in_transaction(9, 0, &[b"value"])).unwrap().duplicate);
    let error = append(&mut log, &in_transaction(9, 0, &[b"other"])).unwrap_err();
    assert!(matches!(error, StorageError::Producer(ProducerError::UnknownProducerId { .. })), "{error}");
}

#[test]
fn move_to_another_directory_keeps_all_batches() {
    let root = scratch();
    let paths = ["a", "b"].map(|name| root.path().join(name));
    let dirs = LogDirs::open(&paths, Owner { cluster_id: None, node_id: 0 }).unwrap();
    let [from, to] = dirs.opened() else { panic!() };
    let (tp, id) = (TopicPartition::new("sample", 0), ids::random());
    let mut log = from.create_log(&tp, id, Arc::default(), NOW).unwrap();
    write(&mut log, 0..8);
    let mut future = to.create_future(&tp, id, Arc::default(), NOW).unwrap();
    future.append_as_follower(&read_all(&log, 0, 1 << 20), NOW).unwrap();
    assert_eq!(recognized(&mut to.adopt_future(&mut future, &tp, from, NOW).unwrap()), [3, 4, 5, 6, 7]);
}
