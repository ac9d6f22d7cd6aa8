//! Slows heavy writers while a disk falls behind.
//!
//! At half of its limit on dirty pages, the kernel fills the disk's queue, which delays every read and sync. Near
//! the limit, it stalls every writer. To stay below both, all connections get the same maximum rate, which falls
//! as the backlog grows. It settles where the disk keeps up, and writers below that rate notice nothing.

use std::time::{Duration, Instant};

use crate::background::note_write_backlog;

/// Backlog at which pacing starts, in percent of the kernel's limit on dirty pages.
const START_PERCENT: u32 = 12;
/// Growth of the backlog that halves the rate, in percentage points.
const HALVING_PERCENT: u32 = 2;
/// A byte takes 1 ns at first, so this many halvings leave about 500 kB/s.
const MAX_HALVINGS: u32 = 11;
/// Time for which a writer may run ahead of its rate.
const BURST: Duration = Duration::from_millis(100);
/// Longest pause, which is far below the clients' timeouts even with 5 requests in flight.
const MAX_PAUSE: Duration = Duration::from_secs(1);
/// A replica that catches up gets a client's rate divided by this number.
const BACKGROUND_DIVISOR: u64 = 4;

/// The write rate of one connection.
#[derive(Debug, Default)]
pub struct WritePacer {
    /// Time at which the bytes so far would have been written at the maximum rate.
    due: Option<Instant>,
}

impl WritePacer {
    /// Records a client's write to a disk whose backlog is `percent` of the kernel's limit on dirty pages.
    pub fn record(&mut self, bytes: u64, percent: u32) {
        if percent >= START_PERCENT {
            note_write_backlog();
            self.charge(bytes, percent, Instant::now());
        }
    }

    /// Like [`WritePacer::record`], for a write that no client waits for.
    pub fn record_background(&mut self, bytes: u64, percent: u32) {
        if percent >= START_PERCENT {
            self.charge(bytes.saturating_mul(BACKGROUND_DIVISOR), percent, Instant::now());
        }
    }

    /// Returns how long the connection must wait before its next write, if at all.
    pub fn pause(&self) -> Option<Duration> {
        self.due.and_then(|_| self.pause_at(Instant::now()))
    }

    fn charge(&mut self, bytes: u64, percent: u32, now: Instant) {
        let halvings = ((percent - START_PERCENT) / HALVING_PERCENT).min(MAX_HALVINGS);
        let ahead = self.due.map_or(Duration::ZERO, |due| due.saturating_duration_since(now));
        let cost = Duration::from_nanos(bytes.saturating_mul(1 << halvings));
        self.due = Some(now + (ahead + cost).min(BURST + MAX_PAUSE));
    }

    fn pause_at(&self, now: Instant) -> Option<Duration> {
        self.due?.checked_duration_since(now + BURST)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn heavy_writers_get_the_rest_of_the_disk_and_light_writers_never_pause() {
        const DISK_BYTES_PER_MS: u64 = 40_000;
        const DIRTY_LIMIT: u64 = 200_000_000;
        let mut writers = [1_000, 100_000, 100_000, 1_000_000].map(|bytes| (bytes, WritePacer::default()));
        let (mut now, mut backlog) = (Instant::now(), 0_u64);
        for _ in 0..60_000 {
            now += Duration::from_millis(1);
            assert_eq!(writers[0].1.pause_at(now), None);
            for (bytes, pacer) in writers.iter_mut().filter(|(_, pacer)| pacer.pause_at(now).is_none()) {
                backlog += *bytes;
                let percent = u32::try_from(backlog * 100 / DIRTY_LIMIT).unwrap();
                assert!(percent < 35);
                if percent >= START_PERCENT {
                    pacer.charge(*bytes, percent, now);
                }
            }
            backlog = backlog.checked_sub(DISK_BYTES_PER_MS).expect("the disk is idle");
        }
    }

    #[test]
    fn pause_ends_even_if_the_disk_stalls() {
        let (mut pacer, now) = (WritePacer::default(), Instant::now());
        pacer.charge(u64::MAX, u32::MAX, now);
        assert_eq!(pacer.pause_at(now), Some(MAX_PAUSE));
    }
}
