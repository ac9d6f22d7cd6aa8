//! Manages what identifies a cluster to its clients: the cluster id, the CA and the credentials. All three
//! live as long as the volumes, so a KafkaCluster that is re-created or restored on the same volumes looks
//! the same to clients.

use k8s_openapi::api::core::v1::Secret;
use kube::{
    Resource as _, ResourceExt as _,
    api::{Api, ApiResource, ListParams, Patch, PatchParams},
    core::PartialObjectMeta,
    runtime::events::EventType,
};
use milena_crds::v1alpha1::KafkaCluster;
use milena_crds::{names, restore::named_cluster_id};
use milena_reasons::Reason;
use serde_json::json;

use crate::{
    api::{MANAGER, PAGE_SIZE, list_paged, owner, with_timeout},
    context::Context,
    error::Error,
    ownership::{Owner, adopt, is_set_by_operator, release},
    secrets::{Component, SecretMetadata, Secrets},
    state::Handle,
    watch::trim,
};

/// Writes the cluster id into an annotation of the KafkaCluster, where brokers read it and backups include
/// it. Returns true after a write; the watch then delivers the updated object.
pub(crate) async fn write_cluster_id(
    handle: &Handle,
    context: &Context,
    cluster: &KafkaCluster,
) -> Result<bool, Error> {
    let id = handle.state().cluster_id();
    let Some(id) = id.filter(|_| named_cluster_id(cluster.annotations()).is_none()) else {
        return Ok(false);
    };
    if let Some(text) = cluster.annotations().get(names::CLUSTER_ID) {
        let note = format!(
            "The annotation {} must be a UUID or a 22-character Kafka cluster id, not \"{text}\"; keeping \
             the id {id}",
            names::CLUSTER_ID
        );
        context
            .publish_event(
                &cluster.object_ref(&()),
                EventType::Warning,
                Reason::InvalidClusterId,
                "KeepClusterId",
                note,
            )
            .await;
    }
    context.may_write()?;
    let api: Api<KafkaCluster> = Api::namespaced(context.client.clone(), &handle.name.0);
    let metadata =
        json!({ "resourceVersion": cluster.resource_version(), "annotations": { names::CLUSTER_ID: id } });
    let parameters = PatchParams { field_manager: Some(MANAGER.to_owned()), ..PatchParams::default() };
    match with_timeout(api.patch_metadata(
        &handle.name.1,
        &parameters,
        &Patch::Merge(json!({ "metadata": metadata })),
    ))
    .await
    {
        Ok(_) => Ok(true),
        // Continue reconciling even if an admission policy rejects the cluster id annotation.
        Err(Error::Refused(reason)) => {
            tracing::warn!(
                namespace = handle.name.0,
                name = handle.name.1,
                reason,
                "the API server rejected the KafkaCluster's cluster id annotation; continuing without it"
            );
            Ok(false)
        }
        Err(error) => Err(error),
    }
}

/// Makes the KafkaCluster own the CA and credentials Secrets if `deleteWithCluster` is set, and removes their
/// owners otherwise.
pub(crate) async fn set_owners_of_secrets(
    handle: &Handle,
    context: &Context,
    cluster: &KafkaCluster,
) -> Result<(), Error> {
    let (namespace, name) = &handle.name;
    let reference = owner(name, &cluster.uid().unwrap_or_default());
    let owner = Owner { namespace: namespace.clone(), cluster: name.clone(), reference };
    let kind = ApiResource::erase::<Secret>(&());
    for secret in [names::ca_secret(name), names::credentials_secret(name)] {
        let Some(has) = handle.state().secrets.get(&secret).map(|known| known.owner.clone()) else {
            continue;
        };
        let done = match cluster.spec.storage.delete_with_cluster {
            true if has != owner.reference.uid => {
                adopt(context, &kind, &secret, &owner, None).await.map(drop)
            }
            false if !has.is_empty() => release(context, &kind, namespace, &secret).await,
            _ => Ok(()),
        };
        match done {
            // Ignore a denied request: the operator may not have access to Secrets yet, because it grants
            // itself that access later in the reconcile.
            Ok(()) | Err(Error::NotFound | Error::Refused(_)) => {}
            Err(error) => return Err(error),
        }
    }
    Ok(())
}

/// Cleans up the Secrets of a deleted KafkaCluster. If its volumes are deleted too (`deletes_volumes`),
/// deletes the CA, credentials and user Secrets. Otherwise keeps the CA and credentials Secrets, and removes
/// any owner references that the operator had set on them.
pub(crate) async fn clean_up_secrets(
    handle: &Handle,
    context: &Context,
    deletes_volumes: bool,
) -> Result<(), Error> {
    let (namespace, cluster) = &handle.name;
    let api: Api<PartialObjectMeta<Secret>> = Api::namespaced(context.client.clone(), namespace);
    let made = format!("{}={cluster},{}={MANAGER}", names::CLUSTER, names::MANAGED_BY);
    let lasting = [names::ca_secret(cluster), names::credentials_secret(cluster)];
    let pages = ListParams::default().labels(&made).limit(PAGE_SIZE);
    for secret in list_paged(&api, pages, |secret| Some(trim(secret))).await? {
        let name = secret.name_any();
        let is_lasting = lasting.contains(&name);
        let is_users = SecretMetadata::of(&secret.metadata).component == Component::User.name();
        // Touch only Secrets with an owner reference that the operator set. Labels do not prove that the
        // operator created a Secret, because a user's copy of a Secret has the same labels.
        let is_owned = secret.owner_references().iter().any(is_set_by_operator);
        if deletes_volumes && is_owned && (is_lasting || is_users) {
            Secrets::new(context, namespace).delete(&name, secret.uid()).await?;
        } else if is_owned && is_lasting {
            release(context, &ApiResource::erase::<Secret>(&()), namespace, &name).await?;
        }
    }
    Ok(())
}
