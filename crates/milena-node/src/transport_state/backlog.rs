//! Detects a producer that cannot keep up at the bucket's latency.
//!
//! Its records queue up in the client, where a broker cannot see them. Two signs together reveal that queue:
//!
//! - The producer sends only when a request has completed, so its window is full. That alone is harmless,
//!   because most producers then send larger batches.
//! - The age of its records changes. That alone means nothing, because applications can set timestamps.

/// Time for which a producer first bypasses the bucket, in milliseconds. It is short, because one slow upload
/// can be the cause.
const MIN_BYPASS_MS: i64 = 5_000;
/// Limit in milliseconds up to which the bypass doubles while the producer keeps falling behind.
const MAX_BYPASS_MS: i64 = 320_000;
/// Time in milliseconds for which a producer must keep up until its earlier bypasses are forgotten.
const PROBATION_MS: i64 = 30_000;
/// Minimum number of round trips for which the window must be full.
const MIN_ROUND_TRIPS: i64 = 4;

/// The timing of one connection's requests through the bucket. All times are in milliseconds.
#[derive(Debug, Default)]
pub(super) struct BacklogDetector {
    last_request_ms: i64,
    last_completion_ms: i64,
    /// Recent time that the producer spent waiting for a completion, minus the time in which it was free to send.
    blocked_ms: i64,
    /// The lowest and highest age of its batches since `blocked_ms` was last 0. Both include the clock skew.
    ages_ms: Option<(i64, i64)>,
    bypass_ms: i64,
    bypass_until_ms: i64,
}

impl BacklogDetector {
    pub(crate) fn is_bypassing(&self, now_ms: i64) -> bool {
        now_ms < self.bypass_until_ms
    }

    pub(crate) fn on_completion(&mut self, now_ms: i64) {
        self.last_completion_ms = now_ms;
    }

    /// Handles a request whose oldest batch starts at `timestamp`. Returns whether a bypass starts, because the
    /// producer is more than `limit_ms` behind.
    pub(crate) fn on_request(&mut self, now_ms: i64, timestamp: i64, limit_ms: i64) -> bool {
        let previous_ms = std::mem::replace(&mut self.last_request_ms, now_ms);
        let released_ms = self.last_completion_ms.max(previous_ms);
        let change_ms = (released_ms - previous_ms) - (now_ms - released_ms);
        self.blocked_ms = (self.blocked_ms + change_ms.min(limit_ms / MIN_ROUND_TRIPS)).clamp(0, limit_ms);

        let age_ms = now_ms.saturating_sub(timestamp);
        let (lowest, highest) =
            self.ages_ms.take().filter(|_| self.blocked_ms > 0).unwrap_or((age_ms, age_ms));
        let (lowest, highest) = (lowest.min(age_ms), highest.max(age_ms));
        if self.blocked_ms < limit_ms || highest.saturating_sub(lowest) < limit_ms {
            self.ages_ms = Some((lowest, highest));
            return false;
        }
        let doubled_ms = if now_ms < self.bypass_until_ms + PROBATION_MS { 2 * self.bypass_ms } else { 0 };
        self.bypass_ms = doubled_ms.clamp(MIN_BYPASS_MS, MAX_BYPASS_MS);
        self.bypass_until_ms = now_ms + self.bypass_ms;
        self.blocked_ms = 0;
        true
    }
}

#[cfg(test)]
mod tests {
    use std::collections::VecDeque;

    use super::*;

    /// Simulates a producer for a minute, and returns the seconds at which bypasses start. It has a request ready
    /// every `interval_ms`. `timestamp` maps the times at which a request is ready and is sent to its timestamp.
    fn bypasses(window: usize, interval_ms: i64, timestamp: impl Fn(i64, i64) -> i64) -> Vec<i64> {
        let (mut detector, mut in_flight) = (BacklogDetector::default(), VecDeque::new());
        let (mut ready_ms, mut starts) = (0, Vec::new());
        for now_ms in 0..60_000 {
            while in_flight.front().is_some_and(|due_ms| *due_ms <= now_ms) {
                in_flight.pop_front();
                detector.on_completion(now_ms);
            }
            if ready_ms <= now_ms && in_flight.len() < window {
                let is_direct = detector.is_bypassing(now_ms);
                in_flight.push_back(if is_direct { now_ms } else { now_ms / 250 * 250 + 380 });
                if !is_direct && detector.on_request(now_ms, timestamp(ready_ms, now_ms), 1_000) {
                    starts.push(now_ms / 1_000);
                }
                ready_ms += interval_ms;
            }
        }
        starts
    }

    #[test]
    fn producer_that_falls_behind_bypasses_the_bucket_for_longer_each_time() {
        for window in [1, 5] {
            for skew_ms in [-3_600_000, 0, 3_600_000] {
                let starts = bypasses(window, 5, |ready_ms, _| ready_ms + skew_ms);
                assert!(matches!(starts[..], [1, 7..=9, 18..=21, 39..=43]), "{starts:?}");
            }
        }
    }

    #[test]
    fn full_window_is_enough_if_timestamps_say_nothing() {
        assert!(!bypasses(5, 5, |_, _| -1).is_empty());
        assert!(!bypasses(5, 5, |ready_ms, _| ready_ms * 1_000).is_empty());
    }

    #[test]
    fn producer_that_keeps_up_with_larger_batches_uses_the_bucket() {
        assert!(bypasses(5, 5, |_, now_ms| now_ms - now_ms % 500).is_empty());
    }

    #[test]
    fn timestamps_do_not_matter_while_the_window_has_space() {
        for interval_ms in [1, 5, 100, 2_000] {
            let extreme = |ready_ms, _| if ready_ms % 3 == 0 { i64::MIN } else { i64::MAX };
            assert!(bypasses(1_000, interval_ms, extreme).is_empty());
        }
    }
}
