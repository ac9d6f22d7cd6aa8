//! Decides whether an object belongs to a cluster. Owner references use UIDs, which backups do not preserve.
//! Objects that were restored, or orphaned by a deleted KafkaCluster, are therefore recognized by their
//! labels and adopted.

mod foreign_metadata;
mod managed_fields;

#[cfg(test)]
mod tests;

use k8s_openapi::api::core::v1::ObjectReference;
use k8s_openapi::apimachinery::pkg::apis::meta::v1::{ObjectMeta, OwnerReference};
use kube::api::{Api, ApiResource, DynamicObject, Patch, PatchParams};
use kube::runtime::events::EventType;
use kube::{Resource as _, ResourceExt as _};
use milena_cluster_protocol::introduction::members;
use milena_crds::v1alpha1::KafkaCluster;
use milena_crds::{GROUP, names};
use milena_reasons::Reason;
use serde_json::json;

use crate::api::{MANAGER, with_timeout};
use crate::context::Context;
use crate::error::Error;

pub(crate) use foreign_metadata::ForeignMetadata;

/// EndpointSlice label that names its controller.
const SLICE_MANAGED_BY: &str = "endpointslice.kubernetes.io/managed-by";

/// The custom resource that should own a Kubernetes object, and the KafkaCluster that the object is created
/// for.
#[derive(Clone, Debug)]
pub(crate) struct Owner {
    /// The namespace of the object, its owner and the cluster.
    pub namespace: String,
    /// Name of the KafkaCluster.
    pub cluster: String,
    /// A reference to the owner, such as the KafkaCluster or a KafkaUser.
    pub reference: OwnerReference,
}

/// The relation of an object to a KafkaCluster or KafkaUser.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Claim {
    /// The object has an owner reference to the KafkaCluster or KafkaUser.
    Own,
    /// The object was created for a KafkaCluster or KafkaUser of the same name. It has no owner, or its owner
    /// was deleted.
    Orphan,
    /// The object belongs to another controller or another cluster.
    Foreign,
}

/// Returns whether an object belongs to an owner, is an orphan that the owner may adopt, or is foreign.
pub(crate) fn classify(object: &ObjectMeta, owner: &Owner) -> Claim {
    let owners = || object.owner_references.iter().flatten();
    if owners().any(|one| one.uid == owner.reference.uid) {
        return Claim::Own;
    }
    let has_other_controller =
        owners().any(|one| one.controller == Some(true) && !has_same_name(one, &owner.reference));
    if is_created_for(object, &owner.cluster) && !has_other_controller {
        Claim::Orphan
    } else {
        Claim::Foreign
    }
}

/// Returns whether an object's labels say that the operator or a broker created it for this cluster.
pub(crate) fn is_created_for(object: &ObjectMeta, cluster: &str) -> bool {
    label(object, names::CLUSTER) == Some(cluster)
        && (label(object, names::MANAGED_BY) == Some(MANAGER) || label(object, names::BROKER).is_some())
        // Exclude EndpointSlices that Kubernetes manages. They have the same labels, because Kubernetes
        // copies them from the Service.
        && label(object, SLICE_MANAGED_BY).is_none_or(|program| program == MANAGER)
}

/// Returns whether an object is one of a cluster's optional objects, such as the ZooKeeper Service, which the
/// operator deletes when the spec no longer needs them. Both the labels and the name must match, because a
/// user's copy of such an object has the same labels and must not be deleted.
pub(crate) fn is_optional_part(plural: &str, object: &ObjectMeta) -> bool {
    let (Some(cluster), Some(name)) = (label(object, names::CLUSTER), object.name.as_deref()) else {
        return false;
    };
    let number = name.rsplit_once('-').and_then(|(_, number)| number.parse().ok());
    is_created_for(object, cluster)
        && match plural {
            "services" => {
                name == names::zookeeper_service(cluster)
                    || number.is_some_and(|broker| name == names::broker_service(cluster, broker))
            }
            "endpointslices" => label(object, SLICE_MANAGED_BY) == Some(MANAGER),
            "configmaps" => name == names::ca_config_map(cluster),
            "secrets" => name == names::listeners_secret(cluster),
            "leases" => names::broker_of_lease(cluster, name).is_some(),
            "kafkapartitions" => name == members::object_name(cluster),
            _ => false,
        }
}

/// Returns whether the operator would have set this owner reference: it points to a Milena custom resource or
/// to a backup Secret.
pub(crate) fn is_set_by_operator(owner: &OwnerReference) -> bool {
    owner.api_version.split_once('/').is_some_and(|(group, _)| group == GROUP)
        || owner.kind == "Secret" && owner.name.ends_with("-copies")
}

/// Returns the `wanted` owners, followed by the `present` owners that have a different kind or name.
pub(crate) fn with_owners(present: &[OwnerReference], wanted: &[OwnerReference]) -> Vec<OwnerReference> {
    let others = present.iter().filter(|one| !wanted.iter().any(|new| has_same_name(one, new)));
    wanted.iter().chain(others).cloned().collect()
}

fn has_same_name(one: &OwnerReference, other: &OwnerReference) -> bool {
    one.kind == other.kind && one.name == other.name
}

fn label<'a>(object: &'a ObjectMeta, name: &str) -> Option<&'a str> {
    object.labels.as_ref()?.get(name).map(String::as_str)
}

/// Sets `owner` and optionally a `second` owner on an object, and returns its metadata. A foreign object is
/// left unchanged.
///
/// # Errors
/// [`Error::Conflict`] if the object has changed in the meantime, or if the KafkaCluster is terminating.
pub(crate) async fn adopt(
    context: &Context,
    kind: &ApiResource,
    name: &str,
    owner: &Owner,
    second: Option<&OwnerReference>,
) -> Result<ObjectMeta, Error> {
    let api: Api<DynamicObject> = Api::namespaced_with(context.client.clone(), &owner.namespace, kind);
    let present = with_timeout(api.get_metadata(name)).await?.metadata;
    let claim = classify(&present, owner);
    let before = present.owner_references.as_deref().unwrap_or_default();
    let wanted: Vec<OwnerReference> = [&owner.reference].into_iter().chain(second).cloned().collect();
    let owners = with_owners(before, &wanted);
    if claim == Claim::Foreign || owners == before {
        return Ok(present);
    }
    let is_adopted = claim == Claim::Orphan && owner.reference.kind == KafkaCluster::kind(&());
    let cluster = if is_adopted { Some(confirm_cluster_exists(context, owner).await?) } else { None };
    let is_applied = present.annotations.as_ref().is_some_and(|all| all.contains_key(names::APPLIED));
    let managers = present.managed_fields.as_deref().filter(|_| is_adopted && is_applied);
    let managed_fields = managers.and_then(managed_fields::adopt);
    let got =
        write(context, &api, &present, ObjectMeta { managed_fields, ..metadata_with_owners(owners) }).await?;
    if let Some(cluster) = cluster {
        tracing::info!(namespace = owner.namespace, kind = kind.kind, name, "adopting an object");
        let note = format!("Adopted the {} {name}, which was restored or orphaned", kind.kind);
        context
            .publish_event(&cluster, EventType::Normal, Reason::Adopted, &format!("Adopt{}", kind.kind), note)
            .await;
    }
    Ok(got)
}

/// Removes the owner references that the operator set, so that Kubernetes does not garbage collect the
/// object.
pub(crate) async fn release(
    context: &Context,
    kind: &ApiResource,
    namespace: &str,
    name: &str,
) -> Result<(), Error> {
    let api: Api<DynamicObject> = Api::namespaced_with(context.client.clone(), namespace, kind);
    let present = with_timeout(api.get_metadata(name)).await?.metadata;
    let (given, others): (Vec<_>, Vec<_>) =
        present.owner_references.iter().flatten().cloned().partition(is_set_by_operator);
    if !given.is_empty() {
        tracing::info!(
            namespace,
            kind = kind.kind,
            name,
            "removing owner references so that the object outlives its KafkaCluster"
        );
        // Argo CD would delete the object once it has no owner, because it is not in Git. Add the annotations
        // that prevent that.
        let annotations =
            Some(names::NOT_FROM_GIT.map(|(name, value)| (name.to_owned(), value.to_owned())).into());
        write(context, &api, &present, ObjectMeta { annotations, ..metadata_with_owners(others) }).await?;
    }
    Ok(())
}

/// Checks with the API server that the KafkaCluster exists and is not being deleted. Call this before
/// adopting an object for the cluster.
///
/// The watch cache is not enough. After `kubectl delete --cascade=orphan`, it may already show the objects
/// without their owner references, but not yet the KafkaCluster's deletion.
async fn confirm_cluster_exists(context: &Context, owner: &Owner) -> Result<ObjectReference, Error> {
    let api: Api<KafkaCluster> = Api::namespaced(context.client.clone(), &owner.namespace);
    let found = with_timeout(api.get_opt(&owner.cluster)).await?;
    let lives = |found: &KafkaCluster| {
        found.metadata.deletion_timestamp.is_none() && found.uid().as_ref() == Some(&owner.reference.uid)
    };
    found.filter(lives).map(|found| found.object_ref(&())).ok_or(Error::Conflict)
}

fn metadata_with_owners(owners: Vec<OwnerReference>) -> ObjectMeta {
    ObjectMeta { owner_references: Some(owners), ..ObjectMeta::default() }
}

/// Patches the metadata, provided that the object is unchanged since it was read.
async fn write(
    context: &Context,
    api: &Api<DynamicObject>,
    present: &ObjectMeta,
    change: ObjectMeta,
) -> Result<ObjectMeta, Error> {
    context.may_write()?;
    let change = ObjectMeta { resource_version: present.resource_version.clone(), ..change };
    let parameters = PatchParams { field_manager: Some(MANAGER.to_owned()), ..PatchParams::default() };
    let (name, patch) = (present.name.as_deref().unwrap_or_default(), json!({ "metadata": change }));
    Ok(with_timeout(api.patch_metadata(name, &parameters, &Patch::Merge(patch))).await?.metadata)
}
