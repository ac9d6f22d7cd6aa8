//! Settings of single groups: they go before those of brokers, which say how far they may go.

use std::collections::BTreeMap;

use super::effective::effective;
use super::kind::integer;
use super::row::{OFFLOADED, int, same, setting};
use super::{Config, Setting, SettingError, SettingType, broker_setting, find, unknown};

/// Longest id of a group, in bytes: Kafka's limit, too.
const MAX_GROUP_ID: usize = 32_767;
/// Most that the settings of all groups may come to, in bytes of JSON: they lie in one object with all else that is said of
/// the cluster, once as they are and once as its managed fields, and etcd takes 1.5 MiB.
const MAX_GROUPS_BYTES: usize = 512 * 1024;

/// Every setting of groups, sorted by name.
pub const GROUP_SETTINGS: &[Setting] = &[
    setting(
        ASSIGNMENT,
        int(0),
        "1000",
        "The group's partitions are shared out again only so long after the last time; from \
         `group.consumer.min.assignment.interval.ms` to `group.consumer.max.assignment.interval.ms`.",
    )
    .from(&[same("group.consumer.assignment.interval.ms")]),
    setting("consumer.assignor.offload.enable", SettingType::Bool, "true", "Whether partitions are shared out in a thread of its own.")
        .from(&[same("group.consumer.assignor.offload.enable")])
        .without_effect(OFFLOADED),
    setting(
        HEARTBEAT,
        int(1),
        "5000",
        "How often the group's members are heard of; from `group.consumer.min.heartbeat.interval.ms` to \
         `group.consumer.max.heartbeat.interval.ms`.",
    )
    .from(&[same("group.consumer.heartbeat.interval.ms")]),
    setting(
        SESSION,
        int(1),
        "45000",
        "A member of the group that is not heard of for this long is given up; from `group.consumer.min.session.timeout.ms` \
         to `group.consumer.max.session.timeout.ms`.",
    )
    .from(&[same("group.consumer.session.timeout.ms")]),
];

const ASSIGNMENT: &str = "consumer.assignment.interval.ms";
const HEARTBEAT: &str = "consumer.heartbeat.interval.ms";
const SESSION: &str = "consumer.session.timeout.ms";

/// Settings of groups with the broker settings that say the least and the most of them.
const BOUNDS: [(&str, &str, &str); 3] = [
    (ASSIGNMENT, "group.consumer.min.assignment.interval.ms", "group.consumer.max.assignment.interval.ms"),
    (HEARTBEAT, "group.consumer.min.heartbeat.interval.ms", "group.consumer.max.heartbeat.interval.ms"),
    (SESSION, "group.consumer.min.session.timeout.ms", "group.consumer.max.session.timeout.ms"),
];

/// The group setting of this name.
#[must_use]
pub fn group_setting(name: &str) -> Option<&'static Setting> {
    find(GROUP_SETTINGS, name)
}

/// Whether a group can have this id. Any text is one that is not empty and not too long.
///
/// # Errors
/// [`SettingError::Conflict`] with what is wrong.
pub fn check_group_id(group: &str) -> Result<(), SettingError> {
    let wrong = match group.len() {
        0 => "Default group resources are not allowed.".to_owned(),
        1..=MAX_GROUP_ID => return Ok(()),
        _ => format!("The group's id is longer than {MAX_GROUP_ID} bytes."),
    };
    Err(SettingError::Conflict(wrong))
}

/// Whether a group takes this setting with this value, as far as brokers do not say more.
///
/// # Errors
/// [`SettingError::Unknown`] or [`SettingError::Value`].
pub fn check_group(name: &str, value: &str) -> Result<(), SettingError> {
    group_setting(name).ok_or_else(|| unknown("group", GROUP_SETTINGS, name))?.check(value)
}

/// Whether a group takes these settings, each and together, where brokers have those.
///
/// # Errors
/// The first error, in order of names.
pub fn check_group_config(config: &Config, broker: &Config) -> Result<(), SettingError> {
    config.iter().try_for_each(|(name, value)| check_group(name, value.as_str()))?;
    let conflict = |text: String| Err(SettingError::Conflict(text));
    for (name, least, most) in BOUNDS {
        let Some(value) = config.get(name).and_then(|value| integer(value.as_str())) else { continue };
        let (min, max) = (of_broker(least, broker), of_broker(most, broker));
        if value < min {
            return conflict(format!("{name} must be greater than or equal to {least} ({min})"));
        }
        if value > max {
            return conflict(format!("{name} must be less than or equal to {most} ({max})"));
        }
    }
    let is_set = config.contains_key(SESSION) || config.contains_key(HEARTBEAT);
    if is_set && in_force(SESSION, config, broker) <= in_force(HEARTBEAT, config, broker) {
        return conflict(format!("{SESSION} must be greater than {HEARTBEAT}"));
    }
    Ok(())
}

/// Whether there is room for the settings of so many groups.
///
/// # Errors
/// [`SettingError::Conflict`] says how much there is.
pub fn check_groups_fit(groups: &BTreeMap<String, Config>) -> Result<(), SettingError> {
    let bytes = serde_json::to_string(groups).map_or(usize::MAX, |text| text.len());
    if bytes <= MAX_GROUPS_BYTES {
        return Ok(());
    }
    Err(SettingError::Conflict(format!(
        "The settings of all groups together may have {MAX_GROUPS_BYTES} bytes, and would have {bytes}: take out those of \
         groups that are gone."
    )))
}

/// Times of one group, in milliseconds.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct GroupTimes {
    /// How long its members may be silent.
    pub session_ms: i64,
    /// How often they are to be heard of.
    pub heartbeat_interval_ms: i64,
    /// How soon its partitions are shared out again.
    pub assignment_interval_ms: i64,
}

/// The times in force for one group. What it sets itself stays within the brokers' bounds, which may have changed since.
#[must_use]
pub fn group_times(group: &Config, broker: &Config) -> GroupTimes {
    let bounded = |name: &str| {
        let value = in_force(name, group, broker);
        let bounds = BOUNDS.iter().find(|(bounded, ..)| *bounded == name && group.contains_key(name));
        bounds.map_or(value, |(_, least, most)| {
            value.min(of_broker(most, broker)).max(of_broker(least, broker))
        })
    };
    GroupTimes {
        session_ms: bounded(SESSION),
        heartbeat_interval_ms: bounded(HEARTBEAT),
        assignment_interval_ms: bounded(ASSIGNMENT),
    }
}

fn in_force(name: &str, group: &Config, broker: &Config) -> i64 {
    group_setting(name).and_then(|setting| integer(&effective(setting, group, broker))).unwrap_or_default()
}

fn of_broker(name: &str, broker: &Config) -> i64 {
    let set = broker.get(name).map(|value| value.as_str());
    set.or_else(|| broker_setting(name)?.default).and_then(integer).unwrap_or_default()
}
