//! What the stored objects say about the flags of earlier starts.

use milena_crds::{KafkaCluster, settings::Config};

use super::{CLUSTERS, Store};
use crate::{
    cluster::Settings,
    embedded::{edits::broker_config, files::FileError},
};

/// Annotation of the KafkaCluster: the `--config` values that a later start may need, as JSON.
const STARTUP_CONFIG: &str = "milena.dev/startup-config";

/// Returns the values that [`Store::remember_config`] stored.
pub fn remembered_config(cluster: &KafkaCluster) -> Config {
    let text = cluster.metadata.annotations.as_ref().and_then(|all| all.get(STARTUP_CONFIG));
    text.and_then(|text| serde_json::from_str(text).ok()).unwrap_or_default()
}

/// Returns the broker configs of the last start, overridden by `dynamic`.
pub fn last_settings(cluster: &KafkaCluster, dynamic: &Settings) -> Settings {
    let mut started = Settings::of(&cluster.spec);
    started.all.extend(remembered_config(cluster));
    let layers = [&started, dynamic];
    let own = started.own.keys().chain(dynamic.own.keys()).map(|id| (*id, broker_config(&layers, Some(id))));
    Settings { all: broker_config(&layers, None), own: own.collect(), ..Settings::default() }
}

impl Store {
    /// Stores `--config` values for later starts.
    pub fn remember_config(&mut self, config: &Config) -> Result<(), FileError> {
        if *config == remembered_config(&self.cluster) {
            return Ok(());
        }
        let mut cluster = self.cluster.clone();
        let text = serde_json::to_string(config).unwrap_or_default();
        cluster.metadata.annotations.get_or_insert_default().insert(STARTUP_CONFIG.to_owned(), text);
        self.files.put_editable(CLUSTERS, &cluster.metadata.name.clone().unwrap_or_default(), &cluster)?;
        self.cluster = cluster;
        Ok(())
    }

    /// Returns the IDs of all brokers that have ever started, in ascending order.
    pub fn known_brokers(&self) -> Vec<i32> {
        self.epochs.keys().copied().collect()
    }
}
