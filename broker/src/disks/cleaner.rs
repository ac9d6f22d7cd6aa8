//! The log cleaner: a pool of `log.cleaner.threads` threads that compacts the dirtiest log first.
//!
//! Each round checks all compacted logs once and queues those that are due. When the queue is empty and a
//! thread is free, the next round starts after `log.cleaner.backoff.ms`. All threads share one throttle and the
//! configured cleaner memory.

use std::{
    collections::{HashMap, HashSet},
    sync::{
        Arc, Weak,
        atomic::{AtomicBool, AtomicUsize, Ordering},
    },
    time::{Duration, Instant},
};

use milena_config::BrokerConfig;
use milena_node::{
    file_remover::FileRemover,
    metrics::CleanerMetrics,
    retention::{cleaner_limits, retain},
};
use milena_replicas::{Hosted, Partition, clock};
use milena_storage::{CleanStats, Cleanable, CleanerLimits, Pace, StorageError, Throttle, read_ahead_if};
use parking_lot::Mutex;
use tokio::task::spawn_blocking;
use tracing::{error, info, warn};
use uuid::Uuid;

/// Interval at which a throttled thread checks for shutdown.
const STOP_CHECK_INTERVAL: Duration = Duration::from_millis(200);

/// The log cleaner, which periodically finds the logs that are due for compaction and starts threads to
/// compact them.
pub(crate) struct Cleaner {
    since: Duration,
    pool: Arc<Pool>,
}

/// State shared by the cleaner threads.
struct Pool {
    remover: FileRemover,
    /// Logs due for compaction, dirtiest last.
    queue: Mutex<Vec<Arc<Partition>>>,
    /// Logs that a thread is compacting.
    in_progress: Mutex<HashSet<(Uuid, i32)>>,
    threads: AtomicUsize,
    stop: AtomicBool,
    began: Instant,
    throttle: Mutex<Throttle>,
    /// Logs that cannot be compacted. Each is skipped until it is reopened or repaired.
    uncleanable: Mutex<HashMap<(Uuid, i32), Uncleanable>>,
}

struct Uncleanable {
    replica: Weak<Partition>,
    /// The [`repair_state`] at the time of the failure.
    state: (u64, u64),
}

/// Returns a value that changes when a segment or an index is repaired.
fn repair_state(replica: &Partition) -> (u64, u64) {
    (replica.reader().rewrites(), replica.repair_count())
}

impl Default for Cleaner {
    fn default() -> Cleaner {
        Cleaner::new(FileRemover::default())
    }
}

impl Drop for Cleaner {
    fn drop(&mut self) {
        self.stop();
    }
}

impl Cleaner {
    /// Creates a cleaner whose replaced segments go to `remover`.
    pub(crate) fn new(remover: FileRemover) -> Cleaner {
        let pool = Pool {
            remover,
            queue: Mutex::default(),
            in_progress: Mutex::default(),
            threads: AtomicUsize::new(0),
            stop: AtomicBool::new(false),
            began: Instant::now(),
            throttle: Mutex::new(Throttle::new(None)),
            uncleanable: Mutex::default(),
        };
        Cleaner { since: Duration::ZERO, pool: Arc::new(pool) }
    }

    /// Applies the configuration and starts threads if there is work. `passed` is the time since the last
    /// call.
    pub(crate) fn start_due(
        &mut self,
        hosted: &Hosted,
        config: &BrokerConfig,
        metrics: &Arc<CleanerMetrics>,
        passed: Duration,
    ) {
        self.since = self.since.saturating_add(passed);
        self.pool.throttle.lock().set_rate(config.cleaner_rate.0);
        if !config.cleaner_enabled {
            return;
        }
        let running = self.pool.threads.load(Ordering::Acquire);
        let queued = self.pool.queue.lock().len();
        if running < config.cleaner_threads && queued == 0 {
            if self.since < config.cleaner_backoff {
                return;
            }
            self.since = Duration::ZERO;
            let logs: Vec<Arc<Partition>> =
                hosted.replicas().filter(|replica| replica.config().log.cleanup_compact).cloned().collect();
            if !logs.is_empty() {
                self.start(config, metrics, move |pool, metrics| pool.queue_due(&logs, metrics));
            }
            return;
        }
        // The first cleaner thread has queued the logs that are due for compaction. Start more threads to
        // compact them.
        for _ in running..config.cleaner_threads.min(running.saturating_add(queued)) {
            self.start(config, metrics, |_, _| ());
        }
    }

    /// Aborts running compactions and discards their output.
    pub(crate) fn stop(&self) {
        self.pool.stop.store(true, Ordering::Release);
    }

    fn start(
        &self,
        config: &BrokerConfig,
        metrics: &Arc<CleanerMetrics>,
        first: impl FnOnce(&Pool, &CleanerMetrics) + Send + 'static,
    ) {
        let limits = cleaner_limits(config);
        let (pool, metrics) = (self.pool.clone(), metrics.clone());
        let runtime = tokio::runtime::Handle::current();
        pool.threads.fetch_add(1, Ordering::AcqRel);
        spawn_blocking(move || {
            let _runtime = runtime.enter();
            first(&pool, &metrics);
            pool.work(&limits, &metrics);
            pool.threads.fetch_sub(1, Ordering::AcqRel);
        });
    }
}

impl Pool {
    /// Queues the logs that are due for compaction.
    fn queue_due(&self, logs: &[Arc<Partition>], metrics: &CleanerMetrics) {
        self.uncleanable.lock().retain(|_, known| {
            known
                .replica
                .upgrade()
                .is_some_and(|replica| replica.is_damaged() || repair_state(&replica) == known.state)
        });
        let now_ms = clock::now_ms();
        let (mut due, mut dirtiest) = (Vec::new(), 0);
        let is_idle =
            |replica: &Partition| !self.in_progress.lock().contains(&(replica.topic_id, replica.index));
        for replica in logs.iter().filter(|replica| is_idle(replica) && !self.is_uncleanable(replica)) {
            match cleanable(&self.remover, replica, now_ms) {
                Ok(Some(found)) => {
                    dirtiest = dirtiest.max(found.dirty_millionths());
                    if found.is_due() {
                        due.push((found, replica.clone()));
                    }
                }
                Ok(None) => {}
                Err(error) => self.failed(replica, &error, metrics),
            }
        }
        due.sort_by(|(a, _), (b, _)| a.cmp_by_dirty_ratio(b));
        *self.queue.lock() = due.into_iter().map(|(_, replica)| replica).collect();
        metrics.max_dirty_percent.set(i64::try_from(dirtiest / 10_000).unwrap_or(100));
        let uncleanable = self.uncleanable.lock().len();
        metrics.uncleanable_partitions.set(i64::try_from(uncleanable).unwrap_or(i64::MAX));
    }

    /// Compacts queued logs until the queue is empty.
    fn work(&self, limits: &CleanerLimits, metrics: &CleanerMetrics) {
        loop {
            let next = self.queue.lock().pop();
            let Some(replica) = next.filter(|_| !self.stop.load(Ordering::Acquire)) else { return };
            let key = (replica.topic_id, replica.index);
            if !self.in_progress.lock().insert(key) {
                continue;
            }
            if let Err(error) = self.clean(&replica, limits, metrics) {
                self.failed(&replica, &error, metrics);
            }
            self.in_progress.lock().remove(&key);
        }
    }

    /// Compacts one log, in several passes if memory or disk space is short. Appends are blocked only while
    /// segments are swapped.
    fn clean(
        &self,
        replica: &Arc<Partition>,
        limits: &CleanerLimits,
        metrics: &CleanerMetrics,
    ) -> Result<(), StorageError> {
        loop {
            let (now_ms, high_watermark) = (clock::now_ms(), replica.high_watermark());
            let task = replica.with_log(|log| log.clean_task(now_ms, high_watermark));
            let Some(task) = task.transpose()?.flatten() else { return Ok(()) };
            // Do not compact if a restore point has recorded this log's end offset but has not uploaded the
            // records yet. Compaction could remove a record below that offset in favor of a record with the
            // same key above it, and the restore point would have neither. A restore point that starts after
            // this check is safe, because it includes the newer record.
            if replica.archived().is_some_and(|archived| archived.is_marked()) {
                return Ok(());
            }
            let before = replica.size_in_bytes();
            let task = task.keeping_tombstones(replica.keeps_tombstones());
            let cleaned = read_ahead_if(milena_isolation::is_disk_free, || task.run(limits, self))?;
            let stats = cleaned.stats();
            let delay = replica.config().log.file_delete_delay;
            for part in cleaned.parts() {
                let installed = replica.with_log(|log| log.install(part));
                let Some(garbage) = installed.transpose()? else { return Ok(()) };
                if !stats.complete {
                    // The next run may need the space. Readers keep the files that they have opened.
                    garbage.remove()?;
                } else if garbage.segments() > 0 {
                    self.remover.remove_after(garbage, delay);
                }
            }
            // Apply retention here, because the periodic retention check skips a log that is being compacted.
            // A log that is compacted continuously would otherwise never expire records.
            retain(&self.remover, replica);
            metrics.count(&stats);
            let CleanStats { bytes_read, bytes_written, map_percent, complete } = stats;
            info!(partition = %replica.name(), bytes_before = before, bytes_after = replica.size_in_bytes(), bytes_read, bytes_written, map_percent, complete, "log compacted");
            if complete {
                return Ok(());
            }
        }
    }

    fn failed(&self, replica: &Arc<Partition>, error: &StorageError, metrics: &CleanerMetrics) {
        let partition = replica.name();
        match error {
            StorageError::Deleted { .. } | StorageError::Closed { .. } => {}
            StorageError::CleaningStopped { .. } => info!(%partition, %error, "compaction was interrupted"),
            StorageError::Corrupt { .. } | StorageError::Records(_) => {
                if matches!(error, StorageError::Records(milena_records::RecordsError::BeyondMemory { .. })) {
                    error!(%partition, %error, "compaction is disabled for this partition until the broker restarts with more memory");
                } else {
                    error!(%partition, %error, "DAMAGE: the log is corrupt, so compaction is disabled for this partition until it is repaired");
                }
                let mut uncleanable = self.uncleanable.lock();
                uncleanable.insert(
                    (replica.topic_id, replica.index),
                    Uncleanable { replica: Arc::downgrade(replica), state: repair_state(replica) },
                );
                metrics.uncleanable_partitions.set(i64::try_from(uncleanable.len()).unwrap_or(i64::MAX));
            }
            error => warn!(%partition, %error, "compaction failed; retrying in the next round"),
        }
    }

    fn is_uncleanable(&self, replica: &Arc<Partition>) -> bool {
        let uncleanable = self.uncleanable.lock();
        let known = uncleanable.get(&(replica.topic_id, replica.index));
        known.is_some_and(|known| std::ptr::eq(known.replica.as_ptr(), Arc::as_ptr(replica)))
    }
}

impl Pace for Pool {
    fn charge(&self, bytes: u64) -> bool {
        milena_isolation::yield_to_clients(bytes);
        let mut wait = self.throttle.lock().charge(self.began.elapsed(), bytes);
        while !wait.is_zero() && !self.stop.load(Ordering::Acquire) {
            let nap = wait.min(STOP_CHECK_INTERVAL);
            std::thread::sleep(nap);
            wait = wait.saturating_sub(nap);
        }
        !self.stop.load(Ordering::Acquire)
    }
}

/// Returns the log's cleanable range, after rolling the active segment if `max.compaction.lag.ms` requires
/// it.
fn cleanable(
    remover: &FileRemover,
    replica: &Arc<Partition>,
    now_ms: i64,
) -> Result<Option<Cleanable>, StorageError> {
    if replica.reader().has_segment_below_start() {
        // Nothing repairs such a segment, so damage in it would stop compaction.
        retain(remover, replica);
    }
    let high_watermark = replica.high_watermark();
    let found = replica.with_log(|log| {
        log.roll_for_compaction(now_ms)?;
        log.cleanable(now_ms, high_watermark)
    });
    Ok(found.transpose()?.flatten())
}

#[cfg(test)]
mod tests {
    use milena_config::Values;
    use milena_coordinators_io::testing::partition;
    use milena_records::BatchBuilder;
    use milena_replicas::HostedTopic;
    use milena_replicas::testing::until;

    use super::*;
    use crate::testing;

    #[tokio::test(flavor = "multi_thread")]
    async fn long_compaction_does_not_stop_the_next_round() {
        let dirs = [(); 3].map(|()| tempfile::tempdir().unwrap());
        let (mut long, short) = (partition(&dirs[0]), partition(&dirs[1]));
        Arc::get_mut(&mut long).unwrap().index = 1;
        let mut batch = BatchBuilder::new(0);
        batch.append(0, Some(b"key"), Some(b"value"), &[]).unwrap();
        short.write_test_batch(&batch.build().unwrap()).unwrap();
        short.with_log(|log| log.roll(0).unwrap());
        let (mut hosted, open) = (Hosted::default(), [(0, short.clone()), (1, long.clone())].into());
        hosted.put(short.topic_id, Arc::new(HostedTopic { open, ..HostedTopic::default() }));
        let config = BrokerConfig { cleaner_threads: 2, ..BrokerConfig::new(Values::default()) };
        let metrics = testing::broker(dirs[2].path()).node.metrics.cleaner.clone();
        let mut cleaner = Cleaner::default();
        cleaner.pool.queue.lock().push(long.clone());
        long.with_log(|_| {
            cleaner.start_due(&hosted, &config, &metrics, Duration::ZERO);
            until("the long compaction has started", || !cleaner.pool.in_progress.lock().is_empty());
            cleaner.start_due(&hosted, &config, &metrics, config.cleaner_backoff);
            until("the other log is compacted", || short.cleaned_to() == Some(1));
        });
    }
}
