//! The configuration of consumer groups, share groups and Streams groups. A group's own values are clamped to
//! the broker's bounds, and unset values come from the broker config.

use milena_crds::configs::{self, Config, OffsetReset};

use crate::{BrokerConfig, values::Typed};

macro_rules! group_config {
    ($(#[$about:meta])* $config:ident { $($(#[$doc:meta])* $field:ident: $type:ty = $name:literal;)* }) => {
        $(#[$about])*
        #[derive(Clone, Debug, PartialEq, Eq)]
        pub struct $config {
            $($(#[$doc])* pub $field: $type,)*
        }

        impl $config {
            /// Returns the effective config of a group whose overrides are `own`.
            pub fn resolve(broker: &BrokerConfig, own: &Config) -> Self {
                Self { $($field: Typed::read(&configs::group_value($name, own, broker.values.all())),)* }
            }

            /// The config keys that have a field.
            #[cfg(test)]
            const NAMES: &[&str] = &[$($name),*];
        }
    };
}

group_config! {
    /// The effective config of a consumer group.
    ConsumerGroupConfig {
        /// Session timeout for the consumer protocol, in milliseconds.
        session_timeout_ms: i32 = "consumer.session.timeout.ms";
        /// Heartbeat interval for the consumer protocol, in milliseconds.
        heartbeat_interval_ms: i32 = "consumer.heartbeat.interval.ms";
        /// Minimum interval between assignments for the consumer protocol, in milliseconds.
        assignment_interval_ms: i32 = "consumer.assignment.interval.ms";
        /// Time in milliseconds that the coordinator waits to pair a leaving member with a joining member, so
        /// that a rolling restart of the consumers causes no rebalance. Also applies to the classic protocol.
        restart_grace_ms: i64 = "milena.restart.grace.ms";
    }
}

group_config! {
    /// The effective config of a share group, for its coordinator and its partitions.
    ShareGroupConfig {
        /// Session timeout in milliseconds.
        session_timeout_ms: i32 = "share.session.timeout.ms";
        /// Heartbeat interval in milliseconds.
        heartbeat_interval_ms: i32 = "share.heartbeat.interval.ms";
        /// Minimum interval between assignments, in milliseconds.
        assignment_interval_ms: i32 = "share.assignment.interval.ms";
        /// Duration of a record's acquisition lock, in milliseconds.
        record_lock_duration_ms: i32 = "share.record.lock.duration.ms";
        /// Maximum number of delivery attempts per record.
        delivery_count_limit: i16 = "share.delivery.count.limit";
        /// Maximum number of in-flight records per partition.
        partition_max_record_locks: i32 = "share.partition.max.record.locks";
        /// Whether members may renew their acquisition locks.
        renew_acknowledge_enable: bool = "share.renew.acknowledge.enable";
        /// The strategy for choosing a share partition's initial start offset.
        auto_offset_reset: OffsetReset = "share.auto.offset.reset";
        /// Whether records of open and aborted transactions are delivered.
        isolation_level: IsolationLevel = "share.isolation.level";
        /// The topic for records that cannot be delivered, or empty for none.
        dead_letter_topic: String = "errors.deadletterqueue.topic.name";
        /// Whether a dead-letter record includes the original key and value.
        dead_letter_copy_record: bool = "errors.deadletterqueue.copy.record.enable";
    }
}

group_config! {
    /// The effective config of a Streams group.
    StreamsGroupConfig {
        /// Session timeout in milliseconds.
        session_timeout_ms: i32 = "streams.session.timeout.ms";
        /// Heartbeat interval in milliseconds.
        heartbeat_interval_ms: i32 = "streams.heartbeat.interval.ms";
        /// Minimum interval between assignments, in milliseconds.
        assignment_interval_ms: i32 = "streams.assignment.interval.ms";
        /// Time that a new group waits for more members before its first rebalance, in milliseconds.
        initial_rebalance_delay_ms: i32 = "streams.initial.rebalance.delay.ms";
        /// Number of standby tasks per stateful task.
        num_standby_replicas: i32 = "streams.num.standby.replicas";
        /// Maximum number of concurrent warm-up tasks.
        num_warmup_replicas: i32 = "streams.num.warmup.replicas";
        /// Interval at which members report their task offsets, in milliseconds.
        task_offset_interval_ms: i32 = "streams.task.offset.interval.ms";
        /// Maximum lag, in offsets, at which a task's state counts as caught up.
        acceptable_recovery_lag: i64 = "streams.acceptable.recovery.lag";
        /// Keys of the client tags over which standby tasks are spread.
        rack_aware_assignment_tags: Vec<String> = "streams.rack.aware.assignment.tags";
    }
}

/// Selects which transactional records a share group receives.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum IsolationLevel {
    /// All records, including those of open and aborted transactions.
    ReadUncommitted,
    /// Only non-transactional records and those of committed transactions.
    ReadCommitted,
}

impl Typed for IsolationLevel {
    fn read(text: &str) -> IsolationLevel {
        match text.trim() {
            "read_committed" => IsolationLevel::ReadCommitted,
            _ => IsolationLevel::ReadUncommitted,
        }
    }
}

impl Typed for OffsetReset {
    fn read(text: &str) -> OffsetReset {
        OffsetReset::parse(text).unwrap_or(OffsetReset::Latest)
    }
}

impl Typed for Vec<String> {
    fn read(text: &str) -> Vec<String> {
        text.split(',').map(str::trim).filter(|item| !item.is_empty()).map(str::to_owned).collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::Values;

    fn config(pairs: &[(&str, &str)]) -> Config {
        pairs.iter().map(|(name, value)| ((*name).to_owned(), (*value).into())).collect()
    }

    #[test]
    fn every_key_is_defined() {
        for name in [ConsumerGroupConfig::NAMES, ShareGroupConfig::NAMES, StreamsGroupConfig::NAMES].concat()
        {
            assert!(configs::group_setting(name).is_some(), "{name}");
        }
    }

    #[test]
    fn group_config_overrides_broker_config_within_bounds() {
        let set = [("group.share.delivery.count.limit", "3"), ("group.streams.max.standby.replicas", "1")];
        let broker = BrokerConfig::new(Values::new(config(&set)).unwrap());
        let own = config(&[
            ("share.record.lock.duration.ms", "1000"),
            ("share.auto.offset.reset", "by_duration:PT2S"),
            ("streams.num.standby.replicas", "2"),
            ("streams.rack.aware.assignment.tags", "zone, rack"),
        ]);
        let share = ShareGroupConfig::resolve(&broker, &own);
        assert_eq!((share.delivery_count_limit, share.record_lock_duration_ms), (3, 15_000));
        assert_eq!(share.auto_offset_reset, OffsetReset::ByDuration(2_000));
        let streams = StreamsGroupConfig::resolve(&broker, &own);
        assert_eq!(streams.num_standby_replicas, 1);
        assert_eq!(streams.rack_aware_assignment_tags, ["zone", "rack"]);
        assert_eq!(ShareGroupConfig::resolve(&broker, &Config::new()).auto_offset_reset, OffsetReset::Latest);
    }
}
