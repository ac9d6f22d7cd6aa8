//! Tests `cleanup.policy=compact,delete`: retention during a cleaner run must not bring deleted values back.

use std::{collections::BTreeMap, collections::VecDeque, path::PathBuf, sync::Arc};

use milena_test_support::log::{NOW, append, open, read_all, scratch, start};

use milena_records::{BatchBuilder, Batches, Compression};
use milena_storage::{Cleaned, CleanerLimits, Log, LogConfig, OpenMode};
use proptest::prelude::*;

/// `delete.retention.ms` of the test log.
const TOMBSTONES: i64 = 1_000;
const RETENTION_MS: i64 = 4_000;
const RETENTION_BYTES: u64 = 1_000;
const SEGMENT_BYTES: u32 = 500;

#[derive(Clone, Debug)]
enum Op {
    Append {
        keys: Vec<(u8, bool)>,
        codec: Compression,
    },
    Roll,
    Wait(i64),
    Retention,
    DeleteRecords(i64),
    /// Writes the new segments.
    Clean,
    /// Installs the next new segment.
    Install,
    Open(OpenMode),
}

fn op() -> impl Strategy<Value = Op> {
    let codecs = prop::sample::select(vec![Compression::None, Compression::None, Compression::Lz4]);
    let keys = prop::collection::vec((0..8u8, any::<bool>()), 1..5);
    let modes = prop::sample::select(vec![OpenMode::Clean, OpenMode::SameBoot, OpenMode::Recover]);
    prop_oneof![
        12 => (keys, codecs).prop_map(|(keys, codec)| Op::Append { keys, codec }),
        8 => Just(Op::Roll),
        3 => (1..TOMBSTONES).prop_map(Op::Wait),
        3 => Just(Op::Retention),
        1 => (0..=100i64).prop_map(Op::DeleteRecords),
        4 => Just(Op::Clean),
        6 => Just(Op::Install),
        1 => modes.prop_map(Op::Open),
    ]
}

/// Timestamp, key and value of a record. A value of `None` is a tombstone.
type Written = (i64, u8, Option<Vec<u8>>);

struct Model {
    dir: PathBuf,
    config: Arc<LogConfig>,
    log: Log,
    now_ms: i64,
    written: BTreeMap<i64, Written>,
    log_start: i64,
    /// Cleaner output that is not installed yet.
    cleaned: VecDeque<Cleaned>,
}

impl Model {
    fn new(dir: PathBuf) -> Model {
        let config = Arc::new(LogConfig {
            segment_bytes: SEGMENT_BYTES,
            index_interval_bytes: 100,
            cleanup_delete: true,
            cleanup_compact: true,
            delete_retention_ms: TOMBSTONES,
            retention_ms: RETENTION_MS,
            retention_bytes: i64::try_from(RETENTION_BYTES).unwrap(),
            min_cleanable_dirty_millionths: 0,
            ..LogConfig::default()
        });
        let log = Log::create(&dir, None, config.clone(), NOW).unwrap();
        let (written, cleaned) = (BTreeMap::new(), VecDeque::new());
        Model { dir, config, log, now_ms: NOW, written, log_start: 0, cleaned }
    }

    fn append(&mut self, keys: &[(u8, bool)], codec: Compression) {
        let mut builder = BatchBuilder::new(0).compression(codec);
        let base = self.log.log_end_offset();
        for (offset, (key, tombstone)) in (base..).zip(keys) {
            let value = (!tombstone).then(|| format!("{key} at {offset}").into_bytes());
            builder.append(self.now_ms, Some(&[*key]), value.as_deref(), &[]).unwrap();
            self.written.insert(offset, (self.now_ms, *key, value));
        }
        assert_eq!(append(&mut self.log, &builder.build().unwrap()).unwrap().base_offset, base);
    }

    fn retention(&mut self) {
        let end = self.log.log_end_offset();
        self.log.retention(self.now_ms, end).unwrap().remove().unwrap();
        let start = self.log.log_start_offset();
        assert!(start >= self.log_start);
        let gone = self.written.range(self.log_start..start);
        let young = gone.filter(|(_, (time, ..))| self.now_ms - time <= RETENTION_MS).count();
        if young > 0 {
            let left = self.log.size_in_bytes();
            assert!(
                left + u64::from(SEGMENT_BYTES) * 2 > RETENTION_BYTES,
                "{young} records were deleted early, leaving {left} bytes"
            );
        }
        self.log_start = start;
    }

    fn clean(&mut self) {
        if !self.cleaned.is_empty() {
            return;
        }
        let task = self.log.clean_task(self.now_ms, self.log.log_end_offset()).unwrap();
        if let Some(task) = task {
            self.cleaned = task.run(&CleanerLimits::default(), &()).unwrap().parts().collect();
        }
    }

    fn install(&mut self) {
        if let Some(part) = self.cleaned.pop_front() {
            self.log.install(part).unwrap().remove().unwrap();
        }
    }

    fn open(&mut self, mode: OpenMode) {
        self.cleaned.clear();
        let first_dirty = self.log.first_dirty_offset();
        let point = if mode == OpenMode::Clean { self.log.close_clean().unwrap() } else { 0 };
        let (mut log, report) = open(&self.dir, &self.config, start(mode, point, self.log_start));
        assert!(!report.lost_bytes(), "{report:?}");
        log.resume_cleaning_at(first_dirty);
        self.log = log;
    }

    fn apply(&mut self, op: &Op) {
        match op {
            Op::Append { keys, codec } => self.append(keys, *codec),
            Op::Roll => self.log.roll(self.now_ms).unwrap(),
            Op::Wait(ms) => self.now_ms += ms,
            Op::Retention => self.retention(),
            Op::DeleteRecords(percent) => {
                let offset = self.log_start + (self.log.log_end_offset() - self.log_start) * percent / 100;
                self.log_start = self.log.delete_records(offset).unwrap();
            }
            Op::Clean => self.clean(),
            Op::Install => self.install(),
            Op::Open(mode) => self.open(*mode),
        }
    }

    /// Checks that reading the whole log yields the latest value of each key, or nothing if the key was
    /// deleted.
    fn check(&self) {
        assert_eq!(self.log.log_start_offset(), self.log_start);
        assert_eq!(self.log.log_end_offset(), self.written.last_key_value().map_or(0, |(last, _)| last + 1));
        let mut found = BTreeMap::new();
        for batch in Batches::new(&read_all(&self.log, self.log_start, 1 << 20)) {
            for record in &batch.unwrap().records(1 << 20).unwrap() {
                let record = record.unwrap();
                let (key, value) = (record.key.unwrap()[0], record.value.map(<[u8]>::to_vec));
                let written = &self.written[&record.offset];
                assert_eq!((record.timestamp, key, &value), (written.0, written.1, &written.2));
                if record.offset >= self.log_start {
                    found.insert(key, record.offset);
                }
            }
        }
        let live = self.written.range(self.log_start..);
        let newest: BTreeMap<u8, i64> = live.map(|(offset, (_, key, _))| (*key, *offset)).collect();
        for (key, offset) in newest {
            let may_be_gone = self.written[&offset].2.is_none();
            match found.get(&key) {
                None => assert!(may_be_gone, "the newest record of key {key}, at {offset}, is missing"),
                found => assert_eq!(found, Some(&offset), "an old value of key {key} is the newest"),
            }
        }
    }
}

proptest! {
    #![proptest_config(ProptestConfig { cases: 256, failure_persistence: None, ..ProptestConfig::default() })]

    #[test]
    fn deleted_values_stay_deleted(ops in prop::collection::vec(op(), 1..150)) {
        let dir = scratch();
        let mut model = Model::new(dir.path().to_path_buf());
        for op in &ops {
            model.apply(op);
            model.check();
        }
    }
}

/// A compaction run works on the segments that exist when it starts. If retention deletes one of them during
/// the run, a key's old value must not survive while its tombstone is removed.
#[test]
fn retention_during_compaction_resurrects_no_value() {
    let dir = scratch();
    let mut model = Model::new(dir.path().to_path_buf());
    for (key, tombstone, wait_ms) in [(1, false, RETENTION_MS), (2, false, 0), (2, true, 0)] {
        model.apply(&Op::Append { keys: vec![(key, tombstone)], codec: Compression::None });
        model.apply(&Op::Roll);
        model.apply(&Op::Wait(wait_ms));
    }
    model.apply(&Op::Wait(1));
    model.apply(&Op::Clean);
    model.apply(&Op::Retention);
    while !model.cleaned.is_empty() {
        model.apply(&Op::Install);
    }
    for key in 3..6 {
        model.apply(&Op::Append { keys: vec![(key, false)], codec: Compression::None });
        model.apply(&Op::Roll);
        model.apply(&Op::Clean);
        while !model.cleaned.is_empty() {
            model.apply(&Op::Install);
        }
        model.check();
        model.apply(&Op::Wait(TOMBSTONES));
    }
}
