//! The settings of one share or Streams group: its own within the brokers' bounds, else the brokers'.

use milena_crds::settings::{self, Config, OffsetReset};

use crate::{BrokerConfig, values::Typed};

macro_rules! group_config {
    ($(#[$about:meta])* $config:ident { $($(#[$doc:meta])* $field:ident: $type:ty = $name:literal;)* }) => {
        $(#[$about])*
        #[derive(Clone, Debug, PartialEq, Eq)]
        pub struct $config {
            $($(#[$doc])* pub $field: $type,)*
        }

        impl $config {
            /// The settings in force for a group with these settings of its own.
            pub fn resolve(broker: &BrokerConfig, own: &Config) -> Self {
                Self { $($field: Typed::read(&settings::group_value($name, own, broker.values.all())),)* }
            }

            /// The settings in force for the group with this id. They are read from texts: not for each request.
            pub fn of_group(broker: &BrokerConfig, group: &str) -> Self {
                Self::resolve(broker, broker.layers.groups.get(group).unwrap_or(&Config::new()))
            }

            /// The names that are read.
            #[cfg(test)]
            const NAMES: &[&str] = &[$($name),*];
        }
    };
}

group_config! {
    /// What a share group's coordinator and partitions go by.
    ShareGroupConfig {
        /// How long a member may be silent, in milliseconds.
        session_timeout_ms: i32 = "share.session.timeout.ms";
        /// How often members are heard of, in milliseconds.
        heartbeat_interval_ms: i32 = "share.heartbeat.interval.ms";
        /// Least time between two assignments, in milliseconds.
        assignment_interval_ms: i32 = "share.assignment.interval.ms";
        /// How long a member holds a record, in milliseconds.
        record_lock_duration_ms: i32 = "share.record.lock.duration.ms";
        /// How often a record is delivered at most.
        delivery_count_limit: i16 = "share.delivery.count.limit";
        /// Most records of a partition that are in flight.
        partition_max_record_locks: i32 = "share.partition.max.record.locks";
        /// Whether members may renew their locks.
        renew_acknowledge_enable: bool = "share.renew.acknowledge.enable";
        /// Where the group begins in a partition.
        auto_offset_reset: OffsetReset = "share.auto.offset.reset";
        /// Whether records of open and aborted transactions are delivered.
        isolation_level: IsolationLevel = "share.isolation.level";
        /// Where records go that are given up; empty: nowhere.
        dead_letter_topic: String = "errors.deadletterqueue.topic.name";
        /// Whether a dead letter has the record's key and value.
        dead_letter_copy_record: bool = "errors.deadletterqueue.copy.record.enable";
    }
}

group_config! {
    /// What a Streams group's coordinator goes by.
    StreamsGroupConfig {
        /// How long a member may be silent, in milliseconds.
        session_timeout_ms: i32 = "streams.session.timeout.ms";
        /// How often members are heard of, in milliseconds.
        heartbeat_interval_ms: i32 = "streams.heartbeat.interval.ms";
        /// Least time between two assignments, in milliseconds.
        assignment_interval_ms: i32 = "streams.assignment.interval.ms";
        /// How long a new group waits for more members, in milliseconds.
        initial_rebalance_delay_ms: i32 = "streams.initial.rebalance.delay.ms";
        /// Standby tasks for each task with state.
        num_standby_replicas: i32 = "streams.num.standby.replicas";
        /// Most warm-up tasks at a time.
        num_warmup_replicas: i32 = "streams.num.warmup.replicas";
        /// How often members report their tasks' offsets, in milliseconds.
        task_offset_interval_ms: i32 = "streams.task.offset.interval.ms";
        /// How many offsets a task's state may be behind and count as caught up.
        acceptable_recovery_lag: i64 = "streams.acceptable.recovery.lag";
        /// Keys of the client tags over which standby tasks are spread.
        rack_aware_assignment_tags: Vec<String> = "streams.rack.aware.assignment.tags";
    }
}

/// Which records of transactions a share group is given.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum IsolationLevel {
    /// All.
    ReadUncommitted,
    /// Those of committed transactions.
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
    fn every_name_is_in_the_table() {
        for name in ShareGroupConfig::NAMES.iter().chain(StreamsGroupConfig::NAMES) {
            assert!(settings::group_setting(name).is_some(), "{name}");
        }
    }

    #[test]
    fn a_group_goes_before_brokers_within_their_bounds() {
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
        assert_eq!(ShareGroupConfig::of_group(&broker, "any").auto_offset_reset, OffsetReset::Latest);
    }
}
