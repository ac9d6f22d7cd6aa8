//! The controller's changes to the spec of a KafkaTopic.
//!
//! `spec.replicas` is the only record of whether a topic's replication factor was chosen or follows the default, and
//! earlier releases obey it too. So the controller removes it from an internal topic whose default has risen or that a
//! scale-down lowers, and sets it if a user assigns fewer replicas than the default.

use std::collections::{BTreeMap, BTreeSet};

use milena_crds::configs::{broker_setting, internal_min_in_sync_key, internal_replication_factor_key};
use milena_crds::moves::Moves;
use milena_crds::own_replicas::OwnReplicas;
use milena_crds::{KafkaTopic, names};
use serde_json::{Value, json};

use crate::chunks::StoredPartition;
use crate::cluster_view::ClusterView;

const MIN_IN_SYNC: &str = "min.insync.replicas";

/// Values to set or, if `None`, to remove.
type Changes = BTreeMap<&'static str, Option<String>>;

/// A change to a KafkaTopic. After a failed write, call
/// [`Controller::annotation_removal_done`](crate::Controller::annotation_removal_done) to have it planned again.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct TopicEdit {
    /// Name of the KafkaTopic.
    pub name: String,
    /// The `resourceVersion` that the change is based on.
    version: Option<String>,
    /// The new `spec.replicas`.
    pub(crate) replicas: Option<i32>,
    config: Changes,
    annotations: Changes,
}

impl TopicEdit {
    fn new(name: &str, object: &KafkaTopic) -> Self {
        Self {
            name: name.to_owned(),
            version: object.metadata.resource_version.clone(),
            replicas: object.spec.replicas,
            config: Changes::new(),
            annotations: Changes::new(),
        }
    }

    /// Returns whether the change affects the number of replicas that any partition of `object` should have.
    pub(crate) fn changes_factor(&self, object: &KafkaTopic) -> bool {
        self.replicas != object.spec.replicas || self.annotations.contains_key(names::OWN_REPLICAS)
    }

    /// Returns the change as a JSON merge patch, which fails if the KafkaTopic has changed since.
    #[must_use]
    pub fn merge_patch(&self) -> Value {
        let spec = match self.config.is_empty() {
            true => json!({ "replicas": self.replicas }),
            false => json!({ "replicas": self.replicas, "config": self.config }),
        };
        json!({ "metadata": { "resourceVersion": self.version, "annotations": self.annotations }, "spec": spec })
    }

    /// Applies the change to a local copy of the KafkaTopic.
    pub fn apply(&self, object: &mut KafkaTopic) {
        object.spec.replicas = self.replicas;
        apply_changes(&self.config, &mut object.spec.config);
        apply_changes(&self.annotations, object.metadata.annotations.get_or_insert_default());
    }
}

fn apply_changes<V: From<String>>(changes: &Changes, map: &mut BTreeMap<String, V>) {
    for (key, value) in changes {
        match value {
            Some(value) => map.insert((*key).to_owned(), value.clone().into()),
            None => map.remove(*key),
        };
    }
}

fn annotation<'a>(object: &'a KafkaTopic, name: &str) -> Option<&'a str> {
    object.metadata.annotations.as_ref()?.get(name).map(String::as_str)
}

impl ClusterView<'_> {
    /// Returns the change that a KafkaTopic needs, if any.
    pub(crate) fn edit_topic(
        &self,
        name: &str,
        object: &KafkaTopic,
        found: &[StoredPartition],
    ) -> Option<TopicEdit> {
        // A standalone cluster does not know its size before its brokers have registered.
        if found.is_empty() || self.brokers.is_empty() || self.cluster.are_moves_paused(object) {
            return None;
        }
        self.release_factor(name, object)
            .or_else(|| self.follow_default(name, object))
            .or_else(|| self.keep_assigned_factor(name, object, found))
            .or_else(|| self.exempt_reassigned(name, object, found))
    }

    /// Removes `spec.replicas` from an internal topic that a confirmed scale-down lowers.
    fn release_factor(&self, name: &str, object: &KafkaTopic) -> Option<TopicEdit> {
        if !self.cluster.releases_factor(object) {
            return None;
        }
        let config = self.replace_generated_min_in_sync(object, self.cluster.size()).unwrap_or_default();
        Some(TopicEdit { replicas: None, config, ..TopicEdit::new(name, object) })
    }

    /// Exempts reassigned partitions from a `spec.replicas` that [`Self::keep_assigned_factor`] has set. The user has
    /// not chosen that factor, so it must not undo a later reassignment. That ends when the user changes the factor.
    fn exempt_reassigned(
        &self,
        name: &str,
        object: &KafkaTopic,
        found: &[StoredPartition],
    ) -> Option<TopicEdit> {
        let factor = annotation(object, names::ASSIGNED_REPLICAS)?.parse().ok()?;
        if object.spec.replicas != Some(factor) {
            let annotations = [(names::ASSIGNED_REPLICAS, None)].into();
            return Some(TopicEdit { annotations, ..TopicEdit::new(name, object) });
        }
        let Moves(mut requested) = annotation(object, names::REASSIGN)?.parse().ok()?;
        requested.retain(|_, target| target.iter().all(|id| self.brokers.contains_key(id)));
        let moves = Moves(found.iter().filter_map(|it| requested.remove_entry(&it.partition)).collect());
        let before = OwnReplicas::of(object.metadata.annotations.as_ref(), factor);
        let own = before.clone().with(&moves);
        (own != before).then(|| TopicEdit {
            annotations: [(names::OWN_REPLICAS, own.text())].into(),
            ..TopicEdit::new(name, object)
        })
    }

    /// Records an internal topic's default factor, and removes a lower `spec.replicas` if the default has risen. A
    /// factor that a user sets afterward, as before a scale-down, stays until the default rises again.
    fn follow_default(&self, name: &str, object: &KafkaTopic) -> Option<TopicEdit> {
        internal_replication_factor_key(object.topic_name())?;
        let default = i32::try_from(self.cluster.default_replicas(object.topic_name())).ok()?;
        let recorded = annotation(object, names::DEFAULT_REPLICAS).and_then(|text| text.parse().ok());
        if default == recorded.unwrap_or(1) {
            return None;
        }
        let mut edit = TopicEdit::new(name, object);
        edit.annotations.insert(names::DEFAULT_REPLICAS, (default > 1).then(|| default.to_string()));
        // A topic that was just created with a manual assignment has the replicas that its creator chose.
        if Some(default) > recorded && annotation(object, names::ASSIGN).is_none() {
            edit.replicas = edit.replicas.filter(|replicas| *replicas >= default);
        }
        if let Some(replicas) = object.spec.replicas {
            edit.config = self.replace_generated_min_in_sync(object, replicas).unwrap_or_default();
        }
        Some(edit)
    }

    /// Replaces a `min.insync.replicas` that was generated from the broker config, if it requires all `replicas`. It
    /// would stay 1 with 3 replicas, or block writes while one of 2 brokers restarts.
    fn replace_generated_min_in_sync(&self, object: &KafkaTopic, replicas: i32) -> Option<Changes> {
        let key = internal_min_in_sync_key(object.topic_name())?;
        let parse = |text: &str| text.trim().parse::<i32>().ok();
        let configured = self.cluster.config.get(key).and_then(|value| parse(value.as_str()));
        let uncapped = configured.or_else(|| parse(broker_setting(key)?.default?))?;
        let current = parse(object.spec.config.get(MIN_IN_SYNC)?.as_str())?;
        ((replicas..=uncapped).contains(&current) && configured != Some(current))
            .then(|| [(MIN_IN_SYNC, configured.map(|value| value.to_string()))].into())
    }

    /// Sets `spec.replicas` if a manual assignment leaves partitions with fewer replicas than the default, so that
    /// they are not raised again.
    fn keep_assigned_factor(
        &self,
        name: &str,
        object: &KafkaTopic,
        found: &[StoredPartition],
    ) -> Option<TopicEdit> {
        let moves =
            |name| annotation(object, name).and_then(|text| text.parse::<Moves>().ok()).unwrap_or_default().0;
        let (mut reassigned, assigned) = (moves(names::REASSIGN), moves(names::ASSIGN));
        if object.spec.replicas.is_some() || reassigned.is_empty() && assigned.is_empty() {
            return None;
        }
        // A reassignment that will be refused must not lower the factor.
        reassigned.retain(|_, target| target.iter().all(|id| self.brokers.contains_key(id)));
        let default = self.cluster.default_replicas(object.topic_name());
        let (mut counts, mut lowered) = (BTreeMap::new(), BTreeSet::new());
        for StoredPartition { partition, state, .. } in found {
            let state = state.as_ref()?;
            let target = reassigned.remove(partition).unwrap_or_else(|| state.target());
            let is_chosen = target.len() < state.original().len() && target != state.target()
                || assigned.get(partition) == Some(&target);
            lowered.extend((is_chosen && target.len() < default).then_some(*partition));
            counts.insert(*partition, target.len());
        }
        let first = *counts.get(lowered.first()?)?;
        let factor = if counts.values().all(|count| *count == first) { first } else { default };
        counts.retain(|partition, count| *count > factor || *count < factor && lowered.contains(partition));
        let own =
            OwnReplicas { asked: i32::try_from(factor).ok()?, partitions: counts.into_keys().collect() };
        let annotations =
            [(names::OWN_REPLICAS, own.text()), (names::ASSIGNED_REPLICAS, Some(factor.to_string()))].into();
        Some(TopicEdit { replicas: Some(own.asked), annotations, ..TopicEdit::new(name, object) })
    }
}
