//! Limits the size of Produce requests, so that they do not time out on a slow link.
//!
//! One request to each leader waits for the link at the same time, so the leaders share a window. Pipelined requests
//! do not count, because their timeouts start one after the other. The window depends only on the input. A measured
//! rate would be too high if the link allows a burst, or if records compress well for a while.

use std::collections::BTreeMap;

/// Size limit for one request, and the size of the smallest window, in bytes.
pub(super) const MAX_REQUEST_BYTES: usize = 512 << 10;

/// The bytes of the buffered records by partition. Records that may go to any partition count as one partition, `None`.
#[derive(Default)]
pub(super) struct Distribution(BTreeMap<Option<i32>, usize>);

impl Distribution {
    pub(super) fn add(&mut self, partition: Option<i32>, bytes: usize) {
        *self.0.entry(partition).or_default() += bytes;
    }

    /// Returns the number of bytes that the waiting requests may have together. It is just enough to send a full
    /// request for the largest partition in each round, while the other partitions keep pace.
    pub(super) fn window(&self) -> usize {
        let largest = self.0.values().copied().max().unwrap_or_default();
        scale(MAX_REQUEST_BYTES, self.0.values().sum(), largest).max(MAX_REQUEST_BYTES)
    }
}

/// Returns the size limit for a request to a leader that has `leader_bytes` of the `queued_bytes`.
pub(super) fn max_request_bytes(window: usize, leader_bytes: usize, queued_bytes: usize) -> usize {
    scale(window, leader_bytes, queued_bytes).min(MAX_REQUEST_BYTES)
}

fn scale(bytes: usize, numerator: usize, denominator: usize) -> usize {
    usize::try_from(bytes as u128 * numerator as u128 / denominator.max(1) as u128).unwrap_or(usize::MAX)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn window_kib(records: impl IntoIterator<Item = (Option<i32>, usize)>) -> usize {
        let mut distribution = Distribution::default();
        records.into_iter().for_each(|(partition, bytes)| distribution.add(partition, bytes));
        distribution.window() >> 10
    }

    #[test]
    fn window_follows_the_spread_over_partitions() {
        assert_eq!(window_kib([]), 512);
        assert_eq!(window_kib([(None, 1000); 12]), 512);
        assert_eq!(window_kib((0..12).map(|partition| (Some(partition), 1000))), 12 * 512);
        assert_eq!(window_kib([(Some(0), 2000), (Some(1), 1000), (None, 1000)]), 2 * 512);
    }

    #[test]
    fn leaders_share_the_window_by_their_queued_bytes() {
        let limits = [10, 30, 60].map(|bytes| max_request_bytes(1000 << 10, bytes, 100) >> 10);
        assert_eq!(limits, [100, 300, 512]);
    }
}
