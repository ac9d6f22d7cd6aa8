//! Followers that wait for records: an append tells the exchange with each of them, and wakes it only where it sleeps.

use std::sync::{
    Arc, Weak,
    atomic::{AtomicBool, AtomicI64, AtomicU8, Ordering},
};

use parking_lot::Mutex;
use tokio::sync::Notify;

/// Nothing is to be said.
const IDLE: u8 = 0;
/// Something is to be said when something else is.
const QUEUED: u8 = 1;
/// Something is to be said now.
const URGENT: u8 = 2;

/// What one exchange has to say, by the numbers that the follower gave its partitions.
#[derive(Debug, Default)]
pub struct Signal {
    queue: Mutex<Queue>,
    /// There is something to be said now.
    notify: Notify,
    /// There is something to be said soon.
    stirred: Notify,
}

#[derive(Debug, Default)]
struct Queue {
    slots: Vec<u32>,
    /// The exchange says nothing by itself: the first that is to be said soon stirs it.
    idle: bool,
}

impl Signal {
    /// Ends once something is to be said now.
    pub async fn woken(&self) {
        self.notify.notified().await;
    }

    /// Ends once something is to be said soon, which was not known at [`Signal::is_quiet`].
    pub async fn stirred(&self) {
        self.stirred.notified().await;
    }

    /// Whether nothing is to be said. Then the first that is to be said soon stirs the exchange, and only that one.
    pub fn is_quiet(&self) -> bool {
        let mut queue = self.queue.lock();
        queue.idle = queue.slots.is_empty();
        queue.idle
    }

    /// Takes all that is to be said; each has to be told that it was taken ([`FollowerSlot::taken`]).
    pub fn take(&self) -> Vec<u32> {
        std::mem::take(&mut self.queue.lock().slots)
    }
}

/// One follower of one partition.
#[derive(Debug)]
pub struct FollowerSlot {
    slot: u32,
    follower: i32,
    /// Where its log begins, as it said last.
    log_start: AtomicI64,
    state: AtomicU8,
    signal: Arc<Signal>,
}

impl FollowerSlot {
    /// Says `slot` to that exchange, with the broker `follower`.
    pub fn new(slot: u32, follower: i32, signal: Arc<Signal>) -> FollowerSlot {
        FollowerSlot { slot, follower, log_start: AtomicI64::new(-1), state: AtomicU8::new(IDLE), signal }
    }

    /// The follower's log begins there.
    pub fn begins_at(&self, log_start: i64) {
        self.log_start.store(log_start, Ordering::Release);
    }

    /// There are records, or another role: wakes the exchange unless that is done already.
    pub fn urgent(&self) {
        let before = self.state.swap(URGENT, Ordering::AcqRel);
        if before == IDLE {
            self.signal.queue.lock().slots.push(self.slot);
        }
        if before != URGENT {
            self.signal.notify.notify_one();
        }
    }

    /// The high watermark moved: said with the next records, or soon, if none come.
    pub fn queue(&self) {
        if self.state.compare_exchange(IDLE, QUEUED, Ordering::AcqRel, Ordering::Acquire).is_err() {
            return;
        }
        let mut queue = self.signal.queue.lock();
        queue.slots.push(self.slot);
        if std::mem::take(&mut queue.idle) {
            drop(queue);
            self.signal.stirred.notify_one();
        }
    }

    /// From here on news count again.
    pub fn taken(&self) {
        self.state.store(IDLE, Ordering::Release);
    }
}

/// The followers of one partition.
#[derive(Debug, Default)]
pub struct Exchanges {
    any: AtomicBool,
    list: Mutex<Vec<Weak<FollowerSlot>>>,
}

impl Exchanges {
    /// Adds one; it is let go when nothing else holds it.
    pub fn add(&self, follower: &Arc<FollowerSlot>) {
        let mut list = self.list.lock();
        list.retain(|follower| follower.strong_count() > 0);
        list.push(Arc::downgrade(follower));
        self.any.store(true, Ordering::Release);
    }

    /// Where the follower's log begins, as far as it has said; -1 where it has not.
    pub fn log_start_of(&self, follower: i32) -> i64 {
        let list = self.list.lock();
        let its = list.iter().filter_map(Weak::upgrade).filter(|slot| slot.follower == follower);
        its.map(|slot| slot.log_start.load(Ordering::Acquire)).max().unwrap_or(-1)
    }

    /// Tells all.
    pub fn each(&self, tell: impl Fn(&FollowerSlot)) {
        if self.any.load(Ordering::Acquire) {
            self.list.lock().iter().filter_map(Weak::upgrade).for_each(|follower| tell(&follower));
        }
    }
}

#[cfg(test)]
mod tests {
    use futures::FutureExt as _;

    use super::*;

    #[test]
    fn a_busy_exchange_is_woken_once() {
        let signal = Arc::new(Signal::default());
        let (one, two) = (FollowerSlot::new(1, 7, signal.clone()), FollowerSlot::new(2, 7, signal.clone()));
        one.queue();
        assert!(signal.woken().now_or_never().is_none(), "a watermark is not urgent");
        one.urgent();
        two.urgent();
        one.urgent();
        assert!(signal.woken().now_or_never().is_some());
        assert!(signal.woken().now_or_never().is_none());
        assert_eq!(signal.take(), [1, 2]);
        one.urgent();
        assert!(signal.take().is_empty(), "not before it was taken");
        one.taken();
        one.urgent();
        assert_eq!(signal.take(), [1]);
    }

    #[test]
    fn watermarks_stir_a_quiet_exchange_once() {
        let signal = Arc::new(Signal::default());
        let (one, two) = (FollowerSlot::new(1, 7, signal.clone()), FollowerSlot::new(2, 7, signal.clone()));
        one.queue();
        assert!(signal.stirred().now_or_never().is_none(), "it is busy");
        assert!(!signal.is_quiet(), "and sees it by itself");
        assert_eq!(signal.take(), [1]);
        one.taken();
        assert!(signal.is_quiet());
        two.queue();
        one.queue();
        assert!(signal.stirred().now_or_never().is_some());
        assert!(signal.stirred().now_or_never().is_none(), "once for both");
        assert_eq!(signal.take(), [2, 1]);
        assert!(signal.woken().now_or_never().is_none());
    }
}
