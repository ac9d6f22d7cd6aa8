//! Takes omitted flags from the data directory, if their defaults would block writes, stop backups or delete records.

use std::{collections::BTreeSet, sync::Arc};

use milena_control::{MetadataSource as _, cluster::ClusterImage};
use milena_crds::configs::{Config, retention};
use tracing::{info, warn};

use super::data_dirs::ClusterData;
use crate::cli::Cli;

const NODE_ID: &str = "node.id";
const RACK: &str = "broker.rack";
const TIERING: &str = "log.remote.storage.enable";
/// Maximum number of topics that an error names.
const MAX_NAMED_TOPICS: usize = 5;

/// What a data directory says about earlier starts.
pub(crate) struct PreviousStart {
    /// All brokers that have run, in the order of their ports.
    pub ids: Vec<i32>,
    /// The brokers that have replicas.
    in_use: BTreeSet<i32>,
    /// The brokers that have a `broker.ID` directory.
    with_dirs: BTreeSet<i32>,
    /// The remembered `--config` values.
    config: Config,
    image: Arc<ClusterImage>,
    /// Whether any topic may have records. Newly adopted topics do, although they are not in the image yet.
    has_topics: bool,
}

impl PreviousStart {
    pub(crate) fn read(cli: &Cli, data: &ClusterData) -> PreviousStart {
        let config = data.standalone.remembered_config();
        let order: Vec<i32> = list(&config, NODE_ID).iter().filter_map(|id| id.parse().ok()).collect();
        let mut ids = data.standalone.known_brokers();
        ids.retain(|id| *id != data.first_id);
        ids.sort_by_key(|id| order.iter().position(|other| other == id).unwrap_or(usize::MAX));
        ids.insert(0, data.first_id);
        let image = data.standalone.image().borrow().clone();
        let partitions = image.topics.values().flat_map(|topic| topic.partitions.iter().flatten());
        let in_use = partitions.flat_map(|state| state.replicas.iter().copied()).collect();
        let has_topics = data.standalone.topics() > 0 || !image.soft_deleted.is_empty();
        PreviousStart { ids, in_use, with_dirs: cli.brokers_with_dirs(), config, image, has_topics }
    }

    /// Returns the number of brokers to run by default. `stored` is `spec.brokers`, which is too low if a release
    /// up to 0.2.1 was started without `--brokers`.
    pub(crate) fn brokers(&self, stored: i32) -> i32 {
        // The other brokers' directories were moved away, as is necessary to run Apache Kafka on the data.
        if self.ids.len() > 1 && self.with_dirs.is_empty() {
            return 1;
        }
        let positions = (1..).zip(&self.ids).filter(|(_, id)| self.in_use.contains(*id));
        positions.map(|(count, _)| count).fold(stored.clamp(1, 100), i32::max)
    }

    /// Refuses to leave out a broker that has replicas, unless its directory is gone.
    pub(crate) fn check_brokers(&self, ids: &[i32]) -> Result<(), String> {
        let missing: Vec<i32> = self.in_use.iter().copied().filter(|id| !ids.contains(id)).collect();
        let cause = format!(
            "the data directory has replicas on broker(s) {}, but only broker(s) {} would run, so partitions would be \
             offline or block writes",
            join(&missing),
            join(ids)
        );
        if missing.iter().any(|id| self.with_dirs.contains(id)) {
            let topics = self.image.topics.values().filter(|topic| {
                topic
                    .partitions
                    .iter()
                    .flatten()
                    .flat_map(|state| &state.replicas)
                    .any(|id| missing.contains(id))
            });
            let topics: Vec<&str> = topics.map(|topic| &*topic.name).take(MAX_NAMED_TOPICS).collect();
            return Err(format!(
                "{cause}. Omit --brokers and --config node.id, or set spec.brokers of an applied KafkaCluster to {}. To run \
                 fewer brokers, use another --data-dir, or first run `milena reassignments start TOPIC --replicas {}` for \
                 each affected topic, such as {}",
                self.brokers(1),
                join(ids),
                topics.join(", ")
            ));
        }
        if !missing.is_empty() {
            warn!("{cause}; pass --brokers {} to run all brokers", self.ids.len());
        }
        Ok(())
    }

    /// Returns the racks that the brokers `ids` had, in the format of [`Cli::racks`].
    pub(crate) fn racks(&self, ids: &[i32]) -> Vec<String> {
        let racks = list(&self.config, RACK);
        if racks.len() < 2 {
            return racks;
        }
        if ids.len() > racks.len() {
            warn!("the added brokers have no rack; pass --config broker.rack with one rack per broker");
        }
        let rack = |id: &i32| racks.get(self.ids.iter().position(|other| other == id)?).cloned();
        ids.iter().map(|id| rack(id).unwrap_or_default()).collect()
    }

    /// Adds an omitted `log.remote.storage.enable=true`, and the omitted retention configs that keep more data than
    /// the KafkaCluster's config does.
    pub(crate) fn with_retention(&self, given: &Config, cluster: &Config) -> Config {
        let mut config = given.clone();
        if !given.contains_key(TIERING) && is_on(&self.config, TIERING) && !is_on(cluster, TIERING) {
            let deletes_records =
                self.image.topics.values().any(|topic| is_on(&topic.config, "remote.log.delete.on.disable"));
            if deletes_records || !cluster.contains_key(TIERING) {
                info!(
                    "keeping {TIERING}=true from an earlier start; pass --config {TIERING}=false to change it"
                );
                config.insert(TIERING.to_owned(), "true".into());
            }
        }
        if !self.has_topics {
            return config;
        }
        let current: Config = cluster.clone().into_iter().chain(given.clone()).collect();
        for key in retention::BROKER_KEYS {
            let is_key = |name: &str| match name {
                "log.retention.hours" | "log.retention.minutes" => *key == "log.retention.ms",
                _ => name == *key,
            };
            let mut omitted = self.config.clone();
            omitted.retain(|name, _| is_key(name));
            let previous: Config = cluster.clone().into_iter().chain(omitted.clone()).collect();
            let [before, now] = [&previous, &current].map(|config| retention::value(key, config, config));
            if retention::safer(key, &before, &now).is_none() {
                continue;
            }
            if given.keys().any(|name| is_key(name)) {
                warn!("--config changes {key} from {before} to {now}, which can delete data");
            } else {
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
pub(crate) fn config_to_remember(given: &Config, ids: &[i32], racks: &[String]) -> Config {
    let mut config = retention::select(given);
    config.extend(given.get(TIERING).map(|value| (TIERING.to_owned(), value.clone())));
    if ids.len() > 1 {
        config.insert(NODE_ID.to_owned(), join(ids).into());
    }
    if racks.iter().any(|rack| !rack.is_empty()) {
        config.insert(RACK.to_owned(), racks.join(",").into());
    }
    config
}

fn is_on(config: &Config, key: &str) -> bool {
    config.get(key).is_some_and(|value| value.as_str().eq_ignore_ascii_case("true"))
}

fn list(config: &Config, key: &str) -> Vec<String> {
    config.get(key).into_iter().flat_map(|value| value.as_str().split(',')).map(str::to_owned).collect()
}

fn join(ids: &[i32]) -> String {
    ids.iter().map(i32::to_string).collect::<Vec<_>>().join(",")
}
