//! Keeps the previous settings of KafkaTopics whose spec is refused.

use std::{borrow::Cow, collections::BTreeMap, sync::Arc};

use kube::{ResourceExt as _, api::ObjectMeta};
use milena_crds::{
    KafkaTopic,
    accepted::{Accepted, TopicSettings},
};

use crate::{index::Index, metadata_cache::CachedMetadata, retention_guard::Revisions};

/// The KafkaTopics whose spec is not in effect.
#[derive(Default)]
pub(crate) struct RefusedTopics {
    /// The resources by name. A scale-up can make them acceptable.
    pub requested: BTreeMap<String, KafkaTopic>,
    /// The topics of the previous process, until the KafkaTopics are listed. They have the only copy of the
    /// previous settings if the operator was down when the spec changed.
    pub cached: Option<(Arc<CachedMetadata>, Revisions)>,
}

impl RefusedTopics {
    /// Returns the resource with the settings and the generation that are in effect.
    pub(crate) fn in_effect<'a>(
        &mut self,
        topic: &'a KafkaTopic,
        brokers: i32,
        index: &Index,
    ) -> Cow<'a, KafkaTopic> {
        let Some(kept) = topic.kept_settings(brokers, || self.previous_settings(topic, index)) else {
            return Cow::Borrowed(topic);
        };
        self.requested.insert(topic.name_any(), topic.clone());
        let mut topic = topic.clone();
        topic.metadata.generation = Some(kept.generation);
        (topic.spec.replicas, topic.spec.config) = (kept.spec.replicas, kept.spec.config);
        Cow::Owned(topic)
    }

    fn previous_settings(&self, topic: &KafkaTopic, index: &Index) -> Option<Accepted<TopicSettings>> {
        let id = topic.topic_id()?;
        let (uid, generation, settings) = match index.by_id(id) {
            Some((_, entry)) => (entry.uid, entry.generation, entry.settings),
            None => {
                let (metadata, revisions) = self.cached.as_ref()?;
                let (cached, revision) = (metadata.image.topic_by_id(id)?, revisions.get(&id)?);
                let settings = TopicSettings::new(cached.replicas, &cached.config);
                (revision.uid.clone(), Some(revision.generation), settings)
            }
        };
        Some(Accepted::new(&ObjectMeta { uid: Some(uid), generation, ..ObjectMeta::default() }, settings))
    }
}
