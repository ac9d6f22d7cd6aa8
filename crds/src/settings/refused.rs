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
const OWN_TIMES: &str = "brokers choose such intervals and sizes themselves; leave it out";
const PLUGIN: &str = "Java classes cannot be loaded here; leave it out";

const fn refused(name: &'static str, why: &'static str) -> Refusal {
    Refusal { name, why }
}

/// What Kafka has and is refused here by name.
pub const REFUSED: &[Refusal] = &[
    refused("add.partitions.to.txn.", OWN_TIMES),
    refused("advertised.listeners", ADDRESSES),
    refused("alter.config.policy.class.name", PLUGIN),
    refused("alter.log.dirs.replication.quota.window.", OWN_TIMES),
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
    refused("cordoned.log.dirs", "log directories cannot be cordoned; leave it out"),
    refused("create.topic.policy.class.name", PLUGIN),
    refused("delegation.token.", TOKENS),
    refused("delete.records.purgatory.purge.interval.requests", OWN_TIMES),
    refused("early.start.listeners", ADDRESSES),
    refused(
        "follower.fetch.last.tiered.offset.enable",
        "a new replica copies what its leader has on disk; leave it out",
    ),
    refused("group.coordinator.rebalance.protocols", "all protocols are always there; leave it out"),
    refused("group.share.dlq.manager.class.name", PLUGIN),
    refused("group.share.enable", "features move on by themselves once every broker has them; leave it out"),
    refused("group.share.persister.class.name", PLUGIN),
    refused("initial.broker.registration.timeout.ms", QUORUM),
    refused("inter.broker.listener.name", ADDRESSES),
    refused("internal.metadata.", QUORUM),
    refused("kafka.metrics.", "metrics are at the HTTP endpoint /metrics; leave it out"),
    refused("listener.security.protocol.map", ADDRESSES),
    refused("listeners", ADDRESSES),
    refused("log.dir", DIRECTORY),
    refused("log.dir.failure.timeout.ms", OWN_TIMES),
    refused("log.dirs", DIRECTORY),
    refused("log.initial.task.delay.ms", OWN_TIMES),
    refused(
        "max.connections.per.ip.overrides",
        "max.connections.per.ip holds for every address; leave it out",
    ),
    refused("metadata.", QUORUM),
    refused("metric.reporters", "metrics are at the HTTP endpoint /metrics; leave it out"),
    refused("metrics.", "metrics are at the HTTP endpoint /metrics; leave it out"),
    refused("node.id", IDENTITY),
    refused("num.replica.alter.log.dirs.threads", OWN_TIMES),
    refused(
        "offsets.topic.compression.codec",
        "the records of coordinators are not compressed; leave it out",
    ),
    refused("principal.builder.class", PLUGIN),
    refused("process.roles", QUORUM),
    refused("quota.window.", OWN_TIMES),
    refused(
        "remote.",
        "tiered storage needs no plug-ins or thread pools here, only spec.objectStorage or --object-storage; leave it out",
    ),
    refused("replica.fetch.backoff.ms", OWN_TIMES),
    refused("replica.high.watermark.checkpoint.interval.ms", OWN_TIMES),
    refused("replica.socket.", OWN_TIMES),
    refused("replication.quota.window.", OWN_TIMES),
    refused("sasl.", LISTENERS),
    refused("security.", LISTENERS),
    refused("server.max.startup.time.ms", QUORUM),
    refused("socket.connection.setup.", OWN_TIMES),
    refused("ssl.", LISTENERS),
    refused("super.users", RIGHTS),
    refused("telemetry.max.bytes", "clients do not send their metrics to brokers here; leave it out"),
    refused("transaction.abort.timed.out.transaction.cleanup.interval.ms", OWN_TIMES),
    refused("transaction.remove.expired.transaction.cleanup.interval.ms", OWN_TIMES),
    refused("transaction.state.log.load.buffer.size", OWN_TIMES),
    refused("unclean.leader.election.interval.ms", OWN_TIMES),
    refused("zookeeper.", "there is no ZooKeeper here; leave it out"),
];

/// Why there is no setting of this name, if Kafka has one. Some that begin alike are in the table.
pub(super) fn refusal(table: &'static [Refusal], name: &str) -> Option<&'static Refusal> {
    table.iter().find(|refusal| match refusal.name.strip_suffix('.') {
        Some(_) => name.starts_with(refusal.name),
        None => name == refusal.name,
    })
}
