//! A reusable timer for deadlines that rarely expire.

use std::{future::pending, pin::Pin, time::Duration};

use tokio::time::{Instant, Sleep, sleep_until};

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
