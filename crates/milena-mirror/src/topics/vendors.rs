//! Internal topics of Kafka vendors and operators.
//!
//! They describe the source cluster itself, and its brokers keep writing to them, which would prevent every cutover. Topics
//! with application state (`_schemas`, `_confluent-ksql-*`, the topics of Kafka Connect) are deliberately not listed.

/// Name prefixes of the vendors' internal topics.
const PREFIXES: &[&str] = &[
    // Amazon MSK
    "__amazon_msk_canary",
    // Aiven
    "__aiven",
    "_aiven",
    // Confluent
    "__confluent",
    "_confluent-alerts",
    "_confluent-command",
    "_confluent-controlcenter",
    "_confluent-durability-audit",
    "_confluent-license",
    "_confluent-link-metadata",
    "_confluent-metadata-auth",
    "_confluent-metrics",
    "_confluent-monitoring",
    "_confluent-quotas",
    "_confluent-telemetry",
    "_confluent-tier-state",
    "_confluent_balancer_",
    "confluent-audit-log-events",
    // Redpanda
    "__redpanda",
    "_redpanda.",
    "_redpanda_e2e_probe",
    // Strimzi and Cruise Control
    "__strimzi",
    "strimzi.cruisecontrol.",
    "__CruiseControlMetrics",
    "__KafkaCruiseControl",
];

/// Returns whether the topic is a vendor's internal topic.
pub(super) fn is_vendor_topic(name: &str) -> bool {
    PREFIXES.iter().any(|prefix| name.starts_with(prefix))
}
