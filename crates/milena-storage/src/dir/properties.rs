//! Reads and writes the Java properties files of a log directory.

use std::collections::HashMap;

/// The valid entries of a file.
pub(super) struct Properties(HashMap<String, String>);

impl Properties {
    pub(super) fn parse(bytes: &[u8]) -> Properties {
        let text = milena_text::decode(bytes);
        Properties(
            milena_text::properties::parse(text.lossy())
                .flatten()
                .map(|entry| (entry.key, entry.value))
                .collect(),
        )
    }

    pub(super) fn get(&self, key: &str) -> Option<&str> {
        self.0.get(key).map(String::as_str)
    }
}

/// Serializes key-value pairs.
pub(super) fn format(pairs: &[(&str, &str)]) -> Vec<u8> {
    pairs
        .iter()
        .flat_map(|(key, value)| format!("{key}={}\n", value.replace('\\', r"\\")).into_bytes())
        .collect()
}
