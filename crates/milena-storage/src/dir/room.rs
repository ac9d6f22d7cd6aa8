//! How much room a directory has for clients' records. The file system is asked now and then; in between, what is
//! written is counted, so that no append asks.

use std::sync::atomic::{AtomicBool, AtomicI64, AtomicU64, Ordering};

use parking_lot::Mutex;

use super::kubelet::Eviction;
use crate::num::to_u64;

/// `log.dir.reserved.bytes=-1`: so large a part of the file system, and so much at most.
const DEFAULT_PART: u64 = 20;
const DEFAULT_MOST: u64 = 1 << 30;
/// With less room than this, no space is taken ahead of what is written.
const AMPLE: u64 = 64 << 20;
/// So large a part of the room a log may take ahead: many logs do that.
const AHEAD: u64 = 8;

/// A file system's size.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Space {
    /// Bytes of the file system.
    pub total: u64,
    /// Bytes that may still be written.
    pub free: u64,
}

/// Room above what is reserved.
#[derive(Debug)]
pub(super) struct Room {
    /// Bytes until the reserve begins, as far as is known.
    left: AtomicI64,
    /// As the file system said last.
    free: AtomicU64,
    /// For the broker's own needs.
    reserved: AtomicU64,
    /// What stays free beyond that, or the kubelet would evict pods.
    for_kubelet: AtomicU64,
    eviction: Mutex<Eviction>,
    full: AtomicBool,
    /// Size of the batch that was refused last; 0 once it would have room.
    refused: AtomicI64,
}

impl Default for Room {
    /// Without bounds, until the file system was asked.
    fn default() -> Room {
        Room {
            left: AtomicI64::new(i64::MAX),
            free: AtomicU64::new(u64::MAX),
            reserved: AtomicU64::new(0),
            for_kubelet: AtomicU64::new(0),
            eviction: Mutex::default(),
            full: AtomicBool::new(false),
            refused: AtomicI64::new(0),
        }
    }
}

impl Room {
    /// The kubelet evicts pods where less than so many percent are free.
    pub(super) fn evicts_below(&self, percent: u64) {
        *self.eviction.lock() = Eviction::below(percent);
    }

    /// Takes over what the file system says; `setting` is `log.dir.reserved.bytes`. The answer is whether that changed
    /// whether there is room.
    pub(super) fn update(&self, space: Space, setting: i64) -> bool {
        let reserved =
            u64::try_from(setting).unwrap_or_else(|_| (space.total / DEFAULT_PART).min(DEFAULT_MOST));
        let for_kubelet = if setting < 0 { self.eviction.lock().keeps_free(space, reserved) } else { 0 };
        let left = i64::try_from(space.free)
            .unwrap_or(i64::MAX)
            .saturating_sub(i64::try_from(reserved.saturating_add(for_kubelet)).unwrap_or(i64::MAX));
        self.for_kubelet.store(for_kubelet, Ordering::Relaxed);
        self.free.store(space.free, Ordering::Relaxed);
        self.reserved.store(reserved, Ordering::Relaxed);
        self.left.store(left, Ordering::Relaxed);
        // Where records are refused there is no room, though a smaller one would fit.
        let full = left <= 0 || left < self.refused.load(Ordering::Relaxed);
        if !full {
            self.refused.store(0, Ordering::Relaxed);
        }
        self.full.swap(full, Ordering::Relaxed) != full
    }

    /// Notes bytes that were written.
    pub(super) fn subtract(&self, bytes: u64) {
        self.left.fetch_sub(i64::try_from(bytes).unwrap_or(i64::MAX), Ordering::Relaxed);
    }

    /// Whether so many bytes can be written without the reserve. Where not, the directory is full from the next look on,
    /// until they can.
    pub(super) fn has(&self, bytes: usize) -> bool {
        let fits = u64::try_from(self.left.load(Ordering::Relaxed)).is_ok_and(|left| to_u64(bytes) <= left);
        if !fits {
            self.refused.store(i64::try_from(bytes).unwrap_or(i64::MAX), Ordering::Relaxed);
        }
        fits
    }

    /// Whether a follower may write so many bytes. It may use all of a volume of its own; on a node's file system half of the
    /// reserve.
    pub(super) fn has_for_copy(&self, bytes: usize) -> bool {
        let half = self.reserved.load(Ordering::Relaxed) / 2;
        let left = || u64::try_from(self.left.load(Ordering::Relaxed).saturating_add_unsigned(half));
        self.for_kubelet() == 0 || left().is_ok_and(|left| to_u64(bytes) <= left)
    }

    /// Bytes that stay free, or the kubelet would evict pods.
    pub(super) fn for_kubelet(&self) -> u64 {
        self.for_kubelet.load(Ordering::Relaxed)
    }

    /// How many bytes a log may take ahead.
    pub(super) fn ahead(&self) -> u64 {
        let left = u64::try_from(self.left.load(Ordering::Relaxed)).unwrap_or(0);
        if left > AMPLE { left / AHEAD } else { 0 }
    }

    /// Whether records of clients are refused, as far as the last look goes.
    pub(super) fn is_full(&self) -> bool {
        self.full.load(Ordering::Relaxed)
    }

    /// Whether less is left above the reserve than the reserve itself.
    pub(super) fn is_short(&self) -> bool {
        let left = u64::try_from(self.left.load(Ordering::Relaxed)).unwrap_or(0);
        left < self.reserved.load(Ordering::Relaxed)
    }

    /// Free bytes when the file system was asked last, and reserved ones.
    pub(super) fn numbers(&self) -> (u64, u64) {
        let reserved = self.reserved.load(Ordering::Relaxed).saturating_add(self.for_kubelet());
        (self.free.load(Ordering::Relaxed), reserved)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const GIB: u64 = 1 << 30;

    #[test]
    fn a_twentieth_is_reserved_and_a_gibibyte_at_most() {
        for (total, reserved) in [(0, 0), (24 << 20, (24 << 20) / 20), (10 * GIB, GIB / 2), (100 * GIB, GIB)]
        {
            let room = Room::default();
            room.update(Space { total, free: total }, -1);
            assert_eq!(room.numbers(), (total, reserved));
        }
        let room = Room::default();
        room.update(Space { total: GIB, free: GIB }, 7);
        assert_eq!(room.numbers(), (GIB, 7));
    }

    #[test]
    fn on_a_node_the_reserve_lies_above_what_the_kubelet_wants_free() {
        let room = Room::default();
        room.evicts_below(15);
        let look = |free, setting| room.update(Space { total: 100 * GIB, free }, setting);
        look(20 * GIB, -1);
        assert_eq!(room.numbers(), (20 * GIB, 16 * GIB));
        assert!(!room.is_short(), "deleted topics stay");
        look(16 * GIB, -1);
        assert!(room.is_full() && !room.has(1));
        assert!(room.has_for_copy(1 << 29) && !room.has_for_copy((1 << 29) + 1));
        look(16 * GIB, 7);
        assert!(!room.is_full() && room.has_for_copy(usize::MAX), "the setting goes before the guess");
    }

    #[test]
    fn what_is_written_between_two_looks_counts() {
        let room = Room::default();
        assert!(room.has(usize::MAX >> 1), "no bounds before the first look");
        assert!(!room.update(Space { total: 1000, free: 300 }, 100), "room as before");
        assert!(room.has(200) && !room.has(201));
        room.subtract(150);
        assert!(room.has(50) && !room.has(51));
        room.subtract(1000);
        assert!(!room.has(0));
        assert!(room.update(Space { total: 1000, free: 100 }, 100), "full now");
        assert!(!room.update(Space { total: 1000, free: 10 }, 100), "still full");
        assert!(!room.has(1) && room.is_full());
        assert!(room.update(Space { total: 1000, free: 1000 }, 100), "space is back");
        assert!(room.has(900) && !room.is_full());
    }

    #[test]
    fn a_directory_that_refuses_records_is_full() {
        let room = Room::default();
        let look = |free| room.update(Space { total: 1000, free }, 100);
        assert!(!look(300) && !room.has(201));
        assert!(look(300) && room.is_full(), "some room, and not enough");
        assert!(!look(300), "still full");
        assert!(look(301) && !room.is_full(), "what was refused has room now");
        assert!(!look(101), "room for smaller ones");
    }
}
