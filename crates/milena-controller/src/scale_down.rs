//! Scale-downs to fewer brokers than topics have replicas.
//!
//! Such a scale-down is refused, unless the user confirms it and the topics name no replication factor. The drain
//! then drops the surplus replicas in ordinary reassignments (safety rule 14). Nothing records the lower factor, so
//! the topics rise again when the cluster grows.

use std::collections::BTreeSet;

use milena_crds::KafkaTopic;
use milena_crds::configs::internal_replication_factor_key;
use milena_crds::topic::requests::plain;
use uuid::Uuid;

use crate::cluster::Cluster;
use crate::cluster_view::ClusterView;
use crate::controller::Controller;

/// The KafkaTopics that keep brokers from being removed.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct ScaleDownBlockers {
    /// Number of brokers that would hold partitions.
    pub staying: usize,
    /// Topics that have more replicas than that, and that only an edit can lower.
    pub too_wide: BTreeSet<String>,
    /// Topics that have more replicas than that, and that a confirmation would lower.
    pub unconfirmed: BTreeSet<String>,
    /// Paused topics.
    pub paused: BTreeSet<String>,
}

impl Cluster {
    /// Returns the number of brokers, if the user has confirmed a scale-down to exactly that number.
    pub(crate) fn confirmed_size(&self) -> Option<i32> {
        let confirmed = plain(self.scale_down_confirmation.as_deref()?).parse().ok()?;
        (confirmed == self.size()).then_some(confirmed)
    }

    /// Returns whether a confirmation applies to a topic. Brokers set `spec.replicas` of the internal topics, so it
    /// is no user's choice there. While a remaining broker is drained, the confirmed number would still be too high.
    fn may_lower(&self, object: &KafkaTopic) -> bool {
        let is_internal = internal_replication_factor_key(object.topic_name()).is_some();
        (object.spec.replicas.is_none() || is_internal)
            && self.size() > 0
            && !self.leaving.iter().any(|id| self.wants(*id))
    }

    /// Returns the replica count to which the confirmed scale-down lowers a topic.
    fn lowered_replicas(&self, object: &KafkaTopic) -> Option<usize> {
        let size = usize::try_from(self.confirmed_size()?).ok()?;
        self.may_lower(object).then_some(size)
    }

    /// Returns whether the confirmed scale-down must remove an internal topic's `spec.replicas`.
    pub(crate) fn releases_factor(&self, object: &KafkaTopic) -> bool {
        self.lowered_replicas(object).is_some() && object.spec.replicas > Some(self.size())
    }
}

impl ClusterView<'_> {
    /// Returns the replica count to which the confirmed scale-down lowers a topic's partitions, if it does.
    pub(crate) fn lowered_replicas(&self, topic: Uuid) -> Option<usize> {
        self.cluster.lowered_replicas(self.owners(topic).next()?)
    }

    /// Returns whether a confirmation would lower a topic, but has not been given.
    pub(crate) fn awaits_confirmation(&self, topic: Uuid) -> bool {
        self.cluster.confirmed_size().is_none()
            && self.owners(topic).next().is_some_and(|object| self.cluster.may_lower(object))
    }
}

impl Controller {
    /// Returns the topics that could not move off the brokers that `requested` lacks.
    #[must_use]
    pub fn scale_down_blockers(&self, requested: &Cluster) -> ScaleDownBlockers {
        let view = self.inputs.view(requested);
        let staying = requested.eligible_brokers().count();
        let mut blockers = ScaleDownBlockers { staying, ..ScaleDownBlockers::default() };
        for (key, state) in self.inputs.chunks.states() {
            let target = state.target();
            if target.iter().all(|id| requested.wants(*id)) {
                continue;
            }
            let list = if view.is_paused(key.topic_id) {
                &mut blockers.paused
            } else if target.len() <= staying || view.lowered_replicas(key.topic_id).is_some() {
                continue;
            } else if view.awaits_confirmation(key.topic_id) {
                &mut blockers.unconfirmed
            } else {
                &mut blockers.too_wide
            };
            list.extend(self.inputs.ids.get(&key.topic_id).into_iter().flatten().cloned());
        }
        blockers
    }

    /// Returns the number of topics that block the running drain, and that a confirmation would lower.
    pub(crate) fn count_unconfirmed_topics(&self) -> usize {
        let Some(cluster) = &self.inputs.cluster else { return 0 };
        let view = self.inputs.view(cluster);
        let too_wide = &self.planner.placer.reassignments.blockers.too_wide;
        too_wide.iter().filter(|topic| view.awaits_confirmation(**topic)).count()
    }

    /// Returns the value of the annotation that confirms a scale-down, once no replica is left on a removed broker.
    /// The caller must then record the value as carried out, so that it lowers nothing again.
    #[must_use]
    pub fn completed_scale_down(&self) -> Option<&str> {
        let cluster = self.inputs.cluster.as_ref()?;
        cluster.confirmed_size()?;
        let chunks = &self.inputs.chunks;
        let has_partitions = |id| chunks.chunks_of(id).next().is_some();
        let awaits_edit = |object: &KafkaTopic| {
            cluster.releases_factor(object) && object.topic_id().is_some_and(has_partitions)
        };
        if cluster.paused
            || chunks.brokers_in_use().iter().any(|id| !cluster.wants(*id))
            || self.inputs.topics.values().any(|object| awaits_edit(object))
        {
            return None;
        }
        cluster.scale_down_confirmation.as_deref()
    }
}
