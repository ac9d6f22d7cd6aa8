//! Builders and shared constants for the config tables.

use super::{Effect, Importance, Range, Setting, SettingType, Synonym, Update};

const INT: i64 = i32::MAX as i64;
const SHORT: i64 = i16::MAX as i64;
const LONG: i64 = i64::MAX;

/// One minute, in milliseconds.
pub(super) const MINUTE: i64 = 60 * 1000;
/// One hour, in milliseconds.
pub(super) const HOUR: i64 = 60 * MINUTE;

/// Allowed values of `compression.type`.
pub(super) const COMPRESSION: &[&str] = &["uncompressed", "zstd", "lz4", "snappy", "gzip", "producer"];
/// Allowed items of `cleanup.policy`.
pub(super) const CLEANUP: &[&str] = &["compact", "delete"];
/// Allowed values of `message.timestamp.type`.
pub(super) const TIMESTAMP: &[&str] = &["CreateTime", "LogAppendTime"];
/// Allowed values of `security.inter.broker.protocol`. SASL does not apply between brokers.
pub(super) const INTER_BROKER_PROTOCOLS: &[&str] = &["PLAINTEXT", "SSL"];
/// Levels of gzip. Level 0 (no compression) is not allowed.
pub(super) const GZIP: SettingType = SettingType::Int(Range { min: -1, max: 9, except: Some(0) });
/// Levels of lz4.
pub(super) const LZ4: SettingType = SettingType::Int(Range::new(1, 17));
/// Levels of zstd.
pub(super) const ZSTD: SettingType = SettingType::Int(Range::new(-131_072, 22));

/// Why follower fetch configs are ignored.
pub(super) const STREAMING_REPLICATION: &str =
    "leaders stream records as they arrive, over connections whose number is chosen automatically";
/// Why Kerberos configs are ignored.
pub(super) const NO_KERBEROS: &str = "Kerberos is not supported";
/// Why buffer sizes are ignored.
pub(super) const AUTO_SIZED: &str = "buffers are sized automatically";
/// Why thread pool sizes are ignored.
pub(super) const NO_POOLS: &str =
    "Milena has no such thread pool; connections run as async tasks on all CPUs";
/// Why the `assignor.offload.enable` configs of consumer groups are ignored.
pub(super) const OFFLOADED: &str = "assignors always run in a background thread";
/// Why the `assignor.offload.enable` configs of share and Streams groups are ignored. The coordinator moves
/// an assignor to a background thread depending on how long it runs.
pub(super) const AUTO_OFFLOADED: &str =
    "the coordinator decides by itself whether an assignor runs in a background thread";
/// Why coordinator linger times are ignored.
pub(super) const NO_LINGER: &str = "coordinators write pending records immediately";
/// Why purgatory configs are ignored.
pub(super) const NO_PURGATORY: &str = "Milena has no request purgatory to purge";

/// Defines a supported, dynamic config.
pub(super) const fn setting(
    name: &'static str,
    kind: SettingType,
    default: &'static str,
    doc: &'static str,
) -> Setting {
    Setting {
        name,
        kind,
        default: Some(default),
        doc,
        importance: Importance::Medium,
        update: Update::Dynamic,
        effect: Effect::Works,
        synonyms: &[],
        is_internal: false,
    }
}

/// Defines the broker config `name`, which supplies the default for the topic config named `topic`. It has
/// the same type and default as that topic config.
pub(super) const fn inherited(name: &'static str, topic: &'static str, doc: &'static str) -> Setting {
    let mut rows = super::TOPIC_SETTINGS;
    while let [row, rest @ ..] = rows {
        if same_text(row.name.as_bytes(), topic.as_bytes()) {
            return Setting { name, doc, synonyms: &[], ..*row };
        }
        rows = rest;
    }
    // This function is evaluated at compile time, because the config tables are constants. The panic
    // therefore fails the build and cannot happen at run time.
    #[allow(clippy::panic)]
    {
        panic!("the topic config is not in TOPIC_SETTINGS")
    }
}

/// Compares strings. `==` is not available in const functions yet.
const fn same_text(mut a: &[u8], mut b: &[u8]) -> bool {
    while let ([x, a_rest @ ..], [y, b_rest @ ..]) = (a, b) {
        if *x != *y {
            return false;
        }
        (a, b) = (a_rest, b_rest);
    }
    a.is_empty() && b.is_empty()
}

/// Returns the type of 16-bit integers of at least `min`.
pub(super) const fn short(min: i64) -> SettingType {
    SettingType::Short(Range::new(min, SHORT))
}

/// Returns the type of 32-bit integers of at least `min`.
pub(super) const fn int(min: i64) -> SettingType {
    SettingType::Int(Range::new(min, INT))
}

/// Returns the type of 32-bit integers from `min` to `max`.
pub(super) const fn between(min: i64, max: i64) -> SettingType {
    SettingType::Int(Range::new(min, max))
}

/// Returns the type of all 32-bit integers.
pub(super) const fn any_int() -> SettingType {
    SettingType::Int(Range::new(i32::MIN as i64, INT))
}

/// Returns the type of 64-bit integers of at least `min`.
pub(super) const fn long(min: i64) -> SettingType {
    SettingType::Long(Range::new(min, LONG))
}

/// Returns a [`Synonym`] for the broker config `name`, which has the same unit as the topic or group config
/// whose default it supplies.
pub(super) const fn same(name: &'static str) -> Synonym {
    Synonym { name, unit: 1 }
}

impl Setting {
    pub(super) const fn from(self, synonyms: &'static [Synonym]) -> Self {
        Self { synonyms, ..self }
    }

    pub(super) const fn unset(self) -> Self {
        Self { default: None, ..self }
    }

    pub(super) const fn high(self) -> Self {
        Self { importance: Importance::High, ..self }
    }

    pub(super) const fn low(self) -> Self {
        Self { importance: Importance::Low, ..self }
    }

    pub(super) const fn internal(self) -> Self {
        Self { is_internal: true, ..self }
    }

    pub(super) const fn restart(self) -> Self {
        Self { update: Update::Restart, ..self }
    }

    pub(super) const fn in_object(self) -> Self {
        Self { update: Update::InObject, ..self }
    }

    pub(super) const fn without_effect(self, why: &'static str) -> Self {
        Self { effect: Effect::None(why), ..self }
    }

    pub(super) const fn default_only(self, why: &'static str) -> Self {
        Self { effect: Effect::DefaultOnly(why), ..self }
    }
}
