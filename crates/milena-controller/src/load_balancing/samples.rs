//! Aggregates usage samples, one per poll of the brokers: each broker's latest usage, its average traffic,
//! and how long it has been overloaded.

use std::collections::BTreeMap;

use k8s_openapi::jiff::{SignedDuration, Timestamp};
use milena_cluster_protocol::usage::{Disk, Response};
use milena_crds::partition::PartitionKey;

use super::origins::Origins;
use crate::cluster_view::ClusterView;
use crate::disk_usage::{DiskUsage, MAX_DISK_PERCENT};
use crate::placement::{BrokerLoad, Model, Resource, Space, Tolerance, signed};

/// Approximate number of samples in the moving average of traffic.
const AVERAGE_WINDOW: u64 = 4;
/// Number of samples to wait after a move, so that its effect is measured before the next move.
const SAMPLES_BETWEEN_MOVES: u64 = 3;
/// Amount subtracted from a broker's count of overloaded samples for each sample without overload. With this
/// gradual decay, separate bursts do not add up, and a short lull does not reset the count.
const DECAY: i64 = 2;
/// Time after a move during which the old log may still occupy disk space.
const LOG_DELETION_TIME: SignedDuration = SignedDuration::from_mins(10);

/// The measured load of all brokers.
#[derive(Debug, Default)]
pub(super) struct Samples {
    brokers: BTreeMap<i32, BrokerSamples>,
    /// By resource and broker: the number of samples in which the broker was overloaded.
    overloaded_samples: BTreeMap<(Resource, i32), i64>,
    /// Partitions move only after a broker has been overloaded in more than this number of samples.
    needed: i64,
    /// Number of samples in the traffic averages.
    sample_count: u64,
    /// Whether to skip the next sample, because leader changes since the last one have distorted the measured
    /// traffic.
    is_interrupted: bool,
    last_move: Option<Timestamp>,
    /// For each partition, the zone from which most of its records are produced.
    pub(super) origins: Origins,
}

#[derive(Debug, Default)]
struct BrokerSamples {
    latest: BrokerLoad,
    /// Disk space used by anything other than the logs that the broker serves, in bytes.
    other: u64,
    /// Average traffic, in bytes per second.
    traffic: u64,
    /// The heaviest partitions, with their average traffic.
    partitions: BTreeMap<PartitionKey, ReplicaLoad>,
}

/// The load of one replica.
#[derive(Clone, Copy, Debug)]
pub(super) struct ReplicaLoad {
    pub(super) size: u64,
    pub(super) traffic: u64,
}

impl Samples {
    /// Discards all measurements.
    pub(super) fn forget(&mut self) {
        *self = Self { last_move: self.last_move, ..Self::default() };
    }

    /// Restarts the traffic averages and skips the next sample, because leader changes distort the measured
    /// traffic.
    pub(super) fn interrupt(&mut self) {
        (self.sample_count, self.is_interrupted) = (0, true);
    }

    /// Records that partitions are moving.
    pub(super) fn record_moves(&mut self, now: Timestamp) {
        self.interrupt();
        self.last_move = Some(now);
    }

    /// Adds one sample: the disk usage and traffic from one poll of all brokers. `needed` is the number of
    /// samples in which a broker may be overloaded before partitions are moved off it.
    pub(super) fn add(
        &mut self,
        responses: BTreeMap<i32, Response>,
        view: &ClusterView<'_>,
        needed: i64,
        now: Timestamp,
    ) {
        let counts = !std::mem::take(&mut self.is_interrupted);
        self.sample_count = self.sample_count.saturating_add(counts.into());
        self.needed = needed;
        self.origins.add(&responses);
        let is_after_move =
            self.last_move.is_some_and(|time| now.duration_since(time).abs() < LOG_DELETION_TIME);
        for (id, response) in responses {
            let before = self.brokers.remove(&id);
            self.brokers.insert(id, BrokerSamples::next(before, &response, self.sample_count, is_after_move));
        }
        if !counts {
            return;
        }
        let model = self.latest(view);
        for (resource, id) in model.resources() {
            let overloaded_samples = self.overloaded_samples.entry((resource, id)).or_default();
            *overloaded_samples = match *overloaded_samples > needed {
                // Hysteresis: once a broker has been overloaded for long enough to move partitions off it, it
                // stays overloaded until its excess load is down to half the configured tolerance. Otherwise
                // the next small change in load would start moves again.
                true if model.imbalance(resource, id, Tolerance::Half).is_some() => *overloaded_samples,
                true => 0,
                false if model.imbalance(resource, id, Tolerance::Full).is_some() => *overloaded_samples + 1,
                false => (*overloaded_samples - DECAY).max(0),
            };
        }
    }

    /// Returns the brokers that have been overloaded for long enough to move partitions off them, each with
    /// the overloaded resource. Disk overloads come first.
    pub(super) fn due(&self) -> Vec<(Resource, i32)> {
        self.overloaded_samples
            .iter()
            .filter(|(_, overloaded_samples)| **overloaded_samples > self.needed)
            .map(|(what, _)| *what)
            .collect()
    }

    /// Returns whether enough samples were taken since the last partition move to show its effect.
    pub(super) fn are_settled(&self) -> bool {
        self.sample_count >= SAMPLES_BETWEEN_MOVES
    }

    /// Stops treating a broker as overloaded if `model` shows that its load is within the configured
    /// tolerance again.
    pub(super) fn reset_balanced_brokers(&mut self, model: &Model) {
        let needed = self.needed;
        self.overloaded_samples.retain(|(resource, id), overloaded_samples| {
            *overloaded_samples <= needed || model.imbalance(*resource, *id, Tolerance::Full).is_some()
        });
    }

    /// Returns a model with the brokers' load in the latest sample.
    pub(super) fn latest(&self, view: &ClusterView<'_>) -> Model {
        self.model(view, |samples| samples.latest)
    }

    /// Returns a model with the brokers' latest disk usage and their average traffic.
    pub(super) fn averages(&self, view: &ClusterView<'_>) -> Model {
        self.model(view, |samples| BrokerLoad { traffic: samples.traffic, ..samples.latest })
    }

    fn model(&self, view: &ClusterView<'_>, load: fn(&BrokerSamples) -> BrokerLoad) -> Model {
        view.model(&DiskUsage::default())
            .with_tolerances(Some(&view.cluster.balance))
            .with_measurements(self.brokers.iter().map(|(id, samples)| (*id, load(samples))))
    }

    /// Returns whether a broker has a disk below [`MAX_DISK_PERCENT`].
    pub(super) fn has_space(&self, broker: i32) -> bool {
        self.brokers.get(&broker).and_then(|samples| samples.latest.space).is_some_and(|space| space.fits(1))
    }

    /// Returns a broker's heaviest partitions.
    pub(super) fn partitions(&self, broker: i32) -> impl Iterator<Item = (PartitionKey, ReplicaLoad)> {
        let partitions = self.brokers.get(&broker).into_iter().flat_map(|reading| &reading.partitions);
        partitions.map(|(key, weight)| (*key, *weight))
    }
}

impl BrokerSamples {
    /// Updates a broker's measured load with its response to the latest poll. `sample_count` is the number of
    /// samples, including this one.
    fn next(
        before: Option<BrokerSamples>,
        response: &Response,
        sample_count: u64,
        is_after_move: bool,
    ) -> BrokerSamples {
        let parts = sample_count.clamp(1, AVERAGE_WINDOW);
        let average = |before: u64, now: u64| before.saturating_mul(parts - 1).saturating_add(now) / parts;
        let mut latest = broker_load(response);
        let mut other = latest.used.saturating_sub(latest.logs);
        if let Some(before) = before.as_ref().filter(|before| is_after_move && before.other < other) {
            // After a partition has moved away, its log stays on disk for a while and is counted in `other`.
            // So ignore growth of `other` after a move, because it would cause further moves off this broker.
            other = before.other;
            latest.used = latest.logs.saturating_add(other);
        }
        let before = before.unwrap_or_default();
        let partitions = response.partitions.iter().map(|one| {
            let traffic = before.partitions.get(&one.key()).map_or(0, |weight| weight.traffic);
            (one.key(), ReplicaLoad { size: one.size, traffic: average(traffic, one.traffic) })
        });
        BrokerSamples {
            latest,
            other,
            traffic: average(before.traffic, response.traffic),
            partitions: partitions.collect(),
        }
    }
}

fn broker_load(response: &Response) -> BrokerLoad {
    let sum = |bytes: fn(&Disk) -> u64| response.disks.iter().map(bytes).fold(0, u64::saturating_add);
    // Unlike a drain, balancing is optional. So it counts other files in full, and only on the emptiest disk.
    let free = |disk: &Disk| (disk.size / 100 * MAX_DISK_PERCENT).saturating_sub(disk.used);
    let free = signed(response.disks.iter().map(free).max().unwrap_or_default());
    BrokerLoad {
        space: Some(Space { total: free, largest: free, capacity: signed(sum(|disk| disk.size)) }),
        used: sum(|disk| disk.used),
        logs: response.logs,
        traffic: response.traffic,
        is_full: response.full,
    }
}
