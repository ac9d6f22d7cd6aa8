//! Computes the configs of a mirrored topic from its effective configs at the source, including broker
//! defaults that are not less durable than this cluster's.

use std::collections::BTreeMap;

use kafka_protocol::messages::describe_configs_response::DescribeConfigsResourceResult;
use milena_control::ConfigChanges;
use milena_crds::configs::{Config, Setting, effective, retention::UNCLEAN_ELECTION, topic_setting};

const MIN_IN_SYNC: &str = "min.insync.replicas";
/// The DescribeConfigs config source of a topic-level override.
const SET_ON_TOPIC: i8 = 1;
/// The config that Kafka 3.6 replaced with `TIMESTAMP_BOUNDS`.
const TIMESTAMP_DIFFERENCE: &str = "message.timestamp.difference.max.ms";
const TIMESTAMP_BOUNDS: [&str; 2] = ["message.timestamp.after.max.ms", "message.timestamp.before.max.ms"];

/// A topic's effective configs at the source, by key.
#[derive(Clone, Debug, Default)]
pub struct SourceConfigs(pub BTreeMap<String, SourceConfig>);

/// One topic config at the source.
#[derive(Clone, Debug)]
pub struct SourceConfig {
    /// The effective value.
    pub value: String,
    /// Whether the value is a topic-level override rather than a broker default.
    pub is_own: bool,
}

/// The defaults of a local topic.
#[derive(Clone, Copy, Debug)]
pub struct Defaults<'a> {
    /// The broker configs.
    pub brokers: &'a Config,
    /// The default `min.insync.replicas` for this replication factor.
    pub min_in_sync: usize,
    /// The topic's replication factor.
    pub replicas: usize,
}

/// How a local topic's configs differ from the source's.
#[derive(Clone, Debug, Default)]
pub struct ConfigDifference {
    /// The changes that give the local topic the source's configs.
    pub changes: ConfigChanges,
    /// The configs that cannot be mirrored, as `key=value`.
    pub unsupported: Vec<String>,
    /// The source's broker defaults that are left out because this cluster's are more durable, as `key=value`.
    pub weaker_defaults: Vec<String>,
}

impl Defaults<'_> {
    /// Returns whether the source's default `theirs` is less durable than this cluster's default `ours`, which
    /// should then apply instead.
    fn is_weaker(&self, name: &str, theirs: &str, ours: &str) -> bool {
        let is_on = |value: &str| value.trim().eq_ignore_ascii_case("true");
        match name {
            // A minimum that requires all replicas would block writes whenever a broker is drained.
            MIN_IN_SYNC => {
                self.min_in_sync < self.replicas
                    && theirs.parse().is_ok_and(|it: usize| it < self.min_in_sync)
            }
            UNCLEAN_ELECTION => is_on(theirs) && !is_on(ours),
            _ => false,
        }
    }
}

/// Returns whether a config refers to the brokers, storage or schema registry of one cluster, and so is
/// meaningless in the other.
fn is_cluster_specific(name: &str) -> bool {
    name.ends_with(".throttled.replicas")
        || name.starts_with("confluent.")
        || name == "milena.replication.transport"
        || name.starts_with("remote.")
        || name.starts_with("local.retention.")
}

/// Returns the configs for a topic whose source configs cannot be read. They delete no records, and accept
/// any batch that fits in a request of the default maximum size.
#[must_use]
pub fn fallback_config() -> Config {
    let all = [
        ("cleanup.policy", "delete"),
        ("max.message.bytes", "104857600"),
        ("retention.bytes", "-1"),
        ("retention.ms", "-1"),
    ];
    all.into_iter().map(|(name, value)| (name.to_owned(), value.into())).collect()
}

impl SourceConfigs {
    /// Builds the configs from a DescribeConfigs response.
    #[must_use]
    pub fn of(configs: &[DescribeConfigsResourceResult]) -> SourceConfigs {
        let read = |config: &DescribeConfigsResourceResult| {
            let (value, is_own) = (config.value.as_ref()?.to_string(), config.config_source == SET_ON_TOPIC);
            Some((config.name.to_string(), SourceConfig { value, is_own }))
        };
        SourceConfigs(configs.iter().filter_map(read).collect())
    }

    /// Returns the topic-level overrides.
    #[must_use]
    pub fn own(&self) -> Config {
        let own = self.0.iter().filter(|(_, setting)| setting.is_own);
        own.map(|(name, setting)| (name.clone(), setting.value.as_str().into())).collect()
    }

    /// Returns the source's configs, with the old key `message.timestamp.difference.max.ms` translated to the
    /// keys that replaced it.
    fn renamed(&self) -> impl Iterator<Item = (&str, &SourceConfig)> {
        let old = self.0.get(TIMESTAMP_DIFFERENCE);
        let bounds = TIMESTAMP_BOUNDS.into_iter().filter(|name| !self.0.contains_key(*name));
        let all = self.0.iter().map(|(name, setting)| (name.as_str(), setting));
        all.filter(|(name, _)| *name != TIMESTAMP_DIFFERENCE)
            .chain(bounds.filter_map(move |it| Some((it, old?))))
    }

    /// Compares the source's effective configs with the local topic's overrides (`ours`).
    #[must_use]
    pub fn changes_here(&self, ours: &Config, defaults: Defaults<'_>) -> ConfigDifference {
        let mut difference = ConfigDifference::default();
        let nothing = Config::new();
        for (name, SourceConfig { value, is_own }) in self.renamed() {
            let known = topic_setting(name).filter(|_| !is_cluster_specific(name));
            let Some(row) = known.filter(|row| row.check(value).is_ok()) else {
                // This cluster cannot apply the config, so report it as not mirrored. Make an exception for
                // an unsupported key that the source's topic does not override, because there are many such
                // keys and no user set them.
                let is_set_here = ours.get(name).is_some_and(|here| here.as_str() == value.as_str());
                if (*is_own || known.is_some()) && !is_set_here && !name.ends_with(".throttled.replicas") {
                    difference.unsupported.push(format!("{name}={value}"));
                }
                continue;
            };
            let (value, inherited) = match name {
                MIN_IN_SYNC => {
                    let wanted = value.trim().parse().unwrap_or(1).min(defaults.replicas.max(1));
                    (wanted.to_string(), defaults.min_in_sync.to_string())
                }
                _ => (row.kind.canonical(value), effective(row, &nothing, defaults.brokers).into_owned()),
            };
            let current = ours.get(name).map(|value| value.as_str());
            // A topic that already has the source's value keeps it, so that its behavior does not change.
            let is_left_out = !*is_own
                && defaults.is_weaker(name, &value, &inherited)
                && !is_same(row, current, Some(&value));
            if is_left_out {
                difference.weaker_defaults.push(format!("{name}={value}"));
            }
            let needs_override = *is_own || !(is_left_out || row.kind.same(&value, &inherited));
            let wanted = needs_override.then_some(value);
            if !is_same(row, current, wanted.as_deref()) {
                difference.changes.insert(name.to_owned(), wanted);
            }
        }
        difference
    }

    /// Returns the config changes that make the source's topic match the local topic's overrides (`ours`).
    /// `min.insync.replicas` is skipped, because the source has its own replication factor.
    #[must_use]
    pub fn changes_there(&self, ours: &Config) -> ConfigChanges {
        let change = |(name, there): (&String, &SourceConfig)| {
            let row = topic_setting(name).filter(|_| !is_cluster_specific(name) && name != MIN_IN_SYNC)?;
            let wanted = ours.get(name).map(|value| value.as_str());
            let differs = match wanted {
                Some(value) => !row.kind.same(value, &there.value),
                // The local topic has no override, so delete the source's override. Keep it if this cluster
                // would reject its value: the local topic then lacks the override because it could not be
                // mirrored, not because a user deleted it.
                None => there.is_own && row.check(&there.value).is_ok(),
            };
            differs.then(|| (name.clone(), wanted.map(str::to_owned)))
        };
        self.0.iter().filter_map(change).collect()
    }

    /// Returns whether the source's topic-level overrides already match all of `changes`.
    #[must_use]
    pub fn shows(&self, changes: &ConfigChanges) -> bool {
        changes.iter().all(|(name, wanted)| {
            let own = self.0.get(name).filter(|setting| setting.is_own).map(|setting| setting.value.as_str());
            topic_setting(name).is_none_or(|row| is_same(row, own, wanted.as_deref()))
        })
    }
}

fn is_same(row: &Setting, one: Option<&str>, other: Option<&str>) -> bool {
    one.zip(other).map_or(one == other, |(one, other)| row.kind.same(one, other))
}
