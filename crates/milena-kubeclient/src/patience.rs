//! How long a write is waited for. One without an answer has a dead connection, which is best left soon; or it waits for an admission
//! webhook that hangs, and is lost each time that its client leaves. So the first is given up soon, and those after it are waited for.

use std::{
    sync::{Mutex, MutexGuard, PoisonError},
    time::Duration,
};

use tokio::time::{Instant, timeout};

/// An API server gives a write 34 seconds, its webhooks included.
pub const LONGEST_WRITE: Duration = Duration::from_secs(35);
/// Writes count as slow for so long after one was.
const REMEMBERED: Duration = Duration::from_secs(60);

/// The time limit of one kind of write.
#[derive(Debug)]
pub struct Patience {
    usual: Duration,
    slow_at: Mutex<Option<Instant>>,
}

impl Patience {
    /// Gives up after `usual`, unless writes are slow.
    #[must_use]
    pub const fn new(usual: Duration) -> Self {
        Self { usual, slow_at: Mutex::new(None) }
    }

    /// The answer, if it comes in time. Without one it is not known whether the write was done.
    pub async fn wait_for<T>(&self, write: impl Future<Output = T>) -> Option<T> {
        let began = Instant::now();
        let answer = timeout(self.limit(began), write).await.ok();
        self.note(began, Instant::now());
        answer
    }

    fn limit(&self, now: Instant) -> Duration {
        let is_slow = self.slow_at().is_some_and(|at| now.duration_since(at) < REMEMBERED);
        if is_slow { LONGEST_WRITE } else { self.usual }
    }

    fn note(&self, began: Instant, ended: Instant) {
        if ended.duration_since(began) >= self.usual / 2 {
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
        let (usual, start) = (Duration::from_secs(2), Instant::now());
        let at = |millis| start + Duration::from_millis(millis);
        let patience = Patience::new(usual);
        patience.note(at(0), at(10));
        assert_eq!(patience.limit(at(1_000)), usual);
        patience.note(at(1_000), at(3_000));
        patience.note(at(3_000), at(3_010));
        assert_eq!(patience.limit(at(4_000)), LONGEST_WRITE, "a webhook may hang now and then");
        assert_eq!(patience.limit(at(63_000)), usual);
    }
}
