//! Applies a KafkaConnect's missing or changed objects with server-side apply.

use std::collections::HashMap;

use kube::ResourceExt as _;
use kube::api::{Api, DeleteParams, Patch, PatchParams, Preconditions};
use kube::core::DynamicObject;
use milena_crds::connect::CONNECT;
use milena_crds::names;

use super::objects::DesiredObject;
use super::pod;
use crate::api::{MANAGER, with_timeout};
use crate::cluster::diff::{self, Applied};
use crate::context::Context;
use crate::error::Error;

/// Applies a KafkaConnect's objects. It remembers the hashes of the last apply for each kind, so that it can
/// skip unchanged objects.
#[derive(Default)]
pub(crate) struct Applier(HashMap<String, Applied>);

impl Applier {
    /// Applies an object if necessary, and returns the live object.
    ///
    /// # Errors
    /// Returns [`Error::Refused`] if the API server rejects it, or if a foreign object has the same name.
    pub(crate) async fn apply(
        &mut self,
        context: &Context,
        desired: &DesiredObject,
    ) -> Result<DynamicObject, Error> {
        let (api, name, kind) = (api_of(context, desired), desired.object.name_any(), &desired.resource.kind);
        let live = find(context, desired).await?;
        let unchanged = live.as_ref().and_then(|live| pod::defer_default_container(&desired.object, live));
        let wanted = unchanged.as_ref().unwrap_or(&desired.object);
        let sent = diff::hash(wanted);
        let is_due = diff::decide(wanted, sent, live.as_ref(), self.0.get(kind).copied()).is_some();
        let got = match live {
            Some(live) if live.metadata.deletion_timestamp.is_some() => return Err(Error::Conflict),
            Some(live) if !is_due => live,
            _ => {
                context.may_write()?;
                let mut object = wanted.clone();
                object.annotations_mut().insert(names::APPLIED.to_owned(), diff::format_hash(sent));
                tracing::info!(namespace = object.namespace(), kind, name, "applying an object");
                with_timeout(api.patch(&name, &PatchParams::apply(MANAGER).force(), &Patch::Apply(&object)))
                    .await?
            }
        };
        self.0.insert(kind.clone(), Applied { sent, got: diff::fingerprint(&got) });
        Ok(got)
    }
}

/// Asks the API server whether [`Applier::apply`] would succeed.
pub(crate) async fn dry_run(context: &Context, desired: &DesiredObject) -> Result<(), Error> {
    let (object, live) = (&desired.object, find(context, desired).await?);
    if diff::decide(object, diff::hash(object), live.as_ref(), None).is_some() {
        let parameters = PatchParams::apply(MANAGER).force().dry_run();
        with_timeout(api_of(context, desired).patch(&object.name_any(), &parameters, &Patch::Apply(object)))
            .await?;
    }
    Ok(())
}

/// Returns the existing object, or [`Error::Refused`] if it belongs to someone else.
pub(crate) async fn find(context: &Context, desired: &DesiredObject) -> Result<Option<DynamicObject>, Error> {
    let live = with_timeout(api_of(context, desired).get_opt(&desired.object.name_any())).await?;
    if live.as_ref().is_some_and(|live| !is_ours(live, desired)) {
        return Err(Error::Refused(format!(
            "the {} exists and does not belong to this KafkaConnect; delete it, or create the KafkaConnect \
             under another name",
            title(desired)
        )));
    }
    Ok(live)
}

/// Returns an object's kind and name, for messages.
pub(crate) fn title(desired: &DesiredObject) -> String {
    format!("{} {}", desired.resource.kind, desired.object.name_any())
}

/// Deletes the object with this kind and name if it belongs to this KafkaConnect.
pub(crate) async fn delete(context: &Context, unwanted: &DesiredObject) -> Result<(), Error> {
    let (api, name) = (api_of(context, unwanted), unwanted.object.name_any());
    if let Some(live) = with_timeout(api.get_opt(&name)).await?.filter(|live| is_ours(live, unwanted)) {
        context.may_write()?;
        let same = Preconditions { uid: live.uid(), resource_version: None };
        with_timeout(api.delete(&name, &DeleteParams::default().preconditions(same))).await?;
    }
    Ok(())
}

fn api_of(context: &Context, desired: &DesiredObject) -> Api<DynamicObject> {
    let namespace = desired.object.namespace().unwrap_or_default();
    Api::namespaced_with(context.client.clone(), &namespace, &desired.resource)
}

/// Returns whether an object belongs to the KafkaConnect, by its owner references or by its labels. Labels
/// count because a KafkaConnect that is restored from a backup has a new UID, which the owner references do
/// not match.
fn is_ours(live: &DynamicObject, desired: &DesiredObject) -> bool {
    let wanted = &desired.object;
    let is_owner = |uid: &str| wanted.owner_references().iter().any(|owner| owner.uid == uid);
    live.owner_references().iter().any(|owner| is_owner(&owner.uid))
        || [CONNECT, names::MANAGED_BY]
            .iter()
            .all(|label| live.labels().get(*label) == wanted.labels().get(*label))
}
