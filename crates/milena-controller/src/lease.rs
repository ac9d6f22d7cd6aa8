//! Judgement of brokers' Leases (rule 9), on the caller's own monotonic clock: what a Lease says of the time is not
//! looked at, only whether it changes.

use std::collections::BTreeMap;
use std::time::Duration;

use crate::broker::Liveness;

/// When, on the caller's monotonic clock.
pub type Instant = Duration;

/// Leases of one cluster's brokers.
#[derive(Clone, Debug, Default)]
pub struct Leases {
    seen: BTreeMap<i32, Seen>,
}

#[derive(Clone, Debug)]
struct Seen {
    /// Broker epoch, and whatever changes at each renewal.
    epoch: i64,
    stamp: String,
    duration: Duration,
    /// The last sign of life: a renewal, or an answer.
    since: Instant,
    /// The last renewal, and the last one that came late.
    renewed: Instant,
    renewed_late: Option<Instant>,
    /// When the broker was first asked since its last sign of life.
    asked: Option<Instant>,
    /// It was seen to change since the watch was last broken: it is renewed.
    changed: bool,
    /// A signal other than the Lease says that this epoch's process is gone; how often the Lease changed since.
    gone: Option<u32>,
}

/// Changes of a Lease that overrule the signal that its process is gone: the first may have been on its way.
const OVERRULED: u32 = 2;
/// A broker is asked whether it runs so long after its last sign of life: it has until its Lease ends to answer.
const OVERDUE: Duration = Duration::from_millis(1500);
/// A broker that was asked so long ago has had its chance.
const TIME_TO_ANSWER: Duration = Duration::from_secs(1);
/// A renewal so long after the one before is late.
const LATE: Duration = Duration::from_secs(2);
/// A late renewal counts for so long: a write that an admission webhook holds up, and the pause after it, may be under way until then.
const LATE_COUNTS: Duration = Duration::from_secs(75);
/// A broker that runs and does not renew for so long, while most others renew on time, is cut off from the API server.
const CUT_OFF: Duration = Duration::from_secs(10);

/// What a Lease says.
#[derive(Clone, Copy, Debug)]
pub struct Sight<'a> {
    /// leaseTransitions: the broker epoch.
    pub epoch: i64,
    /// Whatever changes at each renewal.
    pub stamp: &'a str,
    /// leaseDurationSeconds.
    pub duration: Duration,
}

/// What the Leases say together.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Verdict {
    /// Which are alive, dead or not known yet.
    Brokers(BTreeMap<i32, Liveness>),
    /// So many Leases expired together that the API server is the likelier culprit: probe these brokers, and say
    /// what came out with [`Leases::gone`] or [`Leases::answered`], before an election is held.
    Suspicious(Vec<i32>),
}

impl Leases {
    /// A Lease as a watch (`live`) or a list shows it; `stamp` is its renewTime or resourceVersion. A live change means
    /// that it is renewed; what a list shows may be years old.
    pub fn observe(&mut self, broker: i32, sight: &Sight<'_>, live: bool, now: Instant) {
        let Sight { epoch, stamp, duration } = *sight;
        let new = |changed, gone, renewed_late| Seen {
            epoch,
            stamp: stamp.to_owned(),
            duration,
            since: now,
            renewed: now,
            renewed_late,
            asked: None,
            changed,
            gone,
        };
        match self.seen.get_mut(&broker) {
            Some(seen) if seen.epoch == epoch && seen.stamp == stamp => seen.duration = duration,
            Some(seen) => {
                let gone = seen.gone.filter(|_| seen.epoch == epoch).map(|changes| changes.saturating_add(1));
                let is_late = seen.epoch == epoch && seen.unrenewed(now) >= LATE;
                let late = if is_late { Some(now) } else { seen.renewed_late };
                *seen = new(true, gone.filter(|changes| *changes < OVERRULED), late);
            }
            None => {
                self.seen.insert(broker, new(live, None, None));
            }
        }
    }

    /// A Lease was deleted: its broker is dead.
    pub fn removed(&mut self, broker: i32) {
        self.seen.remove(&broker);
    }

    /// The watch broke: what is known is old, and every wait begins anew.
    pub fn watch_broken(&mut self, now: Instant) {
        for seen in self.seen.values_mut() {
            (seen.since, seen.renewed, seen.asked) = (now, now, None);
            seen.changed = false;
        }
    }

    /// The process of that epoch is gone for certain: its container has terminated, its pod is gone, or its
    /// connection was reset and a new one refused. It stays so until the Lease
    /// changes, and more than once: one renewal may have been on its way.
    pub fn gone(&mut self, broker: i32, epoch: i64) {
        if let Some(seen) = self.seen.get_mut(&broker).filter(|seen| seen.epoch == epoch) {
            seen.gone = Some(0);
        }
    }

    /// The broker answered a probe: it works, although it cannot renew.
    pub fn answered(&mut self, broker: i32, now: Instant) {
        if let Some(seen) = self.seen.get_mut(&broker) {
            (seen.since, seen.asked) = (now, None);
            seen.changed = true;
        }
    }

    /// Brokers whose renewals are overdue: they count as asked from now on whether they run. [`Leases::runs`] takes the answers.
    pub fn begin_asking(&mut self, now: Instant) -> Vec<i32> {
        let ask = |(id, seen): (&i32, &mut Seen)| {
            let is_overdue = seen.counts(now) && now.saturating_sub(seen.since) >= OVERDUE;
            is_overdue.then(|| {
                seen.asked.get_or_insert(now);
                *id
            })
        };
        self.seen.iter_mut().filter_map(ask).collect()
    }

    /// When the next renewal is overdue.
    #[must_use]
    pub fn next_overdue(&self, now: Instant) -> Option<Instant> {
        let running = self.seen.values().filter(|seen| seen.counts(now));
        running.map(|seen| seen.since.saturating_add(OVERDUE)).filter(|at| *at > now).min()
    }

    /// Whether a Lease has expired before its broker had the time to say that it runs.
    #[must_use]
    pub fn has_expired_unasked(&self, broker: i32, now: Instant) -> bool {
        self.seen.get(&broker).is_some_and(|seen| {
            let was_asked = seen.asked.is_some_and(|at| now.saturating_sub(at) >= TIME_TO_ANSWER);
            seen.gone.is_none() && seen.expired(now) && !was_asked
        })
    }

    /// The process of that epoch has said that it runs. That stands for a renewal which the API server holds up; not for those of
    /// a broker that alone is cut off from it, and would not hear of elections.
    pub fn runs(&mut self, broker: i32, epoch: i64, now: Instant) {
        let others = || self.seen.iter().filter(|(id, seen)| **id != broker && seen.counts(now));
        let are_most = |are: &dyn Fn(&Seen) -> bool| {
            others().filter(|(_, seen)| are(seen)).count() * 2 > others().count()
        };
        let others_are_on_time = are_most(&|seen| seen.is_on_time(now));
        let others_are_stuck = others().next().is_none() || are_most(&|seen| seen.is_stuck(now));
        let Some(seen) = self.seen.get_mut(&broker).filter(|seen| seen.epoch == epoch) else { return };
        if others_are_on_time && seen.unrenewed(now) >= CUT_OFF {
            return;
        }
        (seen.since, seen.asked) = (now, None);
        // A broker holds its first renewal back until it has compared what it remembers (rule 13): while others renew, that is waited for.
        seen.changed |= others_are_stuck && seen.is_stuck(now);
    }

    /// Whether a broker's renewal is overdue, or its last one was late.
    #[must_use]
    pub fn is_held_up(&self, broker: i32, now: Instant) -> bool {
        let is_held_up =
            |seen: &Seen| seen.unrenewed(now) >= OVERDUE || seen.renewed_late == Some(seen.renewed);
        self.seen.get(&broker).is_some_and(is_held_up)
    }

    /// Whether more than an expired Lease says that a broker is gone.
    #[must_use]
    pub fn is_gone(&self, broker: i32) -> bool {
        self.seen.get(&broker).is_some_and(|seen| seen.gone.is_some())
    }

    /// The broker epoch in the Lease.
    #[must_use]
    pub fn epoch(&self, broker: i32) -> Option<i64> {
        self.seen.get(&broker).map(|seen| seen.epoch)
    }

    /// What to believe now.
    #[must_use]
    pub fn judge(&self, now: Instant) -> Verdict {
        let candidates = self.seen.values().filter(|seen| seen.gone.is_none()).count();
        let expired = |(id, seen): (&i32, &Seen)| (seen.gone.is_none() && seen.expired(now)).then_some(*id);
        let together: Vec<i32> = self.seen.iter().filter_map(expired).collect();
        // One of one, or one of two, is what a single fault looks like.
        if together.len() > 1 && together.len() * 2 > candidates {
            return Verdict::Suspicious(together);
        }
        Verdict::Brokers(self.seen.iter().map(|(id, seen)| (*id, seen.liveness(now))).collect())
    }

    /// When the next Lease expires if it does not change: when to judge again.
    #[must_use]
    pub fn next_expiry(&self, now: Instant) -> Option<Instant> {
        let running = self.seen.values().filter(|seen| seen.counts(now));
        running.map(|seen| seen.since.saturating_add(seen.duration)).min()
    }
}

impl Seen {
    /// Whether its broker is not believed dead.
    fn counts(&self, now: Instant) -> bool {
        self.gone.is_none() && !self.expired(now)
    }

    fn unrenewed(&self, now: Instant) -> Duration {
        now.saturating_sub(self.renewed)
    }

    fn is_on_time(&self, now: Instant) -> bool {
        self.unrenewed(now) < LATE && self.renewed_late.is_none_or(|at| now.saturating_sub(at) >= LATE_COUNTS)
    }

    /// Whether it would have expired without answers.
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
