//! All group configs of Kafka 4.4, one Milena-specific config, and the broker configs that bound them.

use super::row::{AUTO_OFFLOADED, MINUTE, OFFLOADED, between, int, long, same, setting};
use super::{Setting, SettingType};

/// All group configs, sorted by name.
pub const GROUP_SETTINGS: &[Setting] = &[
    setting(
        "consumer.assignment.interval.ms",
        int(0),
        "1000",
        "Minimum interval between partition assignments.",
    )
    .from(&[same("group.consumer.assignment.interval.ms")]),
    setting(
        "consumer.assignor.offload.enable",
        SettingType::Bool,
        "true",
        "Whether the assignor runs in a background thread.",
    )
    .from(&[same("group.consumer.assignor.offload.enable")])
    .internal()
    .without_effect(OFFLOADED),
    setting("consumer.heartbeat.interval.ms", int(1), "5000", "Heartbeat interval of the group's members.")
        .from(&[same("group.consumer.heartbeat.interval.ms")]),
    setting(
        "consumer.session.timeout.ms",
        int(1),
        "45000",
        "A member is removed if it sends no heartbeat for this long.",
    )
    .from(&[same("group.consumer.session.timeout.ms")]),
    setting(
        "errors.deadletterqueue.copy.record.enable",
        SettingType::Bool,
        "false",
        "Copy the original key and value into each dead-letter record, in addition to the headers that locate the \
         original.",
    ),
    setting(
        "errors.deadletterqueue.topic.name",
        SettingType::String,
        "",
        "The share group's dead-letter topic, for records that are rejected or delivered too often. If empty, \
         the group has none.",
    ),
    setting(
        "milena.restart.grace.ms",
        between(0, 30 * MINUTE),
        "0",
        "How long the coordinator waits to pair a leaving consumer with a joining one, which takes over its \
         partitions without a rebalance. Meant for rolling restarts, with the classic or the consumer protocol; \
         0 behaves like Kafka.",
    ),
    setting(
        "share.assignment.interval.ms",
        int(0),
        "1000",
        "Minimum interval between partition assignments.",
    )
    .from(&[same("group.share.assignment.interval.ms")]),
    setting(
        "share.assignor.offload.enable",
        SettingType::Bool,
        "true",
        "Whether the assignor runs in a background thread.",
    )
    .from(&[same("group.share.assignor.offload.enable")])
    .internal()
    .without_effect(AUTO_OFFLOADED),
    setting(
        "share.auto.offset.reset",
        SettingType::OffsetReset,
        "latest",
        "Where the group begins in a partition that it has not read yet.",
    ),
    setting("share.delivery.count.limit", int(2), "5", "Maximum number of delivery attempts per record.")
        .from(&[same("group.share.delivery.count.limit")]),
    setting("share.heartbeat.interval.ms", int(1), "5000", "Heartbeat interval of the group's members.")
        .from(&[same("group.share.heartbeat.interval.ms")]),
    setting(
        "share.isolation.level",
        SettingType::Enum(&["read_committed", "read_uncommitted"]),
        "read_uncommitted",
        "With `read_committed`, records of open and aborted transactions are not delivered.",
    ),
    setting(
        "share.partition.max.record.locks",
        int(100),
        "2000",
        "Maximum number of in-flight records per partition.",
    )
    .from(&[same("group.share.partition.max.record.locks")]),
    setting(
        "share.record.lock.duration.ms",
        int(1_000),
        "30000",
        "How long a member holds a record before it is delivered again.",
    )
    .from(&[same("group.share.record.lock.duration.ms")]),
    setting(
        "share.renew.acknowledge.enable",
        SettingType::Bool,
        "true",
        "Let members renew the locks of records that they still work on.",
    ),
    setting(
        "share.session.timeout.ms",
        int(1),
        "45000",
        "A member is removed if it sends no heartbeat for this long.",
    )
    .from(&[same("group.share.session.timeout.ms")]),
    setting(
        "streams.acceptable.recovery.lag",
        long(0),
        "10000",
        "Maximum lag, in offsets, at which a task's state counts as caught up.",
    )
    .from(&[same("group.streams.acceptable.recovery.lag")])
    .internal(),
    setting("streams.assignment.interval.ms", int(0), "1000", "Minimum interval between task assignments.")
        .from(&[same("group.streams.assignment.interval.ms")]),
    setting("streams.assignor.name", SettingType::Enum(&["sticky"]), "sticky", "The group's assignor.")
        .from(&[same("group.streams.assignors")]),
    setting(
        "streams.assignor.offload.enable",
        SettingType::Bool,
        "true",
        "Whether the assignor runs in a background thread.",
    )
    .from(&[same("group.streams.assignor.offload.enable")])
    .internal()
    .without_effect(AUTO_OFFLOADED),
    setting("streams.heartbeat.interval.ms", int(1), "5000", "Heartbeat interval of the group's members.")
        .from(&[same("group.streams.heartbeat.interval.ms")]),
    setting(
        "streams.initial.rebalance.delay.ms",
        int(0),
        "3000",
        "How long a new group waits for more members before its first assignment.",
    )
    .from(&[same("group.streams.initial.rebalance.delay.ms")]),
    setting("streams.num.standby.replicas", int(0), "0", "Standby tasks for each task with state.")
        .from(&[same("group.streams.num.standby.replicas")]),
    setting("streams.num.warmup.replicas", int(0), "2", "Maximum number of concurrent warm-up tasks.")
        .from(&[same("group.streams.num.warmup.replicas")])
        .internal(),
    setting(
        "streams.rack.aware.assignment.tags",
        SettingType::List(&[]),
        "",
        "Keys of the client tags that members are expected to have, for spreading standby tasks.",
    )
    .from(&[same("group.streams.rack.aware.assignment.tags")])
    .low(),
    setting(
        "streams.session.timeout.ms",
        int(1),
        "45000",
        "A member is removed if it sends no heartbeat for this long.",
    )
    .from(&[same("group.streams.session.timeout.ms")]),
    setting(
        "streams.task.offset.interval.ms",
        int(1),
        "60000",
        "How often members report the offsets of their tasks' state.",
    )
    .from(&[same("group.streams.task.offset.interval.ms")])
    .internal(),
];

/// The bounds of group configs. Each entry has a group config, the broker config that sets its minimum, and
/// the broker config that sets its maximum.
pub(super) const BOUNDS: &[(&str, Option<&str>, Option<&str>)] = &[
    (
        "consumer.assignment.interval.ms",
        Some("group.consumer.min.assignment.interval.ms"),
        Some("group.consumer.max.assignment.interval.ms"),
    ),
    (
        "consumer.heartbeat.interval.ms",
        Some("group.consumer.min.heartbeat.interval.ms"),
        Some("group.consumer.max.heartbeat.interval.ms"),
    ),
    (
        "consumer.session.timeout.ms",
        Some("group.consumer.min.session.timeout.ms"),
        Some("group.consumer.max.session.timeout.ms"),
    ),
    (
        "share.assignment.interval.ms",
        Some("group.share.min.assignment.interval.ms"),
        Some("group.share.max.assignment.interval.ms"),
    ),
    (
        "share.delivery.count.limit",
        Some("group.share.min.delivery.count.limit"),
        Some("group.share.max.delivery.count.limit"),
    ),
    (
        "share.heartbeat.interval.ms",
        Some("group.share.min.heartbeat.interval.ms"),
        Some("group.share.max.heartbeat.interval.ms"),
    ),
    (
        "share.partition.max.record.locks",
        Some("group.share.min.partition.max.record.locks"),
        Some("group.share.max.partition.max.record.locks"),
    ),
    (
        "share.record.lock.duration.ms",
        Some("group.share.min.record.lock.duration.ms"),
        Some("group.share.max.record.lock.duration.ms"),
    ),
    (
        "share.session.timeout.ms",
        Some("group.share.min.session.timeout.ms"),
        Some("group.share.max.session.timeout.ms"),
    ),
    (
        "streams.assignment.interval.ms",
        Some("group.streams.min.assignment.interval.ms"),
        Some("group.streams.max.assignment.interval.ms"),
    ),
    (
        "streams.heartbeat.interval.ms",
        Some("group.streams.min.heartbeat.interval.ms"),
        Some("group.streams.max.heartbeat.interval.ms"),
    ),
    ("streams.num.standby.replicas", None, Some("group.streams.max.standby.replicas")),
    ("streams.num.warmup.replicas", None, Some("group.streams.max.warmup.replicas")),
    (
        "streams.session.timeout.ms",
        Some("group.streams.min.session.timeout.ms"),
        Some("group.streams.max.session.timeout.ms"),
    ),
    ("streams.task.offset.interval.ms", Some("group.streams.min.task.offset.interval.ms"), None),
];
