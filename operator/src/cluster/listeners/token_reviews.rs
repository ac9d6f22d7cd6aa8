//! Grants brokers permission to create TokenReviews, which they need to authenticate ServiceAccounts. The
//! permission can only be granted cluster-wide. If the operator may not grant it, brokers verify tokens with
//! the API server's public keys.

use k8s_openapi::api::rbac::v1::{ClusterRoleBinding, RoleRef, Subject};
use kube::api::{DeleteParams, ListParams, Patch, PatchParams};
use kube::{Api, ResourceExt as _};
use milena_crds::listeners::AuthenticationType;
use milena_crds::names;
use milena_crds::v1alpha1::KafkaCluster;
use serde_json::json;

use crate::api::{MANAGER, with_timeout};
use crate::cluster::build::account_name;
use crate::cluster::validate::ResolvedCluster;
use crate::context::Context;
use crate::error::Error;

/// The built-in ClusterRole for delegated authentication.
const ROLE: &str = "system:auth-delegator";
/// Name prefix of the ClusterRoleBindings.
const PREFIX: &str = "milena:";

/// The state of the ClusterRoleBinding that lets brokers create TokenReviews, as far as this process knows.
#[derive(Debug, Default, PartialEq, Eq)]
pub(crate) enum BindingState {
    /// The operator has not checked yet whether the ClusterRoleBinding exists.
    #[default]
    Unknown,
    /// The ClusterRoleBinding exists, or the operator lacks permission to create it.
    Settled,
    /// The ClusterRoleBinding does not exist.
    Absent,
}

/// Returns a binding name that is unique across namespaces and clusters.
fn name_of(namespace: &str, cluster: &str) -> String {
    format!("{PREFIX}{namespace}:{cluster}")
}

/// Grants the brokers permission to create TokenReviews if they need it, and revokes it otherwise.
pub(crate) async fn bind(
    context: &Context,
    cluster: &ResolvedCluster,
    saved: &mut BindingState,
) -> Result<(), Error> {
    let mut ways =
        cluster.spec.listeners.iter().flatten().filter_map(|listener| listener.authentication.as_ref());
    if !ways.any(|way| way.kind == AuthenticationType::ServiceAccount) {
        unbind(context, &cluster.namespace, &cluster.name, saved).await;
        return Ok(());
    }
    if *saved == BindingState::Settled {
        return Ok(());
    }
    context.may_write()?;
    let binding = binding(cluster);
    let api: Api<ClusterRoleBinding> = Api::all(context.client.clone());
    let parameters = PatchParams::apply(MANAGER).force();
    match with_timeout(api.patch(&binding.name_any(), &parameters, &Patch::Apply(&binding))).await {
        Ok(_) => {}
        Err(Error::Refused(reason)) => {
            tracing::warn!(
                namespace = cluster.namespace,
                cluster = cluster.name,
                reason,
                "cannot grant brokers permission to create TokenReviews; they will verify ServiceAccount \
                 tokens with the API server's keys and detect revoked tokens later"
            );
        }
        Err(error) => return Err(error),
    }
    *saved = BindingState::Settled;
    Ok(())
}

fn binding(cluster: &ResolvedCluster) -> ClusterRoleBinding {
    let mut metadata = crate::cluster::build::metadata(cluster, name_of(&cluster.namespace, &cluster.name));
    // A cluster-scoped object cannot have a namespaced owner.
    (metadata.namespace, metadata.owner_references) = (None, None);
    // Remove the label `app.kubernetes.io/instance`, because Argo CD would delete an object that has this
    // label, has no owner, and is not in Git.
    metadata.labels.get_or_insert_default().remove(names::APP_INSTANCE);
    ClusterRoleBinding {
        metadata,
        role_ref: RoleRef {
            api_group: "rbac.authorization.k8s.io".to_owned(),
            kind: "ClusterRole".to_owned(),
            name: ROLE.to_owned(),
        },
        subjects: Some(vec![Subject {
            kind: "ServiceAccount".to_owned(),
            name: account_name(&cluster.name),
            namespace: Some(cluster.namespace.clone()),
            api_group: None,
        }]),
    }
}

/// Revokes the brokers' permission to create TokenReviews. Failures are retried in the next reconcile.
pub(crate) async fn unbind(context: &Context, namespace: &str, cluster: &str, saved: &mut BindingState) {
    if *saved == BindingState::Absent || context.may_write().is_err() {
        return;
    }
    let api: Api<ClusterRoleBinding> = Api::all(context.client.clone());
    let name = name_of(namespace, cluster);
    // Check that the ClusterRoleBinding exists before revoking it, so that a cluster that never had a binding
    // causes no writes.
    let result = match with_timeout(api.get_opt(&name)).await {
        Ok(Some(binding)) => revoke(&api, &binding).await,
        Ok(None) => Ok(()),
        Err(error) => Err(error),
    };
    match result {
        // A denied request counts as absent: an operator without permission to read ClusterRoleBindings
        // cannot have created one.
        Ok(()) | Err(Error::NotFound | Error::Refused(_)) => *saved = BindingState::Absent,
        Err(error) => {
            tracing::debug!(name, %error, "failed to revoke the brokers' ClusterRoleBinding; retrying")
        }
    }
}

/// Removes all subjects from a ClusterRoleBinding, and deletes it if permitted. The Helm chart does not grant
/// the `delete` permission, because it would apply to every ClusterRoleBinding.
async fn revoke(api: &Api<ClusterRoleBinding>, binding: &ClusterRoleBinding) -> Result<(), Error> {
    if binding.subjects.iter().flatten().next().is_none() {
        return Ok(());
    }
    let (name, parameters) = (
        binding.name_any(),
        PatchParams { field_manager: Some(MANAGER.to_owned()), ..PatchParams::default() },
    );
    with_timeout(api.patch(&name, &parameters, &Patch::Merge(json!({ "subjects": null })))).await?;
    match with_timeout(api.delete(&name, &DeleteParams::default())).await {
        Ok(_) | Err(Error::NotFound | Error::Refused(_)) => Ok(()),
        Err(error) => Err(error),
    }
}

/// Revokes the bindings of KafkaClusters that were deleted while no operator was running. Cluster-scoped
/// objects are not garbage collected with them.
pub(crate) async fn revoke_orphaned_bindings(context: Context) {
    if !context.wait_until_active().await {
        return;
    }
    let api: Api<ClusterRoleBinding> = Api::all(context.client.clone());
    let ours = ListParams::default().labels(&format!("{}={MANAGER}", names::MANAGED_BY));
    // Ignore errors: an operator without permission to read ClusterRoleBindings cannot have created one.
    let Ok(found) = with_timeout(api.list(&ours)).await else { return };
    for binding in found {
        let name = binding.name_any();
        let Some((namespace, cluster)) = name.strip_prefix(PREFIX).and_then(|rest| rest.split_once(':'))
        else {
            continue;
        };
        let clusters: Api<KafkaCluster> = Api::namespaced(context.client.clone(), namespace);
        if matches!(with_timeout(clusters.get_metadata_opt(cluster)).await, Ok(None))
            && context.may_write().is_ok()
            && let Err(error) = revoke(&api, &binding).await
        {
            tracing::warn!(name, %error, "failed to revoke the ClusterRoleBinding of a deleted KafkaCluster");
        }
    }
}
