//! The schema of `spec.config`: one property for each setting, so that the API server checks each value, refuses what
//! is unknown, and `kubectl explain` lists them all.

use schemars::{Schema, SchemaGenerator};
use serde_json::{Map, Value, json};

use super::{BROKER_SETTINGS, Effect, GROUP_SETTINGS, Range, Setting, SettingType, TOPIC_SETTINGS};
use crate::cluster::MAX_BROKERS;

/// Schema of KafkaTopic's `spec.config`.
pub(crate) fn topic_config_schema(_: &mut SchemaGenerator) -> Schema {
    schema(TOPIC_SETTINGS)
}

/// Schema of KafkaCluster's `spec.config`.
pub(crate) fn broker_config_schema(_: &mut SchemaGenerator) -> Schema {
    schema(BROKER_SETTINGS)
}

/// Schema of KafkaCluster's `spec.configByBroker`: what can differ between brokers, by their ids. The descriptions are those
/// of `spec.config`.
pub(crate) fn own_config_schema(_: &mut SchemaGenerator) -> Schema {
    let own = BROKER_SETTINGS.iter().filter(|setting| setting.can_be_own());
    let mut schema = schema_by_key(own.map(|setting| (setting.name.to_owned(), own_property(setting))));
    schema.insert("maxProperties".to_owned(), json!(MAX_BROKERS));
    schema
}

/// Schema of KafkaCluster's `spec.configByGroup`: the settings of groups, by their ids.
pub(crate) fn groups_config_schema(_: &mut SchemaGenerator) -> Schema {
    schema_by_key(GROUP_SETTINGS.iter().map(|setting| {
        let mut schema = own_property(setting);
        if let Some(fields) = schema.as_object_mut() {
            fields.insert("description".to_owned(), json!(description(setting)));
        }
        (setting.name.to_owned(), schema)
    }))
}

/// An object under any key, each with these properties.
fn schema_by_key(properties: impl Iterator<Item = (String, Value)>) -> Schema {
    let properties: Map<String, Value> = properties.collect();
    let mut schema = Schema::default();
    schema.insert("type".to_owned(), json!("object"));
    schema.insert("additionalProperties".to_owned(), json!({ "type": "object", "properties": properties }));
    schema
}

/// A setting of one broker or group. The API server lets no CEL rule look at as many numbers as there may be here; what it cannot
/// check, a bound of a number that is given as text, the operator does.
fn own_property(setting: &Setting) -> Value {
    let mut schema = match setting.kind {
        SettingType::Short(range) | SettingType::Int(range) | SettingType::Long(range) => {
            let pattern = if range.min >= 0 { NATURAL } else { INTEGER };
            let (min, max) = (range.min, range.max);
            json!({ "x-kubernetes-int-or-string": true, "pattern": pattern, "minimum": min, "maximum": max })
        }
        _ => property(setting),
    };
    if let Some(fields) = schema.as_object_mut() {
        fields.remove("description");
    }
    schema
}

fn schema(table: &[Setting]) -> Schema {
    let properties: Map<String, Value> = table.iter().map(|s| (s.name.to_owned(), property(s))).collect();
    let mut schema = Schema::default();
    schema.insert("type".to_owned(), json!("object"));
    schema.insert("properties".to_owned(), Value::Object(properties));
    schema
}

const INTEGER: &str = "^[+-]?[0-9]{1,19}$";
const NATURAL: &str = "^[+]?[0-9]{1,19}$";
const DOUBLE: &str = "^[+-]?([0-9]+([.][0-9]*)?|[.][0-9]+)([eE][+-]?[0-9]+)?$";

/// One setting. A YAML scalar comes as text, number or boolean; each form is checked, as far as a schema can.
fn property(setting: &Setting) -> Value {
    let mut schema = match setting.kind {
        SettingType::Bool => scalar(json!({ "enum": booleans(setting) })),
        SettingType::Short(range) | SettingType::Int(range) | SettingType::Long(range) => {
            integer(setting, range)
        }
        SettingType::Double(min, max) => scalar(json!({
            "minimum": min, "maximum": max, "pattern": DOUBLE, "not": { "enum": [true, false] }
        })),
        SettingType::Enum(values) => json!({ "type": "string", "enum": values }),
        SettingType::List(values) if !values.is_empty() => {
            let any = values.join("|");
            json!({ "type": "string", "pattern": format!("^(({any})( *, *({any}))*)?$") })
        }
        SettingType::ThrottledReplicas => {
            json!({ "type": "string", "pattern": "^([*]|[0-9]+:[0-9]+( *, *[0-9]+:[0-9]+)*)?$" })
        }
        SettingType::OffsetReset => json!({ "type": "string", "pattern": super::offset_reset::PATTERN }),
        SettingType::Class => json!({ "type": "string", "maxLength": 0 }),
        SettingType::String | SettingType::List(_) => json!({ "type": "string" }),
    };
    if let Some(fields) = schema.as_object_mut() {
        fields.insert("description".to_owned(), json!(description(setting)));
        if fields.get("type").is_some() && fields.get("maxLength").is_none() {
            fields.insert("maxLength".to_owned(), json!(super::MAX_VALUE));
        }
    }
    schema
}

/// Without a type the API server takes any value, so that the rest must say which.
fn scalar(mut schema: Value) -> Value {
    if let Some(fields) = schema.as_object_mut() {
        fields.insert("x-kubernetes-preserve-unknown-fields".to_owned(), json!(true));
        fields.insert("maxLength".to_owned(), json!(64));
        fields.insert("maxItems".to_owned(), json!(0));
        fields.insert("maxProperties".to_owned(), json!(0));
    }
    schema
}

fn booleans(setting: &Setting) -> Vec<Value> {
    [false, true]
        .into_iter()
        .filter(|value| setting.check(&value.to_string()).is_ok())
        .flat_map(|value| [json!(value), json!(value.to_string())])
        .collect()
}

/// A whole number, as a number or as text. CEL reads both alike, and says what is allowed in our words.
fn integer(setting: &Setting, range: Range) -> Value {
    // Not by way of string(): the API server estimates that for 3 MB, and refuses a definition with so many of them.
    let number = "int(self)";
    let (rule, message) = match (setting.effect, setting.default) {
        (Effect::DefaultOnly(why), Some(default)) => (format!("{number} == {default}"), why.to_owned()),
        _ => (bounds(number, range), format!("allowed: {}", range.describe())),
    };
    let mut schema = json!({ "x-kubernetes-int-or-string": true, "pattern": INTEGER });
    if let (Some(fields), false) = (schema.as_object_mut(), rule.is_empty()) {
        let rules = json!([{ "rule": rule, "message": message }]);
        fields.insert("x-kubernetes-validations".to_owned(), rules);
    }
    schema
}

fn bounds(number: &str, range: Range) -> String {
    let least = (range.min != i64::MIN).then(|| format!("{number} >= {}", range.min));
    let most = (range.max != i64::MAX).then(|| format!("{number} <= {}", range.max));
    let hole = range.except.map(|hole| format!("{number} != {hole}"));
    [least, most, hole].into_iter().flatten().collect::<Vec<_>>().join(" && ")
}

/// What `kubectl explain` shows.
fn description(setting: &Setting) -> String {
    let mut text = setting.doc.to_owned();
    match setting.effect {
        Effect::Works => {}
        Effect::None(why) => text.push_str(&format!(" Without effect: {why}.")),
        Effect::DefaultOnly(why) => text.push_str(&format!(" Restricted: {why}.")),
    }
    if let Some(default) = setting.default.filter(|default| !default.is_empty()) {
        text.push_str(&format!(" Default: {default}."));
    }
    text
}
