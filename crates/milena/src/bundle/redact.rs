//! Removes possible secrets and record data from JSON. Free-form fields lose all their values, because a password
//! can be stored under any key.

use serde_json::Value;

const REDACTED: &str = "[redacted]";
/// Fields that are free-form in all resources. `value` belongs to environment variables and HTTP headers.
const FREE_FORM: [&str; 8] =
    ["annotations", "args", "carriedOut", "command", "jvmOptions", "options", "value", "volumeAttributes"];
/// Fields that can contain credentials or records in resources that involve other systems.
const EXTERNAL: [&str; 4] = ["config", "error", "message", "offsets"];
/// Parts of the names of secret configs.
const SECRET_WORDS: [&str; 6] = ["password", "secret.", ".secret", "jaas", "keystore.key", "user.info"];

/// Redacts Kubernetes objects or a broker's config in place.
pub(crate) fn redact(value: &mut Value) {
    redact_fields(value, &[]);
}

fn redact_fields(value: &mut Value, inherited: &[&str]) {
    let extra: &[&str] =
        match value.pointer("/involvedObject/kind").or(value.get("kind")).and_then(Value::as_str) {
            Some("KafkaConnect" | "KafkaConnector") => &EXTERNAL,
            Some("KafkaMirror") => &["config"],
            _ => inherited,
        };
    match value {
        Value::Object(fields) => {
            fields.remove("managedFields");
            for (name, value) in fields {
                let is_secret = SECRET_WORDS.iter().any(|word| name.contains(word));
                if is_secret || FREE_FORM.iter().chain(extra).any(|field| field == name) {
                    redact_all(value)
                } else {
                    redact_fields(value, extra)
                }
            }
        }
        Value::Array(items) => items.iter_mut().for_each(|item| redact_fields(item, extra)),
        // A URL can have a password or a signature.
        Value::String(text)
            if text.split(' ').any(|word| word.contains("://") && word.contains(['@', '?'])) =>
        {
            *value = REDACTED.into()
        }
        _ => {}
    }
}

fn redact_all(value: &mut Value) {
    match value {
        Value::Object(fields) => fields.values_mut().for_each(redact_all),
        Value::Null => {}
        _ => *value = REDACTED.into(),
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn secrets_and_record_data_are_removed() {
        let mut objects = json!([
            { "kind": "KafkaCluster", "spec": { "config": { "a": "keep", "ssl.key.password": "hide" } } },
            { "kind": "KafkaCluster", "status": { "conditions": [{ "message": "keep" }] } },
            { "kind": "KafkaMirror", "spec": { "source": { "config": { "keep": "hide" } } } },
            { "kind": "KafkaConnector", "status": { "tasks": [{ "state": "keep", "error": "hide" }] } },
            { "kind": "Event", "involvedObject": { "kind": "KafkaConnector" }, "message": "hide" },
            { "metadata": { "annotations": { "last-applied-configuration": "hide" } } },
            { "env": [{ "name": "keep", "value": "hide" }], "endpoint": "https://a:hide@example.com" },
        ]);
        redact(&mut objects);
        let text = objects.to_string();
        assert_eq!((text.matches("keep").count(), text.matches("hide").count()), (5, 0), "{text}");
    }
}
