//! Samples the request threads, to detect a slow disk and to measure the time for which they are blocked.
//! Sampling costs requests no system call, and finds many short waits as well as a long one.

use std::{
    io,
    sync::atomic::{AtomicBool, Ordering::Relaxed},
    thread::{self, sleep},
    time::Duration,
};

use parking_lot::Mutex;
use tokio::runtime::{Handle, RuntimeMetrics};
use tracing::warn;

use crate::threads::THREADS;

/// Interval between samples while logs are in use.
const INTERVAL: Duration = Duration::from_millis(10);
/// Interval between samples otherwise.
const IDLE_INTERVAL: Duration = Duration::from_millis(100);
/// Number of samples without a wait (1 second) after which the disk counts as fast again.
const SLOW_SAMPLES: u32 = 100;
/// The disk is overloaded once this many more samples (10 seconds) have found a wait than have not.
const OVERLOAD_SAMPLES: u32 = 1_000;
/// Time without a return to the scheduler after which a thread outside watched work counts as blocked.
const MAX_BUSY_TIME: Duration = Duration::from_millis(100);
const OVERLOAD_MESSAGE: &str = "reads and writes keep waiting for the disk, so background jobs are slowed \
    down; find the heaviest clients with `milena traffic` and give them quotas, or raise the volume's throughput";

static IS_SLOW: AtomicBool = AtomicBool::new(false);
/// Whether a request thread has not run out of tasks since the previous sample.
pub(crate) static IS_CONGESTED: AtomicBool = AtomicBool::new(false);
static IS_OVERLOADED: AtomicBool = AtomicBool::new(false);
/// Time for which request threads were blocked in watched work, and elsewhere.
static BLOCKED: Mutex<[Duration; 2]> = Mutex::new([Duration::ZERO; 2]);

/// Returns whether requests have recently waited for a disk.
pub fn is_disk_slow() -> bool {
    IS_SLOW.load(Relaxed)
}

/// Returns an explanation while requests wait for a disk most of the time.
pub fn disk_overload() -> Option<&'static str> {
    IS_OVERLOADED.load(Relaxed).then_some(OVERLOAD_MESSAGE)
}

/// Returns the estimated time for which request threads could not serve other requests, by cause.
pub fn blocked_times() -> [(&'static str, Duration); 2] {
    let [disk, other] = *BLOCKED.lock();
    [("disk", disk), ("other", other)]
}

/// Starts the watchdog for `runtime`. It runs until the process exits.
///
/// # Errors
/// Fails if the thread cannot be spawned.
pub fn watch_threads(runtime: Handle) -> io::Result<()> {
    let (metrics, mut disk, mut interval) = (runtime.metrics(), DiskState::default(), INTERVAL);
    let mut workers = vec![Worker::default(); metrics.num_workers()];
    let watch = move || loop {
        sleep(interval);
        let sample = Sample::take();
        disk.update(&sample);
        IS_SLOW.store(disk.slow_for > 0, Relaxed);
        if !IS_OVERLOADED.swap(disk.is_overloaded, Relaxed) && disk.is_overloaded {
            warn!("{OVERLOAD_MESSAGE}");
        }
        let (mut is_held_up, mut stuck) = (sample.blocked > 0, 0_u32);
        for (index, worker) in workers.iter_mut().enumerate() {
            worker.update(&metrics, index, interval);
            is_held_up |= !worker.busy_for.is_zero();
            stuck += u32::from(worker.busy_for >= MAX_BUSY_TIME);
        }
        IS_CONGESTED.store(workers.iter().any(|worker| worker.stays_awake), Relaxed);
        if is_held_up {
            // Nothing polls the network if the other workers sleep. Spawning wakes one of them.
            runtime.spawn(async {});
            let [disk, other] = &mut *BLOCKED.lock();
            *disk += interval * sample.blocked;
            *other += interval * stuck.saturating_sub(sample.blocked);
        }
        interval = if sample.is_active || is_held_up || disk.slow_for > 0 { INTERVAL } else { IDLE_INTERVAL };
    };
    thread::Builder::new().name("milena-stalls".to_owned()).spawn(watch).map(drop)
}

/// The state of all watched work at one time.
#[derive(Default)]
struct Sample {
    /// Whether watched work has run since the previous sample.
    is_active: bool,
    /// Number of waiting threads that have not handed over their tasks.
    blocked: u32,
    /// Whether any request is waiting.
    has_wait: bool,
}

impl Sample {
    fn take() -> Sample {
        let mut sample = Sample::default();
        THREADS.lock().retain(|activity| {
            let Some(activity) = activity.upgrade() else { return false };
            let calls = activity.calls.load(Relaxed);
            let (is_watched, is_same_call) =
                (calls % 2 == 1, activity.sampled_calls.swap(calls, Relaxed) == calls);
            sample.is_active |= is_watched || !is_same_call;
            if !is_watched || (sample.has_wait && activity.is_aside.load(Relaxed)) {
                return true;
            }
            // Short waits for a lock are normal on a busy partition.
            let waits =
                if is_same_call { activity.thread.is_waiting() } else { activity.thread.is_waiting_for_io() };
            sample.has_wait |= waits && !activity.is_background.load(Relaxed);
            sample.blocked += u32::from(waits && !activity.is_aside.load(Relaxed));
            true
        });
        sample
    }
}

/// The conclusions from a series of samples.
#[derive(Default)]
struct DiskState {
    had_wait: bool,
    /// Number of further samples for which the disk counts as slow.
    slow_for: u32,
    /// Rises with each sample that has a wait, and falls with each other sample.
    pressure: u32,
    is_overloaded: bool,
}

impl DiskState {
    fn update(&mut self, sample: &Sample) {
        // A single sample with a wait is common on a fast disk too.
        let is_repeated = std::mem::replace(&mut self.had_wait, sample.has_wait) && sample.has_wait;
        self.slow_for = if is_repeated { SLOW_SAMPLES } else { self.slow_for.saturating_sub(1) };
        self.pressure = match sample.has_wait {
            _ if self.slow_for == 0 => 0,
            true => OVERLOAD_SAMPLES.min(self.pressure + 1),
            false => self.pressure.saturating_sub(1),
        };
        self.is_overloaded = self.pressure == OVERLOAD_SAMPLES || (self.is_overloaded && self.pressure > 0);
    }
}

/// The progress of one Tokio worker. Its statistics change when it parks, and after every 61 tasks.
#[derive(Clone, Default)]
struct Worker {
    statistics: (u64, Duration),
    /// Time for which the worker has been awake with unchanged statistics.
    busy_for: Duration,
    /// Whether the worker has not parked since the previous sample.
    stays_awake: bool,
}

impl Worker {
    fn update(&mut self, metrics: &RuntimeMetrics, index: usize, elapsed: Duration) {
        let statistics = (metrics.worker_park_unpark_count(index), metrics.worker_total_busy_duration(index));
        let is_parked = statistics.0 % 2 == 1;
        self.stays_awake = !is_parked && statistics.0 == self.statistics.0;
        let has_progress = std::mem::replace(&mut self.statistics, statistics) != statistics;
        self.busy_for = if is_parked || has_progress { Duration::ZERO } else { self.busy_for + elapsed };
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn disk_is_slow_and_overloaded_only_while_waits_continue() {
        let mut disk = DiskState::default();
        let mut feed = |has_wait, count| {
            (0..count).for_each(|_| disk.update(&Sample { has_wait, ..Sample::default() }));
            (disk.slow_for > 0, disk.is_overloaded)
        };
        assert_eq!([feed(true, 1), feed(false, 1), feed(true, 1)], [(false, false); 3]);
        assert_eq!(feed(true, 1), (true, false));
        assert_eq!(feed(true, OVERLOAD_SAMPLES), (true, true));
        assert_eq!(feed(false, SLOW_SAMPLES - 1), (true, true));
        assert_eq!(feed(false, 1), (false, false));
    }
}
