//! Limits the page cache that fast cold reads occupy.
//!
//! A replay can fill a small container's page cache within seconds. The kernel would then evict records that consumers
//! and followers still need, and make appends wait while it reclaims dirty pages. The loader therefore evicts its own
//! oldest pieces instead. Slower reads are left to the kernel, so that they can use the whole cache.

use std::{
    collections::VecDeque,
    time::{Duration, Instant},
};

use super::loader::Extent;

/// Time after which a loaded piece is left to the kernel.
const MAX_AGE: Duration = Duration::from_secs(5);

/// The pieces that were loaded within [`MAX_AGE`], oldest first.
pub(super) struct RecentPieces {
    pieces: VecDeque<(Instant, Extent)>,
    bytes: u64,
}

impl RecentPieces {
    pub(super) const fn new() -> RecentPieces {
        RecentPieces { pieces: VecDeque::new(), bytes: 0 }
    }

    /// Records a loaded piece. Returns the pieces to evict so that at most `limit` bytes remain.
    pub(super) fn add(&mut self, piece: Extent, now: Instant, limit: u64) -> Vec<Extent> {
        self.bytes += piece.1.end - piece.1.start;
        self.pieces.push_back((now, piece));
        let mut evicted = Vec::new();
        while let Some(age) = self.pieces.front().map(|(loaded_at, _)| now.duration_since(*loaded_at))
            && (age > MAX_AGE || self.bytes > limit)
            && let Some((_, oldest)) = self.pieces.pop_front()
        {
            self.bytes -= oldest.1.end - oldest.1.start;
            if age <= MAX_AGE {
                evicted.push(oldest);
            }
        }
        evicted
    }
}

#[cfg(test)]
mod tests {
    use std::sync::Weak;

    use super::*;

    /// Loads 6 pieces of 10 bytes with a limit of 30 bytes, and returns the positions of the evicted pieces.
    fn evicted_positions(interval: Duration) -> Vec<u64> {
        let (mut recent, start) = (RecentPieces::new(), Instant::now());
        let evicted = (0..6).flat_map(|index| {
            let position = u64::from(index) * 10;
            recent.add((Weak::new(), position..position + 10), start + interval * index, 30)
        });
        evicted.map(|(_, range)| range.start).collect()
    }

    #[test]
    fn fast_reads_evict_their_oldest_pieces() {
        assert_eq!(evicted_positions(MAX_AGE / 4), [0, 10, 20]);
    }

    #[test]
    fn slow_reads_evict_nothing() {
        assert!(evicted_positions(MAX_AGE / 2).is_empty());
    }
}
