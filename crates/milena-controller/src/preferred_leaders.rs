//! Schedules automatic preferred leader elections (`auto.leader.rebalance.enable`). A periodic round lets a broker
//! regain its leadership after it was down. A partition whose move has ended does not wait for that round.

use std::collections::BTreeMap;

use k8s_openapi::jiff::{SignedDuration, Timestamp};
use milena_crds::configs::{Config, broker_setting};

use crate::cluster::Cluster;
use crate::controller::{Inputs, Planner};
use crate::election_requests::ElectionRequests;

/// Maximum number of preferred leader elections per round, as in Kafka. If more are needed, the next round
/// starts immediately.
pub(crate) const MAX_ELECTIONS: usize = 1000;

/// The time of the next round of preferred leader elections.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct Rebalance {
    due: Option<Timestamp>,
}

impl Rebalance {
    /// Returns whether a round of preferred leader elections is due, and the updated schedule.
    fn update(self, cluster: Option<&Cluster>, now: Timestamp) -> (bool, Self) {
        let Some(cluster) = cluster.filter(|cluster| is_auto_rebalance_enabled(cluster)) else {
            return (false, Self::default());
        };
        let seconds = value(&cluster.config, "leader.imbalance.check.interval.seconds");
        let seconds = seconds.and_then(|text| text.parse().ok()).unwrap_or(i64::MAX);
        let next = now.checked_add(SignedDuration::from_secs(seconds)).unwrap_or(Timestamp::MAX);
        let is_due = self.due.is_some_and(|due| due <= now);
        // A clock that jumped backward must not delay the next preferred leader elections.
        let due = if is_due { next } else { self.due.map_or(next, |due| due.min(next)) };
        (is_due, Self { due: Some(due) })
    }

    /// Schedules the next round of preferred leader elections no later than `time`.
    pub(crate) fn schedule_by(self, time: Timestamp) -> Self {
        Self { due: self.due.map(|due| due.min(time)) }
    }
}

impl Planner {
    /// Adds this plan's automatic preferred leader elections to `requests`. Returns whether a periodic round is due.
    pub(crate) fn enable_automatic_elections(
        &mut self,
        inputs: &Inputs,
        requests: &mut ElectionRequests,
        now: Timestamp,
    ) -> bool {
        let is_enabled = inputs.cluster.as_ref().is_some_and(is_auto_rebalance_enabled);
        let skipped = inputs.available_from.iter().filter(|(_, from)| is_enabled && **from > now);
        let skipped: BTreeMap<i32, Timestamp> = skipped.map(|(id, from)| (*id, *from)).collect();
        requests.elects_after_moves = is_enabled;
        requests.skipped_brokers = skipped.keys().copied().collect();
        let has_wait_ended = self.skipped_brokers.keys().any(|id| !skipped.contains_key(id));
        self.skipped_brokers = skipped;
        let (is_due, rebalance) = self.rebalance.update(inputs.cluster.as_ref(), now);
        self.rebalance = rebalance;
        if is_due {
            requests.enable_preferred_elections();
            self.rebalance = self.skipped_brokers.values().copied().fold(rebalance, Rebalance::schedule_by);
        }
        if is_due || has_wait_ended && !inputs.chunks.awaiting_leader().is_empty() {
            self.dirty_chunks.extend(inputs.chunks.objects().keys());
        }
        is_due
    }

    /// Returns when the next periodic round is due, or when a broker that moved partitions may be waiting for
    /// becomes available.
    pub(crate) fn automatic_elections_deadline(&self, inputs: &Inputs) -> Option<Timestamp> {
        if inputs.chunks.awaiting_leader().is_empty() {
            return self.rebalance.due;
        }
        self.skipped_brokers.values().copied().chain(self.rebalance.due).min()
    }
}

/// Returns whether automatic preferred leader elections are enabled.
pub(crate) fn is_auto_rebalance_enabled(cluster: &Cluster) -> bool {
    cluster.size() > 1 && value(&cluster.config, "auto.leader.rebalance.enable") == Some("true")
}

fn value<'a>(config: &'a Config, name: &str) -> Option<&'a str> {
    config.get(name).map(|value| value.as_str()).or_else(|| broker_setting(name)?.default)
}
