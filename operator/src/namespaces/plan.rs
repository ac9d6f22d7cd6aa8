//! What plans for topics and for users are made of. Pure.

use std::collections::HashMap;
use std::sync::Arc;

use k8s_openapi::apimachinery::pkg::apis::meta::v1::{Condition, Time};
use kube::ResourceExt as _;
use milena_crds::namespaces::{DELEGATE_OF, NAMESPACE, ORIGINAL};
use milena_crds::{KafkaTopic, names};
use serde::Serialize;
use serde_json::{Map, Value, json};

use super::policy::{Namespaces, Permit, Policy};
use super::secret::Order;
use crate::delegates::registry::Shelf;
use crate::delegates::{Delegate, Kind, Record, delegate_name};
use crate::watch::{ObjectName, name_of};

/// Type of the condition that every object has.
pub const READY: &str = "Ready";
/// Type of the condition of an object that says more than is followed.
pub const SPEC_APPLIED: &str = "SpecApplied";
/// The reason where a name is another's.
pub const NAME_TAKEN: &str = "NameTaken";

/// Why an original gets nothing, or not all.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Refusal {
    /// The reason, as a condition names it.
    pub reason: &'static str,
    /// The cause, and what to do.
    pub message: String,
}

impl Refusal {
    /// One of that reason.
    pub fn new(reason: &'static str, message: String) -> Self {
        Self { reason, message }
    }
}

/// What every decision of a round rests on.
pub struct Scene<'a> {
    /// The cluster.
    pub policy: &'a Policy,
    /// The namespaces.
    pub namespaces: &'a Namespaces,
    /// The time, for conditions.
    pub now: Time,
    /// The KafkaTopics in the cluster's namespace that claim a topic's name.
    pub claims: &'a (dyn Fn(&str) -> Vec<String> + Sync),
}

/// One write to the API server.
#[derive(Debug)]
pub enum Write {
    /// Makes a delegate, and binds it to its original by this record.
    Create(Value, Box<Record>),
    /// A merge patch of the delegate of that name.
    PatchDelegate(String, Value),
    /// Deletes the delegate of that name, if it has that uid and resourceVersion.
    Delete(String, Option<String>, Option<String>),
    /// Deletes a topic whose original seems deleted, if the API server confirms it.
    Dispose(Arc<Delegate<KafkaTopic>>),
    /// A merge patch of the original.
    PatchOriginal(Value),
    /// Takes an annotation with that value off the original.
    TakeOut(&'static str, String),
    /// A merge patch of the original's status.
    Status(Value),
    /// Gives a user's Secret to its namespace.
    GiveSecret(Box<Order>),
}

/// Writes that are made in their order, until one fails.
#[derive(Debug)]
pub struct Job<K> {
    /// The original that they are for, if there is one.
    pub original: Option<Arc<K>>,
    /// The writes.
    pub writes: Vec<Write>,
}

/// An original with its delegate.
pub type Pair<'a, K> = (&'a Arc<K>, Option<&'a Arc<Delegate<K>>>);

/// Gives each original its delegate, and answers besides with those that have no original. Originals come in the order in which
/// they get a name that is free: those that had it, then the oldest.
pub fn pair<K: Kind>(shelf: &Shelf<K>, had_it: fn(&K) -> bool) -> (Vec<Pair<'_, K>>, Vec<&Arc<Delegate<K>>>) {
    let mut delegates: Vec<_> = shelf.delegates.values().collect();
    delegates.sort_by_key(|delegate| (!had_it(&delegate.object), delegate.object.creation_timestamp()));
    let (mut paired, mut single) = (HashMap::new(), Vec::new());
    for delegate in delegates {
        let original = shelf.originals.get(&delegate.of);
        let fits = original.is_some_and(|original| original.kafka_name() == delegate.object.kafka_name());
        if fits && !paired.contains_key(&delegate.of) {
            paired.insert(&delegate.of, delegate);
        } else {
            single.push(delegate);
        }
    }
    let mut pairs: Vec<Pair<'_, K>> =
        shelf.originals.iter().map(|(name, original)| (original, paired.get(name).copied())).collect();
    pairs.sort_by_key(|(original, _)| (!had_it(original), original.creation_timestamp()));
    (pairs, single)
}

impl Scene<'_> {
    /// What the cluster says to a namespace.
    pub fn permit(&self, namespace: &str) -> Permit {
        self.policy.permit(namespace, self.namespaces)
    }

    /// The name of a delegate that is made for an original.
    pub fn delegate_name<K: Kind>(&self, original: &K) -> String {
        delegate_name(&self.policy.name.1, &name_of(original), &original.kafka_name())
    }

    /// Makes the delegate of an original, with these annotations besides its own.
    pub fn create<K: Kind>(
        &self,
        original: &K,
        spec: &impl Serialize,
        record: Record,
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

    /// A condition of an object. The time of its transition stays while its status does.
    pub fn condition(
        &self,
        object: &impl Kind,
        type_: &str,
        is_true: bool,
        reason: &str,
        message: String,
    ) -> Condition {
        let status = if is_true { "True" } else { "False" };
        let before =
            object.conditions().iter().find(|before| before.type_ == type_ && before.status == status);
        Condition {
            type_: type_.to_owned(),
            status: status.to_owned(),
            reason: reason.to_owned(),
            message,
            observed_generation: object.meta().generation,
            last_transition_time: before.map_or(&self.now, |before| &before.last_transition_time).clone(),
        }
    }
}

/// Has an object that bears the name of an original's delegate stand for it again: `milena topics restore` makes one without the
/// annotation.
pub fn adopt(delegate: String, (namespace, name): &ObjectName) -> Write {
    let annotations = json!({ DELEGATE_OF: format!("{namespace}/{name}") });
    Write::PatchDelegate(delegate, json!({ "metadata": { "annotations": annotations } }))
}

/// Gives a delegate, as it was read, that record and these annotations, and changes its spec by that merge patch. None where
/// nothing would change.
pub fn change<K: Kind>(
    delegate: &Delegate<K>,
    record: &Record,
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

/// Deletes a delegate as it was read.
pub fn delete<K: Kind>(delegate: &Delegate<K>) -> Write {
    let object = &delegate.object;
    Write::Delete(object.name_any(), object.uid(), object.resource_version())
}

/// Writes a status, if it differs from the one that is there.
pub fn status<S: Serialize + PartialEq>(there: &Option<S>, wanted: S) -> Option<Write> {
    difference(there, &Some(wanted)).map(Write::Status)
}

/// The merge patch (RFC 7386) that makes one value of another; none where they are the same.
pub fn difference<T: Serialize + PartialEq>(old: &T, new: &T) -> Option<Value> {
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
