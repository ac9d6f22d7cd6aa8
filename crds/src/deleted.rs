//! A topic whose KafkaTopic was deleted and that can be brought back: one text in KafkaPartitions, in the place of the states
//! of its partitions.

use std::collections::{BTreeMap, BTreeSet};

use k8s_openapi::apimachinery::pkg::apis::meta::v1::Time;
use k8s_openapi::jiff::SignedDuration;
use serde::{Deserialize, Serialize};
use uuid::Uuid;

use crate::settings::{Config, broker_setting};
use crate::{ConfigValue, KafkaTopicSpec, names};

/// How long deleted topics can be brought back, as the settings of a cluster say.
#[must_use]
pub fn kept_for(config: &Config) -> SignedDuration {
    let name = "milena.deleted.topics.retention.ms";
    let value = config.get(name).map(ConfigValue::as_str).or_else(|| broker_setting(name)?.default);
    SignedDuration::from_millis(value.and_then(|value| value.trim().parse().ok()).unwrap_or_default())
}

/// What a KafkaTopic said that was deleted, and the states that its partitions had.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct DeletedTopic {
    /// Name of the KafkaTopic.
    pub object: String,
    /// Its uid, which tells one deletion from another.
    #[serde(default)]
    pub uid: Uuid,
    /// When its deletion was seen.
    pub deleted: Time,
    /// Its specification.
    pub spec: KafkaTopicSpec,
    /// Which partitions had a number of replicas of their own, as [`crate::own::OwnReplicas`] writes them.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub own_replicas: Option<String>,
    /// Which partitions never moved for load, as [`crate::balance::Pinned`] writes them.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub pinned: Option<String>,
    /// Its [`names::MIRROR_OF`] annotation, if it was cut over. The annotation keeps mirrors from claiming it (rule 15).
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub cut_over_from: Option<String>,
    /// How many partitions it had, in all objects.
    pub count: i32,
    /// The states of those in this object.
    #[serde(default)]
    pub partitions: BTreeMap<i32, String>,
    /// Those whose newest state was not known (rule 13).
    #[serde(default, skip_serializing_if = "BTreeSet::is_empty")]
    pub held: BTreeSet<i32>,
    /// They are held because their object was made from a copy.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub copied: bool,
}

impl DeletedTopic {
    /// What a text says; none where it cannot be read.
    #[must_use]
    pub fn read(text: &str) -> Option<Self> {
        serde_json::from_str(text).ok()
    }

    /// The text; none where it cannot be written.
    #[must_use]
    pub fn text(&self) -> Option<String> {
        serde_json::to_string(self).ok()
    }

    /// Kafka's name of the topic.
    #[must_use]
    pub fn name(&self) -> &str {
        self.spec.topic_name.as_deref().unwrap_or(&self.object)
    }

    /// The annotations of a KafkaTopic that brings it back.
    #[must_use]
    pub fn annotations(&self, topic: Uuid) -> BTreeMap<String, String> {
        let id = (names::TOPIC_ID.to_owned(), topic.as_hyphenated().to_string());
        let own = self.own_replicas.clone().map(|own| (names::OWN_REPLICAS.to_owned(), own));
        let pinned = self.pinned.clone().map(|pinned| (names::PINNED.to_owned(), pinned));
        let origin = self.cut_over_from.clone().map(|origin| (names::MIRROR_OF.to_owned(), origin));
        [id].into_iter().chain(own).chain(pinned).chain(origin).collect()
    }
}

/// Deletions that are for good, by topic id with the uid of the KafkaTopic that went: `<topic id>=<uid>` with commas between
/// them. A broker names them in its Lease, where a client has deleted a topic, or a disk needs the room.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct ForGood(pub BTreeMap<Uuid, Uuid>);

impl ForGood {
    /// So many are named at a time: a Lease is written with each renewal.
    pub const MOST: usize = 300;

    /// Whether that deletion is one of them.
    #[must_use]
    pub fn contains(&self, topic: Uuid, uid: Uuid) -> bool {
        self.0.get(&topic) == Some(&uid)
    }
}

impl std::fmt::Display for ForGood {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        for (at, (topic, uid)) in self.0.iter().take(Self::MOST).enumerate() {
            let between = if at == 0 { "" } else { "," };
            write!(f, "{between}{topic}={uid}")?;
        }
        Ok(())
    }
}

impl std::str::FromStr for ForGood {
    type Err = std::convert::Infallible;

    /// What cannot be read is not there: that topic is kept.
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
    fn a_deleted_topic_reads_back() {
        let id = Uuid::from_u128(7);
        let spec: KafkaTopicSpec =
            serde_json::from_str(r#"{"cluster": "demo", "topicName": "Orders.v1", "partitions": 2}"#)
                .unwrap();
        let topic = DeletedTopic {
            object: "orders".to_owned(),
            uid: Uuid::from_u128(8),
            deleted: Time("2026-03-01T14:30:00Z".parse().unwrap()),
            spec,
            own_replicas: None,
            pinned: None,
            cut_over_from: None,
            count: 2,
            partitions: [(1, "replicas=0".to_owned())].into(),
            held: BTreeSet::new(),
            copied: false,
        };
        assert_eq!(DeletedTopic::read(&topic.text().unwrap()), Some(topic.clone()));
        assert_eq!(topic.name(), "Orders.v1");
        assert_eq!(topic.annotations(id)[names::TOPIC_ID], id.to_string());
        assert_eq!(DeletedTopic::read("replicas=0"), None);
    }

    #[test]
    fn deletions_for_good_read_back() {
        let all = ForGood((0..1000).map(|id| (Uuid::from_u128(id), Uuid::from_u128(id + 1))).collect());
        let read: ForGood = all.to_string().parse().unwrap();
        assert_eq!(read.0.len(), ForGood::MOST);
        assert!(read.contains(Uuid::from_u128(3), Uuid::from_u128(4)));
        assert!(!read.contains(Uuid::from_u128(3), Uuid::from_u128(3)), "another deletion of that topic");
        let none: ForGood = "x,=,1=2".parse().unwrap();
        assert_eq!(none, ForGood::default());
    }
}
