//! Settings of Kafka's brokers that are none here, and why.

/// A setting of Kafka, or all with a prefix, that has no place here.
#[derive(Clone, Copy, Debug)]
pub struct Refusal {
    /// Name; with a dot at its end it stands for all that begin with it.
    pub name: &'static str,
    /// Why, and what to do.
    pub why: &'static str,
}

const ADDRESSES: &str =
    "addresses are given by --listen, and in Kubernetes by spec.listeners of the KafkaCluster; leave it out";
const DIRECTORY: &str =
    "log directories are given on the command line, and in Kubernetes by spec.storage; leave it out";
const IDENTITY: &str = "broker ids are given by --brokers, and in Kubernetes by spec.brokers; leave it out";
const QUORUM: &str = "there is no metadata quorum here; leave it out";
const LISTENERS: &str = "encryption and logins are in spec.listeners of the KafkaCluster; leave it out";
const TOKENS: &str = "there are no delegation tokens; leave it out";
const RIGHTS: &str =
    "rights are given by spec.authorization of the KafkaCluster and by KafkaUsers; leave it out";
const PLUGIN: &str = "Java classes cannot be loaded here; leave it out";

const fn refused(name: &'static str, why: &'static str) -> Refusal {
    Refusal { name, why }
}

/// What Kafka has and is refused here by name.
pub const REFUSED: &[Refusal] = &[
    refused("advertised.listeners", ADDRESSES),
    refused("authorizer.class.name", RIGHTS),
    refused("broker.heartbeat.interval.ms", QUORUM),
    refused("broker.id", IDENTITY),
    refused(
        "broker.rack",
        "in Kubernetes racks are the zones of nodes, and in one process they are given by --config broker.rack=a,b,c; \
         leave it out",
    ),
    refused("broker.session.timeout.ms", QUORUM),
    refused("client.quota.callback.class", PLUGIN),
    refused("config.providers", PLUGIN),
    refused("controller.", QUORUM),
    refused("delegation.token.", TOKENS),
    refused("early.start.listeners", ADDRESSES),
    refused("group.coordinator.rebalance.protocols", "both protocols are always there; leave it out"),
    refused("inter.broker.listener.name", ADDRESSES),
    refused("kafka.metrics.", "metrics are at the HTTP endpoint /metrics; leave it out"),
    refused("listener.security.protocol.map", ADDRESSES),
    refused("listeners", ADDRESSES),
    refused("log.dir", DIRECTORY),
    refused("log.dirs", DIRECTORY),
    refused("metadata.", QUORUM),
    refused("metric.reporters", "metrics are at the HTTP endpoint /metrics; leave it out"),
    refused("metrics.", "metrics are at the HTTP endpoint /metrics; leave it out"),
    refused("node.id", IDENTITY),
    refused("principal.builder.class", PLUGIN),
    refused("process.roles", QUORUM),
    refused(
        "remote.",
        "tiered storage needs no plug-ins or thread pools here, only spec.objectStorage or --object-storage; leave it out",
    ),
    refused("sasl.", LISTENERS),
    refused("security.", LISTENERS),
    refused("ssl.", LISTENERS),
    refused("super.users", RIGHTS),
    refused("zookeeper.", "there is no ZooKeeper here; leave it out"),
];

/// What groups have in Kafka and is refused here by name.
pub const REFUSED_OF_GROUPS: &[Refusal] = &[
    refused("share.", "there are no share groups; leave it out"),
    refused(
        "streams.",
        "there are no groups of the streams protocol: Kafka Streams uses the classic one; leave it out",
    ),
];

/// Why there is no setting of this name, if Kafka has one. Some that begin alike are in the table.
pub(super) fn refusal(table: &'static [Refusal], name: &str) -> Option<&'static Refusal> {
    table.iter().find(|refusal| match refusal.name.strip_suffix('.') {
        Some(_) => name.starts_with(refusal.name),
        None => name == refusal.name,
    })
}
