//! The controller's part in refusing a spec: KafkaTopics that keep their previous settings.

use std::sync::Arc;

use milena_crds::accepted::{ACCEPTED_SPEC, Accepted, Recorded as _, TopicSettings};
use milena_crds::configs::{Config, check_topic_config};
use milena_crds::schemas_topic::{self, DeletesSchemas};
use milena_crds::{KafkaTopic, names};
use milena_reasons::Reason;

use crate::cluster::Cluster;
use crate::controller::{Controller, Inputs};

impl Controller {
    /// Returns whether any partition lacks its KafkaTopic, as in the middle of a restore.
    #[must_use]
    pub fn has_partitions_without_topic(&self) -> bool {
        self.inputs.chunks.states().any(|(key, _)| !self.inputs.ids.contains_key(&key.topic_id))
    }

    /// Returns the KafkaTopics whose [`ACCEPTED_SPEC`] annotation must be set or removed, with its new value.
    pub fn accepted_specs_to_record(&self) -> impl Iterator<Item = (Arc<KafkaTopic>, Option<String>)> {
        self.inputs.kept_settings.iter().filter_map(|(name, kept)| {
            let object = self.inputs.topics.get(name)?;
            let wanted = kept.as_ref().and_then(|kept| object.annotation_for(kept));
            (annotation(object) != wanted.as_ref()).then(|| (Arc::clone(object), wanted))
        })
    }

    /// Reviews the refused KafkaTopics again, because the cluster may now have enough brokers.
    pub(crate) fn review_refused_topics(&mut self) {
        let refused = self.inputs.kept_settings.keys().filter_map(|name| self.inputs.topics.get(name));
        for object in refused.cloned().collect::<Vec<_>>() {
            self.apply_topic(object);
        }
    }
}

impl Inputs {
    /// Returns the message of a KafkaTopic's `Recorded` condition, which it has while its spec is refused.
    /// `reason` is the reason of its `Ready` condition.
    pub(crate) fn topic_digests(&self, name: &str, object: &KafkaTopic, reason: Reason) -> Option<String> {
        let kept = self.kept_settings.get(name).and_then(Option::as_ref);
        let is_refused = reason == Reason::TooFewBrokers
            || object.spec.replicas > Some(self.cluster.as_ref().map_or(0, Cluster::size))
            || reason != Reason::Ready && check_topic_config(&object.spec.config).is_err()
            || self.check_schemas_config(name, object, true).is_err();
        is_refused.then(|| object.digests(kept.and_then(|kept| object.annotation_for(kept)).as_deref()))
    }

    /// Refuses a config of the schema registry's topic that would delete schemas. A topic that had such a
    /// config before, here or in the cluster that it is copied from, keeps it.
    pub(crate) fn check_schemas_config(
        &self,
        name: &str,
        object: &KafkaTopic,
        has_partitions: bool,
    ) -> Result<(), DeletesSchemas> {
        let is_new = !has_partitions
            && object.is_local_schemas_topic()
            && object.topic_id() == object.own_id()
            && !object.metadata.annotations.iter().any(|all| all.contains_key(names::CREATED_BY))
            && self.cluster.as_ref().is_some_and(|cluster| cluster.has_registry);
        let before = self.topic_config(name).filter(|_| !is_new);
        schemas_topic::check_config(object.topic_name(), before, &object.spec.config)
    }

    /// Returns the config in effect for the KafkaTopic `name`.
    pub(crate) fn topic_config(&self, name: &str) -> Option<&Config> {
        let requested = &self.topics.get(name)?.spec.config;
        Some(
            self.kept_settings.get(name).and_then(Option::as_ref).map_or(requested, |kept| &kept.spec.config),
        )
    }

    /// Accepts or refuses the spec of a KafkaTopic. Call this before the cached version is replaced.
    pub(crate) fn review_topic(&mut self, name: &str, object: &KafkaTopic) {
        let before = self.kept_settings.remove(name).flatten();
        let previous = || {
            let known = self.topics.get(name)?;
            Some(Accepted::new(&known.metadata, TopicSettings::new(known.spec.replicas, &known.spec.config)))
        };
        let brokers = self.cluster.as_ref().map_or(0, Cluster::size);
        let kept = object.kept_settings(brokers, || before.or_else(previous));
        if kept.is_some() || annotation(object).is_some() {
            self.kept_settings.insert(name.to_owned(), kept);
        }
    }
}

fn annotation(topic: &KafkaTopic) -> Option<&String> {
    topic.metadata.annotations.as_ref()?.get(ACCEPTED_SPEC)
}
