//! The CRD schema of `spec.config`. It has one property per config, so the API server validates each value
//! and `kubectl explain` lists all configs. Unknown keys are not pruned, so that the chart's admission policy
//! or the operator can reject them.
//!
//! The limits of `i64` and `f64` are omitted as bounds. They would be written with an unsigned exponent, which
//! YAML 1.1 parsers such as PyYAML read as a string.

use schemars::{Schema, SchemaGenerator};
use serde_json::{Map, Value, json};

use super::{BROKER_SETTINGS, Effect, GROUP_SETTINGS, Range, Setting, SettingType, TOPIC_SETTINGS};
use crate::cluster::MAX_BROKERS;

/// Returns the schema of KafkaTopic's `spec.config`.
pub(crate) fn topic_config_schema(_: &mut SchemaGenerator) -> Schema {
    schema(TOPIC_SETTINGS)
}

/// Returns the schema of KafkaCluster's `spec.config`.
pub(crate) fn broker_config_schema(_: &mut SchemaGenerator) -> Schema {
    schema(BROKER_SETTINGS)
}

/// Returns the schema of KafkaCluster's `spec.configByBroker`. It omits descriptions, which `spec.config`
/// already has.
pub(crate) fn per_broker_config_schema(_: &mut SchemaGenerator) -> Schema {
    let own = BROKER_SETTINGS.iter().filter(|setting| setting.is_per_broker());
    let mut schema = schema_by_key(own.map(|setting| (setting.name.to_owned(), override_property(setting))));
    schema.insert("maxProperties".to_owned(), json!(MAX_BROKERS));
    schema
}

/// Returns the schema of KafkaCluster's `spec.configByGroup`.
pub(crate) fn groups_config_schema(_: &mut SchemaGenerator) -> Schema {
    schema_by_key(GROUP_SETTINGS.iter().map(|setting| {
        let mut schema = override_property(setting);
        if let Some(fields) = schema.as_object_mut() {
            fields.insert("description".to_owned(), json!(description(setting)));
        }
        (setting.name.to_owned(), schema)
    }))
}

/// Returns the schema of a map whose values are objects with `properties`.
fn schema_by_key(properties: impl Iterator<Item = (String, Value)>) -> Schema {
    let properties: Map<String, Value> = properties.collect();
    let mut schema = Schema::default();
    schema.insert("type".to_owned(), json!("object"));
    schema.insert(
        "additionalProperties".to_owned(),
        json!({ "type": "object", "properties": properties, PRESERVE_UNKNOWN: true }),
    );
    schema
}

/// Returns the schema of a per-broker or per-group config. CEL rules for every config of every broker or
/// group would exceed the API server's cost budget, so the operator checks the bounds of numbers that are
/// written as strings.
fn override_property(setting: &Setting) -> Value {
    let mut schema = match setting.kind {
        SettingType::Short(range) | SettingType::Int(range) | SettingType::Long(range) => {
            let pattern = if range.min >= 0 { NATURAL } else { INTEGER };
            // The API server stores bounds as floats. `i64::MAX` would overflow and reject every number.
            let max = (range.max != i64::MAX).then_some(range.max);
            let min = (range.min != i64::MIN).then_some(range.min);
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
    schema.insert(PRESERVE_UNKNOWN.to_owned(), json!(true));
    schema
}

const PRESERVE_UNKNOWN: &str = "x-kubernetes-preserve-unknown-fields";
const INTEGER: &str = "^[+-]?[0-9]{1,19}$";
const NATURAL: &str = "^[+]?[0-9]{1,19}$";
const DOUBLE: &str = "^[+-]?([0-9]+([.][0-9]*)?|[.][0-9]+)([eE][+-]?[0-9]+)?$";

/// Returns the schema of one config. It validates strings, numbers and booleans as far as a schema can.
fn property(setting: &Setting) -> Value {
    let mut schema = match setting.kind {
        SettingType::Bool => scalar(json!({ "enum": booleans(setting) })),
        SettingType::Short(range) | SettingType::Int(range) | SettingType::Long(range) => {
            integer(setting, range)
        }
        SettingType::Double(min, max) => scalar(json!({
            "minimum": (min > f64::MIN).then_some(min), "maximum": (max < f64::MAX).then_some(max),
            "pattern": DOUBLE, "not": { "enum": [true, false] }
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

/// Restricts a schema to scalars. Without a `type`, the API server would accept any value.
fn scalar(mut schema: Value) -> Value {
    if let Some(fields) = schema.as_object_mut() {
        fields.insert(PRESERVE_UNKNOWN.to_owned(), json!(true));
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

/// Returns the schema of an integer, written as a number or a string. A CEL rule checks both forms and gives
/// a clear message.
fn integer(setting: &Setting, range: Range) -> Value {
    // Avoid CEL's `string()`: the API server estimates its cost for 3 MB of input and rejects a CRD that
    // calls it for every integer config.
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

/// Returns the description that `kubectl explain` shows.
fn description(setting: &Setting) -> String {
    let mut text = setting.doc.to_owned();
    match setting.effect {
        Effect::Works => {}
        Effect::None(why) => text.push_str(&format!(" Ignored: {why}.")),
        Effect::DefaultOnly(why) => text.push_str(&format!(" Restricted: {why}.")),
    }
    if let Some(default) = setting.default.filter(|default| !default.is_empty()) {
        text.push_str(&format!(" Default: {default}."));
    }
    text
}
