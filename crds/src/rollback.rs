//! What brokers report after resources were restored from a backup or re-created (safety rule 25).

use std::collections::{BTreeMap, BTreeSet};

use serde::{Deserialize, Serialize};
use uuid::Uuid;

use crate::names;
use crate::settings::Config;

/// Annotation of a KafkaCluster: the number of the last restore that an administrator has accepted.
pub const ACCEPT_RESTORE: &str = "milena.dev/accept-restore";
/// Annotation of a broker's Lease: its [`RollbackReport`] as JSON.
pub const REPORT: &str = "milena.dev/rollback";
/// The key of the KafkaCluster in maps whose other keys are topic IDs.
pub const CLUSTER: Uuid = Uuid::nil();
/// Maximum number of topics per list in a Lease. Every renewal rewrites the whole Lease.
const MAX_IN_LEASE: usize = 200;
/// Maximum number of topics per list in a condition.
const MAX_IN_MESSAGE: usize = 20;

/// Retention configs for one revision of a KafkaTopic or KafkaCluster.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub struct Revision {
    /// Name of the topic or cluster.
    pub name: String,
    /// The resource's UID.
    pub uid: String,
    /// The resource's `metadata.generation`.
    pub generation: i64,
    /// The configs.
    pub config: Config,
}

/// The differences between the resources and the state that one or more brokers last acted on.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", default)]
#[non_exhaustive]
pub struct RollbackReport {
    /// The value of [`ACCEPT_RESTORE`] that accepts the resources, or 0 if nothing needs acceptance. It exceeds
    /// all earlier values, so an annotation from a backup or from Git accepts nothing.
    pub number: u64,
    /// Whether the API server has lost writes.
    pub rolled_back: bool,
    /// The configs that apply instead of those in the resources, by topic ID or [`CLUSTER`].
    pub kept: BTreeMap<Uuid, Revision>,
    /// Names of the topics that inherit a kept cluster default.
    pub inheriting: BTreeSet<String>,
    /// Names of the topics that lost their KafkaTopic without being deleted, by topic ID.
    pub missing: BTreeMap<Uuid, String>,
    /// Whether `missing` is incomplete.
    pub truncated: bool,
    /// Log generations that ended with a clean shutdown, which the restored Leases no longer show.
    pub clean_generations: BTreeSet<String>,
}

/// A status condition with the status `False`: its type, reason and message.
pub type RollbackCondition = (&'static str, &'static str, String);

/// Returns the value of [`ACCEPT_RESTORE`], or 0 if it is absent or invalid.
#[must_use]
pub fn accepted(annotations: &BTreeMap<String, String>) -> u64 {
    annotations.get(ACCEPT_RESTORE).and_then(|text| text.trim().parse().ok()).unwrap_or(0)
}

impl RollbackReport {
    /// Reads the report in a Lease's annotations.
    #[must_use]
    pub fn read(annotations: &BTreeMap<String, String>) -> Option<Self> {
        serde_json::from_str(annotations.get(REPORT)?).ok()
    }

    /// Returns the value of [`REPORT`], or `None` if there is nothing to report.
    #[must_use]
    pub fn annotation(&self) -> Option<String> {
        let all = self.clone();
        let bounded = Self {
            truncated: all.missing.len() > MAX_IN_LEASE,
            kept: all.kept.into_iter().take(MAX_IN_LEASE).collect(),
            inheriting: all.inheriting.into_iter().take(MAX_IN_MESSAGE + 1).collect(),
            missing: all.missing.into_iter().take(MAX_IN_LEASE).collect(),
            ..all
        };
        serde_json::to_string(&bounded).ok().filter(|_| bounded != Self::default())
    }

    /// Combines the reports of several brokers, without the restores up to the number `accepted`.
    #[must_use]
    pub fn merge<'a>(reports: impl Iterator<Item = &'a Self>, accepted: u64) -> Self {
        let mut all = Self::default();
        for report in reports.cloned() {
            all.missing.extend(report.missing);
            all.truncated |= report.truncated;
            all.clean_generations.extend(report.clean_generations);
            if report.number > accepted {
                all.number = all.number.max(report.number);
                all.rolled_back |= report.rolled_back;
                all.inheriting.extend(report.inheriting);
                for (id, kept) in report.kept {
                    all.kept.entry(id).or_insert_with(|| kept.clone()).config.extend(kept.config);
                }
            }
        }
        all
    }

    /// Returns whether a topic may have been in use after the backup that lists it as deleted.
    #[must_use]
    pub fn may_be_missing(&self, topic: Uuid) -> bool {
        self.truncated || self.missing.contains_key(&topic)
    }

    /// Returns the conditions of the KafkaCluster `cluster`.
    #[must_use]
    pub fn conditions(&self, namespace: &str, cluster: &str) -> Vec<RollbackCondition> {
        let annotate = format!("kubectl -n {namespace} annotate --overwrite kafkacluster {cluster}");
        let mut conditions = Vec::new();
        if self.number > 0 {
            let reason = if self.kept.is_empty() { "ResourcesRolledBack" } else { "RetentionKept" };
            let message = format!(
                "{}. Apply your current manifests, then accept the resources as they are: `{annotate} \
                 {ACCEPT_RESTORE}={}`",
                self.findings().join(". "),
                self.number
            );
            conditions.push(("RestoreAccepted", reason, message));
        }
        if !self.missing.is_empty() {
            let message = format!(
                "These topics have records but are not served, because their KafkaTopics were lost: {}. Bring \
                 them back: `milena topics restore --missing --cluster {cluster} -n {namespace}`. To delete a \
                 topic's records instead: `{annotate} {}=ID`",
                list(self.missing.iter().map(|(id, name)| format!("{name} (ID {id})"))),
                names::DROP_TOPICS
            );
            conditions.push(("TopicsRecovered", "TopicsMissing", message));
        }
        conditions
    }

    fn findings(&self) -> Vec<String> {
        let mut findings = Vec::new();
        if self.rolled_back {
            let access =
                "The resources were restored from a backup, so revoked passwords and ACLs may be back";
            findings.push(access.to_owned());
        }
        if !self.kept.is_empty() {
            let kept = list(self.kept.iter().map(|(id, kept)| {
                let configs = list(kept.config.iter().map(|(key, value)| format!("{key}={value}")));
                format!("{} {} ({configs})", if *id == CLUSTER { "cluster" } else { "topic" }, kept.name)
            }));
            findings.push(format!(
                "Restored or re-created resources would delete more data than before, so brokers apply these \
                 configs instead: {kept}"
            ));
        }
        if !self.inheriting.is_empty() {
            findings.push(format!(
                "These topics inherit the cluster's: {}",
                list(self.inheriting.iter().cloned())
            ));
        }
        findings
    }
}

fn list(mut items: impl Iterator<Item = String>) -> String {
    let listed = items.by_ref().take(MAX_IN_MESSAGE).collect::<Vec<_>>().join(", ");
    if items.next().is_some() { format!("{listed} and more") } else { listed }
}
