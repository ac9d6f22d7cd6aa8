//! Counts the record bytes that this broker sends to other brokers, by topic and by the path that they take.

use std::{collections::HashMap, sync::Arc};

use milena_config::ReplicationTransport;
use milena_control::cluster::ClusterImage;
use milena_replicas::Partition;
use parking_lot::Mutex;
use prometheus_client::{
    metrics::{counter::Counter, family::Family, gauge::Gauge},
    registry::Registry,
};
use uuid::Uuid;

use super::Crossing;

/// How records get to another broker.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ReplicationPath {
    /// Directly, within a zone.
    WithinZone,
    /// Directly, to another zone.
    AcrossZones,
    /// Directly, and one of the brokers has no rack.
    Unknown,
    /// Through the bucket, to another zone.
    Bucket,
}

/// Label values, in the order of the variants of [`ReplicationPath`].
const PATH_LABELS: [&str; 4] = ["within_zone", "across_zones", "unknown", "bucket"];

impl ReplicationPath {
    /// Returns the path of records that were sent inline, or as a reference to a transport object.
    pub fn of(crossing: Crossing, by_reference: bool) -> ReplicationPath {
        match crossing {
            Crossing::No => ReplicationPath::WithinZone,
            _ if by_reference => ReplicationPath::Bucket,
            Crossing::Yes => ReplicationPath::AcrossZones,
            Crossing::Unknown => ReplicationPath::Unknown,
        }
    }
}

/// Byte counters, indexed by [`ReplicationPath`].
pub type PathCounters = [Counter; 4];

/// The metrics of the traffic between brokers.
#[derive(Default)]
pub struct ReplicationMetrics {
    /// 1 while this broker avoids the bucket.
    pub fallback: Gauge,
    /// The number of uploaded transport objects.
    pub uploads: Counter,
    /// The number of downloaded transport objects.
    pub downloads: Counter,
    /// The number of times that a backlogged producer bypassed the bucket.
    pub bypasses: Counter,
    fallback_bytes: Counter,
    total: PathCounters,
    /// Not exported to Prometheus, because the number of topics has no limit.
    topics: Mutex<HashMap<Uuid, Arc<PathCounters>>>,
}

impl ReplicationMetrics {
    pub(super) fn register(registry: &mut Registry) -> ReplicationMetrics {
        let paths = Family::<[(&str, &str); 1], Counter>::default();
        let total = PATH_LABELS.map(|path| paths.get_or_create(&[("path", path)]).clone());
        let metrics = ReplicationMetrics { total, ..ReplicationMetrics::default() };
        registry.register("replication_bytes", "Bytes of record batches sent to other brokers", paths);
        let help = "1 while the bucket fails and object-storage topics are replicated directly";
        registry.register("transport_fallback", help, metrics.fallback.clone());
        let help = "Bytes of object-storage topics that were sent directly to a broker in another zone";
        registry.register("transport_fallback_bytes", help, metrics.fallback_bytes.clone());
        let help =
            "Times that a producer was served directly because it could not keep up through the bucket";
        registry.register("transport_bypasses", help, metrics.bypasses.clone());
        registry.register(
            "transport_uploads",
            "Attempts to write a transport object",
            metrics.uploads.clone(),
        );
        registry.register(
            "transport_downloads",
            "Attempts to read a transport object",
            metrics.downloads.clone(),
        );
        metrics
    }

    /// Returns a topic's counters, which callers can keep to avoid the lookup.
    pub fn topic(&self, id: Uuid) -> Arc<PathCounters> {
        self.topics.lock().entry(id).or_default().clone()
    }

    /// Adds replicated bytes to the counters of their path.
    pub fn count(&self, topic: &PathCounters, replica: &Partition, path: ReplicationPath, bytes: usize) {
        for counter in [topic, &self.total].into_iter().filter_map(|counters| counters.get(path as usize)) {
            counter.inc_by(bytes as u64);
        }
        if path == ReplicationPath::AcrossZones
            && replica.may_be_ingress()
            && replica.config().transport == ReplicationTransport::ObjectStorage
            && !replica.is_mirrored()
        {
            self.fallback_bytes.inc_by(bytes as u64);
        }
    }

    /// Returns the bytes of each topic, indexed by [`ReplicationPath`].
    pub fn by_topic(&self) -> HashMap<Uuid, [u64; 4]> {
        self.topics.lock().iter().map(|(id, counters)| (*id, counters.each_ref().map(Counter::get))).collect()
    }

    /// Removes the counters of deleted topics.
    pub fn remove_deleted(&self, image: &ClusterImage) {
        self.topics.lock().retain(|id, _| image.topic_by_id(*id).is_some());
    }
}
