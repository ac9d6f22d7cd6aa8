//! Deadlines and repeats.

use std::time::Duration;

use parking_lot::Mutex;
use tokio::{
    sync::Semaphore,
    time::{Instant, sleep_until, timeout},
};
use tracing::debug;

use super::{BucketError, Counters, Request, health::Health, store::Answer};

/// An attempt may take so long, and longer by the time that its bytes take at [`SLOWEST`].
const DEADLINE: Duration = Duration::from_secs(15);
/// In bytes a second.
const SLOWEST: u64 = 256 * 1024;
/// The pauses before the repeats of a request, each shortened by up to a half at random.
const PAUSES: [Duration; 3] =
    [Duration::from_millis(100), Duration::from_millis(400), Duration::from_millis(1600)];
/// Repeats of all requests together are at least so far apart: a bucket that asks for less must get less.
const BETWEEN_REPEATS: Duration = Duration::from_millis(50);
/// A request is given up whose repeat would have to wait longer for its turn.
const LONGEST_WAIT: Duration = Duration::from_secs(5);
/// Most reads under way, and most other requests: uploads that hang must not keep consumers waiting.
const AT_A_TIME: usize = 32;

/// What all requests of a process to its buckets share.
pub(super) struct Requests {
    pub counters: Counters,
    pub health: Health,
    reads: Semaphore,
    others: Semaphore,
    last_repeat: Mutex<Option<Instant>>,
}

impl Default for Requests {
    fn default() -> Requests {
        Requests {
            counters: Counters::default(),
            health: Health::default(),
            reads: Semaphore::new(AT_A_TIME),
            others: Semaphore::new(AT_A_TIME),
            last_repeat: Mutex::default(),
        }
    }
}

impl Requests {
    /// Makes attempts at a request that moves `size` bytes until one is answered, or there were enough.
    pub(super) async fn send<'a, T>(
        &self,
        kind: Request,
        size: u64,
        attempt: &(dyn Fn() -> Answer<'a, T> + Sync),
    ) -> Result<T, BucketError> {
        let deadline = DEADLINE.saturating_add(Duration::from_secs(size / SLOWEST));
        let places = if kind == Request::Get { &self.reads } else { &self.others };
        let mut pauses = PAUSES.into_iter();
        loop {
            let in_turn = async {
                let _place = places.acquire().await;
                attempt().await
            };
            let outcome = timeout(deadline, in_turn).await.unwrap_or_else(|_| {
                Err(BucketError::Unavailable(format!("no answer within {} s", deadline.as_secs())))
            });
            let is_failure =
                |error: &&BucketError| !matches!(error, BucketError::NotFound | BucketError::LostRace);
            let failure = outcome.as_ref().err().filter(is_failure);
            self.counters.count_request(kind, failure.is_some());
            let may_pass = failure.filter(|error| matches!(error, BucketError::Unavailable(_)));
            let Some(turn) = may_pass.and_then(|_| self.take_turn(pauses.next()?)) else {
                self.health.note(kind, failure);
                return outcome;
            };
            debug!(?kind, ?failure, "a request to the bucket is repeated");
            drop(outcome);
            sleep_until(turn).await;
        }
    }

    /// When a repeat may be sent; none where too many wait already.
    fn take_turn(&self, pause: Duration) -> Option<Instant> {
        let now = Instant::now();
        let mut last = self.last_repeat.lock();
        let free = last.map_or(now, |last| now.max(last + BETWEEN_REPEATS));
        if free > now + LONGEST_WAIT {
            return None;
        }
        *last = Some(free);
        Some(free + pause.mul_f64(rand::random_range(0.5..=1.0)))
    }
}
