//! Request threads, which are Tokio's workers, and the ways to keep them available.
//!
//! Any append or read can block, for example on page writeback. Handing a thread's tasks to another thread for
//! each of them would cost too much, so they run directly while the disk is fast. A thread that is already
//! blocked cannot hand over its tasks, so the last available request thread never runs them directly.

use std::{
    io,
    sync::{
        Arc, OnceLock, Weak,
        atomic::{AtomicBool, AtomicU64, AtomicUsize, Ordering::Relaxed},
    },
    time::Instant,
};

use milena_system::Thread;
use parking_lot::{Condvar, Mutex, MutexGuard};
use tokio::{
    runtime::{Builder, Handle, Runtime, RuntimeFlavor},
    task::block_in_place,
};

use crate::{is_disk_slow, watch_threads};

/// Tokio's default limit on blocking threads.
const DEFAULT_BLOCKING_THREADS: usize = 512;

static SIZES: OnceLock<Sizes> = OnceLock::new();
/// Number of request threads that run watched work directly.
static DIRECT_THREADS: AtomicUsize = AtomicUsize::new(0);
/// Number of threads that have handed over their tasks.
pub(crate) static ASIDE_THREADS: AtomicUsize = AtomicUsize::new(0);
pub(crate) static THREADS: Mutex<Vec<Weak<Activity>>> = Mutex::new(Vec::new());

thread_local! {
    static ACTIVITY: Arc<Activity> = {
        let (calls, sampled_calls, is_aside, is_background) = Default::default();
        let activity = Arc::new(Activity { thread: Thread::current(), calls, sampled_calls, is_aside, is_background });
        THREADS.lock().push(Arc::downgrade(&activity));
        activity
    };
}

/// The size of the runtime.
#[derive(Clone, Copy)]
pub(crate) struct Sizes {
    pub(crate) cores: usize,
    pub(crate) blocking_threads: usize,
}

/// Returns the size of the runtime, or an estimate if the broker runs on another program's runtime.
pub(crate) fn sizes() -> Sizes {
    *SIZES.get_or_init(|| Sizes { cores: available_cores(), blocking_threads: DEFAULT_BLOCKING_THREADS })
}

fn available_cores() -> usize {
    std::thread::available_parallelism().map_or(1, usize::from)
}

/// What a thread is doing, for the watchdog.
pub(crate) struct Activity {
    pub(crate) thread: Thread,
    /// Incremented before and after watched work, so it is odd while the work runs.
    pub(crate) calls: AtomicU64,
    /// The value of `calls` in the watchdog's previous sample.
    pub(crate) sampled_calls: AtomicU64,
    /// Whether the thread has handed over its tasks.
    pub(crate) is_aside: AtomicBool,
    /// Whether the thread works for a background job.
    pub(crate) is_background: AtomicBool,
}

impl Activity {
    fn is_watched(&self) -> bool {
        self.calls.load(Relaxed) % 2 == 1
    }

    fn watch<T>(&self, work: impl FnOnce() -> T) -> T {
        let calls = self.calls.load(Relaxed);
        self.calls.store(calls + 1, Relaxed);
        let result = work();
        self.calls.store(calls + 2, Relaxed);
        result
    }
}

/// Starts the broker's runtime and its watchdog, with one request thread more than there are cores. `limits`
/// are the maximum numbers of cores and blocking threads to use.
///
/// # Errors
/// Fails if a thread cannot be spawned.
pub fn start_runtime(limits: Option<(usize, usize)>) -> io::Result<Runtime> {
    let (cores, blocking_threads) = limits.unwrap_or((usize::MAX, DEFAULT_BLOCKING_THREADS));
    let mut builder = Builder::new_multi_thread();
    if limits.is_some() || std::env::var_os("TOKIO_WORKER_THREADS").is_none() {
        builder.worker_threads(cores.min(available_cores()) + 1);
    }
    let runtime =
        builder.max_blocking_threads(blocking_threads).enable_all().thread_name("milena").build()?;
    SIZES.get_or_init(|| Sizes { cores: (runtime.metrics().num_workers() - 1).max(1), blocking_threads });
    watch_threads(runtime.handle().clone())?;
    Ok(runtime)
}

/// Runs work that may unexpectedly wait for the disk. It runs directly if the disk is fast and another request
/// thread is available, and through [`aside`] otherwise.
pub fn watched<T>(work: impl FnOnce() -> T) -> T {
    ACTIVITY.with(|activity| {
        if activity.is_watched() {
            return work();
        }
        if activity.is_aside.load(Relaxed) {
            return activity.watch(work);
        }
        let is_last = DIRECT_THREADS.fetch_add(1, Relaxed) >= sizes().cores;
        let waits = is_last || is_disk_slow() || activity.is_background.load(Relaxed);
        let result = activity.watch(|| aside(waits, work));
        DIRECT_THREADS.fetch_sub(1, Relaxed);
        result
    })
}

/// Runs `work`. If `waits` is true, the work is expected to block, so another thread takes over this thread's
/// tasks first.
pub fn aside<T>(waits: bool, work: impl FnOnce() -> T) -> T {
    // `block_in_place` panics on a current-thread runtime.
    let has_others =
        || Handle::try_current().is_ok_and(|own| own.runtime_flavor() == RuntimeFlavor::MultiThread);
    if !waits || !has_others() {
        return work();
    }
    ACTIVITY.with(|activity| {
        if activity.is_aside.swap(true, Relaxed) {
            return work();
        }
        let direct = usize::from(activity.is_watched());
        DIRECT_THREADS.fetch_sub(direct, Relaxed);
        ASIDE_THREADS.fetch_add(1, Relaxed);
        let result = block_in_place(work);
        ASIDE_THREADS.fetch_sub(1, Relaxed);
        DIRECT_THREADS.fetch_add(direct, Relaxed);
        activity.is_aside.store(false, Relaxed);
        result
    })
}

/// Runs `work`. If `is_background` is true, its [`watched`] parts never run directly, and their waits do not count
/// as a slow disk, because the job would otherwise yield to itself.
pub fn in_background<T>(is_background: bool, work: impl FnOnce() -> T) -> T {
    if !is_background {
        return work();
    }
    ACTIVITY.with(|activity| {
        let before = activity.is_background.swap(true, Relaxed);
        let result = work();
        activity.is_background.store(before, Relaxed);
        result
    })
}

/// Runs a computation. If `is_long` is true, it runs through [`aside`], and at most one per core runs at a
/// time. `work` must not call this function.
pub fn compute<T>(is_long: bool, work: impl FnOnce() -> T) -> T {
    /// The numbers of computations that have arrived and that have finished. They start in arrival order.
    static TICKETS: Mutex<(usize, usize)> = Mutex::new((0, 0));
    static FINISHED: Condvar = Condvar::new();

    if !is_long {
        return work();
    }
    aside(true, || {
        let mut tickets = TICKETS.lock();
        let ticket = tickets.0;
        tickets.0 += 1;
        FINISHED.wait_while(&mut tickets, |(_, finished)| ticket >= *finished + sizes().cores);
        let result = MutexGuard::unlocked(&mut tickets, work);
        tickets.1 += 1;
        FINISHED.notify_all();
        result
    })
}

/// A mutex that is held during disk I/O, so that waiting for it is [`watched`] work.
#[derive(Debug)]
pub struct DiskMutex<T>(Mutex<T>);

impl<T> DiskMutex<T> {
    /// Creates an unlocked mutex.
    pub const fn new(value: T) -> DiskMutex<T> {
        DiskMutex(Mutex::new(value))
    }

    /// Waits for the lock.
    pub fn lock(&self) -> MutexGuard<'_, T> {
        self.0.try_lock().unwrap_or_else(|| watched(|| self.0.lock()))
    }

    /// Waits for the lock until `deadline`.
    pub fn try_lock_until(&self, deadline: Instant) -> Option<MutexGuard<'_, T>> {
        self.0.try_lock().or_else(|| watched(|| self.0.try_lock_until(deadline)))
    }
}
