//! Limits the page cache that fast cold reads occupy.
//!
//! A replay can turn over a small container's page cache every few seconds. The kernel then evicts records that
//! consumers still need, and makes appends wait while it reclaims dirty pages. The loader therefore evicts its own oldest
//! pieces instead. Reads that are slow, repeated or fit in memory are left to the kernel, and can use the whole cache.

use std::{
    collections::{BTreeSet, VecDeque},
    time::{Duration, Instant},
};

use super::loader::{Extent, PIECE_BYTES};
use crate::num::to_u64;

/// Time after which a loaded piece is left to the kernel.
const MAX_AGE: Duration = Duration::from_secs(10);

/// The candidates for eviction: pieces that were loaded within [`MAX_AGE`], oldest first.
pub(super) struct RecentPieces {
    pieces: VecDeque<(Instant, Extent)>,
    bytes: u64,
    /// Bytes evicted since a piece last reached [`MAX_AGE`].
    evicted_bytes: u64,
    /// The keys of evicted pieces. The set is cleared when they add up to the memory limit.
    evicted_keys: BTreeSet<(usize, u64)>,
}

impl RecentPieces {
    pub(super) const fn new() -> RecentPieces {
        RecentPieces { pieces: VecDeque::new(), bytes: 0, evicted_bytes: 0, evicted_keys: BTreeSet::new() }
    }

    /// Records a loaded piece, and returns the pieces to evict. Once the recent reads exceed `memory_limit`, they keep
    /// only half of it.
    pub(super) fn add(&mut self, piece: Extent, now: Instant, memory_limit: u64) -> Vec<Extent> {
        // An evicted piece that is loaded again has another reader, so it stays.
        if self.evicted_keys.remove(&key(&piece)) {
            return Vec::new();
        }
        while self.pieces.front().is_some_and(|(loaded_at, _)| now - *loaded_at > MAX_AGE) {
            self.pop();
            self.evicted_bytes = 0;
        }
        self.bytes += size(&piece);
        self.pieces.push_back((now, piece));
        let mut evicted = Vec::new();
        while self.bytes + self.evicted_bytes > memory_limit
            && self.bytes > memory_limit / 2
            && let Some(oldest) = self.pop()
        {
            if to_u64(self.evicted_keys.len()) > memory_limit / PIECE_BYTES {
                self.evicted_keys.clear();
            }
            self.evicted_keys.insert(key(&oldest));
            self.evicted_bytes += size(&oldest);
            evicted.push(oldest);
        }
        evicted
    }

    fn pop(&mut self) -> Option<Extent> {
        let (_, oldest) = self.pieces.pop_front()?;
        self.bytes -= size(&oldest);
        Some(oldest)
    }
}

/// Identifies a piece by its file's address and its index in the file.
fn key((file, range): &Extent) -> (usize, u64) {
    (file.as_ptr().addr(), range.start / PIECE_BYTES)
}

fn size((_, range): &Extent) -> u64 {
    range.end - range.start
}

#[cfg(test)]
mod tests {
    use std::sync::Weak;

    use super::*;

    /// Loads pieces by their index and second, with memory for 4 pieces. Returns the indexes of the evicted pieces.
    fn evicted(loads: impl IntoIterator<Item = (u64, u64)>) -> Vec<u64> {
        let (mut recent, start) = (RecentPieces::new(), Instant::now());
        let evicted = loads.into_iter().flat_map(|(index, second)| {
            let piece = (Weak::new(), index * PIECE_BYTES..(index + 1) * PIECE_BYTES);
            recent.add(piece, start + Duration::from_secs(second), 4 * PIECE_BYTES)
        });
        evicted.map(|piece| key(&piece).1).collect()
    }

    #[test]
    fn fast_reads_keep_half_of_the_memory() {
        assert_eq!(evicted((0..7).zip(0..)), [0, 1, 2, 3, 4]);
    }

    #[test]
    fn reads_that_are_slow_or_fit_in_memory_evict_nothing() {
        assert!(evicted((0..7).zip((0..).step_by(3))).is_empty());
        assert!(evicted((0..4).zip([0; 4])).is_empty());
    }

    #[test]
    fn piece_that_is_loaded_again_stays() {
        assert_eq!(evicted([0, 1, 2, 3, 4, 0, 5, 6, 7].into_iter().zip([0; 9])), [0, 1, 2, 3, 4, 5]);
    }

    #[test]
    fn piece_that_was_evicted_long_ago_is_evicted_again() {
        let evicted = evicted((0..12).chain([0, 12, 13]).zip([0; 15]));
        assert_eq!(evicted.last(), Some(&0));
    }

    #[test]
    fn eviction_ends_after_a_pause() {
        assert_eq!(evicted((0..).zip([0, 0, 0, 0, 0, 20, 20, 20, 20])), [0, 1, 2]);
    }
}
