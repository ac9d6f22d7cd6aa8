//! An adaptive timeout for writes to the API server. If a write gets no response, either the connection is
//! dead or an admission webhook is slow. A dead connection should be abandoned quickly, but a write behind a
//! slow webhook succeeds only if the client keeps waiting. So the first write times out quickly, and later
//! writes wait longer.

use std::{
    sync::{Mutex, MutexGuard, PoisonError},
    time::Duration,
};

use tokio::time::{Instant, timeout};

/// Timeout for slow writes. The API server allows a write 34 seconds, including its webhooks.
pub const LONGEST_WRITE: Duration = Duration::from_secs(35);
/// Time after a slow write during which the long timeout applies.
const SLOW_PERIOD: Duration = Duration::from_secs(60);

/// The adaptive timeout for one kind of write to the API server. It is extended while those writes are slow.
#[derive(Debug)]
pub struct WriteTimeout {
    base: Duration,
    slow_at: Mutex<Option<Instant>>,
}

impl WriteTimeout {
    /// Creates a timeout of `usual`, which is extended while writes are slow.
    #[must_use]
    pub const fn new(base: Duration) -> Self {
        Self { base, slow_at: Mutex::new(None) }
    }

    /// Returns the result of `write`, or `None` on a timeout, in which case the write may still have
    /// happened.
    pub async fn wait_for<T>(&self, write: impl Future<Output = T>) -> Option<T> {
        let began = Instant::now();
        let response = timeout(self.limit(began), write).await.ok();
        self.note(began, Instant::now());
        response
    }

    fn limit(&self, now: Instant) -> Duration {
        let is_slow = self.slow_at().is_some_and(|at| now.duration_since(at) < SLOW_PERIOD);
        if is_slow { LONGEST_WRITE } else { self.base }
    }

    fn note(&self, began: Instant, ended: Instant) {
        if ended.duration_since(began) >= self.base / 2 {
            *self.slow_at() = Some(ended);
        }
    }

    fn slow_at(&self) -> MutexGuard<'_, Option<Instant>> {
        self.slow_at.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn writes_are_waited_for_while_they_are_slow() {
        let (base, start) = (Duration::from_secs(2), Instant::now());
        let at = |millis| start + Duration::from_millis(millis);
        let patience = WriteTimeout::new(base);
        patience.note(at(0), at(10));
        assert_eq!(patience.limit(at(1_000)), base);
        patience.note(at(1_000), at(3_000));
        patience.note(at(3_000), at(3_010));
        assert_eq!(patience.limit(at(4_000)), LONGEST_WRITE, "a webhook may hang now and then");
        assert_eq!(patience.limit(at(63_000)), base);
    }
}
