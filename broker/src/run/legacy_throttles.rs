//! Migrates replication throttle rates from the file where earlier releases kept them to the cluster's broker
//! configuration.

use std::{
    fs, io,
    path::{Path, PathBuf},
    time::Duration,
};

use milena_config::Values;
use milena_crds::configs::{Config, Scope, check_dynamic};
use milena_node::node::Node;
use tokio::time::sleep;
use tracing::{info, warn};

/// File in the first data directory where earlier releases kept the throttle rates, one `name=value` per
/// line.
const FILE: &str = "dynamic-settings";
/// Delay between attempts to copy the throttle rates to the cluster's configuration.
const MIGRATION_RETRY_DELAY: Duration = Duration::from_secs(5);

/// The replication throttle rates in an earlier release's file. They apply until they are migrated.
#[derive(Default)]
pub(crate) struct LegacyThrottles {
    path: Option<PathBuf>,
    values: Values,
}

impl LegacyThrottles {
    /// Loads the rates from a data directory, if it has any.
    pub(crate) fn load(dir: &Path) -> LegacyThrottles {
        let path = dir.join(FILE);
        let text = match fs::read_to_string(&path) {
            Ok(text) => text,
            Err(error) => {
                if error.kind() != io::ErrorKind::NotFound {
                    warn!(path = %path.display(), %error, "cannot read the throttle rates saved by an earlier release");
                }
                return LegacyThrottles::default();
            }
        };
        let known = |line: &str| {
            let (name, value) = line.split_once('=')?;
            check_dynamic(Scope::OneBroker, name, value).ok()?;
            Some((name.to_owned(), value.into()))
        };
        let (values, _) = Values::lenient(&text.lines().filter_map(known).collect::<Config>());
        LegacyThrottles { path: Some(path), values }
    }

    /// Returns the replication throttle rates as broker config values.
    pub(crate) fn values(&self) -> Values {
        self.values.clone()
    }

    /// Copies the throttle rates from the file that an earlier Milena version wrote to this broker's dynamic
    /// configuration. A rate that is already set there is not overwritten. The future never completes if
    /// there is no file to migrate.
    pub(crate) async fn hand_over(&mut self, node: &Node) {
        let Some(path) = &self.path else { return std::future::pending().await };
        loop {
            let settings = node.control.image().borrow().settings.clone();
            let is_set = |name: &String| settings.own.get(&node.id).is_some_and(|own| own.contains_key(name));
            let missing = self.values.all().iter().filter(|(name, _)| !is_set(name));
            let changes = missing.map(|(name, value)| (name.clone(), Some(value.to_string()))).collect();
            match node.control.alter_brokers(Some(node.id), changes).await {
                Ok(()) => break,
                Err(error) => {
                    warn!(%error, "cannot migrate throttle rates from the data directory; retrying")
                }
            }
            sleep(MIGRATION_RETRY_DELAY).await;
        }
        if let Err(error) = fs::remove_file(path) {
            warn!(
                path = %path.display(), %error,
                "cannot remove an earlier release's throttle rate file after migrating it; its rates will \
                 apply again after a restart"
            );
        }
        info!(
            broker = node.id,
            "migrated throttle rates from the data directory to the cluster's configuration"
        );
        *self = LegacyThrottles::default();
    }
}
