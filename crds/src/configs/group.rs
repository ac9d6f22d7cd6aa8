//! Per-group configs. They override the broker's defaults, within bounds that the broker configs set.

use std::borrow::Cow;
use std::collections::BTreeMap;

use super::effective::effective;
use super::group_table::{BOUNDS, GROUP_SETTINGS};
use super::kind::integer;
use super::{Config, Setting, SettingError, broker_setting, find, unknown};

/// Maximum length of a group id, in bytes. Kafka has the same limit.
const MAX_GROUP_ID: usize = 32_767;
/// Maximum size of all group configs, in bytes of JSON. The KafkaCluster stores them twice (in the spec and
/// in the managed fields), and etcd limits an object to 1.5 MiB.
const MAX_GROUPS_BYTES: usize = 512 * 1024;

const DEAD_LETTER_TOPIC: &str = "errors.deadletterqueue.topic.name";
const STREAMS_ASSIGNOR: &str = "streams.assignor.name";

/// Looks up a group config.
#[must_use]
pub fn group_setting(name: &str) -> Option<&'static Setting> {
    find(GROUP_SETTINGS, name)
}

/// Validates a group id, which can be any non-empty string up to the maximum length.
///
/// # Errors
/// [`SettingError::Conflict`] if it is empty or too long.
pub fn check_group_id(group: &str) -> Result<(), SettingError> {
    let wrong = match group.len() {
        0 => "Default group resources are not allowed.".to_owned(),
        1..=MAX_GROUP_ID => return Ok(()),
        _ => format!("The group id is longer than {MAX_GROUP_ID} bytes."),
    };
    Err(SettingError::Conflict(wrong))
}

/// Validates one group config, ignoring the bounds that broker configs set.
///
/// # Errors
/// Fails if the key is unknown or the value is invalid.
pub fn check_group(name: &str, value: &str) -> Result<(), SettingError> {
    let checked = group_setting(name).ok_or_else(|| unknown("group", GROUP_SETTINGS, name))?.check(value);
    if name == STREAMS_ASSIGNOR && checked.is_err() {
        // This error message is the same as Kafka's.
        return Err(SettingError::Conflict(format!(
            "{name} '{value:.100}' is not a registered task assignor. Registered assignors are: [sticky]."
        )));
    }
    checked
}

/// Validates a group's configs, individually, in combination, and against the bounds in `broker`.
///
/// # Errors
/// Returns the first error in key order.
pub fn check_group_config(config: &Config, broker: &Config) -> Result<(), SettingError> {
    config.iter().try_for_each(|(name, value)| check_group(name, value.as_str()))?;
    let conflict = |text: String| Err(SettingError::Conflict(text));
    for (name, least, most) in BOUNDS {
        let Some(value) = config.get(*name).and_then(|value| integer(value.as_str())) else { continue };
        let bound = |name: &Option<&str>| name.map(|name| broker_number(name, broker));
        // These error messages are the same as Kafka's.
        match (bound(least), bound(most)) {
            (Some(min), Some(max)) if value < min || value > max => {
                return conflict(format!("{name} must be in the range {min} to {max} inclusive."));
            }
            (Some(min), None) if value < min => {
                return conflict(format!("{name} must be greater than or equal to {min}"));
            }
            (None, Some(max)) if value > max => {
                return conflict(format!("{name} must be less than or equal to {max}"));
            }
            _ => {}
        }
    }
    for kind in ["consumer", "share", "streams"] {
        let (session, heartbeat) =
            (format!("{kind}.session.timeout.ms"), format!("{kind}.heartbeat.interval.ms"));
        let is_set = config.contains_key(&session) || config.contains_key(&heartbeat);
        if is_set && number(&session, config, broker) <= number(&heartbeat, config, broker) {
            return conflict(format!("{session} must be greater than {heartbeat}"));
        }
    }
    if config.get(DEAD_LETTER_TOPIC).is_some_and(|topic| topic.as_str().trim().starts_with("__")) {
        return conflict(format!("{DEAD_LETTER_TOPIC}: DLQ topic name must not start with '__'"));
    }
    Ok(())
}

/// Checks that the configs of all groups fit in the KafkaCluster.
///
/// # Errors
/// [`SettingError::Conflict`] with the size limit.
pub fn check_groups_fit(groups: &BTreeMap<String, Config>) -> Result<(), SettingError> {
    let bytes = serde_json::to_string(groups).map_or(usize::MAX, |text| text.len());
    if bytes <= MAX_GROUPS_BYTES {
        return Ok(());
    }
    Err(SettingError::Conflict(format!(
        "The configs of all groups would take {bytes} bytes, but the limit is {MAX_GROUPS_BYTES}: delete the configs of \
         groups that are gone."
    )))
}

/// Returns the effective value of a group config. The group's own value is clamped to the broker's bounds,
/// which may have changed since it was set.
#[must_use]
pub fn group_value<'a>(name: &str, group: &'a Config, broker: &'a Config) -> Cow<'a, str> {
    let value = group_setting(name).map(|setting| effective(setting, group, broker)).unwrap_or_default();
    let bounds = BOUNDS.iter().find(|(bounded, ..)| *bounded == name && group.contains_key(name));
    let (Some((_, least, most)), Some(own)) = (bounds, integer(&value)) else { return value };
    let own = most.map_or(own, |most| own.min(broker_number(most, broker)));
    Cow::Owned(least.map_or(own, |least| own.max(broker_number(least, broker))).to_string())
}

fn number(name: &str, group: &Config, broker: &Config) -> i64 {
    integer(&group_value(name, group, broker)).unwrap_or_default()
}

fn broker_number(name: &str, broker: &Config) -> i64 {
    let set = broker.get(name).map(|value| value.as_str());
    set.or_else(|| broker_setting(name)?.default).and_then(integer).unwrap_or_default()
}
