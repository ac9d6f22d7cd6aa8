//! Broker configs that are supported, or that are commonly set and harmless.

use super::row::{
    AUTO_OFFLOADED, AUTO_SIZED, INTER_BROKER_PROTOCOLS, NO_KERBEROS, NO_LINGER, NO_POOLS, NO_PURGATORY,
    OFFLOADED, STREAMING_REPLICATION, any_int, between, inherited, int, long, setting, short,
};
use super::{Setting, SettingType};

/// Defines the broker config that supplies a topic config's default. It inherits the type, default and
/// effect.
macro_rules! default_of {
    ($name:literal, $topic:literal) => {
        inherited($name, $topic, concat!("The default of ", $topic, " for topics that do not set it."))
    };
}

const PRICE: SettingType = SettingType::Double(0.0, 1_000_000.0);

/// All broker configs, sorted by name.
pub const BROKER_SETTINGS: &[Setting] = &[
    setting(
        "allow.everyone.if.no.acl.found",
        SettingType::Bool,
        "false",
        "If spec.authorization is set, allow all operations on resources that have no ACL.",
    )
    .in_object(),
    setting(
        "auto.create.topics.enable",
        SettingType::Bool,
        "true",
        "Create a topic automatically when a client requests one that does not exist.",
    )
    .high()
    .restart(),
    setting(
        "auto.leader.rebalance.enable",
        SettingType::Bool,
        "true",
        "Return leadership to each partition's preferred replica once it is in sync again, and at the \
         end of a reassignment.",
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
        "Delay before responding to a failed authentication.",
    )
    .low(),
    setting(
        "connections.max.idle.ms",
        long(i64::MIN),
        "600000",
        "Idle connections are closed after this time.",
    )
    .restart(),
    setting(
        "connections.max.reauth.ms",
        long(0),
        "0",
        "Time after which a client must re-authenticate on its connection; 0 means when its token expires. A \
         listener can override it.",
    ),
    setting("controlled.shutdown.enable", SettingType::Bool, "true", "Move leadership away before a broker stops.")
        .restart()
        .default_only("controlled shutdown is always enabled; remove this config"),
    setting(
        "default.replication.factor",
        int(1),
        "1",
        "Replication factor of topics that specify none. Existing topics rise to it. The default is the number of \
         brokers, up to 3.",
    )
    .in_object(),
    setting("delete.topic.enable", SettingType::Bool, "true", "Let Kafka clients delete topics.").high().restart(),
    setting(
        "errors.deadletterqueue.auto.create.topics.enable",
        SettingType::Bool,
        "false",
        "Create a share group's dead-letter topic if it does not exist.",
    ),
    setting(
        "errors.deadletterqueue.topic.name.prefix",
        SettingType::String,
        "dlq.",
        "Required prefix of dead-letter topic names; empty allows any name.",
    ),
    setting("fetch.max.bytes", int(1024), "57671680", "Maximum size of a fetch response.")
        .restart(),
    setting(
        "fetch.purgatory.purge.interval.requests",
        any_int(),
        "1000",
        "Purge interval of the fetch purgatory.",
    )
    .restart()
    .without_effect(NO_PURGATORY),
    setting(
        "follower.replication.throttled.rate",
        long(0),
        "9223372036854775807",
        "Maximum bytes per second that a broker receives for out-of-sync replicas listed in \
         follower.replication.throttled.replicas.",
    ),
    setting(
        "group.consumer.assignment.interval.ms",
        int(0),
        "1000",
        "Minimum interval between assignments in a consumer protocol group.",
    ),
    setting(
        "group.consumer.assignor.offload.enable",
        SettingType::Bool,
        "true",
        "Whether the assignor runs in a background thread.",
    )
    .without_effect(OFFLOADED),
    setting(
        "group.consumer.assignors",
        SettingType::List(&["uniform", "range"]),
        "uniform,range",
        "Assignors that consumer protocol (KIP-848) members can request. The first is the default.",
    )
    .restart(),
    setting(
        "group.consumer.heartbeat.interval.ms",
        int(1),
        "5000",
        "Heartbeat interval of consumer protocol members.",
    )
    .restart(),
    setting(
        "group.consumer.max.assignment.interval.ms",
        int(0),
        "15000",
        "Maximum consumer.assignment.interval.ms that a group can set.",
    )
    .in_object(),
    setting(
        "group.consumer.max.heartbeat.interval.ms",
        int(1),
        "15000",
        "Maximum consumer.heartbeat.interval.ms that a group can set.",
    )
    .in_object(),
    setting(
        "group.consumer.max.session.timeout.ms",
        int(1),
        "60000",
        "Maximum consumer.session.timeout.ms that a group can set.",
    )
    .in_object(),
    setting(
        "group.consumer.max.size",
        int(1),
        "2147483647",
        "Maximum number of members in a consumer protocol group.",
    )
    .restart(),
    setting(
        "group.consumer.migration.policy",
        SettingType::Enum(&["bidirectional", "upgrade", "downgrade", "disabled"]),
        "bidirectional",
        "Whether an active group is upgraded when its first consumer protocol member joins, and downgraded \
         when the last one leaves.",
    )
    .restart(),
    setting(
        "group.consumer.min.assignment.interval.ms",
        int(0),
        "0",
        "Minimum consumer.assignment.interval.ms that a group can set.",
    )
    .in_object(),
    setting(
        "group.consumer.min.heartbeat.interval.ms",
        int(1),
        "5000",
        "Minimum consumer.heartbeat.interval.ms that a group can set.",
    )
    .in_object(),
    setting(
        "group.consumer.min.session.timeout.ms",
        int(1),
        "45000",
        "Minimum consumer.session.timeout.ms that a group can set.",
    )
    .in_object(),
    setting(
        "group.consumer.regex.refresh.interval.ms",
        int(10_000),
        "600000",
        "Interval at which regex subscriptions are re-evaluated even if there are no new topics.",
    )
    .restart(),
    setting(
        "group.consumer.session.timeout.ms",
        int(1),
        "45000",
        "A consumer protocol member is removed if it sends no heartbeat for this long.",
    )
    .restart(),
    setting(
        "group.coordinator.append.linger.ms",
        int(-1),
        "-1",
        "How long the coordinator accumulates records before a write.",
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
        "Maximum size of a buffer that the group coordinator keeps for reuse.",
    )
    .without_effect(AUTO_SIZED),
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
        "Maximum session timeout that a group member can request.",
    )
    .restart(),
    setting("group.max.size", int(1), "2147483647", "Maximum number of members in a group.").restart(),
    setting(
        "group.min.session.timeout.ms",
        int(0),
        "6000",
        "Minimum session timeout that a group member can request.",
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
    .without_effect(AUTO_OFFLOADED),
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
        "Interval at which the group coordinator retries initializing a share partition's state.",
    )
    .in_object()
    .internal(),
    setting(
        "group.share.max.assignment.interval.ms",
        int(0),
        "15000",
        "Maximum share.assignment.interval.ms that a group can set.",
    )
    .in_object(),
    setting(
        "group.share.max.delivery.count.limit",
        between(5, 25),
        "10",
        "Maximum share.delivery.count.limit that a group can set.",
    )
    .in_object(),
    setting(
        "group.share.max.heartbeat.interval.ms",
        int(1),
        "15000",
        "Maximum share.heartbeat.interval.ms that a group can set.",
    )
    .in_object(),
    setting(
        "group.share.max.partition.max.record.locks",
        between(2_000, 10_000),
        "4000",
        "Maximum share.partition.max.record.locks that a group can set.",
    )
    .in_object(),
    setting(
        "group.share.max.record.lock.duration.ms",
        between(30_000, 3_600_000),
        "60000",
        "Maximum share.record.lock.duration.ms that a group can set.",
    )
    .in_object(),
    setting(
        "group.share.max.session.timeout.ms",
        int(1),
        "60000",
        "Maximum share.session.timeout.ms that a group can set.",
    )
    .in_object(),
    setting(
        "group.share.max.share.sessions",
        int(1),
        "2000",
        "Maximum number of share sessions per broker. Each share consumer that fetches from the broker uses one.",
    )
    .in_object(),
    setting("group.share.max.size", between(1, 1_000), "200", "Maximum number of members in a share group.").in_object(),
    setting(
        "group.share.min.assignment.interval.ms",
        int(0),
        "0",
        "Minimum share.assignment.interval.ms that a group can set.",
    )
    .in_object(),
    setting(
        "group.share.min.delivery.count.limit",
        between(2, 5),
        "2",
        "Minimum share.delivery.count.limit that a group can set.",
    )
    .in_object(),
    setting(
        "group.share.min.heartbeat.interval.ms",
        int(1),
        "5000",
        "Minimum share.heartbeat.interval.ms that a group can set.",
    )
    .in_object(),
    setting(
        "group.share.min.partition.max.record.locks",
        between(100, 2_000),
        "100",
        "Minimum share.partition.max.record.locks that a group can set.",
    )
    .in_object(),
    setting(
        "group.share.min.record.lock.duration.ms",
        between(1_000, 30_000),
        "15000",
        "Minimum share.record.lock.duration.ms that a group can set.",
    )
    .in_object(),
    setting(
        "group.share.min.session.timeout.ms",
        int(1),
        "45000",
        "Minimum share.session.timeout.ms that a group can set.",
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
    .without_effect(AUTO_OFFLOADED),
    setting(
        "group.streams.assignors",
        SettingType::List(&["sticky"]),
        "sticky",
        "Assignors that Streams groups can use. The first is the default.",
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
        "Maximum streams.assignment.interval.ms that a group can set.",
    )
    .in_object(),
    setting(
        "group.streams.max.heartbeat.interval.ms",
        int(1),
        "15000",
        "Maximum streams.heartbeat.interval.ms that a group can set.",
    )
    .in_object(),
    setting(
        "group.streams.max.session.timeout.ms",
        int(1),
        "60000",
        "Maximum streams.session.timeout.ms that a group can set.",
    )
    .in_object(),
    setting("group.streams.max.size", int(1), "2147483647", "Maximum number of members in a Streams group.").in_object(),
    setting(
        "group.streams.max.standby.replicas",
        int(0),
        "2",
        "Maximum streams.num.standby.replicas that a group can set.",
    )
    .in_object(),
    setting(
        "group.streams.max.warmup.replicas",
        int(0),
        "20",
        "Maximum streams.num.warmup.replicas that a group can set.",
    )
    .in_object()
    .internal(),
    setting(
        "group.streams.min.assignment.interval.ms",
        int(0),
        "0",
        "Minimum streams.assignment.interval.ms that a group can set.",
    )
    .in_object(),
    setting(
        "group.streams.min.heartbeat.interval.ms",
        int(1),
        "5000",
        "Minimum streams.heartbeat.interval.ms that a group can set.",
    )
    .in_object(),
    setting(
        "group.streams.min.session.timeout.ms",
        int(1),
        "45000",
        "Minimum streams.session.timeout.ms that a group can set.",
    )
    .in_object(),
    setting(
        "group.streams.min.task.offset.interval.ms",
        int(1),
        "15000",
        "Minimum streams.task.offset.interval.ms that a group can set.",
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
        "If set to Kafka's in-memory plugin, coordinators keep Streams topology descriptions in memory.",
    )
    .in_object(),
    setting(
        "leader.imbalance.check.interval.seconds",
        long(1),
        "300",
        "Interval between leadership checks for auto.leader.rebalance.enable. The election at the end of a \
         reassignment does not wait for it.",
    )
    .in_object()
    .high(),
    setting(
        "leader.replication.throttled.rate",
        long(0),
        "9223372036854775807",
        "Maximum bytes per second that a broker sends to out-of-sync replicas listed in \
         leader.replication.throttled.replicas.",
    ),
    setting(
        "log.cleaner.backoff.ms",
        long(0),
        "15000",
        "How long the cleaner sleeps when nothing needs compaction. It checks at most once per second.",
    ),
    setting(
        "log.cleaner.dedupe.buffer.size",
        long(0),
        "134217728",
        "Total memory of the cleaner threads for deduplication, at 24 bytes per key. A log with more new keys is \
         compacted in several passes.",
    ),
    default_of!("log.cleaner.delete.retention.ms", "delete.retention.ms"),
    setting(
        "log.cleaner.enable",
        SettingType::Bool,
        "true",
        "Compact topics whose cleanup.policy includes compact.",
    )
    .restart(),
    setting(
        "log.cleaner.io.buffer.load.factor",
        SettingType::Double(0.0, 1.0),
        "0.9",
        "Maximum load factor of the deduplication buffer.",
    ),
    setting(
        "log.cleaner.io.buffer.size",
        int(0),
        "524288",
        "Total memory of the cleaner threads for I/O buffers.",
    ),
    setting(
        "log.cleaner.io.max.bytes.per.second",
        SettingType::Double(0.0, f64::MAX),
        "1.7976931348623157E308",
        "Maximum average bytes per second that all cleaner threads read and write.",
    ),
    default_of!("log.cleaner.max.compaction.lag.ms", "max.compaction.lag.ms"),
    default_of!("log.cleaner.min.cleanable.ratio", "min.cleanable.dirty.ratio"),
    default_of!("log.cleaner.min.compaction.lag.ms", "min.compaction.lag.ms"),
    setting("log.cleaner.threads", int(0), "1", "Number of logs that are compacted concurrently."),
    default_of!("log.cleanup.policy", "cleanup.policy"),
    setting(
        "log.dir.reserved.bytes",
        long(-1),
        "-1",
        "Milena-specific: space reserved in each log directory for committed offsets, checkpoints and compaction. \
         Produce requests that would use it fail with the retriable KAFKA_STORAGE_ERROR until space is freed. -1 \
         means 5% of the file system, at most 1 GiB. On a Kubernetes node's file system, -1 adds that to the \
         kubelet's eviction threshold of 10% or 15%.",
    ),
    default_of!("log.flush.interval.messages", "flush.messages").high(),
    default_of!("log.flush.interval.ms", "flush.ms").high().unset(),
    setting(
        "log.flush.offset.checkpoint.interval.ms",
        int(0),
        "60000",
        "Interval between checkpoints of the recovery points.",
    )
    .high()
    .restart(),
    setting(
        "log.flush.scheduler.interval.ms",
        long(0),
        "9223372036854775807",
        "Interval at which logs are checked against flush.ms. Also the fallback default of flush.ms.",
    )
    .high()
    .restart(),
    setting(
        "log.flush.start.offset.checkpoint.interval.ms",
        int(0),
        "60000",
        "Interval between checkpoints of the log start offsets.",
    )
    .high()
    .restart()
    .without_effect("log start offsets are checkpointed together with the recovery points"),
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
    setting("log.retention.check.interval.ms", long(1), "300000", "Interval between checks for expired segments.")
        .restart(),
    setting(
        "log.retention.hours",
        any_int(),
        "168",
        "The default of retention.ms, in hours, if neither log.retention.minutes nor log.retention.ms is set.",
    )
    .high()
    .restart(),
    setting(
        "log.retention.minutes",
        any_int(),
        "",
        "The default of retention.ms, in minutes, if log.retention.ms is not set.",
    )
    .high()
    .restart()
    .unset(),
    default_of!("log.retention.ms", "retention.ms").high().unset(),
    setting(
        "log.roll.hours",
        int(1),
        "168",
        "The default of segment.ms, in hours, if log.roll.ms is not set.",
    )
    .high()
    .restart(),
    setting(
        "log.roll.jitter.hours",
        int(0),
        "0",
        "The default of segment.jitter.ms, in hours, if log.roll.jitter.ms is not set.",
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
        "Maximum new client connections per second per broker. Further connections wait.",
    ),
    setting("max.connections", int(0), "2147483647", "Maximum number of connections per broker."),
    setting(
        "max.connections.per.ip",
        int(0),
        "2147483647",
        "Maximum number of connections per broker from one IP address.",
    ),
    default_of!("max.decompressed.message.bytes", "max.decompressed.message.bytes"),
    setting(
        "max.incremental.fetch.session.cache.slots",
        int(0),
        "1000",
        "Maximum number of fetch sessions per broker. Further consumers send full fetch requests.",
    )
    .restart(),
    setting(
        "max.request.partition.size.limit",
        int(1),
        "2000",
        "Maximum number of partitions in a DescribeTopicPartitions response.",
    )
    .restart()
    .without_effect("DescribeTopicPartitions always returns all partitions of a topic"),
    default_of!("message.max.bytes", "max.message.bytes").high(),
    default_of!("milena.acks.mode", "milena.acks.mode").high(),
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
        "How long restore points stay in the bucket, with their records, even if those were deleted from the \
         topic since. Of the restore points older than an hour, one per hour is kept.",
    ),
    setting(
        "milena.connection.creation.rate.per.ip",
        SettingType::List(&[]),
        "",
        "IP quotas: new connections per second per broker, as ADDRESS=RATE items. The address * is the default.",
    ),
    setting(
        "milena.deleted.topics.retention.ms",
        long(0),
        "86400000",
        "How long a deleted topic can be restored; 0 deletes it immediately. Its logs are deleted earlier if a \
         disk needs the space, or if Kafka clients delete more than 10,000 partitions in that time.",
    ),
    setting(
        "milena.disk.failover.enable",
        SettingType::Bool,
        "true",
        "In Kubernetes, probe the volumes. A broker whose volume hangs, or is much slower than the others, gives up \
         its leaderships and leaves the ISRs.",
    ),
    setting(
        "milena.fetch.session.cache.partitions",
        int(0),
        "1000000",
        "Maximum number of partitions in all fetch sessions of a broker, at about 200 bytes each. Further \
         consumers send full fetch requests. Unused capacity caches the partitions of such requests.",
    )
    .restart(),
    setting(
        "milena.fetch.tail.bytes",
        long(0),
        "4194304",
        "Cache size for recently appended records.",
    )
    .without_effect("recent records are served from the operating system's page cache"),
    setting(
        "milena.log.scrub.interval.ms",
        long(0),
        "604800000",
        "Longest interval at which each segment and its indexes are verified. A topic with a short retention is \
         verified more often. 0 disables the scan, but damage that a read finds is still repaired.",
    ),
    setting(
        "milena.log.scrub.max.bytes.per.second",
        long(65536),
        "16777216",
        "Maximum rate at which a broker reads segments to verify them, also for `milena topics verify`.",
    ),
    setting(
        "milena.log.writeback.inflight.bytes",
        long(0),
        "268435456",
        "Maximum bytes per disk that the broker has asked the kernel to write out early, before any fsync. \
         The broker uses more than 1 MiB only if that raises the throughput. 0 leaves writeback to the kernel.",
    ),
    setting(
        "milena.login.max.connections",
        int(1),
        "1000",
        "Number of unauthenticated connections per broker above which those that are silent for 5 seconds are \
         closed. Logins that make progress are not interrupted.",
    ),
    setting(
        "milena.login.timeout.ms",
        int(1),
        "30000",
        "A connection is closed if its client does not authenticate within this time.",
    ),
    setting(
        "milena.max.share.version",
        between(0, 2),
        "2",
        "Maximum level of share.version: 0 disables share groups, and 1 disables their dead-letter topics. \
         kafka-features.sh sets it.",
    ),
    setting(
        "milena.max.streams.version",
        between(0, 1),
        "1",
        "Maximum level of streams.version: 0 disables Streams groups. kafka-features.sh sets it.",
    ),
    setting(
        "milena.page.changes",
        SettingType::Bool,
        "false",
        "Allow changes in the web console, subject to the user's ACLs: producing and deleting records, managing \
         topics, groups, schemas and access. In standalone mode it is `true` if the console listens on loopback.",
    ),
    setting(
        "milena.page.hosts",
        SettingType::String,
        "",
        "Comma-separated host names under which browsers reach the web console. IP addresses, localhost and \
         Service names are always allowed.",
    ),
    setting(
        "milena.price.bucket.get",
        PRICE,
        "0.0004",
        "Price of 1,000 GET requests to the bucket, for cost estimates. The default is the AWS list price in US dollars.",
    ),
    setting("milena.price.bucket.put", PRICE, "0.005", "Price of 1,000 PUT requests to the bucket, for cost estimates."),
    setting(
        "milena.price.cross.zone",
        PRICE,
        "0.02",
        "Price of 1 GiB that crosses zones, for cost estimates. It is the sum of the sender's and the receiver's charge.",
    ),
    setting(
        "milena.queued.max.response.bytes",
        long(1),
        "67108864",
        "Bytes of unread responses in a broker's memory. At the limit, fetches are sent from disk, and large \
         responses wait. Heartbeats and Metadata for up to 2,000 partitions never wait.",
    )
    .restart(),
    setting(
        "milena.queued.max.unsent.bytes",
        long(1),
        "67108864",
        "Total unsent response bytes that the kernel buffers for all connections. A new connection gets at most \
         an equal share, and at least 16 KiB (see milena.socket.unsent.bytes).",
    ),
    setting(
        "milena.reassignment.max.bytes.per.second",
        long(1),
        "52428800",
        "Maximum rate at which a broker sends existing records to replicas that copy a whole log, for a \
         reassignment or after a start on an empty disk. A broker receives at most twice this rate from all \
         leaders together. Newly produced records do not count, so every replica catches up. \
         Manual reassignments can set their own limit (kafka-reassign-partitions.sh --throttle).",
    ),
    setting(
        "milena.remote.delete.delay.ms",
        long(0),
        "3600000",
        "How long an object stays in the bucket after it is removed from its manifest.",
    ),
    setting(
        "milena.remote.segment.ms",
        long(1),
        "600000",
        "A tiered topic's segment is rolled this long after its first record. Unless this is set, a slow partition's \
         segment stays open for up to a day while restore points save its records.",
    ),
    setting(
        "milena.replica.silence.max.ms",
        long(500),
        "4000",
        "A follower that has been both unresponsive and behind for this long is removed from the ISR if \
         min.insync.replicas replicas remain in it. Otherwise replica.lag.time.max.ms applies.",
    ),
    default_of!("milena.replica.skip.history", "milena.replica.skip.history"),
    default_of!("milena.replication.transport", "milena.replication.transport"),
    setting(
        "milena.replication.transport.linger.ms",
        between(1, 5000),
        "250",
        "Maximum time for which a broker collects records of `object-storage` topics before it writes them to the \
         bucket as one object. A shorter time lowers latency and needs more requests.",
    ),
    setting(
        "milena.replication.transport.retention.ms",
        between(100, 86_400_000),
        "60000",
        "Minimum time for which an object that carried records between zones stays in the bucket.",
    ),
    setting(
        "milena.replication.transport.timeout.ms",
        between(1, 600_000),
        "2000",
        "Time in which the bucket must complete a write or read for an `object-storage` topic. Otherwise, the broker \
         falls back to direct replication. Keep it below a third of the producers' request timeout.",
    ),
    setting(
        "milena.request.progress.ms",
        long(1),
        "30000",
        "Time in which a client must send the next 64 KiB of a request that it has begun. Otherwise, the \
         broker closes the connection, because the request holds memory that others need.",
    ),
    setting(
        "milena.restore.without.authorization",
        SettingType::Bool,
        "false",
        "Allow restoring or copying a cluster that enforced ACLs into a cluster without authorization, in which every \
         client can read everything.",
    ),
    default_of!("milena.retention.mode", "milena.retention.mode"),
    setting(
        "milena.socket.unsent.bytes",
        int(0),
        "262144",
        "Maximum unsent response bytes that the kernel buffers per connection. 0 uses the kernel's default, which \
         is several megabytes per slow client. milena.queued.max.unsent.bytes limits the total.",
    ),
    default_of!("min.insync.replicas", "min.insync.replicas").high(),
    setting("num.io.threads", int(1), "8", "Threads for requests.").high().without_effect(NO_POOLS),
    setting("num.network.threads", int(1), "3", "Threads for connections.").high().without_effect(NO_POOLS),
    setting(
        "num.partitions",
        int(1),
        "1",
        "Default partition count of new topics.",
    )
    .restart(),
    setting("num.recovery.threads.per.data.dir", int(1), "2", "Threads that open logs at startup.")
        .high()
        .without_effect(NO_POOLS),
    setting("num.replica.fetchers", int(1), "1", "Number of replica fetchers per leader.")
        .high()
        .without_effect(STREAMING_REPLICATION),
    setting(
        "offset.metadata.max.bytes",
        int(0),
        "4096",
        "Maximum size of the metadata of a committed offset.",
    )
    .high()
    .restart(),
    setting(
        "offsets.commit.timeout.ms",
        int(1),
        "5000",
        "How long an offset commit waits for replication.",
    )
    .high()
    .restart(),
    setting(
        "offsets.load.buffer.size",
        int(1),
        "5242880",
        "Read buffer size for loading group offsets.",
    )
    .high()
    .restart()
    .without_effect(AUTO_SIZED),
    setting(
        "offsets.retention.check.interval.ms",
        long(1),
        "600000",
        "Interval between checks for expired offsets.",
    )
    .high()
    .restart(),
    setting(
        "offsets.retention.minutes",
        int(1),
        "10080",
        "How long offsets are kept after a group became empty. If unset, the most recently active groups keep them longer.",
    )
    .high()
    .restart(),
    setting(
        "offsets.topic.num.partitions",
        int(1),
        "50",
        "Partition count of __consumer_offsets at creation. Do not change it afterward.",
    )
    .high()
    .restart(),
    setting(
        "offsets.topic.replication.factor",
        short(1),
        "3",
        "Replication factor to which __consumer_offsets and _schemas rise, capped at the number of brokers.",
    )
    .high()
    .restart(),
    setting(
        "offsets.topic.segment.bytes",
        int(1),
        "104857600",
        "segment.bytes of __consumer_offsets at creation.",
    )
    .high()
    .restart(),
    setting(
        "producer.id.expiration.check.interval.ms",
        int(1),
        "600000",
        "Interval between checks for expired producer ids.",
    )
    .low()
    .restart(),
    setting(
        "producer.id.expiration.ms",
        int(1),
        "86400000",
        "A producer id expires after this long without a write.",
    )
    .low(),
    setting(
        "producer.purgatory.purge.interval.requests",
        any_int(),
        "1000",
        "Purge interval of the produce purgatory.",
    )
    .restart()
    .without_effect(NO_PURGATORY),
    setting(
        "queued.max.request.bytes",
        long(-1),
        "-1",
        "Maximum bytes of in-flight requests per broker; -1 means a quarter of the broker's memory limit.",
    )
    .restart(),
    setting("queued.max.requests", int(1), "500", "Maximum number of requests that wait for a thread.")
        .high()
        .restart()
        .without_effect(NO_POOLS),
    setting("remote.fetch.max.wait.ms", int(1), "500", "How long a fetch waits for records from the bucket."),
    setting(
        "remote.list.offsets.request.timeout.ms",
        long(1),
        "30000",
        "How long an offset lookup by timestamp waits for the bucket.",
    ),
    setting(
        "remote.log.index.file.cache.total.size.bytes",
        long(1),
        "1073741824",
        "Maximum size of a broker's disk cache for indexes and records from the bucket.",
    ),
    setting(
        "remote.log.manager.copier.thread.pool.size",
        int(1),
        "10",
        "Maximum number of concurrent segment uploads per broker.",
    ),
    setting(
        "remote.log.manager.copy.max.bytes.per.second",
        long(1),
        "9223372036854775807",
        "Maximum bytes per second that a broker copies to the bucket.",
    ),
    setting(
        "remote.log.manager.fetch.max.bytes.per.second",
        long(1),
        "9223372036854775807",
        "Maximum bytes per second that a broker reads from the bucket for consumers.",
    ),
    setting(
        "remote.log.manager.task.interval.ms",
        long(1),
        "30000",
        "Interval between checks for segments to upload or delete.",
    )
    .restart(),
    setting("remote.log.reader.threads", int(1), "10", "Maximum number of concurrent bucket reads per broker.").restart(),
    setting("remote.log.storage.system.enable", SettingType::Bool, "false", "Whether tiered storage is enabled.")
        .restart()
        .without_effect("tiered storage is enabled by spec.objectStorage or --object-storage"),
    setting(
        "replica.alter.log.dirs.io.max.bytes.per.second",
        long(0),
        "9223372036854775807",
        "Maximum bytes per second that a broker copies from one of its log directories to another.",
    ),
    setting(
        "replica.fetch.max.bytes",
        int(0),
        "1048576",
        "Maximum bytes per partition in a follower fetch.",
    )
    .restart(),
    setting("replica.fetch.min.bytes", any_int(), "1", "Minimum bytes that a follower's fetch waits for.")
        .high()
        .restart()
        .without_effect(STREAMING_REPLICATION),
    setting(
        "replica.fetch.response.max.bytes",
        int(0),
        "10485760",
        "Maximum total bytes in a follower fetch.",
    )
    .restart(),
    setting("replica.fetch.wait.max.ms", any_int(), "500", "How long a follower's fetch waits.")
        .high()
        .restart()
        .without_effect(STREAMING_REPLICATION),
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
        "Which replica consumers fetch from: the leader, or an in-sync replica in their own rack. If it is not \
         set and client zones are known, spec.zones.readNearby decides.",
    )
    .in_object(),
    setting("request.timeout.ms", any_int(), "30000", "Timeout of inter-broker requests.")
        .high()
        .restart()
        .without_effect("each inter-broker request has its own timeout"),
    setting(
        "sasl.kerberos.min.time.before.relogin",
        long(i64::MIN),
        "60000",
        "Minimum interval between Kerberos ticket refresh attempts.",
    )
    .without_effect(NO_KERBEROS),
    setting(
        "sasl.kerberos.ticket.renew.jitter",
        SettingType::Double(f64::MIN, f64::MAX),
        "0.05",
        "Random jitter added to the renewal time of Kerberos tickets.",
    )
    .without_effect(NO_KERBEROS),
    setting(
        "sasl.kerberos.ticket.renew.window.factor",
        SettingType::Double(f64::MIN, f64::MAX),
        "0.8",
        "Fraction of its lifetime after which a Kerberos ticket is renewed.",
    )
    .without_effect(NO_KERBEROS),
    setting(
        "sasl.server.max.receive.size",
        int(0),
        "524288",
        "Maximum size of a SASL message, in bytes. Tokens can be large.",
    ),
    setting(
        "security.inter.broker.protocol",
        SettingType::Enum(INTER_BROKER_PROTOCOLS),
        "",
        "Whether replication traffic is plaintext or encrypted. By default it is encrypted if any client listener \
         is. Brokers authenticate each other in both cases.",
    )
    .unset()
    .restart(),
    setting(
        "share.coordinator.append.linger.ms",
        int(-1),
        "-1",
        "How long the coordinator accumulates records before a write.",
    )
    .in_object()
    .without_effect(NO_LINGER),
    setting(
        "share.coordinator.cached.buffer.max.bytes",
        int(524_288),
        "1048588",
        "Maximum size of a buffer that the share coordinator keeps for reuse.",
    )
    .without_effect(AUTO_SIZED),
    setting(
        "share.coordinator.cold.partition.snapshot.interval.ms",
        int(1),
        "300000",
        "Interval between snapshots of idle share partitions, which allow old records to be deleted.",
    )
    .restart()
    .internal(),
    setting(
        "share.coordinator.load.buffer.size",
        int(1),
        "5242880",
        "Read buffer size for loading share state.",
    )
    .in_object()
    .without_effect(AUTO_SIZED),
    setting(
        "share.coordinator.snapshot.update.records.per.snapshot",
        between(0, 500),
        "500",
        "Number of updates between snapshots of a share partition's state.",
    )
    .restart(),
    setting("share.coordinator.state.topic.compression.codec", any_int(), "0", "Codec of __share_group_state.")
        .in_object()
        .without_effect("coordinator records are not compressed"),
    setting(
        "share.coordinator.state.topic.min.isr",
        short(1),
        "2",
        "min.insync.replicas of __share_group_state at creation. If it is not set, the topic uses the cluster's default.",
    )
    .high()
    .restart(),
    setting(
        "share.coordinator.state.topic.num.partitions",
        int(1),
        "50",
        "Partition count of __share_group_state at creation. Do not change it afterward.",
    )
    .high()
    .restart(),
    setting(
        "share.coordinator.state.topic.prune.interval.ms",
        int(1),
        "300000",
        "Interval at which obsolete records of __share_group_state are deleted.",
    )
    .restart()
    .internal(),
    setting(
        "share.coordinator.state.topic.replication.factor",
        short(1),
        "3",
        "Replication factor to which __share_group_state rises, capped at the number of brokers.",
    )
    .high()
    .restart(),
    setting(
        "share.coordinator.state.topic.segment.bytes",
        int(1),
        "104857600",
        "segment.bytes of __share_group_state at creation.",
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
        "How long the share coordinator waits for a write to __share_group_state to be replicated.",
    )
    .high()
    .restart(),
    setting(
        "share.fetch.purgatory.purge.interval.requests",
        any_int(),
        "1000",
        "Purge interval of the share fetch purgatory.",
    )
    .in_object()
    .without_effect(NO_PURGATORY),
    setting(
        "socket.listen.backlog.size",
        int(1),
        "4096",
        "Length of a client listener's accept queue. The kernel caps it at net.core.somaxconn. Kafka's default is 50.",
    )
    .restart(),
    setting(
        "socket.receive.buffer.bytes",
        int(-1),
        "-1",
        "Socket receive buffer (SO_RCVBUF) of new connections; -1 lets the kernel tune it.",
    )
    .in_object()
    .high(),
    setting("socket.request.max.bytes", int(1), "104857600", "Maximum size of a request.")
        .high()
        .restart(),
    setting(
        "socket.send.buffer.bytes",
        int(-1),
        "-1",
        "Socket send buffer (SO_SNDBUF) of new connections; -1 lets the kernel tune it.",
    )
    .in_object()
    .high(),
    setting(
        "transaction.max.timeout.ms",
        int(1),
        "900000",
        "Maximum transaction timeout that a producer can request.",
    )
    .high()
    .restart(),
    setting(
        "transaction.partition.verification.enable",
        SettingType::Bool,
        "true",
        "Verify that a partition was added to a transaction before accepting its records.",
    )
    .low(),
    setting(
        "transaction.state.log.min.isr",
        int(1),
        "2",
        "min.insync.replicas of __transaction_state at creation. If it is not set, the topic uses the cluster's default.",
    )
    .high()
    .restart(),
    setting(
        "transaction.state.log.num.partitions",
        int(1),
        "50",
        "Partition count of __transaction_state at creation.",
    )
    .high()
    .restart(),
    setting(
        "transaction.state.log.replication.factor",
        short(1),
        "3",
        "Replication factor to which __transaction_state rises, capped at the number of brokers.",
    )
    .high()
    .restart(),
    setting(
        "transaction.state.log.segment.bytes",
        int(1),
        "104857600",
        "segment.bytes of __transaction_state at creation.",
    )
    .high()
    .restart(),
    setting(
        "transaction.two.phase.commit.enable",
        SettingType::Bool,
        "false",
        "Allow producers to take part in an external two-phase commit. Such transactions have no timeout \
         (KIP-939).",
    )
    .low()
    .restart(),
    setting(
        "transactional.id.expiration.ms",
        int(1),
        "604800000",
        "A transactional id expires after this long without a transaction.",
    )
    .high()
    .restart(),
    default_of!("unclean.leader.election.enable", "unclean.leader.election.enable").high(),
    setting(
        "unstable.api.versions.enable",
        SettingType::Bool,
        "false",
        "Advertise API versions that Apache Kafka may still change: InitProducerId v6, which two-phase commit \
         needs.",
    )
    .high()
    .restart(),
    setting(
        "unstable.feature.versions.enable",
        SettingType::Bool,
        "false",
        "Advertise feature levels that Apache Kafka may still change.",
    )
    .internal()
    .restart()
    .without_effect("Milena has no unstable feature levels"),
];
