//! Whether and when partitions move where the load of brokers differs, and which of them stay where they are.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;
use std::str::FromStr;

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use crate::names;

/// Whether and when leaders and replicas move where disks or traffic of brokers differ for long.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase", default)]
pub struct Balance {
    /// false: nothing moves for load.
    pub enabled: bool,
    /// For how many seconds a difference has to last before anything moves.
    #[schemars(range(min = 10, max = 604_800))]
    pub after_seconds: i32,
    /// Most partitions that move at a time.
    #[schemars(range(min = 1, max = 32))]
    pub moves_at_a_time: i32,
    /// By how many percentage points a broker's disks may be fuller than the emptiest broker's. 100: nothing moves for disks.
    #[schemars(range(min = 1, max = 100))]
    pub disk_tolerance_percent: i32,
    /// Nothing moves off a broker for its disks while less than this percentage of them is used.
    #[schemars(range(min = 0, max = 100))]
    pub disk_floor_percent: i32,
    /// By what percentage of a broker's traffic that of the quietest broker may be lower. 100: nothing moves for traffic.
    #[schemars(range(min = 1, max = 100))]
    pub traffic_tolerance_percent: i32,
    /// Nothing moves for traffic while brokers differ by fewer bytes a second, from producers and to consumers together.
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

/// Partitions of a topic that never move for load: the text of an annotation of its KafkaTopic.
///
/// Text form `0-2,7`, or `all`.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Pinned {
    /// First and last partition of each run.
    runs: BTreeSet<(i32, i32)>,
}

/// A text that names no partitions.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("neither \"all\" nor partitions, such as 0-2,7: {0:?}")]
pub struct NotPinned(String);

/// The run of every partition that a topic has or gets.
const ALL: (i32, i32) = (0, i32::MAX);

impl Pinned {
    /// What the annotations of a topic say. A text that cannot be read pins every partition: something was meant to stay.
    #[must_use]
    pub fn of(annotations: Option<&BTreeMap<String, String>>) -> Self {
        let text = annotations.and_then(|all| all.get(names::PINNED));
        text.map_or_else(Self::default, |text| text.parse().unwrap_or(Self { runs: [ALL].into() }))
    }

    /// Whether a partition is one of them.
    #[must_use]
    pub fn contains(&self, partition: i32) -> bool {
        self.runs.iter().any(|(first, last)| (*first..=*last).contains(&partition))
    }

    /// The annotation with these partitions, too; none where it has all of them already.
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
    type Err = NotPinned;

    fn from_str(text: &str) -> Result<Self, NotPinned> {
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
        Ok(Self { runs: runs.ok_or_else(|| NotPinned(text.chars().take(100).collect()))? })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn pinned(text: &str) -> Pinned {
        Pinned::of(Some(&[(names::PINNED.to_owned(), text.to_owned())].into()))
    }

    #[test]
    fn what_is_left_out_of_a_balance_has_its_default() {
        let read: Balance = serde_yaml::from_str("afterSeconds: 60").unwrap();
        assert_eq!(read, Balance { after_seconds: 60, ..Balance::default() });
        assert!(read.enabled);
    }

    #[test]
    fn partitions_are_pinned_as_people_write_them() {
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
    fn more_partitions_join_the_runs() {
        assert_eq!(pinned("7,0-1").text_with(&[2, 5].into()).as_deref(), Some("0-2,5,7"));
        assert_eq!(Pinned::of(None).text_with(&(0..10_000).collect()).as_deref(), Some("0-9999"));
        for text in ["0-3", "all", "mine"] {
            assert_eq!(pinned(text).text_with(&[2].into()), None, "{text}");
        }
    }
}
