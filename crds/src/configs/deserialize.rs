//! Deserializes the config fields of resources.
//!
//! The schema does not restrict the value of an unknown key, and `helm --set config.retention.ms=1` yields
//! `retention: {ms: 1}`. Such a value is kept as JSON text, so that validation can name the key. If parsing
//! failed instead, the operator and the brokers would skip the whole resource.

use std::collections::BTreeMap;

use serde::de::Error;
use serde::{Deserialize as _, Deserializer};
use serde_json::Value;

use super::{Config, Setting, broker_setting, group_setting, topic_setting};
use crate::ConfigValue;

type RawConfig = BTreeMap<String, Value>;
type ConfigById = BTreeMap<String, Config>;
type Lookup = fn(&str) -> Option<&'static Setting>;

pub(crate) fn topic_config<'de, D: Deserializer<'de>>(input: D) -> Result<Config, D::Error> {
    convert(RawConfig::deserialize(input)?, topic_setting)
}

pub(crate) fn broker_config<'de, D: Deserializer<'de>>(input: D) -> Result<Config, D::Error> {
    convert(RawConfig::deserialize(input)?, broker_setting)
}

pub(crate) fn config_by_broker<'de, D: Deserializer<'de>>(input: D) -> Result<ConfigById, D::Error> {
    config_by_id(input, |key| broker_setting(key).filter(|setting| setting.is_per_broker()))
}

pub(crate) fn config_by_group<'de, D: Deserializer<'de>>(input: D) -> Result<ConfigById, D::Error> {
    config_by_id(input, group_setting)
}

fn config_by_id<'de, D: Deserializer<'de>>(input: D, lookup: Lookup) -> Result<ConfigById, D::Error> {
    let configs = BTreeMap::<String, RawConfig>::deserialize(input)?;
    configs.into_iter().map(|(id, raw)| convert(raw, lookup).map(|config| (id, config))).collect()
}

fn convert<E: Error>(raw: RawConfig, lookup: Lookup) -> Result<Config, E> {
    raw.into_iter()
        .map(|(key, value)| match ConfigValue::deserialize(&value) {
            Ok(scalar) => Ok((key, scalar)),
            Err(_) if lookup(&key).is_none() => Ok((key, ConfigValue::from(value.to_string()))),
            Err(error) => Err(E::custom(error)),
        })
        .collect()
}

#[cfg(test)]
mod tests {
    use serde_json::{from_value, json};

    use crate::{KafkaClusterSpec, KafkaTopicSpec};

    #[test]
    fn only_unknown_keys_take_any_value() {
        for value in [json!({ "ms": 1 }), json!([1]), json!(null)] {
            let topic =
                |key: &str| from_value::<KafkaTopicSpec>(json!({ "cluster": "a", "config": { key: value } }));
            assert!(topic("retention").unwrap().config.contains_key("retention"));
            assert!(topic("retention.ms").is_err());
            let cluster = json!({
                "storage": { "size": "1Gi" },
                "config": { "retention.ms": value },
                "configByBroker": { "0": { "num.partitions": value } },
                "configByGroup": { "a": { "share": value } },
            });
            from_value::<KafkaClusterSpec>(cluster).unwrap();
        }
    }
}
