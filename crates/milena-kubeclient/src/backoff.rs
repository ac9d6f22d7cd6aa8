//! The backoff of failed watches.

use std::{fmt, time::Duration};

use backon::ExponentialBuilder;
use kube::runtime::{
    utils::{Backoff, ResetTimerBackoff},
    watcher::ExponentialBackoff,
};

/// Delays before a failed watch is retried. They start short, so that watches resume soon after the API
/// server returns. Jitter adds up to 100%, so that brokers do not all reconnect at once.
const WATCH_WAITS: ExponentialBuilder = ExponentialBuilder::new()
    .with_min_delay(Duration::from_millis(50))
    .with_max_delay(Duration::from_millis(1500))
    .with_jitter()
    .without_max_times();
/// Time without failures after which the backoff resets.
const FAILURES_FORGOTTEN_AFTER: Duration = Duration::from_secs(10);

/// kube's backoff with waits from 0.1 s to 3 s. Its `default_backoff` waits for up to a minute, which would delay failover.
pub struct WatchBackoff(ResetTimerBackoff<ExponentialBackoff>);

impl Default for WatchBackoff {
    fn default() -> Self {
        WatchBackoff(ResetTimerBackoff::new(WATCH_WAITS.into(), FAILURES_FORGOTTEN_AFTER))
    }
}

impl fmt::Debug for WatchBackoff {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("WatchBackoff").finish_non_exhaustive()
    }
}

impl Iterator for WatchBackoff {
    type Item = Duration;

    fn next(&mut self) -> Option<Duration> {
        self.0.next()
    }
}

impl Backoff for WatchBackoff {
    /// Does nothing. kube calls `reset` for every watch event, including the event that it emits before it
    /// sends the first request. A call therefore does not mean that the watch has recovered.
    fn reset(&mut self) {}
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test(start_paused = true)]
    async fn waits_grow_to_their_limit_and_are_short_again_after_a_quiet_time() {
        let mut backoff = WatchBackoff::default();
        let mut wait_ms = || {
            backoff.reset();
            backoff.next().unwrap().as_millis()
        };
        assert!((50..=100).contains(&wait_ms()));
        assert!((0..10).all(|_| wait_ms() <= 3000));
        tokio::time::advance(FAILURES_FORGOTTEN_AFTER).await;
        assert!(wait_ms() >= 1500);
        tokio::time::advance(2 * FAILURES_FORGOTTEN_AFTER).await;
        assert!(wait_ms() <= 100);
    }
}
