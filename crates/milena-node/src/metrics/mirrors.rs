//! Lag and traffic metrics of mirrors.

use milena_crds::mirror::Lag;
use prometheus_client::{
    encoding::EncodeLabelSet,
    metrics::{counter::Counter, family::Family, gauge::Gauge},
    registry::Registry,
};

/// Mirror metrics of the partitions that this broker leads.
#[derive(Default)]
pub struct MirrorMetrics {
    lag_records: Family<TopicLabels, Gauge>,
    lag_seconds: Family<TopicLabels, Gauge>,
    stopped: Family<TopicLabels, Gauge>,
    fetched: Family<MirrorLabels, Counter>,
    passed_on: Family<MirrorLabels, Counter>,
}

#[derive(Clone, Debug, PartialEq, Eq, Hash, EncodeLabelSet)]
struct MirrorLabels {
    mirror: String,
}

#[derive(Clone, Debug, PartialEq, Eq, Hash, EncodeLabelSet)]
struct TopicLabels {
    mirror: String,
    topic: String,
}

impl MirrorMetrics {
    pub(super) fn register(registry: &mut Registry) -> MirrorMetrics {
        let all = MirrorMetrics::default();
        for (name, help, family) in [
            (
                "mirror_lag_records",
                "Records not yet mirrored from the source, for partitions led here",
                &all.lag_records,
            ),
            (
                "mirror_lag_seconds",
                "Time since the partitions were last caught up with the source",
                &all.lag_seconds,
            ),
            (
                "mirror_stopped_partitions",
                "Partitions led by this broker that cannot be mirrored from the source cluster",
                &all.stopped,
            ),
        ] {
            registry.register(name, help, family.clone());
        }
        for (name, help, family) in [
            ("mirror_fetched_bytes", "Bytes of record batches fetched from the source", &all.fetched),
            ("mirror_passed_on_bytes", "Bytes of produced batches proxied to the source", &all.passed_on),
        ] {
            registry.register(name, help, family.clone());
        }
        all
    }

    /// Updates the gauges of a topic.
    pub fn show(&self, mirror: &str, topic: &str, lag: Lag, stopped: i64) {
        let labels = TopicLabels { mirror: mirror.to_owned(), topic: topic.to_owned() };
        self.lag_records.get_or_create(&labels).set(lag.records);
        self.lag_seconds.get_or_create(&labels).set(lag.seconds);
        self.stopped.get_or_create(&labels).set(stopped);
    }

    /// Removes the gauges of a topic.
    pub fn hide(&self, mirror: &str, topic: &str) {
        let labels = TopicLabels { mirror: mirror.to_owned(), topic: topic.to_owned() };
        for family in [&self.lag_records, &self.lag_seconds, &self.stopped] {
            family.remove(&labels);
        }
    }

    /// Returns the counter of bytes fetched from a mirror's source.
    pub fn fetched_bytes(&self, mirror: &str) -> Counter {
        self.fetched.get_or_create(&MirrorLabels { mirror: mirror.to_owned() }).clone()
    }

    /// Returns the counter of bytes proxied to a mirror's source.
    pub fn passed_on_bytes(&self, mirror: &str) -> Counter {
        self.passed_on.get_or_create(&MirrorLabels { mirror: mirror.to_owned() }).clone()
    }
}
