//! Tasks that wait for a partition to reach an offset: `acks=all` writes, and coordinators that are loading.

use std::sync::{
    Arc, Weak,
    atomic::{AtomicBool, Ordering, fence},
};

use parking_lot::Mutex;
use tokio::sync::Notify;

/// A waiting task. Each partition that it registers with wakes it at most once.
#[derive(Debug, Default)]
pub struct Waiter {
    notify: Notify,
}

impl Waiter {
    /// Waits for the next wake-up. An earlier wake-up is not lost.
    pub async fn woken(&self) {
        self.notify.notified().await;
    }

    fn wake(&self) {
        self.notify.notify_one();
    }
}

/// The tasks that wait for one partition.
#[derive(Debug, Default)]
pub(crate) struct Waiters {
    any: AtomicBool,
    list: Mutex<Vec<Weak<Waiter>>>,
}

impl Waiters {
    /// Registers a waiter. Finished and duplicate waiters are removed before the list grows.
    pub(crate) fn add(&self, waiter: &Arc<Waiter>) {
        let mut list = self.list.lock();
        if list.len() == list.capacity() {
            list.retain(|waiter| waiter.strong_count() > 0);
            list.sort_unstable_by_key(Weak::as_ptr);
            list.dedup_by(|one, other| one.ptr_eq(other));
        }
        list.push(Arc::downgrade(waiter));
        self.any.store(true, Ordering::Relaxed);
        // This fence and the one in `wake` prevent a lost wake-up. Either `wake` sees that `any` is set, or
        // the caller sees the new state when it checks its condition again after this call.
        fence(Ordering::SeqCst);
    }

    /// Wakes and removes all waiters.
    pub(crate) fn wake(&self) {
        fence(Ordering::SeqCst);
        if !self.any.load(Ordering::Relaxed) {
            return;
        }
        let mut list = self.list.lock();
        self.any.store(false, Ordering::Relaxed);
        for waiter in list.drain(..) {
            if let Some(waiter) = waiter.upgrade() {
                waiter.wake();
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn a_wake_up_before_the_wait_is_not_lost() {
        let (waiters, waiter) = (Waiters::default(), Arc::new(Waiter::default()));
        waiters.add(&waiter);
        waiters.wake();
        waiter.woken().await;
    }

    #[test]
    fn finished_waiters_do_not_accumulate() {
        let waiters = Waiters::default();
        for _ in 0..10_000 {
            waiters.add(&Arc::new(Waiter::default()));
        }
        let waits_long = Arc::new(Waiter::default());
        for _ in 0..10_000 {
            waiters.add(&waits_long);
        }
        assert!(waiters.list.lock().capacity() < 100);
    }
}
