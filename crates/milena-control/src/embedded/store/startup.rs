//! What the stored objects say about the flags of earlier starts.

use milena_crds::settings::Config;

use super::{CLUSTERS, Store};
use crate::embedded::{
    files::FileError,
    startup_config::{STARTUP_CONFIG, remembered_config},
};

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
