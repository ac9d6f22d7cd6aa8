//! Collects the notes that tell the user which input fields were dropped or changed.

use std::fmt;

use crate::{
    read::Document,
    tree::{Content, Field, Node, Visit},
};

/// A message to the user about an input field that the conversion dropped or changed.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Note {
    /// The file name.
    pub file: String,
    /// The line number, starting at 1.
    pub line: usize,
    /// The field path or config key, or `Kind/name` for a whole resource.
    pub field: String,
    /// Whether the input field, or a part of it, was dropped from the output. If false, the note is only
    /// informational.
    pub is_left_out: bool,
    /// The reason or explanation.
    pub text: String,
}

impl fmt::Display for Note {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Note { file, line, field, is_left_out, text } = self;
        let fate = if *is_left_out { "left out" } else { "note" };
        let colon = if field.is_empty() { "" } else { ": " };
        write!(f, "{file}:{line}: {fate}: {field}{colon}{text}")
    }
}

/// Reasons for dropping input fields that no converter handled. Each applies to a space-separated list of
/// field names.
const REASONS: &[(&str, &str)] = &[
    ("version metadataVersion", "Milena has no Kafka version to select; it supports old and new clients"),
    ("image brokerRackInitImage clientRackInitImage", "brokers run Milena's own image"),
    ("zookeeper", "Milena does not use ZooKeeper"),
    ("entityOperator topicOperator userOperator", "the Milena operator manages topics and users"),
    ("cruiseControl", "the Milena operator has built-in load balancing: see spec.balance"),
    (
        "kafkaExporter metrics metricsConfig jmxOptions jmxTrans enableMetrics",
        "brokers serve Prometheus metrics on port 9404",
    ),
    ("jvmOptions", "Milena does not run on a JVM"),
    (
        "env",
        "these environment variables are for Strimzi's image; set any that you still need in spec.pod.env",
    ),
    ("logging", "set log levels with the Helm value broker.log.level or `milena log-levels`"),
    ("livenessProbe readinessProbe terminationGracePeriodSeconds", "managed by the operator"),
    ("podDisruptionBudget", "the operator manages a PodDisruptionBudget based on partition health"),
    (
        "maintenanceTimeWindows",
        "use spec.upgrade.windows, which takes days and hours instead of cron expressions",
    ),
    ("networkPolicyPeers", "use the Helm value networkPolicy.clients; until it is set, all pods can connect"),
    (
        "tieredStorage",
        "Milena cannot load a Java plugin for tiered storage; the mirror still copies both local and remote \
         records",
    ),
    ("kraftMetadata", "Milena has no metadata log"),
    (
        "selector overrides volumeAttributesClass",
        "volumes are configured only by size and a single storage class",
    ),
    (
        "clusterCa clientsCa validityDays renewalDays",
        "the Milena operator renews certificates on its own schedule",
    ),
    (
        "brokers nodePort loadBalancerIP externalIPs hostTemplate advertisedHostTemplate advertisedPortTemplate",
        "Strimzi's brokers use these addresses while both clusters run: give the listener different addresses",
    ),
    (
        "maxConnections maxConnectionCreationRate",
        "use max.connections in spec.config, which limits all listeners together",
    ),
    ("tracing", "mirrors do not support client tracing"),
];

/// Returns the notes about a document's dropped or changed fields, sorted by line.
pub(crate) fn of(document: &Document<'_>) -> Vec<Note> {
    let mut notes = Vec::new();
    let name = match (document.is_properties, &document.root.content) {
        (false, Content::Map(_)) => {
            let parts = [document.field().get("kind"), document.field().at("metadata.name")];
            parts.into_iter().filter_map(Field::peek).collect::<Vec<_>>().join("/")
        }
        _ => String::new(),
    };
    collect(&document.root, "", &mut |node, path, is_left_out, text| {
        let field = if path.is_empty() { name.clone() } else { path.to_owned() };
        notes.push(Note { file: document.file.to_owned(), line: node.line, field, is_left_out, text });
    });
    notes.sort_by_key(|note| note.line);
    notes
}

fn collect(node: &Node, path: &str, report: &mut dyn FnMut(&Node, &str, bool, String)) {
    if let Some(why) = node.left_out.get() {
        return report(node, path, true, why.clone());
    }
    for (is_left_out, remark) in node.remarks.borrow().iter() {
        report(node, path, *is_left_out, remark.clone());
    }
    match (node.visit.get(), &node.content) {
        (Visit::Unseen, _) if !node.is_null() => report(node, path, true, reason(path).to_owned()),
        (Visit::Opened, Content::List(items)) => {
            for (index, item) in items.iter().enumerate() {
                collect(item, &format!("{path}[{index}]"), report);
            }
        }
        (Visit::Opened, Content::Map(fields)) => {
            for (name, field) in fields {
                collect(
                    field,
                    &if path.is_empty() { name.clone() } else { format!("{path}.{name}") },
                    report,
                );
            }
        }
        _ => {}
    }
}

fn reason(path: &str) -> &'static str {
    let name = path.rsplit('.').next().filter(|_| path.starts_with("spec.")).unwrap_or_default();
    let found = REASONS.iter().find(|(names, _)| names.split(' ').any(|known| known == name));
    found.map_or("Milena has no equivalent", |(_, why)| why)
}
