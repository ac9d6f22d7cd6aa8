//! The last accepted spec of a resource, which stays in effect while a newer spec is refused or waiting.
//!
//! The operator records it in an annotation, so that brokers get it together with the resource and backups
//! include it. Readers also remember it, because `kubectl replace` removes annotations, and an exported
//! manifest brings back old ones.

use std::collections::BTreeMap;

use k8s_openapi::apimachinery::pkg::apis::meta::v1::{Condition, LabelSelectorRequirement, ObjectMeta};
use kube::core::Selector;
use milena_reasons::condition_type;
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};

use crate::namespaces::{NamespaceRights, Namespaces};
use crate::settings::{Config, check_topic_config};
use crate::{KafkaCluster, KafkaClusterSpec, KafkaConnect, KafkaConnectSpec, KafkaTopic};

/// Annotation with an [`Accepted`] spec in JSON. Only the operator writes it.
pub const ACCEPTED_SPEC: &str = "milena.dev/accepted-spec";
/// Annotation of a KafkaCluster: the accepted [`BrokerConfigs`] after a change through the Kafka protocol,
/// until the operator moves them to [`ACCEPTED_SPEC`]. It is separate because brokers may change nothing else.
pub const ACCEPTED_CONFIG: &str = "milena.dev/accepted-config";
/// Type of the condition that is present while the accepted spec is not the resource's current generation.
pub const CONDITION: &str = condition_type::ACCEPTED;
/// Maximum size of either annotation. They share 256 KiB with kubectl's copy of the manifest.
const MAX_BYTES: usize = 64 * 1024;

/// An accepted spec, or a part of it.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Accepted<S> {
    name: String,
    uid: String,
    /// The resource's generation at the time. It rises whenever the accepted configs change, because brokers
    /// take any other change for a restore (safety rule 25).
    pub generation: i64,
    /// The spec.
    pub spec: S,
}

impl<S: Serialize + DeserializeOwned> Accepted<S> {
    /// Accepts `spec` for the current generation of a resource.
    pub fn new(metadata: &ObjectMeta, spec: S) -> Self {
        Self {
            name: metadata.name.clone().unwrap_or_default(),
            uid: metadata.uid.clone().unwrap_or_default(),
            generation: metadata.generation.unwrap_or_default(),
            spec,
        }
    }

    /// Returns the value of the annotation, or `None` if it would be too large.
    pub fn to_annotation(&self) -> Option<String> {
        serde_json::to_string(self).ok().filter(|text| text.len() <= MAX_BYTES)
    }

    /// Parses an annotation, unless it was copied from a resource with another name.
    fn read(metadata: &ObjectMeta, annotation: &str) -> Option<Self> {
        let stored: Self = serde_json::from_str(metadata.annotations.as_ref()?.get(annotation)?).ok()?;
        let mut read = Self::new(metadata, stored.spec);
        // A restored resource has a new UID, and its generations start again.
        read.generation = if stored.uid == read.uid { stored.generation.min(read.generation) } else { 1 };
        (stored.name == read.name).then_some(read)
    }

    /// Returns the newer spec, but never a remembered spec of a deleted resource or from before an etcd restore.
    fn newest(metadata: &ObjectMeta, stored: Option<Self>, remembered: Option<Self>) -> Option<Self> {
        let applies = |known: &Self| {
            metadata.uid.as_ref() == Some(&known.uid) && Some(known.generation) <= metadata.generation
        };
        remembered.filter(applies).into_iter().chain(stored).max_by_key(|accepted| accepted.generation)
    }

    /// Returns whether an operator has applied a later spec without recording it, as after a downgrade.
    fn is_superseded(&self, observed_generation: Option<i64>, conditions: &[Condition]) -> bool {
        observed_generation > Some(self.generation) && conditions.iter().all(|it| it.type_ != CONDITION)
    }
}

/// The parts of an accepted KafkaCluster that Kafka's tools change.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
#[non_exhaustive]
pub struct BrokerConfigs {
    /// `spec.config`.
    pub config: Config,
    /// `spec.configByBroker`.
    pub config_by_broker: BTreeMap<String, Config>,
}

impl Accepted<KafkaClusterSpec> {
    /// Returns the broker configs as the next generation, to be changed and stored in [`ACCEPTED_CONFIG`].
    #[must_use]
    pub fn next_configs(self) -> Accepted<BrokerConfigs> {
        let Self { name, uid, generation, spec: KafkaClusterSpec { config, config_by_broker, .. } } = self;
        let spec = BrokerConfigs { config, config_by_broker };
        Accepted { name, uid, generation: generation.saturating_add(1), spec }
    }
}

impl KafkaCluster {
    /// Returns the last accepted spec. `remembered` is the result of the previous call.
    #[must_use]
    pub fn accepted(
        &self,
        remembered: Option<Accepted<KafkaClusterSpec>>,
    ) -> Option<Accepted<KafkaClusterSpec>> {
        let mut stored = Accepted::<KafkaClusterSpec>::read(&self.metadata, ACCEPTED_SPEC);
        if let Some(stored) = &mut stored
            && let Some(altered) = Accepted::<BrokerConfigs>::read(&self.metadata, ACCEPTED_CONFIG)
            && altered.generation >= stored.generation
        {
            stored.generation = altered.generation;
            stored.spec.config = altered.spec.config;
            stored.spec.config_by_broker = altered.spec.config_by_broker;
        }
        Accepted::newest(&self.metadata, stored, remembered).filter(|accepted| {
            self.status
                .as_ref()
                .is_none_or(|it| !accepted.is_superseded(it.observed_generation, &it.conditions))
        })
    }

    /// Returns the spec without quotas and group configs. Like ACLs, they concern individual clients and take
    /// effect without the operator.
    #[must_use]
    pub fn spec_to_accept(&self) -> KafkaClusterSpec {
        KafkaClusterSpec { quotas: None, config_by_group: BTreeMap::new(), ..self.spec.clone() }
    }

    /// Returns the resource with the spec that is in effect: the accepted spec, without the permissions that
    /// the current spec revokes. Until a spec has been accepted, that is the current spec.
    #[must_use]
    pub fn in_effect(&self, accepted: Option<&Accepted<KafkaClusterSpec>>) -> Self {
        let mut cluster = self.clone();
        let Some(accepted) = accepted else { return cluster };
        let requested = std::mem::replace(&mut cluster.spec, accepted.spec.clone());
        let spec = &mut cluster.spec;
        (spec.quotas, spec.config_by_group) = (requested.quotas, requested.config_by_group);
        if let Some(mut authorization) = requested.authorization {
            if let Some(before) = &spec.authorization {
                authorization.super_users.retain(|user| before.super_users.contains(user));
            }
            // ZooKeeper clients would bypass authorization.
            (spec.authorization, spec.zookeeper) = (Some(authorization), None);
        }
        spec.namespaces = spec.namespaces.take().zip(requested.namespaces).map(|(a, b)| intersect(a, b));
        cluster
    }
}

/// Returns the namespaces and permissions that both specs allow. An invalid selector revokes nothing.
fn intersect(mut accepted: Namespaces, requested: Namespaces) -> Namespaces {
    if requested.rights == NamespaceRights::Own {
        accepted.rights = NamespaceRights::Own;
    }
    let selector = requested.selector;
    if selector != accepted.selector && Selector::try_from(selector.clone()).is_ok() {
        let labels = selector.match_labels.into_iter().flatten().map(|(key, value)| {
            LabelSelectorRequirement { key, operator: "In".to_owned(), values: Some(vec![value]) }
        });
        let requirements = labels.chain(selector.match_expressions.into_iter().flatten());
        accepted.selector.match_expressions.get_or_insert_default().extend(requirements);
    }
    accepted
}

impl KafkaConnect {
    /// Returns the last accepted spec. `remembered` is the result of the previous call.
    #[must_use]
    pub fn accepted(
        &self,
        remembered: Option<Accepted<KafkaConnectSpec>>,
    ) -> Option<Accepted<KafkaConnectSpec>> {
        let stored = Accepted::read(&self.metadata, ACCEPTED_SPEC);
        Accepted::newest(&self.metadata, stored, remembered).filter(|accepted| {
            self.status
                .as_ref()
                .is_none_or(|it| !accepted.is_superseded(it.observed_generation, &it.conditions))
        })
    }

    /// Returns the resource with the spec that is in effect: the accepted spec, with the current ACLs, and
    /// without the network peers that the current spec removes.
    #[must_use]
    pub fn in_effect(&self, accepted: Option<&Accepted<KafkaConnectSpec>>) -> Self {
        let mut connect = self.clone();
        let Some(accepted) = accepted else { return connect };
        let requested = std::mem::replace(&mut connect.spec, accepted.spec.clone());
        connect.spec.acls = requested.acls.or(connect.spec.acls);
        apply_removals(&mut connect.spec.network_policy_peers, &requested.network_policy_peers);
        connect
    }
}

/// Removes the entries that `requested` lacks, unless it also adds any. A replaced entry is not a revocation,
/// and removing it before its replacement is accepted would lock clients out.
pub fn apply_removals<T: PartialEq>(accepted: &mut Vec<T>, requested: &[T]) {
    if requested.iter().all(|entry| accepted.contains(entry)) {
        accepted.retain(|entry| requested.contains(entry));
    }
}

/// The parts of a KafkaTopic's spec that brokers read.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub struct TopicSettings {
    /// `spec.replicas`.
    pub replicas: Option<i32>,
    /// `spec.config`.
    pub config: Config,
}

impl TopicSettings {
    /// Copies the two fields.
    #[must_use]
    pub fn new(replicas: Option<i32>, config: &Config) -> Self {
        Self { replicas, config: config.clone() }
    }
}

impl KafkaTopic {
    /// Returns the settings that stay in effect if the spec is refused, because its config is invalid or it
    /// raises the replication factor above `brokers`. `previous` returns the settings in effect so far.
    ///
    /// Brokers and the operator each decide this, so a valid change costs no write. The operator sets
    /// [`ACCEPTED_SPEC`] only while the spec is refused.
    pub fn kept_settings(
        &self,
        brokers: i32,
        previous: impl FnOnce() -> Option<Accepted<TopicSettings>>,
    ) -> Option<Accepted<TopicSettings>> {
        let is_valid = check_topic_config(&self.spec.config).is_ok();
        if is_valid && self.spec.replicas <= Some(brokers) {
            return None;
        }
        let exists = self.status.as_ref().is_some_and(|status| status.partitions > 0);
        let stored = Accepted::read(&self.metadata, ACCEPTED_SPEC);
        let kept = Accepted::newest(&self.metadata, stored, previous().filter(|_| exists))?;
        let is_refused = !is_valid || self.spec.replicas > kept.spec.replicas;
        (is_refused && check_topic_config(&kept.spec.config).is_ok()).then_some(kept)
    }
}

#[cfg(test)]
mod tests;
