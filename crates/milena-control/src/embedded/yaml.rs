//! Objects as YAML, by way of JSON, which is how they reach an API server too: what reads and writes each kind from and
//! to JSON is in the program anyhow, and the same for YAML would make it half a megabyte larger.

use serde::{Serialize, de::DeserializeOwned};
use serde_json::Value;

/// An object as YAML.
///
/// # Errors
/// It cannot be written as JSON.
pub fn write(object: &impl Serialize) -> Result<String, String> {
    let value = serde_json::to_value(object).map_err(|error| error.to_string())?;
    serde_yaml::to_string(&value).map_err(|error| error.to_string())
}

/// An object as JSON, which is YAML, too, and is read in a tenth of the time: for what is not written by hand and there may
/// be megabytes of.
///
/// # Errors
/// It cannot be written as JSON.
pub fn write_fast(object: &impl Serialize) -> Result<String, String> {
    serde_json::to_string_pretty(object).map_err(|error| error.to_string())
}

/// An object from YAML.
///
/// # Errors
/// What does not fit, without what stands there: there are objects that nobody else may read.
pub fn read<T: DeserializeOwned>(text: &str) -> Result<T, String> {
    // What is no JSON may still be YAML that begins like it.
    if text.starts_with('{')
        && let Ok(object) = serde_json::from_str(text)
    {
        return Ok(object);
    }
    milena_yaml::Budget::for_stored_file(text).check(text).map_err(|error| error.to_string())?;
    let value: Value = serde_yaml::from_str(text).map_err(|error| error.to_string())?;
    object(&value).map_err(|message| without_value(&message))
}

/// What was expected somewhere, without what stands there.
pub fn without_value(message: &str) -> String {
    let expected = message.rsplit_once(", expected ");
    expected.map_or_else(|| message.to_owned(), |(_, expected)| format!("expected {expected}"))
}

/// An object from what YAML was read as.
///
/// # Errors
/// What does not fit.
pub fn object<T: DeserializeOwned>(value: &Value) -> Result<T, String> {
    serde_json::from_str(&value.to_string()).map_err(|error| {
        let message = error.to_string();
        // Its place in the JSON does not help.
        message.rsplit_once(" at line ").map_or(message.clone(), |(what, _)| what.to_owned())
    })
}

/// The field that keeps [`object`] from reading an object: the one without which it would say something else.
pub fn obstacle<T: DeserializeOwned>(value: &Value, message: &str) -> Vec<String> {
    let mut path: Vec<String> = Vec::new();
    loop {
        let pointer: String = path.iter().map(|key| format!("/{}", escaped(key))).collect();
        let keys = value.pointer(&pointer).and_then(Value::as_object).map(|fields| fields.keys().cloned());
        let obstacle = keys.into_iter().flatten().find(|key| {
            let mut without = value.clone();
            if let Some(fields) = without.pointer_mut(&pointer).and_then(Value::as_object_mut) {
                fields.remove(key);
            }
            object::<T>(&without).err().as_deref() != Some(message)
        });
        match obstacle {
            Some(key) => path.push(key),
            None => return path,
        }
    }
}

/// The first field below `path` that was given and not kept, for there is no such one: most likely a typing error. An object leaves
/// out what it was given, too, where that is its default.
pub fn unknown<T: DeserializeOwned>(given: &Value, kept: &Value, path: &str) -> Option<Vec<String>> {
    let below = |key: &str| format!("{path}/{}", escaped(key));
    match given.pointer(path)? {
        Value::Object(fields) => fields.iter().filter(|(_, value)| !value.is_null()).find_map(|(key, _)| {
            let place = below(key);
            if kept.pointer(&place).is_none() && takes_anything::<T>(given, &place) {
                return Some(vec![key.clone()]);
            }
            unknown::<T>(given, kept, &place).map(|rest| [vec![key.clone()], rest].concat())
        }),
        Value::Array(items) => {
            (0..items.len()).find_map(|index| unknown::<T>(given, kept, &below(&index.to_string())))
        }
        _ => None,
    }
}

/// Whether an object is read whatever is at a place of it: nobody looks there.
fn takes_anything<T: DeserializeOwned>(value: &Value, place: &str) -> bool {
    [Value::Bool(true), Value::from("?"), Value::Array(Vec::new())].into_iter().all(|other| {
        let mut changed = value.clone();
        if let Some(field) = changed.pointer_mut(place) {
            *field = other;
        }
        object::<T>(&changed).is_ok()
    })
}

/// A key as RFC 6901 has it in a pointer.
fn escaped(key: &str) -> String {
    key.replace('~', "~0").replace('/', "~1")
}
