//! A delegate, and what it notes of its original. Pure.

pub mod registry;

use std::fmt::Debug;
use std::sync::Arc;

use k8s_openapi::NamespaceResourceScope;
use k8s_openapi::apimachinery::pkg::apis::meta::v1::Condition;
use kube::{Resource, ResourceExt as _};
use milena_crds::namespaces::{self, DELEGATE_OF};
use milena_crds::{KafkaTopic, KafkaTopicSpec, KafkaUser, names};
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};

use crate::watch::{ObjectName, name_of};
use registry::{Shelf, Shelves};

/// KafkaTopic or KafkaUser.
pub trait Kind:
    Resource<DynamicType = (), Scope = NamespaceResourceScope>
    + Clone
    + Debug
    + Serialize
    + DeserializeOwned
    + Send
    + Sync
    + 'static
{
    /// The cluster that the object belongs to, as `spec.cluster` names one.
    fn cluster(&self) -> &str;
    /// Kafka's name of the topic or user.
    fn kafka_name(&self) -> String;
    /// The conditions of its status.
    fn conditions(&self) -> &[Condition];
    /// Where objects of the kind are kept.
    fn shelf(shelves: &mut Shelves) -> &mut Shelf<Self>;

    /// The condition `Ready`, where it speaks of the spec as it is now.
    fn ready(&self) -> Option<&Condition> {
        let ready = self.conditions().iter().find(|condition| condition.type_ == "Ready");
        ready.filter(|ready| ready.observed_generation == self.meta().generation)
    }

    /// Whether the spec is to be left as it was passed on last: the object is paused, or about to go.
    fn is_left_alone(&self) -> bool {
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

    fn shelf(shelves: &mut Shelves) -> &mut Shelf<Self> {
        &mut shelves.topics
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

    fn shelf(shelves: &mut Shelves) -> &mut Shelf<Self> {
        &mut shelves.users
    }
}

/// An object in the cluster's namespace that stands for an original.
#[derive(Debug)]
pub struct Delegate<K> {
    /// The object.
    pub object: K,
    /// Namespace and name of the original.
    pub of: ObjectName,
    /// What it notes of the original.
    pub record: Record,
}

/// The text of the annotation [`namespaces::ORIGINAL`].
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub struct Record {
    /// Namespace and name of the original.
    pub of: ObjectName,
    /// Its uid.
    pub uid: String,
    /// The delegate's own uid, for as long as it is to go with the original.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub delegate_uid: Option<String>,
    /// What both KafkaTopics said when they last agreed: it tells which of them has changed since.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub agreed: Option<KafkaTopicSpec>,
    /// The user has been given a certificate, which cannot be taken back.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub has_certificate: bool,
}

impl Record {
    /// That of an original whose delegate is still to be made.
    pub fn of(original: &impl Resource) -> Self {
        Self { of: name_of(original), uid: original.uid().unwrap_or_default(), ..Self::default() }
    }

    /// The text.
    pub fn text(&self) -> String {
        serde_json::to_string(self).unwrap_or_default()
    }
}

/// The original that an object says it stands for.
pub fn original_of(object: &impl Resource) -> Option<ObjectName> {
    let (namespace, name) = namespaces::split(object.annotations().get(DELEGATE_OF)?)?;
    Some((namespace.to_owned(), name.to_owned()))
}

impl<K: Kind> Delegate<K> {
    /// None where the object stands for no other.
    pub fn read(object: &K) -> Option<Arc<Self>> {
        let of = original_of(object)?;
        let text = object.annotations().get(namespaces::ORIGINAL);
        let mut record: Record = text.and_then(|text| serde_json::from_str(text).ok()).unwrap_or_default();
        if record.of != of {
            // It was handed over, and has not seen its new original yet.
            record = Record { has_certificate: record.has_certificate, ..Record::default() };
        }
        Some(Arc::new(Self { object: object.clone(), of, record }))
    }

    /// Whether this very object has seen its original. Then an original that is missing was deleted, whether or not an operator
    /// saw that. A delegate that a backup or the copies brought back has another uid, and its original may still be on its way.
    pub fn is_bound(&self) -> bool {
        self.record.delegate_uid.is_some() && self.record.delegate_uid == self.object.uid()
    }

    /// Its record, once it is no longer to go with the original.
    pub fn unbound(&self) -> Record {
        Record { delegate_uid: None, ..self.record.clone() }
    }
}

/// The name of a new delegate: `shop.orders--1a2b3c4d`. It is never the name that a person or a broker would give to an object of
/// that topic or user, so `kubectl apply` in the cluster's namespace does not land in it.
pub fn delegate_name(cluster: &str, (namespace, name): &ObjectName, kafka_name: &str) -> String {
    names::object_name_in(&format!("{cluster}/{kafka_name}"), &format!("{namespace}.{name}"))
}
