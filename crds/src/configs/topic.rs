//! All topic configs of Kafka 4.4, and Confluent's configs for schema validation.

use super::row::{
    CLEANUP, COMPRESSION, GZIP, HOUR, LZ4, MINUTE, TIMESTAMP, ZSTD, between, int, long, same, setting,
};
use super::{Setting, SettingType, Synonym};

/// The schema subject naming strategy in which the subject is TOPIC-key or TOPIC-value.
pub(crate) const TOPIC_NAME_STRATEGY: &str = "io.confluent.kafka.serializers.subject.TopicNameStrategy";
/// The schema subject naming strategy in which the subject is the full name of the record's type.
pub const RECORD_NAME_STRATEGY: &str = "io.confluent.kafka.serializers.subject.RecordNameStrategy";
/// The schema subject naming strategy in which the subject is the topic, a hyphen, and the full name of the
/// record's type.
pub const TOPIC_RECORD_NAME_STRATEGY: &str = "io.confluent.kafka.serializers.subject.TopicRecordNameStrategy";

const STRATEGY: SettingType =
    SettingType::Enum(&[TOPIC_NAME_STRATEGY, RECORD_NAME_STRATEGY, TOPIC_RECORD_NAME_STRATEGY]);

/// All topic configs, sorted by name.
pub const TOPIC_SETTINGS: &[Setting] = &[
    setting(
        "cleanup.policy",
        SettingType::List(CLEANUP),
        "delete",
        "Cleanup policy for old records: `delete` removes segments past the retention, and `compact` keeps the \
         latest record per key. Both can be combined. An empty list keeps everything.",
    )
    .from(&[same("log.cleanup.policy")]),
    setting(
        "compression.gzip.level",
        GZIP,
        "-1",
        "Compression level if compression.type is gzip; -1 is gzip's default.",
    )
    .from(&[same("compression.gzip.level")]),
    setting("compression.lz4.level", LZ4, "9", "Compression level if compression.type is lz4.")
        .from(&[same("compression.lz4.level")]),
    setting(
        "compression.type",
        SettingType::Enum(COMPRESSION),
        "producer",
        "Compression codec on disk. `producer` keeps the producer's codec, which is cheapest.",
    )
    .from(&[same("compression.type")]),
    setting("compression.zstd.level", ZSTD, "3", "Compression level if compression.type is zstd.")
        .from(&[same("compression.zstd.level")]),
    // Apache Kafka lacks the `confluent.*` configs, so DescribeConfigs lists them only if they are set. Tools
    // that copy topic configs would otherwise send them to Apache Kafka.
    setting(
        "confluent.key.schema.validation",
        SettingType::Bool,
        "false",
        "Reject records whose key lacks the id of a schema registered under its subject in the cluster's \
         registry.",
    )
    .internal(),
    setting("confluent.key.subject.name.strategy", STRATEGY, TOPIC_NAME_STRATEGY, "How the schema registry subject for record keys is named.")
        .internal(),
    setting(
        "confluent.value.schema.validation",
        SettingType::Bool,
        "false",
        "Reject records whose value lacks the id of a schema registered under its subject in the cluster's \
         registry.",
    )
    .internal(),
    setting("confluent.value.subject.name.strategy", STRATEGY, TOPIC_NAME_STRATEGY, "How the schema registry subject for record values is named.")
        .internal(),
    setting(
        "delete.retention.ms",
        long(0),
        "86400000",
        "How long a compacted topic keeps tombstones. A consumer that reads the whole log within this time sees \
         every deletion.",
    )
    .from(&[same("log.cleaner.delete.retention.ms")]),
    setting(
        "errors.deadletterqueue.group.enable",
        SettingType::Bool,
        "false",
        "Let share groups use this topic as their dead-letter topic.",
    ),
    setting(
        "file.delete.delay.ms",
        long(0),
        "60000",
        "Delay before the file of a deleted segment is removed from disk.",
    )
    .from(&[same("log.segment.delete.delay.ms")]),
    setting(
        "flush.messages",
        long(1),
        "9223372036854775807",
        "Sync to disk after this many records; 1 syncs every write. A partition whose in-sync replicas do not span \
         two zones syncs every write anyway, unless milena.acks.mode is kafka.",
    )
    .from(&[same("log.flush.interval.messages")]),
    setting("flush.ms", long(0), "9223372036854775807", "Sync records to disk after at most this time.")
        .from(&[same("log.flush.interval.ms"), same("log.flush.scheduler.interval.ms")]),
    setting(
        "follower.replication.throttled.replicas",
        SettingType::ThrottledReplicas,
        "",
        "Replicas that are throttled on the follower side, as partition:broker, or * for all.",
    ),
    setting(
        "index.interval.bytes",
        int(0),
        "4096",
        "Bytes of records between index entries. Lower values let reads start closer to their offset but make \
         indexes larger.",
    )
    .from(&[same("log.index.interval.bytes")]),
    setting(
        "leader.replication.throttled.replicas",
        SettingType::ThrottledReplicas,
        "",
        "Replicas that are throttled on the leader side, as partition:broker, or * for all.",
    ),
    setting(
        "local.retention.bytes",
        long(-2),
        "-2",
        "Size of a tiered partition that is kept on the broker's disk; -2 means retention.bytes.",
    )
    .from(&[same("log.local.retention.bytes")]),
    setting(
        "local.retention.ms",
        long(-2),
        "-2",
        "How long a tiered topic's records are kept on the broker's disk; -2 means retention.ms.",
    )
    .from(&[same("log.local.retention.ms")]),
    setting(
        "max.compaction.lag.ms",
        long(1),
        "9223372036854775807",
        "Maximum time that a record stays uncompacted.",
    )
    .from(&[same("log.cleaner.max.compaction.lag.ms")]),
    setting(
        "max.decompressed.message.bytes",
        between(1, 2_147_483_639),
        "2147483639",
        "Maximum size of a record in a compressed batch, after decompression.",
    )
    .from(&[same("max.decompressed.message.bytes")]),
    setting(
        "max.message.bytes",
        int(0),
        "1048588",
        "Maximum size of a record batch, after compression and including its header.",
    )
    .from(&[same("message.max.bytes")]),
    setting(
        "message.timestamp.after.max.ms",
        long(0),
        "3600000",
        "How far a producer's record timestamp may be ahead of the broker's clock.",
    )
    .from(&[same("log.message.timestamp.after.max.ms")]),
    setting(
        "message.timestamp.before.max.ms",
        long(0),
        "9223372036854775807",
        "How far a producer's record timestamp may be behind the broker's clock.",
    )
    .from(&[same("log.message.timestamp.before.max.ms")]),
    setting(
        "message.timestamp.type",
        SettingType::Enum(TIMESTAMP),
        "CreateTime",
        "Whether record timestamps are set by the producer (`CreateTime`) or by the broker on append \
         (`LogAppendTime`).",
    )
    .from(&[same("log.message.timestamp.type")]),
    setting(
        "milena.acks.mode",
        SettingType::Enum(&["durable", "kafka"]),
        "durable",
        "When a write is acknowledged. `durable` treats acks=1 as acks=all, and syncs every write to disk unless \
         the in-sync replicas span two zones. `kafka` does neither, so a leader change or a power loss can lose \
         acknowledged records.",
    )
    .from(&[same("milena.acks.mode")])
    .internal(),
    setting(
        "milena.replica.skip.history",
        SettingType::Enum(&["moves", "moves-and-rebuilds", "never"]),
        "moves",
        "When a new replica skips the records that the bucket has. The partition then keeps only its last 2 minutes \
         on disk. `moves` covers new brokers, drains and requested reassignments, and `moves-and-rebuilds` also \
         replaced volumes. Applies only to tiered, uncompacted topics whose local retention is below their retention.",
    )
    .from(&[same("milena.replica.skip.history")])
    .internal(),
    setting(
        "milena.replication.transport",
        SettingType::Enum(&["direct", "object-storage"]),
        "direct",
        "How records travel between zones: from broker to broker (`direct`), or through the cluster's bucket \
         (`object-storage`), which avoids cross-zone charges and adds several hundred milliseconds of latency.",
    )
    .from(&[same("milena.replication.transport")])
    .internal(),
    setting(
        "milena.retention.mode",
        SettingType::Enum(&["durable", "kafka"]),
        "durable",
        "How retention.ms treats a segment whose records had expired over an hour before they were written. \
         `durable` counts from the write, so that consumers can read replayed records. `kafka` counts from the \
         records' timestamps, so the next retention check deletes them.",
    )
    .from(&[same("milena.retention.mode")])
    .internal(),
    setting(
        "min.cleanable.dirty.ratio",
        SettingType::Double(0.0, 1.0),
        "0.5",
        "Minimum uncompacted fraction of a log at which it is compacted.",
    )
    .from(&[same("log.cleaner.min.cleanable.ratio")]),
    setting("min.compaction.lag.ms", long(0), "0", "Minimum time that a record stays uncompacted.")
        .from(&[same("log.cleaner.min.compaction.lag.ms")]),
    setting(
        "min.insync.replicas",
        int(1),
        "1",
        "Minimum number of replicas that must have a record before it is acknowledged. With fewer in-sync \
         replicas, writes are rejected. It applies to acks=all, and to acks=1 unless milena.acks.mode is kafka.",
    )
    .from(&[same("min.insync.replicas")]),
    setting(
        "preallocate",
        SettingType::Bool,
        "false",
        "Allocate a segment's full size on disk at its first write. Unused space is released when the segment is \
         rolled.",
    )
    .from(&[same("log.preallocate")]),
    setting(
        "remote.copy.lag.bytes",
        long(-1),
        "-1",
        "A closed segment is uploaded once this many bytes follow it, or when remote.copy.lag.ms is reached; -1 \
         means local.retention.bytes.",
    )
    .from(&[same("log.remote.copy.lag.bytes")]),
    setting(
        "remote.copy.lag.ms",
        long(-1),
        "0",
        "A closed segment is uploaded once its last record is this old, or when remote.copy.lag.bytes is reached; \
         -1 means local.retention.ms.",
    )
    .from(&[same("log.remote.copy.lag.ms")]),
    setting(
        "remote.log.copy.disable",
        SettingType::Bool,
        "false",
        "Stop uploading to the bucket. Uploaded records remain readable.",
    ),
    setting(
        "remote.log.delete.on.disable",
        SettingType::Bool,
        "false",
        "Allow turning off remote.storage.enable, and delete the topic's data in the bucket when it is turned \
         off. A compacted topic keeps its records in the bucket.",
    ),
    setting("remote.storage.enable", SettingType::Bool, "false", "Keep closed segments in the cluster's bucket.")
        .from(&[same("log.remote.storage.enable")]),
    setting(
        "retention.bytes",
        long(i64::MIN),
        "-1",
        "Maximum size of a partition before its oldest segments are deleted; -1 means no limit.",
    )
    .from(&[same("log.retention.bytes")]),
    setting("retention.ms", long(-1), "604800000", "How long records are kept; -1 means forever.").from(&[
        same("log.retention.ms"),
        Synonym { name: "log.retention.minutes", unit: MINUTE },
        Synonym { name: "log.retention.hours", unit: HOUR },
    ]),
    setting(
        "segment.bytes",
        int(1_048_576),
        "1073741824",
        "Size of a segment file. Retention deletes whole segments, so smaller segments make it more precise.",
    )
    .from(&[same("log.segment.bytes")]),
    setting(
        "segment.index.bytes",
        int(4),
        "10485760",
        "Maximum size of a segment's index. A full index rolls the segment.",
    )
    .from(&[same("log.index.size.max.bytes")]),
    setting(
        "segment.jitter.ms",
        long(0),
        "0",
        "Maximum random jitter subtracted from segment.ms, so that many partitions do not roll at once.",
    )
    .from(&[same("log.roll.jitter.ms"), Synonym { name: "log.roll.jitter.hours", unit: HOUR }]),
    setting("segment.ms", long(1), "604800000", "A segment is rolled after this time even if it is not full.")
        .from(&[same("log.roll.ms"), Synonym { name: "log.roll.hours", unit: HOUR }]),
    setting(
        "unclean.leader.election.enable",
        SettingType::Bool,
        "false",
        "As a last resort, elect a replica that may lack acknowledged records. Each such election is reported.",
    )
    .from(&[same("unclean.leader.election.enable")]),
];
