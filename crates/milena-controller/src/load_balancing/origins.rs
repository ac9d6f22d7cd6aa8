//! Tracks which zone produces most of each partition's records, and for how long.

use std::cmp::Reverse;
use std::collections::BTreeMap;

use milena_cluster_protocol::usage::{Origin, Response};
use milena_crds::partition::PartitionKey;

/// A partition's dominant producer zone is forgotten if no broker reports it in this many consecutive load
/// measurements. A shorter gap is treated as a pause of the producers.
const MAX_SILENT_SAMPLES: u8 = 10;

/// The dominant producer zone of each partition, as reported by its leader.
#[derive(Debug, Default)]
pub(super) struct Origins(BTreeMap<PartitionKey, TrackedOrigin>);

#[derive(Debug)]
struct TrackedOrigin {
    leader: i32,
    origin: Origin,
    /// Number of load measurements in which the partition has had the same leader and the same dominant
    /// producer zone.
    sample_count: i64,
    silent_samples: u8,
}

impl Origins {
    /// Adds the producer zones from one poll of the brokers.
    pub(super) fn add(&mut self, responses: &BTreeMap<i32, Response>) {
        for response in responses.values() {
            // If a partition has traffic but no single zone produces most of it, count that against the zone
            // that dominated before: decrement `sample_count`.
            let named = |key: PartitionKey| response.origins.iter().any(|origin| origin.key() == key);
            for busy in response.partitions.iter().filter(|one| one.traffic > 0 && !named(one.key())) {
                if let Some(seen) = self.0.get_mut(&busy.key()) {
                    seen.sample_count = (seen.sample_count - 1).max(0);
                }
            }
        }
        self.0.retain(|_, seen| {
            seen.silent_samples += 1;
            seen.silent_samples <= MAX_SILENT_SAMPLES
        });
        for response in responses.values() {
            for origin in &response.origins {
                let is_same =
                    |seen: &&TrackedOrigin| seen.leader == response.broker && seen.origin.zone == origin.zone;
                let sample_count =
                    self.0.get(&origin.key()).filter(is_same).map_or(0, |seen| seen.sample_count) + 1;
                let seen = TrackedOrigin {
                    leader: response.broker,
                    origin: origin.clone(),
                    sample_count,
                    silent_samples: 0,
                };
                self.0.insert(origin.key(), seen);
            }
        }
    }

    /// Returns the zone that recently produced most of a partition's records.
    pub(super) fn zone_of(&self, key: PartitionKey) -> Option<&str> {
        self.0.get(&key).map(|seen| seen.origin.zone.as_str())
    }

    /// Returns the partitions whose leader should move to the zone that produces most of their records. Each
    /// entry holds the current leader and that zone. The zone must have dominated in more than `needed` load
    /// measurements. The moves that save the most cross-zone traffic come first.
    pub(super) fn due(&self, needed: i64) -> Vec<(i32, Origin)> {
        // Require the dominant zone to produce 25% more than the leader's zone, so that leaders do not flap
        // between zones with similar produce rates.
        let is_worth_it = |origin: &Origin| origin.from_zone / 5 > origin.from_here / 4;
        let due = self.0.values().filter(|seen| seen.sample_count > needed && is_worth_it(&seen.origin));
        let mut due: Vec<(i32, Origin)> = due.map(|seen| (seen.leader, seen.origin.clone())).collect();
        due.sort_by_key(|(_, origin)| Reverse(origin.saving()));
        due
    }
}
