//! Requests in annotations that are carried out: the status remembers them first, and then they are taken away. A tool that puts
//! them back asks for nothing new.

use std::fmt::Debug;

use kube::ResourceExt as _;
use kube::api::{Api, Patch, PatchParams};
use milena_crds::topic::requests::{Remembers, remember};
use milena_kubeclient::Annotation;
use serde::de::DeserializeOwned;
use serde_json::json;

use crate::api::{MANAGER, within};
use crate::context::Context;
use crate::error::Error;
use crate::watch::trim;

/// A request that is carried out, or a part of one.
pub struct Done<'a> {
    /// Namespace of the object.
    pub namespace: &'a str,
    /// Its name.
    pub name: &'a str,
    /// Its uid.
    pub uid: Option<&'a str>,
    /// The annotation.
    pub annotation: &'static str,
    /// What it said, without what was carried out before: where it says something else by now, that stays.
    pub text: &'a str,
    /// What of that is carried out, and is not to be again.
    pub carried_out: &'a str,
    /// What of it is still to be done.
    pub left: Option<&'a str>,
}

/// Remembers a request and takes it away. Answers with the object as it is then.
///
/// # Errors
/// [`Error::Conflict`] where the annotation says something else by now.
pub async fn finish<K>(context: &Context, done: &Done<'_>) -> Result<K, Error>
where
    K: Remembers + Clone + DeserializeOwned + Debug,
{
    let api: Api<K> = Api::namespaced(context.client.clone(), done.namespace);
    let found = within(api.get(done.name)).await?;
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
        within(api.patch_status(done.name, &parameters, &Patch::Merge(body))).await?;
    }
    let annotation = Annotation { object: done.name, uid: done.uid, name: done.annotation, value: &value };
    Ok(trim(within(annotation.replace(&api, MANAGER, done.left)).await?).with_open_requests())
}
