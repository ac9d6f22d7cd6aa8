//! Takes omitted flags from the data directory, if their defaults would block writes or delete records.

use std::collections::BTreeSet;

use milena_control::ControlPlane as _;
use milena_crds::settings::{Config, retention};
use tracing::warn;

use super::data_dirs::ClusterData;
use crate::cli::Cli;

const NODE_ID: &str = "node.id";
const RACK: &str = "broker.rack";

/// What a data directory says about earlier starts.
pub struct PreviousStart {
    /// All brokers that have run, in the order of their ports.
    pub ids: Vec<i32>,
    /// The brokers that have replicas.
    in_use: BTreeSet<i32>,
    /// The brokers that have a `broker.ID` directory.
    with_dirs: BTreeSet<i32>,
    /// The remembered `--config` values.
    config: Config,
}

impl PreviousStart {
    pub fn read(cli: &Cli, data: &ClusterData) -> PreviousStart {
        let config = data.embedded.remembered_config();
        let order: Vec<i32> = list(&config, NODE_ID).iter().filter_map(|id| id.parse().ok()).collect();
        let mut ids = data.embedded.known_brokers();
        ids.retain(|id| *id != data.first_id);
        ids.sort_by_key(|id| order.iter().position(|other| other == id).unwrap_or(usize::MAX));
        ids.insert(0, data.first_id);
        let image = data.embedded.image().borrow().clone();
        let partitions = image.topics.values().flat_map(|topic| topic.partitions.iter().flatten());
        let in_use = partitions.flat_map(|state| state.replicas.iter().copied()).collect();
        PreviousStart { ids, in_use, with_dirs: cli.brokers_with_dirs(), config }
    }

    /// Returns the number of brokers to run by default. `stored` is `spec.brokers`, which is too low if a release
    /// up to 0.2.1 was started without `--brokers`.
    pub fn brokers(&self, stored: i32) -> i32 {
        // The other brokers' directories were moved away, as is necessary to run Apache Kafka on the data.
        if self.ids.len() > 1 && self.with_dirs.is_empty() {
            return 1;
        }
        let positions = (1..).zip(&self.ids).filter(|(_, id)| self.in_use.contains(*id));
        positions.map(|(count, _)| count).fold(stored.clamp(1, 100), i32::max)
    }

    /// Refuses to leave out a broker that has replicas, unless its directory is gone.
    pub fn check_brokers(&self, ids: &[i32]) -> Result<(), String> {
        let missing: Vec<i32> = self.in_use.iter().copied().filter(|id| !ids.contains(id)).collect();
        let cause = format!(
            "the data directory has replicas on broker(s) {}, but only broker(s) {} would run, so partitions would be \
             offline or block writes",
            join(&missing),
            join(ids)
        );
        if missing.iter().any(|id| self.with_dirs.contains(id)) {
            return Err(format!(
                "{cause}. Omit --brokers and --config node.id, or set spec.brokers of an applied KafkaCluster to {}. To run \
                 fewer brokers, first move the replicas with `milena reassignments start`, or use another --data-dir",
                self.brokers(1)
            ));
        }
        if !missing.is_empty() {
            warn!("{cause}; pass --brokers {} to run all brokers", self.ids.len());
        }
        Ok(())
    }

    /// Returns the racks that the brokers `ids` had, in the format of [`Cli::racks`].
    pub fn racks(&self, ids: &[i32]) -> Vec<String> {
        let racks = list(&self.config, RACK);
        if racks.len() < 2 {
            return racks;
        }
        let rack = |id: &i32| racks.get(self.ids.iter().position(|other| other == id)?).cloned();
        ids.iter().map(|id| rack(id).unwrap_or_default()).collect()
    }

    /// Adds the omitted retention configs that keep more data than the KafkaCluster's config does.
    pub fn with_retention(&self, given: &Config, cluster: &Config) -> Config {
        let mut config = given.clone();
        for key in retention::BROKER_KEYS {
            let is_key = |name: &str| match name {
                "log.retention.hours" | "log.retention.minutes" => *key == "log.retention.ms",
                _ => name == *key,
            };
            let mut omitted = self.config.clone();
            omitted.retain(|name, _| is_key(name));
            let previous: Config = cluster.clone().into_iter().chain(omitted.clone()).collect();
            let [before, now] = [&previous, cluster].map(|config| retention::value(key, config, config));
            if !given.keys().any(|name| is_key(name)) && retention::safer(key, &before, &now).is_some() {
                warn!(
                    "keeping {key}={before} from an earlier start, because {now} can delete data; pass --config {key}={now} to change it"
                );
                config.extend(omitted);
            }
        }
        config
    }
}

/// Returns the `--config` values that the next start may need.
pub fn config_to_remember(given: &Config, ids: &[i32], racks: &[String]) -> Config {
    let mut config = retention::select(given);
    if ids.len() > 1 {
        config.insert(NODE_ID.to_owned(), join(ids).into());
    }
    if racks.iter().any(|rack| !rack.is_empty()) {
        config.insert(RACK.to_owned(), racks.join(",").into());
    }
    config
}

fn list(config: &Config, key: &str) -> Vec<String> {
    config.get(key).into_iter().flat_map(|value| value.as_str().split(',')).map(str::to_owned).collect()
}

fn join(ids: &[i32]) -> String {
    ids.iter().map(i32::to_string).collect::<Vec<_>>().join(",")
}
