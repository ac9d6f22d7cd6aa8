//! What a broker says of a mirror.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};
use uuid::Uuid;

use super::{Phase, TopicsReport};

/// One broker's view of one mirror.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub struct MirrorReport {
    /// Name of the KafkaMirror.
    pub name: String,
    /// The phase in which every part of the broker has acted; none while some have not seen the newest plan.
    pub phase: Option<Phase>,
    /// The round of that phase.
    pub round: i64,
    /// What its parts have found, together.
    pub found: PartReport,
    /// In a cut without the source: topic id, number and high watermark of each partition that the broker leads.
    pub ends: Vec<(Uuid, i32, i64)>,
}

/// What one part of a broker has found.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub struct PartReport {
    /// Partitions that this broker leads and that are ready for the next phase.
    pub ready: Vec<ReadyPartition>,
    /// What the next phase waits for, in words. It does not begin while any broker names something here.
    pub waits_for: Vec<String>,
    /// Findings about which cluster owns the topics.
    pub topics: TopicsReport,
    /// By topic, of the partitions that this broker leads.
    pub lag: BTreeMap<String, Lag>,
    /// What people have to know.
    pub troubles: Vec<Trouble>,
    /// Failed checks that block the next cutover or failback.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub blockers: Vec<Blocker>,
}

/// A partition that is ready, as long as its leader epoch lasts.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct ReadyPartition(
    /// Topic id.
    pub Uuid,
    /// Number of the partition.
    pub i32,
    /// Leader epoch.
    pub i32,
);

/// How far partitions are behind.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct Lag {
    /// Offsets that only the source had when it was heard last.
    pub records: i64,
    /// How long ago they had all that the source had.
    pub seconds: i64,
}

/// Something that is wrong.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct Trouble {
    /// In one word, as in a condition: `SourceUnreachable`.
    pub reason: String,
    /// What happened, and what to do.
    pub message: String,
    /// Whether a cut would lose or falsify something. Others are only told.
    pub stops_cut: bool,
}

/// A failed check. Unlike a [`Trouble`], it leaves the mirror Ready, and `spec.skipChecks` overrides it.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub struct Blocker {
    /// Type of the condition that lists it, such as `PreflightFailed`.
    pub reason: String,
    /// Name that `spec.skipChecks` is matched against.
    pub check: String,
    /// The problem and its remedy.
    pub message: String,
    /// Id of a topic whose data failed the check. Such a blocker lasts until the topic is deleted.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub topic_id: Option<Uuid>,
}

impl Blocker {
    /// Creates a blocker that lasts as long as a broker reports it.
    #[must_use]
    pub fn new(reason: &str, check: &str, message: String) -> Self {
        Self { reason: reason.to_owned(), check: check.to_owned(), message, topic_id: None }
    }
}

impl Lag {
    /// Counts further partitions in.
    pub fn add(&mut self, other: Lag) {
        self.records = self.records.saturating_add(other.records);
        self.seconds = self.seconds.max(other.seconds);
    }
}

impl PartReport {
    /// Takes in what another part or broker has found.
    pub fn merge(&mut self, other: &PartReport) {
        self.ready.extend(&other.ready);
        self.topics.merge(&other.topics);
        self.waits_for.extend(other.waits_for.iter().cloned());
        for (topic, lag) in &other.lag {
            self.lag.entry(topic.clone()).or_default().add(*lag);
        }
        self.blockers.extend(other.blockers.iter().cloned());
        self.troubles.extend(other.troubles.iter().cloned());
        self.troubles.sort();
        self.troubles.dedup();
    }
}
