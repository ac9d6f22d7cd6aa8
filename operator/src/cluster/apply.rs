//! Applies, dry-runs or deletes one of a cluster's objects.

use std::collections::HashMap;
use std::sync::Arc;

use kube::api::{Api, DeleteParams, Patch, PatchParams, PostParams, Preconditions};
use kube::core::{ApiResource, DynamicObject};
use kube::runtime::events::EventType;
use kube::{Resource as _, ResourceExt as _};
use milena_crds::names;
use milena_reasons::Reason;
use serde_json::{Value, json};

use super::build::DesiredObject;
use super::diff::{self, Applied, ApplyCause};
use super::failures::Failure;
use super::validate::{Invalid, ResolvedCluster};
use super::{Observed, roll, volumes};
use crate::api::{MANAGER, with_timeout};
use crate::context::Context;
use crate::error::{Error, is_admission_denial, is_malformed_apply};
use crate::ownership::{self, Claim, ForeignMetadata};
use crate::state::{Handle, OwnedName};

/// The field of a Service that cannot change while it has a load balancer.
const CLASS: &str = "loadBalancerClass";

/// Returns an object's key in the cache.
pub(crate) fn name_of(desired: &DesiredObject) -> OwnedName {
    (desired.resource.plural.clone(), desired.object.name_any())
}

/// Returns an object's kind and name, for messages.
pub(crate) fn title(desired: &DesiredObject) -> String {
    format!("{} {}", desired.resource.kind, desired.object.name_any())
}

/// Applies an object if it differs from its live version.
pub(crate) async fn apply(
    handle: &Handle,
    context: &Context,
    observed: &Observed,
    cluster: &ResolvedCluster,
    desired: &DesiredObject,
    saved: &mut HashMap<OwnedName, Applied>,
) -> Result<(), Failure> {
    let (name, sent) = (name_of(desired), diff::hash(&desired.object));
    let live = observed.owned.get(&name).map(Arc::as_ref);
    let Some(reason) = diff::decide(&desired.object, sent, live, saved.get(&name).copied()) else {
        if let Some(live) = live {
            saved.entry(name).or_insert_with(|| Applied { sent, got: diff::fingerprint(live) });
        }
        return Ok(());
    };
    context.may_write()?;
    let api = api_of(context, cluster, &desired.resource);
    if let Some(present) = find(&api, observed, desired).await? {
        check_ownership(context, &present, cluster, &desired.resource).await?;
        if volumes::have_different_templates(&desired.object, &present) {
            // A policy may have changed since the spec was accepted.
            volumes::dry_run_deletion(context, &present).await?;
            dry_run_replacement(&api, desired).await?;
            let foreign = ForeignMetadata::read(&api, &name.1).await?;
            handle.state().replaced.insert(name.clone(), foreign);
            volumes::delete_for_replacement(context, cluster, &desired.object, &present).await?;
        }
        roll::clear_partition(&api, &present).await?;
    }
    tracing::info!(
        namespace = cluster.namespace,
        kind = desired.resource.kind,
        name = name.1,
        "applying an object"
    );
    let response = send(&api, desired, PatchParams::apply(MANAGER)).await;
    if let (Err(Error::Refused(_)), Some(kept)) = (&response, with_live_class(desired, live)) {
        send(&api, &kept, PatchParams::apply(MANAGER)).await?;
        let message = format!(
            "Service {0}: {CLASS} may not change once set. Revert it, or get a new load balancer and address with \
             `kubectl -n {1} delete service {0}`",
            name.1, cluster.namespace
        );
        return Err(Invalid { reason: Reason::Refused, message }.into());
    }
    let mut got = response?;
    let replaced = handle.state().replaced.remove(&name);
    if let Some(foreign) = replaced {
        got = foreign.restore(&api, got).await;
    }
    got.managed_fields_mut().clear();
    let is_reverted = diff::reverted_drift(reason, saved.contains_key(&name), live, &got);
    saved.insert(name.clone(), Applied { sent, got: diff::fingerprint(&got) });
    handle.state().apply_owned_response(name, got);
    if is_reverted {
        publish_drift_event(context, observed, &desired.object, reason).await;
    }
    Ok(())
}

/// Updates only whether a Service selects its pods by the label `milena.dev/reachable`, so that manual edits stay.
pub(crate) async fn patch_reachable_selector(
    handle: &Handle,
    context: &Context,
    observed: &Observed,
    cluster: &ResolvedCluster,
    desired: &DesiredObject,
    saved: &mut HashMap<OwnedName, Applied>,
) -> Result<(), Error> {
    let label = |service: &DynamicObject| {
        service.data.pointer("/spec/selector").map(|selector| selector.get(names::REACHABLE).cloned())
    };
    let name = name_of(desired);
    let live = observed.owned.get(&name).and_then(|live| label(live));
    let Some((wanted, _)) = label(&desired.object).zip(live).filter(|(wanted, live)| wanted != live) else {
        return Ok(());
    };
    context.may_write()?;
    // Without its hash, the Service is applied again later.
    let patch = json!({
        "metadata": { "annotations": { names::APPLIED: null } },
        "spec": { "selector": { names::REACHABLE: wanted } },
    });
    let api = api_of(context, cluster, &desired.resource);
    let parameters = PatchParams { field_manager: Some(MANAGER.to_owned()), ..PatchParams::default() };
    let mut got = with_timeout(api.patch(&name.1, &parameters, &Patch::Merge(patch))).await?;
    got.managed_fields_mut().clear();
    saved.remove(&name);
    handle.state().apply_owned_response(name, got);
    Ok(())
}

/// Asks the API server whether [`apply`] would succeed.
pub(crate) async fn dry_run(
    context: &Context,
    observed: &Observed,
    cluster: &ResolvedCluster,
    desired: &DesiredObject,
) -> Result<(), Failure> {
    let api = api_of(context, cluster, &desired.resource);
    let present = find(&api, observed, desired).await?;
    let is_foreign =
        |it: &DynamicObject| ownership::classify(&it.metadata, &cluster.owner()) == Claim::Foreign;
    match &present {
        Some(present) if is_foreign(present) => Err(name_taken(&desired.resource, present)),
        Some(present) if volumes::have_different_templates(&desired.object, present) => {
            let mut kept = desired.clone();
            volumes::keep_template_size(&mut kept.object, present);
            match volumes::dry_run_deletion(context, present).await {
                Ok(()) => Ok(dry_run_replacement(&api, desired).await?),
                // Volumes can grow without a new StatefulSet.
                Err(Error::Refused(_)) if !volumes::have_different_templates(&kept.object, present) => {
                    Ok(dry_run_update(&api, &kept).await?)
                }
                Err(error) => Err(error.into()),
            }
        }
        // The spec reverts a change that was never applied.
        live if diff::decide(&desired.object, diff::hash(&desired.object), live.as_ref(), None).is_none() => {
            Ok(())
        }
        live => match (dry_run_update(&api, desired).await, with_live_class(desired, live.as_ref())) {
            // The new class must be accepted, so that the Service gets it when the user deletes the Service.
            (Err(Error::Refused(_)), Some(kept)) => {
                dry_run_update(&api, &kept).await?;
                Ok(dry_run_creation(&api, &without_node_ports(&desired.object)).await?)
            }
            (response, _) => Ok(response?),
        },
    }
}

async fn dry_run_update(api: &Api<DynamicObject>, desired: &DesiredObject) -> Result<(), Error> {
    send(api, desired, PatchParams::apply(MANAGER).dry_run()).await.map(drop)
}

/// Asks the API server whether a StatefulSet can be applied after its deletion.
async fn dry_run_replacement(api: &Api<DynamicObject>, desired: &DesiredObject) -> Result<(), Error> {
    // An update is expected to fail, but only an apply detects unknown fields.
    match dry_run_update(api, desired).await {
        Err(Error::Refused(why)) if !is_malformed_apply(&why) => {}
        response => response?,
    }
    dry_run_creation(api, &desired.object).await.map_err(|error| match error {
        Error::Refused(why) if is_admission_denial(&why) => Error::Refused(format!(
            "changing the volumes re-creates the StatefulSet, and an admission policy rejects the new one. Labels and \
             annotations that you added are copied only after its creation, so exempt the operator from a policy \
             that demands them: {why}"
        )),
        error => error,
    })
}

/// Asks the API server whether an object can be created once its predecessor is deleted.
async fn dry_run_creation(api: &Api<DynamicObject>, object: &DynamicObject) -> Result<(), Error> {
    match with_timeout(api.create(&PostParams { dry_run: true, ..PostParams::default() }, object)).await {
        // The name conflict is detected after validation and admission.
        Ok(_) | Err(Error::Conflict) => Ok(()),
        // Quotas are checked last, and the deletion frees the object's share.
        Err(Error::Refused(why)) if why.contains("exceeded quota") => Ok(()),
        Err(error) => Err(error),
    }
}

/// Returns a Service with the load balancer class of its `live` version, or None if it has that class already.
fn with_live_class(desired: &DesiredObject, live: Option<&DynamicObject>) -> Option<DesiredObject> {
    let class = live?.data.get("spec")?.get(CLASS);
    if desired.object.data.get("spec")?.get(CLASS) == class {
        return None;
    }
    let mut kept = desired.clone();
    let spec = kept.object.data.get_mut("spec")?.as_object_mut()?;
    spec.remove(CLASS);
    spec.extend(class.map(|class| (CLASS.to_owned(), class.clone())));
    Some(kept)
}

/// Returns a Service without its fixed node ports, which its predecessor still holds.
fn without_node_ports(service: &DynamicObject) -> DynamicObject {
    let mut service = service.clone();
    let ports = service.data.pointer_mut("/spec/ports").and_then(Value::as_array_mut);
    for port in ports.into_iter().flatten().filter_map(Value::as_object_mut) {
        port.remove("nodePort");
    }
    service
}

fn api_of(context: &Context, cluster: &ResolvedCluster, resource: &ApiResource) -> Api<DynamicObject> {
    Api::namespaced_with(context.client.clone(), &cluster.namespace, resource)
}

/// Returns the existing object. The cache has only objects with the cluster label, so the API server is asked
/// whether someone else uses the name.
async fn find(
    api: &Api<DynamicObject>,
    observed: &Observed,
    desired: &DesiredObject,
) -> Result<Option<DynamicObject>, Error> {
    match observed.owned.get(&name_of(desired)) {
        Some(live) => Ok(Some(live.as_ref().clone())),
        None => with_timeout(api.get_opt(&desired.object.name_any())).await,
    }
}

/// Sends an object with server-side apply, and then its fallback if it is refused.
async fn send(
    api: &Api<DynamicObject>,
    desired: &DesiredObject,
    parameters: PatchParams,
) -> Result<DynamicObject, Error> {
    let (name, parameters, mut object) =
        (desired.object.name_any(), parameters.force(), desired.object.clone());
    object
        .annotations_mut()
        .insert(names::APPLIED.to_owned(), diff::format_hash(diff::hash(&desired.object)));
    let response = with_timeout(api.patch(&name, &parameters, &Patch::Apply(&object))).await;
    let (Err(Error::Refused(reason)), Some(fallback)) = (&response, &desired.fallback) else {
        return response;
    };
    // Only missing RBAC permissions justify a reduced Role. After any other refusal, the existing Role is better.
    if desired.resource.kind == "Role" && !reason.contains("attempting to grant RBAC permissions") {
        return response;
    }
    tracing::warn!(
        kind = desired.resource.kind,
        name,
        reason,
        "no permission to apply the object in full; applying a reduced version. Upgrade the operator's \
         RBAC roles"
    );
    with_timeout(api.patch(&name, &parameters, &Patch::Apply(fallback))).await
}

/// Checks that an existing object belongs to the cluster, and adopts it if it was restored or orphaned.
/// Foreign and terminating objects are never adopted.
async fn check_ownership(
    context: &Context,
    present: &DynamicObject,
    cluster: &ResolvedCluster,
    resource: &ApiResource,
) -> Result<(), Failure> {
    if present.metadata.deletion_timestamp.is_some() {
        return Err(Error::Conflict.into());
    }
    let (name, owner) = (present.name_any(), cluster.owner());
    let mut claim = ownership::classify(&present.metadata, &owner);
    if claim == Claim::Orphan {
        claim = ownership::classify(&ownership::adopt(context, resource, &name, &owner, None).await?, &owner);
    }
    if claim == Claim::Own { Ok(()) } else { Err(name_taken(resource, present)) }
}

fn name_taken(resource: &ApiResource, present: &DynamicObject) -> Failure {
    let (kind, name) = (&resource.kind, present.name_any());
    let message = format!(
        "the {kind} {name} exists and does not belong to this KafkaCluster; delete it, or create the KafkaCluster \
         under another name"
    );
    Invalid { reason: Reason::NameTaken, message }.into()
}

/// Deletes an object if the cluster owns it.
pub(crate) async fn delete(
    context: &Context,
    cluster: &ResolvedCluster,
    plural: &str,
    live: &DynamicObject,
) -> Result<(), Error> {
    let is_ours = live.owner_references().iter().any(|owner| owner.uid == cluster.uid);
    if !is_ours || live.metadata.deletion_timestamp.is_some() {
        return Ok(());
    }
    let mut kinds = super::kinds().into_iter().chain(super::external_kinds());
    let Some(resource) = kinds.find(|kind| kind.plural == plural) else { return Ok(()) };
    context.may_write()?;
    let (api, name) = (api_of(context, cluster, &resource), live.name_any());
    let same = Preconditions { uid: live.uid(), resource_version: None };
    tracing::info!(namespace = cluster.namespace, kind = resource.kind, name, "deleting an object");
    match with_timeout(api.delete(&name, &DeleteParams::default().preconditions(same))).await {
        Ok(_) | Err(Error::NotFound) => Ok(()),
        Err(error) => Err(error),
    }
}

/// Publishes an Event about an object in which the operator reverted another writer's change.
async fn publish_drift_event(
    context: &Context,
    observed: &Observed,
    object: &DynamicObject,
    reason: ApplyCause,
) {
    let kind = object.types.as_ref().map_or("object", |types| types.kind.as_str());
    let what = if reason == ApplyCause::Absent { "deleted" } else { "modified outside the operator" };
    let note = format!("The {kind} {} was {what} and has been restored", object.name_any());
    // Events with the same reason and action are merged into a series that keeps the first message.
    let action = format!("Apply{kind}");
    context
        .publish_event(&observed.cluster.object_ref(&()), EventType::Warning, Reason::PutBack, &action, note)
        .await;
}
