//! Tests replay of damaged and foreign journals, and the journal's threads. The simulation tests crashes.

use std::{path::Path, sync::mpsc};

use milena_records::{Batch, BatchBuilder, crc32c};

use super::{format::ParsedHeader, *};
use crate::{Log, LogConfig, LogDir, Origin, Owner, TopicPartition, fs::faulty, ids};

fn open(root: &Path) -> Result<LogDir, StorageError> {
    LogDir::open(root, Owner { cluster_id: None, node_id: 0 })
}

fn scratch() -> tempfile::TempDir {
    tempfile::tempdir_in("/dev/shm").or_else(|_| tempfile::tempdir()).unwrap()
}

fn partition() -> TopicPartition {
    TopicPartition::new("sample", 0)
}

fn append(log: &mut Log, size: usize) {
    let mut batch = BatchBuilder::new(0);
    batch.append(0, None, Some(&vec![7; size]), &[]).unwrap();
    log.append(&Batch::parse(&batch.build().unwrap()).unwrap(), Origin::Client, 0, 0).unwrap();
}

/// A crashed directory whose log has 1 record in its segment, and 3 more in a round each.
struct Crashed {
    root: tempfile::TempDir,
    segment: PathBuf,
}

impl Crashed {
    fn new() -> Crashed {
        let root = scratch();
        let dir = open(root.path()).unwrap();
        let mut log = dir.create_log(&partition(), ids::random(), Arc::default(), 0).unwrap();
        for _ in 0..4 {
            append(&mut log, 10);
            testing::flush(dir.disk(), std::slice::from_ref(&log.shared)).unwrap();
        }
        let segment = log.shared.segments()[0].path();
        edit(&segment, |bytes| bytes.truncate(bytes.len() / 4));
        Crashed { root, segment }
    }

    fn journal(&self) -> PathBuf {
        self.root.path().join(FILE_NAMES[0])
    }

    fn log_end_offset(&self) -> i64 {
        open(self.root.path()).unwrap().open_log(&partition(), Arc::default(), 0).unwrap().0.log_end_offset()
    }

    fn fault(&self) -> Option<JournalFault> {
        open(self.root.path()).unwrap().journal_report().map(|report| report.fault)
    }
}

fn edit(path: &Path, change: impl FnOnce(&mut Vec<u8>)) {
    let mut bytes = std::fs::read(path).unwrap();
    change(&mut bytes);
    std::fs::write(path, bytes).unwrap();
}

fn edit_header(path: &Path, at: usize, byte: u8) {
    edit(path, |bytes| {
        bytes[at] = byte;
        let crc = crc32c(&bytes[..60]);
        bytes[60..64].copy_from_slice(&crc.to_be_bytes());
    });
}

fn is_empty(root: &Path) -> bool {
    FILE_NAMES
        .iter()
        .all(|name| Header::parse(&std::fs::read(root.join(name)).unwrap()) == ParsedHeader::Empty)
}

#[test]
fn replay_restores_the_records_and_empties_the_journal() {
    let crashed = Crashed::new();
    assert_eq!(crashed.log_end_offset(), 4);
    assert!(is_empty(crashed.root.path()));
    assert_eq!(crashed.fault(), None);
}

#[test]
fn damaged_round_costs_only_the_logs_in_it() {
    let root = scratch();
    let dir = open(root.path()).unwrap();
    let names = [0, 1].map(|index| TopicPartition::new("sample", index));
    let mut logs = names.each_ref().map(|tp| dir.create_log(tp, ids::random(), Arc::default(), 0).unwrap());
    for count in [2, 1, 2, 2] {
        for log in &mut logs[..count] {
            append(log, 10);
        }
        let shared = logs.each_ref().map(|log| log.shared.clone());
        testing::flush(dir.disk(), &shared).unwrap();
    }
    let segments = logs.each_ref().map(|log| log.shared.segments()[0].path());
    let written = std::fs::read(&segments[0]).unwrap();
    let batch_len = written.len() / 4;
    drop((logs, dir));
    segments.iter().for_each(|segment| edit(segment, |bytes| bytes.truncate(batch_len)));
    edit(&root.path().join(FILE_NAMES[0]), |bytes| bytes[format::BLOCK + 60] ^= 1);

    let dir = open(root.path()).unwrap();
    let logs = names.each_ref().map(|tp| dir.open_log(tp, Arc::default(), 0).unwrap().0);
    assert_eq!(logs.each_ref().map(Log::log_end_offset), [1, 3]);
    assert_eq!(dir.journal_report().unwrap().fault, JournalFault::Damaged);
    let files = logs[0].dir().read_dir().unwrap().map(|entry| entry.unwrap().path());
    let cut_files = files.filter(|path| path.extension().is_some_and(|suffix| suffix == "cut"));
    let saved: Vec<_> = cut_files.map(|path| std::fs::read(path).unwrap()).collect();
    assert_eq!(saved, [&written[2 * batch_len..]]);
}

#[test]
fn damage_is_reported_also_by_later_startups() {
    type Damage = fn(&mut Vec<u8>);
    let cases: [(Damage, i64); 5] = [
        (|bytes| bytes[2 * format::BLOCK + 60] ^= 1, 2),
        (|bytes| bytes[35] ^= 1, 4),
        (|bytes| bytes[..format::BLOCK].fill(7), 4),
        (|bytes| bytes.truncate(3 * format::BLOCK), 3),
        (|bytes| bytes.truncate(100), 1),
    ];
    for (damage, end) in cases {
        let crashed = Crashed::new();
        edit(&crashed.journal(), damage);
        assert_eq!(crashed.log_end_offset(), end);
        assert!(is_empty(crashed.root.path()));
        assert_eq!(crashed.fault(), Some(JournalFault::Damaged));
    }
}

#[test]
fn missing_journal_and_torn_last_round_are_not_reported() {
    let missing = Crashed::new();
    FILE_NAMES.iter().for_each(|name| std::fs::remove_file(missing.root.path().join(name)).unwrap());
    assert_eq!((missing.log_end_offset(), missing.fault()), (1, None));
    let torn = Crashed::new();
    edit(&torn.journal(), |bytes| bytes[3 * format::BLOCK + 60] ^= 1);
    assert_eq!((torn.log_end_offset(), torn.fault()), (3, None));
}

#[test]
fn newer_file_with_a_damaged_header_continues_the_older_one() {
    let root = scratch();
    let dir = open(root.path()).unwrap();
    let mut log = dir.create_log(&partition(), ids::random(), Arc::default(), 0).unwrap();
    for round in 0..4 {
        if round == 2 {
            dir.disk().journal().switch_if_older(Duration::ZERO);
        }
        append(&mut log, 10);
        testing::flush(dir.disk(), std::slice::from_ref(&log.shared)).unwrap();
    }
    edit(&log.shared.segments()[0].path(), |bytes| bytes.truncate(bytes.len() / 4));
    drop((log, dir));
    edit(&root.path().join(FILE_NAMES[1]), |bytes| bytes[0] ^= 1);
    let log = open(root.path()).unwrap().open_log(&partition(), Arc::default(), 0).unwrap().0;
    assert_eq!((log.log_end_offset(), log.reader().set_aside_bytes()), (4, 0));
}

#[test]
fn bad_bit_after_a_checkpoint_costs_only_its_batch() {
    // A checkpoint syncs few segments one by one, and many together.
    for count in [1, 17] {
        let root = scratch();
        let mounted = faulty::mount(root.path(), 0);
        let dir = open(root.path()).unwrap();
        let create =
            |index| dir.create_log(&TopicPartition::new("sample", index), ids::random(), Arc::default(), 0);
        let mut logs: Vec<_> = (0..count).map(|index| create(index).unwrap()).collect();
        let shared: Vec<_> = logs.iter().map(|log| log.shared.clone()).collect();
        for batches in [1, 3] {
            logs.iter_mut().for_each(|log| (0..batches).for_each(|_| append(log, 10)));
            testing::flush(dir.disk(), &shared).unwrap();
        }
        assert_eq!(logs[0].recovery_point(), 1);
        append(&mut logs[0], 10);
        testing::checkpoint(dir.disk()).unwrap();
        assert!(logs.iter().all(|log| log.recovery_point() == 4));
        let segment = shared[0].segments()[0].clone();
        let batch_len = usize::try_from(segment.size() / 5).unwrap();
        drop((logs, dir));
        mounted.disk(faulty::Disk::power_cut);
        drop(mounted);
        edit(&segment.path(), |bytes| bytes[2 * batch_len - 3] ^= 1);

        let (log, _) = open(root.path()).unwrap().open_log(&partition(), Arc::default(), 0).unwrap();
        assert!(log.log_end_offset() >= 4);
        assert_eq!(log.reader().damaged_offsets().first(), Some(&(1..2)));
    }
}

/// Recovery trusts a producer snapshot up to the recovery point, and does not replay the aborts before it.
#[test]
fn checkpoint_syncs_the_transaction_index() {
    for seed in 0..10 {
        let root = scratch();
        let mounted = faulty::mount(root.path(), seed);
        let dir = open(root.path()).unwrap();
        let mut log = dir.create_log(&partition(), ids::random(), Arc::default(), 0).unwrap();
        for epoch in 0..2 {
            let mut records = BatchBuilder::new(0).producer(7, epoch, 0).transactional();
            records.append(0, None, Some(b"aborted"), &[]).unwrap();
            let mut marker = BatchBuilder::new(0).producer(7, epoch, -1).transactional().control();
            marker.append(0, Some(&[0; 4]), Some(&[0; 6]), &[]).unwrap();
            for batch in [records, marker] {
                log.append(&Batch::parse(&batch.build().unwrap()).unwrap(), Origin::Coordinator, 0, 0)
                    .unwrap();
            }
            testing::flush(dir.disk(), std::slice::from_ref(&log.shared)).unwrap();
        }
        testing::checkpoint(dir.disk()).unwrap();
        let path = log.dir().to_owned();
        drop((log, dir));
        mounted.disk(faulty::Disk::power_cut);
        assert_eq!(crate::transactions::read(&path, 0).unwrap().len(), 2, "seed {seed}");
    }
}

#[test]
fn replay_creates_no_segment_and_leaves_no_gap() {
    let (missing, short) = (Crashed::new(), Crashed::new());
    std::fs::remove_file(&missing.segment).unwrap();
    edit(&short.segment, |bytes| bytes.truncate(5));
    [&missing, &short].into_iter().for_each(|crashed| drop(open(crashed.root.path()).unwrap()));
    assert_eq!((missing.segment.exists(), fs::size(&short.segment)), (false, 5));
}

#[test]
fn journal_of_another_generation_is_ignored() {
    let crashed = Crashed::new();
    edit_header(&crashed.journal(), 15, 9);
    assert_eq!(crashed.log_end_offset(), 1);
    assert_eq!(crashed.fault(), Some(JournalFault::Foreign));
    assert!(is_empty(crashed.root.path()));
}

#[test]
fn journal_in_a_newer_format_is_refused_and_kept() {
    let crashed = Crashed::new();
    edit_header(&crashed.journal(), 11, 2);
    let error = open(crashed.root.path()).unwrap_err().to_string();
    assert!(error.contains("the sync journal has format 2"), "{error}");
    edit_header(&crashed.journal(), 11, 1);
    assert_eq!(crashed.log_end_offset(), 4);
}

#[test]
fn future_log_syncs_its_own_files() {
    let root = scratch();
    let dir = open(root.path()).unwrap();
    let mut log = dir.create_future(&partition(), ids::random(), Arc::default(), 0).unwrap();
    for end in 1..=2 {
        append(&mut log, 10);
        testing::flush(dir.disk(), std::slice::from_ref(&log.shared)).unwrap();
        assert_eq!(log.recovery_point(), end);
    }
}

#[test]
fn journal_is_created_and_grows_only_while_space_is_free() {
    let root = scratch();
    let dir = open(root.path()).unwrap();
    let mut log = dir.create_log(&partition(), ids::random(), Arc::default(), 0).unwrap();
    let mut sizes_after_filling = |reserved| {
        for _ in 0..5 {
            dir.measure_free_space(0);
            append(&mut log, 10);
            dir.measure_free_space(reserved);
            testing::flush(dir.disk(), std::slice::from_ref(&log.shared)).unwrap();
            assert_eq!(log.reader().durable_end(1), log.log_end_offset());
        }
        testing::maintain(dir.disk()).unwrap();
        FILE_NAMES.map(|name| fs::size(&root.path().join(name)) >> 10)
    };
    assert_eq!(sizes_after_filling(i64::MAX), [0, 0]);
    assert_eq!(sizes_after_filling(0), [32, 16]);
    assert_eq!(sizes_after_filling(i64::MAX), [32, 16]);
}

#[test]
fn empty_files_shrink_while_space_is_short() {
    let root = scratch();
    let dir = open(root.path()).unwrap();
    let mut log = dir.create_log(&partition(), ids::random(), Arc::default(), 0).unwrap();
    let mut is_journaled = |rounds| {
        for _ in 0..rounds {
            dir.measure_free_space(0);
            append(&mut log, 10);
            testing::flush(dir.disk(), std::slice::from_ref(&log.shared)).unwrap();
        }
        log.recovery_point() < log.log_end_offset()
    };
    let sizes_with = |reserved| {
        dir.measure_free_space(reserved);
        testing::clean_up(dir.disk()).unwrap();
        FILE_NAMES.map(|name| fs::size(&root.path().join(name)) >> 10)
    };
    assert!(is_journaled(5));
    testing::maintain(dir.disk()).unwrap();
    assert_eq!(sizes_with(0), [32, 16]);
    let most = i64::try_from(dir.space().unwrap().free / 3 * 2).unwrap();
    assert_eq!(sizes_with(most), [16, 16]);
    assert_eq!(sizes_with(i64::MAX), [0, 16], "the second file has an entry");
    testing::checkpoint(dir.disk()).unwrap();
    assert_eq!(sizes_with(i64::MAX), [0, 0]);
    assert!(is_journaled(1));
    assert_eq!(sizes_with(0), [16, 16]);
}

#[test]
fn idle_journal_is_erased_durably() {
    for is_left_by_a_crash in [false, true] {
        let root = scratch();
        let mounted = faulty::mount(root.path(), 0);
        let mut dir = open(root.path()).unwrap();
        let mut log = dir.create_log(&partition(), ids::random(), Arc::default(), 0).unwrap();
        // Both files get rounds.
        for _ in 0..6 {
            append(&mut log, 10);
            testing::flush(dir.disk(), std::slice::from_ref(&log.shared)).unwrap();
        }
        if is_left_by_a_crash {
            drop((log, dir));
            dir = open(root.path()).unwrap();
        } else {
            (0..2).for_each(|_| testing::checkpoint(dir.disk()).unwrap());
        }
        assert!(is_empty(root.path()) && !testing::is_erased(root.path()));
        assert!(dir.disk().journal().is_cleanup_due(dir.disk(), &testing::LIMITS));
        testing::clean_up(dir.disk()).unwrap();
        assert!(!dir.disk().journal().is_cleanup_due(dir.disk(), &testing::LIMITS));
        mounted.disk(faulty::Disk::power_cut);
        assert!(testing::is_erased(root.path()));
    }
}

#[test]
fn erasure_waits_while_a_switch_is_near() {
    let crashed = Crashed::new();
    let dir = open(crashed.root.path()).unwrap();
    testing::maintain(dir.disk()).unwrap();
    let mut log = dir.open_log(&partition(), Arc::default(), 0).unwrap().0;
    for _ in 0..3 {
        append(&mut log, 10);
        testing::flush(dir.disk(), std::slice::from_ref(&log.shared)).unwrap();
    }
    let journal = dir.disk().journal();
    assert!(!journal.clean_up_step(dir.disk(), &testing::LIMITS).unwrap());
    testing::checkpoint(dir.disk()).unwrap();
    testing::clean_up(dir.disk()).unwrap();
    assert!(testing::is_erased(crashed.root.path()));
}

#[test]
fn small_round_takes_a_large_entry_of_small_batches() {
    let root = scratch();
    let dir = open(root.path()).unwrap();
    let create =
        |index| dir.create_log(&TopicPartition::new("sample", index), ids::random(), Arc::default(), 0);
    let mut logs = [0, 1].map(|index| create(index).unwrap());
    let mut are_journaled = |batches, size| {
        logs.iter_mut().for_each(|log| (0..batches).for_each(|_| append(log, size)));
        testing::flush(dir.disk(), &logs.each_ref().map(|log| log.shared.clone())).unwrap();
        logs.each_ref().map(|log| log.recovery_point() < log.log_end_offset())
    };
    assert_eq!(are_journaled(1, 10), [false, false]);
    assert_eq!(are_journaled(2, 300), [true, true]);
    assert_eq!(are_journaled(4, 300), [true, false]);
    assert_eq!(are_journaled(6, 300), [false, false]);
    assert_eq!(are_journaled(1, 1000), [false, false]);
}

#[test]
fn requested_flushes_move_to_the_journal_except_for_large_batches() {
    let root = scratch();
    let dir = open(root.path()).unwrap();
    let config = Arc::new(LogConfig { flush_messages: 1, ..LogConfig::default() });
    let mut log = dir.create_log(&partition(), ids::random(), config, 0).unwrap();
    let (notify, flushed) = mpsc::channel();
    log.on_flush(move || notify.send(()).unwrap_or_default());
    let is_journaled = |log: &mut Log, size| {
        append(log, size);
        while log.durable_end() < log.log_end_offset() {
            flushed.recv().unwrap();
        }
        log.recovery_point() < log.log_end_offset()
    };
    assert!((0..99).all(|_| !is_journaled(&mut log, 10)));
    assert!(!root.path().join(FILE_NAMES[0]).exists());
    testing::maintain(dir.disk()).unwrap();
    // The tiny files fill up many times, so the journal continues only if checkpoints run.
    for _ in 0..30 {
        while !is_journaled(&mut log, 10) {}
    }
    assert!(!is_journaled(&mut log, 1000));
    while !is_journaled(&mut log, 10) {}
    log.close_clean().unwrap();
    dir.mark_clean_shutdown(1).unwrap();
    assert!(is_empty(root.path()));
}
