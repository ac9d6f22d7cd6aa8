//! The right to have the API server judge tokens: a cluster whose clients are ServiceAccounts needs it, and it is given for all
//! namespaces or not at all. Where the operator may not give it, brokers check tokens by the API server's keys.

use k8s_openapi::api::rbac::v1::{ClusterRoleBinding, RoleRef, Subject};
use kube::api::{DeleteParams, ListParams, Patch, PatchParams};
use kube::{Api, ResourceExt as _};
use milena_crds::listeners::AuthenticationType;
use milena_crds::{KafkaCluster, names};
use serde_json::json;

use crate::api::{MANAGER, within};
use crate::cluster::build::account_name;
use crate::cluster::validate::Resolved;
use crate::context::Context;
use crate::error::Error;

/// Kubernetes' own role for whoever asks who somebody is.
const ROLE: &str = "system:auth-delegator";
/// How the bindings' names begin.
const PREFIX: &str = "milena:";

/// Whether the binding is there, as far as this process knows.
#[derive(Debug, Default, PartialEq, Eq)]
pub enum Memory {
    /// Not looked at yet.
    #[default]
    Unknown,
    /// It is there, or cannot be made.
    Settled,
    /// It is not there.
    Absent,
}

/// Of a name that no other cluster has.
fn name_of(namespace: &str, cluster: &str) -> String {
    format!("{PREFIX}{namespace}:{cluster}")
}

/// Gives the brokers the right where they need it, and takes it away where they do not.
pub async fn bind(context: &Context, cluster: &Resolved, memory: &mut Memory) -> Result<(), Error> {
    let mut ways =
        cluster.spec.listeners.iter().flatten().filter_map(|listener| listener.authentication.as_ref());
    if !ways.any(|way| way.kind == AuthenticationType::ServiceAccount) {
        unbind(context, &cluster.namespace, &cluster.name, memory).await;
        return Ok(());
    }
    if *memory == Memory::Settled {
        return Ok(());
    }
    context.may_write()?;
    let binding = binding(cluster);
    let api: Api<ClusterRoleBinding> = Api::all(context.client.clone());
    let parameters = PatchParams::apply(MANAGER).force();
    match within(api.patch(&binding.name_any(), &parameters, &Patch::Apply(&binding))).await {
        Ok(_) => {}
        Err(Error::Refused(reason)) => {
            tracing::warn!(
                namespace = cluster.namespace,
                cluster = cluster.name,
                reason,
                "brokers check tokens of ServiceAccounts by the API server's keys, and notice later that one was taken back: the \
                 operator may not let them ask"
            );
        }
        Err(error) => return Err(error),
    }
    *memory = Memory::Settled;
    Ok(())
}

fn binding(cluster: &Resolved) -> ClusterRoleBinding {
    let mut metadata = crate::cluster::build::metadata(cluster, name_of(&cluster.namespace, &cluster.name));
    // It is in no namespace, and what is in one cannot own it.
    (metadata.namespace, metadata.owner_references) = (None, None);
    // Argo CD would prune what has the label of an instance and no owner.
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

/// Takes the right away. What fails is tried again in the next round.
pub async fn unbind(context: &Context, namespace: &str, cluster: &str, memory: &mut Memory) {
    if *memory == Memory::Absent || context.may_write().is_err() {
        return;
    }
    let api: Api<ClusterRoleBinding> = Api::all(context.client.clone());
    let name = name_of(namespace, cluster);
    // Nothing is written where there is none: a cluster without listeners causes no writes.
    let result = match within(api.get_opt(&name)).await {
        Ok(Some(binding)) => empty(&api, &binding).await,
        Ok(None) => Ok(()),
        Err(error) => Err(error),
    };
    match result {
        // Without the right to look there was none to make one.
        Ok(()) | Err(Error::NotFound | Error::Refused(_)) => *memory = Memory::Absent,
        Err(error) => {
            tracing::debug!(name, %error, "a ClusterRoleBinding could not be taken back; trying again")
        }
    }
}

/// Has a binding bind nobody. It goes, too, where the operator may delete it; the chart does not let it, for that would be the right to
/// delete any.
async fn empty(api: &Api<ClusterRoleBinding>, binding: &ClusterRoleBinding) -> Result<(), Error> {
    if binding.subjects.iter().flatten().next().is_none() {
        return Ok(());
    }
    let (name, parameters) = (
        binding.name_any(),
        PatchParams { field_manager: Some(MANAGER.to_owned()), ..PatchParams::default() },
    );
    within(api.patch(&name, &parameters, &Patch::Merge(json!({ "subjects": null })))).await?;
    match within(api.delete(&name, &DeleteParams::default())).await {
        Ok(_) | Err(Error::NotFound | Error::Refused(_)) => Ok(()),
        Err(error) => Err(error),
    }
}

/// Takes the right away from brokers whose KafkaCluster went while no operator ran: what is in no namespace does not go with it.
pub async fn sweep(context: Context) {
    if !context.working().await {
        return;
    }
    let api: Api<ClusterRoleBinding> = Api::all(context.client.clone());
    let ours = ListParams::default().labels(&format!("{}={MANAGER}", names::MANAGED_BY));
    // Without the right to look there was none to make one.
    let Ok(found) = within(api.list(&ours)).await else { return };
    for binding in found {
        let name = binding.name_any();
        let Some((namespace, cluster)) = name.strip_prefix(PREFIX).and_then(|rest| rest.split_once(':'))
        else {
            continue;
        };
        let clusters: Api<KafkaCluster> = Api::namespaced(context.client.clone(), namespace);
        if matches!(within(clusters.get_metadata_opt(cluster)).await, Ok(None))
            && context.may_write().is_ok()
            && let Err(error) = empty(&api, &binding).await
        {
            tracing::warn!(name, %error, "a ClusterRoleBinding whose KafkaCluster is gone could not be taken back");
        }
    }
}
