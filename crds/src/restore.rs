//! A restored backup of etcd, as a person declares it by the annotation `milena.dev/restored` of the KafkaCluster (rule
//! 13): any text, and in it `without=2,5` for brokers that are not waited for any more, with all that they alone know.
//! And objects that were made again from a backup, which need no declaration: they have other uids.

use std::collections::{BTreeMap, BTreeSet};

use k8s_openapi::apimachinery::pkg::apis::meta::v1::Time;
use kube::ResourceExt as _;
use uuid::Uuid;

use crate::deleted::DeletedTopic;
use crate::{KafkaCluster, KafkaPartitions, KafkaPartitionsSpec, names};

/// Why a partition is held whose KafkaPartitions object was made from a copy.
pub const COPIED: &str = "copied";
/// Velero's label on all that it restores.
const VELERO: &str = "velero.io/restore-name";
/// Characters of a cluster id.
const CLUSTER_ID_LENGTH: usize = 22;

/// Longest text that tells one restore from another, in characters.
const MAX_ID: usize = 64;

/// A restore that is declared.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Declared {
    /// The whole annotation.
    pub text: String,
    /// What tells it from other restores: the text without the brokers that are given up.
    pub id: String,
    /// Brokers that are not waited for.
    pub without: BTreeSet<i32>,
}

impl Declared {
    /// What the annotations of a KafkaCluster declare.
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

/// The cluster id that annotations name, as Kafka writes it or as a UUID; none where the text is neither.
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
    /// The cluster id as Kafka clients see it: that of its annotation, else the one that it had, else its uid.
    #[must_use]
    pub fn cluster_id(&self) -> Option<String> {
        let had = || self.status.as_ref()?.cluster_id.clone();
        let own = || Some(names::kafka_uuid(Uuid::parse_str(self.metadata.uid.as_deref()?).ok()?));
        named_cluster_id(self.annotations()).or_else(had).or_else(own)
    }
}

impl KafkaPartitions {
    /// Whether it was made from a copy, and the operator has not written it since. Earlier releases noted no uid.
    #[must_use]
    pub fn is_copy(&self) -> bool {
        match self.annotations().get(names::OWN_UID) {
            Some(uid) => self.metadata.uid.as_ref() != Some(uid),
            None => self.labels().contains_key(VELERO),
        }
    }

    /// Holds every partition of a copy (rule 13): its states may be older than the volumes, or newer.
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
    /// Holds the partitions of deleted topics, and counts the time for which they are kept from `restored` on: they may have come
    /// back since the backup.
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
    fn a_cluster_id_is_written_as_kafka_does_or_as_a_uuid() {
        let named = |text: &str| named_cluster_id(&[(names::CLUSTER_ID.to_owned(), text.to_owned())].into());
        assert_eq!(named(" MkU3OEVBNTcwNTJENDM2Qg").as_deref(), Some("MkU3OEVBNTcwNTJENDM2Qg"));
        assert_eq!(named("00000000-0000-0000-0000-000000000001").as_deref(), Some("AAAAAAAAAAAAAAAAAAAAAQ"));
        assert_eq!(named("production"), None);
    }

    #[test]
    fn partitions_of_a_copy_are_held() {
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
    fn who_is_given_up_makes_no_other_restore_of_it() {
        let of = |text: &str| Declared::of(Some(&[(names::RESTORED.to_owned(), text.to_owned())].into()));
        assert_eq!(Declared::of(None), None);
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
