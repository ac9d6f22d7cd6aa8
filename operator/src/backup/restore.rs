//! Re-creates custom resources from the backup Secrets after their CRDs were deleted and installed again.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use futures::{StreamExt as _, TryStreamExt as _, stream};
use k8s_openapi::api::apps::v1::StatefulSet;
use k8s_openapi::api::core::v1::Secret;
use kube::api::{Api, ApiResource, DynamicObject, ListParams, Patch, PatchParams, PostParams};
use kube::core::GroupVersionKind;
use kube::{Client, ResourceExt as _};
use milena_crds::accepted::{ACCEPTED_SPEC, digest};
use milena_crds::{GROUP, KafkaTopic, VERSION, names};
use serde_json::json;
use tokio::sync::watch::{Receiver, Sender};
use tokio::time::sleep;

use super::save::{crd_uids_annotation, recorded_crd_uids, secret_name, selector};
use crate::accepted::recorded_condition;
use crate::api::{MANAGER, Scope, with_timeout};
use crate::crds::{CrdUids, KINDS};
use crate::error::Error;
use crate::secrets::text;
use crate::state::cluster_label;
use crate::watch::ObjectName;

/// Delay after a failed attempt to re-create custom resources from the backup Secrets.
const RECREATE_RETRY_DELAY: Duration = Duration::from_millis(250);
/// Delay between checks for a missing CRD.
const MISSING_CRD_DELAY: Duration = Duration::from_secs(1);
/// Maximum number of resources created concurrently.
const CONCURRENT_RECREATIONS: usize = 16;

/// Sets `leader` to true once this replica holds the leader election Lease (`held`) and has re-created all
/// resources that were deleted with their CRDs. If reconcilers started earlier, they would treat the missing
/// resources as deleted by a user.
pub(crate) async fn lead_after_restore(
    client: Client,
    scope: Scope,
    mut held: Receiver<bool>,
    leader: Sender<bool>,
) {
    while held.wait_for(|held| *held).await.is_ok() {
        let mut until_lost = held.clone();
        tokio::select! {
            () = recreate_with_retries(&client, &scope) => drop(leader.send_replace(true)),
            _ = until_lost.wait_for(|held| !held) => continue,
        }
        let is_over = held.wait_for(|held| !held).await.is_err();
        leader.send_replace(false);
        if is_over {
            return;
        }
    }
    leader.send_replace(false);
}

async fn recreate_with_retries(client: &Client, scope: &Scope) {
    loop {
        match recreate_in_all_clusters(client, scope).await {
            Ok(()) => return,
            Err(Error::Refused(reason)) => {
                tracing::warn!(reason, "cannot re-create resources that were deleted with their CRDs");
                return;
            }
            Err(Error::NotFound) => sleep(MISSING_CRD_DELAY).await,
            Err(error) => {
                tracing::warn!(%error, "cannot check whether resources must be re-created from the backup Secrets; retrying");
                sleep(RECREATE_RETRY_DELAY).await;
            }
        }
    }
}

async fn recreate_in_all_clusters(client: &Client, scope: &Scope) -> Result<(), Error> {
    let uids = CrdUids::read(client).await?;
    // Find clusters by their StatefulSets and not by their backup Secrets, because the operator may only read
    // Secrets in namespaces that have a cluster. `match_any` lets the API server respond from its cache.
    // Speed matters here, because the operator elects no partition leaders until all clusters are checked.
    let ours = ListParams::default().labels(&format!("{}={MANAGER}", names::MANAGED_BY)).match_any();
    let mut clusters: BTreeMap<ObjectName, BTreeSet<String>> = BTreeMap::new();
    for api in scope.apis::<StatefulSet>(client) {
        for set in with_timeout(api.list_metadata(&ours)).await? {
            let Some(cluster) = set.namespace().zip(cluster_label(&set)) else { continue };
            let owners = set.owner_references().iter().map(|owner| owner.uid.clone());
            clusters.entry(cluster).or_default().extend(owners);
        }
    }
    let checks: Vec<_> = clusters
        .iter()
        .map(|(cluster, owners)| recreate_if_crds_replaced(client, cluster, owners, &uids))
        .collect();
    stream::iter(checks).buffer_unordered(CONCURRENT_RECREATIONS).try_collect().await
}

/// If the CRDs were deleted and installed again, re-creates a cluster's custom resources from its backup
/// Secrets. `owners` holds the UIDs in the owner references of the cluster's StatefulSets.
async fn recreate_if_crds_replaced(
    client: &Client,
    (namespace, cluster): &ObjectName,
    owners: &BTreeSet<String>,
    uids: &CrdUids,
) -> Result<(), Error> {
    let api: Api<Secret> = Api::namespaced(client.clone(), namespace);
    let first = match with_timeout(api.get_metadata(&secret_name(cluster, 0))).await {
        Ok(first) => first,
        Err(Error::NotFound) => return Ok(()),
        Err(Error::Refused(reason)) => {
            tracing::warn!(
                namespace,
                cluster,
                reason,
                "cannot read the backup Secret; resources that were deleted with their CRDs will not be \
                 re-created"
            );
            return Ok(());
        }
        Err(error) => return Err(error),
    };
    // Do nothing unless the first backup Secret owns one of the cluster's StatefulSets. If it does not, a
    // tool such as Velero has restored the Secrets, and that tool restores the custom resources too. The CRD
    // UIDs recorded in such Secrets are outdated or come from another Kubernetes cluster.
    let owns_brokers = first.uid().is_some_and(|uid| owners.contains(&uid));
    let Some(noted) = recorded_crd_uids(first.annotations()).filter(|_| owns_brokers) else { return Ok(()) };
    let is_undecided = KINDS.iter().any(|plural| noted.is_undecided(plural, uids));
    match is_undecided || noted.replaced_kinds(uids).next().is_some() {
        true => recreate_resources(client, namespace, cluster, uids).await,
        false => Ok(()),
    }
}

/// Re-creates the resources of one cluster that were deleted with their CRDs.
async fn recreate_resources(
    client: &Client,
    namespace: &str,
    cluster: &str,
    uids: &CrdUids,
) -> Result<(), Error> {
    let api: Api<Secret> = Api::namespaced(client.clone(), namespace);
    let secrets = with_timeout(api.list(&selector(cluster))).await?.items;
    let first =
        secrets.iter().find_map(|secret| Some((secret.name_any(), recorded_crd_uids(secret.annotations())?)));
    let Some((first, mut before)) = first else { return Ok(()) };
    if before.any_missing_from(uids) {
        return Err(Error::NotFound);
    }
    for plural in KINDS {
        if before.is_undecided(plural, uids) && are_all_gone(client, namespace, &secrets, plural).await? {
            // Record that the CRD was replaced before re-creating any resource. If the operator restarted
            // midway, some resources would exist again, and `are_all_gone` could no longer detect the
            // replacement.
            before.mark_replaced(plural);
            record_crd_uids(&api, &first, &before).await?;
        }
    }
    for plural in before.replaced_kinds(uids) {
        let backup = copies(&secrets, plural);
        tracing::info!(
            namespace,
            cluster,
            resource = plural,
            count = backup.len(),
            "re-creating resources from the backup Secrets"
        );
        let made = stream::iter(backup).map(|copy| create_from_copy(client, namespace, copy));
        made.buffer_unordered(CONCURRENT_RECREATIONS).try_collect::<()>().await?;
    }
    record_crd_uids(&api, &first, uids).await
}

async fn record_crd_uids(api: &Api<Secret>, secret: &str, uids: &CrdUids) -> Result<(), Error> {
    let patch = Patch::Merge(json!({ "metadata": { "annotations": crd_uids_annotation(uids)? } }));
    let parameters = PatchParams { field_manager: Some(MANAGER.to_owned()), ..PatchParams::default() };
    with_timeout(api.patch_metadata(secret, &parameters, &patch)).await?;
    Ok(())
}

/// Returns the JSON of each resource of one kind in the backup Secrets.
fn copies(secrets: &[Secret], plural: &str) -> Vec<String> {
    let prefix = format!("{plural}.");
    let found = secrets.iter().flat_map(|secret| {
        let keys = secret.data.iter().flat_map(BTreeMap::keys).filter(|key| key.starts_with(&prefix));
        keys.filter_map(|key| text(secret, key))
    });
    found.collect()
}

/// Returns whether the backup Secrets hold resources of a kind, and all of these resources are gone from the
/// API server. If the operator cannot read the CRD's UID, this is the only sign that the CRD was re-created.
///
/// A resource that exists but was never reconciled also counts as gone, because a user or a GitOps tool may
/// have applied it again after the CRD was re-created.
async fn are_all_gone(
    client: &Client,
    namespace: &str,
    secrets: &[Secret],
    plural: &str,
) -> Result<bool, Error> {
    let copies = copies(secrets, plural);
    for copy in &copies {
        let object: DynamicObject = serde_json::from_str(copy)?;
        let found = with_timeout(api_for(client, namespace, &object).get_opt(&object.name_any())).await?;
        let observed = found.and_then(|found| found.data.pointer("/status/observedGeneration")?.as_i64());
        if observed.is_some_and(|generation| generation > 0) {
            return Ok(false);
        }
    }
    Ok(!copies.is_empty())
}

fn kind_of(object: &DynamicObject) -> &str {
    object.types.as_ref().map_or("", |types| &types.kind)
}

fn api_for(client: &Client, namespace: &str, object: &DynamicObject) -> Api<DynamicObject> {
    let resource = ApiResource::from_gvk(&GroupVersionKind::gvk(GROUP, VERSION, kind_of(object)));
    Api::namespaced_with(client.clone(), namespace, &resource)
}

/// Creates one resource from its copy in a backup Secret, unless a user has already re-created it.
async fn create_from_copy(client: &Client, namespace: &str, copy: String) -> Result<(), Error> {
    let object: DynamicObject = serde_json::from_str(&copy)?;
    let (name, kind, api) = (object.name_any(), kind_of(&object), api_for(client, namespace, &object));
    let parameters = PostParams { field_manager: Some(MANAGER.to_owned()), ..PostParams::default() };
    match with_timeout(api.create(&parameters, &object)).await {
        Err(Error::Conflict) if kind == "KafkaTopic" => {
            restore_topic_id(client, namespace, &name, object.annotations().get(names::TOPIC_ID)).await?;
        }
        Ok(_) | Err(Error::Conflict) => {}
        Err(Error::Terminating) => return Ok(()),
        Err(Error::Refused(reason)) => {
            tracing::warn!(
                namespace,
                kind,
                name,
                reason,
                "cannot re-create a resource from the backup Secrets"
            );
            return Ok(());
        }
        Err(error) => return Err(error),
    }
    // Restore the status too, because it records which one-time requests in annotations, such as unclean
    // elections, were completed. Without it, those requests would run again if a GitOps tool re-applies the
    // annotations.
    let mut status =
        object.data.get("status").and_then(|status| status.as_object()).cloned().unwrap_or_default();
    if let Some(record) = object.annotations().get(ACCEPTED_SPEC) {
        status.insert("conditions".to_owned(), json!([recorded_condition(digest(record))]));
    }
    if !status.is_empty() {
        let parameters = PatchParams { field_manager: Some(MANAGER.to_owned()), ..PatchParams::default() };
        with_timeout(api.patch_status(&name, &parameters, &Patch::Merge(json!({ "status": status }))))
            .await?;
    }
    Ok(())
}

/// If a user has re-created a KafkaTopic, sets its topic id to `id`, the id that it had before. Does nothing
/// if the KafkaTopic already specifies an id.
async fn restore_topic_id(
    client: &Client,
    namespace: &str,
    name: &str,
    id: Option<&String>,
) -> Result<(), Error> {
    let api: Api<KafkaTopic> = Api::namespaced(client.clone(), namespace);
    let (Some(found), Some(id)) = (with_timeout(api.get_opt(name)).await?, id) else { return Ok(()) };
    if found.topic_id() != found.own_id() || found.annotations().contains_key(names::TOPIC_ID) {
        return Ok(());
    }
    let metadata =
        json!({ "resourceVersion": found.resource_version(), "annotations": { names::TOPIC_ID: id } });
    let parameters = PatchParams { field_manager: Some(MANAGER.to_owned()), ..PatchParams::default() };
    with_timeout(api.patch(name, &parameters, &Patch::Merge(json!({ "metadata": metadata })))).await?;
    Ok(())
}
