//! Tests that records written by a newer release, as found after a downgrade, are not treated as corruption.

use std::{collections::BTreeMap, fs, path::Path, sync::Arc};

use milena_test_support::log::{NOW, append, batch, scratch, start};

use milena_storage::{Log, LogConfig, LogDir, OpenMode, Owner, StorageError, TopicPartition};
use uuid::Uuid;

const OWNER: Owner<'_> = Owner { cluster_id: None, node_id: 1 };
const MAGIC_AT: usize = 16;

fn config() -> Arc<LogConfig> {
    Arc::new(LogConfig { index_interval_bytes: 100, ..LogConfig::default() })
}

fn content(dir: &Path) -> BTreeMap<String, Vec<u8>> {
    let files = fs::read_dir(dir).unwrap().map(|entry| entry.unwrap().path());
    files
        .map(|path| (path.file_name().unwrap().to_str().unwrap().to_owned(), fs::read(path).unwrap()))
        .collect()
}

#[test]
fn log_with_newer_format_is_rejected_and_unchanged() {
    for mode in [OpenMode::Clean, OpenMode::SameBoot, OpenMode::Recover] {
        for (segments, newer) in [(1, 1), (1, 4), (3, 2)] {
            let folder = scratch();
            let dir = folder.path().join("sample-0");
            let mut log = Log::create(&dir, None, config(), NOW).unwrap();
            let mut len = 0;
            for number in 0..segments * 10 {
                if number % 10 == 0 {
                    log.roll(NOW).unwrap();
                }
                len = batch(NOW, &[b"value"]).len();
                append(&mut log, &batch(NOW, &[b"value"])).unwrap();
            }
            log.close_clean().unwrap();
            drop(log);
            let last = dir.join(format!("{:020}.log", (segments - 1) * 10));
            let mut bytes = fs::read(&last).unwrap();
            for number in 10 - newer..10 {
                bytes[number * len + MAGIC_AT] = 3;
            }
            fs::write(&last, bytes).unwrap();
            fs::write(dir.join("00000000000000000000.log.deleted"), "pending deletion").unwrap();
            let before = content(&dir);
            let refused = Log::open(&dir, config(), start(mode, 0, 0), NOW).unwrap_err();
            assert!(matches!(refused, StorageError::NewerFormat { format: 3, .. }), "{mode:?}: {refused}");
            let text = refused.to_string();
            assert!(text.contains(last.to_str().unwrap()) && text.contains("format 3"), "{text}");
            assert!(content(&dir) == before, "{mode:?}, {segments} segments: files were modified");
        }
    }
}

#[test]
fn the_rest_of_the_directory_is_served() {
    let folder = scratch();
    let [newer, other] = ["newer", "other"].map(|name| TopicPartition::new(name, 0));
    let dir = LogDir::open(folder.path(), OWNER).unwrap();
    for (tp, id) in [(&newer, 1), (&other, 2)] {
        let mut log = dir.create_log(tp, Uuid::from_u128(id), config(), NOW).unwrap();
        for _ in 0..9 {
            append(&mut log, &batch(NOW, &[b"value"])).unwrap();
        }
    }
    dir.write_log_start_offsets([(&newer, 5), (&other, 0)].into_iter()).unwrap();
    dir.write_high_watermarks([(&newer, 9), (&other, 9)].into_iter()).unwrap();
    dir.mark_recovered().unwrap();
    drop(dir);
    let path = folder.path().join("newer-0/00000000000000000000.log");
    let mut bytes = fs::read(&path).unwrap();
    let last = bytes.len() / 9 * 8;
    bytes[last + MAGIC_AT] = 3;
    fs::write(&path, &bytes).unwrap();
    for _ in 0..2 {
        let dir = LogDir::open(folder.path(), OWNER).unwrap();
        assert_eq!(dir.open_mode(), OpenMode::SameBoot, "nothing is missing");
        assert!(matches!(dir.open_log(&newer, config(), NOW), Err(StorageError::NewerFormat { .. })));
        let (log, _) = dir.open_log(&other, config(), NOW).unwrap();
        assert_eq!((log.log_end_offset(), dir.high_watermark(&other)), (9, 9));
        dir.mark_recovered().unwrap();
    }
    bytes[last + MAGIC_AT] = 2;
    fs::write(&path, &bytes).unwrap();
    let dir = LogDir::open(folder.path(), OWNER).unwrap();
    let (log, report) = dir.open_log(&newer, config(), NOW).unwrap();
    assert!(!report.lost_bytes(), "{report:?}");
    assert_eq!((log.log_start_offset(), log.log_end_offset(), dir.high_watermark(&newer)), (5, 9, 9));
}
