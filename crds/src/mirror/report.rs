//! A broker's report on a mirror.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};
use uuid::Uuid;

use super::{Phase, TopicsReport};

/// One broker's report on the progress and problems of one mirror.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub struct MirrorReport {
    /// Name of the KafkaMirror.
    pub name: String,
    /// The cutover or failback phase that all of the broker's mirror tasks have applied, or `None` while some
    /// tasks have not seen the newest instructions for the mirror.
    pub phase: Option<Phase>,
    /// The sequence number of the cutover or failback attempt that `phase` belongs to.
    pub round: i64,
    /// The merged findings of the broker's mirror tasks.
    pub found: MirrorFindings,
    /// Topic id, partition and high watermark of each partition that the broker leads. Used in a cutover that
    /// does not wait for the source cluster (`milena.dev/cut-without-source`).
    pub ends: Vec<(Uuid, i32, i64)>,
}

/// The readiness, lag and problems that one of a broker's mirror tasks reports.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub struct MirrorFindings {
    /// Partitions that this broker leads and that are ready for the next cutover or failback phase.
    pub ready: Vec<ReadyPartition>,
    /// Descriptions of what the next cutover or failback phase is waiting for. The phase does not start while
    /// any broker lists something.
    pub waits_for: Vec<String>,
    /// Findings about whether this cluster or the source cluster owns the mirror's topics.
    pub topics: TopicsReport,
    /// Lag by topic, for the partitions that this broker leads.
    pub lag: BTreeMap<String, Lag>,
    /// Problems to report to the user.
    pub troubles: Vec<MirrorIssue>,
    /// Failed checks that block the next cutover or failback.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub blockers: Vec<Blocker>,
}

/// A partition that is ready for the next cutover or failback phase, valid for one leader epoch.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct ReadyPartition(
    /// Topic id.
    pub Uuid,
    /// Partition number.
    pub i32,
    /// Leader epoch.
    pub i32,
);

/// The mirroring lag of a set of partitions.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct Lag {
    /// Number of offsets not yet copied from the source cluster, as of its last response.
    pub records: i64,
    /// Seconds since the partitions were last caught up.
    pub seconds: i64,
}

/// A problem with a mirror.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct MirrorIssue {
    /// Condition reason, such as `SourceUnreachable`.
    pub reason: String,
    /// What happened, and what to do.
    pub message: String,
    /// Whether the problem blocks a cutover, because the cutover would lose or corrupt data.
    pub stops_cut: bool,
}

/// A failed check that blocks a cutover or failback. Unlike a [`MirrorIssue`], it leaves the mirror Ready,
/// and `spec.skipChecks` overrides it.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub struct Blocker {
    /// Type of the condition that lists the failed check, such as `PreflightFailed`.
    pub reason: String,
    /// Name that `spec.skipChecks` is matched against.
    pub check: String,
    /// The problem and its remedy.
    pub message: String,
    /// Id of the topic whose data failed the check, if any. The check then blocks the cutover or failback
    /// until that topic is deleted.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub topic_id: Option<Uuid>,
}

impl Blocker {
    /// Creates a failed check that is not tied to a topic's data (`topic_id` is `None`). It blocks the
    /// cutover or failback only for as long as a broker reports it.
    #[must_use]
    pub fn new(reason: &str, check: &str, message: String) -> Self {
        Self { reason: reason.to_owned(), check: check.to_owned(), message, topic_id: None }
    }
}

impl Lag {
    /// Adds the lag of more partitions.
    pub fn add(&mut self, other: Lag) {
        self.records = self.records.saturating_add(other.records);
        self.seconds = self.seconds.max(other.seconds);
    }
}

impl MirrorFindings {
    /// Adds the findings of another task or broker.
    pub fn merge(&mut self, other: &MirrorFindings) {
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
