//! Detection of partition state that was restored from a backup and may be outdated (rule 13).
//!
//! A user declares an etcd restore by setting the KafkaCluster annotation `milena.dev/restored` to any text.
//! The operator then asks the brokers for the newest partition states that they have saved. If the text
//! contains `without=2,5`, the operator does not wait for brokers 2 and 5, and states that only they have are
//! lost. Objects that were re-created from a backup need no declaration, because their new UIDs reveal the
//! restore.

use std::collections::{BTreeMap, BTreeSet};

use k8s_openapi::apimachinery::pkg::apis::meta::v1::Time;
use kube::ResourceExt as _;
use uuid::Uuid;

use crate::deleted::DeletedTopic;
use crate::{KafkaCluster, KafkaPartitions, KafkaPartitionsSpec, names};

/// The reason recorded for partitions that stay without a leader because their KafkaPartitions object was
/// re-created from a backup.
pub const COPIED: &str = "copied";
/// The label that Velero sets on restored objects.
pub(crate) const VELERO: &str = "velero.io/restore-name";
/// Length of a cluster id, in characters.
const CLUSTER_ID_LENGTH: usize = 22;

/// Maximum length of a restore id, in characters.
const MAX_ID: usize = 64;

/// An etcd restore that a user has declared.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct DeclaredRestore {
    /// The whole value of the annotation `milena.dev/restored`.
    pub text: String,
    /// Id of the restore: the annotation without its `without=` parts.
    pub id: String,
    /// The brokers listed in `without=`. The operator does not wait for them to report the partition states
    /// that they have saved.
    pub without: BTreeSet<i32>,
}

impl DeclaredRestore {
    /// Reads the declared etcd restore from a KafkaCluster's annotations.
    #[must_use]
    pub fn of(annotations: Option<&BTreeMap<String, String>>) -> Option<Self> {
        annotations?.get(names::RESTORED).map(|text| Self::parse(text))
    }

    fn parse(text: &str) -> Self {
        let without = |word: &&str| word.starts_with("without=");
        let given_up = text.split_whitespace().filter(without);
        let ids = given_up.filter_map(|word| word.strip_prefix("without=")).flat_map(|ids| ids.split(','));
        let rest: Vec<&str> = text.split_whitespace().filter(|word| !without(word)).collect();
        let mut id: String = rest.join(" ").chars().take(MAX_ID).collect();
        if id.is_empty() {
            "true".clone_into(&mut id);
        }
        Self { text: text.to_owned(), id, without: ids.filter_map(|id| id.parse().ok()).collect() }
    }
}

/// Returns the Kafka cluster id from the cluster id annotation, in Kafka's Base64 format. The annotation may
/// use that format or a UUID. Returns `None` if it is missing or has any other format.
#[must_use]
pub fn named_cluster_id(annotations: &BTreeMap<String, String>) -> Option<String> {
    let id = annotations.get(names::CLUSTER_ID)?.trim();
    let is_base64 = id.bytes().all(|byte| byte.is_ascii_alphanumeric() || b"-_".contains(&byte));
    match is_base64 && id.len() == CLUSTER_ID_LENGTH {
        true => Some(id.to_owned()),
        false => Uuid::parse_str(id).ok().map(names::kafka_uuid),
    }
}

impl KafkaCluster {
    /// Returns the cluster id that Kafka clients see: from the annotation, else from the status, else from
    /// the UID.
    #[must_use]
    pub fn cluster_id(&self) -> Option<String> {
        let had = || self.status.as_ref()?.cluster_id.clone();
        let own = || Some(names::kafka_uuid(Uuid::parse_str(self.metadata.uid.as_deref()?).ok()?));
        named_cluster_id(self.annotations()).or_else(had).or_else(own)
    }
}

impl KafkaPartitions {
    /// Returns whether the KafkaPartitions object was re-created from a backup and the operator has not
    /// written it since. The UID recorded in its annotation then differs from its actual UID. Earlier
    /// releases recorded no UID, so their objects are recognized by Velero's label.
    #[must_use]
    pub fn is_copy(&self) -> bool {
        match self.annotations().get(names::OWN_UID) {
            Some(uid) => self.metadata.uid.as_ref() != Some(uid),
            None => self.labels().contains_key(VELERO),
        }
    }

    /// If the KafkaPartitions object was re-created from a backup, adds all its partitions to `held`, so that
    /// they have no leader until their newest state is known (rule 13). This is needed because the states in
    /// the backup may be older or newer than the data on the volumes.
    pub fn hold_if_copy(&mut self) {
        if !self.is_copy() {
            return;
        }
        for key in self.spec.partitions.keys() {
            self.spec.held.entry(key.clone()).or_insert_with(|| COPIED.to_owned());
        }
        self.spec.hold_deleted(self.metadata.creation_timestamp.as_ref(), true);
    }
}

impl KafkaPartitionsSpec {
    /// Marks the partition states of soft-deleted topics as possibly outdated after a restore from a backup,
    /// because a topic may have been undeleted and used after the backup was taken. If `restored` is given,
    /// it replaces each topic's deletion time, which restarts the period in which the topic can be undeleted.
    pub fn hold_deleted(&mut self, restored: Option<&Time>, is_copy: bool) {
        for text in self.restorable.values_mut() {
            let Some(mut topic) = DeletedTopic::read(text) else { continue };
            topic.held.extend(topic.partitions.keys());
            topic.copied |= is_copy;
            topic.deleted = restored.cloned().unwrap_or(topic.deleted);
            if let Some(held) = topic.text() {
                *text = held;
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use serde_json::{Value, json};

    use super::*;

    #[test]
    fn cluster_id_accepts_kafka_format_or_uuid() {
        let named = |text: &str| named_cluster_id(&[(names::CLUSTER_ID.to_owned(), text.to_owned())].into());
        assert_eq!(named(" MkU3OEVBNTcwNTJENDM2Qg").as_deref(), Some("MkU3OEVBNTcwNTJENDM2Qg"));
        assert_eq!(named("00000000-0000-0000-0000-000000000001").as_deref(), Some("AAAAAAAAAAAAAAAAAAAAAQ"));
        assert_eq!(named("production"), None);
    }

    #[test]
    fn partitions_restored_from_a_backup_are_held() {
        let deleted = json!({
            "object": "a", "deleted": "2026-01-01T00:00:00Z", "spec": { "cluster": "demo" }, "count": 1,
            "partitions": { "0": "" },
        });
        let read = |annotations: Value, labels: Value| {
            let metadata = json!({
                "uid": "now", "creationTimestamp": "2026-03-01T00:00:00Z", "annotations": annotations, "labels": labels,
            });
            let spec = json!({
                "cluster": "demo", "partitions": { "a/0": "", "b/0": "" }, "held": { "b/0": "adopted" },
                "restorable": { "c": deleted.to_string() },
            });
            let mut object: KafkaPartitions =
                serde_json::from_value(json!({ "metadata": metadata, "spec": spec })).unwrap();
            object.hold_if_copy();
            object.spec
        };
        assert_eq!(read(json!({}), json!({})).held.len(), 1);
        assert_eq!(read(json!({ names::OWN_UID: "now" }), json!({ VELERO: "x" })).held.len(), 1);
        for copy in
            [read(json!({ names::OWN_UID: "then" }), json!({})), read(json!({}), json!({ VELERO: "x" }))]
        {
            assert_eq!(copy.held.values().collect::<Vec<_>>(), [COPIED, "adopted"]);
            let deleted = DeletedTopic::read(&copy.restorable["c"]).unwrap();
            assert!(deleted.copied);
            assert_eq!(
                (deleted.deleted.0.to_string(), deleted.held),
                ("2026-03-01T00:00:00Z".into(), [0].into())
            );
        }
    }

    #[test]
    fn skipped_brokers_do_not_change_the_restore_id() {
        let of =
            |text: &str| DeclaredRestore::of(Some(&[(names::RESTORED.to_owned(), text.to_owned())].into()));
        assert_eq!(DeclaredRestore::of(None), None);
        for (text, id, without) in [
            ("true", "true", vec![]),
            ("true without=2", "true", vec![2]),
            ("", "true", vec![]),
            ("without=1,5", "true", vec![1, 5]),
            ("26 November without=x", "26 November", vec![]),
        ] {
            let declared = of(text).unwrap();
            assert_eq!(declared.text, text);
            assert_eq!((declared.id.as_str(), declared.without.into_iter().collect()), (id, without));
        }
        assert_eq!(of(&"ä".repeat(100)).unwrap().id.chars().count(), MAX_ID);
    }
}
