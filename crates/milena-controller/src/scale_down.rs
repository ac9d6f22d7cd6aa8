//! Scale-downs to fewer brokers than topics have replicas.
//!
//! Such a scale-down is refused. A confirmation lets it lower the internal topics and the topics without
//! `spec.replicas`: the drain drops their surplus replicas in ordinary reassignments (safety rule 14). Nothing records
//! the lower factor, so the topics rise to the default again when the cluster grows.

use std::collections::BTreeSet;

use milena_crds::KafkaTopic;
use milena_crds::configs::internal_replication_factor_key;
use milena_crds::topic::requests::plain;
use uuid::Uuid;

use crate::cluster::Cluster;
use crate::cluster_view::ClusterView;
use crate::controller::Controller;

/// The topics that keep brokers from being drained or removed, by remedy. All but the paused topics have more
/// replicas than brokers remain.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct BlockingTopics {
    /// Number of brokers that would hold partitions.
    pub staying: usize,
    /// KafkaTopics that a confirmation would lower.
    pub unconfirmed: BTreeSet<String>,
    /// KafkaTopics that a confirmation does not lower, because their `spec.replicas` is too high.
    pub explicit: BTreeSet<String>,
    /// Other KafkaTopics that are too wide, such as all those in a drain that cannot be confirmed.
    pub too_wide: BTreeSet<String>,
    /// IDs of topics whose KafkaTopic is missing.
    pub missing: BTreeSet<String>,
    /// Paused KafkaTopics.
    pub paused: BTreeSet<String>,
}

impl Cluster {
    /// Returns the number of brokers, if the user has confirmed a scale-down to exactly that number.
    pub(crate) fn confirmed_size(&self) -> Option<i32> {
        let confirmed = plain(self.scale_down_confirmation.as_deref()?).parse().ok()?;
        (confirmed == self.size()).then_some(confirmed)
    }

    /// Returns whether a confirmation can have an effect. It cannot while `milena.dev/empty-brokers` names a broker
    /// that stays in the cluster, because then fewer brokers hold replicas than the user has confirmed.
    fn accepts_confirmation(&self) -> bool {
        self.size() > 0 && !self.leaving.iter().any(|id| self.wants(*id))
    }

    /// Returns whether a confirmation may lower a topic. It may lower topics without `spec.replicas`. It may also
    /// lower internal topics, because brokers set their `spec.replicas` when they create them.
    fn may_lower(&self, object: &KafkaTopic) -> bool {
        let is_internal = internal_replication_factor_key(object.topic_name()).is_some();
        self.accepts_confirmation() && (object.spec.replicas.is_none() || is_internal)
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

    /// Sorts the topics that are too wide by their remedy, and looks up the names of all topics.
    fn blocking_topics(&self, too_wide: &BTreeSet<Uuid>, paused: &BTreeSet<Uuid>) -> BlockingTopics {
        let names = |topic: &Uuid| self.ids.get(topic).into_iter().flatten().cloned();
        let mut blocking = BlockingTopics {
            staying: self.cluster.eligible_brokers().count(),
            paused: paused.iter().flat_map(names).collect(),
            ..BlockingTopics::default()
        };
        for topic in too_wide {
            let Some(object) = self.owners(*topic).next() else {
                blocking.missing.insert(topic.to_string());
                continue;
            };
            let list = if self.cluster.lowered_replicas(object).is_some() {
                continue;
            } else if self.cluster.may_lower(object) {
                &mut blocking.unconfirmed
            } else if self.cluster.accepts_confirmation() && object.spec.replicas > Some(self.cluster.size())
            {
                &mut blocking.explicit
            } else {
                &mut blocking.too_wide
            };
            list.extend(names(topic));
        }
        blocking
    }
}

impl Controller {
    /// Returns the topics that could not move off the brokers that `requested` lacks.
    #[must_use]
    pub fn scale_down_blockers(&self, requested: &Cluster) -> BlockingTopics {
        let view = self.inputs.view(requested);
        let staying = requested.eligible_brokers().count();
        let mut too_wide = BTreeSet::new();
        let mut paused = BTreeSet::new();
        for (key, state) in self.inputs.chunks.states() {
            let target = state.target();
            if target.iter().all(|id| requested.wants(*id)) {
                continue;
            }
            if view.is_paused(key.topic_id) {
                paused.insert(key.topic_id);
            } else if target.len() > staying {
                too_wide.insert(key.topic_id);
            }
        }
        view.blocking_topics(&too_wide, &paused)
    }

    /// Returns the topics that block the running drain.
    pub(crate) fn drain_blockers(&self) -> BlockingTopics {
        let Some(cluster) = &self.inputs.cluster else { return BlockingTopics::default() };
        let blockers = &self.planner.placer.reassignments.blockers;
        self.inputs.view(cluster).blocking_topics(&blockers.too_wide, &blockers.paused)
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
