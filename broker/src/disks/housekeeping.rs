//! Periodic log maintenance (retention, checkpoints, free space) and clean shutdown. Each task is a
//! background [`Job`], so that it delays neither leader changes nor the other tasks.

use std::{path::Path, sync::Arc, time::Duration};

use milena_isolation::Job;
use milena_node::node::Node;
use milena_node::retention::{expire_producers, is_short_of_producer_memory, retain};
use milena_replicas::{Partition, clock};
use milena_storage::{Log, LogDir, LogDirs, StorageError, TopicPartition, clock as doubts};
use tokio::sync::Mutex;
use tracing::{error, info};

use super::{cleaner::Cleaner, closing::partition_of, purge};

/// Interval for persisting the current time, which the next start uses to detect clock jumps.
const PERSIST_TIME_INTERVAL: Duration = Duration::from_secs(300);
/// Interval between checks for expired producers while their memory is short.
const URGENT_EXPIRATION_INTERVAL: Duration = Duration::from_secs(10);
/// Environment variable that the kubelet sets in every container.
const POD_ENV_VAR: &str = "KUBERNETES_SERVICE_HOST";
/// A path that, inside a pod, is on the kubelet's file system.
const KUBELET_FS_PATH: &str = "/etc/hosts";
/// A path that, inside a pod, is on the file system that holds the node's container images.
const IMAGE_FS_PATH: &str = "/";

/// Timers of the maintenance tasks.
#[derive(Default)]
pub(crate) struct Housekeeping {
    since_retention: Duration,
    since_expiration: Duration,
    since_urgent_expiration: Duration,
    /// The timestamp up to which the last regular check expired producers, in milliseconds.
    expired_until_ms: i64,
    since_checkpoint: Duration,
    since_time_noted: Duration,
    cleaner: Cleaner,
    free_space: Job,
    retention: Job,
    expiration: Job,
    checkpoint: Job,
    checkpoint_lock: Arc<Mutex<()>>,
    purge: Job,
    noting_time: Job,
    marking: Job,
}

impl Housekeeping {
    /// Runs the startup tasks. Call this before logs are opened.
    ///
    /// Checks whether the system clock has jumped since the broker last ran. If a log directory is on the
    /// Kubernetes node's own file system, also reserves free space there, so that the kubelet does not evict
    /// the pod for low disk space.
    pub(crate) fn begin(node: &Node) -> Housekeeping {
        doubts::resume(&node.dirs, clock::now_ms());
        node.metrics.restored_from_snapshot.set(node.dirs.were_restored().into());
        for dir in node.dirs.in_service().filter(|_| std::env::var_os(POD_ENV_VAR).is_some()) {
            if let Some(percent) =
                dir.reserve_space_for_kubelet(Path::new(KUBELET_FS_PATH), Path::new(IMAGE_FS_PATH))
            {
                info!(
                    directory = %dir.path().display(), percent,
                    "log directory is on the node's own file system; reserving space to avoid kubelet eviction, unless log.dir.reserved.bytes is set"
                );
            }
        }
        Housekeeping {
            since_time_noted: PERSIST_TIME_INTERVAL,
            expired_until_ms: expiration_cutoff_ms(node),
            cleaner: Cleaner::new(node.remover.clone()),
            ..Housekeeping::default()
        }
    }

    /// Expires producers at the configured interval, and more often while their memory is short.
    ///
    /// The additional checks keep producers that the last regular check would have dropped. Such a producer has
    /// since written old timestamps, so it is active, and its retries must still be recognized as duplicates.
    fn check_producers(&mut self, node: &Arc<Node>, passed: Duration) {
        self.since_expiration += passed;
        self.since_urgent_expiration += passed;
        let since_ms = self.expired_until_ms;
        if self.since_expiration >= node.config().producer_id_expiration_check {
            if self.expiration.start(with_node(node, |node| expire_producers(node, i64::MIN))) {
                self.since_expiration = Duration::ZERO;
                self.expired_until_ms = expiration_cutoff_ms(node);
            }
        } else if self.since_urgent_expiration >= URGENT_EXPIRATION_INTERVAL
            && is_short_of_producer_memory()
            && self.expiration.start(with_node(node, move |node| expire_producers(node, since_ms)))
        {
            self.since_urgent_expiration = Duration::ZERO;
        }
    }

    /// Starts the tasks that are due. `passed` is the time since the last call.
    pub(crate) fn run_due(&mut self, node: &Arc<Node>, passed: Duration) {
        let config = node.config();
        self.watch_clock(node, passed);
        self.raise_mark(&node.dirs);
        self.free_space.start(with_node(node, check_free_space));
        self.check_deleted_topics(node);
        self.since_retention += passed;
        self.since_checkpoint = self.since_checkpoint.saturating_add(passed);
        let view = node.view();
        self.cleaner.start_due(&view.hosted, &config, &node.metrics.cleaner, passed);
        let retain_all =
            |node: &Node| node.view().hosted.replicas().for_each(|replica| retain(&node.remover, replica));
        if self.since_retention >= config.retention_check && self.retention.start(with_node(node, retain_all))
        {
            self.since_retention = Duration::ZERO;
        }
        self.check_producers(node, passed);
        if self.since_checkpoint >= config.recovery_checkpoint
            && let Ok(guard) = self.checkpoint_lock.clone().try_lock_owned()
        {
            let all: Vec<Arc<Partition>> = view.hosted.replicas().cloned().collect();
            let checkpoint = move |node: &Node| {
                checkpoint_all(&node.dirs, &all);
                drop(guard);
            };
            if self.checkpoint.start(with_node(node, checkpoint)) {
                self.since_checkpoint = Duration::ZERO;
            }
        }
    }

    /// Returns the lock that a checkpoint in progress holds. Hold it while logs are opened or closed. Checkpoint files
    /// list logs by name, so a late write could give a new log the offsets of its predecessor.
    pub(crate) fn checkpoint_lock(&self) -> Arc<Mutex<()>> {
        self.checkpoint_lock.clone()
    }

    /// Starts to check whether soft-deleted topics must be purged.
    pub(crate) fn check_deleted_topics(&mut self, node: &Arc<Node>) {
        self.purge.start(with_node(node, purge::check));
    }

    /// Waits for all tasks in progress, at shutdown.
    pub(crate) fn wait_for_all(&mut self) {
        let Housekeeping {
            free_space, retention, expiration, checkpoint, purge, noting_time, marking, ..
        } = self;
        [free_space, retention, expiration, checkpoint, purge, noting_time, marking]
            .into_iter()
            .for_each(Job::wait);
    }

    fn watch_clock(&mut self, node: &Arc<Node>, passed: Duration) {
        let now_ms = clock::now_ms();
        self.since_time_noted += passed;
        if doubts::observe(now_ms) || self.since_time_noted >= PERSIST_TIME_INTERVAL {
            let is_started = self.noting_time.start(with_node(node, |node| doubts::persist(&node.dirs)));
            self.since_time_noted = if is_started { Duration::ZERO } else { PERSIST_TIME_INTERVAL };
        }
        node.metrics.clock_doubted.set(now_ms.saturating_sub(doubts::trusted_now_ms(now_ms)) / 1000);
        node.metrics.clock_ahead.set(doubts::lead_ms() / 1000);
    }

    /// Increments the counter in the `log-mark` file, which lets a later startup detect that the volume was
    /// restored from a snapshot.
    fn raise_mark(&mut self, dirs: &Arc<LogDirs>) {
        if dirs.is_beyond_mark() {
            let dirs = dirs.clone();
            self.marking.start(move || dirs.raise_mark());
        }
    }

    /// Increments the `log-mark` counter one last time, at shutdown. The counter is stored both on disk and
    /// in the broker's Lease. Every earlier volume snapshot then holds a lower value than the Lease, so the
    /// broker notices if such a snapshot is restored.
    pub(crate) fn raise_last_mark(&self, dirs: &LogDirs) {
        dirs.raise_mark();
    }

    /// Cleanly closes all logs of a directory. The logs become durable only afterward, when the directory's
    /// clean shutdown marker is written. With `keeps_roles`, the replicas keep their roles and can still be read.
    ///
    /// # Errors
    /// A write failed.
    pub(crate) fn close(
        &mut self,
        dir: &LogDir,
        all: &[Arc<Partition>],
        keeps_roles: bool,
    ) -> Result<(), StorageError> {
        self.cleaner.stop();
        let cleaned = cleaned_to(dir, all);
        let mut points = Vec::with_capacity(all.len());
        for replica in all.iter().filter(|replica| replica.lies_in(dir)) {
            let closed = if keeps_roles {
                replica.with_log(Log::close_clean)
            } else {
                replica.take_log().as_mut().map(Log::close_clean)
            };
            if let Some(point) = closed {
                points.push((partition_of(replica), point?));
            }
        }
        dir.write_recovery_points(points.iter().map(|(tp, point)| (tp, *point)))?;
        write_offsets(dir, all, &cleaned)
    }
}

fn with_node<F: FnOnce(&Node)>(node: &Arc<Node>, task: F) -> impl FnOnce() + use<F> {
    let node = node.clone();
    move || task(&node)
}

fn expiration_cutoff_ms(node: &Node) -> i64 {
    clock::now_ms().saturating_sub(node.config().producer_id_expiration_ms)
}

fn check_free_space(node: &Node) {
    let (dirs, config) = (&node.dirs, node.config());
    for dir in dirs.in_service() {
        dir.measure_free_space(config.log_dir_reserved);
        reclaim_preallocated_space(dir, node);
        dir.maintain_syncs();
        dir.limit_write_back(u64::try_from(config.write_back_in_flight).unwrap_or(0));
    }
    let full = dirs.in_service().filter(|dir| dir.is_full()).count();
    node.metrics.full_log_directories.set(i64::try_from(full).unwrap_or(i64::MAX));
}

fn checkpoint_all(dirs: &LogDirs, all: &[Arc<Partition>]) {
    for dir in dirs.in_service() {
        if let Err(error) = checkpoint(dir, all) {
            error!(%error, "cannot write a log directory's offset checkpoint files; restarts will be slower until this is fixed");
            dir.fail(&error);
        }
    }
}

/// Releases the logs' preallocated space if the disk is filling up.
fn reclaim_preallocated_space(dir: &LogDir, node: &Node) {
    if dir.needs_preallocated_space() {
        for replica in node.view().hosted.replicas().filter(|replica| replica.lies_in(dir)) {
            replica.with_log(Log::release_preallocation);
        }
        dir.measure_free_space(node.config().log_dir_reserved);
    }
}

fn checkpoint(dir: &LogDir, all: &[Arc<Partition>]) -> Result<(), StorageError> {
    let point = |log: &mut Log| {
        log.flush_sealed();
        log.recovery_point()
    };
    let points: Vec<(TopicPartition, i64)> = all
        .iter()
        .filter(|replica| replica.lies_in(dir))
        .filter_map(|replica| Some((partition_of(replica), replica.with_log(point)?)))
        .collect();
    dir.write_recovery_points(points.iter().map(|(tp, point)| (tp, *point)))?;
    write_offsets(dir, all, &cleaned_to(dir, all))
}

/// Returns the offset up to which each compacted log in a directory has been cleaned.
fn cleaned_to(dir: &LogDir, all: &[Arc<Partition>]) -> Vec<(TopicPartition, i64)> {
    let here = all.iter().filter(|replica| replica.lies_in(dir));
    here.filter_map(|replica| Some((partition_of(replica), replica.cleaned_to()?))).collect()
}

fn write_offsets(
    dir: &LogDir,
    all: &[Arc<Partition>],
    cleaned: &[(TopicPartition, i64)],
) -> Result<(), StorageError> {
    let here: Vec<&Arc<Partition>> = all.iter().filter(|replica| replica.lies_in(dir)).collect();
    let collect = |offset: fn(&Partition) -> i64| -> Vec<(TopicPartition, i64)> {
        here.iter().map(|replica| (partition_of(replica), offset(replica))).collect()
    };
    let starts = collect(|replica| replica.reader().log_start_offset());
    dir.write_log_start_offsets(starts.iter().map(|(tp, offset)| (tp, *offset)))?;
    for (replica, (_, start)) in here.iter().zip(&starts) {
        replica.with_log(|log| log.forget_epochs_below(*start));
    }
    dir.write_cleaner_offsets(cleaned.iter().map(|(tp, offset)| (tp, *offset)))?;
    let watermarks = collect(Partition::high_watermark);
    dir.write_high_watermarks(watermarks.iter().map(|(tp, offset)| (tp, *offset)))
}
