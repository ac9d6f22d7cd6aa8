//! Automatic load balancing between brokers, and the partitions that are excluded from it.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;
use std::str::FromStr;

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use crate::names;

/// Configuration for moving leaders and replicas when disk usage or traffic stays uneven between brokers.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase", default)]
pub struct Balance {
    /// Whether partitions are moved to balance load.
    pub enabled: bool,
    /// How long an imbalance must last before partitions move, in seconds.
    #[schemars(range(min = 10, max = 604_800))]
    pub after_seconds: i32,
    /// Maximum number of partitions that move concurrently.
    #[schemars(range(min = 1, max = 32))]
    pub moves_at_a_time: i32,
    /// Tolerated disk usage above that of the emptiest broker, in percentage points. 100 disables balancing
    /// by disk usage.
    #[schemars(range(min = 1, max = 100))]
    pub disk_tolerance_percent: i32,
    /// Disk usage, in percent, below which no replica is moved off a broker to free space.
    #[schemars(range(min = 0, max = 100))]
    pub disk_floor_percent: i32,
    /// Tolerated traffic difference between the least busy broker and another broker, in percent of the
    /// busier broker's traffic. 100 disables balancing by traffic.
    #[schemars(range(min = 1, max = 100))]
    pub traffic_tolerance_percent: i32,
    /// Traffic difference between brokers below which nothing moves, in bytes per second, produced and
    /// consumed combined.
    #[schemars(range(min = 1))]
    pub traffic_floor_bytes_per_second: i64,
}

impl Default for Balance {
    fn default() -> Self {
        Self {
            enabled: true,
            after_seconds: 900,
            moves_at_a_time: 3,
            disk_tolerance_percent: 15,
            disk_floor_percent: 30,
            traffic_tolerance_percent: 30,
            traffic_floor_bytes_per_second: 1 << 20,
        }
    }
}

/// The partitions of a topic that load balancing never moves, stored in an annotation of the KafkaTopic.
///
/// Text form `0-2,7`, or `all`.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Pinned {
    /// The pinned ranges, each as its first and last partition.
    runs: BTreeSet<(i32, i32)>,
}

/// The error for an invalid list of pinned partitions.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("expected \"all\" or partitions such as 0-2,7, got {0:?}")]
pub struct ParsePinnedError(String);

/// The range that covers all current and future partitions.
const ALL: (i32, i32) = (0, i32::MAX);

impl Pinned {
    /// Reads a topic's annotation. An invalid value pins every partition, because the user meant to pin
    /// something.
    #[must_use]
    pub fn of(annotations: Option<&BTreeMap<String, String>>) -> Self {
        let text = annotations.and_then(|all| all.get(names::PINNED));
        text.map_or_else(Self::default, |text| text.parse().unwrap_or(Self { runs: [ALL].into() }))
    }

    /// Returns whether the partition is pinned.
    #[must_use]
    pub fn contains(&self, partition: i32) -> bool {
        self.runs.iter().any(|(first, last)| (*first..=*last).contains(&partition))
    }

    /// Returns the annotation value with `partitions` added, or `None` if all are already pinned.
    #[must_use]
    pub fn text_with(mut self, partitions: &BTreeSet<i32>) -> Option<String> {
        let new: Vec<i32> = partitions.iter().copied().filter(|one| !self.contains(*one)).collect();
        self.runs.extend(new.iter().map(|one| (*one, *one)));
        (!new.is_empty()).then(|| self.to_string())
    }
}

impl fmt::Display for Pinned {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let mut joined: Vec<(i32, i32)> = Vec::new();
        for (first, last) in self.runs.iter().copied() {
            match joined.last_mut() {
                Some((_, end)) if first <= end.saturating_add(1) => *end = last.max(*end),
                _ => joined.push((first, last)),
            }
        }
        let text = |run: (i32, i32)| match run {
            ALL => "all".to_owned(),
            (first, last) if first == last => first.to_string(),
            (first, last) => format!("{first}-{last}"),
        };
        f.write_str(&joined.into_iter().map(text).collect::<Vec<_>>().join(","))
    }
}

impl FromStr for Pinned {
    type Err = ParsePinnedError;

    fn from_str(text: &str) -> Result<Self, ParsePinnedError> {
        let run = |text: &str| {
            let (first, last) = text.split_once('-').unwrap_or((text, text));
            let (first, last): (i32, i32) = (first.trim().parse().ok()?, last.trim().parse().ok()?);
            (first <= last).then_some((first, last))
        };
        let runs = match text.trim() {
            "all" | "true" => Some([ALL].into()),
            "" | "none" | "false" => Some(BTreeSet::new()),
            runs => runs.split(',').map(run).collect(),
        };
        Ok(Self { runs: runs.ok_or_else(|| ParsePinnedError(text.chars().take(100).collect()))? })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn pinned(text: &str) -> Pinned {
        Pinned::of(Some(&[(names::PINNED.to_owned(), text.to_owned())].into()))
    }

    #[test]
    fn omitted_fields_get_defaults() {
        let read: Balance = serde_yaml::from_str("afterSeconds: 60").unwrap();
        assert_eq!(read, Balance { after_seconds: 60, ..Balance::default() });
        assert!(read.enabled);
    }

    #[test]
    fn parses_pinned_partitions() {
        let all = [0, 1, 2, 3];
        for (text, is_read, stay) in [
            ("0-1, 3", true, &[0, 1, 3][..]),
            ("all", true, &all),
            ("true", true, &all),
            ("", true, &[]),
            ("false", true, &[]),
            ("1;2", false, &all),
            ("2-1", false, &all),
            ("-1", false, &all),
        ] {
            let found: Vec<i32> = all.into_iter().filter(|one| pinned(text).contains(*one)).collect();
            assert_eq!((text.parse::<Pinned>().is_ok(), found.as_slice()), (is_read, stay), "{text}");
        }
        assert!(!Pinned::of(None).contains(0));
    }

    #[test]
    fn added_partitions_merge_into_ranges() {
        assert_eq!(pinned("7,0-1").text_with(&[2, 5].into()).as_deref(), Some("0-2,5,7"));
        assert_eq!(Pinned::of(None).text_with(&(0..10_000).collect()).as_deref(), Some("0-9999"));
        for text in ["0-3", "all", "mine"] {
            assert_eq!(pinned(text).text_with(&[2].into()), None, "{text}");
        }
    }
}
