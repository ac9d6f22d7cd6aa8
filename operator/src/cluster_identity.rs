//! What clients know a cluster by: its id, its authority and their credentials. All three last as long as the volumes do, so a
//! KafkaCluster that is made anew over them, or restored, is the same one to its clients.

use k8s_openapi::api::core::v1::Secret;
use kube::api::{Api, ApiResource, ListParams, Patch, PatchParams};
use kube::runtime::events::EventType;
use kube::{Resource as _, ResourceExt as _};
use milena_crds::restore::named_cluster_id;
use milena_crds::{KafkaCluster, names};
use serde_json::json;

use crate::api::{MANAGER, owner, within};
use crate::context::Context;
use crate::error::Error;
use crate::ownership::{Owner, adopt, is_given_by_operator, release};
use crate::secrets::{Component, Known, Secrets};
use crate::state::Handle;

/// Writes the cluster's id into the KafkaCluster, where brokers read it and a backup takes it along. Answers whether it did: the
/// watch then brings the object as it is now.
pub async fn write_cluster_id(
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
            "The annotation {} takes a UUID, or 22 characters as Kafka writes one, not \"{text}\": the id stays {id}",
            names::CLUSTER_ID
        );
        context
            .tell(&cluster.object_ref(&()), EventType::Warning, "InvalidClusterId", "KeepClusterId", note)
            .await;
    }
    context.may_write()?;
    let api: Api<KafkaCluster> = Api::namespaced(context.client.clone(), &handle.name.0);
    let metadata =
        json!({ "resourceVersion": cluster.resource_version(), "annotations": { names::CLUSTER_ID: id } });
    let parameters = PatchParams { field_manager: Some(MANAGER.to_owned()), ..PatchParams::default() };
    match within(api.patch_metadata(
        &handle.name.1,
        &parameters,
        &Patch::Merge(json!({ "metadata": metadata })),
    ))
    .await
    {
        Ok(_) => Ok(true),
        // A policy that refuses the annotation stops no cluster.
        Err(Error::Refused(reason)) => {
            tracing::warn!(
                namespace = handle.name.0,
                name = handle.name.1,
                reason,
                "the cluster's id is not kept"
            );
            Ok(false)
        }
        Err(error) => Err(error),
    }
}

/// Has the authority and the credentials go with the KafkaCluster where the volumes do, and with nothing elsewhere.
pub async fn set_owners_of_secrets(
    handle: &Handle,
    context: &Context,
    cluster: &KafkaCluster,
) -> Result<(), Error> {
    let (namespace, name) = &handle.name;
    let reference = owner(name, &cluster.uid().unwrap_or_default());
    let owner = Owner { namespace: namespace.clone(), cluster: name.clone(), reference };
    let kind = ApiResource::erase::<Secret>(&());
    for secret in [names::authority_secret(name), names::credentials_secret(name)] {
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
            // The right to Secrets is obtained later in the round.
            Ok(()) | Err(Error::NotFound | Error::Refused(_)) => {}
            Err(error) => return Err(error),
        }
    }
    Ok(())
}

/// The KafkaCluster is gone. Where its `volumes_go`, so does everything that clients log in with; else it stays, whatever owners an
/// earlier operator has left on it.
pub async fn settle_secrets(handle: &Handle, context: &Context, volumes_go: bool) -> Result<(), Error> {
    let (namespace, cluster) = &handle.name;
    let api: Api<Secret> = Api::namespaced(context.client.clone(), namespace);
    let made = format!("{}={cluster},{}={MANAGER}", names::CLUSTER, names::MANAGED_BY);
    let lasting = [names::authority_secret(cluster), names::credentials_secret(cluster)];
    for secret in within(api.list_metadata(&ListParams::default().labels(&made))).await? {
        let name = secret.name_any();
        let is_lasting = lasting.contains(&name);
        let is_users = Known::of(&secret.metadata).component == Component::User.name();
        // A person's copy has the labels, and none of the operator's owners.
        let is_owned = secret.owner_references().iter().any(is_given_by_operator);
        if volumes_go && is_owned && (is_lasting || is_users) {
            Secrets::new(context, namespace).delete(&name, secret.uid()).await?;
        } else if is_owned && is_lasting {
            release(context, &ApiResource::erase::<Secret>(&()), namespace, &name).await?;
        }
    }
    Ok(())
}
