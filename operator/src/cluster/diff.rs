//! Decides whether an object must be applied, so that a converged cluster causes no writes. Does no I/O.

use std::collections::BTreeMap;

use kube::ResourceExt as _;
use kube::core::DynamicObject;
use milena_crds::names;
use serde_json::{Value, json};

use crate::hash::fnv1a;

/// Hashes of the request and the response of this process's last server-side apply of one object.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Applied {
    /// Hash of the object that the operator sent to the API server.
    pub sent: u64,
    /// Hash of the object that the API server returned, including defaults and fields of other managers.
    pub got: u64,
}

/// Why an object must be applied.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum ApplyCause {
    /// The object does not exist.
    Absent,
    /// The desired state has changed.
    SpecChanged,
    /// Another writer has changed the object.
    Edited,
}

/// Returns why the `desired` object must be applied over the `live` object, or None if the live object is up
/// to date. `sent` is the hash of the desired object.
///
/// An object that is unchanged since the last apply counts as up to date even if it has fields of other field
/// managers, because another apply would not remove them.
pub(crate) fn decide(
    desired: &DynamicObject,
    sent: u64,
    live: Option<&DynamicObject>,
    last: Option<Applied>,
) -> Option<ApplyCause> {
    let Some(live) = live else { return Some(ApplyCause::Absent) };
    let known = last.filter(|last| last.sent == sent);
    if live.annotations().get(names::APPLIED) != Some(&format_hash(sent)) {
        // The live object's `milena.dev/applied` annotation is not the hash of the desired object. If this
        // process has already applied the desired object, another writer changed the annotation. Otherwise
        // the spec changed.
        return Some(if known.is_some() { ApplyCause::Edited } else { ApplyCause::SpecChanged });
    }
    let right = match known {
        Some(last) => last.got == fingerprint(live),
        None => covers(live, desired),
    };
    (!right).then_some(ApplyCause::Edited)
}

/// Returns whether an apply undid another writer's edit or deletion of an object. `live` is the object before
/// the apply, and `got` the object after it. `was_applied` says whether this process has applied the object
/// before; if not, a missing object counts as new and not as deleted.
pub(crate) fn reverted_drift(
    reason: ApplyCause,
    was_applied: bool,
    live: Option<&DynamicObject>,
    got: &DynamicObject,
) -> bool {
    match reason {
        ApplyCause::Absent => was_applied,
        // Server-side apply does not remove fields that other writers added, such as the annotation from
        // `kubectl rollout restart`. So the other writer's edit was undone only if the apply changed the
        // object.
        ApplyCause::Edited => live.is_some_and(|live| fingerprint(live) != fingerprint(got)),
        ApplyCause::SpecChanged => false,
    }
}

/// Returns the hash of a desired object, including its annotations if it has any.
pub(crate) fn hash(desired: &DynamicObject) -> u64 {
    let annotations = desired.annotations();
    let noted = if annotations.is_empty() { 0 } else { fnv1a(json!(annotations).to_string().as_bytes()) };
    hash_content(desired, |_| true) ^ noted
}

/// Formats a hash for the annotation `milena.dev/applied`.
pub(crate) fn format_hash(hash: u64) -> String {
    format!("{hash:016x}")
}

/// Returns the hash of everything in a live object that an apply could change. It excludes the status,
/// server-managed metadata and the annotations of other controllers.
pub(crate) fn fingerprint(live: &DynamicObject) -> u64 {
    hash_content(live, |field| field != "status")
        ^ fnv1a(live.annotations().get(names::APPLIED).map_or(b"", |text| text.as_bytes()))
}

fn hash_content(object: &DynamicObject, counts: impl Fn(&str) -> bool) -> u64 {
    let fields = object.data.as_object().into_iter().flatten();
    let data: BTreeMap<&String, &Value> = fields.filter(|(name, _)| counts(name)).collect();
    // Hash only the owner reference with `controller: true`. An object can have a second owner: the Secret in
    // which the operator backs up the custom resources. A separate write adds that owner, so it is not part
    // of the desired object.
    let main = object.owner_references().iter().filter(|owner| owner.controller == Some(true));
    let owners: Vec<&String> = main.map(|owner| &owner.uid).collect();
    fnv1a(json!({ "data": data, "labels": object.labels(), "owners": owners }).to_string().as_bytes())
}

/// Returns whether `live` has every field of `desired`. Lists must have the same length, because an extra
/// RBAC rule is a difference.
fn covers(live: &DynamicObject, desired: &DynamicObject) -> bool {
    let owner = |wanted: &str| live.owner_references().iter().any(|owner| owner.uid == wanted);
    desired.labels().iter().all(|(key, value)| live.labels().get(key) == Some(value))
        && desired.annotations().iter().all(|(key, value)| live.annotations().get(key) == Some(value))
        && desired.owner_references().iter().all(|wanted| owner(&wanted.uid))
        && contains(&live.data, &desired.data)
}

/// Returns whether `live` has every field of `desired`, and lists of the same length.
pub(crate) fn contains(live: &Value, desired: &Value) -> bool {
    match (live, desired) {
        (Value::Object(live), Value::Object(desired)) => desired
            .iter()
            .all(|(name, value)| value.is_null() || live.get(name).is_some_and(|live| contains(live, value))),
        (Value::Array(live), Value::Array(desired)) => {
            live.len() == desired.len()
                && live.iter().zip(desired).all(|(live, desired)| contains(live, desired))
        }
        (live, desired) => live == desired,
    }
}
