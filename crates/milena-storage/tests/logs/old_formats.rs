//! Tests logs with legacy messages from before Kafka 0.11 (2017) introduced record batches. Kafka still reads
//! them, so Milena must too.

use std::{fs, path::Path, sync::Arc};

use milena_test_support::log::{NOW, append_in, batch, messages, open, read_all, scratch, start};

use milena_records::{Batch, Batches, Compression, MessageFormat};
use milena_storage::{CleanerLimits, Log, LogConfig, OpenMode, StorageError};

const MODES: [OpenMode; 3] = [OpenMode::Clean, OpenMode::SameBoot, OpenMode::Recover];
const CODECS: [Compression; 4] =
    [Compression::None, Compression::Gzip, Compression::Snappy, Compression::Lz4];
/// Number of records per segment.
const SEGMENT: i64 = 40;

fn config() -> Arc<LogConfig> {
    Arc::new(LogConfig { index_interval_bytes: 200, ..LogConfig::default() })
}

/// Writes one segment per format, each using all codecs, with records 1 ms apart. Returns all bytes written.
fn written(dir: &Path, formats: &[Option<MessageFormat>]) -> Vec<u8> {
    fs::create_dir_all(dir).unwrap();
    let (mut offset, mut all) = (0, Vec::new());
    for format in formats {
        let (base, mut segment) = (offset, Vec::new());
        for codec in CODECS {
            let values: Vec<Vec<u8>> = (offset..offset + 10).map(|at| format!("value {at}").into()).collect();
            let values: Vec<&[u8]> = values.iter().map(Vec::as_slice).collect();
            segment.extend(match format {
                Some(format) => messages(*format, codec, offset, NOW + offset, &values).to_vec(),
                None => milena_test_support::log::placed(&batch(NOW + offset, &values), offset, 3),
            });
            offset += 10;
        }
        fs::write(dir.join(format!("{base:020}.log")), &segment).unwrap();
        all.extend(segment);
    }
    all
}

const V0: Option<MessageFormat> = Some(MessageFormat::V0);
const V1: Option<MessageFormat> = Some(MessageFormat::V1);

/// Returns the offset, timestamp and value of each record.
fn records(bytes: &[u8]) -> Vec<(i64, i64, String)> {
    let batches = Batches::new(bytes).map(Result::unwrap);
    let records = batches.flat_map(|batch: Batch<'_>| {
        batch.verify_crc().unwrap();
        let records = batch.records(1 << 20).unwrap();
        let records = records.iter().map(Result::unwrap);
        let text = |value: Option<&[u8]>| String::from_utf8(value.unwrap_or_default().to_vec()).unwrap();
        records.map(|record| (record.offset, record.timestamp, text(record.value))).collect::<Vec<_>>()
    });
    records.collect()
}

#[test]
fn every_open_mode_keeps_and_reads_legacy_messages() {
    for formats in [&[V0][..], &[V1], &[V0, V1], &[V0, V1, None], &[V1, V0]] {
        for mode in MODES {
            let folder = scratch();
            let dir = folder.path().join("sample-0");
            let all = written(&dir, formats);
            let end = SEGMENT * i64::try_from(formats.len()).unwrap();
            for start_number in 0..2 {
                let (mut log, report) = open(&dir, &config(), start(mode, end, 0));
                assert!(!report.lost_bytes(), "{formats:?}, {mode:?}: {report:?}");
                assert_eq!((report.log_end_offset, log.log_start_offset()), (end, 0));
                assert_eq!(read_all(&log, 0, 500), all, "{formats:?}, {mode:?}, start {start_number}");
                for offset in 0..end {
                    let slice = log.reader().read(offset, 1, i64::MAX, true).unwrap();
                    let found = records(&slice.bytes);
                    assert!(found.iter().any(|(at, ..)| *at == offset), "{formats:?}: {offset} in {found:?}");
                }
                log.close_clean().unwrap();
            }
        }
    }
}

#[test]
fn startup_after_clean_shutdown_verifies_nothing() {
    let folder = scratch();
    let dir = folder.path().join("sample-0");
    written(&dir, &[V0, V1]);
    open(&dir, &config(), start(OpenMode::Recover, 0, 0)).0.close_clean().unwrap();
    let (_, report) = open(&dir, &config(), start(OpenMode::Clean, 80, 0));
    assert_eq!(report.verified_bytes, 0);
}

/// Some clients assume that a whole response has the format of its first entry.
#[test]
fn response_does_not_mix_messages_and_batches() {
    let folder = scratch();
    let dir = folder.path().join("sample-0");
    let old = written(&dir, &[V1]);
    let (mut log, _) = open(&dir, &config(), start(OpenMode::Clean, 40, 0));
    for _ in 0..3 {
        append_in(&mut log, &batch(NOW, &[b"new"]), 0).unwrap();
    }
    let locate = |offset| log.reader().locate(offset, 1 << 20, i64::MAX, true).unwrap().unwrap();
    let first = locate(0);
    assert_eq!((first.read().unwrap().unwrap().to_vec(), first.next_offset), (old, 40));
    assert_eq!(locate(40).next_offset, 43);
    assert_eq!(locate(25).first_batch_base_offset, 20, "a compressed message begins with its first record");
}

#[test]
fn timestamps_and_retention_work_for_legacy_messages() {
    let folder = scratch();
    let dir = folder.path().join("sample-0");
    written(&dir, &[V0, V1]);
    let (mut log, _) = open(&dir, &config(), start(OpenMode::Clean, 80, 0));
    let found = |log: &Log, time| {
        log.reader().offset_for_timestamp(time).unwrap().map(|found| (found.offset, found.timestamp))
    };
    assert_eq!(found(&log, 0), Some((40, NOW + 40)), "magic 0 has no timestamps");
    assert_eq!(found(&log, NOW + 57), Some((57, NOW + 57)), "within a compressed message");
    assert_eq!(found(&log, NOW + 80), None);
    assert_eq!(log.reader().max_timestamp().unwrap().map(|found| found.offset), Some(79));

    assert_eq!(log.delete_records(45).unwrap(), 45);
    assert_eq!(log.retention(NOW, 80).unwrap().segments(), 1);
    assert_eq!(log.log_start_offset(), 45);
    assert!(matches!(log.reader().read(44, 1, 80, true), Err(StorageError::OffsetOutOfRange { .. })));
    let week = 7 * 24 * 3_600_000;
    assert_eq!(log.retention(NOW + week, 80).unwrap().segments(), 0, "a recent record retains the segment");
}

#[test]
fn truncation_ends_at_a_message_boundary() {
    for format in [V0, V1] {
        for offset in 0..40 {
            let folder = scratch();
            let dir = folder.path().join("sample-0");
            let all = written(&dir, &[format]);
            let (mut log, _) = open(&dir, &config(), start(OpenMode::Clean, 40, 0));
            // The first 10 messages are not compressed.
            let end = if offset < 10 { offset } else { offset / 10 * 10 };
            assert_eq!(log.truncate_to(offset, NOW).unwrap(), end, "truncated to {offset}");
            let left = read_all(&log, 0, 1 << 20);
            assert!(all.starts_with(&left) && records(&left).len() == usize::try_from(end).unwrap());
        }
    }
}

#[test]
fn legacy_messages_are_replicated_unchanged() {
    let folder = scratch();
    let all = written(&folder.path().join("leader-0"), &[V0, V1, None]);
    let (leader, _) = open(&folder.path().join("leader-0"), &config(), start(OpenMode::Clean, 120, 0));
    let mut follower = Log::create(&folder.path().join("follower-0"), None, config(), NOW).unwrap();
    while follower.log_end_offset() < leader.log_end_offset() {
        let at = follower.log_end_offset();
        let slice = leader.reader().locate(at, 700, i64::MAX, true).unwrap().unwrap();
        follower.append_as_follower(&slice.read().unwrap().unwrap(), NOW).unwrap().unwrap();
        assert_eq!(follower.log_end_offset(), slice.next_offset);
    }
    assert_eq!(read_all(&follower, 0, 1 << 20), all);
    let ends = |log: &Log| [0, 2, 3, 4].map(|epoch| log.epoch_end_offset(epoch));
    assert_eq!(ends(&follower), ends(&leader));
    assert_eq!(leader.epoch_end_offset(2).map(|end| end.end_offset), Some(80), "older than all epochs");
    assert_eq!((leader.epoch_at(79), leader.epoch_at(80)), (None, Some(3)));
}

#[test]
fn compaction_converts_modified_messages_to_batches() {
    for format in [V0, V1] {
        let folder = scratch();
        let dir = folder.path().join("sample-0");
        fs::create_dir_all(&dir).unwrap();
        let format = format.unwrap();
        let keyed = |offset: i64, codec, records: &[(&str, Option<&str>)]| {
            let mut batch = milena_records::BatchBuilder::new(offset).compression(codec);
            for (key, value) in records {
                batch.append(NOW, Some(key.as_bytes()), value.map(str::as_bytes), &[]).unwrap();
            }
            milena_records::down_convert(&batch.build().unwrap(), format, 0, 1 << 20).unwrap()
        };
        let segment = [
            keyed(0, Compression::None, &[("a", Some("1")), ("b", Some("1"))]),
            keyed(2, Compression::Gzip, &[("a", Some("2")), ("c", Some("1")), ("d", Some("1"))]),
            keyed(5, Compression::Lz4, &[("e", Some("1"))]),
            keyed(6, Compression::None, &[("c", None)]),
        ]
        .concat();
        fs::write(dir.join("00000000000000000000.log"), segment).unwrap();
        let config = Arc::new(LogConfig {
            cleanup_compact: true,
            cleanup_delete: false,
            delete_retention_ms: 1000,
            min_cleanable_dirty_millionths: 0,
            ..LogConfig::default()
        });
        let (mut log, _) = open(&dir, &config, start(OpenMode::Clean, 7, 0));
        let mut clean = |now_ms| {
            append_in(&mut log, &batch(NOW, &[b"x"]), 0).unwrap();
            log.roll(now_ms).unwrap();
            let task = log.clean_task(now_ms, log.log_end_offset()).unwrap().unwrap();
            let cleaned = task.run(&CleanerLimits::default(), &()).unwrap();
            log.install(cleaned).unwrap().remove().unwrap();
            records(&read_all(&log, 0, 1 << 20))
                .into_iter()
                .map(|(offset, _, value)| (offset, value))
                .filter(|(_, value)| value != "x")
                .collect::<Vec<_>>()
        };
        let [b, a, d, e, c] =
            [(1, "1"), (2, "2"), (4, "1"), (5, "1"), (6, "")].map(|(at, value)| (at, value.to_owned()));
        assert_eq!(
            clean(NOW),
            [b.clone(), a.clone(), d.clone(), e.clone(), c],
            "{format:?}: the tombstone of c is retained"
        );
        assert_eq!(clean(NOW + 2000), [b, a, d, e], "{format:?}: the expired tombstone is removed");
        let (again, report) = open(&dir, &config, start(OpenMode::Recover, 0, 0));
        assert!(!report.lost_bytes(), "{report:?}");
        assert_eq!(again.log_end_offset(), 9);
    }
}
