//! Converts objects from and to YAML by way of JSON, as kubectl does. Deserializing YAML directly would
//! accept a number or a boolean in a string field, which Kubernetes rejects. The JSON value also serves to
//! find the field that is invalid or unknown.

use serde::{Serialize, de::DeserializeOwned};
use serde_json::Value;

/// Serializes an object as YAML.
///
/// # Errors
/// It cannot be written as JSON.
pub(crate) fn write(object: &impl Serialize) -> Result<String, String> {
    let value = serde_json::to_value(object).map_err(|error| error.to_string())?;
    serde_yaml::to_string(&value).map_err(|error| error.to_string())
}

/// Serializes an object as JSON, which is valid YAML and parses ten times faster. Meant for large objects
/// that nobody edits by hand.
///
/// # Errors
/// It cannot be written as JSON.
pub(crate) fn write_fast(object: &impl Serialize) -> Result<String, String> {
    serde_json::to_string_pretty(object).map_err(|error| error.to_string())
}

/// Deserializes an object from YAML.
///
/// # Errors
/// The text is invalid. The message omits the offending value, which may be secret.
pub(crate) fn read<T: DeserializeOwned>(text: &str) -> Result<T, String> {
    // Text that fails as JSON may still be a YAML flow mapping.
    if text.starts_with('{')
        && let Ok(object) = serde_json::from_str(text)
    {
        return Ok(object);
    }
    milena_text::yaml::Budget::for_stored_file(text).check(text).map_err(|error| error.to_string())?;
    let value: Value = serde_yaml::from_str(text).map_err(|error| error.to_string())?;
    object(&value).map_err(|message| without_value(&message))
}

/// Removes the offending value from a serde error message.
pub(crate) fn without_value(message: &str) -> String {
    let expected = message.rsplit_once(", expected ");
    expected.map_or_else(|| message.to_owned(), |(_, expected)| format!("expected {expected}"))
}

/// Deserializes an object from parsed YAML.
///
/// # Errors
/// The value does not match the type.
pub(crate) fn object<T: DeserializeOwned>(value: &Value) -> Result<T, String> {
    serde_json::from_str(&value.to_string()).map_err(|error| {
        let message = error.to_string();
        // Drop the line and column from serde's message. They refer to the intermediate JSON, not to the
        // user's YAML.
        message.rsplit_once(" at line ").map_or(message.clone(), |(what, _)| what.to_owned())
    })
}

/// Finds the field that makes [`object`] fail with `message`, by removing fields until the error changes.
pub(crate) fn failing_field<T: DeserializeOwned>(value: &Value, message: &str) -> Vec<String> {
    let mut path: Vec<String> = Vec::new();
    loop {
        let pointer: String = path.iter().map(|key| format!("/{}", escaped(key))).collect();
        let keys = value.pointer(&pointer).and_then(Value::as_object).map(|fields| fields.keys().cloned());
        let failing_field = keys.into_iter().flatten().find(|key| {
            let mut without = value.clone();
            if let Some(fields) = without.pointer_mut(&pointer).and_then(Value::as_object_mut) {
                fields.remove(key);
            }
            object::<T>(&without).err().as_deref() != Some(message)
        });
        match failing_field {
            Some(key) => path.push(key),
            None => return path,
        }
    }
}

/// Returns the first field in the user's input `given` that `T` does not know, which is probably a typo.
/// Searches below the JSON pointer `path`.
///
/// `kept` is the result of parsing `given` as `T` and serializing it again. A field that `kept` lacks may
/// still be known, because serialization omits default values.
pub(crate) fn unknown<T: DeserializeOwned>(given: &Value, kept: &Value, path: &str) -> Option<Vec<String>> {
    let below = |key: &str| format!("{path}/{}", escaped(key));
    match given.pointer(path)? {
        Value::Object(fields) => fields.iter().filter(|(_, value)| !value.is_null()).find_map(|(key, _)| {
            let place = below(key);
            if kept.pointer(&place).is_none() && ignores_field::<T>(given, &place) {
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

/// Returns whether deserializing `T` ignores the field at the JSON pointer `place`. It sets the field to a
/// boolean, a string and an array in turn. If the object parses with all three, the field counts as ignored.
fn ignores_field<T: DeserializeOwned>(value: &Value, place: &str) -> bool {
    [Value::Bool(true), Value::from("?"), Value::Array(Vec::new())].into_iter().all(|other| {
        let mut changed = value.clone();
        if let Some(field) = changed.pointer_mut(place) {
            *field = other;
        }
        object::<T>(&changed).is_ok()
    })
}

/// Escapes a key for a JSON pointer (RFC 6901).
fn escaped(key: &str) -> String {
    key.replace('~', "~0").replace('/', "~1")
}
