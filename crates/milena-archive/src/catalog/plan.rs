//! Selects the parts of a restore point's metadata that apply to a new cluster, which may be smaller and has
//! its own configuration. No I/O.

use std::collections::BTreeMap;

use milena_crds::configs::{
    Config, TOPIC_SETTINGS, Update, broker_setting, check_broker, check_topic, effective, topic_setting,
};

use super::{Catalog, CatalogTopic, RestoredTopic};

/// Topic configs that control deletion. A restored topic keeps their effective values, whatever the new
/// cluster's defaults are.
const RETENTION_CONFIGS: [&str; 3] = ["cleanup.policy", "retention.bytes", "retention.ms"];
/// Name fragments of configs whose values cannot exceed the number of brokers.
const LIMITED_BY_BROKER_COUNT: [&str; 3] = ["replication.factor", "min.insync.replicas", "min.isr"];
/// Name fragments of configs that are specific to the original cluster's brokers or network, and are not
/// restored.
const ORIGIN_SPECIFIC: [&str; 4] =
    [".throttled.", "milena.page.", "milena.restore.", "remote.log.copy.disable"];

/// The schema registry's topic. Without it, a new cluster would give the schema IDs in restored records to
/// other schemas.
pub(super) const SCHEMAS_TOPIC: &str = "_schemas";

/// Returns whether a name matches a pattern in which `*` matches any text.
pub fn matches(pattern: &str, name: &str) -> bool {
    let mut parts = pattern.split('*');
    let Some(mut rest) = name.strip_prefix(parts.next().unwrap_or_default()) else { return false };
    let Some(last) = parts.next_back() else { return rest.is_empty() };
    for part in parts {
        match rest.split_once(part) {
            Some((_, after)) => rest = after,
            None => return false,
        }
    }
    rest.ends_with(last)
}

/// Selects topics by name patterns.
#[derive(Clone, Copy, Debug, Default)]
pub struct Filter<'a> {
    /// Patterns of the topics to include. If empty, all topics are included.
    pub topics: &'a [String],
    /// Patterns of the topics to exclude. They take precedence over `topics`.
    pub excluded: &'a [String],
}

/// The cluster into which a restore point is restored.
#[derive(Clone, Copy, Debug)]
pub struct Target<'a> {
    /// The desired number of brokers.
    pub brokers: i32,
    /// The broker configs that are already set in the new cluster, as opposed to those from the restore
    /// point.
    pub settings: &'a Config,
    /// Whether to also restore broker configs that take effect only after a restart. If false, only dynamic
    /// configs are restored.
    pub restarts: bool,
}

impl Catalog {
    /// Returns the topics that a filter selects, and `_schemas` unless it is excluded by name.
    ///
    /// # Errors
    /// A pattern matches no topic, which is usually a typo.
    pub fn choose(&self, filter: Filter<'_>) -> Result<BTreeMap<String, RestoredTopic>, String> {
        if let Some(idle) =
            filter.topics.iter().find(|one| !self.topics.keys().any(|name| matches(one, name)))
        {
            let some: Vec<&str> = self.topics.keys().take(10).map(String::as_str).collect();
            let all = self.topics.len();
            return Err(format!(
                "no topic is named {idle} in the chosen restore point; its {all} topics include: {}",
                some.join(", ")
            ));
        }
        let among = |patterns: &[String], name: &str| patterns.iter().any(|pattern| matches(pattern, name));
        let is_chosen = |name: &str| match name {
            SCHEMAS_TOPIC => filter.excluded.iter().all(|excluded| excluded != name),
            _ => (filter.topics.is_empty() || among(filter.topics, name)) && !among(filter.excluded, name),
        };
        let borrow = |topic: &CatalogTopic| RestoredTopic {
            origin_id: topic.id,
            partitions: topic.partitions,
            tiered: topic.tiered,
            ..RestoredTopic::default()
        };
        let chosen = self.topics.iter().filter(|(name, _)| is_chosen(name));
        Ok(chosen.map(|(name, topic)| (name.clone(), borrow(topic))).collect())
    }

    /// Returns the broker configs to restore, in addition to those that the new cluster sets itself.
    pub fn settings_for(&self, target: Target<'_>) -> Config {
        let is_own = |name: &str| target.settings.contains_key(name);
        // Skip configs for which the new cluster sets a synonym. Otherwise a restored `log.retention.ms`
        // would override its own `log.retention.hours`.
        let has_own_synonym = |name: &str| {
            let mut families = TOPIC_SETTINGS.iter().map(|setting| setting.synonyms);
            families
                .any(|all| all.iter().any(|one| one.name == name) && all.iter().any(|one| is_own(one.name)))
        };
        let can_take = |name: &str| {
            target.restarts || broker_setting(name).is_some_and(|row| row.update == Update::Dynamic)
        };
        let mut settings = self.settings.clone();
        settings.retain(|name, value| {
            let is_known = check_broker(name, value.as_str()).is_ok();
            is_known
                && can_take(name)
                && fits_cluster(name, value.as_str(), target.brokers)
                && !is_own(name)
                && !has_own_synonym(name)
        });
        settings
    }

    /// Returns the config that a restored topic gets in the new cluster.
    pub fn topic_config_for(&self, topic: &CatalogTopic, target: Target<'_>) -> Config {
        let mut config = topic.config.clone();
        config.retain(|name, value| {
            check_topic(name, value.as_str()).is_ok() && fits_cluster(name, value.as_str(), target.brokers)
        });
        for setting in RETENTION_CONFIGS.into_iter().filter_map(topic_setting) {
            let was = effective(setting, &topic.config, &self.settings);
            if was != effective(setting, &topic.config, target.settings) {
                config.insert(setting.name.to_owned(), was.as_ref().into());
            }
        }
        if topic.tiered {
            config.insert("remote.storage.enable".to_owned(), "true".into());
        }
        config
    }
}

/// Returns whether a config can be restored into a new cluster with this many brokers. It cannot if it needs
/// more brokers, or is specific to the original cluster.
fn fits_cluster(name: &str, value: &str, brokers: i32) -> bool {
    let is_among = |parts: &[&str]| parts.iter().any(|part| name.contains(part));
    let needs_more =
        is_among(&LIMITED_BY_BROKER_COUNT) && value.trim().parse::<i32>().is_ok_and(|count| count > brokers);
    !needs_more && !is_among(&ORIGIN_SPECIFIC)
}
