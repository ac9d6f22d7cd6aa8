//! Tests moving a log between data directories, with interruptions at each step.

use std::{path::PathBuf, sync::Arc};

use milena_storage::{Log, LogConfig, LogDir, LogDirs, Owner, TopicPartition, ids};
use milena_test_support::log::{NOW, append, batch, read_all};

const OWNER: Owner<'_> = Owner { cluster_id: None, node_id: 0 };

struct Fixture {
    folder: tempfile::TempDir,
    tp: TopicPartition,
    content: Vec<u8>,
}

impl Fixture {
    /// Creates two directories, with a log in the first.
    fn new() -> (Fixture, LogDirs, Log) {
        let folder = milena_test_support::log::scratch();
        let tp = TopicPartition::new("sample", 0);
        let fixture = Fixture { folder, tp, content: Vec::new() };
        let dirs = fixture.open();
        let config = Arc::new(LogConfig::default());
        let mut log = dirs.opened()[0].create_log(&fixture.tp, ids::random(), config, NOW).unwrap();
        for text in ["one", "two", "three"] {
            append(&mut log, &batch(NOW, &[text.as_bytes()])).unwrap();
        }
        let content = read_all(&log, 0, 1 << 20);
        (Fixture { content, ..fixture }, dirs, log)
    }

    fn open(&self) -> LogDirs {
        let paths: Vec<PathBuf> = ["a", "b"].iter().map(|name| self.folder.path().join(name)).collect();
        LogDirs::open(&paths, OWNER).unwrap()
    }

    fn future(&self, to: &LogDir) -> Log {
        let config = Arc::new(LogConfig::default());
        let mut future = to.create_future(&self.tp, ids::random(), config, NOW).unwrap();
        future.append_as_follower(&self.content, NOW).unwrap();
        future
    }
}

#[test]
fn move_preserves_records_and_offsets() {
    let (fixture, dirs, mut log) = Fixture::new();
    let [from, to] = dirs.opened() else { panic!() };
    let mut future = fixture.future(to);
    future.delete_records(1).unwrap();
    let mut moved = to.adopt_future(&mut future, &fixture.tp, from, NOW).unwrap();
    let rest = log.delete().and(to.finish_move(&fixture.tp, from).unwrap());
    assert!(!from.partition_path(&fixture.tp).exists());
    assert_eq!((moved.log_start_offset(), moved.recovery_point()), (1, 3));
    assert_eq!(to.moved_from(&fixture.tp).unwrap(), None);
    append(&mut moved, &batch(NOW, &[b"four"])).unwrap();
    drop((log, future, moved, dirs, rest));
    // After a crash, the log is found only in the new directory.
    let dirs = fixture.open();
    let holding = dirs.holding(&fixture.tp);
    assert_eq!(holding.len(), 1);
    let (log, report) = holding[0].open_log(&fixture.tp, Arc::new(LogConfig::default()), NOW).unwrap();
    assert_eq!((log.log_start_offset(), log.log_end_offset(), report.lost_bytes()), (1, 4, false));
    let left = dirs.opened()[0].path().read_dir().unwrap().flatten();
    assert!(left.into_iter().all(|entry| !entry.path().to_string_lossy().ends_with("-delete")));
}

#[test]
fn unfinished_future_log_is_found_after_restart() {
    let (fixture, dirs, log) = Fixture::new();
    let future = fixture.future(&dirs.opened()[1]);
    let (path, id) = (future.dir().to_owned(), future.topic_id());
    assert!(path.to_str().unwrap().ends_with("-future"));
    let nobodys = dirs.opened()[1].path().join("cut-short-future");
    std::fs::create_dir(&nobodys).unwrap();
    let persons = ["plans-for-the-future", "not-to-delete"].map(|name| dirs.opened()[1].path().join(name));
    persons.iter().for_each(|path| std::fs::create_dir(path).unwrap());
    persons.iter().for_each(|path| std::fs::write(path.join("notes"), "mine").unwrap());
    drop((future, log, dirs));
    let dirs = fixture.open();
    assert!(!nobodys.exists());
    assert!(persons.iter().all(|path| path.join("notes").exists()), "user directories are kept");
    let [found] = &dirs.opened()[1].futures().unwrap()[..] else { panic!("one copy") };
    assert_eq!((&found.topic_partition, found.topic_id, &found.path), (&fixture.tp, id, &path));
    assert_eq!(dirs.holding(&fixture.tp)[0].path(), dirs.opened()[0].path());
    let config = Arc::new(LogConfig::default());
    let again = dirs.opened()[1].open_future(found, config, NOW).unwrap();
    assert_eq!(read_all(&again, 0, 1 << 20), fixture.content);
}

#[test]
fn interrupted_move_identifies_the_current_copy() {
    let (fixture, dirs, log) = Fixture::new();
    let [from, to] = dirs.opened() else { panic!() };
    let mut future = fixture.future(to);
    let mut moved = to.adopt_future(&mut future, &fixture.tp, from, NOW).unwrap();
    append(&mut moved, &batch(NOW, &[b"only there"])).unwrap();
    drop((future, moved, log, dirs));
    let dirs = fixture.open();
    let [from, to] = dirs.opened() else { panic!() };
    assert_eq!(dirs.holding(&fixture.tp).len(), 2);
    assert_eq!(to.moved_from(&fixture.tp).unwrap(), Some(from.directory_id()));
    assert_eq!(from.moved_from(&fixture.tp).unwrap(), None);
    to.finish_move(&fixture.tp, from).unwrap().remove().unwrap();
    assert_eq!(dirs.holding(&fixture.tp)[0].path(), to.path());
    let (log, _) = to.open_log(&fixture.tp, Arc::new(LogConfig::default()), NOW).unwrap();
    assert_eq!(log.log_end_offset(), 4);
}
