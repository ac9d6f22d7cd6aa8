//! What brokers report after resources were restored from a backup or re-created (safety rule 25).

use std::collections::{BTreeMap, BTreeSet};

use milena_reasons::Reason;
use milena_reasons::condition_type::{PARTITIONS_RECOVERED, RESTORE_ACCEPTED, TOPICS_RECOVERED};
use serde::{Deserialize, Serialize};
use uuid::Uuid;

use crate::configs::{Config, retention};
use crate::names;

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
pub struct RollbackReport {
    /// The value of [`ACCEPT_RESTORE`] that accepts the resources, or 0 if nothing needs acceptance. It exceeds
    /// all earlier values, so an annotation from a backup or from Git accepts nothing.
    pub number: u64,
    /// Whether the API server has lost writes.
    pub rolled_back: bool,
    /// The configs that apply instead of those in the resources, by topic ID or [`CLUSTER`].
    pub kept: BTreeMap<Uuid, Revision>,
    /// The safest value of each config that is kept for topics that `kept` omits.
    pub unlisted: Config,
    /// The resources' own values of all kept configs, by topic ID or [`CLUSTER`]. Not shared in the Lease.
    #[serde(skip)]
    pub overridden: BTreeMap<Uuid, BTreeMap<String, Option<String>>>,
    /// Names of the topics that inherit a kept cluster default.
    pub inheriting: BTreeSet<String>,
    /// Names of the topics that lost their KafkaTopic without being deleted, by topic ID.
    pub missing: BTreeMap<Uuid, String>,
    /// Whether `missing` is incomplete.
    pub truncated: bool,
    /// The name and former partition count of each topic that has lost partitions, by topic ID.
    pub shrunk: BTreeMap<Uuid, (String, i32)>,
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
        let mut all = self.clone();
        self.kept.values().skip(MAX_IN_LEASE).for_each(|omitted| all.add_unlisted(&omitted.config));
        let bounded = Self {
            truncated: all.missing.len() > MAX_IN_LEASE,
            kept: all.kept.into_iter().take(MAX_IN_LEASE).collect(),
            inheriting: all.inheriting.into_iter().take(MAX_IN_MESSAGE + 1).collect(),
            missing: all.missing.into_iter().take(MAX_IN_LEASE).collect(),
            shrunk: all.shrunk.into_iter().take(MAX_IN_MESSAGE + 1).collect(),
            ..all
        };
        serde_json::to_string(&bounded).ok().filter(|_| bounded != Self::default())
    }

    /// Adds a topic's kept configs to `unlisted`.
    pub fn add_unlisted(&mut self, config: &Config) {
        for (key, value) in config {
            let safest = self.unlisted.entry(key.clone()).or_insert_with(|| value.clone());
            if let Some(safer) = retention::safer(key, value.as_str(), safest.as_str()) {
                *safest = safer;
            }
        }
    }

    /// Combines the reports of several brokers, without the restores up to the number `accepted`.
    #[must_use]
    pub fn merge<'a>(reports: impl Iterator<Item = &'a Self>, accepted: u64) -> Self {
        let mut all = Self::default();
        for report in reports.cloned() {
            all.missing.extend(report.missing);
            for (id, (name, count)) in report.shrunk {
                let (_, highest) = all.shrunk.entry(id).or_insert((name, count));
                *highest = count.max(*highest);
            }
            all.truncated |= report.truncated;
            all.clean_generations.extend(report.clean_generations);
            if report.number > accepted {
                all.number = all.number.max(report.number);
                all.rolled_back |= report.rolled_back;
                all.add_unlisted(&report.unlisted);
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
            let reason = if self.kept.is_empty() && self.unlisted.is_empty() {
                Reason::ResourcesRolledBack.as_str()
            } else {
                Reason::RetentionKept.as_str()
            };
            let message = format!(
                "{}. Apply your current manifests, then accept the resources as they are: `{annotate} \
                 {ACCEPT_RESTORE}={}`",
                self.findings().join(". "),
                self.number
            );
            conditions.push((RESTORE_ACCEPTED, reason, message));
        }
        if !self.missing.is_empty() {
            let message = format!(
                "These topics have records but are not served, because their KafkaTopics were lost: {}. Bring \
                 them back: `milena topics restore --missing --cluster {cluster} -n {namespace}`. To delete a \
                 topic's records instead: `{annotate} {}=ID`",
                list(self.missing.iter().map(|(id, name)| format!("{name} (ID {id})"))),
                names::DROP_TOPICS
            );
            conditions.push((TOPICS_RECOVERED, Reason::TopicsMissing.as_str(), message));
        }
        if !self.shrunk.is_empty() {
            let commands = list(self.shrunk.values().map(|(name, count)| {
                format!(
                    "`milena topics alter {name} --partitions {count} --cluster {cluster} -n {namespace}`"
                )
            }));
            let message = format!(
                "Partitions that were added after the backup have records but are not served, and keys map to \
                 other partitions. Bring them back: {commands}"
            );
            conditions.push((PARTITIONS_RECOVERED, Reason::PartitionsMissing.as_str(), message));
        }
        conditions
    }

    fn findings(&self) -> Vec<String> {
        let mut findings = Vec::new();
        if self.rolled_back {
            let access =
                "The resources were restored from a backup, so revoked passwords and ACLs may be back";
            findings.push(access.to_owned());
            // A remounted volume cannot be told from a block snapshot of the stopped broker.
            if !self.clean_generations.is_empty() {
                let volumes = "The brokers stopped cleanly, but if you also restored volume snapshots, the records \
                               written after those snapshots are lost";
                findings.push(volumes.to_owned());
            }
        }
        if !self.kept.is_empty() {
            let kept = list(self.kept.iter().map(|(id, kept)| {
                let configs = list_configs(&kept.config);
                format!("{} {} ({configs})", if *id == CLUSTER { "cluster" } else { "topic" }, kept.name)
            }));
            findings.push(format!(
                "Restored or re-created resources would delete more data than before, so brokers apply these \
                 configs instead: {kept}"
            ));
        }
        if !self.unlisted.is_empty() {
            let configs = list_configs(&self.unlisted);
            findings.push(format!("Too many topics are affected to list, so others may also have {configs}"));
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

fn list_configs(config: &Config) -> String {
    list(config.iter().map(|(key, value)| format!("{key}={value}")))
}

fn list(mut items: impl Iterator<Item = String>) -> String {
    let listed = items.by_ref().take(MAX_IN_MESSAGE).collect::<Vec<_>>().join(", ");
    if items.next().is_some() { format!("{listed} and more") } else { listed }
}
