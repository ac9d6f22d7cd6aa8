//! Suspends preallocation after a slow allocation. If the file system must read from disk to find free space,
//! that read queues behind all pending writes and stalls appends.

use std::{
    sync::{
        LazyLock,
        atomic::{AtomicU64, Ordering},
    },
    time::{Duration, Instant},
};

/// Duration above which an allocation is assumed to have read from disk.
const SLOW_ALLOCATION: Duration = Duration::from_millis(5);
/// How long preallocation is suspended after a slow allocation.
const BACKOFF: Duration = Duration::from_secs(10);

/// The time until which preallocation is suspended. All disks share it, because an unnecessary suspension
/// costs little.
static ALLOCATION_BACKOFF: Backoff = Backoff(AtomicU64::new(0));
static CLOCK_ORIGIN: LazyLock<Instant> = LazyLock::new(Instant::now);

/// Time until which preallocation is suspended, in milliseconds since [`CLOCK_ORIGIN`].
struct Backoff(AtomicU64);

impl Backoff {
    /// Records the start and end time of an allocation.
    fn note(&self, started: Duration, finished: Duration) {
        if finished.saturating_sub(started) > SLOW_ALLOCATION {
            self.0.store(ms(finished.saturating_add(BACKOFF)), Ordering::Relaxed);
        }
    }

    fn is_active(&self, now: Duration) -> bool {
        ms(now) < self.0.load(Ordering::Relaxed)
    }
}

fn ms(time: Duration) -> u64 {
    u64::try_from(time.as_millis()).unwrap_or(u64::MAX)
}

/// Runs an allocation and records whether it was slow.
pub(super) fn timed<T>(work: impl FnOnce() -> T) -> T {
    let started = CLOCK_ORIGIN.elapsed();
    let done = work();
    ALLOCATION_BACKOFF.note(started, CLOCK_ORIGIN.elapsed());
    done
}

/// Returns whether a recent allocation was slow.
pub(super) fn is_slow() -> bool {
    ALLOCATION_BACKOFF.is_active(CLOCK_ORIGIN.elapsed())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_slow_allocation_starts_the_backoff() {
        let (backoff, started) = (Backoff(AtomicU64::new(0)), Duration::from_secs(1));
        backoff.note(started, started + SLOW_ALLOCATION);
        assert!(!backoff.is_active(started + SLOW_ALLOCATION), "the allocation was fast enough");
        let finished = started + 2 * SLOW_ALLOCATION;
        backoff.note(started, finished);
        assert!(backoff.is_active(finished + BACKOFF - SLOW_ALLOCATION));
        assert!(!backoff.is_active(finished + BACKOFF));
    }
}
