//! Metadata and rule sets, which Confluent calls data contracts. The registry stores them, and clients apply them. They
//! are kept as JSON in a canonical form, so that equal values compare and hash the same.

use md5::{Digest as _, Md5};
use serde_json::{Map, Value, json};

use crate::{
    error::{Error, Result},
    request::{boolean, field, list, text},
};

/// Metadata property that holds the version number, for clients that pin a version.
pub(crate) const VERSION_PROPERTY: &str = "confluent:version";

/// The lists in a rule set, each with the modes that its rules may have.
const RULE_LISTS: [(&str, [&str; 3]); 3] = [
    ("migrationRules", ["UPGRADE", "DOWNGRADE", "UPDOWN"]),
    ("domainRules", ["WRITE", "READ", "WRITEREAD"]),
    ("encodingRules", ["WRITE", "READ", "WRITEREAD"]),
];
/// The fields of a data contract rule, in the order in which Confluent's registry hashes them for a schema's
/// GUID.
const RULE_FIELDS: [&str; 11] =
    ["name", "doc", "kind", "mode", "type", "tags", "params", "expr", "onSuccess", "onFailure", "disabled"];

/// Returns metadata in canonical form: sorted, and without empty fields.
pub(crate) fn read_metadata(given: &Value) -> Result<Value> {
    let tags = map_values(given, "tags", &|tags, name| string_set(tags, name))?;
    let properties = map_values(given, "properties", &scalar)?;
    Ok(without_empty(
        json!({"tags": tags, "properties": properties, "sensitive": string_set(given, "sensitive")?}),
    ))
}

/// Returns a rule set in canonical form, with the defaults of its rules filled in.
pub(crate) fn read_rules(given: &Value) -> Result<Value> {
    let mut rules = Map::new();
    for (name, _) in RULE_LISTS {
        rules.insert(name.to_owned(), list(given, name)?.iter().map(read_rule).collect::<Result<_>>()?);
    }
    rules.insert("enableAt".to_owned(), text(given, "enableAt")?.into());
    Ok(without_empty(rules.into()))
}

fn read_rule(given: &Value) -> Result<Value> {
    let mut rule = Map::new();
    for name in RULE_FIELDS {
        let value = match name {
            "kind" => text(given, name)?.unwrap_or("TRANSFORM").into(),
            "mode" => text(given, name)?.unwrap_or("WRITEREAD").into(),
            "tags" => string_set(given, name)?,
            "params" => map_values(given, name, &scalar)?,
            "disabled" => boolean(given, name)?.unwrap_or(false).into(),
            _ => text(given, name)?.into(),
        };
        rule.insert(name.to_owned(), value);
    }
    Ok(without_empty(rule.into()))
}

/// Rejects data contract rules that no client could run.
pub(crate) fn check_rules(rules: &Value) -> Result<()> {
    let mut names = std::collections::BTreeSet::new();
    for (group, modes) in RULE_LISTS {
        for rule in list(rules, group)? {
            let name = text(rule, "name")?.unwrap_or_default();
            let is_name = name.starts_with(|c: char| c.is_alphabetic() || c == '_')
                && name.chars().all(|c| c.is_alphanumeric() || matches!(c, '_' | '-'));
            let fault = if !is_name {
                "needs a name of letters, digits, '_' and '-'".to_owned()
            } else if !names.insert(name) {
                "has the same name as another rule".to_owned()
            } else if field(rule, "type").is_none() {
                "has no type".to_owned()
            } else if !matches!(text(rule, "kind")?, Some("TRANSFORM" | "CONDITION")) {
                "needs the kind TRANSFORM or CONDITION".to_owned()
            } else if !modes.contains(&text(rule, "mode")?.unwrap_or_default()) {
                format!("is in {group}, so its mode must be one of {}", modes.join(", "))
            } else {
                continue;
            };
            return Err(Error::new(Error::INVALID_RULES, format!("Rule '{name}' {fault}")));
        }
    }
    Ok(())
}

/// Returns whether a rule set contains a rule of type `kind`.
pub(crate) fn has_rule_type(rules: &Value, kind: &str) -> bool {
    let mut all = RULE_LISTS.iter().flat_map(|(group, _)| list(rules, group).unwrap_or_default());
    all.any(|rule| rule.get("type").is_some_and(|own| own == kind))
}

/// Merges two metadata objects or two rule sets. Entries of `over` replace entries with the same name.
pub(crate) fn merge(under: Option<Value>, over: Option<&Value>) -> Option<Value> {
    let (Some(Value::Object(merged)), Some(Value::Object(entries))) = (&under, over) else {
        return over.cloned().or(under);
    };
    let mut merged = merged.clone();
    for (name, value) in entries {
        match (merged.get_mut(name), value) {
            (Some(Value::Object(old)), Value::Object(new)) => old.extend(new.clone()),
            (Some(Value::Array(old)), Value::Array(new)) => {
                let name_of = |item: &Value| item.get("name").unwrap_or(item).clone();
                old.retain(|item| !new.iter().any(|other| name_of(other) == name_of(item)));
                old.extend(new.iter().cloned());
                // This sorts only lists of strings. In a list of rules, every item is an object, so all sort
                // keys are `None` and the stable sort keeps the order.
                old.sort_by(|one, other| one.as_str().cmp(&other.as_str()));
            }
            _ => {
                merged.insert(name.clone(), value.clone());
            }
        }
    }
    Some(merged.into())
}

/// Returns the metadata property `name`.
pub(crate) fn property<'a>(metadata: Option<&'a Value>, name: &str) -> Option<&'a str> {
    metadata?.get("properties")?.get(name)?.as_str()
}

/// Returns the metadata without [`VERSION_PROPERTY`], or an empty value if there is no metadata.
pub(crate) fn without_version(metadata: Option<&Value>) -> Value {
    let mut metadata = metadata.cloned().unwrap_or_else(|| json!({}));
    if let Some(Value::Object(properties)) = metadata.get_mut("properties") {
        properties.remove(VERSION_PROPERTY);
    }
    without_empty(metadata)
}

/// Adds metadata and rules to the MD5 digest that becomes a schema's GUID, with the same bytes as Confluent's
/// registry.
pub(crate) fn hash(digest: &mut Md5, metadata: Option<&Value>, rules: Option<&Value>) {
    if let Some(metadata) = metadata {
        digest.update([1]);
        hash_fields(digest, metadata, &["tags", "properties", "sensitive"]);
    }
    if let Some(rules) = rules {
        digest.update([1]);
        for rule in RULE_LISTS.iter().flat_map(|(group, _)| list(rules, group).unwrap_or_default()) {
            hash_fields(digest, rule, &RULE_FIELDS);
        }
        hash_fields(digest, rules, &["enableAt"]);
    }
}

fn hash_fields(digest: &mut Md5, object: &Value, names: &[&str]) {
    names.iter().filter_map(|name| object.get(name)).for_each(|value| hash_value(digest, value));
}

fn hash_value(digest: &mut Md5, value: &Value) {
    match value {
        Value::String(text) => digest.update(text),
        Value::Bool(true) => digest.update([1]),
        Value::Array(items) => items.iter().for_each(|item| hash_value(digest, item)),
        Value::Object(entries) => {
            for (name, value) in entries {
                digest.update(name);
                hash_value(digest, value);
            }
        }
        _ => {}
    }
}

/// Removes null and empty fields from an object, as Confluent's registry does.
pub(crate) fn without_empty(mut object: Value) -> Value {
    if let Value::Object(fields) = &mut object {
        fields.retain(|_, value| match value {
            Value::Null => false,
            Value::String(text) => !text.is_empty(),
            Value::Array(items) => !items.is_empty(),
            Value::Object(entries) => !entries.is_empty(),
            _ => true,
        });
    }
    object
}

/// Returns a copy of the JSON object in the field `name`, or null if the field is absent. Each value of the
/// copy is the result of calling `read` with that object and the value's key.
fn map_values(object: &Value, name: &str, read: &dyn Fn(&Value, &str) -> Result<Value>) -> Result<Value> {
    let Some(inner) = field(object, name) else { return Ok(Value::Null) };
    let entries = inner.as_object().ok_or_else(|| Error::wrong_type(name, "an object"))?;
    let mut all = Map::new();
    for key in entries.keys() {
        all.insert(key.clone(), read(inner, key)?);
    }
    Ok(all.into())
}

fn scalar(object: &Value, name: &str) -> Result<Value> {
    match object.get(name) {
        Some(text @ Value::String(_)) => Ok(text.clone()),
        Some(other @ (Value::Number(_) | Value::Bool(_))) => Ok(other.to_string().into()),
        _ => Err(Error::wrong_type(name, "a string")),
    }
}

fn string_set(object: &Value, name: &str) -> Result<Value> {
    let items: Option<std::collections::BTreeSet<&str>> =
        list(object, name)?.iter().map(Value::as_str).collect();
    Ok(items.ok_or_else(|| Error::wrong_type(name, "a list of strings"))?.into_iter().collect())
}
