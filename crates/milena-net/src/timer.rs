//! Timers that stay cheap with thousands of connections.

use std::{future::pending, pin::Pin, sync::OnceLock, time::Duration};

use tokio::time::{Instant, Sleep, sleep_until};

/// A coalesced deadline is late by at most the wait divided by this number.
const SLACK_DIVISOR: u32 = 32;

/// Returns the deadline for a long poll of `wait`, rounded up so that equal polls expire in groups.
///
/// Waking a thread costs about as much as sending an empty response, so one wakeup should serve many polls.
pub fn coalesced_deadline(wait: Duration) -> Instant {
    static ORIGIN: OnceLock<Instant> = OnceLock::new();
    let origin = *ORIGIN.get_or_init(Instant::now);
    origin + round_up(origin.elapsed() + wait, wait / SLACK_DIVISOR)
}

fn round_up(time: Duration, step: Duration) -> Duration {
    let nanos = time.as_nanos().checked_next_multiple_of(step.as_nanos());
    nanos.and_then(|nanos| u64::try_from(nanos).ok()).map_or(time, Duration::from_nanos)
}

/// A timer that stays registered with the runtime between waits.
///
/// Tokio keeps all timers of a runtime behind one lock, which a new `sleep` or `timeout` takes when it starts
/// and again when it is dropped. This timer keeps an earlier deadline instead, and moves it only when it
/// expires. A connection therefore takes that lock once per timeout period rather than for every request.
#[derive(Debug, Default)]
pub struct LazyTimer(Option<Pin<Box<Sleep>>>);

impl LazyTimer {
    /// Waits for `duration`. Cancel safe.
    pub async fn sleep(&mut self, duration: Duration) {
        match Instant::now().checked_add(duration) {
            Some(deadline) => self.sleep_until(deadline).await,
            None => pending().await,
        }
    }

    /// Waits until `deadline`. Cancel safe.
    pub async fn sleep_until(&mut self, deadline: Instant) {
        let sleep = self.0.get_or_insert_with(|| Box::pin(sleep_until(deadline)));
        if sleep.deadline() < deadline {
            sleep.as_mut().await;
        }
        if sleep.deadline() != deadline {
            sleep.as_mut().reset(deadline);
        }
        sleep.as_mut().await;
    }
}

#[cfg(test)]
mod tests {
    use futures::FutureExt as _;
    use tokio::time::advance;

    use super::*;

    const SECOND: Duration = Duration::from_secs(1);

    #[tokio::test(start_paused = true)]
    async fn long_polls_share_deadlines_and_never_end_early() {
        let mut deadlines = Vec::new();
        for _ in 0..1_000 {
            advance(SECOND / 1_000).await;
            let (exact, deadline) = (Instant::now() + SECOND, coalesced_deadline(SECOND));
            assert!((exact..exact + SECOND / SLACK_DIVISOR).contains(&deadline));
            deadlines.push(deadline);
        }
        deadlines.dedup();
        assert!(deadlines.len() <= 33, "{}", deadlines.len());
        assert_eq!(coalesced_deadline(Duration::ZERO), Instant::now());
    }

    #[tokio::test(start_paused = true)]
    async fn later_deadline_keeps_the_registration_and_expires_on_time() {
        let (mut timer, start) = (LazyTimer::default(), Instant::now());
        for _ in 0..5 {
            assert!(timer.sleep(10 * SECOND).now_or_never().is_none());
            assert_eq!(timer.0.as_ref().unwrap().deadline(), start + 10 * SECOND);
            advance(SECOND).await;
        }
        timer.sleep(10 * SECOND).await;
        assert_eq!(start.elapsed(), 15 * SECOND);
    }

    #[tokio::test(start_paused = true)]
    async fn earlier_deadline_expires_on_time() {
        let (mut timer, start) = (LazyTimer::default(), Instant::now());
        assert!(timer.sleep(Duration::MAX).now_or_never().is_none());
        assert!(timer.sleep(10 * SECOND).now_or_never().is_none());
        timer.sleep(SECOND).await;
        assert_eq!(start.elapsed(), SECOND);
        timer.sleep(SECOND).await;
        assert_eq!(start.elapsed(), 2 * SECOND);
    }
}
