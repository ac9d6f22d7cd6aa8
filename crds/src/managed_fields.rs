//! Decides which fields of a KafkaTopic Milena keeps owning after it changed them for a Kafka client.
//!
//! A server-side apply, as in `helm upgrade` of Helm 4, fails if it would change a field that another manager owns.
//! Without an owner, the apply sets the field back to the value in its manifest.

use k8s_openapi::apimachinery::pkg::apis::meta::v1::{FieldsV1, ManagedFieldsEntry};
use kube::ResourceExt as _;
use serde_json::{Map, Value, json};

use crate::KafkaTopic;

/// Configs that decide which records are deleted. If one is a number, a lower value deletes more.
const RETENTION_CONFIGS: [&str; 7] = [
    "cleanup.policy",
    "delete.retention.ms",
    "min.compaction.lag.ms",
    "remote.log.delete.on.disable",
    "remote.storage.enable",
    "retention.bytes",
    "retention.ms",
];

/// Returns a merge patch with which the field manager `manager` gives up its fields, after it changed a topic
/// from `before` to `after`. Returns `None` if nothing is left to give up, or if no tool manages the
/// KafkaTopic with server-side apply.
///
/// `manager` keeps owning a config if reverting the config could delete records. The next apply then fails
/// with a conflict, which is the user's only warning.
#[must_use]
pub fn release_patch(manager: &str, before: &KafkaTopic, after: &KafkaTopic) -> Option<Value> {
    let own = entry_of(manager, after)?;
    let is_applied = after.managed_fields().iter().any(|entry| entry.operation.as_deref() == Some("Apply"));
    if !is_applied || before.uid() != after.uid() {
        return None;
    }
    // Keep owning a retention config that was kept after an earlier change. Even if this change lowered it,
    // it may still be above the value in the user's YAML.
    let was_kept = |name: &str| entry_of(manager, before).is_some_and(|entry| owns_config(entry, name));
    let is_lowered =
        |name: &str| limit(before, name).zip(limit(after, name)).is_some_and(|(old, new)| new <= old);
    let kept: Map<String, Value> = RETENTION_CONFIGS
        .into_iter()
        .filter(|name| owns_config(own, name) && (was_kept(name) || !is_lowered(name)))
        .map(|name| (format!("f:{name}"), json!({})))
        .collect();
    let fields = (!kept.is_empty()).then(|| FieldsV1(json!({ "f:spec": { "f:config": kept } })));
    if fields == own.fields_v1 {
        return None;
    }
    let mut entries: Vec<_> = after.managed_fields().iter().filter(|entry| *entry != own).cloned().collect();
    entries.extend(fields.map(|fields| ManagedFieldsEntry { fields_v1: Some(fields), ..own.clone() }));
    Some(json!({ "metadata": { "resourceVersion": after.resource_version(), "managedFields": entries } }))
}

fn entry_of<'a>(manager: &str, topic: &'a KafkaTopic) -> Option<&'a ManagedFieldsEntry> {
    let mut entries = topic.managed_fields().iter().filter(|entry| entry.subresource.is_none());
    entries.find(|entry| entry.manager.as_deref() == Some(manager))
}

fn owns_config(entry: &ManagedFieldsEntry, name: &str) -> bool {
    let path = format!("/f:spec/f:config/f:{name}");
    entry.fields_v1.as_ref().is_some_and(|fields| fields.0.pointer(&path).is_some())
}

/// Returns the value of a numeric config. A negative value means no limit.
fn limit(topic: &KafkaTopic, name: &str) -> Option<u64> {
    let value: i64 = topic.spec.config.get(name)?.as_str().parse().ok()?;
    Some(u64::try_from(value).unwrap_or(u64::MAX))
}
