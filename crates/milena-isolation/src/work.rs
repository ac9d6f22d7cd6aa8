//! Classes of work, and the turns that limit the threads of each class.

use std::{
    future::poll_fn,
    pin::Pin,
    sync::{
        LazyLock,
        atomic::{AtomicUsize, Ordering},
    },
    task::Poll,
};

use tokio::sync::{Mutex, Semaphore, SemaphorePermit};

use crate::{
    threads::{ASIDE_THREADS, aside, in_background, sizes},
    watchdog::IS_CONGESTED,
};

/// Handing over a thread's tasks takes a blocking thread. If none were left, no request would be served.
static DATA_TURNS: LazyLock<Semaphore> =
    LazyLock::new(|| Semaphore::new(sizes().blocking_threads.div_ceil(2)));
/// Sends wait here before they join the queue for a data turn.
static SEND_ENTRANCE: Mutex<()> = Mutex::const_new(());
static QUEUED_SENDS: AtomicUsize = AtomicUsize::new(0);
static QUEUED_DATA: AtomicUsize = AtomicUsize::new(0);
static BULK_TURNS: LazyLock<Semaphore> = LazyLock::new(|| Semaphore::new(sizes().cores.max(2)));
/// Large pieces of work that may wait in the scheduler's queues while those are long.
static QUEUE_TURNS: LazyLock<Semaphore> = LazyLock::new(|| Semaphore::new(2 * sizes().cores));

/// Lets small requests go first while the request threads are behind. Call this before a large piece of work.
///
/// Tokio runs tasks in arrival order, so a heartbeat would otherwise wait for hundreds of large fetches.
pub async fn give_way() {
    if IS_CONGESTED.load(Ordering::Relaxed) || QUEUE_TURNS.available_permits() == 0 {
        let _turn = QUEUE_TURNS.acquire().await;
        // This task continues after the scheduler has polled the network.
        tokio::task::yield_now().await;
    }
}

/// A class of work, which determines where it runs and what it can wait behind.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Work {
    /// Short work on which availability depends. It runs at once.
    Control,
    /// Work that may use the disk. It runs at once, unless other such work occupies half the blocking threads.
    Data,
    /// Work that grows with the broker's state. It runs off the request threads, on one thread per core.
    Bulk,
    /// A piece of a background job that runs on a connection. It runs at once, through [`in_background`].
    Background,
    /// Data work that sends a file range. Sends get only half of the places in the queue for a turn, because each can
    /// hold its turn for many reads from the disk, and a long queue of them would delay every append.
    Send,
}

impl Work {
    /// Runs `future` in this class. It holds a turn only while it is polled, not while it waits for an event.
    pub async fn run<F: Future + Unpin>(self, mut future: F) -> F::Output {
        loop {
            let turn = self.take_turn().await;
            let polled = poll_fn(|cx| {
                let poll = || in_background(self == Work::Background, || Pin::new(&mut future).poll(cx));
                Poll::Ready(aside(self == Work::Bulk, poll))
            });
            if let Poll::Ready(output) = polled.await {
                return output;
            }
            drop(turn);
            futures::pending!();
        }
    }

    /// Runs a function in this class.
    pub async fn call<T>(self, work: impl FnOnce() -> T) -> T {
        self.run(futures::future::lazy(|_| work())).await
    }

    pub(crate) async fn take_turn(self) -> Option<SemaphorePermit<'static>> {
        let turns = self.turns()?;
        if let Ok(turn) = turns.try_acquire() {
            return Some(turn);
        }
        let mut entrance = if self == Work::Send { Some(SEND_ENTRANCE.lock().await) } else { None };
        let _queued = match self {
            Work::Send => Some(Queued::count_in(&QUEUED_SENDS)),
            Work::Data => Some(Queued::count_in(&QUEUED_DATA)),
            Work::Control | Work::Bulk | Work::Background => None,
        };
        // The next send may follow at once while sends are no more than half of the queue.
        entrance.take_if(|_| QUEUED_SENDS.load(Ordering::Relaxed) <= QUEUED_DATA.load(Ordering::Relaxed));
        turns.acquire().await.ok()
    }

    fn turns(self) -> Option<&'static Semaphore> {
        match self {
            Work::Control | Work::Background => None,
            Work::Data | Work::Send => (ASIDE_THREADS.load(Ordering::Relaxed) > 0).then(|| &*DATA_TURNS),
            Work::Bulk => Some(&BULK_TURNS),
        }
    }
}

/// Counts a piece of work as queued until it is dropped.
struct Queued(&'static AtomicUsize);

impl Queued {
    fn count_in(count: &'static AtomicUsize) -> Queued {
        count.fetch_add(1, Ordering::Relaxed);
        Queued(count)
    }
}

impl Drop for Queued {
    fn drop(&mut self) {
        self.0.fetch_sub(1, Ordering::Relaxed);
    }
}
