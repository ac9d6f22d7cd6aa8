//! The scrubber's metrics.

use milena_replicas::{Hosted, RepairState, clock};
use prometheus_client::{
    metrics::{counter::Counter, family::Family, gauge::Gauge},
    registry::Registry,
};

/// Maximum number of ranges without a good copy that get a time series.
const MAX_SERIES: usize = 100;

/// Metrics of verification and repair.
#[derive(Default)]
pub(crate) struct ScrubMetrics {
    pub(super) verified_bytes: Counter,
    pub(super) found: Counter,
    pub(super) repaired: Counter,
    pub(super) rebuilt_indexes: Counter,
    oldest_unverified: Gauge,
    unrepairable: Family<[(&'static str, String); 3], Gauge>,
}

impl ScrubMetrics {
    /// Creates the metrics and adds them to `registry`.
    pub(crate) fn register(registry: &mut Registry) -> ScrubMetrics {
        let metrics = ScrubMetrics::default();
        for (name, help, counter) in [
            ("scrub_verified_bytes", "Bytes read to verify segments", &metrics.verified_bytes),
            ("scrub_damage_found", "Segments in which damaged records were found", &metrics.found),
            ("scrub_damage_repaired", "Segments repaired from a replica or the bucket", &metrics.repaired),
            (
                "scrub_indexes_rebuilt",
                "Segments whose damaged indexes were rebuilt",
                &metrics.rebuilt_indexes,
            ),
        ] {
            registry.register(name, help, counter.clone());
        }
        let help = "Longest time since a segment was written or verified";
        registry.register("scrub_oldest_unverified_age_seconds", help, metrics.oldest_unverified.clone());
        let help = "Number of offsets in a damaged range that has no good copy";
        registry.register("unrepairable_offsets", help, metrics.unrepairable.clone());
        metrics
    }

    /// Updates the gauges for a scrape.
    pub(crate) fn refresh(&self, hosted: &Hosted) {
        let segments = hosted.replicas().flat_map(|replica| replica.reader().segment_statuses());
        let oldest_ms = segments.filter_map(|segment| segment.unverified_since_ms).min();
        self.oldest_unverified
            .set(oldest_ms.map_or(0, |time| clock::now_ms().saturating_sub(time).max(0) / 1000));
        self.unrepairable.clear();
        let all = hosted
            .replicas()
            .flat_map(|replica| replica.damage().into_iter().map(move |damage| (replica, damage)));
        for (replica, damage) in all.filter(|(_, damage)| damage.state == RepairState::Lost).take(MAX_SERIES)
        {
            let labels = [
                ("topic", replica.topic.to_string()),
                ("partition", replica.index.to_string()),
                ("offsets", format!("{}-{}", damage.offsets.start, damage.offsets.end - 1)),
            ];
            self.unrepairable.get_or_create(&labels).set(damage.offsets.end - damage.offsets.start);
        }
    }
}
