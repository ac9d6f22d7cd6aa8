//! The settings of one topic: its own, the broker's defaults, Kafka's defaults.

use std::time::Duration;

use milena_crds::{partition::PartitionState, settings, settings::Config};
use milena_records::{Codec, Compression, TimestampType};
use milena_storage::{LogConfig, TierConfig};

use super::{
    BrokerConfig,
    values::{Millionths, Typed, Values},
};
use crate::Throttled;

/// What appends, reads and retention of a topic go by.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct TopicConfig {
    /// Longest batch in bytes (`max.message.bytes`).
    pub max_message_bytes: usize,
    /// Longest record of a compressed batch in bytes (`max.decompressed.message.bytes`).
    pub max_decompressed_record_bytes: usize,
    /// Whether share groups may write dead letters to it (`errors.deadletterqueue.group.enable`).
    pub takes_dead_letters: bool,
    /// `min.insync.replicas`.
    pub min_in_sync: MinInSync,
    /// Codec that batches are stored with, and its level; none: that of the producer.
    pub compression: Option<Codec>,
    /// Whether records carry the producer's time or that of the append.
    pub timestamp_type: TimestampType,
    /// How far before now a record's time may lie, in milliseconds.
    pub timestamp_before_max_ms: i64,
    /// How far after now a record's time may lie, in milliseconds.
    pub timestamp_after_max_ms: i64,
    /// Replicas whose sending is throttled (`leader.replication.throttled.replicas`).
    pub throttled_leaders: Throttled,
    /// Replicas whose fetching is throttled (`follower.replication.throttled.replicas`).
    pub throttled_followers: Throttled,
    /// What keys and values have to carry; none where any record is taken.
    pub schemas: Option<SchemaDemands>,
    /// What goes to object storage, and when.
    pub tier: TierConfig,
    /// What the log goes by.
    pub log: LogConfig,
}

impl TopicConfig {
    /// The settings in force for a topic with these settings of its own.
    pub fn resolve(broker: &BrokerConfig, own: &Config) -> TopicConfig {
        let settings = Effective { broker: &broker.values, own };
        let timestamp_type = match settings.get::<String>("message.timestamp.type").as_str() {
            "LogAppendTime" => TimestampType::LogAppendTime,
            _ => TimestampType::CreateTime,
        };
        let cleanup: String = settings.get("cleanup.policy");
        let cleans = |policy: &str| cleanup.split(',').any(|part| part.trim() == policy);
        TopicConfig {
            max_message_bytes: settings.get("max.message.bytes"),
            max_decompressed_record_bytes: settings.get("max.decompressed.message.bytes"),
            takes_dead_letters: settings.get("errors.deadletterqueue.group.enable"),
            min_in_sync: MinInSync::resolve(broker, own),
            compression: settings.codec(),
            timestamp_type,
            timestamp_before_max_ms: settings.get("message.timestamp.before.max.ms"),
            timestamp_after_max_ms: settings.get("message.timestamp.after.max.ms"),
            throttled_leaders: Throttled::read(
                &settings.get::<String>("leader.replication.throttled.replicas"),
            ),
            throttled_followers: Throttled::read(
                &settings.get::<String>("follower.replication.throttled.replicas"),
            ),
            schemas: settings.schema_demands(),
            tier: settings.tier(),
            log: LogConfig {
                segment_bytes: settings.get("segment.bytes"),
                segment_ms: settings.get("segment.ms"),
                segment_jitter_ms: settings.get("segment.jitter.ms"),
                preallocate: settings.get("preallocate"),
                index_interval_bytes: settings.get("index.interval.bytes"),
                index_size_max_bytes: settings.get("segment.index.bytes"),
                retention_ms: settings.get("retention.ms"),
                retention_bytes: settings.get("retention.bytes"),
                cleanup_delete: cleans("delete"),
                cleanup_compact: cleans("compact"),
                delete_retention_ms: settings.get("delete.retention.ms"),
                min_compaction_lag_ms: settings.get("min.compaction.lag.ms"),
                max_compaction_lag_ms: settings.get("max.compaction.lag.ms"),
                min_cleanable_dirty_millionths: settings.get::<Millionths>("min.cleanable.dirty.ratio").0,
                flush_messages: settings.get("flush.messages"),
                flush_ms: settings.get("flush.ms"),
                file_delete_delay: settings.get::<Duration>("file.delete.delay.ms"),
                message_timestamp_type: timestamp_type,
                producer_id_expiration_ms: broker.producer_id_expiration_ms,
                tiered: settings.tier().enabled,
            },
        }
    }

    /// Whether records may be deleted from the start of the log on request.
    pub fn deletes_records(&self) -> bool {
        self.log.cleanup_delete
    }
}

/// Whether keys and values have to name a schema, and of which subject.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct SchemaDemands {
    /// `confluent.key.schema.validation` and `confluent.key.subject.name.strategy`.
    pub key: Option<SubjectStrategy>,
    /// The same for values.
    pub value: Option<SubjectStrategy>,
}

/// How the subject of a key or a value is named.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum SubjectStrategy {
    /// After the topic.
    TopicName,
    /// After the record's type.
    RecordName,
    /// After both.
    TopicRecordName,
}

/// How many replicas have to be in sync.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum MinInSync {
    /// As many, for a setting says so.
    Set(usize),
    /// The cluster's default, but always one less than there are: no topic stops taking writes for a default.
    Usual(usize),
}

impl MinInSync {
    /// What is in force for a topic with these settings of its own.
    pub fn resolve(broker: &BrokerConfig, own: &Config) -> MinInSync {
        const NAME: &str = "min.insync.replicas";
        let set = own.get(NAME).or_else(|| broker.values.all().get(NAME));
        match set {
            Some(value) => MinInSync::Set(usize::read(value.as_str())),
            None => MinInSync::Usual(usize::read(broker.values.text(NAME))),
        }
    }

    /// What that comes to for a partition in this state.
    pub fn of(self, state: &PartitionState) -> usize {
        match self {
            MinInSync::Set(count) => count,
            MinInSync::Usual(count) => state.usual_min_in_sync(count),
        }
    }
}

struct Effective<'a> {
    broker: &'a Values,
    own: &'a Config,
}

impl Effective<'_> {
    fn get<T: Typed>(&self, name: &str) -> T {
        match settings::topic_setting(name) {
            Some(setting) => T::read(&settings::effective(setting, self.own, self.broker.all())),
            None => T::read(""),
        }
    }

    fn schema_demands(&self) -> Option<SchemaDemands> {
        let demand = |validation: &str, strategy: &str| {
            self.get::<bool>(validation).then(|| match self.get::<String>(strategy).as_str() {
                settings::RECORD_NAME_STRATEGY => SubjectStrategy::RecordName,
                settings::TOPIC_RECORD_NAME_STRATEGY => SubjectStrategy::TopicRecordName,
                _ => SubjectStrategy::TopicName,
            })
        };
        let key = demand("confluent.key.schema.validation", "confluent.key.subject.name.strategy");
        let value = demand("confluent.value.schema.validation", "confluent.value.subject.name.strategy");
        (key.is_some() || value.is_some()).then_some(SchemaDemands { key, value })
    }

    fn tier(&self) -> TierConfig {
        // One value of each of these settings stands for that of another.
        let unless = |name: &str, stands_for: i64, other: i64| match self.get(name) {
            value if value == stands_for => other,
            value => value,
        };
        let local_retention_ms = unless("local.retention.ms", -2, self.get("retention.ms"));
        let local_retention_bytes = unless("local.retention.bytes", -2, self.get("retention.bytes"));
        TierConfig {
            enabled: self.get("remote.storage.enable"),
            copy_disabled: self.get("remote.log.copy.disable"),
            delete_on_disable: self.get("remote.log.delete.on.disable"),
            local_retention_ms,
            local_retention_bytes,
            copy_lag_ms: unless("remote.copy.lag.ms", -1, local_retention_ms),
            copy_lag_bytes: unless("remote.copy.lag.bytes", -1, local_retention_bytes),
        }
    }

    /// The codec to store with; "producer", and what is no codec, leave batches as they come.
    fn codec(&self) -> Option<Codec> {
        let compression = match self.get::<String>("compression.type").as_str() {
            "uncompressed" => Compression::None,
            name => Compression::from_name(name)?,
        };
        let level = match compression {
            // -1 is gzip's own default.
            Compression::Gzip => Some(self.get("compression.gzip.level")).filter(|level| *level != -1),
            Compression::Lz4 => Some(self.get("compression.lz4.level")),
            Compression::Zstd => Some(self.get("compression.zstd.level")),
            Compression::None | Compression::Snappy => None,
        };
        Some(Codec { compression, level })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn resolve(broker: &[(&str, &str)], own: &[(&str, &str)]) -> TopicConfig {
        let config =
            |pairs: &[(&str, &str)]| pairs.iter().map(|(n, v)| ((*n).to_owned(), (*v).into())).collect();
        let broker = BrokerConfig::new(Values::new(config(broker)).unwrap());
        TopicConfig::resolve(&broker, &config(own))
    }

    #[test]
    fn defaults_are_kafkas() {
        let config = resolve(&[], &[]);
        assert_eq!(config.max_message_bytes, 1_048_588);
        assert_eq!((config.min_in_sync, config.compression), (MinInSync::Usual(1), None));
        assert_eq!(config.log, LogConfig::default());
    }

    #[test]
    fn the_topic_goes_before_the_broker_and_the_broker_before_the_default() {
        let broker = [("log.retention.hours", "1"), ("compression.type", "zstd")];
        assert_eq!(resolve(&broker, &[]).log.retention_ms, 3_600_000);
        let codec = |compression, level| Some(Codec { compression, level });
        assert_eq!(resolve(&broker, &[]).compression, codec(Compression::Zstd, Some(3)));
        let own = [("retention.ms", "5"), ("compression.type", "uncompressed")];
        assert_eq!(resolve(&broker, &own).log.retention_ms, 5);
        assert_eq!(resolve(&broker, &own).compression, codec(Compression::None, None));
        let own =
            [("compression.type", "gzip"), ("compression.gzip.level", "-1"), ("compression.zstd.level", "5")];
        assert_eq!(resolve(&broker, &own).compression, codec(Compression::Gzip, None));
    }

    #[test]
    fn a_default_stops_no_topic() {
        let usual = settings::usual(3);
        let min = |set: &[(&str, &str)], own: &[(&str, &str)], replicas: &str| {
            let config =
                |pairs: &[(&str, &str)]| pairs.iter().map(|(n, v)| ((*n).to_owned(), (*v).into())).collect();
            let broker = BrokerConfig::new(Values::new(config(set)).unwrap().in_cluster(&usual));
            let state = format!("replicas={replicas} leader=none leaderEpoch=0 partitionEpoch=0 isr= elr=");
            TopicConfig::resolve(&broker, &config(own)).min_in_sync.of(&state.parse().unwrap())
        };
        let (one, two) = ([("min.insync.replicas", "1")], [("min.insync.replicas", "2")]);
        assert_eq!(["0", "0,1", "0,1,2", "0,1,2,3"].map(|replicas| min(&[], &[], replicas)), [1, 1, 2, 2]);
        assert_eq!((min(&one, &[], "0,1,2"), min(&two, &[], "0,1"), min(&one, &two, "0,1")), (1, 2, 2));
    }

    #[test]
    fn cleanup_policies_combine() {
        let both = resolve(&[], &[("cleanup.policy", "compact, delete")]).log;
        assert!(both.cleanup_compact && both.cleanup_delete);
        let compact = resolve(&[], &[("cleanup.policy", "compact")]);
        assert!(compact.log.cleanup_compact && !compact.deletes_records());
    }
}
