//! Whether the disk is to be asked for space. One that has to read where there is some does so behind all that it is to
//! write, and appends would wait.

use std::{
    sync::{
        LazyLock,
        atomic::{AtomicU64, Ordering},
    },
    time::{Duration, Instant},
};

/// A disk that takes longer to find space has to read.
const SLOW: Duration = Duration::from_millis(5);
/// So long it is not asked again.
const REST: Duration = Duration::from_secs(10);

/// One for all disks: to wait for another one's costs little.
static SPACE: Rest = Rest(AtomicU64::new(0));
static BEGUN: LazyLock<Instant> = LazyLock::new(Instant::now);

/// Until when the disk is not asked for space, in milliseconds since [`BEGUN`].
struct Rest(AtomicU64);

impl Rest {
    /// The disk was asked, and has answered.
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

/// Looks for space on the disk, and remembers if that took long.
pub(super) fn timed<T>(work: impl FnOnce() -> T) -> T {
    let asked = BEGUN.elapsed();
    let done = work();
    SPACE.note(asked, BEGUN.elapsed());
    done
}

/// Whether looking for space took long a short time ago.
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
        assert!(!rest.lasts(asked + SLOW), "that was quick");
        let answered = asked + 2 * SLOW;
        rest.note(asked, answered);
        assert!(rest.lasts(answered + REST - SLOW));
        assert!(!rest.lasts(answered + REST));
    }
}
