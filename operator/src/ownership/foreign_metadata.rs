//! Carries other tools' labels and annotations over to an object that the operator rewrites or re-creates.

use std::collections::BTreeMap;

use k8s_openapi::apimachinery::pkg::apis::meta::v1::ObjectMeta;
use kube::ResourceExt as _;
use kube::api::{Api, DynamicObject, Patch, PatchParams};
use serde_json::json;

use super::GROUP;
use crate::api::{MANAGER, with_timeout};
use crate::error::Error;
use crate::watch::LAST_APPLIED;

/// The labels and annotations that other tools have set on an object.
#[derive(Clone, Debug, Default)]
pub(crate) struct ForeignMetadata {
    uid: Option<String>,
    /// The labels.
    pub labels: BTreeMap<String, String>,
    /// The annotations.
    pub annotations: BTreeMap<String, String>,
    /// The pod template's annotations, such as that of `kubectl rollout restart`. Losing one restarts the pods.
    pod_annotations: BTreeMap<String, String>,
}

impl ForeignMetadata {
    /// Selects the keys that neither have Milena's prefix nor, according to `managedFields`, were applied by the
    /// operator. Omits kubectl's copy of the object, which describes the replaced content.
    pub(crate) fn of(metadata: &ObjectMeta) -> Self {
        Self {
            uid: metadata.uid.clone(),
            labels: select(metadata, "/f:metadata/f:labels", metadata.labels.clone()),
            annotations: select(metadata, "/f:metadata/f:annotations", metadata.annotations.clone()),
            pod_annotations: BTreeMap::new(),
        }
    }

    /// Reads an object from the API server, because cached objects have no `managedFields`.
    pub(crate) async fn read(api: &Api<DynamicObject>, name: &str) -> Result<Self, Error> {
        let live = with_timeout(api.get(name)).await?;
        let field = "/f:spec/f:template/f:metadata/f:annotations";
        Ok(Self {
            pod_annotations: select(&live.metadata, field, pod_annotations(&live)),
            ..Self::of(&live.metadata)
        })
    }

    /// Adds the missing keys to the object's `successor`. A merge patch keeps later applies from removing them.
    /// A failure is only logged, because the successor works without them.
    pub(crate) async fn restore(
        mut self,
        api: &Api<DynamicObject>,
        successor: DynamicObject,
    ) -> DynamicObject {
        self.labels.retain(|key, _| !successor.labels().contains_key(key));
        self.annotations.retain(|key, _| !successor.annotations().contains_key(key));
        let present = pod_annotations(&successor).unwrap_or_default();
        self.pod_annotations.retain(|key, _| !present.contains_key(key));
        let is_complete =
            self.labels.is_empty() && self.annotations.is_empty() && self.pod_annotations.is_empty();
        if is_complete || self.uid == successor.uid() {
            return successor;
        }
        let spec = match self.pod_annotations.is_empty() {
            true => json!({}),
            false => json!({ "template": { "metadata": { "annotations": self.pod_annotations } } }),
        };
        let metadata = json!({ "labels": self.labels, "annotations": self.annotations });
        let (name, patch) =
            (successor.name_any(), Patch::Merge(json!({ "metadata": metadata, "spec": spec })));
        with_timeout(api.patch(&name, &PatchParams::default(), &patch)).await.unwrap_or_else(|error| {
            tracing::warn!(name, %error, "cannot restore other tools' labels and annotations");
            successor
        })
    }
}

fn pod_annotations(object: &DynamicObject) -> Option<BTreeMap<String, String>> {
    serde_json::from_value(object.data.pointer("/spec/template/metadata/annotations")?.clone()).ok()
}

/// Returns the foreign entries of a map. `field` is its path in the `managedFields` of `metadata`.
fn select(
    metadata: &ObjectMeta,
    field: &str,
    all: Option<BTreeMap<String, String>>,
) -> BTreeMap<String, String> {
    let applied = metadata.managed_fields.iter().flatten().find(|entry| {
        entry.manager.as_deref() == Some(MANAGER) && entry.operation.as_deref() == Some("Apply")
    });
    let applied = applied.and_then(|entry| entry.fields_v1.as_ref()?.0.pointer(field));
    let mut all = all.unwrap_or_default();
    all.retain(|key, _| {
        key != LAST_APPLIED
            && key.split_once('/').is_none_or(|(prefix, _)| prefix != GROUP)
            && applied.and_then(|applied| applied.get(format!("f:{key}"))).is_none()
    });
    all
}
