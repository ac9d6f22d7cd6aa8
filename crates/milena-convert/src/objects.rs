//! What all printed objects have: a head, a name that Kubernetes takes, and no empty fields.

use milena_crds::{GROUP, VERSION, names};
use serde_json::{Value, json};

/// What is put behind names that Strimzi has, too: both run in one namespace for a while.
pub const SUFFIX: &str = "-milena";
/// Longest name of a KafkaCluster that leaves room for that of a pool.
const MAX_CLUSTER_NAME: usize = 40;
/// Longest name of other objects that leaves room for what is put behind it.
const MAX_OBJECT_NAME: usize = 230;

/// A KafkaCluster, for the objects that belong to it.
#[derive(Clone, Debug)]
pub struct Target<'a> {
    pub name: String,
    pub namespace: Option<&'a str>,
}

impl Target<'_> {
    /// One of our objects beside it.
    pub fn object(&self, kind: &str, name: &str, spec: Value) -> Value {
        let metadata = compact(json!({ "name": name, "namespace": self.namespace }));
        json!({ "apiVersion": format!("{GROUP}/{VERSION}"), "kind": kind, "metadata": metadata, "spec": compact(spec) })
    }
}

/// An object without its fields that are null or empty.
pub fn compact(mut value: Value) -> Value {
    if let Some(fields) = value.as_object_mut() {
        fields.retain(|_, field| !is_empty(field));
    }
    value
}

pub fn is_empty(value: &Value) -> bool {
    match value {
        Value::Array(items) => items.is_empty(),
        Value::Object(fields) => fields.is_empty(),
        other => other.is_null(),
    }
}

/// Sets a field of an object, unless the value is empty.
pub fn set(object: Option<&mut Value>, name: &str, value: Value) {
    if let Some(fields) = object.and_then(Value::as_object_mut).filter(|_| !is_empty(&value)) {
        fields.insert(name.to_owned(), value);
    }
}

/// The name of the KafkaCluster that takes the place of Strimzi's Kafka of that name.
pub fn cluster_name(of_strimzi: &str) -> String {
    label(of_strimzi, MAX_CLUSTER_NAME - SUFFIX.len()) + SUFFIX
}

/// The nearest name that a Service could have.
pub fn label(name: &str, longest: usize) -> String {
    let legal = |letter: char| if letter.is_ascii_alphanumeric() { letter.to_ascii_lowercase() } else { '-' };
    let before = if name.starts_with(|first: char| first.is_ascii_alphabetic()) { "" } else { "k" };
    let label: String = before.chars().chain(name.chars().map(legal)).take(longest).collect();
    label.trim_end_matches('-').to_owned()
}

/// The name itself where Kubernetes takes it for an object, else one that is derived from it.
pub fn object_name(name: &str) -> String {
    let stem: String = name.chars().take(MAX_OBJECT_NAME).collect();
    // Kafka's topics never have a slash, so this one is derived from the whole.
    if stem == name { names::object_name(name) } else { names::object_name_in(name, &stem) }
}
