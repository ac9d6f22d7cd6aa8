//! Applies storage changes as far as possible. PVCs are expanded one by one. A StatefulSet's claim templates
//! are immutable, so the StatefulSet is re-created while its pods keep running.

mod claims;

use std::collections::BTreeMap;
use std::time::{Duration, Instant};

use k8s_openapi::api::apps::v1::StatefulSet;
use k8s_openapi::api::core::v1::{PersistentVolumeClaim, Pod};
use k8s_openapi::apimachinery::pkg::api::resource::Quantity;
use k8s_openapi::jiff::Timestamp;
use kube::api::{Api, DeleteParams, Patch, PatchParams, Preconditions, PropagationPolicy};
use kube::core::{ApiResource, DynamicObject};
use kube::runtime::events::EventType;
use kube::{Resource as _, ResourceExt as _};
use milena_reasons::Reason;
use milena_reasons::condition_type::{SPEC_APPLIED, VOLUMES_RESIZED};
use serde_json::{Value, json};

use super::pools::Pool;
use super::replace::ignore_already_deleted;
use super::status::FalseCondition;
use super::validate::{Invalid, ResolvedCluster};
use super::{Observed, build, quantity, stateful_sets};
use crate::api::{MANAGER, with_timeout};
use crate::context::Context;
use crate::error::Error;

use claims::{ClaimTemplate, PoolClaims};

/// Maximum age of the cached PVCs.
const CLAIMS_MAX_AGE: Duration = Duration::from_secs(600);
/// Interval between checks whether a policy still forbids the deletion of a StatefulSet.
pub(crate) const REPLACEMENT_RETRY_DELAY: Duration = Duration::from_secs(20);
const SIZE: &str = "/spec/resources/requests/storage";
const TEMPLATES: &str = "/spec/volumeClaimTemplates";

/// A cluster's PVCs as last listed, with the KafkaCluster's generation and the time of the list. The operator
/// does not watch PVCs, so it reuses this list while no change is in progress.
#[derive(Default)]
pub(crate) struct ClaimCache(Option<(Option<i64>, Instant, Vec<PersistentVolumeClaim>)>);

/// The progress and problems of applying storage changes to a cluster's PVCs.
#[derive(Debug, Default)]
pub(crate) struct Outcome {
    /// Why the volumes cannot be expanded.
    pub refused: Option<Invalid>,
    /// The conditions that report unapplied or unfinished storage changes.
    pub notes: Vec<FalseCondition>,
    /// Brokers that must restart for their file systems to grow, and since when they have been waiting.
    pub to_restart: BTreeMap<i32, Timestamp>,
    /// Whether a storage change is in progress, in which case the operator must poll the PVCs.
    pub in_progress: bool,
    /// Whether a StatefulSet keeps the old size in its claim templates, because it may not be deleted.
    pub has_old_template: bool,
}

/// Resizes PVCs, and sets each pool's storage to the size and class that its volume claim templates must
/// have.
pub(crate) async fn step(
    context: &Context,
    observed: &Observed,
    cluster: &mut ResolvedCluster,
    saved: &mut ClaimCache,
) -> Result<Outcome, Error> {
    let (generation, is_stable) = (observed.cluster.metadata.generation, observed.sets.are_ready());
    let known = saved
        .0
        .take()
        .filter(|(then, read, _)| is_stable && *then == generation && read.elapsed() < CLAIMS_MAX_AGE);
    let (read, found) = match known {
        Some((_, read, found)) => (read, found),
        None => (Instant::now(), list(context, cluster).await?),
    };
    let api: Api<PersistentVolumeClaim> = Api::namespaced(context.client.clone(), &cluster.namespace);
    let (mut outcome, mut stay, mut grow) = (Outcome::default(), Vec::new(), Vec::new());
    for pool in &mut cluster.pools.wanted {
        if cluster.spec.hibernates() && !pool.storage.delete_with_cluster {
            outcome.in_progress |= release_claims(context, &api, pool, &found).await?;
        }
        let live = observed.sets.get(&pool.set);
        let template = live.and_then(first_template);
        let survey = PoolClaims::of(pool, template.as_ref(), &found, Timestamp::now());
        let refused = resize(context, &api, pool, &survey).await?;
        if let Some((live, template)) = live.zip(template) {
            // Reject a size below the size in the StatefulSet's volume claim template, because volumes cannot
            // shrink. Allow it while the volumes have not grown to the template's size yet, so that the user
            // can undo an increase.
            let is_reached = survey.have_template_size || !stateful_sets::is_observed(live);
            let is_smaller = quantity::bytes(&pool.storage.size.0) < template.bytes();
            if is_smaller && is_reached {
                let (field, size) = (&pool.storage_field, &pool.storage.size.0);
                stay.push(format!(
                    "{field}.size is {size}, but the existing volumes of {} cannot shrink",
                    template.size
                ));
            }
            if refused.is_some() || is_smaller && is_reached {
                pool.storage.size = Quantity(template.size);
            } else if quantity::bytes(&pool.storage.size.0) != template.bytes()
                && let Err(Error::Refused(why)) = dry_run_deletion(context, live).await
            {
                stay.push(format!(
                    "new volumes start with {} instead of {}, because the StatefulSet {} cannot be re-created. \
                     Bound volumes are still expanded. Allow the operator to delete it: {why}",
                    template.size, pool.storage.size.0, pool.set
                ));
                pool.storage.size = Quantity(template.size);
                outcome.has_old_template = true;
            }
        }
        stay.extend(describe_extra_volumes(&cluster.spec, pool).into_iter().chain(survey.of_other_class));
        grow.extend(survey.growing);
        outcome.to_restart.extend(survey.to_restart);
        outcome.in_progress |= !survey.resize.is_empty();
        outcome.refused = outcome.refused.take().or(refused);
    }
    stay.dedup();
    outcome.in_progress |= !grow.is_empty();
    let note = |type_, reason, all: Vec<String>| {
        (!all.is_empty()).then(|| FalseCondition { type_, reason, message: all.join("; ") })
    };
    outcome.notes.extend(note(SPEC_APPLIED, Reason::VolumesStay, stay));
    outcome.notes.extend(note(VOLUMES_RESIZED, Reason::VolumesGrow, grow));
    saved.0 = (is_stable && !outcome.in_progress).then_some((generation, read, found));
    Ok(outcome)
}

/// Lists the PVCs of the cluster's brokers.
pub(crate) async fn list(
    context: &Context,
    cluster: &ResolvedCluster,
) -> Result<Vec<PersistentVolumeClaim>, Error> {
    let api: Api<PersistentVolumeClaim> = Api::namespaced(context.client.clone(), &cluster.namespace);
    Ok(with_timeout(api.list(&build::list_params(&cluster.name))).await?.items)
}

/// Removes a pool's StatefulSet from the owners of its PVCs, so that they are not deleted with it. Kubernetes does
/// that only for PVCs that have a pod. Returns whether any PVC had that owner.
async fn release_claims(
    context: &Context,
    api: &Api<PersistentVolumeClaim>,
    pool: &Pool,
    claims: &[PersistentVolumeClaim],
) -> Result<bool, Error> {
    let mut has_changed = false;
    for claim in claims {
        let owners = claim.owner_references();
        let Some(owner) = owners.iter().find(|it| it.kind == "StatefulSet" && it.name == pool.set) else {
            continue;
        };
        context.may_write()?;
        let patch = json!({ "metadata": { "ownerReferences": [{ "$patch": "delete", "uid": owner.uid }] } });
        match with_timeout(api.patch(&claim.name_any(), &patch_params(), &Patch::Strategic(patch))).await {
            Ok(_) | Err(Error::NotFound) => has_changed = true,
            Err(error) => return Err(error),
        }
    }
    Ok(has_changed)
}

/// Patches the requested size of PVCs. Returns the reason if an expansion is rejected.
async fn resize(
    context: &Context,
    api: &Api<PersistentVolumeClaim>,
    pool: &Pool,
    survey: &PoolClaims,
) -> Result<Option<Invalid>, Error> {
    for resize in &survey.resize {
        context.may_write()?;
        let patch =
            Patch::Merge(json!({ "spec": { "resources": { "requests": { "storage": resize.size } } } }));
        match with_timeout(api.patch(&resize.claim, &patch_params(), &patch)).await {
            Ok(_) | Err(Error::NotFound) => {}
            // Kubernetes before 1.32 rejects lowering a PVC's requested size. Ignore that, because the volume
            // only ends up larger than needed.
            Err(Error::Refused(_)) if !resize.is_growth => {}
            Err(Error::Refused(why)) => {
                let message = format!(
                    "the volumes cannot be expanded; revert {}.size or set allowVolumeExpansion: true in \
                     their StorageClass: {why}",
                    pool.storage_field
                );
                return Ok(Some(Invalid { reason: Reason::StorageNotResized, message }));
            }
            Err(error) => return Err(error),
        }
    }
    Ok(None)
}

fn describe_extra_volumes(spec: &milena_crds::KafkaClusterSpec, pool: &Pool) -> Option<String> {
    let own = spec
        .pools
        .iter()
        .find(|one| Some(&one.name) == pool.name.as_ref())
        .and_then(|one| one.storage.as_ref());
    let (wanted, has) = (own.unwrap_or(&spec.storage).volumes, pool.storage.volumes);
    (has > wanted).then(|| {
        format!(
            "{}.volumes is {wanted}, but all {has} volumes are kept because each holds data",
            pool.storage_field
        )
    })
}

/// Returns whether two objects are StatefulSets with different claim templates.
pub(crate) fn have_different_templates(desired: &DynamicObject, live: &DynamicObject) -> bool {
    first_template(desired).zip(first_template(live)).is_some_and(|(wanted, has)| {
        (wanted.bytes(), &wanted.class, count(desired)) != (has.bytes(), &has.class, count(live))
    })
}

/// Sets the size in the claim templates of `desired` to the size that the `live` StatefulSet has.
pub(crate) fn keep_template_size(desired: &mut DynamicObject, live: &DynamicObject) {
    let Some(template) = first_template(live) else { return };
    let templates = desired.data.pointer_mut(TEMPLATES).and_then(Value::as_array_mut);
    for size in templates.into_iter().flatten().filter_map(|claim| claim.pointer_mut(SIZE)) {
        *size = json!(template.size);
    }
}

/// Asks the API server whether [`delete_for_replacement`] may delete a StatefulSet.
pub(crate) async fn dry_run_deletion(context: &Context, live: &DynamicObject) -> Result<(), Error> {
    let api: Api<StatefulSet> =
        Api::namespaced(context.client.clone(), &live.namespace().unwrap_or_default());
    match with_timeout(api.delete(&live.name_any(), &DeleteParams::orphan().dry_run())).await {
        Ok(_) | Err(Error::NotFound) => Ok(()),
        Err(error) => Err(error),
    }
}

/// Deletes the `live` StatefulSet, so that `desired` can replace it. Its pods are orphaned and keep running,
/// and the new StatefulSet adopts them.
///
/// # Errors
/// [`Error::Conflict`] while the deletion is in progress.
pub(crate) async fn delete_for_replacement(
    context: &Context,
    cluster: &ResolvedCluster,
    desired: &DynamicObject,
    live: &DynamicObject,
) -> Result<(), Error> {
    let Some((wanted, has)) = first_template(desired).zip(first_template(live)) else { return Ok(()) };
    context.may_write()?;
    let (api, name): (Api<StatefulSet>, _) =
        (Api::namespaced(context.client.clone(), &cluster.namespace), live.name_any());
    let policy = live.data.pointer("/spec/persistentVolumeClaimRetentionPolicy/whenDeleted");
    if policy.and_then(Value::as_str) == Some("Delete") {
        // Before deleting the StatefulSet, set its PVC retention policy to `Retain`. Otherwise Kubernetes
        // could make the StatefulSet a PVC's owner again during the deletion, and then garbage collect the
        // PVC.
        let retain =
            json!({ "spec": { "persistentVolumeClaimRetentionPolicy": { "whenDeleted": "Retain" } } });
        with_timeout(api.patch(&name, &patch_params(), &Patch::Merge(retain))).await?;
    } else if live.metadata.deletion_timestamp.is_none() && stateful_sets::is_observed(live) {
        tracing::info!(
            namespace = cluster.namespace,
            name,
            "re-creating a StatefulSet to change its volume claim templates"
        );
        let orphan =
            DeleteParams { propagation_policy: Some(PropagationPolicy::Orphan), ..delete_params(live) };
        with_timeout(api.delete(&name, &orphan)).await?;
        let note = format!(
            "{} of {} per broker requested; re-creating the StatefulSet to change its volume claim \
             templates. Its pods keep running",
            if count(desired) == 1 { "A volume".to_owned() } else { format!("{} volumes", count(desired)) },
            wanted.size
        );
        let about = live.object_ref(&ApiResource::erase::<StatefulSet>(&()));
        context.publish_event(&about, EventType::Normal, Reason::VolumesGrow, "Resize", note).await;
        if (wanted.bytes(), &wanted.class) != (has.bytes(), &has.class) {
            delete_unbound_claims(context, cluster, live, &has).await?;
        }
    }
    Err(Error::Conflict)
}

/// Deletes the PVCs that were created from the old volume claim template and are still unbound, and the pods
/// that use them. Such a PVC cannot be modified and holds no data.
async fn delete_unbound_claims(
    context: &Context,
    cluster: &ResolvedCluster,
    set: &DynamicObject,
    template: &ClaimTemplate,
) -> Result<(), Error> {
    let found = list(context, cluster).await?;
    let api: Api<PersistentVolumeClaim> = Api::namespaced(context.client.clone(), &cluster.namespace);
    let pods: Api<Pod> = Api::namespaced(context.client.clone(), &cluster.namespace);
    for pod in stateful_sets::ids(set).map(|id| milena_crds::names::pod(&set.name_any(), id)) {
        let unbound: Vec<_> =
            of_pod(&found, &pod).filter(|claim| claims::is_unbound_copy(claim, template)).collect();
        for claim in &unbound {
            ignore_already_deleted(
                with_timeout(api.delete(&claim.name_any(), &delete_params(*claim))).await,
            )?;
        }
        if !unbound.is_empty() {
            ignore_already_deleted(with_timeout(pods.delete(&pod, &DeleteParams::default())).await)?;
        }
    }
    Ok(())
}

/// Returns the PVCs of a pod's log volumes.
pub(crate) fn of_pod<'a>(
    all: &'a [PersistentVolumeClaim],
    pod: &str,
) -> impl Iterator<Item = &'a PersistentVolumeClaim> {
    all.iter().filter(move |claim| {
        let volume =
            claim.metadata.name.as_deref().and_then(|name| name.strip_suffix(pod)?.strip_suffix('-'));
        volume.is_some_and(build::is_log_volume)
    })
}

/// Returns delete parameters that require the object to be unchanged since it was read.
fn delete_params(object: &impl kube::Resource) -> DeleteParams {
    DeleteParams::default()
        .preconditions(Preconditions { uid: object.uid(), resource_version: object.resource_version() })
}

fn patch_params() -> PatchParams {
    PatchParams { field_manager: Some(MANAGER.to_owned()), ..PatchParams::default() }
}

/// Returns the number of volumes per pod of a StatefulSet.
pub(crate) fn count(set: &DynamicObject) -> i32 {
    let templates = set.data.pointer(TEMPLATES).and_then(Value::as_array);
    templates.and_then(|all| i32::try_from(all.len()).ok()).unwrap_or(0)
}

/// Returns the size and class of the first claim template. All templates have the same values.
fn first_template(set: &DynamicObject) -> Option<ClaimTemplate> {
    let spec = set.data.pointer(TEMPLATES)?.as_array()?.first()?.get("spec")?;
    let text = |pointer| spec.pointer(pointer).and_then(Value::as_str).map(str::to_owned);
    Some(ClaimTemplate { size: text("/resources/requests/storage")?, class: text("/storageClassName") })
}
