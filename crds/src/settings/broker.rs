//! Settings of brokers that work here, or that users commonly set and that do no harm, sorted by name.

use super::row::{
    BETWEEN_BROKERS, NO_KERBEROS, NO_LINGER, NO_POOLS, NO_PURGATORY, OFFLOADED, ONE_EXCHANGE, OWN_CHOICE,
    OWN_SIZE, any_int, between, inherited, int, long, setting, short,
};
use super::{Setting, SettingType};

/// The default of a topic setting: of its kind, with its default and its effect.
macro_rules! default_of {
    ($name:literal, $topic:literal) => {
        inherited($name, $topic, concat!("The default of ", $topic, " for topics that do not set it."))
    };
}

/// Settings of brokers, sorted by name.
pub const BROKER_SETTINGS: &[Setting] = &[
    setting(
        "allow.everyone.if.no.acl.found",
        SettingType::Bool,
        "false",
        "Where spec.authorization is set: let everybody do everything with a resource that no access control list names.",
    )
    .in_object(),
    setting(
        "auto.create.topics.enable",
        SettingType::Bool,
        "true",
        "Make a topic when a client asks for one that is not there.",
    )
    .high()
    .restart(),
    setting(
        "auto.leader.rebalance.enable",
        SettingType::Bool,
        "true",
        "Give leadership back to the first replica of each partition, once it is in sync again.",
    )
    .in_object()
    .high(),
    setting("background.threads", int(1), "10", "Threads for background work.")
        .high()
        .without_effect(NO_POOLS),
    default_of!("compression.gzip.level", "compression.gzip.level"),
    default_of!("compression.lz4.level", "compression.lz4.level"),
    default_of!("compression.type", "compression.type").high(),
    default_of!("compression.zstd.level", "compression.zstd.level"),
    setting(
        "connection.failed.authentication.delay.ms",
        int(0),
        "100",
        "A login that has failed is answered after this long.",
    )
    .low(),
    setting(
        "connections.max.idle.ms",
        long(i64::MIN),
        "600000",
        "A connection without a request for this long is closed.",
    )
    .restart(),
    setting(
        "connections.max.reauth.ms",
        long(0),
        "0",
        "After this long a client has to log in again, on the same connection; 0: when its token ends. A listener may have a \
         time of its own.",
    ),
    setting("controlled.shutdown.enable", SettingType::Bool, "true", "Move leadership away before a broker stops.")
        .restart()
        .default_only("brokers always do; leave it out"),
    setting(
        "default.replication.factor",
        int(1),
        "1",
        "Replicas of topics that are made without a number of replicas. In a KafkaCluster of three brokers and more: 3.",
    )
    .in_object(),
    setting("delete.topic.enable", SettingType::Bool, "true", "Let Kafka clients delete topics.").high().restart(),
    setting(
        "errors.deadletterqueue.auto.create.topics.enable",
        SettingType::Bool,
        "false",
        "Make a share group's dead-letter topic where it is not there.",
    ),
    setting(
        "errors.deadletterqueue.topic.name.prefix",
        SettingType::String,
        "dlq.",
        "What the names of dead-letter topics have to begin with; empty: anything.",
    ),
    setting("fetch.max.bytes", int(1024), "57671680", "Most bytes that one fetch request is answered with.")
        .restart(),
    setting("fetch.purgatory.purge.interval.requests", any_int(), "1000", "When waiting fetches are purged.")
        .restart()
        .without_effect(NO_PURGATORY),
    setting(
        "follower.replication.throttled.rate",
        long(0),
        "9223372036854775807",
        "Most bytes a second that a broker takes as a follower that is not in sync, of replicas which topics name in \
         follower.replication.throttled.replicas.",
    ),
    setting(
        "group.consumer.assignment.interval.ms",
        int(0),
        "1000",
        "Partitions of a group of the consumer protocol are shared out again only so long after the last time.",
    ),
    setting(
        "group.consumer.assignor.offload.enable",
        SettingType::Bool,
        "true",
        "Whether partitions are shared out in a thread of its own.",
    )
    .without_effect(OFFLOADED),
    setting(
        "group.consumer.assignors",
        SettingType::List(&["uniform", "range"]),
        "uniform,range",
        "Assignors that members of the consumer protocol (KIP-848) may ask for; the first is taken where none does.",
    )
    .restart(),
    setting(
        "group.consumer.heartbeat.interval.ms",
        int(1),
        "5000",
        "How often members of the consumer protocol are heard of.",
    )
    .restart(),
    setting(
        "group.consumer.max.assignment.interval.ms",
        int(0),
        "15000",
        "Longest consumer.assignment.interval.ms that a group may have.",
    )
    .in_object(),
    setting(
        "group.consumer.max.heartbeat.interval.ms",
        int(1),
        "15000",
        "Longest consumer.heartbeat.interval.ms that a group may have.",
    )
    .in_object(),
    setting(
        "group.consumer.max.session.timeout.ms",
        int(1),
        "60000",
        "Longest consumer.session.timeout.ms that a group may have.",
    )
    .in_object(),
    setting(
        "group.consumer.max.size",
        int(1),
        "2147483647",
        "Most members of a group of the consumer protocol.",
    )
    .restart(),
    setting(
        "group.consumer.migration.policy",
        SettingType::Enum(&["bidirectional", "upgrade", "downgrade", "disabled"]),
        "bidirectional",
        "Whether groups at work go over to the consumer protocol with the first member that speaks it, and back with \
         the last.",
    )
    .restart(),
    setting(
        "group.consumer.min.assignment.interval.ms",
        int(0),
        "0",
        "Shortest consumer.assignment.interval.ms that a group may have.",
    )
    .in_object(),
    setting(
        "group.consumer.min.heartbeat.interval.ms",
        int(1),
        "5000",
        "Shortest consumer.heartbeat.interval.ms that a group may have.",
    )
    .in_object(),
    setting(
        "group.consumer.min.session.timeout.ms",
        int(1),
        "45000",
        "Shortest consumer.session.timeout.ms that a group may have.",
    )
    .in_object(),
    setting(
        "group.consumer.regex.refresh.interval.ms",
        int(10_000),
        "600000",
        "How often topics are looked through for regular expressions that members subscribe to, though there are no new \
         ones.",
    )
    .restart(),
    setting(
        "group.consumer.session.timeout.ms",
        int(1),
        "45000",
        "A member of the consumer protocol that is not heard of for this long is given up.",
    )
    .restart(),
    setting(
        "group.coordinator.append.linger.ms",
        int(-1),
        "-1",
        "How long the coordinator collects records for one write.",
    )
    .in_object()
    .without_effect(NO_LINGER),
    setting("group.coordinator.background.threads", int(1), "2", "Threads for assignors and regular expressions.")
        .in_object()
        .without_effect(NO_POOLS),
    setting(
        "group.coordinator.cached.buffer.max.bytes",
        int(524_288),
        "1048588",
        "Largest buffer that the coordinator keeps.",
    )
    .without_effect(OWN_SIZE),
    setting("group.coordinator.threads", int(1), "4", "Threads of the group coordinator.")
        .in_object()
        .without_effect(NO_POOLS),
    setting(
        "group.initial.rebalance.delay.ms",
        int(0),
        "3000",
        "How long an empty group waits for more members before its first assignment.",
    )
    .restart(),
    setting(
        "group.max.session.timeout.ms",
        int(0),
        "1800000",
        "Longest session that a group member may ask for.",
    )
    .restart(),
    setting("group.max.size", int(1), "2147483647", "Most members of a group.").restart(),
    setting(
        "group.min.session.timeout.ms",
        int(0),
        "6000",
        "Shortest session that a group member may ask for.",
    )
    .restart(),
    setting(
        "group.share.assignment.interval.ms",
        int(0),
        "1000",
        "The default of share.assignment.interval.ms for groups that do not set it.",
    ),
    setting(
        "group.share.assignor.offload.enable",
        SettingType::Bool,
        "true",
        "The default of share.assignor.offload.enable for groups that do not set it.",
    )
    .internal()
    .without_effect(OWN_CHOICE),
    setting("group.share.assignors", SettingType::List(&["simple"]), "simple", "The assignor of share groups.")
        .in_object(),
    setting(
        "group.share.delivery.count.limit",
        between(2, 10),
        "5",
        "The default of share.delivery.count.limit for groups that do not set it.",
    )
    .in_object(),
    setting(
        "group.share.heartbeat.interval.ms",
        int(1),
        "5000",
        "The default of share.heartbeat.interval.ms for groups that do not set it.",
    )
    .in_object(),
    setting(
        "group.share.initialize.retry.interval.ms",
        int(1),
        "30000",
        "After this long a share group's coordinator asks again for a partition's state to be made.",
    )
    .in_object()
    .internal(),
    setting(
        "group.share.max.assignment.interval.ms",
        int(0),
        "15000",
        "Greatest share.assignment.interval.ms that a group may have.",
    )
    .in_object(),
    setting(
        "group.share.max.delivery.count.limit",
        between(5, 25),
        "10",
        "Greatest share.delivery.count.limit that a group may have.",
    )
    .in_object(),
    setting(
        "group.share.max.heartbeat.interval.ms",
        int(1),
        "15000",
        "Greatest share.heartbeat.interval.ms that a group may have.",
    )
    .in_object(),
    setting(
        "group.share.max.partition.max.record.locks",
        between(2_000, 10_000),
        "4000",
        "Greatest share.partition.max.record.locks that a group may have.",
    )
    .in_object(),
    setting(
        "group.share.max.record.lock.duration.ms",
        between(30_000, 3_600_000),
        "60000",
        "Greatest share.record.lock.duration.ms that a group may have.",
    )
    .in_object(),
    setting(
        "group.share.max.session.timeout.ms",
        int(1),
        "60000",
        "Greatest share.session.timeout.ms that a group may have.",
    )
    .in_object(),
    setting(
        "group.share.max.share.sessions",
        int(1),
        "2000",
        "Most share sessions that one broker keeps: one for each share consumer that fetches from it.",
    )
    .in_object(),
    setting("group.share.max.size", between(1, 1_000), "200", "Most members of a share group.").in_object(),
    setting(
        "group.share.min.assignment.interval.ms",
        int(0),
        "0",
        "Least share.assignment.interval.ms that a group may have.",
    )
    .in_object(),
    setting(
        "group.share.min.delivery.count.limit",
        between(2, 5),
        "2",
        "Least share.delivery.count.limit that a group may have.",
    )
    .in_object(),
    setting(
        "group.share.min.heartbeat.interval.ms",
        int(1),
        "5000",
        "Least share.heartbeat.interval.ms that a group may have.",
    )
    .in_object(),
    setting(
        "group.share.min.partition.max.record.locks",
        between(100, 2_000),
        "100",
        "Least share.partition.max.record.locks that a group may have.",
    )
    .in_object(),
    setting(
        "group.share.min.record.lock.duration.ms",
        between(1_000, 30_000),
        "15000",
        "Least share.record.lock.duration.ms that a group may have.",
    )
    .in_object(),
    setting(
        "group.share.min.session.timeout.ms",
        int(1),
        "45000",
        "Least share.session.timeout.ms that a group may have.",
    )
    .in_object(),
    setting(
        "group.share.partition.max.record.locks",
        between(100, 10_000),
        "2000",
        "The default of share.partition.max.record.locks for groups that do not set it.",
    )
    .in_object(),
    setting(
        "group.share.record.lock.duration.ms",
        between(1_000, 3_600_000),
        "30000",
        "The default of share.record.lock.duration.ms for groups that do not set it.",
    )
    .in_object(),
    setting(
        "group.share.session.timeout.ms",
        int(1),
        "45000",
        "The default of share.session.timeout.ms for groups that do not set it.",
    )
    .in_object(),
    setting(
        "group.streams.acceptable.recovery.lag",
        long(0),
        "10000",
        "The default of streams.acceptable.recovery.lag for groups that do not set it.",
    )
    .in_object()
    .internal(),
    setting(
        "group.streams.assignment.interval.ms",
        int(0),
        "1000",
        "The default of streams.assignment.interval.ms for groups that do not set it.",
    ),
    setting(
        "group.streams.assignor.offload.enable",
        SettingType::Bool,
        "true",
        "The default of streams.assignor.offload.enable for groups that do not set it.",
    )
    .internal()
    .without_effect(OWN_CHOICE),
    setting(
        "group.streams.assignors",
        SettingType::List(&["sticky"]),
        "sticky",
        "Assignors that Streams groups may name; the first is taken where a group names none.",
    )
    .in_object(),
    setting(
        "group.streams.heartbeat.interval.ms",
        int(1),
        "5000",
        "The default of streams.heartbeat.interval.ms for groups that do not set it.",
    )
    .in_object(),
    setting(
        "group.streams.initial.rebalance.delay.ms",
        int(0),
        "3000",
        "The default of streams.initial.rebalance.delay.ms for groups that do not set it.",
    )
    .in_object(),
    setting(
        "group.streams.max.assignment.interval.ms",
        int(0),
        "15000",
        "Greatest streams.assignment.interval.ms that a group may have.",
    )
    .in_object(),
    setting(
        "group.streams.max.heartbeat.interval.ms",
        int(1),
        "15000",
        "Greatest streams.heartbeat.interval.ms that a group may have.",
    )
    .in_object(),
    setting(
        "group.streams.max.session.timeout.ms",
        int(1),
        "60000",
        "Greatest streams.session.timeout.ms that a group may have.",
    )
    .in_object(),
    setting("group.streams.max.size", int(1), "2147483647", "Most members of a Streams group.").in_object(),
    setting(
        "group.streams.max.standby.replicas",
        int(0),
        "2",
        "Greatest streams.num.standby.replicas that a group may have.",
    )
    .in_object(),
    setting(
        "group.streams.max.warmup.replicas",
        int(0),
        "20",
        "Greatest streams.num.warmup.replicas that a group may have.",
    )
    .in_object()
    .internal(),
    setting(
        "group.streams.min.assignment.interval.ms",
        int(0),
        "0",
        "Least streams.assignment.interval.ms that a group may have.",
    )
    .in_object(),
    setting(
        "group.streams.min.heartbeat.interval.ms",
        int(1),
        "5000",
        "Least streams.heartbeat.interval.ms that a group may have.",
    )
    .in_object(),
    setting(
        "group.streams.min.session.timeout.ms",
        int(1),
        "45000",
        "Least streams.session.timeout.ms that a group may have.",
    )
    .in_object(),
    setting(
        "group.streams.min.task.offset.interval.ms",
        int(1),
        "15000",
        "Least streams.task.offset.interval.ms that a group may have.",
    )
    .in_object()
    .internal(),
    setting(
        "group.streams.num.standby.replicas",
        int(0),
        "0",
        "The default of streams.num.standby.replicas for groups that do not set it.",
    )
    .in_object(),
    setting(
        "group.streams.num.warmup.replicas",
        int(0),
        "2",
        "The default of streams.num.warmup.replicas for groups that do not set it.",
    )
    .in_object()
    .internal(),
    setting(
        "group.streams.rack.aware.assignment.tags",
        SettingType::List(&[]),
        "",
        "The default of streams.rack.aware.assignment.tags for groups that do not set it.",
    )
    .in_object()
    .low(),
    setting(
        "group.streams.session.timeout.ms",
        int(1),
        "45000",
        "The default of streams.session.timeout.ms for groups that do not set it.",
    )
    .in_object(),
    setting(
        "group.streams.task.offset.interval.ms",
        int(1),
        "60000",
        "The default of streams.task.offset.interval.ms for groups that do not set it.",
    )
    .in_object()
    .internal(),
    setting(
        "group.streams.topology.description.plugin.class",
        SettingType::Enum(&["", "org.apache.kafka.server.streams.InMemoryTopologyDescriptionPlugin"]),
        "",
        "With Kafka's plugin named here, coordinators keep the descriptions of Streams topologies in memory.",
    )
    .in_object(),
    setting(
        "leader.imbalance.check.interval.seconds",
        long(1),
        "300",
        "How often auto.leader.rebalance.enable looks at leadership.",
    )
    .in_object()
    .high(),
    setting(
        "leader.replication.throttled.rate",
        long(0),
        "9223372036854775807",
        "Most bytes a second that a broker sends to followers that are not in sync, of replicas which topics name in \
         leader.replication.throttled.replicas.",
    ),
    setting(
        "log.cleaner.backoff.ms",
        long(0),
        "15000",
        "Pause of the cleaner when nothing needs compaction; it looks once a second at most.",
    ),
    setting(
        "log.cleaner.dedupe.buffer.size",
        long(0),
        "134217728",
        "Memory of the cleaner's threads for keys, 24 bytes each. A log with more new keys is compacted in several passes.",
    ),
    default_of!("log.cleaner.delete.retention.ms", "delete.retention.ms"),
    setting("log.cleaner.enable", SettingType::Bool, "true", "Compact the topics whose cleanup.policy says so.")
        .restart(),
    setting(
        "log.cleaner.io.buffer.load.factor",
        SettingType::Double(0.0, 1.0),
        "0.9",
        "How full the memory for keys may get.",
    ),
    setting(
        "log.cleaner.io.buffer.size",
        int(0),
        "524288",
        "Memory of the cleaner's threads for reading and writing.",
    ),
    setting(
        "log.cleaner.io.max.bytes.per.second",
        SettingType::Double(0.0, f64::MAX),
        "1.7976931348623157E308",
        "Most bytes a second that the cleaner's threads read and write, together and on average.",
    ),
    default_of!("log.cleaner.max.compaction.lag.ms", "max.compaction.lag.ms"),
    default_of!("log.cleaner.min.cleanable.ratio", "min.cleanable.dirty.ratio"),
    default_of!("log.cleaner.min.compaction.lag.ms", "min.compaction.lag.ms"),
    setting("log.cleaner.threads", int(0), "1", "How many logs are compacted at a time."),
    default_of!("log.cleanup.policy", "cleanup.policy"),
    setting(
        "log.dir.reserved.bytes",
        long(-1),
        "-1",
        "Milena's own: what is kept free in each log directory for committed offsets, checkpoints and compaction. \
         Records of clients that would need it are refused (KAFKA_STORAGE_ERROR, which clients retry) until there is \
         more room. -1 stands for 5 % of the file system, at most 1 GiB; on the file system of a Kubernetes node, for that \
         beyond the 10 % or 15 % at which the kubelet evicts pods.",
    ),
    default_of!("log.flush.interval.messages", "flush.messages").high(),
    default_of!("log.flush.interval.ms", "flush.ms").high().unset(),
    setting(
        "log.flush.offset.checkpoint.interval.ms",
        int(0),
        "60000",
        "How often the recovery points are written down.",
    )
    .high()
    .restart(),
    setting(
        "log.flush.scheduler.interval.ms",
        long(0),
        "9223372036854775807",
        "How often logs are looked at for flush.ms, which takes its default from here too.",
    )
    .high()
    .restart(),
    setting(
        "log.flush.start.offset.checkpoint.interval.ms",
        int(0),
        "60000",
        "How often the log start offsets are written down.",
    )
    .high()
    .restart()
    .without_effect("log start offsets are written down together with the recovery points"),
    default_of!("log.index.interval.bytes", "index.interval.bytes"),
    default_of!("log.index.size.max.bytes", "segment.index.bytes"),
    default_of!("log.local.retention.bytes", "local.retention.bytes"),
    default_of!("log.local.retention.ms", "local.retention.ms"),
    default_of!("log.message.timestamp.after.max.ms", "message.timestamp.after.max.ms"),
    default_of!("log.message.timestamp.before.max.ms", "message.timestamp.before.max.ms"),
    default_of!("log.message.timestamp.type", "message.timestamp.type"),
    default_of!("log.preallocate", "preallocate"),
    default_of!("log.remote.copy.lag.bytes", "remote.copy.lag.bytes"),
    default_of!("log.remote.copy.lag.ms", "remote.copy.lag.ms"),
    default_of!("log.remote.storage.enable", "remote.storage.enable"),
    default_of!("log.retention.bytes", "retention.bytes").high(),
    setting("log.retention.check.interval.ms", long(1), "300000", "How often old segments are looked for.")
        .restart(),
    setting(
        "log.retention.hours",
        any_int(),
        "168",
        "The default of retention.ms, in hours, where neither minutes nor milliseconds are set.",
    )
    .high()
    .restart(),
    setting(
        "log.retention.minutes",
        any_int(),
        "",
        "The default of retention.ms, in minutes, where milliseconds are not set.",
    )
    .high()
    .restart()
    .unset(),
    default_of!("log.retention.ms", "retention.ms").high().unset(),
    setting(
        "log.roll.hours",
        int(1),
        "168",
        "The default of segment.ms, in hours, where milliseconds are not set.",
    )
    .high()
    .restart(),
    setting(
        "log.roll.jitter.hours",
        int(0),
        "0",
        "The default of segment.jitter.ms, in hours, where milliseconds are not set.",
    )
    .high()
    .restart(),
    default_of!("log.roll.jitter.ms", "segment.jitter.ms").high().unset(),
    default_of!("log.roll.ms", "segment.ms").high().unset(),
    default_of!("log.segment.bytes", "segment.bytes").high(),
    default_of!("log.segment.delete.delay.ms", "file.delete.delay.ms").high(),
    setting(
        "max.connection.creation.rate",
        int(0),
        "2147483647",
        "Most new connections a second to one broker.",
    )
    .without_effect("max.connections and max.connections.per.ip alone are looked at"),
    setting("max.connections", int(0), "2147483647", "Most connections to one broker."),
    setting(
        "max.connections.per.ip",
        int(0),
        "2147483647",
        "Most connections to one broker from one address.",
    ),
    default_of!("max.decompressed.message.bytes", "max.decompressed.message.bytes"),
    setting(
        "max.incremental.fetch.session.cache.slots",
        int(0),
        "1000",
        "Most fetch sessions that one broker keeps; consumers beyond it send full requests.",
    )
    .restart(),
    setting(
        "max.request.partition.size.limit",
        int(1),
        "2000",
        "Most partitions in one answer to DescribeTopicPartitions.",
    )
    .restart()
    .without_effect("an answer has room for every partition of the topics that it is about"),
    default_of!("message.max.bytes", "max.message.bytes").high(),
    setting(
        "milena.backup.interval.ms",
        long(100),
        "60000",
        "Interval between restore points. Each one uploads the new records of tiered topics, group offsets, configuration and ACLs.",
    ),
    setting(
        "milena.backup.retention.ms",
        long(0),
        "604800000",
        "How long restore points and their records are kept, including records that were deleted since. After an hour, one per hour is kept.",
    ),
    setting(
        "milena.deleted.topics.retention.ms",
        long(0),
        "86400000",
        "How long a topic that was deleted through Kubernetes or by a mirror can be brought back; 0: it goes at once. \
         Its logs go earlier where a disk needs the room. What Kafka clients delete goes at once.",
    ),
    setting(
        "milena.fetch.session.cache.partitions",
        int(0),
        "1000000",
        "Most partitions of all fetch sessions that one broker keeps, about 200 bytes each; consumers beyond it send full requests.",
    )
    .restart(),
    setting(
        "milena.fetch.tail.bytes",
        long(0),
        "4194304",
        "Memory for what was appended last.",
    )
    .without_effect("consumers at the ends of logs read the page cache"),
    setting(
        "milena.log.writeback.inflight.bytes",
        long(0),
        "1048576",
        "Appended records go to the disk early and steadily, so many bytes at a time: the more, the faster, and the \
         longer others wait for the disk; 0 leaves it to the kernel when they go.",
    ),
    setting(
        "milena.login.max.connections",
        int(1),
        "1000",
        "Most connections to one broker whose clients have not logged in yet. One more closes the oldest of them.",
    ),
    setting(
        "milena.login.timeout.ms",
        int(1),
        "30000",
        "A connection is closed whose client has not logged in within this time.",
    ),
    setting(
        "milena.max.share.version",
        between(0, 2),
        "2",
        "The highest level of share.version that is used: 0 switches share groups off, 1 their dead-letter topics. \
         kafka-features.sh sets it.",
    ),
    setting(
        "milena.max.streams.version",
        between(0, 1),
        "1",
        "The highest level of streams.version that is used: 0 switches Streams groups off. kafka-features.sh sets it.",
    ),
    setting(
        "milena.page.changes",
        SettingType::Bool,
        "false",
        "Let people change something on the page, with the rights that they have: produce records, make and alter topics, reset \
         groups. Without Kubernetes it is `true` while the page listens on loopback.",
    ),
    setting(
        "milena.page.hosts",
        SettingType::String,
        "",
        "Names by which browsers reach the page, with commas between them; addresses, localhost and the names of Services need \
         not be among them.",
    ),
    setting(
        "milena.queued.max.response.bytes",
        long(1),
        "67108864",
        "Most bytes of answers that wait in one broker's memory for their clients; beyond it no answer is begun, and clients that read nothing are disconnected. Records of fetches wait on disk.",
    )
    .restart(),
    setting(
        "milena.queued.max.unsent.bytes",
        long(1),
        "67108864",
        "What the system takes of the answers of all connections before it can send them: a new connection gets no more of it than an equal part, and no less than 16 KiB (see milena.socket.unsent.bytes).",
    ),
    setting(
        "milena.reassignment.max.bytes.per.second",
        long(1),
        "52428800",
        "What one broker sends at most to replicas that copy a whole log, because partitions move or a broker began on \
         an empty disk. What producers write meanwhile is sent on top, so that each catches up. \
         Moves by hand may have a limit of their own (kafka-reassign-partitions.sh --throttle).",
    ),
    setting(
        "milena.remote.delete.delay.ms",
        long(0),
        "3600000",
        "How long an object stays in the bucket after its manifest has ceased to name it.",
    ),
    setting(
        "milena.remote.segment.ms",
        long(1),
        "600000",
        "A segment of a tiered topic is closed so long after its first record, so that the bucket is never far behind.",
    ),
    setting(
        "milena.replica.silence.max.ms",
        long(500),
        "4000",
        "A follower of which its leader has heard nothing for this long, and that is behind for as long, leaves the ISR \
         where min.insync.replicas others are left; otherwise replica.lag.time.max.ms counts.",
    ),
    setting(
        "milena.request.progress.ms",
        long(1),
        "30000",
        "A request that has begun to arrive is given up, and its connection closed, where less than 64 KiB of it (or its rest) come in so long: it holds memory that others wait for.",
    ),
    setting(
        "milena.socket.unsent.bytes",
        int(0),
        "262144",
        "Most bytes that the system takes of a connection's answers before it can send them; 0: as many as it likes, which is some megabytes for each client that reads slowly. All connections together: milena.queued.max.unsent.bytes.",
    ),
    default_of!("min.insync.replicas", "min.insync.replicas").high(),
    setting("num.io.threads", int(1), "8", "Threads for requests.").high().without_effect(NO_POOLS),
    setting("num.network.threads", int(1), "3", "Threads for connections.").high().without_effect(NO_POOLS),
    setting(
        "num.partitions",
        int(1),
        "1",
        "Partitions of topics that are made without a number of partitions.",
    )
    .restart(),
    setting("num.recovery.threads.per.data.dir", int(1), "2", "Threads that open logs at the start.")
        .high()
        .without_effect(NO_POOLS),
    setting("num.replica.fetchers", int(1), "1", "Fetchers of a follower for each leader.")
        .high()
        .without_effect(ONE_EXCHANGE),
    setting(
        "offset.metadata.max.bytes",
        int(0),
        "4096",
        "Longest text that a consumer may store with an offset.",
    )
    .high()
    .restart(),
    setting(
        "offsets.commit.timeout.ms",
        int(1),
        "5000",
        "How long a commit of offsets waits to be replicated.",
    )
    .high()
    .restart(),
    setting(
        "offsets.load.buffer.size",
        int(1),
        "5242880",
        "Bytes that are read at once when the offsets of groups are loaded.",
    )
    .high()
    .restart()
    .without_effect(OWN_SIZE),
    setting(
        "offsets.retention.check.interval.ms",
        long(1),
        "600000",
        "How often forgotten offsets are looked for.",
    )
    .high()
    .restart(),
    setting(
        "offsets.retention.minutes",
        int(1),
        "10080",
        "How long offsets are kept after a group became empty.",
    )
    .high()
    .restart(),
    setting(
        "offsets.topic.num.partitions",
        int(1),
        "50",
        "Partitions of __consumer_offsets when it is made; not to be changed later.",
    )
    .high()
    .restart(),
    setting(
        "offsets.topic.replication.factor",
        short(1),
        "3",
        "Replicas of __consumer_offsets when it is made.",
    )
    .high()
    .restart(),
    setting(
        "offsets.topic.segment.bytes",
        int(1),
        "104857600",
        "segment.bytes of __consumer_offsets when it is made.",
    )
    .high()
    .restart(),
    setting(
        "producer.id.expiration.check.interval.ms",
        int(1),
        "600000",
        "How often idempotent producers to forget are looked for.",
    )
    .low()
    .restart(),
    setting(
        "producer.id.expiration.ms",
        int(1),
        "86400000",
        "An idempotent producer that sent nothing for this long is forgotten.",
    )
    .low(),
    setting(
        "producer.purgatory.purge.interval.requests",
        any_int(),
        "1000",
        "When waiting writes are purged.",
    )
    .restart()
    .without_effect(NO_PURGATORY),
    setting(
        "queued.max.request.bytes",
        long(-1),
        "-1",
        "Most bytes of requests in hand in one broker; -1 is a quarter of the memory that it may use.",
    )
    .restart(),
    setting("queued.max.requests", int(1), "500", "Most requests that wait for a thread.")
        .high()
        .restart()
        .without_effect(NO_POOLS),
    setting("remote.fetch.max.wait.ms", int(1), "500", "How long a fetch waits for records from the bucket."),
    setting("remote.list.offsets.request.timeout.ms", long(1), "30000", "How long a search by time waits for the bucket."),
    setting(
        "remote.log.index.file.cache.total.size.bytes",
        long(1),
        "1073741824",
        "Most bytes of indexes and records from the bucket that a broker keeps on its disk.",
    ),
    setting("remote.log.manager.copier.thread.pool.size", int(1), "10", "Most segments that a broker copies at a time."),
    setting(
        "remote.log.manager.copy.max.bytes.per.second",
        long(1),
        "9223372036854775807",
        "Most bytes a second that a broker copies to the bucket.",
    ),
    setting(
        "remote.log.manager.fetch.max.bytes.per.second",
        long(1),
        "9223372036854775807",
        "Most bytes a second that a broker reads from the bucket for consumers.",
    ),
    setting("remote.log.manager.task.interval.ms", long(1), "30000", "How often segments to copy or delete are looked for.")
        .restart(),
    setting("remote.log.reader.threads", int(1), "10", "Most reads from the bucket that a broker has under way.").restart(),
    setting("remote.log.storage.system.enable", SettingType::Bool, "false", "Whether there is tiered storage.")
        .restart()
        .without_effect("spec.objectStorage, or --object-storage, switches it on"),
    setting(
        "replica.alter.log.dirs.io.max.bytes.per.second",
        long(0),
        "9223372036854775807",
        "Most bytes a second that a broker copies from one of its log directories to another.",
    ),
    setting(
        "replica.fetch.max.bytes",
        int(0),
        "1048576",
        "Most bytes of one partition that a follower fetches at once.",
    )
    .restart(),
    setting("replica.fetch.min.bytes", any_int(), "1", "Least bytes that a follower's fetch waits for.")
        .high()
        .restart()
        .without_effect(ONE_EXCHANGE),
    setting(
        "replica.fetch.response.max.bytes",
        int(0),
        "10485760",
        "Most bytes that a follower fetches at once.",
    )
    .restart(),
    setting("replica.fetch.wait.max.ms", any_int(), "500", "How long a follower's fetch waits.")
        .high()
        .restart()
        .without_effect(ONE_EXCHANGE),
    setting(
        "replica.lag.time.max.ms",
        long(i64::MIN),
        "30000",
        "A follower that has not caught up for this long leaves the ISR.",
    )
    .high()
    .restart(),
    setting(
        "replica.selector.class",
        SettingType::Enum(&[
            "org.apache.kafka.common.replica.LeaderSelector",
            "org.apache.kafka.common.replica.RackAwareReplicaSelector",
        ]),
        "org.apache.kafka.common.replica.LeaderSelector",
        "Which replica consumers read from: the leader, or one in their own rack that is in sync. Where it is not set and \
         the zones of clients are known, spec.zones.readNearby decides.",
    )
    .in_object(),
    setting("request.timeout.ms", any_int(), "30000", "How long a broker waits for another.")
        .high()
        .restart()
        .without_effect("each exchange between brokers has a time limit of its own"),
    setting(
        "sasl.kerberos.min.time.before.relogin",
        long(i64::MIN),
        "60000",
        "Pause between two logins by Kerberos.",
    )
    .without_effect(NO_KERBEROS),
    setting(
        "sasl.kerberos.ticket.renew.jitter",
        SettingType::Double(f64::MIN, f64::MAX),
        "0.05",
        "Random part of the time at which Kerberos tickets are renewed.",
    )
    .without_effect(NO_KERBEROS),
    setting(
        "sasl.kerberos.ticket.renew.window.factor",
        SettingType::Double(f64::MIN, f64::MAX),
        "0.8",
        "After which part of its life a Kerberos ticket is renewed.",
    )
    .without_effect(NO_KERBEROS),
    setting(
        "sasl.server.max.receive.size",
        int(0),
        "524288",
        "Longest message of a login in bytes: a token may be long.",
    ),
    setting(
        "security.inter.broker.protocol",
        SettingType::Enum(BETWEEN_BROKERS),
        "",
        "How records go from broker to broker: in plain text, or encrypted. Left out: encrypted where a listener for clients \
         is. Brokers prove their identity to each other with either.",
    )
    .unset()
    .restart(),
    setting(
        "share.coordinator.append.linger.ms",
        int(-1),
        "-1",
        "How long the coordinator collects records for one write.",
    )
    .in_object()
    .without_effect(NO_LINGER),
    setting(
        "share.coordinator.cached.buffer.max.bytes",
        int(524_288),
        "1048588",
        "Largest buffer that the coordinator keeps.",
    )
    .without_effect(OWN_SIZE),
    setting(
        "share.coordinator.cold.partition.snapshot.interval.ms",
        int(1),
        "300000",
        "How often the state of idle share partitions is written again, so that old records can go.",
    )
    .restart()
    .internal(),
    setting(
        "share.coordinator.load.buffer.size",
        int(1),
        "5242880",
        "Bytes that are read at once when share state is loaded.",
    )
    .in_object()
    .without_effect(OWN_SIZE),
    setting(
        "share.coordinator.snapshot.update.records.per.snapshot",
        between(0, 500),
        "500",
        "After so many changes a share partition's whole state is written.",
    )
    .restart(),
    setting("share.coordinator.state.topic.compression.codec", any_int(), "0", "Codec of __share_group_state.")
        .in_object()
        .without_effect("the records of coordinators are not compressed"),
    setting(
        "share.coordinator.state.topic.min.isr",
        short(1),
        "2",
        "min.insync.replicas of __share_group_state when it is made.",
    )
    .high()
    .restart(),
    setting(
        "share.coordinator.state.topic.num.partitions",
        int(1),
        "50",
        "Partitions of __share_group_state when it is made; not to be changed later.",
    )
    .high()
    .restart(),
    setting(
        "share.coordinator.state.topic.prune.interval.ms",
        int(1),
        "300000",
        "How often records of __share_group_state that nothing needs are deleted.",
    )
    .restart()
    .internal(),
    setting(
        "share.coordinator.state.topic.replication.factor",
        short(1),
        "3",
        "Replicas of __share_group_state when it is made.",
    )
    .high()
    .restart(),
    setting(
        "share.coordinator.state.topic.segment.bytes",
        int(1),
        "104857600",
        "segment.bytes of __share_group_state when it is made.",
    )
    .high()
    .restart(),
    setting("share.coordinator.threads", int(1), "1", "Threads of the share coordinator.")
        .in_object()
        .without_effect(NO_POOLS),
    setting(
        "share.coordinator.write.timeout.ms",
        int(1),
        "5000",
        "How long a change of share state waits to be replicated.",
    )
    .high()
    .restart(),
    setting(
        "share.fetch.purgatory.purge.interval.requests",
        any_int(),
        "1000",
        "When waiting share fetches are purged.",
    )
    .in_object()
    .without_effect(NO_PURGATORY),
    setting(
        "socket.listen.backlog.size",
        int(1),
        "50",
        "Connections that the system holds before they are accepted.",
    )
    .restart()
    .without_effect("the size that the operating system chooses is used"),
    setting(
        "socket.receive.buffer.bytes",
        int(-1),
        "-1",
        "The system's receive buffer of a connection; -1 is what the system chooses, which grows with the connection. Connections to come have it.",
    )
    .in_object()
    .high(),
    setting("socket.request.max.bytes", int(1), "104857600", "Largest request that is read.")
        .high()
        .restart(),
    setting(
        "socket.send.buffer.bytes",
        int(-1),
        "-1",
        "The system's send buffer of a connection; -1 is what the system chooses, which grows with the connection. Connections to come have it.",
    )
    .in_object()
    .high(),
    setting("transaction.max.timeout.ms", int(1), "900000", "Longest time that a transaction may ask for.")
        .high()
        .restart(),
    setting(
        "transaction.partition.verification.enable",
        SettingType::Bool,
        "true",
        "Check that a partition belongs to the transaction in which it is written to.",
    )
    .low(),
    setting(
        "transaction.state.log.min.isr",
        int(1),
        "2",
        "min.insync.replicas of __transaction_state when it is made.",
    )
    .high()
    .restart(),
    setting(
        "transaction.state.log.num.partitions",
        int(1),
        "50",
        "Partitions of __transaction_state when it is made.",
    )
    .high()
    .restart(),
    setting(
        "transaction.state.log.replication.factor",
        short(1),
        "3",
        "Replicas of __transaction_state when it is made.",
    )
    .high()
    .restart(),
    setting(
        "transaction.state.log.segment.bytes",
        int(1),
        "104857600",
        "segment.bytes of __transaction_state when it is made.",
    )
    .high()
    .restart(),
    setting(
        "transaction.two.phase.commit.enable",
        SettingType::Bool,
        "false",
        "Let producers leave it to a coordinator of their own when their transactions end: those have no time limit (KIP-939).",
    )
    .low()
    .restart(),
    setting(
        "transactional.id.expiration.ms",
        int(1),
        "604800000",
        "A transactional id without a transaction for this long is forgotten.",
    )
    .high()
    .restart(),
    default_of!("unclean.leader.election.enable", "unclean.leader.election.enable").high(),
    setting(
        "unstable.api.versions.enable",
        SettingType::Bool,
        "false",
        "Offer versions of requests that Apache Kafka may still change: InitProducerId 6, which two-phase commits need.",
    )
    .high()
    .restart(),
    setting(
        "unstable.feature.versions.enable",
        SettingType::Bool,
        "false",
        "Offer levels of features that Apache Kafka may still change.",
    )
    .internal()
    .restart()
    .without_effect("no feature has such a level here"),
];
