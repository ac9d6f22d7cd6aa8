//! Deleted topics that can be brought back. Apache Kafka has none.

use std::collections::BTreeMap;

use futures::future::join_all;
use serde::{Deserialize, Serialize};

use super::NewTopic;
use crate::{Cluster, Error, Place, Resource, Result};

/// The setting of a broker that lists them.
const DELETED_TOPICS_SETTING: &str = "milena.deleted.topics";
/// Settings of a new topic that name the one that comes back, and the one whose place it takes.
const TOPIC_ID_SETTING: &str = "milena.topic.id";
const TOPIC_REPLACES_SETTING: &str = "milena.topic.replaces";

/// A deleted topic that can be brought back.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct DeletedTopic {
    /// Its name.
    pub name: String,
    /// Its id.
    pub id: String,
    /// How many partitions it has.
    pub partitions: i32,
    /// When it was deleted.
    pub deleted: String,
    /// When it goes for good, if no disk needs the room earlier.
    pub until: String,
    /// Bytes that it takes on all brokers that answer.
    pub bytes: i64,
}

impl Cluster {
    /// The deleted topics that can be brought back, those first that were deleted last.
    ///
    /// # Errors
    /// No broker answers, or the cluster keeps none: Apache Kafka, for one.
    pub async fn deleted_topics(&self) -> Result<Vec<DeletedTopic>> {
        Ok(all(self.deleted_topics_by_broker().await?.into_values().flatten()))
    }

    /// The same by broker, with the bytes that each has.
    ///
    /// # Errors
    /// As [`Cluster::deleted_topics`].
    pub async fn deleted_topics_by_broker(&self) -> Result<BTreeMap<i32, Vec<DeletedTopic>>> {
        let brokers = self.brokers().await?;
        let ask = async |broker: i32| {
            let resource = Resource::Broker(broker);
            let told =
                self.settings(std::slice::from_ref(&resource), Some(&[DELETED_TOPICS_SETTING])).await?;
            let setting = told.into_values().flatten().find(|setting| setting.name == DELETED_TOPICS_SETTING);
            let value = setting.and_then(|setting| setting.value).ok_or_else(unknown)?;
            let unreadable = |error: serde_json::Error| Error::Malformed {
                what: DELETED_TOPICS_SETTING.to_owned(),
                reason: error.to_string(),
            };
            serde_json::from_str(&value).map(|topics| (broker, topics)).map_err(unreadable)
        };
        let (mut found, mut failed) = (BTreeMap::new(), None);
        for answer in join_all(brokers.iter().map(|broker| ask(broker.id))).await {
            match answer {
                Ok((broker, topics)) => drop(found.insert(broker, topics)),
                Err(error) => failed = Some(error),
            }
        }
        match failed {
            Some(error) if found.is_empty() => Err(error),
            _ => Ok(found),
        }
    }

    /// Brings a deleted topic back, under its name or another one. Where an empty topic has that name it takes its place, and the
    /// empty one can be brought back in turn.
    ///
    /// # Errors
    /// There is no such deleted topic, or a topic of that name has records.
    pub async fn restore_topic(&self, topic: &DeletedTopic, name: &str) -> Result<()> {
        let mut config = BTreeMap::from([(TOPIC_ID_SETTING.to_owned(), topic.id.clone())]);
        if let Some(there) = self.topics_that_exist(&[name]).await?.pop() {
            let ends = self.offsets(std::slice::from_ref(&there), Place::Latest, false).await?;
            if ends.values().any(|end| *end > 0) {
                return Err(Error::Setting(format!("there is another topic {name}, and it has records")));
            }
            config.extend(there.id.map(|id| (TOPIC_REPLACES_SETTING.to_owned(), id)));
        }
        let new = NewTopic { name: name.to_owned(), config, ..NewTopic::default() };
        self.create_topics(&[new], false).await?.into_iter().try_for_each(|(_, outcome)| outcome)
    }
}

fn unknown() -> Error {
    Error::Setting("this cluster keeps no deleted topics: Milena does, Apache Kafka does not".to_owned())
}

/// Each topic once, with its bytes on all brokers.
fn all(told: impl Iterator<Item = DeletedTopic>) -> Vec<DeletedTopic> {
    let mut topics: BTreeMap<String, DeletedTopic> = BTreeMap::new();
    for topic in told {
        let bytes = topic.bytes;
        let known = topics.entry(topic.id.clone()).or_insert(DeletedTopic { bytes: 0, ..topic });
        known.bytes = known.bytes.saturating_add(bytes);
    }
    let mut topics: Vec<DeletedTopic> = topics.into_values().collect();
    topics.sort_by(|one, other| other.deleted.cmp(&one.deleted).then_with(|| one.name.cmp(&other.name)));
    topics
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_is_told_once_with_what_it_takes_on_all_brokers() {
        let topic = |id: &str, deleted: &str, bytes| DeletedTopic {
            name: "a".to_owned(),
            id: id.to_owned(),
            partitions: 2,
            deleted: deleted.to_owned(),
            until: String::new(),
            bytes,
        };
        let (old, new) = ("2026-03-01T14:30:00Z", "2026-03-02T14:30:00Z");
        let told = [topic("1", old, 3), topic("2", new, 1), topic("1", old, 4)];
        assert_eq!(all(told.into_iter()), [topic("2", new, 1), topic("1", old, 7)]);
    }
}
