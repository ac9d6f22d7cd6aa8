//! Stops all brokers for `spec.hibernate`, by scaling the StatefulSets to 0.
//!
//! The `Hibernated` condition stores the phase. Its reason is `Hibernating` until the last pod is gone, then
//! `Hibernated`, and then `Waking` until the brokers are ready.

use k8s_openapi::api::core::v1::{PersistentVolume, PersistentVolumeClaim};
use k8s_openapi::apimachinery::pkg::apis::meta::v1::{Condition, Time};
use k8s_openapi::jiff::SignedDuration;
use kube::ResourceExt as _;
use kube::api::{Api, Patch, PatchParams};
use kube::core::{ApiResource, DynamicObject};
use milena_cluster_protocol::lease::ClusterStop;
use milena_crds::cluster::Hibernation;
use milena_crds::names;
use milena_crds::v1alpha1::KafkaCluster;
use milena_reasons::Reason;
use milena_reasons::condition_type::{HIBERNATED, OBJECT_STORAGE};
use serde_json::{Value, json};

use super::failures::describe;
use super::stateful_sets::{self, HIBERNATED_REPLICAS, STATEFUL_SETS, StatefulSets};
use super::validate::{Invalid, ResolvedCluster};
use super::{Observed, lost_nodes, status, volumes};
use crate::api::{MANAGER, with_timeout};
use crate::context::Context;
use crate::error::Error;
use crate::state::{Handle, Summary};

/// Time after which a cluster counts as awake although some brokers are not ready. An upgrade may be what fixes them.
const WAKE_TIMEOUT: SignedDuration = SignedDuration::from_mins(10);
/// Maximum number of characters of a broker's message in a condition.
const MAX_MESSAGE: usize = 2000;

/// Refuses a hibernation that could lose volumes. `cluster` has the requested spec.
pub(crate) async fn check(
    context: &Context,
    observed: &Observed,
    cluster: &ResolvedCluster,
) -> Result<(), Invalid> {
    if !cluster.spec.hibernates() {
        return Ok(());
    }
    check_retiring_pools(cluster, &observed.sets)?;
    let is_accepted = observed.accepted.as_ref().is_some_and(|accepted| accepted.spec.hibernates());
    let confirmation = observed.requested.annotations().get(names::HIBERNATE_LOCAL_VOLUMES);
    let is_confirmed = confirmation.is_some_and(|value| value == "true");
    if is_accepted || is_confirmed || observed.sets.are_scaled_to_zero() {
        return Ok(());
    }
    let found = find_local_volume(context, cluster).await;
    let Some(cause) = found.map_err(|error| describe("PersistentVolumes", &error))? else { return Ok(()) };
    let message = format!(
        "spec.hibernate needs a confirmation, because {cause}. An autoscaler deletes nodes without pods, and their \
         local volumes with all records. Protect the nodes, and then run `kubectl -n {} annotate --overwrite \
         kafkacluster {} {}=true`",
        cluster.namespace,
        cluster.name,
        names::HIBERNATE_LOCAL_VOLUMES
    );
    Err(Invalid { reason: Reason::LocalVolumes, message })
}

/// Refuses to stop a removed pool whose volumes would be deleted with its StatefulSet. After a rollback, the previous
/// release would take a StatefulSet without pods for a drained pool.
fn check_retiring_pools(cluster: &ResolvedCluster, sets: &StatefulSets) -> Result<(), Invalid> {
    for name in &cluster.pools.retiring {
        let pointer = "/spec/persistentVolumeClaimRetentionPolicy/whenDeleted";
        if sets.get(name).and_then(|set| set.data.pointer(pointer)).and_then(Value::as_str) == Some("Delete")
        {
            return Err(Invalid::spec(format!(
                "spec.hibernate: the removed pool's StatefulSet {name} still has partitions, and its volumes would \
                 be deleted with it. Put the pool back, or let its partitions move before the cluster hibernates"
            )));
        }
    }
    Ok(())
}

/// Describes the first volume that is, or may be, tied to one node.
async fn find_local_volume(context: &Context, cluster: &ResolvedCluster) -> Result<Option<String>, Error> {
    let api: Api<PersistentVolume> = Api::all(context.client.clone());
    let claims = volumes::list(context, cluster).await?;
    let in_use: Vec<&PersistentVolumeClaim> =
        cluster.pools.pods.values().flat_map(|pod| volumes::of_pod(&claims, pod)).collect();
    for claim in in_use {
        let volume = claim.spec.as_ref().and_then(|spec| spec.volume_name.as_deref());
        let Some(volume) = volume.filter(|name| !name.is_empty()) else { continue };
        let claim = claim.name_any();
        match with_timeout(api.get_opt(volume)).await {
            Ok(Some(volume)) if is_local(&volume) => {
                return Ok(Some(format!("the volume of {claim} is local")));
            }
            Ok(_) => {}
            Err(Error::Refused(_)) => {
                return Ok(Some(format!("the operator may not read whether the volume of {claim} is local")));
            }
            Err(error) => return Err(error),
        }
    }
    Ok(None)
}

fn is_local(volume: &PersistentVolume) -> bool {
    let has_local_source =
        volume.spec.as_ref().is_some_and(|spec| spec.local.is_some() || spec.host_path.is_some());
    has_local_source || lost_nodes::only_node(volume).is_some()
}

/// Returns whether the stored status says that the cluster hibernates. Pods may stop only then, because that status
/// tells brokers to end the backups with a restore point, instead of handing over to each other.
pub(crate) fn is_announced(cluster: &KafkaCluster) -> bool {
    status::previous_condition(cluster, HIBERNATED).is_some_and(|it| it.reason != Reason::Waking.as_str())
}

/// Stops or starts the StatefulSets of removed pools that still have partitions. They are not built from the spec.
pub(crate) async fn scale_retiring_pools(
    handle: &Handle,
    context: &Context,
    observed: &Observed,
    cluster: &ResolvedCluster,
) -> Result<(), Error> {
    let resource = ApiResource::erase::<k8s_openapi::api::apps::v1::StatefulSet>(&());
    let api: Api<DynamicObject> = Api::namespaced_with(context.client.clone(), &cluster.namespace, &resource);
    for name in &cluster.pools.retiring {
        let Some(set) = observed.sets.get(name) else { continue };
        let brokers = stateful_sets::ids(set).len();
        let is_stopped = stateful_sets::number(set, "/spec/replicas") == 0;
        let (replicas, annotation) = match (cluster.spec.hibernates(), is_stopped) {
            (true, false) => (0, Some(brokers.to_string())),
            (false, true) => (brokers, None),
            _ => continue,
        };
        let patch = json!({
            "metadata": { "annotations": { HIBERNATED_REPLICAS: annotation } },
            "spec": { "replicas": replicas },
        });
        context.may_write()?;
        let parameters = PatchParams { field_manager: Some(MANAGER.to_owned()), ..PatchParams::default() };
        let mut response = with_timeout(api.patch(name, &parameters, &Patch::Merge(patch))).await?;
        response.managed_fields_mut().clear();
        handle.state().apply_owned_response((STATEFUL_SETS.to_owned(), name.clone()), response);
    }
    Ok(())
}

/// Returns the `Hibernated` condition, which is absent while the cluster is awake.
pub(crate) fn condition(
    cluster: &KafkaCluster,
    sets: &StatefulSets,
    has_terminating_pods: bool,
    now: Time,
) -> Option<Condition> {
    let pods = sets.total("replicas");
    let (value, reason, message) = match cluster.hibernation() {
        Hibernation::Awake => return None,
        Hibernation::Asleep if sets.are_observed() && sets.are_scaled_to_zero() && pods == 0 => {
            let message = format!(
                "all brokers are stopped. To wake the cluster, run `kubectl -n {} patch kafkacluster {} --type=merge \
                 --patch='{{\"spec\": {{\"hibernate\": false}}}}'`",
                cluster.namespace().unwrap_or_default(),
                cluster.name_any()
            );
            ("True", Reason::Hibernated, message)
        }
        Hibernation::Asleep => ("False", Reason::Hibernating, format!("stopping {pods} brokers")),
        Hibernation::Waking => {
            let are_ready = sets.are_observed() && sets.total("readyReplicas") >= cluster.spec.broker_count();
            // A terminating pod counts as ready, if the cluster is woken while its brokers stop.
            if are_ready && !has_terminating_pods {
                return None;
            }
            ("False", Reason::Waking, "brokers are starting on their last good image".to_owned())
        }
    };
    let before = status::previous_condition(cluster, HIBERNATED).filter(|it| it.reason == reason.as_str());
    let since = before.map_or_else(|| now.clone(), |before| before.last_transition_time.clone());
    if reason == Reason::Waking && now.0.duration_since(since.0) >= WAKE_TIMEOUT {
        return None;
    }
    Some(Condition {
        last_transition_time: since,
        ..status::condition(cluster, HIBERNATED, value, reason, message)
    })
}

/// Returns the `ObjectStorage` condition of a hibernated cluster, which says whether its backups are complete.
pub(crate) fn backup_condition(cluster: &KafkaCluster, summary: &Summary) -> Option<Condition> {
    if cluster.spec.object_storage.is_none() || summary.partitions == 0 {
        return None;
    }
    let cause: String = match &summary.cluster_stop {
        Some(ClusterStop::Saved) => {
            let message = "the brokers wrote a final restore point".to_owned();
            return Some(status::condition(cluster, OBJECT_STORAGE, "True", Reason::Ready, message));
        }
        Some(ClusterStop::Unsaved(cause)) => cause.chars().take(MAX_MESSAGE).collect(),
        Some(ClusterStop::ClientsClosed) | None => "no broker confirmed it".to_owned(),
    };
    let message = format!(
        "the backups lack a final restore point, so the newest records may be only on the volumes: {cause}. To back \
         them up, wake the cluster, wait for a restore point, and hibernate it again"
    );
    Some(status::condition(cluster, OBJECT_STORAGE, "False", Reason::NoFinalRestorePoint, message))
}
