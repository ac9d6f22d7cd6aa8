//! Change notifications for fetch sessions. Each session has a mailbox that lists its changed partitions. The
//! first change that is added to a mailbox wakes the session's fetch. A fetch therefore reads only the
//! partitions that changed, however many it watches.

use std::sync::{
    Arc, Weak,
    atomic::{AtomicBool, AtomicI64, Ordering, fence},
};

use parking_lot::Mutex;
use tokio::sync::Notify;

/// A read-only handle to a replica's high watermark.
#[derive(Debug)]
pub struct HighWatermarkReader(pub(crate) Arc<AtomicI64>);

impl HighWatermarkReader {
    /// Returns the current high watermark.
    #[inline]
    pub fn get(&self) -> i64 {
        self.0.load(Ordering::Acquire)
    }
}

/// The changed partitions of one fetch session. Each is identified by its slot, which is its number in the
/// session.
#[derive(Debug, Default)]
pub struct Mailbox {
    marks: Mutex<Marks>,
    notify: Notify,
}

#[derive(Debug, Default)]
struct Marks {
    slots: Vec<u32>,
    /// One bit per partition of the fetch session, set if the partition is already listed in `slots`.
    bits: Vec<u64>,
}

impl Mailbox {
    /// Waits until a watched partition changes or [`Mailbox::interrupt`] is called. An earlier change is not
    /// lost.
    pub async fn marked(&self) {
        self.notify.notified().await;
    }

    /// Replaces the contents of `slots` with the slot numbers of the changed partitions, and resets them to
    /// unchanged.
    pub fn take(&self, slots: &mut Vec<u32>) {
        slots.clear();
        let mut marks = self.marks.lock();
        std::mem::swap(&mut marks.slots, slots);
        for slot in slots.iter() {
            let (word, bit) = place(*slot);
            if let Some(bits) = marks.bits.get_mut(word) {
                *bits &= !bit;
            }
        }
    }

    /// Wakes the session's waiting fetch, so that a newer fetch can take over.
    pub fn interrupt(&self) {
        self.notify.notify_waiters();
    }

    /// Wakes the fetch session's next fetch. A fetch that a newer fetch has replaced calls this if it
    /// consumed a notification that the newer fetch needs.
    pub fn pass_on(&self) {
        self.notify.notify_one();
    }

    fn mark(&self, slot: u32) {
        let mut marks = self.marks.lock();
        let (word, bit) = place(slot);
        if marks.bits.len() <= word {
            marks.bits.resize(word + 1, 0);
        }
        match marks.bits.get_mut(word) {
            Some(bits) if *bits & bit == 0 => *bits |= bit,
            _ => return,
        }
        let first = marks.slots.is_empty();
        marks.slots.push(slot);
        drop(marks);
        if first {
            self.notify.notify_one();
        }
    }
}

fn place(slot: u32) -> (usize, u64) {
    (usize::try_from(slot / 64).unwrap_or(usize::MAX), 1 << (slot % 64))
}

/// The fetch sessions that watch one partition, each through its [`Mailbox`].
#[derive(Debug, Default)]
pub(crate) struct Watchers {
    any: AtomicBool,
    list: Mutex<Vec<Watcher>>,
}

#[derive(Debug)]
struct Watcher {
    mailbox: Weak<Mailbox>,
    slot: u32,
    /// Whether the subscription ends with its first notification.
    once: bool,
}

impl Watchers {
    /// Subscribes a fetch session to this partition. Each change adds `slot`, the partition's number in the
    /// session, to the session's `mailbox`. Earlier changes are not reported, so read after this call.
    pub(crate) fn add(&self, mailbox: &Arc<Mailbox>, slot: u32) {
        self.push(Watcher { mailbox: Arc::downgrade(mailbox), slot, once: false });
    }

    /// Like [`Watchers::add`], but reports only the next change. A busy partition then does not lock
    /// `mailbox` for every append, which matters if all partitions share it.
    pub(crate) fn add_once(&self, mailbox: &Arc<Mailbox>, slot: u32) {
        self.remove(mailbox, slot);
        self.push(Watcher { mailbox: Arc::downgrade(mailbox), slot, once: true });
    }

    fn push(&self, watcher: Watcher) {
        let mut list = self.list.lock();
        if list.len() == list.capacity() {
            // Before the list reallocates, remove the watchers whose mailbox has been dropped.
            list.retain(|watcher| watcher.mailbox.strong_count() > 0);
        }
        list.push(watcher);
        self.any.store(true, Ordering::Relaxed);
        // This fence pairs with the fence in `mark` to prevent a lost notification. If the partition changes
        // concurrently, either `mark` sees this watcher, or the caller's next read sees the change.
        fence(Ordering::SeqCst);
    }

    /// Unsubscribes the fetch session that owns `mailbox` from this partition.
    pub(crate) fn remove(&self, mailbox: &Arc<Mailbox>, slot: u32) {
        let mut list = self.list.lock();
        let is_it =
            |watcher: &Watcher| watcher.slot == slot && watcher.mailbox.as_ptr() == Arc::as_ptr(mailbox);
        if let Some(at) = list.iter().position(is_it) {
            list.swap_remove(at);
        }
    }

    /// Notifies every watching fetch session that the partition has changed.
    pub(crate) fn mark(&self) {
        fence(Ordering::SeqCst);
        if !self.any.load(Ordering::Relaxed) {
            return;
        }
        let mut list = self.list.lock();
        list.retain(|watcher| match watcher.mailbox.upgrade() {
            Some(mailbox) => {
                mailbox.mark(watcher.slot);
                !watcher.once
            }
            None => false,
        });
        self.any.store(!list.is_empty(), Ordering::Relaxed);
    }
}

#[cfg(test)]
mod tests {
    use futures::FutureExt;

    use super::*;

    fn taken(mailbox: &Mailbox) -> Vec<u32> {
        let mut slots = Vec::new();
        mailbox.take(&mut slots);
        slots
    }

    #[test]
    fn many_changes_are_one_mark_and_one_wake_up() {
        let (partitions, mailbox) = ([Watchers::default(), Watchers::default()], Arc::default());
        partitions[0].add(&mailbox, 7);
        partitions[1].add(&mailbox, 1_000);
        for _ in 0..3 {
            partitions.iter().for_each(Watchers::mark);
        }
        assert!(mailbox.marked().now_or_never().is_some());
        assert!(mailbox.marked().now_or_never().is_none(), "woken once");
        assert_eq!(taken(&mailbox), [7, 1_000]);
        assert!(taken(&mailbox).is_empty());
        partitions[0].mark();
        assert!(mailbox.marked().now_or_never().is_some(), "a change after the look is news");
        assert_eq!(taken(&mailbox), [7]);
    }

    #[test]
    fn single_subscription_ends_with_its_notification() {
        let (partition, mailbox) = (Watchers::default(), Arc::default());
        (0..3).for_each(|_| partition.add_once(&mailbox, 1));
        assert_eq!(partition.list.lock().len(), 1);
        partition.mark();
        assert_eq!(taken(&mailbox), [1]);
        assert!(!partition.any.load(Ordering::Relaxed));
    }

    #[test]
    fn removed_watch_marks_nothing() {
        let (partition, mailbox) = (Watchers::default(), Arc::default());
        partition.add(&mailbox, 1);
        partition.add(&mailbox, 2);
        partition.remove(&mailbox, 1);
        partition.mark();
        assert_eq!(taken(&mailbox), [2]);
    }

    #[test]
    fn fetches_that_ended_do_not_pile_up() {
        let partition = Watchers::default();
        for slot in 0..10_000 {
            partition.add(&Arc::default(), slot);
        }
        assert!(partition.list.lock().capacity() < 100);
        partition.mark();
        assert!(partition.list.lock().is_empty());
        assert!(!partition.any.load(Ordering::Relaxed));
    }
}
