//! Broker configs as strings, and their conversion to typed values.

use std::time::Duration;

use milena_crds::configs::{self, Config, SettingError};

/// Validated broker configs by key, with defaults for those that are not set.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Values {
    set: Config,
    cluster_defaults: Config,
}

impl Values {
    /// Validates every config in `set`.
    ///
    /// # Errors
    /// Returns the error for the first unknown key or invalid value. It lists the allowed values.
    pub fn new(set: Config) -> Result<Values, SettingError> {
        configs::check_broker_config(&set)?;
        Ok(Values { set, cluster_defaults: Config::new() })
    }

    /// Returns the valid configs in `set` and the errors for the rest. Use this for dynamic updates, where
    /// one invalid value must not discard the others.
    pub fn lenient(set: &Config) -> (Values, Vec<SettingError>) {
        let mut errors = Vec::new();
        let check = |(name, value): &(&String, &milena_crds::ConfigValue)| {
            configs::check_broker(name, value.as_str()).map_err(|error| errors.push(error)).is_ok()
        };
        let passed = set.iter().filter(check).map(|(name, value)| (name.clone(), value.clone())).collect();
        (Values { set: passed, cluster_defaults: Config::new() }, errors)
    }

    /// Returns the value of `name`, or its default if it is not set.
    pub fn text(&self, name: &str) -> &str {
        self.set.get(name).map(|value| value.as_str()).or_else(|| self.default_of(name)).unwrap_or("")
    }

    /// Returns the cluster's default for `name`, or else the built-in default.
    fn default_of(&self, name: &str) -> Option<&str> {
        self.cluster_default(name).or_else(|| configs::broker_setting(name)?.default)
    }

    /// Returns the value that replaces the built-in default of `name` in this cluster, if any. For example, a
    /// cluster of 3 or more brokers defaults to `min.insync.replicas=2`.
    pub fn cluster_default(&self, name: &str) -> Option<&str> {
        self.cluster_defaults.get(name).map(|value| value.as_str())
    }

    /// Returns these values with `defaults` as the cluster-specific defaults.
    #[must_use]
    pub fn with_cluster_defaults(self, defaults: &Config) -> Values {
        Values { cluster_defaults: defaults.clone(), ..self }
    }

    /// Returns all configs that are set explicitly.
    pub fn all(&self) -> &Config {
        &self.set
    }

    /// Returns a copy in which `others` override these values.
    #[must_use]
    pub fn with(&self, others: &Values) -> Values {
        let mut all = self.clone();
        all.set.extend(others.set.clone());
        all
    }
}

/// A type that a config value can be parsed into.
///
/// Values are validated beforehand, so parsing does not fail. A value that is valid but out of range for the
/// type saturates.
pub(crate) trait Typed {
    /// Parses a validated config value.
    fn read(text: &str) -> Self;
}

fn long(text: &str) -> i64 {
    text.trim().parse().unwrap_or(0)
}

impl Typed for i64 {
    fn read(text: &str) -> i64 {
        long(text)
    }
}

impl Typed for i32 {
    fn read(text: &str) -> i32 {
        let value = long(text);
        i32::try_from(value).unwrap_or(if value < 0 { i32::MIN } else { i32::MAX })
    }
}

impl Typed for u32 {
    fn read(text: &str) -> u32 {
        let value = long(text);
        u32::try_from(value).unwrap_or(if value < 0 { 0 } else { u32::MAX })
    }
}

impl Typed for i16 {
    fn read(text: &str) -> i16 {
        let value = long(text);
        i16::try_from(value).unwrap_or(if value < 0 { i16::MIN } else { i16::MAX })
    }
}

impl Typed for usize {
    /// Treats a negative size as unlimited.
    fn read(text: &str) -> usize {
        usize::try_from(long(text)).unwrap_or(usize::MAX)
    }
}

/// A non-negative decimal number, in millionths.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Millionths(pub u32);

impl Typed for Millionths {
    // The cast saturates, and NaN becomes 0.
    #[allow(clippy::cast_possible_truncation, clippy::cast_sign_loss)]
    fn read(text: &str) -> Millionths {
        Millionths((text.trim().parse().unwrap_or(0.0_f64) * 1e6).round() as u32)
    }
}

/// A rate in bytes per second, or `None` for unlimited. In Kafka's config the rate is a double, and
/// `Double.MAX_VALUE` means unlimited.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Rate(pub Option<u64>);

impl Typed for Rate {
    // The cast saturates, and NaN becomes 0.
    #[allow(clippy::cast_possible_truncation, clippy::cast_sign_loss)]
    fn read(text: &str) -> Rate {
        let bytes = text.trim().parse().unwrap_or(f64::MAX) as u64;
        Rate((bytes < u64::MAX).then_some(bytes))
    }
}

impl Typed for bool {
    fn read(text: &str) -> bool {
        text.trim().eq_ignore_ascii_case("true")
    }
}

/// Selects the replica that consumers fetch from (KIP-392).
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ReplicaSelector {
    /// Consumers always fetch from the leader.
    Leader,
    /// An in-sync replica in the consumer's rack, if there is one.
    RackAware,
}

impl Typed for ReplicaSelector {
    fn read(text: &str) -> ReplicaSelector {
        match text.trim().rsplit('.').next() {
            Some("RackAwareReplicaSelector") => ReplicaSelector::RackAware,
            _ => ReplicaSelector::Leader,
        }
    }
}

/// The security protocol between brokers (`security.inter.broker.protocol`). Brokers authenticate each other
/// with either protocol.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum SecurityProtocol {
    /// Unencrypted.
    Plaintext,
    /// Encrypted with TLS.
    Ssl,
}

impl Typed for Option<SecurityProtocol> {
    fn read(text: &str) -> Option<SecurityProtocol> {
        match text.trim() {
            "" => None,
            "SSL" => Some(SecurityProtocol::Ssl),
            _ => Some(SecurityProtocol::Plaintext),
        }
    }
}

impl Typed for String {
    fn read(text: &str) -> String {
        text.trim().to_owned()
    }
}

impl Typed for Duration {
    /// Parses a number of milliseconds.
    fn read(text: &str) -> Duration {
        Duration::from_millis(u64::try_from(long(text)).unwrap_or(0))
    }
}

impl Typed for Option<Duration> {
    /// Parses a number of milliseconds. 0 means never.
    fn read(text: &str) -> Option<Duration> {
        Some(Duration::read(text)).filter(|interval| !interval.is_zero())
    }
}
