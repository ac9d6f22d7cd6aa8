//! Reads and writes Java properties files in the form that Kafka uses: `key=value` lines and `#` comments.

/// Returns the value of `key`.
pub(super) fn get<'a>(text: &'a str, key: &str) -> Option<&'a str> {
    text.lines()
        .map(str::trim)
        .filter(|line| !line.starts_with('#'))
        .find_map(|line| line.split_once('=').filter(|(name, _)| name.trim() == key))
        .map(|(_, value)| value.trim())
}

/// Serializes key-value pairs.
pub(super) fn format(pairs: &[(&str, &str)]) -> Vec<u8> {
    pairs.iter().flat_map(|(key, value)| format!("{key}={value}\n").into_bytes()).collect()
}
