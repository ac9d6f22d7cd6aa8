//! The broker configs of the last start, as far as the stored objects have them.

use milena_control::cluster::Settings;
use milena_crds::{KafkaCluster, configs::Config};

/// Annotation of the KafkaCluster: the `--config` values that a later start may need, as JSON.
pub(crate) const STARTUP_CONFIG: &str = "milena.dev/startup-config";

/// Returns the values in the annotation [`STARTUP_CONFIG`].
pub(crate) fn remembered_config(cluster: &KafkaCluster) -> Config {
    let text = cluster.metadata.annotations.as_ref().and_then(|all| all.get(STARTUP_CONFIG));
    text.and_then(|text| serde_json::from_str(text).ok()).unwrap_or_default()
}

/// Returns the broker configs of the last start, overridden by `dynamic`.
pub(crate) fn last_settings(cluster: &KafkaCluster, dynamic: &Settings) -> Settings {
    let mut started = Settings::of(&cluster.spec);
    started.all.extend(remembered_config(cluster));
    let layers = [&started, dynamic];
    let own = started.own.keys().chain(dynamic.own.keys()).map(|id| (*id, broker_config(&layers, Some(id))));
    Settings { all: broker_config(&layers, None), own: own.collect(), ..Settings::default() }
}

/// Merges the configs of a broker, or of all brokers without overrides. Later layers take precedence.
pub(crate) fn broker_config(layers: &[&Settings], broker: Option<&i32>) -> Config {
    let mut config = Config::new();
    for layer in layers {
        config.extend(layer.all.clone());
        config.extend(broker.and_then(|id| layer.own.get(id)).cloned().unwrap_or_default());
    }
    config
}
