//! Keeps a connection that waits for the disk from delaying other connections.
//!
//! Requests run on Tokio's worker threads, one per CPU. Work that is known to block runs through [`aside`].
//! But any append or read can block unexpectedly, for example on page writeback or on evicted file system
//! metadata, and moving each one to a blocking thread would cost too much. Such work runs through [`watched`]
//! instead. When a watchdog sees it take long, it wakes another worker, because Tokio does not do that for a
//! worker that handles a single request. While the disk stays slow, all watched work runs as blocking work.

use std::{
    io,
    sync::{
        Arc, Weak,
        atomic::{AtomicBool, AtomicU64, Ordering},
    },
    thread::{self, sleep},
    time::Duration,
};

use milena_system::Thread;
use parking_lot::Mutex;
use tokio::{
    runtime::{Handle, RuntimeFlavor},
    task::block_in_place,
};

/// Interval between the watchdog's checks for threads that are blocked on the disk, while threads are busy. A
/// thread counts as blocked if two consecutive checks find it inside the same call of [`watched`].
const INTERVAL: Duration = Duration::from_millis(20);
/// Interval between watchdog checks while threads are idle.
const IDLE_INTERVAL: Duration = Duration::from_millis(100);
/// Number of checks (1 second) for which the disk counts as slow after a thread was found blocked.
const SLOW_PERIOD_CHECKS: u32 = 50;

static IS_SLOW: AtomicBool = AtomicBool::new(false);
static THREADS: Mutex<Vec<Weak<Progress>>> = Mutex::new(Vec::new());

thread_local! {
    static OWN: Arc<Progress> = {
        let own = Arc::new(Progress::default());
        THREADS.lock().push(Arc::downgrade(&own));
        own
    };
}

/// A thread's progress through calls of [`watched`]. The counter `now` is incremented before and after each
/// call's work, so it is odd while the work runs.
struct Progress {
    thread: Thread,
    now: AtomicU64,
    /// The value of the counter `now` when the watchdog last checked this thread.
    seen: AtomicU64,
}

impl Default for Progress {
    fn default() -> Progress {
        Progress { thread: Thread::current(), now: AtomicU64::new(0), seen: AtomicU64::new(0) }
    }
}

/// Runs work that may unexpectedly block on the disk. If it does block, a watchdog thread wakes another Tokio
/// worker.
pub fn watched<T>(work: impl FnOnce() -> T) -> T {
    if IS_SLOW.load(Ordering::Relaxed) {
        return aside(true, work);
    }
    OWN.with(|own| {
        own.now.fetch_add(1, Ordering::Relaxed);
        let done = work();
        own.now.fetch_add(1, Ordering::Relaxed);
        done
    })
}

/// Runs `work`. If `waits` is true, the work is expected to block, so other Tokio workers take over this
/// thread's tasks meanwhile.
pub fn aside<T>(waits: bool, work: impl FnOnce() -> T) -> T {
    // `block_in_place` panics on a current-thread runtime.
    let has_others =
        || Handle::try_current().is_ok_and(|own| own.runtime_flavor() == RuntimeFlavor::MultiThread);
    if waits && has_others() { block_in_place(work) } else { work() }
}

/// Starts the watchdog for `runtime`. It runs until the process exits.
///
/// # Errors
/// Fails if the thread cannot be spawned.
pub fn watch_threads(runtime: Handle) -> io::Result<()> {
    let mut slow_for = 0_u32;
    let work = move || loop {
        let (worked, is_held_up) = check_threads();
        if is_held_up {
            slow_for = SLOW_PERIOD_CHECKS;
            // Spawning wakes an idle worker, which then runs other tasks and polls the network.
            runtime.spawn(async {});
        }
        IS_SLOW.store(slow_for > 0, Ordering::Relaxed);
        slow_for = slow_for.saturating_sub(1);
        sleep(if worked || slow_for > 0 { INTERVAL } else { IDLE_INTERVAL });
    };
    thread::Builder::new().name("milena-stalls".to_owned()).spawn(work).map(drop)
}

/// Returns whether any thread ran work through [`watched`] since the last check, and whether a thread was
/// blocked in such work for that whole time.
fn check_threads() -> (bool, bool) {
    let (mut worked, mut is_held_up) = (false, false);
    THREADS.lock().retain(|progress| {
        let Some(progress) = progress.upgrade() else { return false };
        let now = progress.now.load(Ordering::Relaxed);
        let is_under_way = now % 2 == 1;
        let has_moved = progress.seen.swap(now, Ordering::Relaxed) != now;
        worked |= has_moved || is_under_way;
        is_held_up |= is_under_way && !has_moved && progress.thread.is_waiting();
        true
    });
    (worked, is_held_up)
}

#[cfg(test)]
pub(crate) mod tests;
