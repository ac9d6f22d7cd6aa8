//! Collects a container's Kafka configuration from files and from the environment variables of the Apache,
//! Confluent and Bitnami images. Does no I/O.

use std::collections::BTreeMap;

/// Environment variables that are read although they lack the `KAFKA_` prefix, each with its config key.
const OTHER_VARIABLES: [(&str, &str); 3] = [
    ("CLUSTER_ID", "cluster.id"),
    ("ALLOW_PLAINTEXT_LISTENER", "allow.plaintext.listener"),
    ("JMX_PORT", "jmx.port"),
];

/// A config value, and its key as the user wrote it.
#[derive(Clone)]
struct Entry {
    value: String,
    written: String,
}

/// A container's Kafka config values by key. Each module in `plan` removes the keys that it handles. The rest
/// are passed to the broker or ignored.
#[derive(Clone, Default)]
pub(crate) struct Settings {
    all: BTreeMap<String, Entry>,
    /// Whether any variable starts with `KAFKA_CFG_`, which selects the defaults of Bitnami's image.
    pub for_bitnami: bool,
}

/// Normalizes a config key by lowercasing it and treating `.`, `_` and `-` alike. The Apache, Confluent and
/// Bitnami images encode these characters differently in variable names. This is safe because no two keys
/// differ only in them.
fn normalize_key(name: &str) -> String {
    let parts = name.split(['.', '_', '-']).filter(|part| !part.is_empty());
    parts.collect::<Vec<_>>().join(".").to_ascii_lowercase()
}

impl Settings {
    /// Sets a value, replacing any earlier value.
    pub(crate) fn set(&mut self, name: &str, value: &str) {
        self.put(name, value, name);
    }

    fn put(&mut self, name: &str, value: &str, written: &str) {
        self.all.insert(
            normalize_key(name),
            Entry { value: value.trim().to_owned(), written: written.to_owned() },
        );
    }

    /// Applies environment variables over the current values. `KAFKA_CFG_X` overrides `KAFKA_X`, and empty
    /// variables are ignored.
    pub(crate) fn add_variables(&mut self, variables: &BTreeMap<String, String>) {
        let said = || variables.iter().filter(|(_, value)| !value.trim().is_empty());
        for (variable, value) in said().filter(|(variable, _)| !variable.starts_with("KAFKA_CFG_")) {
            let other = OTHER_VARIABLES.iter().find(|(known, _)| known == variable).map(|(_, name)| *name);
            if let Some(name) = variable.strip_prefix("KAFKA_").or(other) {
                self.put(name, value, variable);
            }
        }
        for (variable, value) in said() {
            if let Some(name) = variable.strip_prefix("KAFKA_CFG_") {
                self.put(name, value, variable);
                self.for_bitnami = true;
            }
        }
    }

    /// Returns the environment variables that have no effect, because their config key now has a different
    /// value.
    pub(crate) fn overridden(&self, variables: &BTreeMap<String, String>) -> Vec<String> {
        let mut alone = Settings::default();
        alone.add_variables(variables);
        let differing = alone.into_rest().filter(|(name, _, value)| self.get(name) != Some(value));
        differing.map(|(_, written, _)| written).collect()
    }

    /// Returns a value unless it is empty.
    pub(crate) fn get(&self, name: &str) -> Option<&str> {
        self.all.get(&normalize_key(name)).map(|given| given.value.as_str()).filter(|value| !value.is_empty())
    }

    /// Removes a key, and returns its value unless it is empty.
    pub(crate) fn take(&mut self, name: &str) -> Option<String> {
        self.all.remove(&normalize_key(name)).map(|given| given.value).filter(|value| !value.is_empty())
    }

    /// Removes all these synonymous keys and returns the first value found.
    pub(crate) fn take_first(&mut self, names: &[&str]) -> Option<String> {
        names.iter().fold(None, |found, name| found.or(self.take(name)))
    }

    /// Removes all keys with this suffix and returns their values.
    pub(crate) fn take_ending(&mut self, end: &str) -> Vec<String> {
        let names: Vec<String> = self.all.keys().filter(|name| name.ends_with(end)).cloned().collect();
        names.iter().filter_map(|name| self.take(name)).collect()
    }

    /// Returns the remaining entries as normalized key, original key and value.
    pub(crate) fn into_rest(self) -> impl Iterator<Item = (String, String, String)> {
        self.all.into_iter().map(|(name, given)| (name, given.written, given.value))
    }
}

/// Splits a comma-separated list.
pub(crate) fn list(text: &str) -> impl Iterator<Item = &str> {
    text.split(',').map(str::trim).filter(|part| !part.is_empty())
}
