//! Compares the brokers' disk usage and traffic with the tolerances of load balancing.

use std::cmp::Reverse;

use super::model::{Availability, Host, Model, Partition, unsigned};

/// One percent, in the unit of disk usage (parts per million).
pub(crate) const PERCENT: u64 = 10_000;
/// A partition is worth moving only if its load is at least this fraction of the difference between two brokers.
const MIN_GAP_DIVISOR: u128 = 1000;

/// The kind of load by which brokers are compared.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Resource {
    /// The used fraction of the broker's disks.
    Disk,
    /// Produce and consume throughput, in bytes per second.
    Traffic,
}

/// Load balancing starts above the full tolerance, and continues down to half of it.
#[derive(Clone, Copy)]
pub(crate) enum Tolerance {
    Full = 1,
    Half = 2,
}

/// An imbalance between two brokers, each given as its id and load.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Imbalance {
    pub(crate) resource: Resource,
    pub(crate) high: (i32, u64),
    pub(crate) low: (i32, u64),
}

impl Imbalance {
    pub(super) fn between(resource: Resource, high: &Host, low: &Host) -> Self {
        Self { resource, high: (high.id, high.level(resource)), low: (low.id, low.level(resource)) }
    }
}

impl Host {
    /// Returns `bytes` as a fraction of the broker's disk capacity, in parts per million.
    fn disk_share(&self, bytes: i64) -> u64 {
        let capacity = self.space.map_or(0, |space| i128::from(space.capacity));
        (i128::from(bytes) * i128::from(100 * PERCENT)).checked_div(capacity).map_or(0, unsigned)
    }

    pub(super) fn level(&self, resource: Resource) -> u64 {
        match resource {
            Resource::Disk => self.disk_share(self.bytes.saturating_add(self.other_bytes)),
            Resource::Traffic => unsigned(self.traffic),
        }
    }

    /// Returns by how much a partition changes this broker's level.
    fn weight(&self, resource: Resource, partition: &Partition) -> u64 {
        match resource {
            Resource::Disk => self.disk_share(partition.size),
            Resource::Traffic => unsigned(partition.traffic),
        }
    }
}

impl Model {
    /// Returns the brokers that have reported their load.
    pub(super) fn measured(&self) -> impl Iterator<Item = &Host> {
        self.hosts.values().filter(|host| host.space.is_some())
    }

    /// Returns every combination of resource and measured broker.
    pub(crate) fn resources(&self) -> impl Iterator<Item = (Resource, i32)> {
        let brokers = move |resource| self.measured().map(move |host| (resource, host.id));
        [Resource::Disk, Resource::Traffic].into_iter().flat_map(brokers)
    }

    /// Returns the imbalance between a broker and the least loaded broker if it exceeds the tolerance.
    pub(crate) fn imbalance(
        &self,
        resource: Resource,
        broker: i32,
        tolerance: Tolerance,
    ) -> Option<Imbalance> {
        let high = self.hosts.get(&broker)?;
        let receivers = self.measured().filter(|host| host.availability == Availability::Up);
        let low = receivers.min_by_key(|host| host.level(resource))?;
        // If a disk is mostly filled by other data, such as the node's, moving its few logs would not help.
        let min_logs = unsigned(self.tolerances.as_ref()?.disk_tolerance_percent) * PERCENT / 2;
        let can_help = resource == Resource::Traffic || high.disk_share(high.bytes) >= min_logs;
        (can_help && self.exceeds(resource, high.level(resource), low.level(resource), tolerance))
            .then(|| Imbalance::between(resource, high, low))
    }

    /// Returns the largest imbalance that exceeds the tolerance. Disk usage takes precedence over traffic.
    pub(crate) fn widest_imbalance(&self) -> Option<Imbalance> {
        let all = self.resources().filter_map(|(resource, id)| self.imbalance(resource, id, Tolerance::Full));
        all.min_by_key(|imbalance| (imbalance.resource, Reverse(imbalance.high.1)))
    }

    fn exceeds(&self, resource: Resource, high: u64, low: u64, tolerance: Tolerance) -> bool {
        let Some(limits) = &self.tolerances else { return false };
        let gap = high.saturating_sub(low).saturating_mul(tolerance as u64);
        match resource {
            Resource::Disk => {
                high >= unsigned(limits.disk_floor_percent) * PERCENT
                    && gap > unsigned(limits.disk_tolerance_percent) * PERCENT
            }
            Resource::Traffic => {
                gap >= unsigned(limits.traffic_floor_bytes_per_second)
                    && gap.saturating_mul(100)
                        > high.saturating_mul(unsigned(limits.traffic_tolerance_percent))
            }
        }
    }

    /// Returns how much moving a partition reduces an imbalance, or `None` if the move is not worthwhile.
    pub(super) fn relief(
        &self,
        resource: Resource,
        partition: &Partition,
        from: &Host,
        to: &Host,
    ) -> Option<u128> {
        let (high, low) = (from.level(resource), to.level(resource));
        gain(high.saturating_sub(low), from.weight(resource, partition), to.weight(resource, partition))
            .filter(|_| self.exceeds(resource, high, low, Tolerance::Half))
    }

    /// Returns whether load balancing would have reason to take a move back.
    pub(super) fn would_undo(
        &self,
        resource: Resource,
        partition: &Partition,
        from: &Host,
        to: &Host,
    ) -> bool {
        if self.tolerances.is_none() || from.space.is_none() {
            return false;
        }
        let (fall, rise) = (from.weight(resource, partition), to.weight(resource, partition));
        let (high, low) =
            (to.level(resource).saturating_add(rise), from.level(resource).saturating_sub(fall));
        // Disk usage outranks a topic's spread, so it counts only if it would start load balancing.
        let tolerance = if resource == Resource::Disk { Tolerance::Full } else { Tolerance::Half };
        self.exceeds(resource, high, low, tolerance) && gain(high.saturating_sub(low), rise, fall).is_some()
    }

    /// Returns whether disk usage is within the tolerance after a move, or at least no more uneven than before.
    pub(super) fn keeps_disks_even(&self, partition: &Partition, from: &Host, to: &Host) -> bool {
        let disk = Resource::Disk;
        let levels = || self.measured().map(|host| host.level(disk));
        let before = (levels().max().unwrap_or_default(), levels().min().unwrap_or_default());
        let high = before.0.max(to.level(disk).saturating_add(to.weight(disk, partition)));
        let low = before.1.min(from.level(disk).saturating_sub(from.weight(disk, partition)));
        (high, low) == before || !self.exceeds(disk, high, low, Tolerance::Full)
    }
}

/// Returns how much a move lowers the sum of the squared loads. It may change each load by at most two thirds
/// of the `gap` between them, so moving the partition back is never a gain.
fn gain(gap: u64, fall: u64, rise: u64) -> Option<u128> {
    let [gap, fall, rise] = [gap, fall, rise].map(u128::from);
    let larger = fall.max(rise);
    (3 * larger <= 2 * gap && larger * MIN_GAP_DIVISOR >= gap)
        .then(|| fall.saturating_mul(2 * gap - fall - rise))
}
