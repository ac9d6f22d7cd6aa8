//! Step 4 of reconciling a KafkaCluster: applies missing or changed objects with server-side apply, and
//! prunes objects that are no longer needed.

use std::collections::{BTreeSet, HashMap};
use std::sync::Arc;

use kube::api::{Api, DeleteParams, Patch, PatchParams, Preconditions};
use kube::core::{ApiResource, DynamicObject};
use kube::runtime::events::EventType;
use kube::{Resource as _, ResourceExt as _};
use milena_crds::names;

use super::build::DesiredObject;
use super::diff::{self, Applied, Reason};
use super::stateful_sets::STATEFUL_SETS;
use super::validate::{Invalid, ResolvedCluster};
use super::{Observed, roll, volumes};
use crate::api::{MANAGER, with_timeout};
use crate::context::Context;
use crate::error::Error;
use crate::ownership::{self, Claim};
use crate::state::{Handle, OwnedName};

/// Why the cluster's objects could not be applied.
pub enum ApplyError {
    /// A problem that only the user can fix. Retrying does not help.
    Spec(Invalid),
    /// An error that may be transient.
    Error(Error),
}

impl<E: Into<Error>> From<E> for ApplyError {
    fn from(error: E) -> Self {
        Self::Error(error.into())
    }
}

/// Converts an API server error into a reason and message for the status.
pub fn to_status_problem(error: &Error) -> Option<Invalid> {
    match error {
        Error::Refused(message) => Some(Invalid { reason: "Refused", message: message.clone() }),
        Error::Api(error) => Some(Invalid {
            reason: "ApiServerTrouble",
            message: format!("{error}. The operator retries; check the API server and admission webhooks"),
        }),
        _ => None,
    }
}

/// Applies, in order, each `desired` object that differs from its live version, then deletes the cluster's
/// objects that are no longer desired. If `cannot_read_secrets`, `desired` is incomplete, so nothing is
/// deleted.
pub async fn apply(
    handle: &Handle,
    context: &Context,
    observed: &Observed,
    cluster: &ResolvedCluster,
    desired: Vec<DesiredObject>,
    cannot_read_secrets: bool,
    saved: &mut HashMap<OwnedName, Applied>,
) -> Result<(), ApplyError> {
    let retiring = cluster.pools.retiring.iter().map(|set| (STATEFUL_SETS.to_owned(), set.clone()));
    let mut wanted: BTreeSet<OwnedName> = retiring.collect();
    for desired in desired {
        let name: OwnedName = (desired.resource.plural.clone(), desired.object.name_any());
        let live = observed.owned.get(&name).map(Arc::as_ref);
        if let Some(live) = live.filter(|_| name.0 == STATEFUL_SETS) {
            volumes::delete_if_templates_differ(context, cluster, &desired.object, live).await?;
        }
        let sent = diff::hash(&desired.object);
        if let Some(reason) = diff::decide(&desired.object, sent, live, saved.get(&name).copied()) {
            let got = apply_object(context, cluster, &desired, sent, live).await?;
            let is_reverted = diff::reverted_drift(reason, saved.contains_key(&name), live, &got);
            saved.insert(name.clone(), Applied { sent, got: diff::fingerprint(&got) });
            handle.state().apply_owned_response(name.clone(), got);
            if is_reverted {
                publish_drift_event(context, observed, &desired.object, reason).await;
            }
        } else if let (None, Some(live)) = (saved.get(&name), live) {
            saved.insert(name.clone(), Applied { sent, got: diff::fingerprint(live) });
        }
        wanted.insert(name);
    }
    saved.retain(|name, _| wanted.contains(name));
    if !cannot_read_secrets {
        prune(handle, context, observed, &wanted).await?;
    }
    Ok(())
}

/// Applies one object.
async fn apply_object(
    context: &Context,
    cluster: &ResolvedCluster,
    desired: &DesiredObject,
    sent: u64,
    live: Option<&DynamicObject>,
) -> Result<DynamicObject, ApplyError> {
    context.may_write()?;
    let api: Api<DynamicObject> =
        Api::namespaced_with(context.client.clone(), &cluster.namespace, &desired.resource);
    let name = desired.object.name_any();
    // If the cache lacks the object, ask the API server. The cache has only objects with the cluster label,
    // and an unlabeled object with this name may belong to someone else.
    let present = match live {
        Some(live) => Some(live.clone()),
        None => with_timeout(api.get_opt(&name)).await?,
    };
    if let Some(present) = present {
        check_ownership(context, &present, cluster, &desired.resource).await?;
        roll::clear_partition(&api, &present).await?;
    }
    let mut object = desired.object.clone();
    object.annotations_mut().insert(names::APPLIED.to_owned(), diff::format_hash(sent));
    tracing::info!(namespace = cluster.namespace, kind = desired.resource.kind, name, "applying an object");
    let parameters = PatchParams::apply(MANAGER).force();
    let mut response = with_timeout(api.patch(&name, &parameters, &Patch::Apply(&object))).await;
    if let (Err(Error::Refused(reason)), Some(fallback)) = (&response, &desired.fallback) {
        tracing::warn!(
            namespace = cluster.namespace,
            kind = desired.resource.kind,
            name,
            reason,
            "no permission to apply the object in full; applying a reduced version. Upgrade the operator's \
             RBAC roles"
        );
        response = with_timeout(api.patch(&name, &parameters, &Patch::Apply(fallback))).await;
    }
    let mut got = response?;
    got.managed_fields_mut().clear();
    Ok(got)
}

/// Checks that an existing object belongs to the cluster, and adopts it if it was restored or orphaned.
/// Foreign and terminating objects are never adopted.
async fn check_ownership(
    context: &Context,
    present: &DynamicObject,
    cluster: &ResolvedCluster,
    resource: &ApiResource,
) -> Result<(), ApplyError> {
    if present.metadata.deletion_timestamp.is_some() {
        return Err(ApplyError::Error(Error::Conflict));
    }
    let (name, kind, owner) = (present.name_any(), &resource.kind, cluster.owner());
    let mut claim = ownership::classify(&present.metadata, &owner);
    if claim == Claim::Orphan {
        claim = ownership::classify(&ownership::adopt(context, resource, &name, &owner, None).await?, &owner);
    }
    if claim == Claim::Own {
        return Ok(());
    }
    let message = format!(
        "the {kind} {name} exists and does not belong to this KafkaCluster; delete it, or create the KafkaCluster \
         under another name"
    );
    Err(ApplyError::Spec(Invalid { reason: "NameTaken", message }))
}

/// Deletes the cluster's objects that are no longer needed.
async fn prune(
    handle: &Handle,
    context: &Context,
    observed: &Observed,
    wanted: &BTreeSet<OwnedName>,
) -> Result<(), ApplyError> {
    let uid = observed.cluster.uid();
    for (name, live) in &observed.owned {
        let ours = live.owner_references().iter().any(|owner| Some(&owner.uid) == uid.as_ref());
        if wanted.contains(name) || !ours || live.metadata.deletion_timestamp.is_some() {
            continue;
        }
        let mut kinds = super::kinds().into_iter().chain(super::external_kinds());
        let Some(resource) = kinds.find(|kind| kind.plural == name.0) else { continue };
        context.may_write()?;
        let api: Api<DynamicObject> = Api::namespaced_with(context.client.clone(), &handle.name.0, &resource);
        let same = Preconditions { uid: live.uid(), resource_version: None };
        tracing::info!(namespace = handle.name.0, kind = resource.kind, name = name.1, "deleting an object");
        match with_timeout(api.delete(&name.1, &DeleteParams::default().preconditions(same))).await {
            Ok(_) | Err(Error::NotFound) => {}
            Err(error) => return Err(error.into()),
        }
    }
    Ok(())
}

/// Publishes an Event about an object in which the operator reverted another writer's change.
async fn publish_drift_event(context: &Context, observed: &Observed, object: &DynamicObject, reason: Reason) {
    let kind = object.types.as_ref().map_or("object", |types| types.kind.as_str());
    let what = if reason == Reason::Absent { "deleted" } else { "modified outside the operator" };
    let note = format!("The {kind} {} was {what} and has been restored", object.name_any());
    // Events with the same reason and action are merged into a series that keeps the first message.
    let action = format!("Apply{kind}");
    context
        .publish_event(&observed.cluster.object_ref(&()), EventType::Warning, "PutBack", &action, note)
        .await;
}
