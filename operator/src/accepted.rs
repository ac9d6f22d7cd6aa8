//! Records a resource's accepted spec in its annotation, and reports it in the `Accepted` condition.

use std::fmt::Debug;

use k8s_openapi::NamespaceResourceScope;
use kube::api::{Api, Patch, PatchParams};
use kube::{Resource, ResourceExt as _};
use milena_crds::accepted::{ACCEPTED_CONFIG, ACCEPTED_SPEC, Accepted};
use milena_reasons::Reason;
use serde::de::DeserializeOwned;
use serde_json::json;

use crate::api::{MANAGER, with_timeout};
use crate::context::Context;
use crate::error::Error;
use crate::watch::{name_of, trim};

/// Sets or removes the annotation, and returns the resource if it changed.
///
/// # Errors
/// [`Error::Conflict`] if the resource has changed since it was read. A refusal is an error only if it leaves an
/// outdated annotation, so that a resource that the operator may not annotate still works.
pub async fn record<K>(context: &Context, object: &K, value: Option<String>) -> Result<Option<K>, Error>
where
    K: Resource<DynamicType = (), Scope = NamespaceResourceScope> + Clone + DeserializeOwned + Debug,
{
    let before = object.annotations().get(ACCEPTED_SPEC);
    if before == value.as_ref() && !object.annotations().contains_key(ACCEPTED_CONFIG) {
        return Ok(None);
    }
    context.may_write()?;
    let (namespace, name) = name_of(object);
    let api: Api<K> = Api::namespaced(context.client.clone(), &namespace);
    let annotations = json!({ ACCEPTED_SPEC: value, ACCEPTED_CONFIG: null });
    let patch =
        json!({ "metadata": { "resourceVersion": object.resource_version(), "annotations": annotations } });
    let parameters = PatchParams { field_manager: Some(MANAGER.to_owned()), ..PatchParams::default() };
    match with_timeout(api.patch(&name, &parameters, &Patch::Merge(patch))).await {
        Err(Error::Refused(reason)) if before.is_none() => {
            tracing::warn!(reason, "cannot record the accepted spec; it will not survive a restart");
            Ok(None)
        }
        response => Ok(Some(trim(response?))),
    }
}

/// Returns the status, reason and message of the `Accepted` condition, or None if the resource's current
/// `generation` is accepted.
pub fn condition<S: PartialEq>(
    accepted: &Accepted<S>,
    requested: &S,
    generation: Option<i64>,
    is_paused: bool,
) -> Option<(bool, Reason, String)> {
    let message = format!("the spec of generation {} stays in effect", accepted.generation);
    if accepted.spec == *requested {
        (Some(accepted.generation) != generation).then_some((true, Reason::Unchanged, message))
    } else if is_paused {
        Some((false, Reason::Paused, format!("{message} while reconciliation is paused")))
    } else {
        Some((false, Reason::SpecRefused, format!("{message}: see the Ready condition")))
    }
}
