//! Rates at which replicas that move are copied, as brokers kept them in a data directory before the cluster's objects had
//! them: they go there.

use std::{
    fs, io,
    path::{Path, PathBuf},
    time::Duration,
};

use milena_config::Values;
use milena_crds::settings::{Config, Scope, check_dynamic};
use milena_node::node::Node;
use tokio::time::sleep;
use tracing::{info, warn};

/// File in the first data directory, `name=value` a line.
const FILE: &str = "dynamic-settings";
/// Between two attempts.
const FORMER_RATES_RETRY_DELAY: Duration = Duration::from_secs(5);

/// What such a file says; it counts until the cluster's objects have it.
#[derive(Default)]
pub struct FormerRates {
    path: Option<PathBuf>,
    values: Values,
}

impl FormerRates {
    /// Those in a data directory, if there are any.
    pub fn load(dir: &Path) -> FormerRates {
        let path = dir.join(FILE);
        let text = match fs::read_to_string(&path) {
            Ok(text) => text,
            Err(error) => {
                if error.kind() != io::ErrorKind::NotFound {
                    warn!(path = %path.display(), %error, "rates that were set before cannot be read");
                }
                return FormerRates::default();
            }
        };
        let known = |line: &str| {
            let (name, value) = line.split_once('=')?;
            check_dynamic(Scope::OneBroker, name, value).ok()?;
            Some((name.to_owned(), value.into()))
        };
        let (values, _) = Values::lenient(&text.lines().filter_map(known).collect::<Config>());
        FormerRates { path: Some(path), values }
    }

    /// The rates.
    pub fn values(&self) -> Values {
        self.values.clone()
    }

    /// Has the cluster's objects keep them, but for those that are set there already. Ends once that is done; never where
    /// there is nothing to do.
    pub async fn hand_over(&mut self, node: &Node) {
        let Some(path) = &self.path else { return std::future::pending().await };
        loop {
            let settings = node.control.image().borrow().settings.clone();
            let is_set = |name: &String| settings.own.get(&node.id).is_some_and(|own| own.contains_key(name));
            let missing = self.values.all().iter().filter(|(name, _)| !is_set(name));
            let changes = missing.map(|(name, value)| (name.clone(), Some(value.to_string()))).collect();
            match node.control.alter_brokers(Some(node.id), changes).await {
                Ok(()) => break,
                Err(error) => warn!(%error, "rates that were set before stay in the data directory for now"),
            }
            sleep(FORMER_RATES_RETRY_DELAY).await;
        }
        if let Err(error) = fs::remove_file(path) {
            warn!(path = %path.display(), %error, "cannot be removed: its rates count again after the next start");
        }
        info!(broker = node.id, "rates that were set before are kept with the cluster's objects now");
        *self = FormerRates::default();
    }
}
