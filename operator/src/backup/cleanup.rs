//! Deletes the backup Secrets of a deleted KafkaCluster, which lets Kubernetes garbage collect the brokers'
//! objects.

use k8s_openapi::api::core::v1::Secret;
use kube::ResourceExt as _;
use kube::api::{Api, DeleteParams, Preconditions, PropagationPolicy};
use kube::core::PartialObjectMeta;
use milena_cluster_protocol::introduction::members;
use milena_crds::KafkaPartitions;
use milena_crds::v1alpha1::KafkaCluster;

use super::save::{recorded_crd_uids, secret_name, selector};
use crate::api::with_timeout;
use crate::cluster_identity;
use crate::context::Context;
use crate::crds::CrdUids;
use crate::error::Error;
use crate::state::Handle;

/// JSON pointer to the StatefulSet field that says whether its PVCs are deleted with it.
const WHEN_DELETED: &str = "/spec/persistentVolumeClaimRetentionPolicy/whenDeleted";

/// Deletes the backup Secrets of a cluster that has no KafkaCluster, unless the KafkaCluster is about to be
/// restored.
pub(crate) async fn delete_backup_secrets(context: &Context, handle: &Handle) -> Result<(), Error> {
    let (namespace, cluster) = &handle.name;
    let api: Api<Secret> = Api::namespaced(context.client.clone(), namespace);
    let found = match with_timeout(api.list_metadata(&selector(cluster))).await {
        Ok(found) => found.items,
        // The operator keeps its access to this namespace's Secrets for as long as backup Secrets exist.
        // Being denied therefore means that none are left.
        Err(Error::Refused(_)) => Vec::new(),
        Err(error) => return Err(error),
    };
    let first = found.iter().find(|one| one.name_any() == secret_name(cluster, 0));
    let first = first.filter(|first| first.metadata.deletion_timestamp.is_none());
    let Some(uid) = first.and_then(|first| first.uid()) else { return Ok(()) };
    let owns_brokers = handle.state().backup.owns_brokers(&uid);
    // Keep the backup Secrets if they own no StatefulSet and this process has never seen their KafkaCluster.
    // A restore may be in progress, because a tool such as Velero restores Secrets before the KafkaCluster.
    if !owns_brokers && !handle.state().backup.had_cluster {
        return Ok(());
    }
    // Check with the API server, not the cache, that the KafkaCluster is gone. A mistake would be costly: the
    // backup Secrets own the StatefulSets, so deleting them also deletes the brokers.
    let clusters: Api<KafkaCluster> = Api::namespaced(context.client.clone(), namespace);
    let exists = with_timeout(clusters.get_opt(cluster)).await?.is_some();
    let now = CrdUids::read(&context.client).await?;
    let has_ended = |one: &PartialObjectMeta<Secret>| {
        recorded_crd_uids(one.annotations()).is_some_and(|noted| noted.replaced_kinds(&now).next().is_some())
    };
    if exists || owns_brokers && found.iter().any(has_ended) {
        return Err(Error::Conflict);
    }
    let is_orphaned = was_orphaned(context, handle).await?;
    if is_orphaned {
        tracing::info!(
            namespace,
            cluster,
            "KafkaCluster was deleted with --cascade=orphan; keeping its objects"
        );
    } else {
        tracing::info!(namespace, cluster, "KafkaCluster was deleted; deleting its objects");
        let deletes_volumes = owns_brokers && are_volumes_deleted(handle);
        cluster_identity::clean_up_secrets(handle, context, deletes_volumes).await?;
    }
    // Delete the first backup Secret last, because it owns the RoleBinding that grants access to Secrets.
    for secret in found.into_iter().rev() {
        context.may_write()?;
        let parameters = DeleteParams {
            preconditions: Some(Preconditions { uid: secret.uid(), resource_version: None }),
            propagation_policy: is_orphaned.then_some(PropagationPolicy::Orphan),
            ..DeleteParams::default()
        };
        match with_timeout(api.delete(&secret.name_any(), &parameters)).await {
            Ok(_) | Err(Error::NotFound | Error::Conflict) => {}
            Err(error) => return Err(error),
        }
    }
    handle.state().backup.had_cluster = false;
    Ok(())
}

/// Returns whether the KafkaCluster was deleted with `--cascade=orphan`. In that case the KafkaPartitions
/// object `<cluster>-members`, which lists the brokers' keys, still exists without an owner. Any other
/// deletion removes it, because the KafkaCluster is its only owner. This check also works if the operator was
/// down during the deletion.
async fn was_orphaned(context: &Context, handle: &Handle) -> Result<bool, Error> {
    let api: Api<KafkaPartitions> = Api::namespaced(context.client.clone(), &handle.name.0);
    let found = with_timeout(api.get_metadata_opt(&members::object_name(&handle.name.1))).await?;
    Ok(found.is_some_and(|found| found.owner_references().is_empty()))
}

/// Returns whether deleting the StatefulSets also deletes all their PVCs. This reads the StatefulSets' own
/// PVC retention policy, because Kubernetes follows that policy even if the KafkaCluster's last spec differs.
fn are_volumes_deleted(handle: &Handle) -> bool {
    let state = handle.state();
    let mut sets = state.owned.iter().filter(|((plural, _), _)| plural == "statefulsets").peekable();
    sets.peek().is_some()
        && sets.all(|(_, set)| set.data.pointer(WHEN_DELETED).is_some_and(|when| when == "Delete"))
}
