//! Checks whether a leader's log and followers can complete a write, without writing.

use std::{sync::atomic::Ordering, time::Instant};

use crate::{Partition, clock, partition::ERROR_LOG_INTERVAL_MS};

impl Partition {
    /// Returns a broker that keeps `acks=all` writes waiting; see [`milena_replication::Leader::stalled_replica`].
    pub fn stalled_replica(&self, max_wait_ms: i64, is_down: impl Fn(i32) -> bool) -> Option<i32> {
        self.replica.lock().leader()?.stalled_replica(clock::steady_ms(), max_wait_ms, is_down)
    }

    /// Returns whether I/O on the log keeps appends waiting until `deadline`. Blocks while it does.
    pub fn is_log_busy_until(&self, deadline: Instant) -> bool {
        self.log.try_lock_until(deadline).is_none()
    }

    /// Returns whether the log rejects appends or has recently had an I/O error. Corrupt records do not count,
    /// because they only affect reads.
    pub fn is_log_failing(&self) -> bool {
        let age_ms = clock::now_ms().saturating_sub(self.error_logged_at_ms.load(Ordering::Relaxed));
        let has_failed = (0..2 * ERROR_LOG_INTERVAL_MS).contains(&age_ms);
        has_failed || self.reader().check_writable().is_err()
    }
}

#[cfg(test)]
mod tests {
    use crate::testing::leads;

    #[test]
    fn only_a_restarted_leader_waits_for_a_replica_outside_the_isr() {
        assert_eq!(leads(4).stalled_replica(i64::MAX, |_| true), None);
        assert_eq!(leads(5).stalled_replica(i64::MAX, |_| true), Some(1));
        assert_eq!(leads(5).stalled_replica(i64::MAX, |_| false), None);
        assert_eq!(leads(5).stalled_replica(-1, |_| false), Some(1));
    }
}
