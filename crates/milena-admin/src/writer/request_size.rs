//! Limits the size of Produce requests, so that they do not time out on a slow link.
//!
//! One request to each leader waits for the link at the same time, so the leaders share a window. Pipelined requests
//! do not count, because their timeouts start one after the other. The window grows with the bytes that the link has
//! carried, as in TCP's slow start. A measured rate would be too high if the link allows a burst, or if records
//! compress well for a while.

use std::time::Duration;

/// Size limit for one request, and the size of the smallest window, in bytes.
const MAX_REQUEST_BYTES: usize = 512 << 10;
/// Number of bytes by which the window grows for each byte that a fast round has sent.
const GROWTH_PER_BYTE: usize = 3;
/// A round is fast if this many like it fit in the response timeout.
const FAST_ROUNDS_PER_TIMEOUT: u32 = 20;

/// The number of bytes that one request to each leader may have together.
pub(super) struct Window(usize);

/// The size of a round's batches.
#[derive(Clone, Copy, Default)]
pub(super) struct RoundSize {
    pub uncompressed_bytes: usize,
    pub wire_bytes: usize,
}

impl Window {
    pub(super) fn new() -> Window {
        Window(MAX_REQUEST_BYTES)
    }

    /// Returns the size limit for each request of a round that goes to this number of `leaders`.
    pub(super) fn max_request_bytes(&self, leaders: usize) -> usize {
        (self.0 / leaders.max(1)).min(MAX_REQUEST_BYTES)
    }

    /// Adapts the window to a round that took `elapsed`.
    pub(super) fn resize(&mut self, size: RoundSize, elapsed: Duration, timeout: Duration) {
        if elapsed > timeout / FAST_ROUNDS_PER_TIMEOUT {
            self.0 = (self.0 / 2).max(MAX_REQUEST_BYTES);
        // A round that leaves most of the window unused does not show that the link can carry more.
        } else if size.uncompressed_bytes >= self.0 / 2 {
            self.0 = self.0.saturating_add(size.wire_bytes.saturating_mul(GROWTH_PER_BYTE));
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const FAST: Duration = Duration::from_millis(100);
    const SLOW: Duration = Duration::from_secs(4);

    /// Returns the limit in KiB for 16 leaders after each round. A round has its uncompressed KiB, its compression
    /// ratio and its duration.
    fn limits<const N: usize>(rounds: [(usize, usize, Duration); N]) -> [usize; N] {
        let mut window = Window::new();
        rounds.map(|(kib, ratio, elapsed)| {
            let size = RoundSize { uncompressed_bytes: kib << 10, wire_bytes: (kib << 10) / ratio };
            window.resize(size, elapsed, Duration::from_secs(60));
            window.max_request_bytes(16) >> 10
        })
    }

    #[test]
    fn fast_link_gets_a_full_request_for_each_leader() {
        assert_eq!(limits([(512, 1, FAST), (2048, 1, FAST), (8192, 1, FAST)]), [128, 512, 512]);
    }

    #[test]
    fn small_burst_does_not_grow_the_window() {
        assert_eq!(limits([(64, 1, FAST), (512, 1, SLOW)]), [32, 32]);
    }

    #[test]
    fn only_bytes_on_the_wire_grow_the_window() {
        assert_eq!(limits([(512, 16, FAST)]), [38]);
    }

    #[test]
    fn slow_rounds_shrink_the_window_to_its_first_size() {
        let slow = (512, 1, SLOW);
        assert_eq!(limits([(512, 1, FAST), slow, slow, slow]), [128, 64, 32, 32]);
    }
}
