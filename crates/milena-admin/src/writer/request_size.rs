//! Limits the size of Produce requests, so that they do not time out on a slow link.
//!
//! One request to each leader waits for the link at the same time, so the leaders share a window. Pipelined requests
//! do not count, because their timeouts start one after the other. The window depends only on the input. A measured
//! rate would be too high if the link allows a burst, or if records compress well for a while.

use std::collections::BTreeMap;

/// Size limit for one request, and the size of the smallest window, in bytes.
pub(super) const MAX_REQUEST_BYTES: usize = 512 << 10;

/// Measures how the input spreads over the partitions, in spans that end when one partition has a full request.
#[derive(Default)]
pub(super) struct Distribution {
    /// The bytes of the current span by partition. Records that may go to any partition count as one partition, `None`.
    current: BTreeMap<Option<i32>, usize>,
    ended_spans: usize,
    ended_bytes: usize,
}

impl Distribution {
    pub(super) fn add(&mut self, partition: Option<i32>, bytes: usize) {
        if self.current.get(&partition).is_some_and(|before| before + bytes > MAX_REQUEST_BYTES) {
            self.ended_spans += 1;
            self.ended_bytes += std::mem::take(&mut self.current).values().sum::<usize>();
        }
        *self.current.entry(partition).or_default() += bytes;
    }

    /// Returns the number of bytes that the waiting requests may have together, which is the mean size of a span.
    pub(super) fn window(&self) -> usize {
        // The current span is incomplete, so it may raise the mean but must not lower it.
        let mean_of_ended = self.ended_bytes / self.ended_spans.max(1);
        let mean_of_all = (self.ended_bytes + self.current.values().sum::<usize>()) / (self.ended_spans + 1);
        mean_of_ended.max(mean_of_all).max(MAX_REQUEST_BYTES)
    }
}

/// Returns the size limit for a request to a leader that has `leader_bytes` of the `queued_bytes`.
pub(super) fn max_request_bytes(window: usize, leader_bytes: usize, queued_bytes: usize) -> usize {
    let share = window as u128 * leader_bytes as u128 / queued_bytes.max(1) as u128;
    usize::try_from(share).unwrap_or(usize::MAX).min(MAX_REQUEST_BYTES)
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Returns the window in KiB for 8,192 records of 1 KiB.
    fn window_kib(partition_of: impl Fn(i32) -> Option<i32>) -> usize {
        let mut distribution = Distribution::default();
        (0..8192).for_each(|number| distribution.add(partition_of(number), 1 << 10));
        distribution.window() >> 10
    }

    #[test]
    fn interleaved_partitions_widen_the_window() {
        assert_eq!(window_kib(|number| Some(number % 12)), 12 * 512);
        assert_eq!(window_kib(|number| Some(number % 100)), 8192);
    }

    #[test]
    fn short_first_span_does_not_decide_the_window() {
        assert_eq!(window_kib(|number| Some(if number < 600 { 0 } else { number % 100 })), 4096);
    }

    #[test]
    fn keyless_or_grouped_input_keeps_the_window_small() {
        assert_eq!(window_kib(|_| None), 512);
        assert!(window_kib(|number| Some(number / 700)) <= 700);
    }

    #[test]
    fn leaders_share_the_window_by_their_queued_bytes() {
        let limits = [10, 30, 60].map(|bytes| max_request_bytes(1000 << 10, bytes, 100) >> 10);
        assert_eq!(limits, [100, 300, 512]);
    }
}
