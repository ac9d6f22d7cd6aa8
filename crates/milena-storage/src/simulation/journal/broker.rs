//! A data directory with several logs, and the records that each must have.

use std::{collections::BTreeMap, sync::Arc};

use milena_records::Batch;
use uuid::Uuid;

use crate::{
    CheckpointedOffsets, CleanerLimits, Log, LogConfig, LogDir, LogStart, OpenMode, Origin, Owner,
    StorageError, TopicPartition,
    dir::Disk,
    fs::faulty::{Mounted, Plan, mount},
    journal::{Round, testing},
    log::FlushTask,
    simulation::{batches::build, check::read_all},
};

const NOW: i64 = 1_700_000_000_000;

/// An operation on the selected log or on the whole directory.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Step {
    Append,
    /// Appends a batch that is too large for the journal.
    AppendLarge,
    /// Flushes all logs as the background threads do.
    Flush,
    /// Syncs the log's files without preparing it for the journal.
    Sync,
    /// Syncs the log's files. `EndSync` applies the result.
    BeginSync,
    EndSync,
    /// Reads the log's entry. `EndRound` writes it.
    BeginRound,
    EndRound,
    /// Activates the other journal file.
    Switch,
    /// Switches files if possible, and runs a checkpoint.
    Checkpoint,
    /// Zeroes the obsolete records in the empty journal files.
    Erase,
    /// Truncates the empty journal files.
    Shrink,
    Roll,
    /// Removes the last 2 records.
    Truncate,
    Empty,
    Compact,
    /// Deletes the sealed segments.
    Retention,
    Recreate,
    /// Closes the log and renames its directory.
    SoftDelete,
    Restore,
    /// Shuts down cleanly and starts again, like the next two.
    Stop,
    Kill,
    PowerLoss,
    /// Crashes. A release without the journal then replaces the last records, and crashes too.
    RunOldRelease,
}

/// A log and its model.
struct Partition {
    tp: TopicPartition,
    id: Uuid,
    log: Option<Log>,
    /// The value that each offset may have. Those at even offsets share a key.
    records: BTreeMap<i64, Vec<u8>>,
    /// The offsets that must survive a power loss.
    acknowledged: std::ops::Range<i64>,
    /// Offset below which compaction may have removed records.
    compacted_to: i64,
}

pub(super) struct Broker {
    partitions: Vec<Partition>,
    selected: usize,
    sync: Option<(FlushTask, Result<(), StorageError>)>,
    round: Round,
    dir: Option<LogDir>,
    serial: u64,
    seed: u64,
    has_failed: bool,
    history: Vec<String>,
    mounted: Mounted,
    root: tempfile::TempDir,
}

impl Drop for Broker {
    fn drop(&mut self) {
        if std::thread::panicking() {
            eprintln!("seed {}:\n{}", self.seed, self.history.join("\n"));
        }
    }
}

fn config() -> Arc<LogConfig> {
    let (retention_ms, min_cleanable_dirty_millionths) = (-1, 0);
    Arc::new(LogConfig {
        cleanup_compact: true,
        retention_ms,
        min_cleanable_dirty_millionths,
        ..LogConfig::default()
    })
}

impl Partition {
    fn append(&mut self, serial: &mut u64, size: usize) -> Result<(), StorageError> {
        let Some(log) = &mut self.log else { return Ok(()) };
        *serial += 1;
        let (offset, value) = (log.log_end_offset(), format!("{serial:size$}").into_bytes());
        let key = (offset % 2 * offset).to_be_bytes().to_vec();
        self.records.insert(offset, value.clone());
        log.append(&Batch::parse(&build(None, NOW, &[(key, Some(value))]))?, Origin::Client, 0, NOW).map(drop)
    }

    fn truncate(&mut self) -> Result<(), StorageError> {
        let Some(log) = &mut self.log else { return Ok(()) };
        let offset = (log.log_end_offset() - 2).max(log.log_start_offset()).max(self.compacted_to);
        self.acknowledged.end = self.acknowledged.end.min(offset);
        log.truncate_to(offset, NOW)?;
        self.records.split_off(&offset);
        Ok(())
    }

    /// Opens the log wherever it is, or creates it, and checks its records.
    fn open(&mut self, dir: &LogDir) -> Result<(), StorageError> {
        let log = match dir.closed(|_| false)?.into_iter().find(|found| found.topic_id == Some(self.id)) {
            Some(found) => {
                dir.rename_to_partition(&found, &self.tp)?;
                dir.open_log(&self.tp, config(), NOW)?.0
            }
            None => {
                if dir.partition_path(&self.tp).exists() {
                    dir.delete_partition(&self.tp)?.remove()?;
                }
                dir.create_log(&self.tp, self.id, config(), NOW)?
            }
        };
        self.log = Some(log);
        Ok(())
    }

    fn check(&mut self) {
        let Some(log) = &self.log else { return };
        let (tp, end, acknowledged) = (&self.tp, log.log_end_offset(), self.acknowledged.clone());
        assert!(end >= acknowledged.end, "{tp} ends at {end}, but {acknowledged:?} were acknowledged");
        let records = read_all(log, 1 << 20).into_iter().flat_map(|batch| batch.records);
        let found: BTreeMap<_, _> = records.map(|record| (record.offset, record.value)).collect();
        for (offset, value) in &found {
            assert_eq!(value.as_ref(), self.records.get(offset), "{tp} has a wrong record at {offset}");
        }
        for offset in acknowledged.filter(|offset| offset % 2 == 1 || *offset >= self.compacted_to) {
            assert!(found.contains_key(&offset), "{tp} has lost offset {offset}");
        }
        self.records.split_off(&end);
        self.compacted_to = self.compacted_to.min(end);
        self.acknowledged.start = self.acknowledged.start.min(end);
    }
}

impl Broker {
    /// Starts a broker whose logs each have 1 record in their segment and 3 in the journal.
    pub(super) fn new(logs: usize, seed: u64) -> Broker {
        let root = tempfile::tempdir_in("/dev/shm").or_else(|_| tempfile::tempdir()).unwrap();
        let partition = |index| Partition {
            tp: TopicPartition::new("sample", index as i32),
            id: crate::ids::random(),
            log: None,
            records: BTreeMap::new(),
            acknowledged: 0..0,
            compacted_to: 0,
        };
        let mut broker = Broker {
            partitions: (0..logs).map(partition).collect(),
            selected: 0,
            sync: None,
            round: Round::default(),
            dir: None,
            serial: 0,
            seed,
            has_failed: false,
            history: Vec::new(),
            mounted: mount(root.path(), seed),
            root,
        };
        broker.start().unwrap();
        for count in [1, 3] {
            for partition in &mut broker.partitions {
                (0..count).for_each(|_| partition.append(&mut broker.serial, 20).unwrap());
            }
            broker.attempt(Step::Flush, Plan::default());
        }
        let is_journaled =
            |it: &Partition| it.acknowledged.end == 4 && it.log.as_ref().unwrap().recovery_point() == 1;
        assert!(broker.partitions.iter().all(is_journaled));
        broker
    }

    pub(super) fn select(&mut self, index: usize) {
        self.selected = index;
    }

    /// Runs a step with faults. Returns `false` if it has failed, and the broker was restarted.
    pub(super) fn attempt(&mut self, step: Step, plan: Plan) -> bool {
        self.history.push(format!("{step:?} of {}: {plan:?}", self.selected));
        if matches!(step, Step::Kill | Step::PowerLoss | Step::RunOldRelease) {
            self.crash(step == Step::PowerLoss);
        }
        self.mounted.disk(|disk| disk.plan(plan));
        let result = self.run(step);
        let (is_dead, has_failed) = self.mounted.disk(|disk| (disk.is_dead(), !disk.failed().is_empty()));
        self.mounted.disk(|disk| disk.plan(Plan::default()));
        self.has_failed |= is_dead || has_failed;
        assert!(is_dead || has_failed || result.is_ok(), "error without an injected fault: {result:?}");
        for partition in self.partitions.iter_mut().filter(|_| !is_dead && result.is_ok()) {
            let durable_end = partition.log.as_ref().map_or(0, |log| log.reader().durable_end(1));
            partition.acknowledged.end = partition.acknowledged.end.max(durable_end);
        }
        let is_offline = self.dir.as_ref().is_none_or(|dir| dir.failure().is_some());
        if is_dead || result.is_err() || is_offline || matches!(&self.sync, Some((_, Err(_)))) {
            self.history.push(format!("  {result:?}"));
            self.sync.take().into_iter().for_each(|(task, result)| drop(task.finish(result)));
            self.serial += 1;
            self.restart(!(self.seed + self.serial).is_multiple_of(3));
            return false;
        }
        if matches!(step, Step::Kill | Step::PowerLoss | Step::Stop | Step::Restore) {
            self.partitions.iter_mut().for_each(Partition::check);
        }
        true
    }

    /// Checks the logs after a power loss. Returns whether any fault has occurred.
    pub(super) fn finish(mut self) -> bool {
        self.restart(true);
        self.has_failed
    }

    fn restart(&mut self, loses_power: bool) {
        self.history.push(format!("  restart, power loss: {loses_power}"));
        self.crash(loses_power);
        self.start().unwrap();
        self.partitions.iter_mut().for_each(Partition::check);
    }

    fn crash(&mut self, loses_power: bool) {
        self.partitions.iter_mut().for_each(|partition| partition.log = None);
        (self.sync, self.round, self.dir) = (None, Round::default(), None);
        self.mounted.disk(|disk| if loses_power { disk.power_cut() } else { disk.process_death() });
    }

    fn start(&mut self) -> Result<(), StorageError> {
        let dir = self.dir.insert(LogDir::open(self.root.path(), Owner { cluster_id: None, node_id: 0 })?);
        self.partitions.iter_mut().try_for_each(|partition| partition.open(dir))?;
        dir.mark_recovered()
    }

    fn disk(&self) -> Arc<Disk> {
        self.dir.as_ref().unwrap().disk().clone()
    }

    fn run(&mut self, step: Step) -> Result<(), StorageError> {
        let logs = self.partitions.iter().flat_map(|it| &it.log);
        match step {
            Step::Flush => {
                testing::flush(&self.disk(), &logs.map(|log| log.shared.clone()).collect::<Vec<_>>())
            }
            Step::EndSync => {
                // A flush of a log that was closed meanwhile may report that.
                self.sync.take().into_iter().for_each(|(task, result)| drop(task.finish(result)));
                Ok(())
            }
            Step::EndRound => {
                let disk = self.disk();
                disk.journal().commit(&disk, &mut self.round);
                Ok(())
            }
            Step::Switch => {
                self.disk().journal().switch_if_older(std::time::Duration::ZERO);
                Ok(())
            }
            Step::Checkpoint => testing::checkpoint(&self.disk()),
            Step::Erase => testing::clean_up(&self.disk()),
            Step::Shrink => testing::give_back_space(&self.disk()),
            Step::Stop => self.stop(),
            Step::Kill | Step::PowerLoss => self.start(),
            Step::RunOldRelease => self.run_old_release(),
            _ => self.run_on_log(step),
        }
    }

    fn stop(&mut self) -> Result<(), StorageError> {
        let (dir, mut points) = (self.dir.as_ref().unwrap(), Vec::new());
        for Partition { tp, log, .. } in &mut self.partitions {
            points.extend(log.as_mut().map(Log::close_clean).transpose()?.map(|point| (&*tp, point)));
        }
        dir.write_recovery_points(points.into_iter())?;
        dir.mark_clean_shutdown(1)?;
        let has_fault = self.mounted.disk(|disk| disk.is_dead() || !disk.failed().is_empty());
        assert!(
            has_fault || testing::is_erased(self.root.path()),
            "the journal keeps records after a clean stop"
        );
        self.partitions.iter_mut().for_each(|partition| partition.log = None);
        (self.sync, self.round, self.dir) = (None, Round::default(), None);
        self.start()
    }

    fn run_old_release(&mut self) -> Result<(), StorageError> {
        let start = LogStart {
            mode: OpenMode::SameBoot,
            recovery_point: 0,
            log_start_offset: 0,
            may_have_gaps: false,
        };
        for partition in &mut self.partitions {
            let path = self.root.path().join(partition.tp.to_string());
            partition.log = Some(Log::open(&path, config(), start, NOW)?.0);
            partition.truncate()?;
            partition.append(&mut self.serial, 20)?;
            partition.acknowledged.end = partition.log.take().unwrap().flush()?;
        }
        self.start()
    }

    fn run_on_log(&mut self, step: Step) -> Result<(), StorageError> {
        let (dir, disk) = (self.dir.as_ref().unwrap(), self.disk());
        let partition = &mut self.partitions[self.selected];
        let Some(log) = &mut partition.log else {
            return if step == Step::Restore { partition.open(dir) } else { Ok(()) };
        };
        let active_base = log.shared.segments().last().unwrap().base_offset;
        match step {
            Step::Append => partition.append(&mut self.serial, 20)?,
            Step::AppendLarge => partition.append(&mut self.serial, testing::LIMITS.entry as usize)?,
            Step::Sync => drop(log.flush()?),
            Step::BeginSync if self.sync.is_none() => {
                let task = log.flush_task().map(FlushTask::with_journal);
                self.sync = task.map(|task| (task.sync(), task)).map(|(result, task)| (task, result));
            }
            Step::BeginRound => drop(disk.journal().add(&mut self.round, &log.shared)),
            Step::Roll => log.roll(NOW)?,
            Step::Truncate => partition.truncate()?,
            Step::Empty => {
                partition.acknowledged = 0..0;
                log.truncate_fully_and_start_at(0, NOW)?;
                (partition.records, partition.compacted_to) = (BTreeMap::new(), 0);
            }
            Step::Compact => {
                partition.compacted_to = partition.compacted_to.max(active_base);
                if let Some(task) = log.clean_task(NOW + 1, active_base)? {
                    log.install(task.run(&CleanerLimits::default(), &())?)?.remove()?;
                }
            }
            Step::Retention => {
                partition.acknowledged.start = active_base;
                log.delete_records(active_base)?;
                log.retention(NOW, active_base)?.remove()?;
            }
            Step::Recreate => {
                let garbage = log.delete();
                (partition.id, partition.log) = (crate::ids::random(), None);
                (partition.records, partition.acknowledged, partition.compacted_to) =
                    (BTreeMap::new(), 0..0, 0);
                garbage.and(dir.delete_partition(&partition.tp)?).remove()?;
                partition.open(dir)?;
            }
            Step::SoftDelete => {
                let offsets =
                    CheckpointedOffsets { recovery_point: log.close_clean()?, ..Default::default() };
                partition.log = None;
                dir.mark_soft_deleted(&partition.tp, offsets)?;
                dir.set_aside(&partition.tp)?;
            }
            _ => {}
        }
        Ok(())
    }
}
