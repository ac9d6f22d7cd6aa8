//! What the stored objects say about the flags of earlier starts.

use milena_crds::configs::{Config, retention};
use tracing::warn;

use super::{CLUSTERS, Store};
use crate::{
    edits::Editable,
    files::FileError,
    kafka::retention::{keeps_everything, sets_retention_time},
    startup_config::{STARTUP_CONFIG, last_settings, remembered_config},
};

impl Store {
    /// Stores `--config` values for later starts.
    pub(crate) fn remember_config(&mut self, config: &Config) -> Result<(), FileError> {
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

    /// Forgets the remembered values that a new `spec.config` of the KafkaCluster changes.
    pub(crate) fn forget_replaced_config(&mut self, new: &Config) -> Result<(), FileError> {
        let mut config = remembered_config(&self.cluster);
        config.retain(|name, _| {
            let is_time = matches!(name.as_str(), "log.retention.hours" | "log.retention.minutes");
            let value = |config: &Config| {
                retention::value(if is_time { "log.retention.ms" } else { name }, config, config)
            };
            value(&self.cluster.spec.config) == value(new)
        });
        // Any retention replaces the unlimited one of an adoption, even if it equals the default.
        if sets_retention_time(new) && !sets_retention_time(&self.cluster.spec.config) {
            config.retain(|name, value| !keeps_everything(name, value));
        }
        self.remember_config(&config)
    }

    /// Logs a warning if applying a manifest can delete records.
    pub(crate) fn warn_of_deletion<T: Editable>(&self, resource: &str, old: &T, new: &T) {
        if !self.topics.is_empty()
            && let Err(reason) = new.check_edit(old, &last_settings(&self.cluster, &self.settings))
        {
            warn!("{resource}: {reason}");
        }
    }

    /// Returns the IDs of all brokers that have ever started, in ascending order.
    pub(crate) fn known_brokers(&self) -> Vec<i32> {
        self.epochs.keys().copied().collect()
    }
}
