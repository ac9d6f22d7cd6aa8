//! Notifies replication sessions of changes in a partition. A session's task is woken only if it is asleep.

use std::sync::{
    Arc, Weak,
    atomic::{AtomicBool, AtomicI64, AtomicU8, Ordering},
};

use parking_lot::Mutex;
use tokio::sync::Notify;

/// The partition has no update for the follower.
const IDLE: u8 = 0;
/// The partition has a non-urgent update for the follower, such as a new high watermark, which can wait for
/// the next response.
const QUEUED: u8 = 1;
/// The partition has an update that must be sent now.
const URGENT: u8 = 2;

/// The partitions that have updates for one follower's replication session. Each is identified by the slot
/// number that the follower assigned to it.
#[derive(Debug, Default)]
pub struct Signal {
    queue: Mutex<Queue>,
    /// Signals an urgent update.
    notify: Notify,
    /// Wakes an idle replication session for a non-urgent update, such as a new high watermark.
    stirred: Notify,
}

#[derive(Debug, Default)]
struct Queue {
    slots: Vec<u32>,
    /// Whether the session is idle, so that even a non-urgent update has to wake it.
    idle: bool,
}

impl Signal {
    /// Waits for an urgent update.
    pub async fn woken(&self) {
        self.notify.notified().await;
    }

    /// Waits for a non-urgent update, such as a new high watermark. Only the first such update after
    /// [`Signal::is_quiet`] returned true ends the wait.
    pub async fn stirred(&self) {
        self.stirred.notified().await;
    }

    /// Returns whether no partition has an update queued for the follower. If none has, this also marks the
    /// replication session as idle, so that the next non-urgent update wakes [`Signal::stirred`].
    pub fn is_quiet(&self) -> bool {
        let mut queue = self.queue.lock();
        queue.idle = queue.slots.is_empty();
        queue.idle
    }

    /// Empties the queue of partitions that have updates for the follower, and returns their slot numbers.
    /// The caller must call [`FollowerSlot::taken`] for each of these partitions.
    pub fn take(&self) -> Vec<u32> {
        std::mem::take(&mut self.queue.lock().slots)
    }
}

/// One partition in one follower's replication session.
#[derive(Debug)]
pub struct FollowerSlot {
    slot: u32,
    follower: i32,
    /// The log start offset that the follower last reported.
    log_start: AtomicI64,
    /// Whether the follower is rebuilding the replica: its log started empty, and it has not been in the ISR since.
    is_rebuilding: AtomicBool,
    state: AtomicU8,
    signal: Arc<Signal>,
}

impl FollowerSlot {
    /// Creates the entry for one partition in the replication session between this leader and the broker
    /// `follower`. `slot` is the number that the follower has assigned to the partition in that session.
    pub fn new(slot: u32, follower: i32, signal: Arc<Signal>) -> FollowerSlot {
        FollowerSlot {
            slot,
            follower,
            log_start: AtomicI64::new(-1),
            is_rebuilding: AtomicBool::new(false),
            state: AtomicU8::new(IDLE),
            signal,
        }
    }

    /// Records the follower's log start offset.
    pub fn begins_at(&self, log_start: i64) {
        self.log_start.store(log_start, Ordering::Release);
    }

    /// Returns whether the follower's log started empty, and has not been in the ISR since.
    pub fn is_rebuilding(&self) -> bool {
        self.is_rebuilding.load(Ordering::Relaxed)
    }

    /// Sets the result of [`FollowerSlot::is_rebuilding`].
    pub fn set_rebuilding(&self, is_rebuilding: bool) {
        self.is_rebuilding.store(is_rebuilding, Ordering::Relaxed);
    }

    /// Signals new records or a role change, and wakes the session unless it was already woken.
    pub fn urgent(&self) {
        let before = self.state.swap(URGENT, Ordering::AcqRel);
        if before == IDLE {
            self.signal.queue.lock().slots.push(self.slot);
        }
        if before != URGENT {
            self.signal.notify.notify_one();
        }
    }

    /// Signals a new high watermark. It is sent with the next records, or after a short delay if there are
    /// none.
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

    /// Marks the partition's update as handled, so that its next change is queued for the follower again.
    pub fn taken(&self) {
        self.state.store(IDLE, Ordering::Release);
    }
}

/// The replication sessions that follow one partition.
#[derive(Debug, Default)]
pub(crate) struct FollowerSlots {
    any: AtomicBool,
    list: Mutex<Vec<Weak<FollowerSlot>>>,
}

impl FollowerSlots {
    /// Adds a follower's replication session. It is dropped from the list once it ends.
    pub(crate) fn add(&self, follower: &Arc<FollowerSlot>) {
        let mut list = self.list.lock();
        list.retain(|follower| follower.strong_count() > 0);
        list.push(Arc::downgrade(follower));
        self.any.store(true, Ordering::Release);
    }

    /// Returns the log start offset that the follower last reported, or -1 if it has not reported one.
    pub(crate) fn log_start_of(&self, follower: i32) -> i64 {
        let list = self.list.lock();
        let its = list.iter().filter_map(Weak::upgrade).filter(|slot| slot.follower == follower);
        its.map(|slot| slot.log_start.load(Ordering::Acquire)).max().unwrap_or(-1)
    }

    /// Returns the followers that rebuild their replicas.
    pub(crate) fn rebuilding(&self) -> Vec<i32> {
        let list = self.list.lock();
        list.iter()
            .filter_map(Weak::upgrade)
            .filter(|slot| slot.is_rebuilding())
            .map(|slot| slot.follower)
            .collect()
    }

    /// Calls `action` on this partition's [`FollowerSlot`] in every replication session, for example to signal
    /// new records to all followers.
    pub(crate) fn each(&self, action: impl Fn(&FollowerSlot)) {
        if self.any.load(Ordering::Acquire) {
            self.list.lock().iter().filter_map(Weak::upgrade).for_each(|follower| action(&follower));
        }
    }
}

#[cfg(test)]
mod tests {
    use futures::FutureExt as _;

    use super::*;

    #[test]
    fn busy_session_is_woken_once() {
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
    fn watermark_updates_wake_an_idle_session_once() {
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
