//! Parses `broker.properties`.

use milena_crds::configs::Config;
use tracing::warn;

/// Returns the entries of `text`. An invalid entry is skipped, so that it cannot keep the broker from starting.
pub(crate) fn parse(text: &str) -> Config {
    let entries = milena_text::properties::parse(text).filter_map(|entry| {
        entry
            .inspect_err(
                |error| warn!(line = error.line, error = %error.cause, "ignoring an invalid config entry"),
            )
            .ok()
    });
    entries.map(|entry| (entry.key, entry.value.into())).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn invalid_entry_is_skipped_and_last_duplicate_wins() {
        let config = parse("a=1\nb=C:\\users\na=2,\\\n  3\nc\\ d=C:\\\\x\\n y");
        let entries: Vec<_> = config.iter().map(|(key, value)| (key.as_str(), value.as_str())).collect();
        assert_eq!(entries, [("a", "2,3"), ("c d", "C:\\x\n y")]);
    }
}
