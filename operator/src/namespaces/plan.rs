//! Helpers for planning the API server writes for KafkaTopics and KafkaUsers outside the cluster's namespace
//! (originals), and for their copies inside it (delegates). Does no I/O.

use std::collections::HashMap;
use std::sync::Arc;

use k8s_openapi::apimachinery::pkg::apis::meta::v1::{Condition, Time};
use kube::ResourceExt as _;
use milena_crds::namespaces::{DELEGATE_OF, NAMESPACE, ORIGINAL};
use milena_crds::{KafkaTopic, names};
use milena_reasons::{AnyReason, Reason};
use serde::Serialize;
use serde_json::{Map, Value, json};
use uuid::Uuid;

use super::policy::{Namespaces, Permit, Policy};
use super::secret::SecretRequest;
use crate::delegates::registry::KindCache;
use crate::delegates::{Delegate, DelegateRecord, Kind, delegate_name};
use crate::watch::{ObjectName, name_of};

/// Why the operator rejects a KafkaTopic or KafkaUser outside the cluster's namespace, or a part of its spec.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Rejection {
    /// Condition reason.
    pub reason: Reason,
    /// The cause and how to fix it.
    pub message: String,
}

impl Rejection {
    /// Creates a rejection.
    pub(crate) fn new(reason: Reason, message: String) -> Self {
        Self { reason, message }
    }
}

/// The inputs for planning the writes for both topics and users in other namespaces, fixed for one reconcile.
pub(crate) struct PlanInputs<'a> {
    /// The cluster's namespace policy.
    pub policy: &'a Policy,
    /// The UIDs and labels of all namespaces.
    pub namespaces: &'a Namespaces,
    /// The current time, for conditions.
    pub now: Time,
    /// Given a Kafka topic name, returns the names of the KafkaTopics in the cluster's own namespace that use
    /// it.
    pub claims: &'a (dyn Fn(&str) -> Vec<String> + Sync),
    /// Given the id of a soft-deleted topic, returns the namespace that is recorded as its owner.
    pub deleted_topic_owner: &'a (dyn Fn(Uuid) -> Option<String> + Sync),
    /// The result of [`crate::connect::storage_topics`] for the cluster.
    pub connect_topics: &'a [(String, ObjectName)],
}

/// One write to the API server.
#[derive(Debug)]
pub(crate) enum Write {
    /// Creates a delegate, the copy of an application's KafkaTopic or KafkaUser in the cluster's namespace.
    /// Then annotates the delegate so that it is deleted when the original is deleted.
    Create(Value, Box<DelegateRecord>),
    /// Applies a merge patch to the named delegate (an object's copy in the cluster's namespace).
    PatchDelegate(String, Value),
    /// Deletes a delegate (an object's copy in the cluster's namespace) by name, provided that it has this
    /// UID and resourceVersion.
    Delete(String, Option<String>, Option<String>),
    /// Deletes a KafkaTopic's copy in the cluster's namespace, after confirming with the API server that the
    /// original KafkaTopic was deleted.
    Dispose(Arc<Delegate<KafkaTopic>>),
    /// Applies a merge patch to the original, the object in the application's namespace.
    PatchOriginal(Value),
    /// Removes an annotation with this value from the object in the application's namespace.
    RemoveAnnotation(&'static str, String),
    /// Applies a merge patch to the status of the object in the application's namespace.
    Status(Value),
    /// Writes a user's Secret to its namespace.
    UserSecret(Box<SecretRequest>),
}

/// A sequence of writes to the API server. They run in order, and the first failure skips the rest.
#[derive(Debug)]
pub(crate) struct Job<K> {
    /// The object in the application's namespace that the writes are for, if any.
    pub original: Option<Arc<K>>,
    /// The writes, in execution order.
    pub writes: Vec<Write>,
}

/// A KafkaTopic or KafkaUser outside the cluster's namespace, with its delegate (its copy in the cluster's
/// namespace) if it has one.
pub(crate) type Pair<'a, K> = (&'a Arc<K>, Option<&'a Arc<Delegate<K>>>);

/// Pairs each KafkaTopic or KafkaUser of another namespace with its delegate, which is its copy in the
/// cluster's namespace. Also returns the delegates that are left over.
///
/// The pairs are ordered by priority: if several objects want the same topic or user name, the earliest in
/// the result gets it. Objects that already held the name come first, and then the others from oldest to
/// newest.
pub(crate) fn pair<K: Kind>(
    cache: &KindCache<K>,
    had_it: fn(&K) -> bool,
) -> (Vec<Pair<'_, K>>, Vec<&Arc<Delegate<K>>>) {
    let mut delegates: Vec<_> = cache.delegates.values().collect();
    delegates.sort_by_key(|delegate| (!had_it(&delegate.object), delegate.object.creation_timestamp()));
    let (mut paired, mut single) = (HashMap::new(), Vec::new());
    for delegate in delegates {
        let original = cache.originals.get(&delegate.of);
        let fits = original.is_some_and(|original| original.kafka_name() == delegate.object.kafka_name());
        if fits && !paired.contains_key(&delegate.of) {
            paired.insert(&delegate.of, delegate);
        } else {
            single.push(delegate);
        }
    }
    let mut pairs: Vec<Pair<'_, K>> =
        cache.originals.iter().map(|(name, original)| (original, paired.get(name).copied())).collect();
    pairs.sort_by_key(|(original, _)| (!had_it(original), original.creation_timestamp()));
    (pairs, single)
}

impl PlanInputs<'_> {
    /// Returns whether the cluster accepts a namespace.
    pub(crate) fn permit(&self, namespace: &str) -> Permit {
        self.policy.permit(namespace, self.namespaces)
    }

    /// Returns the name for a new delegate, which is the copy of `original` in the cluster's namespace.
    pub(crate) fn delegate_name<K: Kind>(&self, original: &K) -> String {
        delegate_name(&self.policy.name.1, &name_of(original), &original.kafka_name())
    }

    /// Returns the write that creates a delegate, which is the copy of `original` in the cluster's namespace.
    /// `more` has additional annotations for the delegate.
    pub(crate) fn create<K: Kind>(
        &self,
        original: &K,
        spec: &impl Serialize,
        record: DelegateRecord,
        more: Vec<(&str, String)>,
    ) -> Write {
        let of = name_of(original);
        let own = [(DELEGATE_OF, format!("{}/{}", of.0, of.1)), (ORIGINAL, record.text())];
        let annotations: HashMap<&str, String> = own.into_iter().chain(more).collect();
        let metadata = json!({
            "name": self.delegate_name(original),
            "labels": { names::CLUSTER: self.policy.name.1, NAMESPACE: of.0 },
            "annotations": annotations,
        });
        let object = json!({ "apiVersion": K::api_version(&()), "kind": K::kind(&()), "metadata": metadata, "spec": spec });
        Write::Create(object, Box::new(record))
    }

    /// Builds a condition, keeping `lastTransitionTime` if the status value is unchanged.
    pub(crate) fn condition(
        &self,
        object: &impl Kind,
        type_: &str,
        is_true: bool,
        reason: impl AnyReason,
        message: String,
    ) -> Condition {
        let status = if is_true { "True" } else { "False" };
        let before =
            object.conditions().iter().find(|before| before.type_ == type_ && before.status == status);
        Condition {
            type_: type_.to_owned(),
            status: status.to_owned(),
            reason: reason.to_string(),
            message,
            observed_generation: object.meta().generation,
            last_transition_time: before.map_or(&self.now, |before| &before.last_transition_time).clone(),
        }
    }
}

/// Returns the write that sets the `milena.dev/delegate-of` annotation, which links a delegate to the
/// original object in the application's namespace. The annotation is missing after `milena topics restore`
/// has re-created the delegate.
pub(crate) fn adopt(delegate: String, (namespace, name): &ObjectName) -> Write {
    let annotations = json!({ DELEGATE_OF: format!("{namespace}/{name}") });
    Write::PatchDelegate(delegate, json!({ "metadata": { "annotations": annotations } }))
}

/// Returns the write that updates a delegate's annotations and spec, provided that the delegate is unchanged
/// since it was read. `spec` is a merge patch. Returns None if nothing would change.
pub(crate) fn change<K: Kind>(
    delegate: &Delegate<K>,
    record: &DelegateRecord,
    spec: Option<Value>,
    more: Vec<(&str, String)>,
) -> Option<Write> {
    if *record == delegate.record && spec.is_none() && more.is_empty() {
        return None;
    }
    let annotations: HashMap<&str, String> = more.into_iter().chain([(ORIGINAL, record.text())]).collect();
    let metadata = json!({
        "resourceVersion": delegate.object.resource_version(),
        "labels": { NAMESPACE: delegate.of.0 },
        "annotations": annotations,
    });
    let patch = json!({ "metadata": metadata, "spec": spec.unwrap_or_else(|| json!({})) });
    Some(Write::PatchDelegate(delegate.object.name_any(), patch))
}

/// Returns the write that deletes a delegate, provided that it is unchanged since it was read.
pub(crate) fn delete<K: Kind>(delegate: &Delegate<K>) -> Write {
    let object = &delegate.object;
    Write::Delete(object.name_any(), object.uid(), object.resource_version())
}

/// Returns the write that changes an object's status from `there` to `wanted`, or None if they are equal.
pub(crate) fn status<S: Serialize + PartialEq>(there: &Option<S>, wanted: S) -> Option<Write> {
    difference(there, &Some(wanted)).map(Write::Status)
}

/// Returns the merge patch (RFC 7386) from `old` to `new`, or None if they are equal.
pub(crate) fn difference<T: Serialize + PartialEq>(old: &T, new: &T) -> Option<Value> {
    (old != new).then(|| merge_patch(&json!(old), json!(new)))
}

fn merge_patch(old: &Value, new: Value) -> Value {
    match (old, new) {
        (Value::Object(old), Value::Object(new)) => {
            let gone = old.keys().filter(|key| !new.contains_key(*key));
            let mut patch: Map<String, Value> = gone.map(|key| (key.clone(), Value::Null)).collect();
            for (key, value) in new {
                let patched = merge_patch(old.get(&key).unwrap_or(&Value::Null), value);
                patch.insert(key, patched);
            }
            Value::Object(patch)
        }
        (_, new) => new,
    }
}
