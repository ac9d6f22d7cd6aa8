//! Measures the expiry of the brokers' Leases for the operator (safety rule 9), on the caller's monotonic clock.
//! The timestamps in a Lease are not interpreted; only changes to the Lease count.

use std::collections::BTreeMap;
use std::time::Duration;

use crate::broker::Liveness;

/// A point in time on the caller's monotonic clock.
pub type Instant = Duration;

/// Tracks the Leases of one cluster's brokers.
#[derive(Clone, Debug, Default)]
pub struct LeaseTracker {
    seen: BTreeMap<i32, LeaseState>,
}

#[derive(Clone, Debug)]
struct LeaseState {
    /// The broker epoch in the Lease.
    epoch: i64,
    /// The Lease's `renewTime` or `resourceVersion`, which changes with each renewal.
    stamp: String,
    duration: Duration,
    /// Time of the last sign of life: a renewal or a probe response.
    since: Instant,
    /// Time of the last Lease renewal.
    renewed: Instant,
    /// Time of the last Lease renewal that was late (see [`LATE`]).
    renewed_late: Option<Instant>,
    /// When the operator first probed the broker after its last Lease renewal or probe response.
    probed_at: Option<Instant>,
    /// Whether a renewal of the Lease has been observed since the watch started or last failed. Until then,
    /// the broker's liveness is unknown.
    changed: bool,
    /// `Some` if the broker's process is known to have exited, for example because its container terminated.
    /// The value is the number of Lease changes seen since then; see [`CHANGES_TO_OVERRULE`].
    gone: Option<u32>,
}

/// Number of Lease changes after which a broker that was reported gone counts as alive again. One change is
/// not enough, because that renewal may have been in flight when the process died.
const CHANGES_TO_OVERRULE: u32 = 2;
/// Time without a Lease renewal or probe response after which the operator probes a broker. The broker then
/// has until its Lease expires to respond.
const OVERDUE: Duration = Duration::from_millis(1500);
/// Minimum time that a broker gets to respond to a probe.
const PROBE_TIMEOUT: Duration = Duration::from_secs(1);
/// A Lease renewal counts as late if it comes at least this long after the previous renewal.
const LATE: Duration = Duration::from_secs(2);
/// Time after a late Lease renewal during which the broker does not count as renewing on time. It is long
/// enough for a Lease write that an admission webhook delays, plus the backoff after that write.
const LATE_RENEWAL_MEMORY: Duration = Duration::from_secs(75);
/// Time without a renewal after which a running broker counts as cut off from the API server, if most other
/// brokers renew on time.
const CUT_OFF: Duration = Duration::from_secs(10);

/// The relevant fields of a Lease.
#[derive(Clone, Copy, Debug)]
pub struct LeaseSnapshot<'a> {
    /// `leaseTransitions`, which is the broker epoch.
    pub epoch: i64,
    /// Any value that changes with each renewal.
    pub stamp: &'a str,
    /// `leaseDurationSeconds`.
    pub duration: Duration,
}

/// The result of evaluating all Leases.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Verdict {
    /// The liveness of each broker.
    Brokers(BTreeMap<i32, Liveness>),
    /// Most Leases expired at once, so an API server problem is more likely than broker failures. Holds the
    /// ids of the brokers whose Leases expired. Before any election, the caller must probe those brokers and
    /// report the results with [`LeaseTracker::record_exit`] or [`LeaseTracker::record_probe_response`].
    Suspicious(Vec<i32>),
}

impl LeaseTracker {
    /// Records a broker's Lease as seen at `now`. `live` is true if it came from a watch event, and false if
    /// it came from a list request. A watch event proves that the Lease is being renewed, whereas a listed
    /// Lease may be arbitrarily old.
    pub fn observe(&mut self, broker: i32, snapshot: &LeaseSnapshot<'_>, live: bool, now: Instant) {
        let LeaseSnapshot { epoch, stamp, duration } = *snapshot;
        let new = |changed, gone, renewed_late| LeaseState {
            epoch,
            stamp: stamp.to_owned(),
            duration,
            since: now,
            renewed: now,
            renewed_late,
            probed_at: None,
            changed,
            gone,
        };
        match self.seen.get_mut(&broker) {
            Some(seen) if seen.epoch == epoch && seen.stamp == stamp => seen.duration = duration,
            Some(seen) => {
                let gone = seen.gone.filter(|_| seen.epoch == epoch).map(|changes| changes.saturating_add(1));
                let is_late = seen.epoch == epoch && seen.unrenewed(now) >= LATE;
                let late = if is_late { Some(now) } else { seen.renewed_late };
                *seen = new(true, gone.filter(|changes| *changes < CHANGES_TO_OVERRULE), late);
            }
            None => {
                self.seen.insert(broker, new(live, None, None));
            }
        }
    }

    /// Records that a Lease was deleted, which means that its broker is dead.
    pub fn remove(&mut self, broker: i32) {
        self.seen.remove(&broker);
    }

    /// Records that the watch failed. The cached Leases may be stale, so all timers restart.
    pub fn watch_broken(&mut self, now: Instant) {
        for seen in self.seen.values_mut() {
            (seen.since, seen.renewed, seen.probed_at) = (now, now, None);
            seen.changed = false;
        }
    }

    /// Records that the process of this broker epoch is certainly gone: its container terminated, its pod was
    /// deleted, or its connection was reset and reconnecting was refused.
    ///
    /// The broker stays dead until its Lease changes twice, because one renewal may already have been in
    /// flight.
    pub fn record_exit(&mut self, broker: i32, epoch: i64) {
        if let Some(seen) = self.seen.get_mut(&broker).filter(|seen| seen.epoch == epoch) {
            seen.gone = Some(0);
        }
    }

    /// Records that a broker responded to a probe, so it is running even though it cannot renew its Lease.
    pub fn record_probe_response(&mut self, broker: i32, now: Instant) {
        if let Some(seen) = self.seen.get_mut(&broker) {
            (seen.since, seen.probed_at) = (now, None);
            seen.changed = true;
        }
    }

    /// Returns the brokers whose Lease renewal is overdue, and records `now` as the time of their probe. The
    /// caller must then probe each of these brokers directly, and call [`LeaseTracker::record_running`] if it responds.
    pub fn begin_probes(&mut self, now: Instant) -> Vec<i32> {
        let begin_probe = |(id, seen): (&i32, &mut LeaseState)| {
            let is_overdue = seen.counts(now) && now.saturating_sub(seen.since) >= OVERDUE;
            is_overdue.then(|| {
                seen.probed_at.get_or_insert(now);
                *id
            })
        };
        self.seen.iter_mut().filter_map(begin_probe).collect()
    }

    /// Returns when the next renewal becomes overdue.
    #[must_use]
    pub fn next_overdue(&self, now: Instant) -> Option<Instant> {
        let running = self.seen.values().filter(|seen| seen.counts(now));
        running.map(|seen| seen.since.saturating_add(OVERDUE)).filter(|at| *at > now).min()
    }

    /// Returns whether the broker's Lease has expired although the broker has not been probed yet, or has not
    /// had `PROBE_TIMEOUT` to respond.
    #[must_use]
    pub fn has_expired_unprobed(&self, broker: i32, now: Instant) -> bool {
        self.seen.get(&broker).is_some_and(|seen| {
            let was_probed = seen.probed_at.is_some_and(|at| now.saturating_sub(at) >= PROBE_TIMEOUT);
            seen.gone.is_none() && seen.expired(now) && !was_probed
        })
    }

    /// Records that the broker process with this epoch has responded to a probe and so is running.
    ///
    /// The response counts as a Lease renewal, which keeps brokers alive while the API server is slow. There
    /// is one exception: the response is ignored if the broker has not renewed its Lease for a long time
    /// while most other brokers renew on time. Such a broker is cut off from the API server and would miss
    /// leader changes.
    pub fn record_running(&mut self, broker: i32, epoch: i64, now: Instant) {
        let others = || self.seen.iter().filter(|(id, seen)| **id != broker && seen.counts(now));
        let are_most = |are: &dyn Fn(&LeaseState) -> bool| {
            others().filter(|(_, seen)| are(seen)).count() * 2 > others().count()
        };
        let others_are_on_time = are_most(&|seen| seen.is_on_time(now));
        let others_are_stuck = others().next().is_none() || are_most(&|seen| seen.is_stuck(now));
        let Some(seen) = self.seen.get_mut(&broker).filter(|seen| seen.epoch == epoch) else { return };
        if others_are_on_time && seen.unrenewed(now) >= CUT_OFF {
            return;
        }
        (seen.since, seen.probed_at) = (now, None);
        // Setting `changed` allows the broker to be elected leader. Normally only a real Lease renewal sets
        // it, because the first renewal shows that the broker has checked the API server for outdated
        // partition states (safety rule 13). Accept a probe response instead only if most other brokers
        // cannot renew their Leases either.
        seen.changed |= others_are_stuck && seen.is_stuck(now);
    }

    /// Returns the time of the broker's last Lease renewal or probe response, or `None` if it has exited.
    #[must_use]
    pub fn last_sign_of_life(&self, broker: i32) -> Option<Instant> {
        self.seen.get(&broker).filter(|seen| seen.gone.is_none()).map(|seen| seen.since)
    }

    /// Returns the broker epoch in the Lease.
    #[must_use]
    pub fn epoch(&self, broker: i32) -> Option<i64> {
        self.seen.get(&broker).map(|seen| seen.epoch)
    }

    /// Evaluates the liveness of all brokers.
    #[must_use]
    pub fn evaluate(&self, now: Instant) -> Verdict {
        let candidates = self.seen.values().filter(|seen| seen.gone.is_none()).count();
        let expired =
            |(id, seen): (&i32, &LeaseState)| (seen.gone.is_none() && seen.expired(now)).then_some(*id);
        let together: Vec<i32> = self.seen.iter().filter_map(expired).collect();
        // Suspect the API server if most Leases expired together. That takes at least two, because a single
        // expired Lease is an ordinary broker failure even in a tiny cluster.
        if together.len() > 1 && together.len() * 2 > candidates {
            return Verdict::Suspicious(together);
        }
        Verdict::Brokers(self.seen.iter().map(|(id, seen)| (*id, seen.liveness(now))).collect())
    }

    /// Returns when the next Lease expires unless it is renewed, which is when to call [`LeaseTracker::evaluate`]
    /// again.
    #[must_use]
    pub fn next_expiry(&self, now: Instant) -> Option<Instant> {
        let running = self.seen.values().filter(|seen| seen.counts(now));
        running.map(|seen| seen.since.saturating_add(seen.duration)).min()
    }
}

impl LeaseState {
    /// Returns whether the broker may be alive: its process is not known to have exited, and its Lease has
    /// not expired.
    fn counts(&self, now: Instant) -> bool {
        self.gone.is_none() && !self.expired(now)
    }

    fn unrenewed(&self, now: Instant) -> Duration {
        now.saturating_sub(self.renewed)
    }

    fn is_on_time(&self, now: Instant) -> bool {
        self.unrenewed(now) < LATE
            && self.renewed_late.is_none_or(|at| now.saturating_sub(at) >= LATE_RENEWAL_MEMORY)
    }

    /// Returns whether the Lease has gone unrenewed for its whole duration, even if the broker still responds
    /// to probes.
    fn is_stuck(&self, now: Instant) -> bool {
        self.unrenewed(now) >= self.duration
    }

    fn expired(&self, now: Instant) -> bool {
        now.saturating_sub(self.since) >= self.duration
    }

    fn liveness(&self, now: Instant) -> Liveness {
        if self.gone.is_some() || self.expired(now) {
            Liveness::Dead
        } else if self.changed {
            Liveness::Alive
        } else {
            Liveness::Unknown
        }
    }
}
