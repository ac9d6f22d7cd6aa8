//! Tracks the partitions of a replication session that wait for a throttle.

use std::{collections::VecDeque, time::Duration};

use crate::throttle::{Throttle, Throttles};

/// Why records are held back.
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

/// Bytes produced to a log while it is being copied. They are sent on top of the throttle rate, so that the
/// lag shrinks at that rate however fast producers write.
#[derive(Debug, Default)]
pub(super) struct Growth {
    /// Log size in bytes at the last update.
    size: Option<u64>,
    /// Bytes that may be sent on top of the throttle rate. Negative after a batch that exceeded this
    /// allowance.
    unsent: i64,
}

impl Growth {
    /// Updates the log size. A decrease through retention does not reduce the allowance.
    pub(super) fn look(&mut self, size: u64) {
        let grown = self.size.replace(size).map_or(0, |before| size.saturating_sub(before));
        self.unsent = self.unsent.saturating_add_unsigned(grown);
    }

    /// Returns the bytes that may be sent without counting against the rate.
    pub(super) fn unsent(&self) -> usize {
        usize::try_from(self.unsent).unwrap_or(0)
    }

    /// Records sent bytes and returns how many count against the throttle rate. If the rate had no capacity
    /// left, all bytes are charged to the allowance for newly produced bytes. Otherwise each small produced
    /// record would release a large batch.
    pub(super) fn send(&mut self, bytes: usize, rate_has_room: bool) -> usize {
        let own = if rate_has_room { bytes.min(self.unsent()) } else { bytes };
        self.unsent = self.unsent.saturating_sub(i64::try_from(own).unwrap_or(i64::MAX));
        bytes - own
    }
}

/// Partitions (by slot number) that wait for a replication throttle.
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

    /// Moves the partitions whose throttle has capacity to `backlog`. Returns the shortest wait of the
    /// remaining partitions.
    pub(super) fn release(&mut self, throttles: &Throttles, backlog: &mut VecDeque<u32>) -> Option<Duration> {
        let mut shortest: Option<Duration> = None;
        for brake in [Throttled::Named, Throttled::Added] {
            let pause = brake.throttle(throttles).pause();
            let list = self.list(brake);
            if pause.is_zero() {
                backlog.extend(list.drain(..));
            } else if !list.is_empty() {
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
        growth.look(5000);
        assert_eq!((growth.unsent(), growth.send(100, true)), (0, 100));
        growth.look(5030);
        assert_eq!((growth.unsent(), growth.send(100, true)), (30, 70));
        growth.look(5031);
        assert_eq!(growth.send(100, false), 0);
        growth.look(1000);
        growth.look(1099);
        assert_eq!(growth.unsent(), 0, "a whole batch went for one byte");
        growth.look(1100);
        assert_eq!(growth.unsent(), 1);
    }
}
