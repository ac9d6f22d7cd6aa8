//! Decides which appends first check that the end of their log is in the page cache.
//!
//! The kernel evicts recently written pages only under memory pressure, which affects all logs alike. Recently
//! written logs are therefore sampled, and are all probed only after a sample has found an evicted page.

use std::sync::atomic::{AtomicI64, Ordering};

/// Idle time in milliseconds from which a log is always probed. Linux keeps pages dirty for this long by default.
const IDLE_MS: i64 = 30_000;
/// Interval between samples, in milliseconds.
const SAMPLE_INTERVAL_MS: u64 = 100;
/// Time in milliseconds for which all logs are probed after a recently written page was evicted.
const PRESSURE_MS: u64 = 600_000;

/// The recent page cache probes in one data directory.
#[derive(Debug, Default)]
pub(crate) struct CacheProbes {
    sampled_at_ms: AtomicI64,
    evicted_at_ms: AtomicI64,
}

impl CacheProbes {
    /// Returns the result of `probe` for a log that has been idle for `idle_ms`, or false if no probe is needed.
    pub(crate) fn is_evicted(&self, idle_ms: i64, now_ms: i64, probe: impl FnOnce() -> bool) -> bool {
        if idle_ms >= IDLE_MS {
            return probe();
        }
        let age = |time: &AtomicI64| now_ms.abs_diff(time.load(Ordering::Relaxed));
        if age(&self.sampled_at_ms) >= SAMPLE_INTERVAL_MS {
            self.sampled_at_ms.store(now_ms, Ordering::Relaxed);
        } else if age(&self.evicted_at_ms) >= PRESSURE_MS {
            return false;
        }
        let is_evicted = probe();
        if is_evicted {
            self.evicted_at_ms.store(now_ms, Ordering::Relaxed);
        }
        is_evicted
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn recently_written_logs_are_sampled_until_a_page_is_evicted() {
        let probes = CacheProbes::default();
        // Counts the probes of 1,000 appends in one second.
        let count = |second: i64, idle_ms, is_evicted| {
            let mut count = 0;
            for now_ms in second * 1000..(second + 1) * 1000 {
                probes.is_evicted(idle_ms, now_ms, || {
                    count += 1;
                    is_evicted
                });
            }
            count
        };
        assert_eq!(count(1000, IDLE_MS, true), 1000);
        assert_eq!(count(1001, 500, false), 10);
        assert_eq!(count(1002, 500, true), 1000);
        assert_eq!(count(1003, 500, false), 1000);
        assert_eq!(count(2000, 500, false), 10);
    }
}
