//! Tests of which I/O errors take a data directory offline.

use std::{path::Path, sync::Arc};

use milena_records::{Batch, BatchBuilder};
use milena_test_support::log::{abort, in_transaction};
use rustix::io::Errno;
use uuid::Uuid;

use crate::{
    Log, LogConfig, LogDir, Origin, Owner, StorageError, TopicPartition,
    fs::faulty::{Failure, Mounted, Op, Plan, mount},
};

const NOW: i64 = 1_700_000_000_000;

struct Fixture {
    mounted: Mounted,
    dir: LogDir,
    log: Log,
    _folder: tempfile::TempDir,
}

/// Creates a directory with a one-batch log. The next `op` call fails with `errno`.
fn failing(op: Op, errno: Errno) -> Fixture {
    let folder = tempfile::tempdir().unwrap();
    let mounted = mount(folder.path(), 1);
    let dir = open(folder.path());
    let config = Arc::new(LogConfig::default());
    let mut log = dir.create_log(&TopicPartition::new("sample", 0), Uuid::from_u128(1), config, NOW).unwrap();
    append(&mut log).unwrap();
    log.close_idle_files();
    log.close_idle_files();
    mounted.disk(|disk| {
        disk.plan(Plan { failure: Some(Failure { op, after: 0, errno }), ..Plan::default() });
    });
    Fixture { mounted, dir, log, _folder: folder }
}

fn open(path: &Path) -> LogDir {
    LogDir::open(path, Owner { cluster_id: None, node_id: 1 }).unwrap()
}

fn append(log: &mut Log) -> Result<(), StorageError> {
    let mut builder = BatchBuilder::new(0);
    builder.append(NOW, None, Some(b"value"), &[]).unwrap();
    let bytes = builder.build().unwrap();
    log.append(&Batch::parse(&bytes).unwrap(), Origin::Client, 0, NOW).map(drop)
}

#[test]
fn read_error_takes_the_directory_offline() {
    for errno in [Errno::IO, Errno::NXIO] {
        let fixture = failing(Op::Read, errno);
        let error = fixture.log.reader().read(0, 1000, i64::MAX, true).unwrap_err();
        assert!(matches!(error, StorageError::Io { .. }), "{error}");
        assert!(!fixture.mounted.disk(|disk| disk.failed().is_empty()));
        assert!(fixture.dir.failure().is_some_and(|why| why.contains("read")), "{:?}", fixture.dir.failure());
        let refused = fixture.log.reader().check_writable();
        assert!(matches!(refused, Err(StorageError::DirOffline { .. })), "{refused:?}");
    }
}

#[test]
fn descriptor_exhaustion_keeps_the_directory_online() {
    let fixture = failing(Op::Open, Errno::MFILE);
    fixture.log.reader().read(0, 1000, i64::MAX, true).unwrap_err();
    assert_eq!(fixture.dir.failure(), None);
    fixture.log.reader().read(0, 1000, i64::MAX, true).unwrap();
}

/// Flushes the batch at `offset` while the second sync is set to fail. Without `syncfs`, there is no second sync.
fn assert_flush_depends_on_syncfs(fixture: &mut Fixture, offset: i64) {
    let fails = fixture.dir.disk.supports_syncfs();
    assert_eq!(fixture.log.flush().is_err(), fails);
    assert_eq!(fixture.log.recovery_point(), if fails { offset } else { offset + 1 });
    assert_eq!(fixture.dir.failure().is_some(), fails);
}

/// The first sync is that of the reopened file, which may know nothing of a write-back that failed while the
/// file was closed. The second is that of the file system.
#[test]
fn write_lost_while_the_file_was_evicted_fails_the_flush() {
    let mut fixture = failing(Op::Sync, Errno::IO);
    let fail_second_sync = |mounted: &Mounted| {
        let failure = Some(Failure { op: Op::Sync, after: 1, errno: Errno::IO });
        mounted.disk(|disk| disk.plan(Plan { failure, ..Plan::default() }));
    };
    fixture.mounted.disk(|disk| disk.plan(Plan::default()));
    append(&mut fixture.log).unwrap();
    fixture.log.shared.segments().iter().for_each(|segment| segment.evict_file());
    assert_eq!(fixture.log.flush().unwrap(), 2);

    append(&mut fixture.log).unwrap();
    fail_second_sync(&fixture.mounted);
    assert_eq!(fixture.log.flush().unwrap(), 3, "one sync of the file system per eviction is enough");

    append(&mut fixture.log).unwrap();
    fixture.log.shared.segments().iter().for_each(|segment| segment.evict_file());
    fail_second_sync(&fixture.mounted);
    assert_flush_depends_on_syncfs(&mut fixture, 3);
}

#[test]
fn write_lost_while_the_file_was_closed_as_idle_fails_the_flush() {
    let mut fixture = failing(Op::Sync, Errno::IO);
    fixture.mounted.disk(|disk| disk.plan(Plan::default()));
    append(&mut fixture.log).unwrap();
    fixture.log.flush().unwrap();
    append(&mut fixture.log).unwrap();
    fixture.log.close_idle_files();
    fixture.log.close_idle_files();
    let failure = Some(Failure { op: Op::Sync, after: 1, errno: Errno::IO });
    fixture.mounted.disk(|disk| disk.plan(Plan { failure, ..Plan::default() }));
    assert_flush_depends_on_syncfs(&mut fixture, 2);
}

#[test]
fn abort_marker_is_not_appended_without_its_index_entry() {
    let mut fixture = failing(Op::Open, Errno::MFILE);
    let plan = |failure| fixture.mounted.disk(|disk| disk.plan(Plan { failure, ..Plan::default() }));
    let mut append = |bytes: &[u8], origin| fixture.log.append(&Batch::parse(bytes).unwrap(), origin, 0, NOW);
    plan(None);
    append(&in_transaction(7, 0, &[b"value"]), Origin::Client).unwrap();
    plan(Some(Failure { op: Op::Open, after: 0, errno: Errno::MFILE }));
    append(&abort(7), Origin::Coordinator).unwrap_err();
    append(&abort(7), Origin::Coordinator).unwrap();
    assert_eq!(fixture.log.reader().aborted(0, 3).unwrap().len(), 1);
}

#[test]
fn full_disk_is_fatal_for_a_sync_but_not_for_a_write() {
    for errno in [Errno::NOSPC, Errno::DQUOT, Errno::IO] {
        let mut fixture = failing(Op::Sync, errno);
        fixture.log.flush().unwrap_err();
        assert!(
            fixture.dir.failure().is_some(),
            "a sync that fails with {errno:?} must take the directory offline"
        );
    }
    for errno in [Errno::NOSPC, Errno::DQUOT] {
        let mut fixture = failing(Op::Extend, errno);
        let error = append(&mut fixture.log).unwrap_err();
        assert!(matches!(error, StorageError::DiskFull { .. }), "{error}");
        assert_eq!(fixture.dir.failure(), None);
        append(&mut fixture.log).unwrap();
    }
}

#[test]
fn reported_sendfile_error_takes_the_directory_offline() {
    let fixture = failing(Op::Allocate, Errno::NOSPC);
    let file = std::fs::canonicalize(fixture.log.dir()).unwrap().join("00000000000000000000.log");
    fixture.dir.read_failed(&file, &Errno::PIPE.into());
    fixture.dir.read_failed(Path::new("/elsewhere/00000000000000000000.log"), &Errno::IO.into());
    assert_eq!(
        fixture.dir.failure(),
        None,
        "a disconnected client or a file in another directory must not take the directory offline"
    );
    fixture.dir.read_failed(&file, &Errno::IO.into());
    assert!(fixture.dir.failure().is_some_and(|why| why.contains("00000000000000000000.log")));
}

#[test]
fn read_error_in_a_sealed_segment_starts_a_repair() {
    let mut fixture = failing(Op::Allocate, Errno::NOSPC);
    fixture.log.roll(NOW).unwrap();
    let failure = Some(Failure { op: Op::Read, after: 0, errno: Errno::IO });
    fixture.mounted.disk(|disk| disk.plan(Plan { failure, ..Plan::default() }));
    fixture.log.reader().read(0, 1000, i64::MAX, true).unwrap_err();
    assert!(fixture.log.reader().is_damaged());
    assert_eq!(fixture.dir.failure(), None);
}
