//! Production defaults for brokers in Kubernetes. Kafka's own defaults are meant for a single broker.

use super::Config;

/// Minimum number of brokers at which a cluster gets the production defaults.
const MIN_BROKERS: i32 = 3;

/// Returns the default configs of a KafkaCluster with `brokers` brokers.
#[must_use]
pub fn cluster_defaults(brokers: i32) -> Config {
    let set = [("default.replication.factor", "3"), ("min.insync.replicas", "2")];
    let set = set.into_iter().filter(|_| brokers >= MIN_BROKERS);
    set.map(|(name, value)| (name.to_owned(), value.into())).collect()
}
