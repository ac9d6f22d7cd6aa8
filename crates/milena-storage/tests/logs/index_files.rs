//! Tests the index files that a shutdown writes for a short segment.

use std::{fs, path::Path, sync::Arc};

use milena_test_support::log::{NOW, append, batch, open, scratch, start};

use milena_storage::{Log, LogConfig, OpenMode};

/// Returns the sorted file names in a directory.
fn names(dir: &Path) -> Vec<String> {
    let all = fs::read_dir(dir).unwrap().map(|entry| entry.unwrap().file_name().into_string().unwrap());
    let mut found: Vec<String> = all.collect();
    found.sort();
    found
}

/// Returns the paths of the first segment's two index files.
fn index_files(dir: &Path) -> [std::path::PathBuf; 2] {
    ["index", "timeindex"].map(|suffix| dir.join(format!("00000000000000000000.{suffix}")))
}

#[test]
fn a_short_segment_has_its_index_files_after_a_clean_stop() {
    for untimely_end in [None, Some(OpenMode::SameBoot), Some(OpenMode::Recover)] {
        let dir = scratch();
        let config = Arc::new(LogConfig::default());
        let mut log = Log::create(dir.path(), None, config.clone(), NOW).unwrap();
        let files = index_files(dir.path());
        log.close_clean().unwrap();
        assert_eq!(files.each_ref().map(|file| fs::read(file).unwrap().len()), [0, 0]);
        let mut point = 0;
        for (timestamp, last) in [(NOW + 5, 0), (NOW + 3, 0), (NOW + 9, 2)] {
            let (mut log, _) = open(dir.path(), &config, start(OpenMode::Clean, point, 0));
            append(&mut log, &batch(timestamp, &[b"value"])).unwrap();
            if let Some(mode) = untimely_end {
                drop(log);
                (log, _) = open(dir.path(), &config, start(mode, point, 0));
            }
            point = log.close_clean().unwrap();
            let newest = [&timestamp.max(NOW + 5).to_be_bytes()[..], &i32::to_be_bytes(last)].concat();
            assert_eq!(files.each_ref().map(|file| fs::read(file).unwrap()), [vec![], newest]);
        }
    }
}

#[test]
fn clean_shutdown_does_not_rewrite_an_idle_log() {
    for records in [0, 10, 1000] {
        let dir = scratch();
        let config = Arc::new(LogConfig::default());
        let mut log = Log::create(dir.path(), None, config.clone(), NOW).unwrap();
        for _ in 0..records {
            append(&mut log, &batch(NOW, &[b"value"])).unwrap();
        }
        let point = log.close_clean().unwrap();
        let before = names(dir.path());
        let (mut log, _) = open(dir.path(), &config, start(OpenMode::Clean, point, 0));
        // Delete the index files, so that the test can see whether the shutdown writes them again.
        index_files(dir.path()).iter().for_each(|file| fs::remove_file(file).unwrap());
        log.close_clean().unwrap();
        assert_eq!(names(dir.path()).len(), before.len() - 2, "{records} records");
        // This time the index files are already missing when the log is opened, so the shutdown re-creates
        // them.
        let (mut log, _) = open(dir.path(), &config, start(OpenMode::Clean, point, 0));
        log.close_clean().unwrap();
        assert_eq!(names(dir.path()), before, "{records} records");
    }
}
