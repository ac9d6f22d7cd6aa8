//! Makes the operator the field manager of an object that another tool restored from a backup. A server-side
//! apply only removes fields that its own manager has set. Without this step, a restored Service would
//! keep a listener's port even after the listener is removed from the spec.

use k8s_openapi::apimachinery::pkg::apis::meta::v1::{FieldsV1, ManagedFieldsEntry};
use serde_json::{Map, Value};

use crate::api::MANAGER;

/// The top-level fields of a restored object for which the operator becomes the field manager. Their content
/// is derived from the KafkaCluster.
const CONTENT: [&str; 2] = ["f:spec", "f:data"];
/// Fields of a Service's `spec` that Kubernetes and cloud controllers fill in, and that an apply must not
/// remove.
const SERVER_ASSIGNED_FIELDS: [&str; 7] = [
    "f:clusterIP",
    "f:clusterIPs",
    "f:healthCheckNodePort",
    "f:ipFamilies",
    "f:ipFamilyPolicy",
    "f:loadBalancerClass",
    "f:loadBalancerIP",
];

/// Returns an object's `managedFields`, changed so that the operator manages the content instead of the tool
/// that created the object. Returns `None` if the operator already manages the content, as after a restore by
/// Velero, which preserves field managers.
pub(crate) fn adopt(managers: &[ManagedFieldsEntry]) -> Option<Vec<ManagedFieldsEntry>> {
    let is_operator = |entry: &ManagedFieldsEntry| {
        entry.manager.as_deref() == Some(MANAGER) && entry.operation.as_deref() == Some("Apply")
    };
    if managers.iter().any(|entry| is_operator(entry) && manages_content(entry)) {
        return None;
    }
    let mut all: Vec<_> = managers.iter().filter(|entry| !is_operator(entry)).cloned().collect();
    let maker =
        all.iter_mut().filter(|entry| manages_content(entry)).min_by_key(|entry| entry.time.clone())?;
    let left = maker.fields_v1.as_mut()?.0.as_object_mut()?;
    let mut taken: Map<String, Value> = CONTENT.iter().filter_map(|name| left.remove_entry(*name)).collect();
    if let Some(Value::Object(spec)) = taken.get_mut("f:spec") {
        let filled_in: Map<String, Value> =
            SERVER_ASSIGNED_FIELDS.iter().filter_map(|name| spec.remove_entry(*name)).collect();
        left.extend((!filled_in.is_empty()).then(|| ("f:spec".to_owned(), Value::Object(filled_in))));
    }
    let operator = ManagedFieldsEntry {
        manager: Some(MANAGER.to_owned()),
        operation: Some("Apply".to_owned()),
        fields_v1: Some(FieldsV1(Value::Object(taken))),
        ..maker.clone()
    };
    all.push(operator);
    Some(all)
}

fn manages_content(entry: &ManagedFieldsEntry) -> bool {
    entry.subresource.is_none()
        && entry
            .fields_v1
            .as_ref()
            .is_some_and(|fields| CONTENT.iter().any(|name| fields.0.get(name).is_some()))
}
