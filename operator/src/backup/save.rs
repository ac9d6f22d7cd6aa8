//! Writes the backup Secrets.

use std::collections::BTreeMap;

use k8s_openapi::ByteString;
use k8s_openapi::api::core::v1::Secret;
use k8s_openapi::apimachinery::pkg::apis::meta::v1::{ObjectMeta, OwnerReference};
use kube::api::{Api, ListParams, Patch, PatchParams, PostParams};
use kube::{Resource as _, ResourceExt as _};
use milena_crds::{KafkaTopic, KafkaUser, names};
use serde_json::json;

use super::owners::add_missing_owners;
use crate::api::{MANAGER, PAGE_SIZE, list_paged, owner, with_timeout};
use crate::context::Context;
use crate::crds::CrdUids;
use crate::error::Error;
use crate::ownership::Owner;
use crate::secrets::{rbac, text};
use crate::state::Handle;
use crate::state::backup_format::{key, of_topic, of_user};
use crate::state::backup_ledger::Changes;

/// Value of the `app.kubernetes.io/component` label on the backup Secrets.
const COMPONENT: &str = "copies";
/// Annotation of the first backup Secret: the UIDs of the CRDs at the time of the backup, as JSON.
const CRD_UIDS_ANNOTATION: &str = "milena.dev/definitions";

/// Reads the CRD UIDs from the annotations of the first backup Secret.
pub(crate) fn recorded_crd_uids(annotations: &BTreeMap<String, String>) -> Option<CrdUids> {
    serde_json::from_str(annotations.get(CRD_UIDS_ANNOTATION)?).ok()
}

/// Returns the annotation that records the CRD UIDs.
pub(crate) fn crd_uids_annotation(uids: &CrdUids) -> Result<BTreeMap<String, String>, Error> {
    Ok([(CRD_UIDS_ANNOTATION.to_owned(), serde_json::to_string(uids)?)].into())
}

/// Returns the name of the backup Secret with this number.
pub(crate) fn secret_name(cluster: &str, number: u32) -> String {
    if number == 0 { format!("{cluster}-copies") } else { format!("{cluster}-copies-{number}") }
}

/// Returns the number in the name of a backup Secret.
pub(crate) fn number_of(cluster: &str, name: &str) -> Option<u32> {
    let rest = name.strip_prefix(cluster)?.strip_prefix("-copies")?;
    if rest.is_empty() { Some(0) } else { rest.strip_prefix('-')?.parse().ok() }
}

/// Returns the label selector for the backup Secrets of one cluster.
pub(crate) fn selector(cluster: &str) -> ListParams {
    ListParams::default().labels(&format!("{}={cluster},{}={COMPONENT}", names::CLUSTER, names::COMPONENT))
}

/// Writes all pending changes to the backup Secrets.
pub(crate) async fn write(context: &Context, handle: &Handle) -> Result<(), Error> {
    let api: Api<Secret> = Api::namespaced(context.client.clone(), &handle.name.0);
    let owned_by =
        |reference| Owner { namespace: handle.name.0.clone(), cluster: handle.name.1.clone(), reference };
    let is_open = handle.state().backup.is_open();
    let uid = handle.state().cluster.as_ref().and_then(|cluster| cluster.uid());
    if let Some(uid) = uid.filter(|_| !is_open) {
        rbac::obtain(context, &owned_by(owner(&handle.name.1, &uid))).await?;
    }
    let (first, noted) = first_secret(context, handle, &api).await?;
    if !is_open {
        rbac::add_backup_owner(context, &owned_by(first.clone())).await?;
        let opened = open_ledger(context, handle, &api).await;
        opened.inspect_err(|_| handle.state().backup.close())?;
    }
    // A changed CRD UID normally means that the CRD was deleted and re-created. That conclusion is valid only
    // if the backup Secrets own the brokers' StatefulSets. If they do not, the Secrets are new or a backup
    // tool has restored them, and the CRD UIDs in them may come from another Kubernetes cluster.
    let owns_brokers = handle.state().backup.owns_brokers(&first.uid);
    if !owns_brokers || handle.state().backup.has_due() {
        let now = CrdUids::read(&context.client).await?;
        // Write nothing if a CRD was deleted and re-created. Its resources were deleted with it rather than
        // by a user, so they must stay in the backup.
        if owns_brokers && noted.replaced_kinds(&now).next().is_some() {
            return Err(Error::Conflict);
        }
        if now != noted {
            let patch = Patch::Merge(json!({ "metadata": { "annotations": crd_uids_annotation(&now)? } }));
            with_timeout(api.patch_metadata(&first.name, &patch_params(), &patch)).await?;
        }
    }
    let mut writes = handle.state().backup.take().into_iter();
    while let Some((number, changes)) = writes.next() {
        match write_secret(context, handle, &api, number, &changes).await {
            Ok(()) => handle.state().backup.wrote(number, changes),
            Err(error) => {
                let unwritten = changes.into_iter().chain(writes.flat_map(|(_, changes)| changes));
                handle.state().backup.failed(unwritten.collect());
                return Err(error);
            }
        }
    }
    add_missing_owners(context, handle, &first).await
}

/// Returns an owner reference to the first backup Secret and the CRD UIDs that it records. Creates the Secret
/// if necessary.
async fn first_secret(
    context: &Context,
    handle: &Handle,
    api: &Api<Secret>,
) -> Result<(OwnerReference, CrdUids), Error> {
    let name = secret_name(&handle.name.1, 0);
    let found = match with_timeout(api.get_metadata(&name)).await {
        Ok(found) if found.metadata.deletion_timestamp.is_some() => {
            handle.state().backup.close();
            return Err(Error::Conflict);
        }
        Ok(found) => found.metadata,
        Err(Error::NotFound) => {
            let mut secret = empty_secret(handle, 0);
            secret.metadata.annotations = Some(crd_uids_annotation(&CrdUids::read(&context.client).await?)?);
            context.may_write()?;
            with_timeout(api.create(&post_params(), &secret)).await?.metadata
        }
        Err(error) => return Err(error),
    };
    let noted = found.annotations.as_ref().and_then(recorded_crd_uids).unwrap_or_default();
    let owner = OwnerReference {
        api_version: Secret::api_version(&()).into_owned(),
        kind: Secret::kind(&()).into_owned(),
        uid: found.uid.unwrap_or_default(),
        name,
        controller: None,
        block_owner_deletion: None,
    };
    Ok((owner, noted))
}

fn empty_secret(handle: &Handle, number: u32) -> Secret {
    let (namespace, cluster) = &handle.name;
    // Omit the `app.kubernetes.io/instance` label, because Argo CD would prune a Secret that has this label
    // and no owner.
    let labels = [
        (names::CLUSTER, cluster.as_str()),
        (names::COMPONENT, COMPONENT),
        (names::APP_NAME, "milena"),
        (names::MANAGED_BY, MANAGER),
    ];
    let metadata = ObjectMeta {
        name: Some(secret_name(cluster, number)),
        namespace: Some(namespace.clone()),
        labels: Some(labels.map(|(name, value)| (name.to_owned(), value.to_owned())).into()),
        ..ObjectMeta::default()
    };
    Secret { metadata, ..Secret::default() }
}

fn post_params() -> PostParams {
    PostParams { field_manager: Some(MANAGER.to_owned()), ..PostParams::default() }
}

fn patch_params() -> PatchParams {
    PatchParams { field_manager: Some(MANAGER.to_owned()), ..PatchParams::default() }
}

async fn write_secret(
    context: &Context,
    handle: &Handle,
    api: &Api<Secret>,
    number: u32,
    changes: &Changes,
) -> Result<(), Error> {
    context.may_write()?;
    let name = secret_name(&handle.name.1, number);
    let bytes = |text: &String| ByteString(text.clone().into_bytes());
    let data: BTreeMap<&String, Option<ByteString>> =
        changes.iter().map(|(key, text)| (key, text.as_ref().map(bytes))).collect();
    let patch = Patch::Merge(json!({ "data": data }));
    match with_timeout(api.patch_metadata(&name, &patch_params(), &patch)).await {
        Err(Error::NotFound) if number > 0 => {
            with_timeout(api.create(&post_params(), &empty_secret(handle, number))).await?;
            with_timeout(api.patch_metadata(&name, &patch_params(), &patch)).await?;
        }
        written => drop(written?),
    }
    Ok(())
}

/// Reads the copies of resources in the backup Secrets, and queues a write for every resource that differs
/// from its copy.
async fn open_ledger(context: &Context, handle: &Handle, api: &Api<Secret>) -> Result<(), Error> {
    let mut there = Vec::new();
    for secret in with_timeout(api.list(&selector(&handle.name.1))).await? {
        let Some(number) = number_of(&handle.name.1, &secret.name_any()) else { continue };
        let keys = secret.data.iter().flat_map(BTreeMap::keys);
        there.extend(keys.filter_map(|key| Some((number, key.clone(), text(&secret, key)?))));
    }
    // From now on, back up each resource that a watch reports as changed. Then list the existing resources
    // and back them up too, because a resource that does not change may produce no watch event.
    handle.state().backup.open(there);
    let ((namespace, cluster), pages) = (&handle.name, ListParams::default().limit(PAGE_SIZE));
    let topics = Api::<KafkaTopic>::namespaced(context.client.clone(), namespace);
    let topics = list_paged(&topics, pages.clone(), |topic| {
        (topic.cluster_name() == cluster)
            .then(|| (key("kafkatopics", &topic.name_any()), Some(of_topic(&topic))))
    })
    .await?;
    let users = Api::<KafkaUser>::namespaced(context.client.clone(), namespace);
    let users = list_paged(&users, pages, |user| {
        (user.cluster_name() == cluster).then(|| (key("kafkausers", &user.name_any()), Some(of_user(&user))))
    })
    .await?;
    let listed: Changes = topics.into_iter().chain(users).collect();
    let mut state = handle.state();
    if let Some(cluster) = state.requested.clone() {
        state.back_up_cluster(&cluster);
    }
    state.backup.record_listed(listed, &key("kafkaclusters", &handle.name.1));
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn secret_number_round_trips_through_name() {
        for number in [0, 1, 12] {
            assert_eq!(number_of("demo", &secret_name("demo", number)), Some(number));
        }
        for name in ["demo-copies-x", "demo-ca", "other-copies", "demo-copiesx"] {
            assert_eq!(number_of("demo", name), None, "{name}");
        }
    }
}
