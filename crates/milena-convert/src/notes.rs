//! What people are told of the lines that were read.

use std::fmt;

use crate::{
    read::Document,
    tree::{Content, Field, Node, Visit},
};

/// Something about one line.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Note {
    /// The file.
    pub file: String,
    /// The line, from 1.
    pub line: usize,
    /// The field or setting, or the object as `Kind/name`.
    pub field: String,
    /// Whether it, or the part that the text names, is not carried over. Otherwise it is, and there is something to know.
    pub is_left_out: bool,
    /// Why, or what there is to know.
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

/// Why fields are left out that no conversion takes, by their names.
const REASONS: &[(&str, &str)] = &[
    ("version metadataVersion", "Milena has one version, which serves clients of every age"),
    ("image brokerRackInitImage clientRackInitImage", "brokers run Milena's own image"),
    ("zookeeper", "Milena needs no ZooKeeper"),
    ("entityOperator topicOperator userOperator", "Milena's operator looks after topics and users itself"),
    ("cruiseControl", "Milena's operator balances brokers by load itself: see spec.balance"),
    (
        "kafkaExporter metrics metricsConfig jmxOptions jmxTrans enableMetrics",
        "brokers serve metrics for Prometheus at port 9404",
    ),
    ("jvmOptions", "there is no JVM"),
    ("env", "variables are for Strimzi's image; spec.pod.env takes any that you need"),
    ("logging", "the chart's value broker.log.level and `milena log-levels` say what is logged"),
    ("livenessProbe readinessProbe terminationGracePeriodSeconds", "the operator sets this itself"),
    ("podDisruptionBudget", "the operator keeps a budget by what partitions can spare"),
    ("maintenanceTimeWindows", "spec.upgrade.windows takes days and hours, not cron's expressions"),
    (
        "networkPolicyPeers",
        "the chart's value networkPolicy.clients says which pods may connect; until it is set all may",
    ),
    (
        "tieredStorage",
        "Strimzi's is a Java class, which cannot be loaded here; the mirror brings records of all tiers",
    ),
    ("kraftMetadata", "there is no metadata log"),
    ("selector overrides volumeAttributesClass", "volumes are chosen by their size and one storage class"),
    (
        "clusterCa clientsCa validityDays renewalDays",
        "Milena's operator renews certificates at times of its own",
    ),
    (
        "brokers nodePort loadBalancerIP externalIPs hostTemplate advertisedHostTemplate advertisedPortTemplate",
        "Strimzi's brokers have these addresses while both run: give the listener others",
    ),
    (
        "maxConnections maxConnectionCreationRate",
        "max.connections in spec.config limits all listeners together",
    ),
    ("tracing", "a mirror is no client that could be traced"),
];

/// The notes of a document, by their lines.
pub fn of(document: &Document<'_>) -> Vec<Note> {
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

fn collect(node: &Node, path: &str, tell: &mut dyn FnMut(&Node, &str, bool, String)) {
    if let Some(why) = node.left_out.get() {
        return tell(node, path, true, why.clone());
    }
    for (is_left_out, remark) in node.remarks.borrow().iter() {
        tell(node, path, *is_left_out, remark.clone());
    }
    match (node.visit.get(), &node.content) {
        (Visit::Unseen, _) if !node.is_null() => tell(node, path, true, reason(path).to_owned()),
        (Visit::Opened, Content::List(items)) => {
            for (index, item) in items.iter().enumerate() {
                collect(item, &format!("{path}[{index}]"), tell);
            }
        }
        (Visit::Opened, Content::Map(fields)) => {
            for (name, field) in fields {
                collect(field, &if path.is_empty() { name.clone() } else { format!("{path}.{name}") }, tell);
            }
        }
        _ => {}
    }
}

fn reason(path: &str) -> &'static str {
    let name = path.rsplit('.').next().filter(|_| path.starts_with("spec.")).unwrap_or_default();
    let found = REASONS.iter().find(|(names, _)| names.split(' ').any(|known| known == name));
    found.map_or("Milena has no counterpart of it", |(_, why)| why)
}
