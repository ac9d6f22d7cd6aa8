//! Simulates a broker with one data directory and one log through crashes and restarts.

mod damage;
mod operations;

use std::{collections::BTreeMap, path::PathBuf, sync::Arc};

use milena_records::{Batch, MessageFormat};
use rand::{Rng, SeedableRng, rngs::StdRng, seq::IndexedRandom};
use uuid::Uuid;

use super::{
    batches::{Producer, SentBatch, build, marker, messages},
    check::check,
    faults::{Crash, crash, plan},
    model::{Model, Opened},
};
use crate::{
    CleanerLimits, Generation, Log, LogConfig, LogDir, OpenMode, Origin, Owner, RecoveryReport, StorageError,
    TopicPartition,
    fs::faulty::{Mounted, Op, Plan, mount},
    producer::ActiveProducer,
};

const NOW: i64 = 1_700_000_000_000;
const OWNER: Owner<'_> = Owner { cluster_id: Some("cluster"), node_id: 1 };

/// The outcome of an operation.
enum Outcome<T> {
    Done(T),
    Refused(StorageError),
    /// The process crashed during the operation, so nothing was acknowledged.
    Died,
}

/// A running broker.
struct Broker {
    log: Log,
    dir: LogDir,
}

pub(super) struct World {
    rng: StdRng,
    /// Random generator that decides whether a machine crash is a power loss or only a remount of the volume.
    volumes: StdRng,
    mounted: Mounted,
    root: PathBuf,
    _scratch: tempfile::TempDir,
    tp: TopicPartition,
    config: Arc<LogConfig>,
    broker: Option<Broker>,
    /// How the simulated broker last stopped. It is reset once the broker has started again.
    ended: Crash,
    /// Whether any disk operation has failed since the last startup.
    was_refused: bool,
    generation: Option<Generation>,
    expect: Model,
    clock: i64,
    epoch: i32,
    serial: u32,
    /// Epoch and next sequence number of each producer, from the producer's point of view.
    sequences: BTreeMap<i64, (i16, i32)>,
    /// Whether each transaction was committed, by producer ID and first offset. If a crash loses the
    /// transaction's marker, it is written again with the same outcome, because compaction may already have
    /// relied on it.
    decided: BTreeMap<(i64, Option<i64>), bool>,
    /// Whether the log's state is no longer predictable, which ends the simulation.
    over: bool,
    /// The simulated high watermark. The log is never truncated below it, and only records below it may be
    /// compacted or deleted.
    high_watermark: i64,
    /// Trace of the operations, printed on failure.
    history: Vec<String>,
}

impl Drop for World {
    fn drop(&mut self) {
        if std::thread::panicking() {
            let from = self.history.len().saturating_sub(40);
            eprintln!("{:?}", self.config);
            self.history[from..].iter().for_each(|line| eprintln!("{line}"));
        }
    }
}

impl World {
    pub(super) fn new(seed: u64) -> World {
        let scratch = tempfile::tempdir_in("/dev/shm").or_else(|_| tempfile::tempdir()).unwrap();
        let root = scratch.path().join("data");
        std::fs::create_dir(&root).unwrap();
        let mut rng = StdRng::seed_from_u64(seed);
        let cleanup_compact = rng.random_bool(0.4);
        let config = LogConfig {
            segment_bytes: *[500, 1000, 4000].choose(&mut rng).unwrap(),
            index_interval_bytes: *[0, 100, 400].choose(&mut rng).unwrap(),
            segment_ms: *[200, 100_000].choose(&mut rng).unwrap(),
            retention_bytes: *[-1, 3000].choose(&mut rng).unwrap(),
            retention_ms: -1,
            cleanup_delete: !cleanup_compact || rng.random(),
            cleanup_compact,
            delete_retention_ms: *[0, 100].choose(&mut rng).unwrap(),
            producer_id_expiration_ms: i64::MAX,
            preallocate: rng.random_bool(0.1),
            ..LogConfig::default()
        };
        let expect = if seed % 5 == 4 { old_log(&root) } else { Model::default() };
        let mut world = World {
            mounted: mount(&root, rng.random()),
            rng,
            volumes: StdRng::seed_from_u64(!seed),
            root,
            _scratch: scratch,
            tp: TopicPartition::new("sample", 0),
            config: Arc::new(config),
            broker: None,
            ended: Crash::Process,
            was_refused: false,
            generation: None,
            expect,
            clock: NOW,
            epoch: 0,
            serial: 0,
            sequences: BTreeMap::new(),
            decided: BTreeMap::new(),
            over: false,
            high_watermark: 0,
            history: Vec::new(),
        };
        world.start();
        world
    }

    /// Runs one random operation with random faults, then checks the log.
    pub(super) fn step(&mut self) {
        if self.over {
            return;
        }
        let operation = self.rng.random_range(0..100);
        if self.rng.random_bool(0.5) {
            let ends: Vec<i64> = self.expect.batches.iter().map(SentBatch::end).collect();
            let passed = ends.choose(&mut self.rng).copied().unwrap_or(0);
            self.high_watermark = self.high_watermark.max(passed);
        }
        let log = &self.broker.as_ref().unwrap().log;
        let segments: Vec<i64> = log.shared.segments().iter().map(|segment| segment.base_offset).collect();
        let point = log.recovery_point();
        self.history.push(format!(
            "{operation} at {}, recovery point {point}, segments {segments:?}",
            self.expect.end()
        ));
        match operation {
            0..40 => self.append(),
            40..46 => self.follow(),
            46..48 => self.new_epoch(),
            48..52 => self.roll(),
            52..60 => self.flush(),
            60..64 => self.truncate(),
            64 => self.truncate_fully(),
            65..68 => self.delete_records(),
            68..72 => self.retention(),
            72..80 => self.compact(),
            80..86 => self.checkpoint(),
            86..92 => self.close(),
            92..94 => self.broker.as_ref().unwrap().log.close_idle_files(),
            _ => {
                let crash = crash(&mut self.rng);
                self.die(crash);
            }
        }
        self.check();
    }

    /// Ends the simulation with a power loss, and checks that all durable records survive.
    pub(super) fn end(mut self) {
        if !self.over {
            self.die(Crash::Machine);
            self.check();
        }
    }

    fn check(&mut self) {
        if self.over {
            return;
        }
        self.expect.seen_start = self.expect.seen_start.max(self.expect.start);
        check(&self.broker.as_ref().unwrap().log, &self.expect, &self.config);
    }

    /// Runs `work` under a random fault plan. After an error, the simulation continues if the log is still
    /// writable, and restarts the broker otherwise.
    fn attempt<T>(&mut self, work: impl FnOnce(&mut Broker) -> Result<T, StorageError>) -> Outcome<T> {
        let plan = plan(&mut self.rng);
        self.attempt_under(plan, work)
    }

    fn attempt_under<T>(
        &mut self,
        plan: Plan,
        work: impl FnOnce(&mut Broker) -> Result<T, StorageError>,
    ) -> Outcome<T> {
        self.mounted.disk(|disk| disk.plan(plan));
        let result = work(self.broker.as_mut().unwrap());
        let refusal = result.as_ref().err().map_or(String::new(), |error| format!(": {error}"));
        let (dead, failed) = self.mounted.disk(|disk| {
            let outcome = (disk.is_dead(), disk.failed().to_vec());
            disk.plan(Plan::default());
            outcome
        });
        if plan.is_harmful() {
            self.history.push(format!("    {plan:?}, dead {dead}, failed {failed:?}{refusal}"));
        }
        self.was_refused |= !failed.is_empty();
        if failed.iter().any(|(op, _)| *op == Op::Sync) {
            // After a failed sync, data in the page cache may never reach the disk, so expect the same losses
            // as after a power loss.
            self.ended = Crash::Machine;
        }
        match result {
            _ if dead => Outcome::Died,
            Ok(done) => Outcome::Done(done),
            Err(error) => {
                assert!(!failed.is_empty(), "error without an injected fault: {error}");
                Outcome::Refused(error)
            }
        }
    }

    /// Handles a failed operation. If the log is no longer writable, checks that it rejects every write and
    /// then crashes the broker.
    fn refused(&mut self, error: &StorageError) {
        let log = &mut self.broker.as_mut().unwrap().log;
        if log.shared.check_writable().is_ok() {
            return;
        }
        let probe = build(None, self.clock, &[(b"probe".to_vec(), None)]);
        let responses = [
            log.append(&Batch::parse(&probe).unwrap(), Origin::Client, self.epoch, NOW).map(drop),
            log.append_as_follower(&probe, NOW).map(drop),
            log.flush().map(drop),
            log.close_clean().map(drop),
            log.truncate_to(0, NOW).map(drop),
        ];
        for response in responses {
            assert!(
                matches!(response, Err(StorageError::Poisoned { .. } | StorageError::DirOffline { .. })),
                "{response:?} after {error}"
            );
        }
        assert!(log.flush_task().is_none());
        let crash = crash(&mut self.rng);
        self.die(crash);
    }

    fn died(&mut self) {
        let crash = crash(&mut self.rng);
        self.die(crash);
    }

    fn die(&mut self, crash: Crash) {
        self.history.push(format!("  {crash:?} dies at {:?}", self.expect.end()));
        self.broker = None;
        self.crash(crash);
        // End the simulation if the crash interrupted a truncation, because the model cannot know which
        // records remain.
        self.over = self.expect.is_being_truncated();
        self.start();
    }

    /// Applies a crash to the disk. A power loss or the loss of the volume drops unsynced data.
    fn crash(&mut self, crash: Crash) {
        let volume_alone = self.volumes.random_bool(0.3);
        self.mounted.disk(|disk| match crash {
            Crash::Process => disk.process_death(),
            Crash::Machine if volume_alone => disk.mount_again(),
            Crash::Machine => disk.power_cut(),
        });
        if crash == Crash::Machine {
            self.ended = crash;
        }
    }

    /// Starts the broker. The first attempts can hit faults too.
    fn start(&mut self) {
        for attempt in 0.. {
            let plan = if attempt < 2 { plan(&mut self.rng) } else { Plan::default() };
            self.mounted.disk(|disk| disk.plan(plan));
            let opened = open(&self.root, &self.tp, &self.config);
            let (dead, failed, unsynced) = self.mounted.disk(|disk| {
                let unsynced = disk.failed().iter().any(|(op, _)| *op == Op::Sync);
                let outcome = (disk.is_dead(), !disk.failed().is_empty(), unsynced);
                disk.plan(Plan::default());
                outcome
            });
            self.was_refused |= failed;
            if unsynced {
                self.ended = Crash::Machine;
            }
            match opened {
                Ok((broker, report)) if !dead => return self.started(broker, &report),
                Err(error) if !dead && !failed => panic!("cannot open the log: {error}"),
                _ => {}
            }
            // The startup hit an injected fault. Simulate another crash and try again.
            let crash = if self.rng.random_bool(0.2) { Crash::Machine } else { Crash::Process };
            self.crash(crash);
        }
    }

    fn started(&mut self, broker: Broker, report: &RecoveryReport) {
        let opened = Opened { start: broker.log.log_start_offset(), end: broker.log.log_end_offset() };
        self.history.push(format!(
            "  {:?} open after {:?}: {opened:?} {report:?}",
            broker.dir.open_mode(),
            self.ended
        ));
        let lost = self.expect.reopened(self.ended, opened);
        let generation = broker.dir.generation();
        let known = self.generation.replace(generation);
        assert!(
            !lost || known != Some(generation),
            "acknowledged records were lost, but the log generation is still {generation}: {report:?}"
        );
        assert!(known.is_none_or(|known| known.disk_id == generation.disk_id));
        let is_harmless = self.ended == Crash::Process && !std::mem::take(&mut self.was_refused);
        assert!(
            !is_harmless || known.is_none_or(|known| known == generation),
            "needless new generation: {report:?}"
        );
        if broker.dir.open_mode() == OpenMode::Clean {
            assert!(!lost && report.verified_bytes == 0 && !report.lost_bytes(), "{report:?}");
        }
        self.high_watermark = self.high_watermark.min(self.expect.end());
        self.ended = Crash::Process;
        self.broker = Some(broker);
    }
}

/// Creates a log in Kafka's legacy message formats (magic 0 and 1) by writing its files directly, before the
/// simulated broker first starts.
fn old_log(root: &std::path::Path) -> Model {
    drop(LogDir::open(root, OWNER).unwrap());
    let partition = root.join("sample-0");
    std::fs::create_dir(&partition).unwrap();
    let mut expect = Model::default();
    for format in [MessageFormat::V0, MessageFormat::V1] {
        let (base, mut segment) = (expect.end(), Vec::new());
        for serial in 0..5_u8 {
            let value = |key: u8| (serial % 3 != key).then(|| format!("old {serial}").into_bytes());
            let records: Vec<_> = (0..3).map(|key| (format!("key {key}").into_bytes(), value(key))).collect();
            // Alternate between 3 and 2 records, so that the end offset is sometimes odd and sometimes even.
            // `messages` chooses compression based on that, so the log gets both compressed and uncompressed
            // messages.
            let records = &records[usize::from(serial % 2)..];
            let bytes = messages(format, expect.end(), NOW - 1000 + i64::from(serial), records);
            expect.batches.extend(SentBatch::all(&bytes));
            segment.extend(bytes);
        }
        std::fs::write(partition.join(format!("{base:020}.log")), segment).unwrap();
    }
    (expect.floor, expect.durable) = (expect.end(), expect.end());
    expect
}

/// Opens the directory and the log in the same way as the broker.
fn open(
    root: &std::path::Path,
    tp: &TopicPartition,
    config: &Arc<LogConfig>,
) -> Result<(Broker, RecoveryReport), StorageError> {
    let id = Uuid::from_u128(77);
    let dir = LogDir::open(root, OWNER)?;
    let (log, report) = if dir.partition_path(tp).exists() {
        let (mut log, report) = dir.open_log(tp, config.clone(), NOW)?;
        if log.topic_id().is_none() {
            log.set_topic_id(id)?;
        }
        assert_eq!(log.topic_id(), Some(id));
        (log, report)
    } else {
        (dir.create_log(tp, id, config.clone(), NOW)?, RecoveryReport::default())
    };
    dir.mark_recovered()?;
    Ok((Broker { log, dir }, report))
}

fn checkpoint(broker: &mut Broker, tp: &TopicPartition, high_watermark: i64) -> Result<(), StorageError> {
    let Broker { log, dir } = broker;
    dir.write_recovery_points([(tp, log.recovery_point())].into_iter())?;
    dir.write_log_start_offsets([(tp, log.log_start_offset())].into_iter())?;
    log.forget_epochs_below(log.log_start_offset());
    dir.write_high_watermarks([(tp, high_watermark)].into_iter())
}
