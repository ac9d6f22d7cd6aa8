//! Tracks the API server's response time, so that the leader's Lease outlasts a slow renewal. Does no I/O.

use std::time::Duration;

/// The most recent response times.
#[derive(Default)]
pub(crate) struct Latency([Duration; 8]);

impl Latency {
    /// Adds a response time and forgets the oldest.
    pub(crate) fn record(&mut self, took: Duration) {
        self.0.rotate_right(1);
        self.0[0] = took;
    }

    /// Returns the time to add to the Lease's duration: 1.5 times the slowest response, rounded down to seconds.
    pub(crate) fn allowance(&self) -> Duration {
        let slowest = self.0.into_iter().max().unwrap_or_default();
        Duration::from_secs((slowest + slowest / 2).as_secs())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn allowance_follows_slow_responses_and_ends_after_them() {
        let mut latency = Latency::default();
        let allowances = [600, 1200, 5000, 9, 9, 9, 9, 9, 9, 9, 9].map(|millis| {
            latency.record(Duration::from_millis(millis));
            latency.allowance().as_secs()
        });
        assert_eq!(allowances, [0, 1, 7, 7, 7, 7, 7, 7, 7, 7, 0]);
    }
}
