//! Which settings Kafka's clients change while brokers run, for all of them or for one.

use super::{BROKER_SETTINGS, Config, Setting, SettingError, Update, broker_setting, unknown};

/// Whose settings are changed.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Scope {
    /// Those of all brokers.
    AllBrokers,
    /// Those of one, which go before those of all.
    OneBroker,
}

/// What is decided for the whole cluster: a single broker has no say in it.
const DECIDED_FOR_ALL: [&str; 4] = [
    "milena.max.share.version",
    "milena.max.streams.version",
    "min.insync.replicas",
    "unclean.leader.election.enable",
];

impl Setting {
    /// Whether a broker can have a value of its own.
    pub(super) fn can_be_own(&self) -> bool {
        self.update == Update::Dynamic && !DECIDED_FOR_ALL.contains(&self.name)
    }
}

/// Whether brokers that run take this setting with this value from Kafka's clients.
///
/// # Errors
/// [`SettingError::Fixed`] where it is changed elsewhere, else as [`super::check_broker`].
pub fn check_dynamic(scope: Scope, name: &str, value: &str) -> Result<(), SettingError> {
    let setting = broker_setting(name).ok_or_else(|| unknown("broker", BROKER_SETTINGS, name))?;
    let fixed = |how, instead| Err(SettingError::Fixed { name: setting.name, how, instead });
    if setting.update != Update::Dynamic {
        return fixed(
            "dynamically",
            "It is changed where it is kept: in spec.config of the KafkaCluster, or by --config on the command line",
        );
    }
    if scope == Scope::OneBroker && !setting.can_be_own() {
        return fixed(
            "for one broker",
            "It is the same for all: set it for the default entity, or for a topic",
        );
    }
    setting.check(value)
}

/// Whether one broker can have these settings for itself.
///
/// # Errors
/// The first error, in order of names.
pub fn check_own_config(config: &Config) -> Result<(), SettingError> {
    config.iter().try_for_each(|(name, value)| check_dynamic(Scope::OneBroker, name, value.as_str()))
}
