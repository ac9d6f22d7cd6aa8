//! The brokers of a new cluster come up one after the other. Its first topics wait for all of them, for a while:
//! partitions that were placed on the first broker alone would stay there.

use k8s_openapi::jiff::{SignedDuration, Timestamp};

use crate::broker::{Brokers, Liveness};

/// How long the first topics wait from the moment when a broker could hold them.
pub(crate) const FIRST_BROKERS_TIMEOUT: SignedDuration = SignedDuration::from_secs(20);

/// Whether a cluster without any partition waits for brokers that have never been there.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct Gathering {
    until: Option<Timestamp>,
    waits: bool,
}

impl Gathering {
    /// Looks at the brokers of a cluster that wants `wanted` of them; `empty`: it has no partitions.
    pub(crate) fn update(
        &self,
        brokers: &Brokers,
        mut wanted: impl Iterator<Item = i32> + Clone,
        empty: bool,
        now: Timestamp,
    ) -> Self {
        // A broker that was here and has gone, by a command perhaps, is waited for no more.
        let to_come = |id| brokers.get(&id).is_none_or(|broker| broker.liveness == Liveness::Unknown);
        if !empty || alive(brokers, wanted.clone()) == 0 || !wanted.any(to_come) {
            return Self::default();
        }
        let last = now.saturating_add(FIRST_BROKERS_TIMEOUT).unwrap_or(Timestamp::MAX);
        // A clock that was put back makes no topic wait longer.
        let until = self.until.map_or(last, |until| until.min(last));
        Self { until: Some(until), waits: now < until }
    }

    /// When the wait is over, if there is one.
    pub(crate) fn deadline(&self) -> Option<Timestamp> {
        self.until.filter(|_| self.waits)
    }
}

/// How many of the brokers with these ids are alive.
pub(crate) fn alive(brokers: &Brokers, wanted: impl Iterator<Item = i32>) -> i32 {
    let alive = wanted.filter_map(|id| brokers.get(&id)).filter(|broker| broker.liveness == Liveness::Alive);
    i32::try_from(alive.count()).unwrap_or(i32::MAX)
}
