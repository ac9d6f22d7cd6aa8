//! Soft-deleted topics, which can still be restored. In a KafkaPartitions object, the partition states of
//! such a topic are replaced by one serialized [`DeletedTopic`].

mod user_metadata;

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use k8s_openapi::apimachinery::pkg::apis::meta::v1::Time;
use k8s_openapi::jiff::{SignedDuration, Timestamp};
use kube::ResourceExt as _;
use serde::{Deserialize, Serialize};
use uuid::Uuid;

use crate::configs::{Config, broker_setting};
use crate::{ConfigValue, KafkaTopic, KafkaTopicSpec, names, namespaces};

pub use user_metadata::UserMetadata;

/// Returns how long soft-deleted topics can be restored under the cluster's `config`.
#[must_use]
pub fn kept_for(config: &Config) -> SignedDuration {
    let name = "milena.deleted.topics.retention.ms";
    let value = config.get(name).map(ConfigValue::as_str).or_else(|| broker_setting(name)?.default);
    SignedDuration::from_millis(value.and_then(|value| value.trim().parse().ok()).unwrap_or_default())
}

/// The spec and partition states of a soft-deleted topic.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct DeletedTopic {
    /// Name of the KafkaTopic.
    pub object: String,
    /// UID of the deleted KafkaTopic. A topic that is restored and deleted again keeps its topic id, so only
    /// the UID tells the two deletions apart.
    #[serde(default)]
    pub uid: Uuid,
    /// When the deletion was observed, plus the time for which the cluster has hibernated since.
    pub deleted: Time,
    /// The start of a hibernation that has not been added to `deleted` yet.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub asleep_since: Option<Time>,
    /// Spec of the KafkaTopic.
    pub spec: KafkaTopicSpec,
    /// The KafkaTopic's labels and annotations, without Milena's own.
    #[serde(default, skip_serializing_if = "UserMetadata::is_empty")]
    pub metadata: UserMetadata,
    /// Partitions with a custom replica count, in the format of [`crate::own_replicas::OwnReplicas`].
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub own_replicas: Option<String>,
    /// The KafkaTopic's [`names::ASSIGNED_REPLICAS`] annotation.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub assigned_replicas: Option<String>,
    /// Partitions excluded from load balancing, in the format of [`crate::balance::Pinned`].
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub pinned: Option<String>,
    /// The KafkaTopic's [`names::MIRROR_OF`] annotation, if the topic was mirrored and then cut over to this
    /// cluster. If the topic is restored, the annotation keeps a KafkaMirror from mirroring into it again
    /// (rule 15).
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub cut_over_from: Option<String>,
    /// The topic's total number of partitions, including those stored in other KafkaPartitions objects.
    pub count: i32,
    /// Partition states by partition number. Lists only the partitions that belong to the KafkaPartitions
    /// object that stores this record.
    #[serde(default)]
    pub partitions: BTreeMap<i32, String>,
    /// Partitions that must not get a leader when the topic is restored, until their latest state has been
    /// recovered from the brokers. This is needed after an etcd restore, for example (safety rule 13).
    #[serde(default, skip_serializing_if = "BTreeSet::is_empty")]
    pub held: BTreeSet<i32>,
    /// Why the `held` partitions must be recovered: true if their KafkaPartitions object was re-created from
    /// a backup.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub copied: bool,
    /// The namespace that may restore the topic, if its KafkaTopic was a [delegate](crate::namespaces).
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub owner_namespace: Option<String>,
    /// When a Kafka client requested the deletion, in milliseconds since the epoch. `None` if the topic was
    /// deleted in another way.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub by_client_ms: Option<i64>,
}

impl DeletedTopic {
    /// Creates the record of a KafkaTopic that is deleted at `now`, without partitions.
    #[must_use]
    pub fn new(topic: &KafkaTopic, now: Timestamp) -> Self {
        let annotation = |name: &str| topic.annotations().get(name);
        let original = annotation(namespaces::DELEGATE_OF).and_then(|text| namespaces::split(text));
        Self {
            object: topic.metadata.name.clone().unwrap_or_default(),
            uid: topic.own_id().unwrap_or_default(),
            deleted: Time(now),
            asleep_since: None,
            // Save the resolved topic name, which is the name that clients knew.
            spec: KafkaTopicSpec { topic_name: Some(topic.topic_name().to_owned()), ..topic.spec.clone() },
            metadata: UserMetadata::of(topic),
            own_replicas: annotation(names::OWN_REPLICAS).cloned(),
            assigned_replicas: annotation(names::ASSIGNED_REPLICAS).cloned(),
            pinned: annotation(names::PINNED).cloned(),
            cut_over_from: annotation(names::MIRROR_OF).cloned(),
            count: 0,
            partitions: BTreeMap::new(),
            held: BTreeSet::new(),
            copied: false,
            owner_namespace: original.map(|(namespace, _)| namespace.to_owned()),
            by_client_ms: None,
        }
    }

    /// Parses the record of a soft-deleted topic. Returns `None` if it is invalid.
    #[must_use]
    pub fn read(text: &str) -> Option<Self> {
        serde_json::from_str(text).ok()
    }

    /// Serializes the record of a soft-deleted topic. Returns `None` on failure.
    #[must_use]
    pub fn text(&self) -> Option<String> {
        serde_json::to_string(self).ok()
    }

    /// Returns the Kafka topic name.
    #[must_use]
    pub fn name(&self) -> &str {
        self.spec.topic_name.as_deref().unwrap_or(&self.object)
    }

    /// Returns the annotations for a KafkaTopic that restores this topic.
    #[must_use]
    pub fn annotations(&self, topic: Uuid) -> BTreeMap<String, String> {
        let annotations = [
            (names::TOPIC_ID, Some(topic.as_hyphenated().to_string())),
            (names::OWN_REPLICAS, self.own_replicas.clone()),
            (names::ASSIGNED_REPLICAS, self.assigned_replicas.clone()),
            (names::PINNED, self.pinned.clone()),
            (names::MIRROR_OF, self.cut_over_from.clone()),
        ];
        annotations.into_iter().filter_map(|(name, value)| Some((name.to_owned(), value?))).collect()
    }
}

/// Topics that a broker deletes for Kafka clients, by topic id, until the operator has recorded that. Each has
/// the UID of its KafkaTopic and a serialized [`DeletedTopic`], which lets an operator that never saw the
/// KafkaTopic soft-delete the topic.
///
/// Text form: one line `<topic id> <uid> <record>` per topic.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct ClientDeletions(BTreeMap<Uuid, ClientDeletion>);

#[derive(Clone, Debug, PartialEq, Eq)]
struct ClientDeletion {
    uid: Uuid,
    record: Arc<str>,
    /// The record without labels and annotations, which must not displace other topics from a Lease.
    short_record: Arc<str>,
}

impl ClientDeletions {
    /// Maximum size of the records in a Lease. Further topics are listed as the earlier ones are removed.
    const MAX_BYTES: usize = 32 * 1024;

    /// Notes that a client deletes `topic` at `now`.
    pub fn insert(&mut self, topic: &KafkaTopic, now: Timestamp) {
        let full = DeletedTopic { by_client_ms: Some(now.as_millisecond()), ..DeletedTopic::new(topic, now) };
        let short = DeletedTopic { metadata: UserMetadata::default(), ..full.clone() };
        if let Some(id) = topic.topic_id()
            && let Some(record) = full.text()
            && let Some(short_record) = short.text()
        {
            let deletion =
                ClientDeletion { uid: full.uid, record: record.into(), short_record: short_record.into() };
            self.0.insert(id, deletion);
        }
    }

    /// Keeps only the topics for which `keep` returns true. It gets the topic id and the KafkaTopic's UID.
    pub fn retain(&mut self, keep: impl Fn(Uuid, Uuid) -> bool) {
        self.0.retain(|topic, deletion| keep(*topic, deletion.uid));
    }

    /// Returns the topic ids.
    pub fn ids(&self) -> impl Iterator<Item = Uuid> {
        self.0.keys().copied()
    }

    /// Returns whether the topic is listed.
    #[must_use]
    pub fn contains(&self, topic: Uuid) -> bool {
        self.0.contains_key(&topic)
    }

    /// Returns the record of a topic, without partitions.
    #[must_use]
    pub fn record(&self, topic: Uuid) -> Option<DeletedTopic> {
        DeletedTopic::read(&self.0.get(&topic)?.record)
    }
}

impl std::fmt::Display for ClientDeletions {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        let mut bytes_left = Self::MAX_BYTES;
        let mut listed = Vec::new();
        for (topic, deletion) in &self.0 {
            if let Some(left) = bytes_left.checked_sub(deletion.short_record.len()) {
                bytes_left = left;
                listed.push((topic, deletion));
            }
        }
        for (topic, ClientDeletion { uid, record, short_record }) in listed {
            let metadata_bytes = record.len().saturating_sub(short_record.len());
            if let Some(left) = bytes_left.checked_sub(metadata_bytes) {
                bytes_left = left;
                writeln!(f, "{topic} {uid} {record}")?;
            } else {
                writeln!(f, "{topic} {uid} {short_record}")?;
            }
        }
        Ok(())
    }
}

impl std::str::FromStr for ClientDeletions {
    type Err = std::convert::Infallible;

    /// Parses the text form. Invalid lines are skipped.
    fn from_str(text: &str) -> Result<Self, Self::Err> {
        let read = |line: &str| {
            let (topic, rest) = line.split_once(' ')?;
            let (uid, record) = rest.split_once(' ')?;
            let record: Arc<str> = record.into();
            let deletion =
                ClientDeletion { uid: Uuid::parse_str(uid).ok()?, short_record: record.clone(), record };
            Some((Uuid::parse_str(topic).ok()?, deletion))
        };
        Ok(Self(text.lines().filter_map(read).collect()))
    }
}

/// Topics to delete permanently instead of keeping them soft-deleted. Maps each topic id to the UID of its
/// KafkaTopic. A broker lists a topic in its Lease when a disk needs the space, or a client asks for it.
///
/// Text form: comma-separated `<topic id>=<uid>`.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct PermanentDeletions(pub BTreeMap<Uuid, Uuid>);

impl PermanentDeletions {
    /// Maximum number of topics that a broker lists in its Lease for permanent deletion. The list must stay
    /// small, because every renewal rewrites the whole Lease.
    pub(crate) const MOST: usize = 300;

    /// Returns whether the topic id `topic` is listed for permanent deletion, together with the KafkaTopic
    /// UID `uid`.
    #[must_use]
    pub fn contains(&self, topic: Uuid, uid: Uuid) -> bool {
        self.0.get(&topic) == Some(&uid)
    }
}

impl std::fmt::Display for PermanentDeletions {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        for (at, (topic, uid)) in self.0.iter().take(Self::MOST).enumerate() {
            let between = if at == 0 { "" } else { "," };
            write!(f, "{between}{topic}={uid}")?;
        }
        Ok(())
    }
}

impl std::str::FromStr for PermanentDeletions {
    type Err = std::convert::Infallible;

    /// Parses comma-separated `<topic id>=<uid>` entries. Invalid entries are skipped, so those topics are
    /// only soft-deleted.
    fn from_str(text: &str) -> Result<Self, Self::Err> {
        let read = |text: &str| {
            let (topic, uid) = text.split_once('=')?;
            Some((Uuid::parse_str(topic).ok()?, Uuid::parse_str(uid).ok()?))
        };
        Ok(Self(text.split(',').take(Self::MOST).filter_map(read).collect()))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn deleted_topic_round_trips() {
        let id = Uuid::from_u128(7);
        let spec: KafkaTopicSpec =
            serde_json::from_str(r#"{"cluster": "demo", "topicName": "Orders.v1", "partitions": 2}"#)
                .unwrap();
        let topic = DeletedTopic {
            object: "orders".to_owned(),
            uid: Uuid::from_u128(8),
            deleted: Time("2026-03-01T14:30:00Z".parse().unwrap()),
            asleep_since: None,
            spec,
            metadata: UserMetadata::default(),
            own_replicas: None,
            assigned_replicas: None,
            pinned: None,
            cut_over_from: None,
            count: 2,
            partitions: [(1, "replicas=0".to_owned())].into(),
            held: BTreeSet::new(),
            copied: false,
            owner_namespace: None,
            by_client_ms: None,
        };
        assert_eq!(DeletedTopic::read(&topic.text().unwrap()), Some(topic.clone()));
        assert_eq!(topic.name(), "Orders.v1");
        assert_eq!(topic.annotations(id)[names::TOPIC_ID], id.to_string());
        assert_eq!(DeletedTopic::read("replicas=0"), None);

        let owned = DeletedTopic { owner_namespace: Some("shop".to_owned()), ..topic.clone() };
        let stored =
            topic.text().unwrap().replace("\"replicas=0\"}", "\"replicas=0\"},\"ownerNamespace\":\"shop\"");
        assert_eq!(owned.text().unwrap(), stored);
        assert_eq!(DeletedTopic::read(&stored), Some(owned));
    }

    #[test]
    fn restored_topic_remembers_that_a_reassignment_set_its_factor() {
        let mut topic =
            KafkaTopic::new("a", serde_json::from_str(r#"{"cluster": "a", "replicas": 2}"#).unwrap());
        topic.annotations_mut().insert(names::ASSIGNED_REPLICAS.to_owned(), "2".to_owned());
        let record = DeletedTopic::new(&topic, Timestamp::UNIX_EPOCH).text().unwrap();
        let restored = DeletedTopic::read(&record).unwrap().annotations(Uuid::nil());
        assert_eq!(restored[names::ASSIGNED_REPLICAS], "2");
    }

    #[test]
    fn client_deletions_round_trip_within_their_size_limit() {
        let now = Timestamp::from_second(1000).unwrap();
        let mut all = ClientDeletions::default();
        for id in 1..1000 {
            let mut topic = KafkaTopic::new("a", serde_json::from_str(r#"{"cluster": "a b"}"#).unwrap());
            topic.metadata.uid = Some(Uuid::from_u128(id).to_string());
            all.insert(&topic, now);
        }
        let text = all.to_string();
        assert!(text.len() < 2 * ClientDeletions::MAX_BYTES);
        let read: ClientDeletions = format!("x y z\n{text}").parse().unwrap();
        let record = read.record(Uuid::from_u128(1)).unwrap();
        assert_eq!((record.name(), record.by_client_ms), ("a", Some(1_000_000)));
        assert!(!read.contains(Uuid::from_u128(999)));
        all.retain(|id, _| !read.contains(id));
        assert!(!all.to_string().is_empty() && all.ids().count() == 999 - read.ids().count());
    }

    #[test]
    fn annotations_do_not_displace_client_deletions() {
        let mut all = ClientDeletions::default();
        for id in 1..=50 {
            let mut topic = KafkaTopic::new("a", serde_json::from_str(r#"{"cluster": "a"}"#).unwrap());
            topic.metadata.uid = Some(Uuid::from_u128(id).to_string());
            topic.annotations_mut().insert("note".to_owned(), "x".repeat(3000));
            all.insert(&topic, Timestamp::UNIX_EPOCH);
        }
        let text = all.to_string();
        assert!(text.len() < 2 * ClientDeletions::MAX_BYTES);
        let read: ClientDeletions = text.parse().unwrap();
        assert_eq!(read.ids().count(), 50);
        assert_eq!(read.record(Uuid::from_u128(1)), all.record(Uuid::from_u128(1)));
    }

    #[test]
    fn permanent_deletions_round_trip() {
        let all =
            PermanentDeletions((0..1000).map(|id| (Uuid::from_u128(id), Uuid::from_u128(id + 1))).collect());
        let read: PermanentDeletions = all.to_string().parse().unwrap();
        assert_eq!(read.0.len(), PermanentDeletions::MOST);
        assert!(read.contains(Uuid::from_u128(3), Uuid::from_u128(4)));
        assert!(!read.contains(Uuid::from_u128(3), Uuid::from_u128(3)), "another deletion of that topic");
        let none: PermanentDeletions = "x,=,1=2".parse().unwrap();
        assert_eq!(none, PermanentDeletions::default());
    }
}
