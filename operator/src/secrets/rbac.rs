//! Grants the operator access to Secrets per namespace. A cluster-wide operator is installed without that
//! access. In each namespace with a KafkaCluster, it binds itself to the ClusterRole that the chart provides.
//! The RoleBinding is garbage collected with the last of the cluster's objects.

use std::time::Duration;

use backon::{BackoffBuilder as _, ExponentialBuilder};
use k8s_openapi::api::authentication::v1::SelfSubjectReview;
use k8s_openapi::api::authorization::v1::{
    ResourceAttributes, SelfSubjectAccessReview, SelfSubjectAccessReviewSpec,
};
use k8s_openapi::api::rbac::v1::{RoleBinding, RoleRef, Subject};
use kube::api::{DeleteParams, ObjectMeta, Patch, PatchParams, PostParams};
use kube::{Api, Client};
use tokio::time::sleep;

use crate::api::{MANAGER, Scope, with_timeout};
use crate::context::Context;
use crate::error::Error;
use crate::ownership::Owner;

/// Maximum number of times that the operator checks its access to Secrets after it creates a RoleBinding,
/// which takes a moment to become effective.
const ACCESS_CHECKS: u32 = 40;
const ACCESS_CHECK_INTERVAL: Duration = Duration::from_millis(100);
/// Back-off between checks whether the operator may read a namespace's Secrets yet. Another replica may be
/// the one that creates the RoleBinding.
const ACCESS_BACKOFF: ExponentialBuilder = ExponentialBuilder::new()
    .with_min_delay(Duration::from_millis(100))
    .with_max_delay(Duration::from_secs(15))
    .without_max_times();

/// Creates a RoleBinding that gives the operator access to the Secrets in a cluster's namespace, unless it
/// already has access. Returns `Ok` even if the operator may not create the binding, because later requests
/// for Secrets then fail and report the problem.
pub(crate) async fn obtain(context: &Context, cluster: &Owner) -> Result<(), Error> {
    let namespace = &cluster.namespace;
    if has_access(&context.client, namespace).await? {
        return Ok(());
    }
    context.may_write()?;
    let Some(binding) = binding(&context.client, cluster).await? else { return Ok(()) };
    let (name, api) = (name_of(cluster), Api::<RoleBinding>::namespaced(context.client.clone(), namespace));
    delete_if_of_another_installation(&api, &name, &binding.role_ref).await?;
    match with_timeout(api.patch(&name, &PatchParams::apply(MANAGER).force(), &Patch::Apply(&binding))).await
    {
        Ok(_) => {
            tracing::info!(namespace, name, "granted the operator access to the Secrets of this namespace")
        }
        // The operator may not create the RoleBinding, or the ClusterRole is missing because an earlier chart
        // version did not create it.
        Err(error @ (Error::Refused(_) | Error::NotFound)) => {
            tracing::warn!(namespace, %error, "no permission to read Secrets in this namespace, or to grant that permission");
            return Ok(());
        }
        Err(error) => return Err(error),
    }
    for _ in 0..ACCESS_CHECKS {
        if has_access(&context.client, namespace).await? {
            break;
        }
        sleep(ACCESS_CHECK_INTERVAL).await;
    }
    Ok(())
}

/// Deletes the RoleBinding if it refers to the ClusterRole of a differently named operator installation, as
/// after a restore from that installation's backup. The binding cannot be updated instead, because `roleRef`
/// is immutable.
async fn delete_if_of_another_installation(
    api: &Api<RoleBinding>,
    name: &str,
    role: &RoleRef,
) -> Result<(), Error> {
    let is_stale = |found: &RoleBinding| {
        let subjects = found.subjects.as_deref().unwrap_or_default();
        let its_role = |one: &Subject| role_of(one.namespace.as_deref().unwrap_or_default(), &one.name);
        found.role_ref != *role && matches!(subjects, [one] if found.role_ref.name == its_role(one))
    };
    let deleted = match with_timeout(api.get(name)).await {
        Ok(found) if is_stale(&found) => {
            with_timeout(api.delete(name, &DeleteParams::default())).await.map(drop)
        }
        other => other.map(drop),
    };
    match deleted {
        Ok(()) | Err(Error::NotFound | Error::Refused(_)) => Ok(()),
        Err(error) => Err(error),
    }
}

/// Keeps the operator's access to Secrets after a KafkaCluster is deleted, because the operator must still
/// read and delete the cluster's backup Secrets. It does so by adding the backup Secret as a second owner of
/// the RoleBinding that grants the access. Each cluster has its own binding, so deleting one cluster does not
/// affect another.
pub(crate) async fn add_backup_owner(context: &Context, copies: &Owner) -> Result<(), Error> {
    if matches!(context.scope, Scope::Only(_)) {
        return Ok(());
    }
    context.may_write()?;
    let Some(binding) = binding(&context.client, copies).await? else { return Ok(()) };
    let api = Api::<RoleBinding>::namespaced(context.client.clone(), &copies.namespace);
    // Use a separate field manager, so that server-side apply keeps the KafkaCluster's owner reference and
    // adds the backup Secret's. With the same manager, the new reference would replace the old one.
    let parameters = PatchParams::apply(&format!("{MANAGER}-copies")).force();
    match with_timeout(api.patch(&name_of(copies), &parameters, &Patch::Apply(&binding))).await {
        // It is not an error if the Helm chart's ClusterRole is missing or the operator may not bind it. The
        // operator's access to Secrets then comes from other roles, which do not depend on this binding.
        Ok(_) | Err(Error::Refused(_) | Error::NotFound) => Ok(()),
        Err(error) => Err(error),
    }
}

/// Waits until the operator has access to the namespace's Secrets. The RoleBinding that grants the access may
/// be created by another operator replica.
pub(crate) async fn wait_until_granted(client: &Client, namespace: &str) {
    let mut waits = ACCESS_BACKOFF.build();
    while !matches!(has_access(client, namespace).await, Ok(true)) {
        sleep(waits.next().unwrap_or_default()).await;
    }
}

async fn has_access(client: &Client, namespace: &str) -> Result<bool, Error> {
    let attributes = ResourceAttributes {
        namespace: Some(namespace.to_owned()),
        resource: Some("secrets".to_owned()),
        verb: Some("list".to_owned()),
        ..ResourceAttributes::default()
    };
    let spec = SelfSubjectAccessReviewSpec { resource_attributes: Some(attributes), ..Default::default() };
    let review = SelfSubjectAccessReview { spec, ..SelfSubjectAccessReview::default() };
    let response = with_timeout(Api::all(client.clone()).create(&PostParams::default(), &review)).await?;
    Ok(response.status.is_some_and(|status| status.allowed))
}

fn name_of(cluster: &Owner) -> String {
    format!("{}-operator-secrets", cluster.cluster)
}

/// Returns the name of the ClusterRole that the chart creates for this ServiceAccount.
fn role_of(namespace: &str, account: &str) -> String {
    format!("{namespace}-{account}-secrets")
}

/// Builds the RoleBinding that gives the operator access to Secrets. Returns None if the operator does not
/// run as a ServiceAccount, because the ClusterRole's name is derived from that account.
async fn binding(client: &Client, cluster: &Owner) -> Result<Option<RoleBinding>, Error> {
    let review = SelfSubjectReview::default();
    let response = with_timeout(Api::all(client.clone()).create(&PostParams::default(), &review)).await?;
    let user = response.status.and_then(|status| status.user_info?.username).unwrap_or_default();
    let account = user.strip_prefix("system:serviceaccount:").and_then(|account| account.split_once(':'));
    Ok(account.map(|(namespace, name)| RoleBinding {
        metadata: ObjectMeta {
            name: Some(name_of(cluster)),
            owner_references: Some(vec![cluster.reference.clone()]),
            ..ObjectMeta::default()
        },
        role_ref: RoleRef {
            api_group: "rbac.authorization.k8s.io".to_owned(),
            kind: "ClusterRole".to_owned(),
            name: role_of(namespace, name),
        },
        subjects: Some(vec![Subject {
            kind: "ServiceAccount".to_owned(),
            name: name.to_owned(),
            namespace: Some(namespace.to_owned()),
            api_group: None,
        }]),
    }))
}
