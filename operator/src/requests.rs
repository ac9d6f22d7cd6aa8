//! Completes one-time requests made through annotations. A handled request is first recorded in the status
//! and then removed, so it does not run again if a GitOps tool restores the annotation.

use std::fmt::Debug;

use kube::ResourceExt as _;
use kube::api::{Api, Patch, PatchParams};
use milena_crds::topic::requests::{HasCompletedRequests, remember};
use milena_kubeclient::Annotation;
use serde::de::DeserializeOwned;
use serde_json::json;

use crate::api::{MANAGER, with_timeout};
use crate::context::Context;
use crate::error::Error;
use crate::watch::trim;

/// A one-time request that a user made through an annotation, and that the operator has handled fully or in
/// part.
pub(crate) struct HandledRequest<'a> {
    /// Namespace of the object.
    pub namespace: &'a str,
    /// Name of the object.
    pub name: &'a str,
    /// UID of the object.
    pub uid: Option<&'a str>,
    /// Name of the annotation.
    pub annotation: &'static str,
    /// The user's pending requests in the annotation, as the operator read them before it handled them. If
    /// the user has changed them since, the annotation is not removed.
    pub text: &'a str,
    /// The requests from the annotation that the operator has handled. They are recorded in the status, so
    /// that they do not run again.
    pub carried_out: &'a str,
    /// The part of the request annotation's value that the operator has not handled yet.
    pub left: Option<&'a str>,
}

/// Records in the object's status that a one-time request was handled, and removes the request from the
/// annotation through which the user made it. Returns the updated object.
///
/// # Errors
/// [`Error::Conflict`] if the annotation has changed in the meantime.
pub(crate) async fn finish<K>(context: &Context, done: &HandledRequest<'_>) -> Result<K, Error>
where
    K: HasCompletedRequests + Clone + DeserializeOwned + Debug,
{
    let api: Api<K> = Api::namespaced(context.client.clone(), done.namespace);
    let found = with_timeout(api.get(done.name)).await?;
    if found.uid().as_deref() != done.uid {
        return Err(Error::Conflict);
    }
    let Some(value) = found.annotations().get(done.annotation).cloned() else {
        return Ok(trim(found).with_open_requests());
    };
    let before = found.carried_out().cloned().unwrap_or_default();
    let open = found.with_open_requests();
    if open.annotations().get(done.annotation).map(String::as_str) != Some(done.text) {
        return Err(Error::Conflict);
    }
    let mut carried_out = before.clone();
    remember(&mut carried_out, done.annotation, done.carried_out);
    context.may_write()?;
    if carried_out != before {
        let parameters = PatchParams { field_manager: Some(MANAGER.to_owned()), ..PatchParams::default() };
        let body = json!({ "metadata": { "uid": done.uid }, "status": { "carriedOut": carried_out } });
        with_timeout(api.patch_status(done.name, &parameters, &Patch::Merge(body))).await?;
    }
    let annotation = Annotation { object: done.name, uid: done.uid, name: done.annotation, value: &value };
    Ok(trim(with_timeout(annotation.replace(&api, MANAGER, done.left)).await?).with_open_requests())
}
