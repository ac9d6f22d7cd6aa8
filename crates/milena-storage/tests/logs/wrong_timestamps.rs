//! Tests batches stored by older releases: compressed, with whatever maximum timestamp the producer put in
//! the header.

use std::{path::Path, sync::Arc};

use milena_test_support::log::{NOW, append, open, scratch, start};
use milena_test_support::random::Random;

use milena_records::{BatchBuilder, Compression, HEADER_LEN, TimestampType, restamped_header};
use milena_storage::{Log, LogConfig, LogDir, OpenMode, Owner, TopicPartition, ids};

const DAY: i64 = 24 * 3_600_000;
const CODECS: [Compression; 4] =
    [Compression::Gzip, Compression::Snappy, Compression::Lz4, Compression::Zstd];
const MODES: [OpenMode; 3] = [OpenMode::Clean, OpenMode::SameBoot, OpenMode::Recover];

/// The maximum timestamp that a producer writes in the batch header.
#[derive(Clone, Copy, Debug, PartialEq)]
enum HeaderTimestamp {
    /// The true maximum of the records' timestamps.
    Right,
    /// No timestamp, as with Sarama before 1.45.1.
    Nothing,
    /// A timestamp that is older than the true maximum. KafkaJS writes this, because it considers only the
    /// records that have an explicit timestamp.
    Older,
}

/// Appends a batch of 2 records. The second has the timestamp `time`.
fn append_with_header(log: &mut Log, says: HeaderTimestamp, codec: Compression, sequence: i32, time: i64) {
    let first = if says == HeaderTimestamp::Older { time - 30 * DAY } else { time - 1 };
    let mut builder = BatchBuilder::new(0).compression(codec).producer(7, 0, sequence);
    builder.append(first, Some(b"key"), Some(&[0; 90]), &[]).unwrap();
    builder.append(time, Some(b"key"), Some(&[1; 90]), &[]).unwrap();
    let bytes = builder.build().unwrap();
    let said = match says {
        HeaderTimestamp::Right => time,
        HeaderTimestamp::Nothing => -1,
        HeaderTimestamp::Older => first,
    };
    let header = restamped_header(&bytes, TimestampType::CreateTime, said).unwrap();
    append(log, &[&header.to_bytes(), &bytes[HEADER_LEN..]].concat()).unwrap();
}

/// Writes 3 batches 1 second apart, closes the log cleanly, and reopens it in `mode`.
fn stored(dir: &Path, codec: Compression, says: HeaderTimestamp, mode: OpenMode) -> Log {
    let config = Arc::new(LogConfig { retention_ms: 7 * DAY, ..LogConfig::default() });
    let mut log = Log::create(dir, None, config.clone(), NOW).unwrap();
    for (batch, time) in (0..3).zip((NOW..).step_by(1_000)) {
        append_with_header(&mut log, says, codec, batch * 2, time);
    }
    log.close_clean().unwrap();
    drop(log);
    open(dir, &config, start(mode, 0, 0)).0
}

fn each_case(check: impl Fn(Log, &str)) {
    for codec in CODECS {
        for says in [HeaderTimestamp::Nothing, HeaderTimestamp::Older] {
            for mode in MODES {
                let dir = scratch();
                check(stored(dir.path(), codec, says, mode), &format!("{codec}, {says:?}, {mode:?}"));
            }
        }
    }
}

#[test]
fn retention_uses_record_timestamps() {
    each_case(|mut log, case| {
        let newest = NOW + 2_000;
        log.reader().prepare_retention(newest + 7 * DAY, 7 * DAY).unwrap();
        assert_eq!(log.retention(newest + 7 * DAY, 6).unwrap().segments(), 0, "{case}");
        assert_eq!(log.retention(newest + 7 * DAY + 1, 6).unwrap().segments(), 1, "{case}");
    });
}

#[test]
fn retention_reads_no_records_only_while_timestamps_are_checked() {
    let folder = scratch();
    let dir = LogDir::open(folder.path(), Owner { cluster_id: None, node_id: 0 }).unwrap();
    assert!(dir.has_checked_timestamps());
    let config = Arc::new(LogConfig { retention_ms: 7 * DAY, ..LogConfig::default() });
    for (index, are_checked) in [(0, true), (1, false)] {
        dir.set_checked_timestamps(are_checked).unwrap();
        let partition = TopicPartition::new("old", index);
        let mut log = dir.create_log(&partition, ids::random(), config.clone(), NOW).unwrap();
        append_with_header(&mut log, HeaderTimestamp::Older, Compression::Gzip, 0, NOW);
        assert_eq!(log.retention(NOW, 2).unwrap().segments(), usize::from(are_checked));
        assert_eq!(dir.has_checked_timestamps(), are_checked);
    }
}

#[test]
fn timestamp_lookups_use_record_timestamps() {
    each_case(|log, case| {
        let reader = log.reader();
        let found =
            |time| reader.offset_for_timestamp(time).unwrap().map(|found| (found.offset, found.timestamp));
        assert_eq!(found(NOW), Some((1, NOW)), "{case}");
        assert_eq!(found(NOW + 2_000), Some((5, NOW + 2_000)), "{case}");
        assert_eq!(found(NOW + 2_001), None, "{case}");
        assert_eq!(reader.max_timestamp().unwrap().map(|newest| newest.offset), Some(5), "{case}");
    });
}

#[test]
fn producer_without_header_timestamps_does_not_expire_early() {
    for codec in CODECS {
        for mode in MODES {
            let dir = scratch();
            let mut log = stored(dir.path(), codec, HeaderTimestamp::Nothing, mode);
            log.expire_producers(i64::MIN, NOW + DAY / 2);
            assert_eq!(log.producers().len(), 1, "{codec}, {mode:?}");
            log.expire_producers(i64::MIN, NOW + 2 * DAY);
            assert!(log.producers().is_empty());
        }
    }
}

#[test]
fn timestamp_lookups_work_with_mixed_headers() {
    let mut random = Random::new(1);
    let mut draw = |count| random.below(count);
    for mode in MODES {
        let dir = scratch();
        let config =
            Arc::new(LogConfig { segment_bytes: 4_000, index_interval_bytes: 300, ..LogConfig::default() });
        let mut log = Log::create(dir.path(), None, config.clone(), NOW).unwrap();
        for (batch, time) in (0..100).zip((NOW..).step_by(10)) {
            let says = [HeaderTimestamp::Right, HeaderTimestamp::Nothing, HeaderTimestamp::Older][draw(3)];
            append_with_header(&mut log, says, CODECS[draw(4)], batch * 2, time);
        }
        log.close_clean().unwrap();
        drop(log);
        let reader = open(dir.path(), &config, start(mode, 0, 0)).0.reader();
        for (batch, time) in (0..100).zip((NOW..).step_by(10)) {
            let found = reader.offset_for_timestamp(time).unwrap().map(|found| found.offset);
            assert_eq!(found, Some(batch * 2 + 1), "{mode:?}, {}", time - NOW);
        }
    }
}
