//! Tests the basic guarantees of a log, one per test.

use std::{
    fs,
    os::unix::fs::FileExt,
    path::Path,
    sync::{
        Arc,
        atomic::{AtomicBool, Ordering},
    },
    thread,
};

use milena_test_support::{
    log::{
        NOW, append, append_in, batch, built, compressed, idempotent, last_batch, open, placed, read_all,
        scratch, start,
    },
    skip::skip_without,
};

use milena_records::{Batch, BatchBuilder, Compression};
use milena_storage::{
    EpochEnd, Log, LogConfig, OpenMode, Origin, ProducerError, StorageError, TimestampOffset,
};

fn small_segments() -> Arc<LogConfig> {
    Arc::new(LogConfig { segment_bytes: 1000, index_interval_bytes: 100, ..LogConfig::default() })
}

fn names(dir: &std::path::Path, suffix: &str) -> Vec<String> {
    let all = fs::read_dir(dir).unwrap().map(|entry| entry.unwrap().file_name().into_string().unwrap());
    let mut found: Vec<String> = all.filter(|name| name.ends_with(suffix)).collect();
    found.sort();
    found
}

#[test]
fn an_offset_within_a_batch_gives_the_whole_batch() {
    let dir = scratch();
    let mut log = Log::create(dir.path(), None, small_segments(), NOW).unwrap();
    for _ in 0..20 {
        append(&mut log, &batch(NOW, &[b"one", b"two", b"three"])).unwrap();
    }
    let reader = log.reader();
    for offset in 0..60 {
        let slice = reader.read(offset, 1, i64::MAX, true).unwrap();
        assert_eq!(slice.first_batch_base_offset, offset / 3 * 3);
        assert_eq!(last_batch(&slice.bytes).unwrap().last_offset(), offset / 3 * 3 + 2);
    }
    // A batch that spans the high watermark is not returned.
    assert!(reader.read(3, 1 << 20, 5, true).unwrap().bytes.is_empty());
    assert!(reader.read(60, 1 << 20, 99, true).unwrap().bytes.is_empty());
    assert!(reader.read(0, 1, 99, false).unwrap().bytes.is_empty());
    for offset in [-1, 61] {
        let error = reader.read(offset, 1, 99, true).unwrap_err();
        assert!(matches!(error, StorageError::OffsetOutOfRange { start: 0, end: 60, .. }), "{error}");
    }
}

#[test]
fn bytes_after_an_offset_are_estimated() {
    let dir = scratch();
    let mut log = Log::create(dir.path(), None, small_segments(), NOW).unwrap();
    let one = batch(NOW, &[b"one"]);
    for _ in 0..50 {
        append(&mut log, &one).unwrap();
    }
    let (reader, length) = (log.reader(), one.len() as u64);
    assert_eq!((reader.bytes_from(0), reader.bytes_from(50)), (50 * length, 0));
    for (offset, left) in (0..50).zip((1..=50).rev()) {
        let (estimate, exact) = (reader.bytes_from(offset), left * length);
        // `bytes_from` uses the index, so it may overestimate by the distance between index entries (100
        // bytes plus a batch), plus one more batch.
        assert!(
            estimate >= exact && estimate <= exact + 100 + 2 * length,
            "{offset}: {estimate} for {exact}"
        );
    }
}

#[test]
fn duplicates_are_detected_after_a_crash() {
    let dir = scratch();
    let config = small_segments();
    let mut log = Log::create(dir.path(), None, config.clone(), NOW).unwrap();
    let sent: Vec<_> = (0..30).map(|sequence| idempotent(9, 1, sequence, NOW, &[b"value"])).collect();
    let first: Vec<_> = sent.iter().map(|bytes| append(&mut log, bytes).unwrap()).collect();
    drop(log);
    let (mut log, report) = open(dir.path(), &config, start(OpenMode::SameBoot, 0, 0));
    assert!(!report.lost_bytes());
    for (bytes, before) in sent.iter().zip(&first).skip(25) {
        let again = append(&mut log, bytes).unwrap();
        assert!(again.duplicate);
        assert_eq!(again.base_offset, before.base_offset);
    }
    let error = append(&mut log, &idempotent(9, 1, 31, NOW, &[b"gap"])).unwrap_err();
    let expected = ProducerError::OutOfOrderSequence { producer_id: 9, expected: 30, got: 31 };
    assert!(matches!(error, StorageError::Producer(found) if found == expected), "{error}");
    assert_eq!(log.log_end_offset(), 30);
    append(&mut log, &idempotent(9, 1, 30, NOW, &[b"next"])).unwrap();
}

#[test]
fn producer_continues_after_a_crash_undoes_deletion() {
    let config = small_segments();
    for mode in [OpenMode::SameBoot, OpenMode::Recover] {
        let dir = scratch();
        let mut log = Log::create(dir.path(), None, config.clone(), NOW).unwrap();
        let sent: Vec<_> = (0..5).map(|sequence| idempotent(9, 1, sequence, NOW, &[b"value"])).collect();
        sent[..2].iter().for_each(|bytes| assert!(!append(&mut log, bytes).unwrap().duplicate));
        append(&mut log, &batch(NOW, &[b"kept"])).unwrap();
        append(&mut log, &batch(NOW, &[b"truncated"])).unwrap();
        log.delete_records(2).unwrap();
        // Truncation rebuilds the producer state, also from the batches below the log start offset.
        assert_eq!(log.truncate_to(3, NOW).unwrap(), 3);
        assert!(log.producers().knows_sequence(9));
        sent[2..4].iter().for_each(|bytes| assert!(!append(&mut log, bytes).unwrap().duplicate));
        drop(log);
        // Reopen with log start offset 0, as after a crash before the DeleteRecords was checkpointed.
        let (mut log, report) = open(dir.path(), &config, start(mode, 0, 0));
        assert!(!report.lost_bytes() && log.log_start_offset() == 0);
        for (bytes, offset) in sent.iter().zip([0, 1, 3, 4]) {
            let again = append(&mut log, bytes).unwrap();
            assert!(again.duplicate && again.base_offset == offset, "{mode:?}: {again:?}");
        }
        let next = append(&mut log, &sent[4]).unwrap();
        assert!(!next.duplicate && next.base_offset == 5, "{mode:?}: {next:?}");
    }
}

#[test]
fn producer_replay_skips_deleted_batches_if_one_is_damaged() {
    let dir = scratch();
    let mut log = Log::create(dir.path(), None, Arc::default(), NOW).unwrap();
    let sent = [0, 1, 2, 3, 4].map(|producer| idempotent(producer, 0, 0, NOW, &[&[7; 5000]]));
    sent.iter().for_each(|bytes| assert!(!append(&mut log, bytes).unwrap().duplicate));
    log.delete_records(3).unwrap();
    let segment = fs::File::options().write(true).open(dir.path().join("00000000000000000000.log")).unwrap();
    segment.write_all_at(&[0xff; 100], u64::try_from(sent[0].len()).unwrap()).unwrap();
    assert_eq!(log.truncate_to(4, NOW).unwrap(), 4);
    assert_eq!([0, 3].map(|producer| log.producers().knows_sequence(producer)), [false, true]);
}

#[test]
fn batch_dropped_by_power_loss_is_accepted_on_retry() {
    let config = small_segments();
    for recovery_point in [0, 3] {
        let dir = scratch();
        let mut log = Log::create(dir.path(), None, config.clone(), NOW).unwrap();
        let sent: Vec<_> = (0..3).map(|sequence| idempotent(9, 1, sequence, NOW, &[b"value"])).collect();
        sent.iter().for_each(|bytes| assert!(!append(&mut log, bytes).unwrap().duplicate));
        // Closing writes a producer snapshot that covers all 3 batches. It survives the simulated power loss
        // below, but the last batch does not.
        log.close_clean().unwrap();
        assert_eq!(names(dir.path(), ".snapshot"), ["00000000000000000003.snapshot"]);
        drop(log);
        let segment = dir.path().join("00000000000000000000.log");
        let left = sent[0].len() + sent[1].len();
        fs::File::options().write(true).open(segment).unwrap().set_len(left as u64).unwrap();
        let (mut log, _) = open(dir.path(), &config, start(OpenMode::Recover, recovery_point, 0));
        assert_eq!(log.log_end_offset(), 2);
        assert!(append(&mut log, &sent[1]).unwrap().duplicate);
        let again = append(&mut log, &sent[2]).unwrap();
        assert!(!again.duplicate && again.base_offset == 2, "{again:?}");
    }
}

#[test]
fn segments_roll_by_size_and_time_as_in_kafka() {
    let dir = scratch();
    let config = Arc::new(LogConfig { segment_bytes: 1000, segment_ms: 60_000, ..LogConfig::default() });
    let mut log = Log::create(dir.path(), None, config, NOW).unwrap();
    let size = batch(NOW, &[&[0; 200]]).len();
    for _ in 0..1000 / size + 1 {
        append(&mut log, &batch(NOW, &[&[0; 200]])).unwrap();
    }
    assert_eq!(names(dir.path(), ".log").len(), 2);
    // The age is measured in record timestamps, from the segment's first batch.
    append(&mut log, &batch(NOW + 60_000, &[b"in time"])).unwrap();
    assert_eq!(names(dir.path(), ".log").len(), 2);
    append(&mut log, &batch(NOW + 60_001, &[b"late"])).unwrap();
    assert_eq!(names(dir.path(), ".log").len(), 3);
    // Each sealed segment has its indexes, and each new segment has a snapshot at its base offset.
    assert_eq!(names(dir.path(), ".timeindex").len(), 2);
    assert_eq!(names(dir.path(), ".snapshot").len(), 2);
    let error = append(&mut log, &batch(NOW, &[&[0; 1000]])).unwrap_err();
    assert!(matches!(error, StorageError::BatchTooLarge { limit: 1000, .. }), "{error}");
}

#[test]
fn coordinator_batch_may_exceed_the_segment_size() {
    let (dir, copy) = (scratch(), scratch());
    let config = Arc::new(LogConfig { segment_bytes: 1000, ..LogConfig::default() });
    let mut log = Log::create(dir.path(), None, config.clone(), NOW).unwrap();
    append(&mut log, &batch(NOW, &[b"before"])).unwrap();
    let large = batch(NOW, &[&[7; 3000]]);
    log.append(&Batch::parse(&large).unwrap(), Origin::Coordinator, 0, NOW).unwrap();
    append(&mut log, &batch(NOW, &[b"after"])).unwrap();
    assert_eq!(names(dir.path(), ".log").len(), 3, "the large batch has its own segment");
    let all = read_all(&log, 0, 100);
    let mut follower = Log::create(copy.path(), None, config.clone(), NOW).unwrap();
    follower.append_as_follower(&all, NOW).unwrap();
    assert_eq!(read_all(&follower, 0, 1 << 20), all);
    drop(log);
    let (log, _) = open(dir.path(), &config, start(OpenMode::Recover, 0, 0));
    assert_eq!(read_all(&log, 0, 1 << 20), all);
}

#[test]
fn retention_by_time_reaches_the_active_segment_but_not_beyond_the_high_watermark() {
    let dir = scratch();
    let config = Arc::new(LogConfig { segment_bytes: 1000, retention_ms: 1000, ..LogConfig::default() });
    let mut log = Log::create(dir.path(), None, config, NOW).unwrap();
    for _ in 0..30 {
        append(&mut log, &batch(NOW, &[&[0; 100]])).unwrap();
    }
    assert_eq!(log.retention(NOW + 1000, 30).unwrap().segments(), 0);
    let bases: Vec<i64> = names(dir.path(), ".log").iter().map(|name| name[..20].parse().unwrap()).collect();
    let garbage = log.retention(NOW + 1001, bases[2]).unwrap();
    assert_eq!((garbage.segments(), log.log_start_offset()), (2, bases[2]));
    assert!(!names(dir.path(), ".deleted").is_empty());
    garbage.remove().unwrap();
    log.retention(NOW + 1001, 30).unwrap().remove().unwrap();
    assert_eq!((log.log_start_offset(), log.log_end_offset(), log.size_in_bytes()), (30, 30, 0));
    assert_eq!(names(dir.path(), ".log").len(), 1);
    assert!(names(dir.path(), ".deleted").is_empty());
    append(&mut log, &batch(NOW, &[b"on it goes"])).unwrap();
    assert_eq!(last_batch(&read_all(&log, 30, 100)).unwrap().base_offset, 30);
}

#[test]
fn corruption_missed_by_recovery_is_reported_and_never_served() {
    let dir = scratch();
    let config = Arc::new(LogConfig::default());
    let mut log = Log::create(dir.path(), None, config.clone(), NOW).unwrap();
    for _ in 0..10 {
        append(&mut log, &batch(NOW, &[b"precious"])).unwrap();
    }
    let point = log.close_clean().unwrap();
    let path = dir.path().join("00000000000000000000.log");
    let at = fs::metadata(&path).unwrap().len() / 2 - 4;
    fs::File::options().write(true).open(&path).unwrap().write_all_at(b"?", at).unwrap();
    let (log, report) = open(dir.path(), &config, start(OpenMode::Clean, point, 0));
    assert!(!report.lost_bytes());
    assert_eq!(log.log_end_offset(), 10);
    let reader = log.reader();
    assert!(!reader.read(0, 100, 10, true).unwrap().bytes.is_empty());
    let error = reader.read(0, 1 << 20, 10, true).unwrap_err();
    assert!(matches!(error, StorageError::Corrupt { .. }), "{error}");
    assert!(!reader.read(9, 1 << 20, 10, true).unwrap().bytes.is_empty());
}

#[test]
fn corrupt_index_is_detected_and_rebuilt() {
    let dir = scratch();
    let config = small_segments();
    let mut log = Log::create(dir.path(), None, config.clone(), NOW).unwrap();
    for _ in 0..40 {
        append(&mut log, &batch(NOW, &[b"value"])).unwrap();
    }
    let expected = read_all(&log, 0, 1 << 20);
    let point = log.close_clean().unwrap();
    for name in names(dir.path(), ".index") {
        // Overwrite the offset index with entries that are in order, so they look valid, but point to no
        // batch.
        let wrong: Vec<u8> =
            (0..3u32).flat_map(|n| [n.to_be_bytes(), (n * 7 + 1).to_be_bytes()].concat()).collect();
        fs::write(dir.path().join(name), wrong).unwrap();
    }
    let (log, report) = open(dir.path(), &config, start(OpenMode::Clean, point, 0));
    assert!(!report.lost_bytes(), "{report:?}");
    for offset in (0..40).rev() {
        let slice = log.reader().read(offset, 1, 40, true).unwrap();
        assert_eq!(last_batch(&slice.bytes).unwrap().base_offset, offset);
    }
    assert_eq!(read_all(&log, 0, 1 << 20), expected);
}

#[test]
fn offsets_are_found_by_time_in_compressed_batches_too() {
    let dir = scratch();
    let mut log = Log::create(dir.path(), None, small_segments(), NOW).unwrap();
    for (codec, at) in [Compression::None, Compression::Zstd, Compression::Lz4].into_iter().zip(0..) {
        let bytes = compressed(codec, NOW + at * 100, &[&[1; 300], &[2; 300], &[3; 300]]);
        append_in(&mut log, &bytes, 5).unwrap();
    }
    let reader = log.reader();
    let found = |offset, timestamp| Some(TimestampOffset { offset, timestamp, leader_epoch: Some(5) });
    assert_eq!(reader.offset_for_timestamp(0).unwrap(), found(0, NOW));
    assert_eq!(reader.offset_for_timestamp(NOW + 101).unwrap(), found(4, NOW + 101));
    assert_eq!(reader.offset_for_timestamp(NOW + 103).unwrap(), found(6, NOW + 200));
    assert_eq!(reader.offset_for_timestamp(NOW + 203).unwrap(), None);
    assert_eq!(reader.max_timestamp().unwrap(), found(8, NOW + 202));
    log.delete_records(5).unwrap();
    assert_eq!(reader.offset_for_timestamp(0).unwrap(), found(5, NOW + 102));
    assert_eq!(reader.earliest(), TimestampOffset { offset: 5, timestamp: -1, leader_epoch: Some(5) });
    assert_eq!(reader.latest().offset, 9);
}

#[test]
fn follower_keeps_the_leaders_offsets_and_epochs() {
    let dir = scratch();
    let mut log = Log::create(dir.path(), None, small_segments(), NOW).unwrap();
    // Compaction has left gaps.
    let sent = [placed(&batch(NOW, &[b"a"]), 3, 1), placed(&batch(NOW, &[b"b"]), 9, 4)].concat();
    let info = log.append_as_follower(&sent, NOW).unwrap().unwrap();
    assert_eq!((info.base_offset, info.last_offset, log.log_end_offset()), (3, 9, 10));
    assert_eq!(read_all(&log, 0, 1 << 20), sent);
    assert_eq!(log.epoch_end_offset(2), Some(EpochEnd { epoch: 1, end_offset: 9 }));
    let error = log.append_as_follower(&sent, NOW).unwrap_err();
    assert!(matches!(error, StorageError::UnexpectedOffset { expected: 10, got: 3 }), "{error}");
    let mut damaged = placed(&batch(NOW, &[b"c"]), 10, 4);
    *damaged.last_mut().unwrap() ^= 1;
    assert!(matches!(log.append_as_follower(&damaged, NOW), Err(StorageError::Records(_))));
    assert_eq!(log.append_as_follower(&sent[..40], NOW).unwrap(), None);
    assert_eq!(log.log_end_offset(), 10);
}

/// A follower that appends many batches in one call gets the same segments as one that appends them one by
/// one. This holds even if the valid batches in that call are followed by a corrupt batch.
#[test]
fn bulk_follower_append_equals_single_appends() {
    let old = NOW - 10_000_000;
    let config = Arc::new(LogConfig {
        segment_bytes: 1000,
        segment_ms: 60_000,
        index_interval_bytes: 100,
        index_size_max_bytes: 64,
        ..LogConfig::default()
    });
    // Segments roll because of their size, their index size and their age.
    let batches: Vec<Vec<u8>> = (0..60)
        .map(|index: u8| {
            let value = vec![index; if index < 30 { 10 } else { usize::from(index) * 7 }];
            let at = if index % 20 == 19 { old } else { NOW };
            placed(&batch(at, &[&value]), i64::from(index), i32::from(index / 25))
        })
        .collect();
    let (one, all) = (scratch(), scratch());
    let mut log = Log::create(one.path(), None, config.clone(), NOW).unwrap();
    for batch in &batches {
        log.append_as_follower(batch, NOW).unwrap();
    }
    drop(log);
    let mut log = Log::create(all.path(), None, config.clone(), NOW).unwrap();
    let mut damaged = batches[59].clone();
    *damaged.last_mut().unwrap() ^= 1;
    let sent = [batches[..59].concat(), damaged].concat();
    assert!(matches!(log.append_as_follower(&sent, NOW), Err(StorageError::Records(_))));
    assert_eq!(log.log_end_offset(), 59, "the batches before the corrupt one are appended");
    log.append_as_follower(&batches[59], NOW).unwrap();
    drop(log);
    let names = |dir: &Path| names(dir, ".log");
    assert!(names(one.path()).len() > 5);
    assert_eq!(names(all.path()), names(one.path()));
    for name in names(one.path()) {
        assert_eq!(fs::read(all.path().join(&name)).unwrap(), fs::read(one.path().join(&name)).unwrap());
    }
    let (log, report) = open(all.path(), &config, start(OpenMode::Recover, 0, 0));
    assert!(!report.lost_bytes());
    assert_eq!(read_all(&log, 0, 300), batches.concat());
}

#[test]
fn offsets_far_apart_go_to_segments_of_their_own() {
    let dir = scratch();
    let config = Arc::new(LogConfig::default());
    let mut log = Log::create(dir.path(), None, config.clone(), NOW).unwrap();
    let far = i64::from(i32::MAX) + 17;
    let sent = [placed(&batch(NOW, &[b"near"]), 0, 0), placed(&batch(NOW, &[b"far"]), far, 0)].concat();
    log.append_as_follower(&sent, NOW).unwrap();
    assert_eq!(names(dir.path(), ".log").len(), 2);
    drop(log);
    let (log, report) = open(dir.path(), &config, start(OpenMode::Recover, 0, 0));
    assert!(!report.lost_bytes());
    assert_eq!((log.log_end_offset(), read_all(&log, 0, 10)), (far + 1, sent));
}

#[test]
fn a_transaction_holds_the_stable_offset_across_a_kill() {
    let dir = scratch();
    let config = small_segments();
    let mut log = Log::create(dir.path(), None, config.clone(), NOW).unwrap();
    append(&mut log, &batch(NOW, &[b"before"])).unwrap();
    append(&mut log, &built(BatchBuilder::new(0).producer(5, 0, 0).transactional(), NOW, &[b"in"])).unwrap();
    assert_eq!(log.producers().first_undecided_offset(), Some(1));
    drop(log);
    let (mut log, _) = open(dir.path(), &config, start(OpenMode::SameBoot, 0, 0));
    assert_eq!(log.producers().first_undecided_offset(), Some(1));
    let mut marker = BatchBuilder::new(0).producer(5, 0, -1).transactional().control();
    marker.append(NOW, Some(&[0, 0, 0, 1]), Some(&[0, 0, 0, 0, 0, 8]), &[]).unwrap();
    let marker = marker.build().unwrap();
    log.append(&Batch::parse(&marker).unwrap(), Origin::Coordinator, 0, NOW).unwrap();
    assert_eq!(log.producers().first_undecided_offset(), None);
    assert_eq!(log.producers().active().next().unwrap().coordinator_epoch, 8);
    drop(log);
    let (log, _) = open(dir.path(), &config, start(OpenMode::Recover, 0, 0));
    assert_eq!(log.producers().first_undecided_offset(), None);
}

#[test]
fn closed_log_rejects_writes_and_deleted_log_rejects_reads() {
    let dir = scratch();
    let mut log = Log::create(dir.path(), None, small_segments(), NOW).unwrap();
    let bytes = batch(NOW, &[b"value"]);
    append(&mut log, &bytes).unwrap();
    log.close_clean().unwrap();
    assert!(matches!(append(&mut log, &bytes), Err(StorageError::Closed { .. })));
    assert!(!log.reader().read(0, 1, 1, true).unwrap().bytes.is_empty());
    let _ = log.delete();
    assert!(matches!(log.reader().read(0, 1, 1, true), Err(StorageError::Deleted { .. })));
}

#[test]
fn readers_see_whole_batches_in_order_while_the_log_grows_and_shrinks() {
    let dir = scratch();
    let config = Arc::new(LogConfig {
        segment_bytes: 20_000,
        index_interval_bytes: 200,
        retention_bytes: 60_000,
        ..LogConfig::default()
    });
    let mut log = Log::create(dir.path(), None, config, NOW).unwrap();
    let done = Arc::new(AtomicBool::new(false));
    let readers: Vec<_> = (0..2)
        .map(|_| {
            let (reader, done) = (log.reader(), done.clone());
            thread::spawn(move || {
                let (mut next, mut seen) = (0, 0u64);
                while !done.load(Ordering::Acquire) || next < reader.log_end_offset() {
                    match reader.read(next, 5000, i64::MAX, true) {
                        Ok(slice) => {
                            for batch in milena_records::Batches::new(&slice.bytes) {
                                let batch = batch.unwrap();
                                batch.verify_crc().unwrap();
                                assert_eq!(batch.header.base_offset, next);
                                next = batch.header.next_offset();
                                seen += 1;
                            }
                        }
                        Err(StorageError::OffsetOutOfRange { start, .. }) => next = next.max(start),
                        Err(error) => panic!("{error}"),
                    }
                }
                seen
            })
        })
        .collect();
    for round in 0..3000 {
        append(&mut log, &batch(NOW + round, &[b"some value", &[b'x'; 100]])).unwrap();
        if round % 100 == 0 {
            log.retention(NOW, log.log_end_offset()).unwrap().remove().unwrap();
            log.close_idle_files();
        }
    }
    done.store(true, Ordering::Release);
    for reader in readers {
        assert!(reader.join().unwrap() > 0);
    }
}

#[test]
fn idle_logs_hold_no_file_descriptors() {
    if skip_without("/proc") {
        return;
    }
    let open_files = |dir: &std::path::Path| {
        let links =
            fs::read_dir("/proc/self/fd").unwrap().filter_map(|entry| fs::read_link(entry.ok()?.path()).ok());
        links.filter(|target| target.starts_with(dir)).count()
    };
    let dir = scratch();
    let path = dir.path().canonicalize().unwrap();
    let config = small_segments();
    let mut log = Log::create(&path, None, config.clone(), NOW).unwrap();
    assert_eq!(open_files(&path), 0);
    for _ in 0..30 {
        append(&mut log, &batch(NOW, &[&[0; 100]])).unwrap();
    }
    log.close_idle_files();
    log.close_idle_files();
    assert_eq!(open_files(&path), 0);
    append(&mut log, &batch(NOW, &[b"it goes on"])).unwrap();
    drop(log);
    let (log, _) = open(&path, &config, start(OpenMode::Recover, 0, 0));
    assert_eq!(open_files(&path), 0);
    assert_eq!(last_batch(&read_all(&log, 0, 1000)).unwrap().base_offset, 30);
}
