//! Metrics of share groups.

use std::ops::Range;

use milena_coordinators::share_partition::{Acknowledgements, Cause};
use prometheus_client::{
    metrics::{counter::Counter, family::Family, gauge::Gauge},
    registry::Registry,
};

/// Label values of the acknowledgement types, indexed by their wire values.
const TYPES: [&str; 5] = ["gap", "accept", "release", "reject", "renew"];

type Labelled = Family<[(&'static str, &'static str); 1], Counter>;

/// Counters and gauges of all share partitions on a broker.
#[derive(Default)]
pub struct QueueMetrics {
    pub(super) delivered: Counter,
    pub(super) expired: Counter,
    pub(super) lost_dead_letters: Counter,
    acknowledged: Labelled,
    dead_letters: Labelled,
    sessions: Gauge,
    partitions: Gauge,
    in_flight: Gauge,
    pub(super) waiting_dead_letters: Gauge,
}

impl QueueMetrics {
    /// Creates and registers the metrics.
    pub fn register(registry: &mut Registry) -> QueueMetrics {
        let metrics = QueueMetrics::default();
        let counters = [
            (
                "share_delivered_records",
                "Records delivered to share consumers, including redeliveries",
                &metrics.delivered,
            ),
            ("share_expired_locks", "Records whose acquisition lock expired", &metrics.expired),
            (
                "share_lost_dead_letters",
                "Records archived without a dead letter because the dead-letter topic is misconfigured",
                &metrics.lost_dead_letters,
            ),
        ];
        for (name, help, counter) in counters {
            registry.register(name, help, counter.clone());
        }
        let (acknowledged, dead_letters) = (metrics.acknowledged.clone(), metrics.dead_letters.clone());
        registry.register(
            "share_acknowledged_records",
            "Records that share consumers acknowledged",
            acknowledged,
        );
        registry.register("share_dead_letters", "Records written to dead-letter topics", dead_letters);
        let gauges = [
            ("share_sessions", "Open share sessions on this broker", &metrics.sessions),
            (
                "share_partitions",
                "Share partitions loaded on this broker, one per group and partition",
                &metrics.partitions,
            ),
            (
                "share_in_flight_records",
                "Records between the start and end offsets of the share partitions",
                &metrics.in_flight,
            ),
            (
                "share_waiting_dead_letters",
                "Records whose dead letter is not written yet",
                &metrics.waiting_dead_letters,
            ),
        ];
        for (name, help, gauge) in gauges {
            registry.register(name, help, gauge.clone());
        }
        metrics
    }

    pub(super) fn show(&self, sessions: usize, partitions: usize, in_flight: i64) {
        self.sessions.set(i64::try_from(sessions).unwrap_or(i64::MAX));
        self.partitions.set(i64::try_from(partitions).unwrap_or(i64::MAX));
        self.in_flight.set(in_flight);
    }

    pub(super) fn count_acknowledged(&self, acknowledgements: &Acknowledgements) {
        let mut counts = [0_u64; TYPES.len()];
        for (offsets, kind) in acknowledgements.iter() {
            if let Some(count) = counts.get_mut(kind as usize) {
                *count = count.saturating_add(records_in(offsets));
            }
        }
        for (name, count) in TYPES.into_iter().zip(counts).filter(|(_, count)| *count > 0) {
            self.acknowledged.get_or_create(&[("type", name)]).inc_by(count);
        }
    }

    pub(super) fn count_dead_letter(&self, cause: Cause) {
        let cause = if cause == Cause::Rejected { "rejected" } else { "delivery_limit" };
        self.dead_letters.get_or_create(&[("cause", cause)]).inc();
    }
}

/// Returns the number of offsets in a range.
pub(super) fn records_in(offsets: &Range<i64>) -> u64 {
    offsets.end.abs_diff(offsets.start)
}
