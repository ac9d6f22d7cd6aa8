//! How long a watch that failed waits before it asks again.

use std::time::{Duration, Instant};

use backon::{BackoffBuilder as _, ExponentialBackoff, ExponentialBuilder};
use kube::runtime::utils::Backoff;

/// Short at first, for an API server that is back is wanted soon. Chance adds up to as much again to each wait, so that brokers do
/// not come back all at once.
const WATCH_WAITS: ExponentialBuilder = ExponentialBuilder::new()
    .with_min_delay(Duration::from_millis(50))
    .with_max_delay(Duration::from_millis(1500))
    .with_jitter()
    .without_max_times();
/// After so long without a failure the next one is the first again.
const FAILURES_FORGOTTEN_AFTER: Duration = Duration::from_secs(10);

/// The waits of one watch: 0.1 s at first, 3 s at most.
#[derive(Debug, Default)]
pub struct WatchBackoff {
    /// When the watch failed last, and the waits that follow.
    failing: Option<(Instant, ExponentialBackoff)>,
}

impl WatchBackoff {
    fn on_failure(&mut self, now: Instant) -> Option<Duration> {
        let recent = self
            .failing
            .take()
            .filter(|(last, _)| now.saturating_duration_since(*last) <= FAILURES_FORGOTTEN_AFTER);
        let waits = recent.map_or_else(|| WATCH_WAITS.build(), |(_, waits)| waits);
        self.failing.insert((now, waits)).1.next()
    }
}

impl Iterator for WatchBackoff {
    type Item = Duration;

    fn next(&mut self) -> Option<Duration> {
        self.on_failure(Instant::now())
    }
}

impl Backoff for WatchBackoff {
    /// kube calls this for every event, also for the one that comes before the API server was asked: no sign that it works.
    fn reset(&mut self) {}
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn waits_grow_to_their_limit_and_are_short_again_after_a_quiet_time() {
        let (mut backoff, start) = (WatchBackoff::default(), Instant::now());
        let mut wait_ms = |now| {
            backoff.reset();
            backoff.on_failure(now).unwrap().as_millis()
        };
        assert!((50..=100).contains(&wait_ms(start)));
        assert!((0..10).all(|_| wait_ms(start) <= 3000));
        assert!(wait_ms(start + FAILURES_FORGOTTEN_AFTER) >= 1500);
        assert!(wait_ms(start + 3 * FAILURES_FORGOTTEN_AFTER) <= 100);
    }
}
