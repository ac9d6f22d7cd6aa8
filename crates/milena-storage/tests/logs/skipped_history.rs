//! Tests where a log is shortened for a new replica, and what that replica knows about producers.

use std::{
    fs::File,
    path::Path,
    sync::Arc,
    time::{Duration, UNIX_EPOCH},
};

use milena_storage::{Log, LogConfig, OpenMode};
use milena_test_support::log::{NOW, append, idempotent, open, scratch, start};

const MINUTE_MS: i64 = 60_000;

fn tiered() -> Arc<LogConfig> {
    Arc::new(LogConfig { tiered: true, ..LogConfig::default() })
}

fn create(dir: &Path) -> Log {
    Log::create(dir, None, tiered(), NOW).unwrap()
}

/// Appends one batch of 2 records per minute for 10 minutes until `NOW`, and rolls after the fourth. The timestamps are
/// `delay_ms` older than the writes.
fn written_for_10_minutes(dir: &Path, delay_ms: i64) -> Log {
    let mut log = create(dir);
    for minute in 0..10 {
        let written_ms = NOW - i64::from(9 - minute) * MINUTE_MS;
        append(&mut log, &idempotent(9, 1, 2 * minute, written_ms - delay_ms, &[b"a", b"b"])).unwrap();
        let segment = dir.join(format!("{:020}.log", log.reader().active_segment().base_offset));
        File::open(segment)
            .unwrap()
            .set_modified(UNIX_EPOCH + Duration::from_millis(written_ms as u64))
            .unwrap();
        if minute == 3 {
            log.roll(NOW).unwrap();
        }
    }
    log
}

#[test]
fn segment_is_cut_at_the_batch_that_may_be_recent() {
    let dir = scratch();
    let reader = written_for_10_minutes(dir.path(), 0).reader();
    let since_ms = NOW - 2 * MINUTE_MS;
    let found = [2, 14, 15].map(|old_end| reader.first_batch_written_since(since_ms, old_end, 20).unwrap());
    assert_eq!(found, [8, 14, 14]);
    assert_eq!(reader.first_batch_written_since(NOW - 60 * MINUTE_MS, 0, 20).unwrap(), 0);
}

#[test]
fn old_timestamps_do_not_make_recent_writes_old() {
    let dir = scratch();
    let mut log = written_for_10_minutes(dir.path(), 60 * MINUTE_MS);
    append(&mut log, &idempotent(10, 1, 0, NOW, &[b"current"])).unwrap();
    let modified = UNIX_EPOCH + Duration::from_millis(NOW as u64);
    File::open(dir.path().join(format!("{:020}.log", 8))).unwrap().set_modified(modified).unwrap();
    assert_eq!(log.reader().first_batch_written_since(NOW - 2 * MINUTE_MS, 0, 21).unwrap(), 8);
}

#[test]
fn idle_log_keeps_its_last_committed_batch() {
    let dir = scratch();
    let reader = written_for_10_minutes(dir.path(), 0).reader();
    let found = [20, 12, 0].map(|up_to| reader.first_batch_written_since(NOW + MINUTE_MS, 0, up_to).unwrap());
    assert_eq!(found, [18, 10, 0]);
}

#[test]
fn replica_that_starts_within_a_segment_recognizes_earlier_batches() {
    let dirs = [scratch(), scratch()];
    let batches: Vec<_> = (0..4).map(|sequence| idempotent(9, 1, sequence, NOW, &[b"value"])).collect();
    let mut leader = create(dirs[0].path());
    for batch in &batches {
        append(&mut leader, batch).unwrap();
    }
    leader.roll(NOW).unwrap();

    let mut new = create(dirs[1].path());
    new.truncate_fully_and_start_at(2, NOW).unwrap();
    new.add_earlier_producers(&leader.producers_at(4), NOW);
    new.append_as_follower(&leader.reader().read(2, 1 << 20, 4, true).unwrap().bytes, NOW).unwrap();
    let retried: Vec<_> = batches.iter().map(|batch| append(&mut new, batch).unwrap().base_offset).collect();
    assert_eq!((retried, new.log_end_offset()), (vec![0, 1, 2, 3], 4));
}

#[test]
fn empty_log_still_lacks_its_producers_after_a_clean_restart() {
    let dir = scratch();
    let mut log = create(dir.path());
    log.truncate_fully_and_start_at(7, NOW).unwrap();
    log.close_clean().unwrap();
    let (log, _) = open(dir.path(), &tiered(), start(OpenMode::Clean, 7, 7));
    assert_eq!((log.log_end_offset(), log.lacks_producers_before()), (7, Some(7)));
}
