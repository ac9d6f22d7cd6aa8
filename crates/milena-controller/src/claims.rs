//! Whose a topic's name or id is, for the operator to ask before it makes a KafkaTopic on behalf of another namespace.

use milena_crds::namespaces::NAMESPACE;
use uuid::Uuid;

use crate::controller::Controller;

/// What has become of a topic id.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum TopicIdUse {
    /// A KafkaTopic has it.
    Taken,
    /// Its topic was deleted, which is not recorded yet.
    Going,
    /// Its topic was deleted, and can be brought back.
    Restorable {
        /// Name of the KafkaTopic that had it.
        object: String,
        /// Kafka's name of the topic.
        topic: String,
    },
    /// Its topic was deleted for good.
    Deleted,
    /// It has partitions, and its KafkaTopic was found missing.
    Missing,
    /// No object knows it.
    Unknown,
}

impl Controller {
    /// Names of the KafkaTopics that claim a topic's name.
    #[must_use]
    pub fn claims_of(&self, topic: &str) -> Vec<String> {
        self.claims.get(topic).into_iter().flatten().cloned().collect()
    }

    /// Whether a topic is there, and every KafkaTopic that claims it stands for one in that other namespace.
    #[must_use]
    pub fn is_topic_of(&self, topic: &str, namespace: &str) -> bool {
        let of =
            |name: &String| self.topics.get(name)?.object.metadata.labels.as_ref()?.get(NAMESPACE).cloned();
        let claims = self.claims_of(topic);
        !claims.is_empty() && claims.iter().all(|name| of(name).as_deref() == Some(namespace))
    }

    /// What has become of a topic id.
    #[must_use]
    pub fn use_of(&self, id: Uuid) -> TopicIdUse {
        if self.ids.contains_key(&id) {
            return TopicIdUse::Taken;
        }
        if let Some(away) = self.chunks.deleted().get(id) {
            return TopicIdUse::Restorable {
                object: away.topic.object.clone(),
                topic: away.topic.name().to_owned(),
            };
        }
        let has_partitions = self.chunks.chunks_of(id).next().is_some();
        match (self.was_seen_to_go(id) || self.was_for_good(id), has_partitions) {
            (true, true) => TopicIdUse::Going,
            (true, false) => TopicIdUse::Deleted,
            (false, true) => TopicIdUse::Missing,
            (false, false) => TopicIdUse::Unknown,
        }
    }
}
