//! Resolution of effective config values: the topic's or group's own value, the broker's, or Kafka's default.

use std::borrow::Cow;
use std::collections::BTreeMap;

use super::kind::integer;
use super::{Setting, Synonym, TOPIC_SETTINGS, broker_setting};
use crate::ConfigValue;

/// Config values by key.
pub type Config = BTreeMap<String, ConfigValue>;

/// Where a value comes from, as DescribeConfigs names it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Source {
    /// The value is set on the topic (DYNAMIC_TOPIC_CONFIG).
    Topic,
    /// The value is set on the group (DYNAMIC_GROUP_CONFIG).
    Group,
    /// The value is set dynamically for one broker (DYNAMIC_BROKER_CONFIG).
    OneBroker,
    /// The value is set dynamically for all brokers (DYNAMIC_DEFAULT_BROKER_CONFIG).
    AllBrokers,
    /// The value is in the brokers' startup config (STATIC_BROKER_CONFIG).
    Start,
    /// The config is not set anywhere, so its default applies (DEFAULT_CONFIG).
    Default,
}

/// The configs that are set at one level, such as the topic, one broker or all brokers.
#[derive(Clone, Copy, Debug)]
pub struct Layer<'a> {
    /// Where the configs were set.
    pub source: Source,
    /// The config values, by key.
    pub config: &'a Config,
}

/// A config value, and where it was set.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Effective<'a> {
    /// Key of the config that supplies the value: the requested config or one of its synonyms.
    pub name: &'static str,
    /// The value. For a topic or group config, a synonym's value is converted to the unit of that config, for
    /// example from hours to milliseconds.
    pub value: Cow<'a, str>,
    /// Where the value was set.
    pub source: Source,
}

/// Returns the effective value of a topic or group config: its own value, else the first synonym that the
/// broker sets, else Kafka's default.
#[must_use]
pub fn effective<'a>(setting: &Setting, own: &'a Config, broker: &'a Config) -> Cow<'a, str> {
    let own = own.get(setting.name).map(|value| Cow::Borrowed(value.as_str()));
    let from_broker =
        |synonym: &Synonym| Some(convert(synonym, broker.get(synonym.name).map(|value| value.as_str())?));
    let inherited = || setting.synonyms.iter().find_map(from_broker);
    own.or_else(inherited).unwrap_or(Cow::Borrowed(setting.default.unwrap_or_default()))
}

/// Returns the DescribeConfigs synonyms of a topic or group config, in order of precedence. `own` has the
/// topic's or group's configs, and `layers` has the broker's, in order of precedence.
#[must_use]
pub fn synonyms<'a>(setting: &Setting, own: Layer<'a>, layers: &[Layer<'a>]) -> Vec<Effective<'a>> {
    let own = own.config.get(setting.name).map(|value| Effective {
        name: setting.name,
        value: Cow::Borrowed(value.as_str()),
        source: own.source,
    });
    let of_layer = |layer: &Layer<'a>| {
        let (source, config) = (layer.source, layer.config);
        setting.synonyms.iter().filter_map(move |synonym| {
            let value = config.get(synonym.name)?.as_str();
            Some(Effective { name: synonym.name, value: convert(synonym, value), source })
        })
    };
    // Like Kafka, omit the defaults of synonyms in other units.
    let default = setting.synonyms.first().and_then(|synonym| {
        let default = broker_setting(synonym.name)?.default?;
        Some(Effective { name: synonym.name, value: convert(synonym, default), source: Source::Default })
    });
    own.into_iter().chain(layers.iter().flat_map(of_layer)).chain(default).collect()
}

/// Returns the DescribeConfigs synonyms of a broker config, in order of precedence. They include
/// lower-precedence configs for the same value in other units, such as hours.
#[must_use]
pub fn own_synonyms<'a>(setting: &Setting, layers: &[Layer<'a>]) -> Vec<Effective<'a>> {
    let family = TOPIC_SETTINGS
        .iter()
        .map(|topic| topic.synonyms)
        .find(|family| family.len() > 1 && family.iter().any(|synonym| synonym.name == setting.name));
    let names: Vec<&'static str> = match family {
        Some(family) => family.iter().map(|synonym| synonym.name).collect(),
        None => vec![setting.name],
    };
    let entry = |name, value: &'a str, source| Effective { name, value: Cow::Borrowed(value), source };
    let of_layer = |layer: &Layer<'a>| {
        let (source, config) = (layer.source, layer.config);
        names.iter().filter_map(move |name| Some(entry(*name, config.get(*name)?.as_str(), source)))
    };
    let defaults =
        names.iter().filter_map(|name| Some(entry(*name, broker_setting(name)?.default?, Source::Default)));
    let all = layers.iter().flat_map(of_layer).chain(defaults);
    all.skip_while(|one| one.name != setting.name).collect()
}

fn convert<'a>(synonym: &Synonym, value: &'a str) -> Cow<'a, str> {
    match integer(value) {
        Some(number) if synonym.unit != 1 => {
            let number = if number < 0 { -1 } else { number.saturating_mul(synonym.unit) };
            Cow::Owned(number.to_string())
        }
        _ => Cow::Borrowed(value),
    }
}
