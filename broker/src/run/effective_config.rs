//! Computes the effective broker configuration. Dynamic keys follow the cluster's current values; the others
//! keep their startup values.

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
};

use milena_config::{BrokerConfig, Layers, Values};
use milena_control::cluster::ClusterImage;
use milena_crds::configs::{Config, Effect, Update, broker_setting, check_group, retention, shown};
use milena_node::node::Node;
use tokio::sync::watch;
use tracing::{info, warn};

use super::legacy_throttles::LegacyThrottles;

const RETENTION: &str = "log.retention.ms";

/// The configuration that a broker was started with. Dynamic configuration from the cluster takes precedence
/// over it.
pub(crate) struct StartupConfig {
    /// The broker config from the KafkaCluster, which the operator writes to the mounted config file. Empty
    /// in standalone mode.
    file: Values,
    given: Values,
    former: LegacyThrottles,
    /// Changed keys that need a restart and were already logged.
    waiting: BTreeSet<String>,
}

impl StartupConfig {
    /// Creates the startup config from the config file that the operator wrote (`file`), the command line
    /// (`given`), and the replication throttle rates that an earlier Milena version saved on disk (`former`).
    pub(crate) fn new(file: Values, given: Values, former: LegacyThrottles) -> StartupConfig {
        StartupConfig { file, given, former, waiting: BTreeSet::new() }
    }

    /// Replaces the values from the mounted config file with the KafkaCluster's config in the metadata image.
    /// A cached image replaces only the retention configs, because the file may come from a backup (safety
    /// rule 25).
    ///
    /// The file is not trusted because it comes from a ConfigMap: a user who may only write ConfigMaps must
    /// not be able to configure brokers.
    #[must_use]
    pub(crate) fn in_cluster(self, image: &ClusterImage) -> StartupConfig {
        if image.cluster_id.is_empty() {
            return self;
        }
        let file = match image.from_cache {
            true => with_retention_of(self.file.all(), &image.settings.all, ""),
            false => image.settings.all.clone(),
        };
        StartupConfig { file: checked(&file), ..self }
    }

    /// Returns the configuration layers of a broker.
    pub(crate) fn layers(&self, broker: i32, image: &ClusterImage) -> Layers {
        let former = self.former.values();
        if image.cluster_id.is_empty() {
            // An empty cluster ID means that the cluster metadata is not loaded yet, so `image` lacks the
            // cluster's configs. Use only the configs that the broker was started with.
            let (start, all) = (self.file.with(&self.given), Values::default());
            return Layers { own: former, all, start, ..Layers::default() };
        }
        let [mut file, current] =
            [self.file.all(), &image.settings.all].map(|config| only(config, |name| !is_dynamic(name)));
        // A longer `log.retention.hours` needs no restart. The broker may have started with a restored value,
        // which must not take effect when the administrator corrects it.
        let [at_start, now] = [&file, &current].map(|config| retention::value(RETENTION, config, config));
        if retention::safer(RETENTION, &now, &at_start).is_some() {
            file = with_retention_of(&file, &current, "log.retention.");
        }
        let own = image.settings.own.get(&broker).map(checked).unwrap_or_default();
        Layers {
            own: former.with(&own),
            all: checked(&only(&image.settings.all, is_dynamic)),
            start: checked(&file).with(&self.given).with_cluster_defaults(&image.settings.cluster_defaults),
            groups: checked_groups(&image.settings.groups),
        }
    }

    /// Returns the config keys that have changed since startup and take effect only after a restart, except
    /// those that the previous call already found.
    fn new_keys_needing_restart(&mut self, image: &ClusterImage) -> Vec<String> {
        if image.cluster_id.is_empty() {
            return Vec::new();
        }
        let (file, now) = (self.file.all(), &image.settings.all);
        let differs = |name: &&String| needs_restart(name) && file.get(*name) != now.get(*name);
        let waiting: BTreeSet<String> = file.keys().chain(now.keys()).filter(differs).cloned().collect();
        let new = waiting.difference(&self.waiting).cloned().collect();
        self.waiting = waiting;
        new
    }

    /// Applies configuration changes until shutdown.
    pub(crate) async fn apply_changes(mut self, node: Arc<Node>, mut stop: watch::Receiver<bool>) {
        let mut images = node.control.image();
        loop {
            let image = images.borrow_and_update().clone();
            for name in self.new_keys_needing_restart(&image) {
                info!(
                    setting = name,
                    "config changed in the KafkaCluster; it takes effect when the operator restarts this broker"
                );
            }
            let layers = self.layers(node.id, &image);
            if layers != *node.config().layers {
                info!(broker = node.id, "applied configuration changes");
                node.set_config(Arc::new(BrokerConfig::layered(layers)));
            }
            let settings = image.settings.clone();
            node.mark_settings_applied(settings.clone());
            let changed = images.wait_for(|image| !Arc::ptr_eq(&image.settings, &settings));
            tokio::select! {
                biased;
                _ = stop.wait_for(|stop| *stop) => return,
                () = self.former.hand_over(&node) => {}
                changed = changed => if changed.is_err() { return },
            }
        }
    }
}

/// Returns `config` with the retention configs of `other` whose keys start with `prefix`.
fn with_retention_of(config: &Config, other: &Config, prefix: &str) -> Config {
    let [old, new] =
        [config, other].map(|config| only(&retention::select(config), |name| name.starts_with(prefix)));
    only(config, |name| !old.contains_key(name)).into_iter().chain(new).collect()
}

fn only(config: &Config, wanted: impl Fn(&str) -> bool) -> Config {
    config
        .iter()
        .filter(|(name, _)| wanted(name))
        .map(|(name, value)| (name.clone(), value.clone()))
        .collect()
}

/// Returns the valid config entries, and logs a warning for each invalid entry.
fn checked(config: &Config) -> Values {
    let (values, errors) = Values::lenient(config);
    for error in errors {
        warn!(%error, "ignoring an invalid config entry of the KafkaCluster");
    }
    values
}

fn checked_groups(groups: &BTreeMap<String, Config>) -> BTreeMap<String, Config> {
    let mut groups = groups.clone();
    for (group, config) in &mut groups {
        config.retain(|name, value| {
            let checked = check_group(name, value.as_str());
            if let Err(error) = &checked {
                warn!(group = shown(group), %error, "ignoring an invalid group config entry of the KafkaCluster");
            }
            checked.is_ok()
        });
    }
    groups
}

fn is_dynamic(name: &str) -> bool {
    broker_setting(name).is_some_and(|setting| setting.update != Update::Restart)
}

/// Returns whether a change of this config key takes effect only after a restart. Returns false for a key
/// that Milena accepts but ignores.
fn needs_restart(name: &str) -> bool {
    broker_setting(name).is_some_and(|setting| {
        setting.update == Update::Restart && !matches!(setting.effect, Effect::None(_))
    })
}

#[cfg(test)]
mod tests {
    use milena_control::cluster::Settings;

    use super::*;

    const DYNAMIC: &str = "log.retention.ms";
    const RESTART: &str = "offsets.topic.num.partitions";

    fn config(pairs: &[(&str, &str)]) -> Config {
        pairs.iter().map(|(name, value)| ((*name).to_owned(), (*value).into())).collect()
    }

    fn started(file: &[(&str, &str)], given: &[(&str, &str)]) -> StartupConfig {
        let values = |pairs| Values::new(config(pairs)).unwrap();
        StartupConfig::new(values(file), values(given), LegacyThrottles::default())
    }

    fn image(all: &[(&str, &str)], own: &[(&str, &str)]) -> ClusterImage {
        let settings = Settings { all: config(all), own: [(1, config(own))].into(), ..Settings::default() };
        ClusterImage { cluster_id: Arc::from("id"), settings: Arc::new(settings), ..ClusterImage::default() }
    }

    #[test]
    fn only_dynamic_configs_apply_without_restart() {
        let mut started = started(&[(DYNAMIC, "1"), (RESTART, "50")], &[]);
        let changed = image(&[(DYNAMIC, "2"), (RESTART, "60")], &[]);
        let values = started.layers(1, &changed).effective();
        assert_eq!((values.text(DYNAMIC), values.text(RESTART)), ("2", "50"));
        assert_eq!(started.new_keys_needing_restart(&changed), [RESTART]);
        assert!(started.new_keys_needing_restart(&changed).is_empty());
    }

    #[test]
    fn config_file_applies_while_api_server_is_down() {
        let start = |image: &ClusterImage| {
            let started = started(&[(RESTART, "60")], &[]).in_cluster(image);
            started.layers(1, image).effective().text(RESTART).to_owned()
        };
        let published = image(&[(RESTART, "70")], &[]);
        assert_eq!(start(&published), "70", "somebody has written another ConfigMap");
        assert_eq!(start(&ClusterImage { from_cache: true, ..published }), "60");
        assert_eq!(start(&ClusterImage::default()), "60");
    }

    #[test]
    fn restored_startup_config_does_not_shorten_retention() {
        const HOURS: &str = "log.retention.hours";
        const OFFSETS: &str = "offsets.retention.minutes";
        let started = started(&[(HOURS, "1"), (OFFSETS, "1")], &[]);
        let current = image(&[(HOURS, "720"), (OFFSETS, "99")], &[]);
        assert_eq!(started.layers(1, &current).effective().text(HOURS), "720");
        let cached = ClusterImage { from_cache: true, ..current };
        assert_eq!(started.in_cluster(&cached).layers(1, &cached).effective().text(OFFSETS), "99");
    }

    #[test]
    fn a_setting_that_is_taken_out_goes_back_to_its_default() {
        let started = started(&[(DYNAMIC, "1")], &[]);
        assert!(started.layers(1, &image(&[], &[])).effective().all().is_empty());
        assert_eq!(started.layers(1, &ClusterImage::default()).effective().text(DYNAMIC), "1");
    }

    #[test]
    fn per_broker_config_overrides_cluster_config_and_command_line() {
        let started = started(&[(RESTART, "50")], &[(DYNAMIC, "7"), (RESTART, "70")]);
        let text = |broker, image: &ClusterImage, name: &str| {
            started.layers(broker, image).effective().text(name).to_owned()
        };
        let both = image(&[(DYNAMIC, "2")], &[(DYNAMIC, "3")]);
        assert_eq!((text(1, &both, DYNAMIC), text(2, &both, DYNAMIC)), ("3".into(), "2".into()));
        assert_eq!((text(1, &both, RESTART), text(1, &image(&[], &[]), DYNAMIC)), ("70".into(), "7".into()));
    }

    #[test]
    fn invalid_config_entry_does_not_affect_others() {
        let layers =
            started(&[], &[]).layers(1, &image(&[(DYNAMIC, "2"), ("log.segment.bytes", "none")], &[]));
        assert_eq!(layers.effective().text(DYNAMIC), "2");

        let group =
            config(&[("consumer.session.timeout.ms", "50000"), ("consumer.heartbeat.interval.ms", "no")]);
        let settings = Settings { groups: [("g".to_owned(), group)].into(), ..Settings::default() };
        let image = ClusterImage { settings: Arc::new(settings), ..image(&[], &[]) };
        let good = config(&[("consumer.session.timeout.ms", "50000")]);
        assert_eq!(started(&[], &[]).layers(1, &image).groups["g"], good);
    }
}
