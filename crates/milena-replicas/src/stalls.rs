//! A connection that waits for the disk holds up no other.
//!
//! Requests are served on tokio's threads, of which there is one for each processor. What is known to wait is done
//! [`aside`]. But any append or read may have to wait, for a page that is on its way to the disk, for a map of the file
//! system that has left memory, or for housekeeping that waits for these; and it would cost too much to hand over each. So
//! they are [`watched`], and when one takes long, another thread is woken: tokio's thread that polls the network serves
//! a single request itself, and wakes no other for it. The next ones are all done aside, as the disk is slow.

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

/// How often threads are checked while they work. What is under way at two checks takes long.
const INTERVAL: Duration = Duration::from_millis(20);
/// And while they do not.
const IDLE_INTERVAL: Duration = Duration::from_millis(100);
/// A disk counts as slow for so many checks after the last one that found a thread waiting: for a second.
const SLOW_FOR: u32 = 50;

static IS_SLOW: AtomicBool = AtomicBool::new(false);
static THREADS: Mutex<Vec<Weak<Progress>>> = Mutex::new(Vec::new());

thread_local! {
    static OWN: Arc<Progress> = {
        let own = Arc::new(Progress::default());
        THREADS.lock().push(Arc::downgrade(&own));
        own
    };
}

/// What one thread has begun and ended, together: odd while something is under way.
struct Progress {
    thread: Thread,
    now: AtomicU64,
    /// At the last check.
    seen: AtomicU64,
}

impl Default for Progress {
    fn default() -> Progress {
        Progress { thread: Thread::current(), now: AtomicU64::new(0), seen: AtomicU64::new(0) }
    }
}

/// Does what may wait for the disk.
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

/// Does the work; if it `waits`, others take over what this thread has to do meanwhile.
pub fn aside<T>(waits: bool, work: impl FnOnce() -> T) -> T {
    // A runtime of one thread has no other.
    let has_others =
        || Handle::try_current().is_ok_and(|own| own.runtime_flavor() == RuntimeFlavor::MultiThread);
    if waits && has_others() { block_in_place(work) } else { work() }
}

/// Has others take over from threads of `runtime` that are held up, for as long as the process lives.
///
/// # Errors
/// The system has no thread for it.
pub fn watch_threads(runtime: Handle) -> io::Result<()> {
    let mut slow_for = 0_u32;
    let work = move || loop {
        let (worked, is_held_up) = check_threads();
        if is_held_up {
            slow_for = SLOW_FOR;
            // The thread that takes this task goes on with others, and then polls the network.
            runtime.spawn(async {});
        }
        IS_SLOW.store(slow_for > 0, Ordering::Relaxed);
        slow_for = slow_for.saturating_sub(1);
        sleep(if worked || slow_for > 0 { INTERVAL } else { IDLE_INTERVAL });
    };
    thread::Builder::new().name("milena-stalls".to_owned()).spawn(work).map(drop)
}

/// Whether any thread has worked since the last check, and whether one has been held up since then.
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
