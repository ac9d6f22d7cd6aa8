//! Makes the first topics of a new cluster wait briefly for all brokers. Brokers start one after another, and
//! partitions that were placed on the first broker alone would stay there.

use k8s_openapi::jiff::{SignedDuration, Timestamp};

use crate::broker::{Brokers, Liveness};

/// Maximum time that a new cluster's first topics wait for the remaining brokers, measured from when the
/// first broker is available.
pub(crate) const FIRST_BROKERS_TIMEOUT: SignedDuration = SignedDuration::from_secs(20);

/// Delays topic creation in a cluster without partitions while some brokers have never started.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct StartupWait {
    until: Option<Timestamp>,
    waits: bool,
}

impl StartupWait {
    /// Decides whether a new cluster's first topics must still wait for brokers to start, and returns the
    /// updated state. `wanted` lists the desired broker ids, and `empty` is whether the cluster has no
    /// partitions.
    pub(crate) fn update(
        &self,
        brokers: &Brokers,
        mut wanted: impl Iterator<Item = i32> + Clone,
        empty: bool,
        now: Timestamp,
    ) -> Self {
        // Topic creation waits only for brokers that have never started. A broker that has run and stopped
        // may have been stopped on purpose.
        let to_come = |id| brokers.get(&id).is_none_or(|broker| broker.liveness == Liveness::Unknown);
        if !empty || alive(brokers, wanted.clone()) == 0 || !wanted.any(to_come) {
            return Self::default();
        }
        let last = now.saturating_add(FIRST_BROKERS_TIMEOUT).unwrap_or(Timestamp::MAX);
        // A clock that jumped backward must not extend the wait.
        let until = self.until.map_or(last, |until| until.min(last));
        Self { until: Some(until), waits: now < until }
    }

    /// Returns the time at which topic creation stops waiting for the remaining brokers to start, or `None`
    /// if it is not waiting.
    pub(crate) fn deadline(&self) -> Option<Timestamp> {
        self.until.filter(|_| self.waits)
    }
}

/// Returns how many of the `wanted` brokers are alive.
pub(crate) fn alive(brokers: &Brokers, wanted: impl Iterator<Item = i32>) -> i32 {
    let alive = wanted.filter_map(|id| brokers.get(&id)).filter(|broker| broker.liveness == Liveness::Alive);
    i32::try_from(alive.count()).unwrap_or(i32::MAX)
}
