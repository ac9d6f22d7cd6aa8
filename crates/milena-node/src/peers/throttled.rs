//! Tracks the partitions of a replication session that wait for a throttle.

use std::{collections::VecDeque, time::Duration};

use crate::throttle::{Throttle, Throttles};

/// The reason why replication of a partition to a follower is throttled.
#[derive(Clone, Copy, Debug)]
pub(super) enum Throttled {
    /// The topic's `leader.replication.throttled.replicas` lists the replica (KIP-73).
    Named,
    /// The follower copies the whole log, because a reassignment is adding it or it started on an empty disk.
    Added,
}

impl Throttled {
    pub(super) fn throttle(self, throttles: &Throttles) -> &Throttle {
        match self {
            Throttled::Named => &throttles.leader,
            Throttled::Added => &throttles.added,
        }
    }
}

/// An allowance for the bytes that are produced to a partition while a throttled follower copies it. These
/// bytes are sent in addition to the throttle rate, so that the follower's lag shrinks at that rate however
/// fast producers write.
#[derive(Debug, Default)]
pub(super) struct Growth {
    /// Size of the partition's log in bytes at the last call to [`Growth::record_log_size`].
    size: Option<u64>,
    /// The remaining allowance: newly produced bytes that may be sent in addition to the throttle rate.
    /// Negative after sending a batch that was larger than the allowance.
    unsent: i64,
}

impl Growth {
    /// Records the log's current size. Any growth since the last call is added to the allowance: the bytes
    /// that may be sent in addition to the throttle rate. A log that shrinks through retention does not
    /// reduce the allowance.
    pub(super) fn record_log_size(&mut self, size: u64) {
        let grown = self.size.replace(size).map_or(0, |before| size.saturating_sub(before));
        self.unsent = self.unsent.saturating_add_unsigned(grown);
    }

    /// Returns the remaining allowance for newly produced bytes, which may be sent to the follower without
    /// counting against the throttle rate.
    pub(super) fn unsent(&self) -> usize {
        usize::try_from(self.unsent).unwrap_or(0)
    }

    /// Records that `bytes` were sent to the follower, and returns how many of them count against the
    /// throttle rate. The rest is deducted from the allowance for newly produced bytes.
    ///
    /// If the throttle rate was already used up (`rate_has_room` is false), only the allowance permitted this
    /// send. All bytes are then deducted from the allowance, even if it becomes negative. Without that debt,
    /// each small produced record would let a whole large batch bypass the throttle.
    pub(super) fn send(&mut self, bytes: usize, rate_has_room: bool) -> usize {
        let own = if rate_has_room { bytes.min(self.unsent()) } else { bytes };
        self.unsent = self.unsent.saturating_sub(i64::try_from(own).unwrap_or(i64::MAX));
        bytes - own
    }
}

/// Partitions that wait for a replication throttle, identified by their slot number in the replication
/// session.
#[derive(Default)]
pub(super) struct HeldBack {
    named: Vec<u32>,
    added: Vec<u32>,
}

impl HeldBack {
    pub(super) fn list(&mut self, brake: Throttled) -> &mut Vec<u32> {
        match brake {
            Throttled::Named => &mut self.named,
            Throttled::Added => &mut self.added,
        }
    }

    /// Moves waiting partitions to the send queue `backlog` if their throttle allows more bytes now. Returns
    /// the time until the next of the remaining partitions may be sent.
    pub(super) fn release(&mut self, throttles: &Throttles, backlog: &mut VecDeque<u32>) -> Option<Duration> {
        let mut shortest: Option<Duration> = None;
        for brake in [Throttled::Named, Throttled::Added] {
            let list = self.list(brake);
            // All sessions share the throttle's lock, so take it only if a partition is waiting.
            if list.is_empty() {
                continue;
            }
            let pause = brake.throttle(throttles).pause();
            if pause.is_zero() {
                backlog.extend(list.drain(..));
            } else {
                shortest = Some(shortest.map_or(pause, |known| known.min(pause)));
            }
        }
        shortest
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn newly_produced_bytes_bypass_the_throttle() {
        let mut growth = Growth::default();
        growth.record_log_size(5000);
        assert_eq!((growth.unsent(), growth.send(100, true)), (0, 100));
        growth.record_log_size(5030);
        assert_eq!((growth.unsent(), growth.send(100, true)), (30, 70));
        growth.record_log_size(5031);
        assert_eq!(growth.send(100, false), 0);
        growth.record_log_size(1000);
        growth.record_log_size(1099);
        assert_eq!(growth.unsent(), 0, "a whole batch went for one byte");
        growth.record_log_size(1100);
        assert_eq!(growth.unsent(), 1);
    }
}
