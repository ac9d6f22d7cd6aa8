//! Sets two owners on the Kubernetes objects that brokers depend on: the KafkaCluster and the *backup
//! Secret*, which is the first of the Secrets that hold a backup of the cluster's custom resources.
//!
//! Deleting the CRDs deletes the KafkaCluster but not the backup Secret, so Kubernetes does not garbage
//! collect the objects.

use k8s_openapi::api::coordination::v1::Lease;
use k8s_openapi::api::core::v1::Secret;
use k8s_openapi::apimachinery::pkg::apis::meta::v1::OwnerReference;
use kube::api::{Api, ApiResource};
use kube::{Resource as _, ResourceExt as _};
use milena_crds::{KafkaPartitions, KafkaUser};

use crate::api::{owner, with_timeout};
use crate::cluster;
use crate::context::Context;
use crate::error::Error;
use crate::ownership::{Owner, adopt};
use crate::secrets::Secrets;
use crate::state::Handle;
use crate::state::backup_ledger::{Name, Owned, OwnerPolicy};

/// The change to make to an object's owners.
enum OwnerChange {
    /// Give the object two owners: the given owner, and the first of the Secrets that hold the backup of the
    /// cluster's custom resources.
    SetBoth(OwnerReference),
    /// Set only this owner.
    Adopt(OwnerReference),
    /// Delete the object, which is the Secret of a deleted KafkaUser.
    Delete,
}

/// Adds missing owner references to all objects of a cluster, including after the KafkaCluster was re-created
/// or restored.
pub(crate) async fn add_missing_owners(
    context: &Context,
    handle: &Handle,
    first: &OwnerReference,
) -> Result<(), Error> {
    let mut result = Ok(());
    for ((plural, name), step) in pending_owner_changes(context, handle, first) {
        let Some(kind) = kind_of(&plural) else { continue };
        let (reference, second) = match step {
            OwnerChange::SetBoth(reference) => (reference, Some(first)),
            OwnerChange::Adopt(reference) => (reference, None),
            OwnerChange::Delete => {
                delete_users_secret(context, handle, &name).await?;
                continue;
            }
        };
        let owner = Owner { namespace: handle.name.0.clone(), cluster: handle.name.1.clone(), reference };
        match adopt(context, &kind, &name, &owner, second).await {
            Ok(got) => {
                let mut state = handle.state();
                if !state.is_deleted_since(&got) {
                    state.backup.record_metadata(&plural, &name, Some(&got));
                }
            }
            Err(Error::NotFound) => {}
            // Patching the owners of a broker's Lease often conflicts, because the Lease is renewed every
            // second. Update the other objects before returning the conflict.
            Err(Error::Conflict) => result = Err(Error::Conflict),
            Err(error) => return Err(error),
        }
    }
    result
}

/// Deletes the Secret of a KafkaUser that no longer exists.
async fn delete_users_secret(context: &Context, handle: &Handle, name: &str) -> Result<(), Error> {
    let users: Api<KafkaUser> = Api::namespaced(context.client.clone(), &handle.name.0);
    if with_timeout(users.get_opt(name)).await?.is_some() {
        return Ok(());
    }
    Secrets::new(context, &handle.name.0).delete(name, None).await
}

/// Returns the objects that lack an owner or must be deleted.
fn pending_owner_changes(
    context: &Context,
    handle: &Handle,
    first: &OwnerReference,
) -> Vec<(Name, OwnerChange)> {
    let state = handle.state();
    let knows_users = *context.users_synced.borrow();
    let cluster = state.cluster.as_ref();
    let cluster = cluster
        .filter(|cluster| !cluster::is_paused(cluster) && cluster.metadata.deletion_timestamp.is_none());
    let Some((cluster, uid)) = cluster.and_then(|cluster| Some((cluster, cluster.uid()?))) else {
        return Vec::new();
    };
    let main = owner(&handle.name.1, &uid);
    let step = |(name, owned): (&Name, &Owned)| {
        let has = |one: &OwnerReference| owned.owners.contains(&one.uid);
        let step = match owned.part {
            OwnerPolicy::WithVolumes if !cluster.spec.storage.delete_with_cluster => None,
            OwnerPolicy::WithVolumes | OwnerPolicy::Ordinary => {
                (!has(&main) || !has(first)).then(|| OwnerChange::SetBoth(main.clone()))
            }
            OwnerPolicy::Members => (!has(&main)).then(|| OwnerChange::Adopt(main.clone())),
            OwnerPolicy::Users if !knows_users => None,
            // Skip a user's Secret that the KafkaUser does not own yet. The KafkaUser reconciler adopts that
            // Secret after checking its content.
            OwnerPolicy::Users => {
                match state.users.get(&name.1).and_then(|user| user.controller_owner_ref(&())) {
                    Some(user) => (has(&user) && !has(first)).then_some(OwnerChange::SetBoth(user)),
                    // The KafkaUser is gone. Kubernetes does not garbage collect the user's Secret while it
                    // has a second owner (`first`, the backup Secret), so the operator must delete it.
                    None => has(first).then_some(OwnerChange::Delete),
                }
            }
        };
        Some((name.clone(), step?))
    };
    state.backup.owned().filter_map(step).collect()
}

fn kind_of(plural: &str) -> Option<ApiResource> {
    let others = [
        ApiResource::erase::<Secret>(&()),
        ApiResource::erase::<Lease>(&()),
        ApiResource::erase::<KafkaPartitions>(&()),
    ];
    let all = cluster::kinds().into_iter().chain(cluster::external_kinds()).chain(others);
    all.into_iter().find(|kind| kind.plural == plural)
}
