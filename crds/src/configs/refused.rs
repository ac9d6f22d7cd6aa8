//! Kafka broker configs that Milena rejects, with the reasons.

/// A Kafka config key that Milena rejects, or a prefix of such keys, with the reason.
#[derive(Clone, Copy, Debug)]
pub struct Refusal {
    /// The config key, or a prefix if it ends with a dot.
    pub name: &'static str,
    /// Why the config is rejected, and what to do instead.
    pub why: &'static str,
}

const ADDRESSES: &str = "addresses are set with --listen, or in Kubernetes in spec.listeners of the KafkaCluster; remove this config";
const DIRECTORY: &str =
    "log directories are set on the command line, or in Kubernetes in spec.storage; remove this config";
const IDENTITY: &str =
    "broker ids follow from --brokers, or in Kubernetes from spec.brokers; remove this config";
const QUORUM: &str = "Milena has no metadata quorum; remove this config";
const LISTENERS: &str =
    "TLS and authentication are set in spec.listeners of the KafkaCluster; remove this config";
const TOKENS: &str = "delegation tokens are not supported; remove this config";
const AUTHORIZATION: &str =
    "authorization is set in spec.authorization of the KafkaCluster and in KafkaUsers; remove this config";
const AUTOMATIC: &str = "brokers choose this interval or size automatically; remove this config";
const PLUGIN: &str = "Milena cannot load Java classes; remove this config";

const fn refused(name: &'static str, why: &'static str) -> Refusal {
    Refusal { name, why }
}

/// The Kafka configs that are rejected with a specific reason.
pub(crate) const REFUSED: &[Refusal] = &[
    refused("add.partitions.to.txn.", AUTOMATIC),
    refused("advertised.listeners", ADDRESSES),
    refused("alter.config.policy.class.name", PLUGIN),
    refused("alter.log.dirs.replication.quota.window.", AUTOMATIC),
    refused("authorizer.class.name", AUTHORIZATION),
    refused("broker.heartbeat.interval.ms", QUORUM),
    refused("broker.id", IDENTITY),
    refused(
        "broker.rack",
        "the rack is the node's zone in Kubernetes, and in standalone mode it is set with --config broker.rack=a,b,c; \
         remove this config",
    ),
    refused("broker.session.timeout.ms", QUORUM),
    refused("client.quota.callback.class", PLUGIN),
    refused("config.providers", PLUGIN),
    refused("controller.", QUORUM),
    refused("cordoned.log.dirs", "log directories cannot be cordoned; remove this config"),
    refused("create.topic.policy.class.name", PLUGIN),
    refused("delegation.token.", TOKENS),
    refused("delete.records.purgatory.purge.interval.requests", AUTOMATIC),
    refused("early.start.listeners", ADDRESSES),
    refused(
        "follower.fetch.last.tiered.offset.enable",
        "a new replica always copies its leader's whole local log; remove this config",
    ),
    refused(
        "group.coordinator.rebalance.protocols",
        "all group protocols are always enabled; remove this config",
    ),
    refused("group.share.dlq.manager.class.name", PLUGIN),
    refused(
        "group.share.enable",
        "features are enabled automatically once every broker supports them; remove this config",
    ),
    refused("group.share.persister.class.name", PLUGIN),
    refused("initial.broker.registration.timeout.ms", QUORUM),
    refused("inter.broker.listener.name", ADDRESSES),
    refused("internal.metadata.", QUORUM),
    refused("kafka.metrics.", "metrics are at the HTTP endpoint /metrics; remove this config"),
    refused("listener.security.protocol.map", ADDRESSES),
    refused("listeners", ADDRESSES),
    refused("log.dir", DIRECTORY),
    refused("log.dir.failure.timeout.ms", AUTOMATIC),
    refused("log.dirs", DIRECTORY),
    refused("log.initial.task.delay.ms", AUTOMATIC),
    refused(
        "max.connections.per.ip.overrides",
        "max.connections.per.ip applies to every address; remove this config",
    ),
    refused("metadata.", QUORUM),
    refused("metric.reporters", "metrics are at the HTTP endpoint /metrics; remove this config"),
    refused("metrics.", "metrics are at the HTTP endpoint /metrics; remove this config"),
    refused("node.id", IDENTITY),
    refused("num.replica.alter.log.dirs.threads", AUTOMATIC),
    refused("offsets.topic.compression.codec", "coordinator records are not compressed; remove this config"),
    refused("principal.builder.class", PLUGIN),
    refused("process.roles", QUORUM),
    refused("quota.window.", AUTOMATIC),
    refused(
        "remote.",
        "tiered storage needs no plug-ins or thread pools here, only spec.objectStorage or --object-storage; remove this config",
    ),
    refused("replica.fetch.backoff.ms", AUTOMATIC),
    refused("replica.high.watermark.checkpoint.interval.ms", AUTOMATIC),
    refused("replica.socket.", AUTOMATIC),
    refused("replication.quota.window.", AUTOMATIC),
    refused("sasl.", LISTENERS),
    refused("security.", LISTENERS),
    refused("server.max.startup.time.ms", QUORUM),
    refused("socket.connection.setup.", AUTOMATIC),
    refused("ssl.", LISTENERS),
    refused("super.users", AUTHORIZATION),
    refused("telemetry.max.bytes", "client telemetry is not supported; remove this config"),
    refused("transaction.abort.timed.out.transaction.cleanup.interval.ms", AUTOMATIC),
    refused("transaction.remove.expired.transaction.cleanup.interval.ms", AUTOMATIC),
    refused("transaction.state.log.load.buffer.size", AUTOMATIC),
    refused("unclean.leader.election.interval.ms", AUTOMATIC),
    refused("zookeeper.", "Milena does not use ZooKeeper; remove this config"),
];

/// Returns the reason for rejecting the config `name`. The caller must first check that `name` is not a
/// supported config, because some supported configs start with a rejected prefix.
pub(super) fn refusal(table: &'static [Refusal], name: &str) -> Option<&'static Refusal> {
    table.iter().find(|refusal| match refusal.name.strip_suffix('.') {
        Some(_) => name.starts_with(refusal.name),
        None => name == refusal.name,
    })
}
