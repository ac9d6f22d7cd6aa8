//! Tests directories that Apache Kafka compacted and did not shut down cleanly. Its cleaner leaves offset
//! gaps at the ends of segments.

use milena_test_support::log::{NOW, batch, placed, scratch, start};

use milena_storage::{LogConfig, LogDir, LogDirs, OpenMode, Owner, TopicPartition};

const OWNER: Owner<'_> = Owner { cluster_id: None, node_id: 1 };

/// Writes segments at offsets 0, 10 and 20, each with one batch of 2 records, as if compaction had removed
/// the rest.
fn write_segments(partition: &std::path::Path) {
    std::fs::create_dir_all(partition).unwrap();
    for base_offset in [0, 10, 20] {
        let bytes = placed(&batch(NOW, &[b"one", b"two"]), base_offset, 0);
        std::fs::write(partition.join(format!("{base_offset:020}.log")), bytes).unwrap();
    }
}

#[test]
fn gaps_from_kafkas_cleaner_are_not_truncated() {
    let folder = scratch();
    let tp = TopicPartition::new("compacted", 0);
    write_segments(&folder.path().join("compacted-0"));
    std::fs::create_dir(folder.path().join("__cluster_metadata-0")).unwrap();
    let dir = LogDir::open(folder.path(), OWNER).unwrap();
    assert_eq!(dir.open_mode(), OpenMode::Recover, "there is no clean shutdown marker");
    let config = LogConfig { cleanup_compact: true, ..LogConfig::default() };
    let (log, report) = dir.open_log(&tp, config.into(), NOW).unwrap();
    assert!(!report.lost_bytes(), "{report:?}");
    assert_eq!(log.log_end_offset(), 22);
    for (offset, found) in [(0, 0), (2, 10), (11, 10), (12, 20), (21, 20)] {
        let slice = log.reader().read(offset, 1 << 20, i64::MAX, true).unwrap();
        assert_eq!(slice.first_batch_base_offset, found, "at {offset}");
    }
}

/// Kafka's compaction leaves offset gaps, which recovery must accept in all of a broker's log directories.
/// That includes directories without Kafka's metadata log, which is in at most one of them.
#[test]
fn gaps_are_kept_in_a_directory_without_kafkas_metadata() {
    for with_metadata in [true, false] {
        let folder = scratch();
        let paths = ["first", "second"].map(|name| folder.path().join(name));
        let tp = TopicPartition::new("compacted", 0);
        write_segments(&paths[1].join("compacted-0"));
        let metadata = paths[0].join(if with_metadata { "__cluster_metadata-0" } else { "other" });
        std::fs::create_dir_all(metadata).unwrap();
        let config: std::sync::Arc<LogConfig> =
            LogConfig { cleanup_compact: true, ..LogConfig::default() }.into();
        for start in ["first startup", "later startup, which relies on the state saved by the first"] {
            let dirs = LogDirs::open(&paths, OWNER).unwrap();
            let dir = &dirs.opened()[1];
            assert_eq!(dir.open_mode(), OpenMode::Recover);
            let (log, report) = dir.open_log(&tp, config.clone(), NOW).unwrap();
            assert_eq!((log.log_end_offset(), report.lost_bytes()), (22, false), "{start}: {report:?}");
        }
    }
}

/// Apache Kafka accepts a shutdown as clean only if the clean shutdown marker in every directory has the
/// broker epoch that Kafka assigned.
#[test]
fn kafka_finds_its_broker_epoch_in_all_directories() {
    let folder = scratch();
    let paths = ["new", "first", "second"].map(|name| folder.path().join(name));
    let marker = |epoch: i64| format!("{{\"version\":0,\"brokerEpoch\":{epoch}}}");
    for path in &paths[1..] {
        std::fs::create_dir_all(path.join("sample-0")).unwrap();
        std::fs::write(path.join(".kafka_cleanshutdown"), marker(77)).unwrap();
    }
    std::fs::create_dir(paths[1].join("__cluster_metadata-0")).unwrap();
    for epoch in [1, 100] {
        let dirs = LogDirs::open(&paths, OWNER).unwrap();
        dirs.opened().iter().for_each(|dir| dir.mark_clean_shutdown(epoch).unwrap());
        for path in &paths {
            let found = std::fs::read_to_string(path.join(".kafka_cleanshutdown")).unwrap();
            assert_eq!(found, marker(77), "{}", path.display());
        }
    }
}

#[test]
fn without_kafka_a_gap_means_data_loss() {
    let folder = scratch();
    let partition = folder.path().join("sample-0");
    write_segments(&partition);
    let opened = milena_test_support::log::open(
        &partition,
        &LogConfig::default().into(),
        start(OpenMode::Recover, 0, 0),
    );
    assert_eq!(opened.0.log_end_offset(), 2);
    assert!(opened.1.lost_bytes());
}
