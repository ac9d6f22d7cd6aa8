//! Helpers for generated resources: type and object metadata, valid names, and removal of empty fields.

use milena_crds::{GROUP, VERSION, names};
use serde_json::{Value, json};

/// Suffix that avoids name clashes with Strimzi, which shares the namespace during a migration.
pub(crate) const SUFFIX: &str = "-milena";
/// Maximum length of a generated KafkaCluster name. It leaves space for appending the name of a broker pool.
const MAX_CLUSTER_NAME: usize = 40;
/// Maximum length of the name of any generated resource except a KafkaCluster. It leaves space for suffixes
/// within the Kubernetes limit of 253 characters.
const MAX_OBJECT_NAME: usize = 230;

/// The KafkaCluster that generated resources belong to.
#[derive(Clone, Debug)]
pub(crate) struct Target<'a> {
    pub name: String,
    pub namespace: Option<&'a str>,
}

impl Target<'_> {
    /// Builds a Milena resource in the cluster's namespace.
    pub(crate) fn object(&self, kind: &str, name: &str, spec: Value) -> Value {
        let metadata = compact(json!({ "name": name, "namespace": self.namespace }));
        json!({ "apiVersion": format!("{GROUP}/{VERSION}"), "kind": kind, "metadata": metadata, "spec": compact(spec) })
    }
}

/// Removes the null and empty fields of a JSON object.
pub(crate) fn compact(mut value: Value) -> Value {
    if let Some(fields) = value.as_object_mut() {
        fields.retain(|_, field| !is_empty(field));
    }
    value
}

pub(crate) fn is_empty(value: &Value) -> bool {
    match value {
        Value::Array(items) => items.is_empty(),
        Value::Object(fields) => fields.is_empty(),
        other => other.is_null(),
    }
}

/// Sets a field of an object, unless the value is empty.
pub(crate) fn set(object: Option<&mut Value>, name: &str, value: Value) {
    if let Some(fields) = object.and_then(Value::as_object_mut).filter(|_| !is_empty(&value)) {
        fields.insert(name.to_owned(), value);
    }
}

/// Returns the name of the KafkaCluster that replaces a Strimzi Kafka.
pub(crate) fn cluster_name(of_strimzi: &str) -> String {
    label(of_strimzi, MAX_CLUSTER_NAME - SUFFIX.len()) + SUFFIX
}

/// Converts a name to a valid DNS label of at most `longest` characters.
pub(crate) fn label(name: &str, longest: usize) -> String {
    let legal = |letter: char| if letter.is_ascii_alphanumeric() { letter.to_ascii_lowercase() } else { '-' };
    let before = if name.starts_with(|first: char| first.is_ascii_alphabetic()) { "" } else { "k" };
    let label: String = before.chars().chain(name.chars().map(legal)).take(longest).collect();
    label.trim_end_matches('-').to_owned()
}

/// Returns the name if it is a valid resource name, and a name derived from it otherwise.
pub(crate) fn object_name(name: &str) -> String {
    let stem: String = name.chars().take(MAX_OBJECT_NAME).collect();
    // If `name` had to be truncated, also pass the full name, so that two long names with the same beginning
    // get different resource names.
    if stem == name { names::object_name(name) } else { names::object_name_in(name, &stem) }
}
