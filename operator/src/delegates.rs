//! Delegates: objects in a cluster's namespace that represent an *original*, which is a KafkaTopic or
//! KafkaUser in another namespace.

pub(crate) mod registry;

use std::fmt::Debug;
use std::sync::Arc;

use k8s_openapi::NamespaceResourceScope;
use k8s_openapi::apimachinery::pkg::apis::meta::v1::Condition;
use kube::{Resource, ResourceExt as _};
use milena_crds::namespaces::{self, DELEGATE_OF};
use milena_crds::{KafkaTopic, KafkaTopicSpec, KafkaUser, names};
use milena_reasons::condition_type::READY;
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};

use crate::watch::{ObjectName, name_of};
use registry::{KindCache, KindCaches};

/// The component label of the connection Secret in an original KafkaUser's namespace.
pub(crate) const CONNECTION_COMPONENT: &str = "connection";

/// A resource kind that can live in a different namespace than its cluster: KafkaTopic or KafkaUser.
pub(crate) trait Kind:
    Resource<DynamicType = (), Scope = NamespaceResourceScope>
    + Clone
    + Debug
    + Serialize
    + DeserializeOwned
    + Send
    + Sync
    + 'static
{
    /// Returns the object's cluster, in the format of `spec.cluster`.
    fn cluster(&self) -> &str;
    /// Returns the name of the topic or user in Kafka.
    fn kafka_name(&self) -> String;
    /// Returns the status conditions.
    fn conditions(&self) -> &[Condition];
    /// Returns the cache for this kind.
    fn of_kind(caches: &mut KindCaches) -> &mut KindCache<Self>;

    /// Returns the `Ready` condition, unless it was set for an earlier `metadata.generation` of the object.
    fn ready(&self) -> Option<&Condition> {
        let ready = self.conditions().iter().find(|condition| condition.type_ == READY);
        ready.filter(|ready| ready.observed_generation == self.meta().generation)
    }

    /// Returns whether the object is paused or terminating. Its spec changes are then not copied to its
    /// delegate in the cluster's namespace.
    fn is_paused_or_deleting(&self) -> bool {
        self.annotations().get(names::PAUSED).is_some_and(|value| value == "true")
            || self.meta().deletion_timestamp.is_some()
    }
}

impl Kind for KafkaTopic {
    fn cluster(&self) -> &str {
        self.cluster_name()
    }

    fn kafka_name(&self) -> String {
        self.topic_name().to_owned()
    }

    fn conditions(&self) -> &[Condition] {
        self.status.as_ref().map_or(&[], |status| &status.conditions)
    }

    fn of_kind(caches: &mut KindCaches) -> &mut KindCache<Self> {
        &mut caches.topics
    }
}

impl Kind for KafkaUser {
    fn cluster(&self) -> &str {
        self.cluster_name()
    }

    fn kafka_name(&self) -> String {
        self.user_name()
    }

    fn conditions(&self) -> &[Condition] {
        self.status.as_ref().map_or(&[], |status| &status.conditions)
    }

    fn of_kind(caches: &mut KindCaches) -> &mut KindCache<Self> {
        &mut caches.users
    }
}

/// An object in the cluster's namespace that represents a KafkaTopic or KafkaUser of another namespace (its
/// original).
#[derive(Debug)]
pub(crate) struct Delegate<K> {
    /// The delegate object.
    pub object: K,
    /// Namespace and name of the KafkaTopic or KafkaUser that the delegate represents.
    pub of: ObjectName,
    /// What the delegate's annotation records about the object that it represents.
    pub record: DelegateRecord,
}

/// What the operator records about the KafkaTopic or KafkaUser that a delegate represents. It is stored as
/// JSON in the delegate's annotation [`namespaces::ORIGINAL`].
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub(crate) struct DelegateRecord {
    /// Namespace and name of the original, the KafkaTopic or KafkaUser that the delegate represents.
    pub of: ObjectName,
    /// UID of the object that the delegate represents.
    pub uid: String,
    /// The delegate's own UID. It is set only if the delegate must be deleted together with the KafkaTopic or
    /// KafkaUser that it represents.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub delegate_uid: Option<String>,
    /// The spec that the delegate and the KafkaTopic that it represents had when they were last synchronized.
    /// Comparing both with it shows which of them has changed a field since (a three-way merge).
    #[serde(skip_serializing_if = "Option::is_none")]
    pub agreed: Option<KafkaTopicSpec>,
    /// Whether the user was ever issued a client certificate. A certificate cannot be revoked, so the user
    /// name must then stay reserved even after the KafkaUser is deleted.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub has_certificate: bool,
}

impl DelegateRecord {
    /// Returns the initial record for a new delegate of `original`, a KafkaTopic or KafkaUser in another
    /// namespace.
    pub(crate) fn of(original: &impl Resource) -> Self {
        Self { of: name_of(original), uid: original.uid().unwrap_or_default(), ..Self::default() }
    }

    /// Serializes the record as the value of the delegate's annotation.
    pub(crate) fn text(&self) -> String {
        serde_json::to_string(self).unwrap_or_default()
    }
}

/// Returns the namespace and name of the object that a delegate represents, from the delegate's annotation.
pub(crate) fn original_of(object: &impl Resource) -> Option<ObjectName> {
    let (namespace, name) = namespaces::split(object.annotations().get(DELEGATE_OF)?)?;
    Some((namespace.to_owned(), name.to_owned()))
}

impl<K: Kind> Delegate<K> {
    /// Returns None if the object is not a delegate.
    pub(crate) fn read(object: &K) -> Option<Arc<Self>> {
        let of = original_of(object)?;
        let text = object.annotations().get(namespaces::ORIGINAL);
        let mut record: DelegateRecord =
            text.and_then(|text| serde_json::from_str(text).ok()).unwrap_or_default();
        if record.of != of {
            // The delegate now represents another KafkaTopic or KafkaUser, so the record in its annotation is
            // obsolete.
            record = DelegateRecord { has_certificate: record.has_certificate, ..DelegateRecord::default() };
        }
        Some(Arc::new(Self { object: object.clone(), of, record }))
    }

    /// Returns whether this delegate must be deleted when its original (the KafkaTopic or KafkaUser that it
    /// represents) is missing, even if no operator saw the original being deleted.
    ///
    /// Returns false for a delegate that was restored from a backup, as its new UID shows. Its original may
    /// be missing only because it has not been restored yet.
    pub(crate) fn is_bound(&self) -> bool {
        self.record.delegate_uid.is_some() && self.record.delegate_uid == self.object.uid()
    }

    /// Returns the content for the delegate's annotation, with `delegate_uid` cleared. Once that is written,
    /// deleting the KafkaTopic or KafkaUser in the application's namespace no longer deletes the delegate.
    pub(crate) fn unbound(&self) -> DelegateRecord {
        DelegateRecord { delegate_uid: None, ..self.record.clone() }
    }
}

/// Returns the name of a new delegate, such as `shop.orders--1a2b3c4d`. No user or broker would choose this
/// name for the same topic or user, so a `kubectl apply` in the cluster's namespace cannot overwrite the
/// delegate.
pub(crate) fn delegate_name(cluster: &str, (namespace, name): &ObjectName, kafka_name: &str) -> String {
    names::object_name_in(&format!("{cluster}/{kafka_name}"), &format!("{namespace}.{name}"))
}

/// Returns whether `object` is the [`delegate_name`] of `original` or of another resource in its namespace. A
/// delegate keeps its name when its original is renamed.
pub(crate) fn is_delegate_name(object: &str, cluster: &str, original: &ObjectName, kafka_name: &str) -> bool {
    let former = object.rsplit_once("--").and_then(|(stem, _)| Some(stem.split_once('.')?.1));
    let mut candidates = former.into_iter().chain([original.1.as_str()]);
    candidates
        .any(|name| object == delegate_name(cluster, &(original.0.clone(), name.to_owned()), kafka_name))
}
