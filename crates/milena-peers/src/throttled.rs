//! Tracks the partitions of a replication session that wait for a throttle.

use std::{
    collections::VecDeque,
    sync::atomic::{AtomicU32, Ordering::Relaxed},
    time::Duration,
};

use milena_node::throttle::{Throttle, Throttles};

/// Number of leaders that may copy to one follower at the full rate. More leaders share the same total, so a
/// rebuild loads its broker no more in a large cluster than in a cluster of 3.
const FULL_RATE_SOURCES: usize = 2;

/// The reason why replication of a partition to a follower is throttled.
#[derive(Clone, Copy, Debug)]
pub(super) enum Throttled {
    /// The topic's `leader.replication.throttled.replicas` lists the replica (KIP-73).
    Named,
    /// The follower copies the whole log, because a reassignment is adding it or it started on an empty disk.
    Added,
}

impl Throttled {
    pub(super) fn limit<'a>(self, throttles: &'a Throttles, follower: &'a FollowerThrottle) -> Limit<'a> {
        match self {
            Throttled::Named => Limit { leader: &throttles.leader, share: None },
            Throttled::Added => {
                Limit { leader: &throttles.added, share: follower.share(throttles.added.rate()) }
            }
        }
    }
}

/// Limits this leader to its share of the total rate at which one follower copies whole logs.
#[derive(Default)]
pub(super) struct FollowerThrottle {
    /// Number of leaders from which the follower is catching up, according to its last heartbeat.
    sources: AtomicU32,
    /// Runs at the full rate, and bytes are weighted by the number of sources. Changing the rate instead would
    /// cancel the current pause whenever that number changes.
    throttle: Throttle,
}

impl FollowerThrottle {
    pub(super) fn set_sources(&self, sources: u32) {
        self.sources.store(sources, Relaxed);
    }

    fn share(&self, rate: i64) -> Option<(&Throttle, usize)> {
        self.throttle.set_rate(rate);
        let sources = self.sources.load(Relaxed) as usize;
        (sources > FULL_RATE_SOURCES).then_some((&self.throttle, sources))
    }
}

/// The throttles that apply to a response.
#[derive(Clone, Copy)]
pub(super) struct Limit<'a> {
    leader: &'a Throttle,
    /// The follower's throttle and its number of sources, if they have to share its rate.
    share: Option<(&'a Throttle, usize)>,
}

impl Limit<'_> {
    /// Returns how long to wait before sending more, which may be zero.
    pub(super) fn pause(self) -> Duration {
        self.leader.pause().max(self.share.map_or(Duration::ZERO, |(throttle, _)| throttle.pause()))
    }

    /// Returns the maximum size of one response, in bytes.
    pub(super) fn piece(self) -> usize {
        let piece = self.leader.piece();
        self.share.map_or(piece, |(_, sources)| (piece / sources * FULL_RATE_SOURCES).max(1))
    }

    /// Counts `bytes` that were just sent.
    pub(super) fn charge(self, bytes: usize) {
        self.leader.took_in_background(bytes);
        if let Some((throttle, sources)) = self.share {
            throttle.took_with_catch_up(bytes.saturating_mul(sources) / FULL_RATE_SOURCES);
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

    /// Returns the waiting partitions, in the order in which they will be released.
    pub(super) fn iter(&self) -> impl Iterator<Item = &u32> {
        self.named.iter().chain(&self.added)
    }

    /// Moves waiting partitions to the send queue `backlog` if their throttle allows more bytes now. Returns
    /// the time until the next of the remaining partitions may be sent.
    pub(super) fn release(
        &mut self,
        throttles: &Throttles,
        follower: &FollowerThrottle,
        backlog: &mut VecDeque<u32>,
    ) -> Option<Duration> {
        let mut shortest: Option<Duration> = None;
        for brake in [Throttled::Named, Throttled::Added] {
            let list = self.list(brake);
            // All sessions share the throttle's lock, so take it only if a partition is waiting.
            if list.is_empty() {
                continue;
            }
            let pause = brake.limit(throttles, follower).pause();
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

    #[tokio::test(start_paused = true)]
    async fn total_rate_is_the_same_for_any_number_of_sources() {
        for (sources, pause_ms) in [(0, 10), (1, 10), (2, 10), (3, 15), (8, 40), (66, 330)] {
            let (throttles, follower) = (Throttles::default(), FollowerThrottle::default());
            throttles.added.set_rate(1000);
            follower.set_sources(sources);
            let limit = || Throttled::Added.limit(&throttles, &follower);
            limit().charge(10);
            assert_eq!(limit().pause(), Duration::from_millis(pause_ms), "{sources} sources");
            assert_eq!(Throttled::Named.limit(&throttles, &follower).pause(), Duration::ZERO);
            follower.set_sources(1);
            assert_eq!(limit().pause(), Duration::from_millis(10), "the other sources have finished");
        }
    }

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
