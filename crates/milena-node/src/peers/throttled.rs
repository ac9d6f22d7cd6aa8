//! Throttles that hold records for a follower back, each with the partitions that wait for it.

use std::{collections::VecDeque, time::Duration};

use crate::throttle::{Throttle, Throttles};

/// Why records are held back.
#[derive(Clone, Copy, Debug)]
pub(super) enum Throttled {
    /// The topic names the replica (KIP-73).
    Named,
    /// The follower copies the whole log: it is added, or began on an empty disk.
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

/// What producers have written to a log while it is copied. That is sent on top of the rate, so that what the copy lacks shrinks
/// by the rate however fast they write.
#[derive(Debug, Default)]
pub(super) struct Growth {
    /// Of the log, at the last look.
    size: Option<u64>,
    /// Below zero where a batch was larger than what was left.
    unsent: i64,
}

impl Growth {
    /// The log has so many bytes now. Retention takes nothing back.
    pub(super) fn look(&mut self, size: u64) {
        let grown = self.size.replace(size).map_or(0, |before| size.saturating_sub(before));
        self.unsent = self.unsent.saturating_add_unsigned(grown);
    }

    /// Bytes that may be sent without the rate.
    pub(super) fn unsent(&self) -> usize {
        usize::try_from(self.unsent).unwrap_or(0)
    }

    /// So many bytes are sent; answers how many of them count for the rate. None do where that had no room for them: one small
    /// record after another would each let a large batch out.
    pub(super) fn send(&mut self, bytes: usize, rate_has_room: bool) -> usize {
        let own = if rate_has_room { bytes.min(self.unsent()) } else { bytes };
        self.unsent = self.unsent.saturating_sub(i64::try_from(own).unwrap_or(i64::MAX));
        bytes - own
    }
}

/// Slots that are held back, each until its throttle lets go.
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

    /// Puts those that may go on back in line; answers how long the others wait, if there are any.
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
    fn as_much_goes_beside_the_rate_as_producers_write() {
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
