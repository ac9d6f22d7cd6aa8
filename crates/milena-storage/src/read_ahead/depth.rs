//! Decides how many pieces the loader keeps in flight.
//!
//! Whatever exceeds the disk's throughput × latency waits in its queue. That delays the file system's journal, and with
//! it every append. Each slow piece therefore lowers the depth by one, and each other piece raises it.

use std::time::Duration;

/// Highest depth. Its 3 MiB fill a volume of 250 MB/s at a latency of 10 ms.
pub(super) const MAX_DEPTH: usize = 24;
/// Lowest depth. It is about what the kernel's own read-ahead keeps in flight.
const MIN_DEPTH: usize = 2;
/// Latency up to which no piece counts as slow.
const HARMLESS_LATENCY: Duration = Duration::from_millis(20);
/// Number of consecutive pieces of which the slowest is a sample of the disk's latency. A single piece can look too
/// fast, because a reader has requested it earlier.
const SAMPLE_PIECES: u32 = 8;

/// The limit on pieces in flight.
pub(super) struct QueueDepth {
    depth: usize,
    /// The lowest sample so far, which estimates the latency without a queue.
    base_latency: Option<Duration>,
    /// Number of pieces in the current sample.
    sampled: u32,
    /// Highest latency in the current sample.
    slowest: Duration,
}

impl QueueDepth {
    pub(super) const fn new() -> QueueDepth {
        QueueDepth { depth: MIN_DEPTH, base_latency: None, sampled: 0, slowest: Duration::ZERO }
    }

    pub(super) fn get(&self) -> usize {
        self.depth
    }

    /// Records the time that the disk took for one piece.
    pub(super) fn on_piece_loaded(&mut self, latency: Duration) {
        (self.sampled, self.slowest) = (self.sampled + 1, self.slowest.max(latency));
        if self.sampled == SAMPLE_PIECES {
            self.base_latency = Some(self.base_latency.unwrap_or(Duration::MAX).min(self.slowest));
            (self.sampled, self.slowest) = (0, Duration::ZERO);
        }
        // The first sample is taken at the lowest depth, so that it includes no queue of our own.
        let Some(base) = self.base_latency else { return };
        let is_slow = latency > HARMLESS_LATENCY.max(base.saturating_add(base / 2));
        self.depth = if is_slow { self.depth - 1 } else { self.depth + 1 }.clamp(MIN_DEPTH, MAX_DEPTH);
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::num::to_u64;

    /// Loads 100 pieces of 128 KiB from a volume on which `other_kib` of other requests are queued. Returns the depth.
    fn load(depth: &mut QueueDepth, megabytes_per_second: u64, latency_ms: u64, other_kib: u64) -> usize {
        for _ in 0..100 {
            let queued_bytes = (to_u64(depth.get()) * 128 + other_kib) << 10;
            let queue = Duration::from_micros(queued_bytes / megabytes_per_second);
            depth.on_piece_loaded(queue.max(Duration::from_millis(latency_ms)));
        }
        depth.get()
    }

    #[test]
    fn depth_fills_a_volume_without_building_a_long_queue() {
        for (rate, latency_ms, expected) in
            [(40, 1, 6..=7), (125, 10, 19..=20), (500, 10, 24..=24), (40, 30, 13..=14), (125, 50, 24..=24)]
        {
            let depth = load(&mut QueueDepth::new(), rate, latency_ms, 0);
            assert!(expected.contains(&depth), "{depth} at {rate} MB/s and {latency_ms} ms");
        }
    }

    #[test]
    fn depth_falls_only_while_others_fill_the_queue() {
        let mut depth = QueueDepth::new();
        let depths = [0, 16 << 10, 0].map(|other_kib| load(&mut depth, 500, 10, other_kib));
        assert_eq!(depths, [MAX_DEPTH, MIN_DEPTH, MAX_DEPTH]);
    }

    #[test]
    fn piece_that_was_already_requested_does_not_make_the_others_look_slow() {
        let mut depth = QueueDepth::new();
        depth.on_piece_loaded(Duration::from_millis(1));
        assert_eq!(load(&mut depth, 125, 50, 0), MAX_DEPTH);
    }
}
