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
const SLOW: Duration = Duration::from_millis(5);
/// How long preallocation is suspended after a slow allocation.
const REST: Duration = Duration::from_secs(10);

/// Shared by all disks, because suspending preallocation unnecessarily costs little.
static SPACE: Rest = Rest(AtomicU64::new(0));
static BEGUN: LazyLock<Instant> = LazyLock::new(Instant::now);

/// Time until which preallocation is suspended, in milliseconds since [`BEGUN`].
struct Rest(AtomicU64);

impl Rest {
    /// Records the start and end time of an allocation.
    fn note(&self, asked: Duration, answered: Duration) {
        if answered.saturating_sub(asked) > SLOW {
            self.0.store(ms(answered.saturating_add(REST)), Ordering::Relaxed);
        }
    }

    fn lasts(&self, now: Duration) -> bool {
        ms(now) < self.0.load(Ordering::Relaxed)
    }
}

fn ms(time: Duration) -> u64 {
    u64::try_from(time.as_millis()).unwrap_or(u64::MAX)
}

/// Runs an allocation and records whether it was slow.
pub(super) fn timed<T>(work: impl FnOnce() -> T) -> T {
    let asked = BEGUN.elapsed();
    let done = work();
    SPACE.note(asked, BEGUN.elapsed());
    done
}

/// Returns whether a recent allocation was slow.
pub(super) fn is_slow() -> bool {
    SPACE.lasts(BEGUN.elapsed())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_disk_rests_after_a_slow_answer_alone() {
        let (rest, asked) = (Rest(AtomicU64::new(0)), Duration::from_secs(1));
        rest.note(asked, asked + SLOW);
        assert!(!rest.lasts(asked + SLOW), "the allocation was fast enough");
        let answered = asked + 2 * SLOW;
        rest.note(asked, answered);
        assert!(rest.lasts(answered + REST - SLOW));
        assert!(!rest.lasts(answered + REST));
    }
}
