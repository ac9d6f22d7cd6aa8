//! Limits the page cache that fast cold reads occupy.
//!
//! A replay can turn over a small container's page cache every few seconds. The kernel then evicts records that
//! consumers still need, and makes appends wait while it reclaims dirty pages. The loader therefore evicts its own oldest
//! pieces instead. Reads that are slow or fit in memory are left to the kernel, so that they can use the whole cache.

use std::{
    collections::VecDeque,
    time::{Duration, Instant},
};

use super::loader::Extent;

/// Time after which a loaded piece is left to the kernel.
const MAX_AGE: Duration = Duration::from_secs(10);

/// The pieces that were loaded within [`MAX_AGE`] and have not been evicted, oldest first.
pub(super) struct RecentPieces {
    pieces: VecDeque<(Instant, Extent)>,
    bytes: u64,
    /// Bytes evicted since a piece last reached [`MAX_AGE`].
    evicted_bytes: u64,
}

impl RecentPieces {
    pub(super) const fn new() -> RecentPieces {
        RecentPieces { pieces: VecDeque::new(), bytes: 0, evicted_bytes: 0 }
    }

    /// Records a loaded piece, and returns the pieces to evict. Once the recent reads exceed `memory_limit`, they keep
    /// only half of it.
    pub(super) fn add(&mut self, piece: Extent, now: Instant, memory_limit: u64) -> Vec<Extent> {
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

fn size((_, range): &Extent) -> u64 {
    range.end - range.start
}

#[cfg(test)]
mod tests {
    use std::sync::Weak;

    use super::*;

    /// Loads 1 byte at each of these seconds, with a memory limit of 4 bytes. Returns the evicted positions.
    fn evicted_positions(seconds: &[u64]) -> Vec<u64> {
        let (mut recent, start) = (RecentPieces::new(), Instant::now());
        let evicted = (0..).zip(seconds).flat_map(|(position, second)| {
            recent.add((Weak::new(), position..position + 1), start + Duration::from_secs(*second), 4)
        });
        evicted.map(|(_, range)| range.start).collect()
    }

    #[test]
    fn fast_reads_keep_half_of_the_memory() {
        assert_eq!(evicted_positions(&[0, 1, 2, 3, 4, 5, 6]), [0, 1, 2, 3, 4]);
    }

    #[test]
    fn reads_that_are_slow_or_fit_in_memory_evict_nothing() {
        assert!(evicted_positions(&[0, 3, 6, 9, 12, 15, 18]).is_empty());
        assert!(evicted_positions(&[0, 0, 0, 0]).is_empty());
    }

    #[test]
    fn eviction_ends_after_a_pause() {
        assert_eq!(evicted_positions(&[0, 0, 0, 0, 0, 20, 20, 20, 20]), [0, 1, 2]);
    }
}
