//! Builds `broker.properties`, and determines which config keys require a restart.

use std::collections::BTreeMap;
use std::fmt::Write as _;

use k8s_openapi::api::core::v1::ConfigMap;
use milena_crds::configs::{Config, Effect, Update, broker_setting};
use milena_crds::names;

use super::metadata;
use crate::cluster::rollout_record::RECORD;
use crate::cluster::validate::ResolvedCluster;

/// The ConfigMap key, which is also the file name in the pod.
pub(crate) const FILE: &str = "broker.properties";

/// Builds the ConfigMap that brokers read at startup. Running brokers get dynamic config changes by watching
/// the KafkaCluster instead.
///
/// # Errors
/// Fails if the rollout record, which is stored in an annotation of the ConfigMap, cannot be serialized.
pub(crate) fn config_map(cluster: &ResolvedCluster) -> Result<ConfigMap, serde_json::Error> {
    let mut metadata = metadata(cluster, names::config_map(&cluster.name));
    metadata
        .annotations
        .get_or_insert_default()
        .insert(RECORD.to_owned(), serde_json::to_string(&cluster.record)?);
    let data = BTreeMap::from([(FILE.to_owned(), properties(&cluster.spec.config))]);
    Ok(ConfigMap { metadata, data: Some(data), ..ConfigMap::default() })
}

/// Builds the ConfigMap with the CA certificates that clients use to verify the brokers.
pub(crate) fn ca_config_map(cluster: &ResolvedCluster, certificates: &str) -> ConfigMap {
    ConfigMap {
        metadata: metadata(cluster, names::ca_config_map(&cluster.name)),
        data: Some(BTreeMap::from([("ca.crt".to_owned(), certificates.to_owned())])),
        ..ConfigMap::default()
    }
}

/// Returns the lines of [`properties`] that require a restart. Only a change to these lines causes a rolling
/// restart.
pub(crate) fn restart_settings(properties: &str) -> String {
    let lines = properties.split_inclusive('\n');
    lines.filter(|line| line.split_once('=').is_some_and(|(name, _)| needs_restart(name))).collect()
}

/// Returns whether brokers only read this config key at startup. Keys that have no effect never cause a
/// restart.
fn needs_restart(name: &str) -> bool {
    broker_setting(name)
        .is_none_or(|setting| setting.update == Update::Restart && !matches!(setting.effect, Effect::None(_)))
}

/// Formats a config as a Java properties file.
pub(crate) fn properties(all: &Config) -> String {
    let mut text = String::new();
    for (name, value) in all {
        // Writing to a String cannot fail.
        let _ = writeln!(text, "{}={}", escape(name, true), escape(value.as_str(), false));
    }
    text
}

/// Escapes a key or value for a Java properties file: backslashes, line breaks, tabs, spaces that the parser
/// would drop, and characters that are special in a key.
fn escape(text: &str, key: bool) -> String {
    let mut escaped = String::with_capacity(text.len());
    for (index, character) in text.chars().enumerate() {
        match character {
            '\\' => escaped.push_str("\\\\"),
            '\n' => escaped.push_str("\\n"),
            '\r' => escaped.push_str("\\r"),
            '\t' => escaped.push_str("\\t"),
            ' ' if key || index == 0 => escaped.push_str("\\ "),
            '=' | ':' | '#' | '!' if key => {
                escaped.push('\\');
                escaped.push(character);
            }
            other => escaped.push(other),
        }
    }
    escaped
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_some_config_keys_need_a_restart() {
        let all = "log.retention.ms=1000\noffsets.topic.num.partitions=50\n";
        assert_eq!(restart_settings(all), "offsets.topic.num.partitions=50\n");
        assert!(needs_restart("no.such.setting"));
        let restart =
            milena_crds::configs::BROKER_SETTINGS.iter().filter(|setting| needs_restart(setting.name));
        assert!(restart.count() > 0);
    }

    #[test]
    fn properties_are_escaped() {
        let all = [("a", "C:\\x\n y"), ("log.retention.ms", "604800000"), ("b c", " leading")];
        let all = all.map(|(name, value)| (name.to_owned(), value.into())).into();
        assert_eq!(properties(&all), "a=C:\\\\x\\n y\nb\\ c=\\ leading\nlog.retention.ms=604800000\n");
    }
}
