//! The feature levels that each broker publishes in its Lease. A cluster has the lowest level of its brokers.

use std::{fmt, str::FromStr};

/// The features of this version with their highest levels, under Kafka's names. Clients may use a feature
/// only once every broker supports it.
const SUPPORTED: &[(&str, i16)] = &[
    ("group.version", 1),
    (SHARE_VERSION, 2),
    (STREAMS_VERSION, 1),
    ("transaction.version", 2),
    (RELEASE, RELEASE_LEVEL),
    (ISR_RELAY, 1),
    (HANDOVER, 1),
    (DISK_FAILOVER, 1),
    (CHECKED_TIMESTAMPS, 1),
];

/// Enables share groups at level 1, and their dead-letter topics at level 2.
pub const SHARE_VERSION: &str = "share.version";
/// The feature that enables Streams groups.
pub const STREAMS_VERSION: &str = "streams.version";

/// The feature whose level rises by 1 with each release. Only the operator's upgrade gate reads it. It is not listed
/// in ApiVersions responses.
pub const RELEASE: &str = "milena.release.version";
/// The level of [`RELEASE`] in this release.
pub const RELEASE_LEVEL: i16 = 4;

/// The feature that a broker declares while all of its batch headers have a checked maximum timestamp. It is not
/// listed in ApiVersions responses.
pub const CHECKED_TIMESTAMPS: &str = "milena.checked.timestamps.version";

/// The feature that a broker declares if it can read from its cluster's object storage bucket.
///
/// - Level 1: the broker can serve tiered records. They are deleted from local disks only once every broker
///   has this level.
/// - Level 2: the broker also takes part in creating consistent restore points, and keeps the objects that
///   restore points need (safety rule 23).
/// - Level 3: the broker also supports `milena.replication.transport=object-storage`.
/// - Level 4: the broker also saves slow partitions in packs for restore points.
/// - Level 5: the broker also reads manifests and restore points that have pages.
/// - Level 6: a replica that skips history also loads the producer state before it joins the ISR.
pub const OBJECT_STORAGE: &str = "milena.object.storage.version";
/// The level of [`OBJECT_STORAGE`] that all brokers need before a new replica skips history.
pub const SKIP_HISTORY_LEVEL: i16 = 6;

/// The feature that the upgrade gate of 0.3.0 requires, so a rollback needs it. It is not listed in ApiVersions
/// responses.
pub const ISR_RELAY: &str = "milena.isr.relay.version";

/// The feature that a broker declares if it serves [`crate::handovers`]. It is not listed in ApiVersions responses.
pub const HANDOVER: &str = "milena.handover.version";

/// The feature that a broker declares if it keeps a broker with a sick disk out of its ISRs. It is not listed in
/// ApiVersions responses.
pub const DISK_FAILOVER: &str = "milena.disk.failover.version";

/// Features of a broker, or of a cluster, with the highest level of each.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Features(Vec<(String, i16)>);

impl Features {
    /// Returns the features with which a broker of this release starts.
    pub fn supported(has_bucket: bool) -> Features {
        let all = SUPPORTED.iter().chain(has_bucket.then_some(&(OBJECT_STORAGE, 6)));
        Features(all.map(|(name, level)| ((*name).to_owned(), *level)).collect())
    }

    /// Removes a feature.
    pub fn remove(&mut self, name: &str) {
        self.0.retain(|(known, _)| known != name);
    }

    /// Returns the level of a feature, or 0 if it is not supported.
    pub fn level(&self, name: &str) -> i16 {
        self.0.iter().find(|(known, _)| known == name).map_or(0, |(_, level)| *level)
    }

    /// Returns the names and levels.
    pub fn iter(&self) -> impl Iterator<Item = (&str, i16)> {
        self.0.iter().map(|(name, level)| (name.as_str(), *level))
    }

    /// Returns the features that all sets share, each at its lowest level.
    pub fn common<'a>(mut all: impl Iterator<Item = &'a Features>) -> Features {
        let mut common = all.next().cloned().unwrap_or_default();
        for features in all {
            common.0.iter_mut().for_each(|(name, level)| *level = features.level(name).min(*level));
        }
        common.0.retain(|(_, level)| *level > 0);
        common
    }
}

/// Formats a comma-separated list of entries such as `group.version=1`.
impl fmt::Display for Features {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let text: Vec<String> = self.iter().map(|(name, level)| format!("{name}={level}")).collect();
        f.write_str(&text.join(","))
    }
}

impl FromStr for Features {
    type Err = std::convert::Infallible;

    /// Parses a list, skipping invalid entries.
    fn from_str(text: &str) -> Result<Features, Self::Err> {
        let read = |text: &str| {
            let (name, level) = text.split_once('=')?;
            Some((name.trim().to_owned(), level.trim().parse().ok()?))
        };
        Ok(Features(text.split(',').filter_map(read).collect()))
    }
}

#[cfg(test)]
mod tests {
    use super::Features;

    fn features(text: &str) -> Features {
        text.parse().unwrap()
    }

    #[test]
    fn cluster_features_are_common_to_all_brokers() {
        let (older, newer) = (features("group.version=1"), features("group.version=2,later.version=1"));
        assert_eq!(Features::common([&newer, &older].into_iter()), older);
        assert_eq!(Features::common([&older, &newer].into_iter()), older);
        assert_eq!(Features::common([&older, &Features::default()].into_iter()), Features::default());
        assert_eq!(Features::common(std::iter::empty()), Features::default());
    }

    #[test]
    fn published_features_keep_their_text() {
        let always = "group.version=1,share.version=2,streams.version=1,transaction.version=2,\
            milena.release.version=4,milena.isr.relay.version=1,milena.handover.version=1,\
            milena.disk.failover.version=1";
        assert_eq!(
            Features::supported(false).to_string(),
            format!("{always},milena.checked.timestamps.version=1")
        );
        let mut features = Features::supported(true);
        features.remove(super::CHECKED_TIMESTAMPS);
        assert_eq!(features.to_string(), format!("{always},milena.object.storage.version=6"));
    }

    #[test]
    fn features_read_back() {
        let text = "group.version=2,later.version=1";
        assert_eq!(features(text).to_string(), text);
        assert_eq!(features(""), Features::default());
        assert_eq!(features("nonsense, group.version = 1").level("group.version"), 1);
    }
}
