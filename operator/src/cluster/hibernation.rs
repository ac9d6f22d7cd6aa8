//! Stops all brokers for `spec.hibernate`, by scaling the StatefulSets to 0.
//!
//! The `Hibernated` condition stores the phase. Its reason is `Hibernating` until the last pod is gone, then
//! `Hibernated`, and then `Waking` until the brokers are ready.

use k8s_openapi::api::core::v1::{PersistentVolume, PersistentVolumeClaim};
use k8s_openapi::apimachinery::pkg::apis::meta::v1::{Condition, Time};
use k8s_openapi::jiff::SignedDuration;
use kube::ResourceExt as _;
use kube::api::Api;
use milena_cluster_protocol::lease::ClusterStop;
use milena_crds::cluster::Hibernation;
use milena_crds::names;
use milena_crds::v1alpha1::KafkaCluster;
use milena_reasons::Reason;
use milena_reasons::condition_type::{HIBERNATED, OBJECT_STORAGE};

use super::failures::describe;
use super::stateful_sets::{self, StatefulSets};
use super::validate::{Invalid, ResolvedCluster};
use super::{Observed, lost_nodes, status, volumes};
use crate::api::with_timeout;
use crate::context::Context;
use crate::error::Error;
use crate::state::Summary;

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
    check_retiring_pools(cluster, &observed.sets)?;
    if !cluster.spec.hibernates() {
        return Ok(());
    }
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

/// Refuses to combine a sleep with the removal of a pool that has partitions. Its StatefulSet is not built from the
/// spec, so nothing would stop or start it. If the same change wakes the cluster, the accepted spec starts the pool,
/// and the removal then passes this check.
fn check_retiring_pools(cluster: &ResolvedCluster, sets: &StatefulSets) -> Result<(), Invalid> {
    for name in &cluster.pools.retiring {
        let is_stopped = sets.get(name).is_some_and(|set| stateful_sets::number(set, "/spec/replicas") == 0);
        if cluster.spec.hibernates() || is_stopped {
            return Err(Invalid::spec(format!(
                "spec.hibernate: the removed pool's StatefulSet {name} still has partitions, which move only \
                 while the cluster is awake. Put the pool back, or keep the cluster awake until they have moved"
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
