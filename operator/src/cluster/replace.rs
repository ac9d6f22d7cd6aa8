//! Replaces a broker's volumes with empty ones, either on request by the annotation
//! `milena.dev/replace-brokers` or because its node is lost.
//!
//! Each reconcile takes one step. Progress is stored in the status, so that another operator replica can
//! continue.

use k8s_openapi::api::core::v1::{PersistentVolumeClaim, Pod};
use k8s_openapi::apimachinery::pkg::apis::meta::v1::Condition;
use k8s_openapi::jiff::Timestamp;
use kube::api::{Api, DeleteParams, Preconditions};
use kube::runtime::events::EventType;
use kube::{Resource as _, ResourceExt as _};
use milena_controller::replace::{Claim, Step};
use milena_crds::cluster::Replacing;
use milena_crds::names;
use milena_crds::topic::requests::plain;
use milena_crds::v1alpha1::KafkaCluster;
use milena_reasons::Reason;
use milena_reasons::condition_type::BROKERS_REPLACED;

use super::stateful_sets::{is_ready, list_pods};
use super::validate::ResolvedCluster;
use super::{drain, roll, status, volumes};
use crate::api::with_timeout;
use crate::brokers::is_broker_ready;
use crate::context::Context;
use crate::error::Error;
use crate::requests::{HandledRequest, finish};
use crate::state::Handle;

/// The state of the replacement of a broker's volumes, for the status.
#[derive(Clone, Debug, Default, PartialEq)]
pub(crate) struct Replacement {
    /// The replacement in progress.
    pub replacing: Option<Replacing>,
    /// The condition's reason and message. None if no replacement is requested.
    progress: Option<(Reason, String)>,
}

impl Replacement {
    /// Returns the volume replacement as stored in the KafkaCluster's status. Use this if the current
    /// reconcile cannot advance the replacement. A pending replacement is then reported as blocked, with the
    /// message `why`.
    pub(crate) fn before(cluster: &KafkaCluster, why: &str) -> Self {
        let is_lost = stored_replacement(cluster).is_some_and(|known| known.lost_node.is_some());
        let requested = is_lost || cluster.annotations().contains_key(names::REPLACE_BROKERS);
        Self {
            replacing: stored_replacement(cluster),
            progress: requested.then(|| (Reason::ReplaceBlocked, why.to_owned())),
        }
    }

    /// Returns whether a replacement is pending, which requires polling.
    pub(crate) fn in_progress(&self) -> bool {
        self.progress.is_some()
    }

    /// Returns the `BrokersReplaced` condition.
    pub(crate) fn condition(&self, cluster: &KafkaCluster) -> Option<Condition> {
        let (reason, message) = self.progress.clone()?;
        Some(status::condition(cluster, BROKERS_REPLACED, "False", reason, message))
    }

    fn new(replacing: Option<Replacing>, reason: Reason, message: String) -> Self {
        Self { replacing, progress: Some((reason, message)) }
    }
}

fn stored_replacement(cluster: &KafkaCluster) -> Option<Replacing> {
    cluster.status.as_ref().and_then(|status| status.replacing.clone())
}

/// Advances the replacement of a broker's volumes by one step. `lost` lists the ID and node name of each
/// broker whose volumes were on a lost node.
pub(crate) async fn step(
    handle: &Handle,
    context: &Context,
    resolved: &ResolvedCluster,
    lost: &[(i32, String)],
) -> Result<Replacement, Error> {
    let Some(cluster) = handle.state().cluster.clone() else { return Ok(Replacement::default()) };
    let (text, known) = (cluster.annotations().get(names::REPLACE_BROKERS), stored_replacement(&cluster));
    if let Some(message) =
        text.and_then(|text| drain::check_broker_ids(&cluster, names::REPLACE_BROKERS, text))
    {
        return Ok(Replacement::new(known, Reason::UnknownBrokers, message));
    }
    let requested: Vec<i32> =
        text.iter().flat_map(|text| text.split(',')).filter_map(|one| plain(one).parse().ok()).collect();
    // Finish the current replacement before starting another.
    let known = known.filter(|known| requested.contains(&known.broker) || known.lost_node.is_some());
    let next = lost.iter().map(|(broker, _)| *broker).chain(requested.iter().copied());
    let mut all = known.iter().map(|known| known.broker).chain(next);
    let Some((broker, pod)) = all.find_map(|broker| Some((broker, resolved.pools.pods.get(&broker)?))) else {
        return Ok(Replacement::default());
    };
    let lost_node = lost.iter().find(|(lost, _)| *lost == broker).map(|(_, node)| node.as_str());
    let claims = claims(context, resolved, pod).await?;
    // Abandon the replacement in progress in two cases:
    // - The node that holds the new volumes is lost too.
    // - The lost node is back and the old PVCs still exist, unless a user asked for the replacement.
    let has_old_claims = |known: &Replacing| claims.iter().any(|claim| known.claims.contains(&claim.uid));
    let known =
        known.filter(|known| known.broker == broker && (lost_node.is_none() || has_old_claims(known)));
    if lost_node.is_none() && !requested.contains(&broker) && known.as_ref().is_none_or(has_old_claims) {
        return Ok(Replacement::default());
    }
    let step = handle.state().controller.replace(broker, known.as_ref(), claims, lost_node);
    let damaged = handle.state().brokers.damage().into_keys().find(|other| *other != broker);
    let step = match (step, damaged) {
        (Step::Remember(_), Some(other)) if lost_node.is_none() => Step::Blocked(format!(
            "they may have the only good copy of records that are damaged on broker {other}"
        )),
        (step, _) => step,
    };
    match step {
        Step::Blocked(why) => {
            let gone = lost_node.map(|node| format!("the node {node} is lost, and ")).unwrap_or_default();
            let message = format!("{gone}the volumes of broker {broker} cannot be replaced now: {why}");
            Ok(Replacement::new(known, Reason::ReplaceBlocked, message))
        }
        Step::Remember(next) => {
            if lost_node.is_none()
                && let Some(why) = find_probation(context, resolved, pod).await?
            {
                let message = format!("the volumes of broker {broker} are replaced next; {why}");
                return Ok(Replacement::new(known, Reason::Replacing, message));
            }
            let message = format!("the volumes and the pod of broker {broker} are about to be deleted");
            Ok(match lost_node {
                Some(node) => Replacement::new(
                    Some(next),
                    Reason::NodeLost,
                    format!("the node {node} is lost: {message}"),
                ),
                None => Replacement::new(Some(next), Reason::Replacing, message),
            })
        }
        Step::Delete(claims) => {
            delete(context, resolved, pod, claims).await?;
            let message = format!(
                "deleting the volumes and the pod of broker {broker}; it will restart with empty \
                     volumes"
            );
            Ok(Replacement::new(known, Reason::Replacing, message))
        }
        Step::CatchUp(missing) => {
            let message = format!(
                "broker {broker} is catching up on new volumes: {missing} partitions are not in sync \
                     yet"
            );
            Ok(Replacement::new(known, Reason::CatchingUp, message))
        }
        Step::Done => {
            // The wait before the next replacement starts when Kubernetes reports this broker as ready.
            if lost.is_empty() && requested.iter().any(|next| *next != broker) {
                let pods = list_pods(context, &resolved.namespace, &resolved.name).await?;
                if !pods.iter().any(|found| found.name_any() == *pod && is_broker_ready(found)) {
                    let message =
                        format!("broker {broker} is in sync on new volumes; waiting for {pod} to be ready");
                    return Ok(Replacement::new(known, Reason::CatchingUp, message));
                }
            }
            if let Some(text) = text.filter(|_| requested.contains(&broker)) {
                remove_from_annotation(handle, context, &cluster, text, broker).await?;
            }
            let note = format!("broker {broker} runs on new volumes, and all its replicas are in sync");
            let about = cluster.object_ref(&());
            context
                .publish_event(&about, EventType::Normal, Reason::BrokerReplaced, "ReplaceBroker", note)
                .await;
            Ok(Replacement::default())
        }
    }
}

/// Returns what the deletion of a ready pod waits for, if another broker has just restarted.
async fn find_probation(
    context: &Context,
    resolved: &ResolvedCluster,
    name: &str,
) -> Result<Option<String>, Error> {
    let pods = list_pods(context, &resolved.namespace, &resolved.name).await?;
    let serves = pods.iter().any(|pod| pod.name_any() == name && is_ready(pod));
    Ok(roll::find_new_pod(&resolved.spec, name, &pods, Timestamp::now()).filter(|_| serves))
}

/// Returns the current PVCs of a broker's pod.
async fn claims(context: &Context, resolved: &ResolvedCluster, pod: &str) -> Result<Vec<Claim>, Error> {
    let found = volumes::list(context, resolved).await?;
    let own = volumes::of_pod(&found, pod);
    Ok(own.filter_map(|claim| Some(Claim { name: claim.name_any(), uid: claim.uid()? })).collect())
}

/// Deletes the PVCs and then the pod. Kubernetes keeps a PVC until no pod uses it.
async fn delete(
    context: &Context,
    resolved: &ResolvedCluster,
    name: &str,
    claims: Vec<Claim>,
) -> Result<(), Error> {
    let api: Api<PersistentVolumeClaim> = Api::namespaced(context.client.clone(), &resolved.namespace);
    for claim in claims {
        context.may_write()?;
        tracing::info!(
            namespace = resolved.namespace,
            claim = claim.name,
            "deleting a PersistentVolumeClaim to replace it"
        );
        ignore_already_deleted(with_timeout(api.delete(&claim.name, &delete_params(Some(claim.uid)))).await)?;
    }
    let api: Api<Pod> = Api::namespaced(context.client.clone(), &resolved.namespace);
    let Some(pod) = with_timeout(api.get_opt(name)).await? else { return Ok(()) };
    if pod.metadata.deletion_timestamp.is_some() {
        return Ok(());
    }
    context.may_write()?;
    ignore_already_deleted(with_timeout(api.delete(name, &delete_params(pod.uid()))).await)
}

/// Returns delete parameters with a UID precondition, which protects a newer object of the same name.
pub(super) fn delete_params(uid: Option<String>) -> DeleteParams {
    DeleteParams::default().preconditions(Preconditions { uid, resource_version: None })
}

/// Treats an object that is already deleted or replaced as success.
pub(super) fn ignore_already_deleted<T>(response: Result<T, Error>) -> Result<(), Error> {
    match response {
        Ok(_) | Err(Error::NotFound | Error::Conflict) => Ok(()),
        Err(error) => Err(error),
    }
}

/// Removes a broker from the `milena.dev/replace-brokers` annotation, provided that the annotation still
/// equals `text`.
async fn remove_from_annotation(
    handle: &Handle,
    context: &Context,
    cluster: &KafkaCluster,
    text: &str,
    broker: i32,
) -> Result<(), Error> {
    let requests = text.split(',').map(str::trim);
    let (done, left): (Vec<&str>, Vec<&str>) = requests.partition(|one| plain(one).parse() == Ok(broker));
    let (done, left) = (done.join(","), left.join(","));
    let done = HandledRequest {
        namespace: &handle.name.0,
        name: &handle.name.1,
        uid: cluster.metadata.uid.as_deref(),
        annotation: names::REPLACE_BROKERS,
        text,
        carried_out: &done,
        left: Some(left.as_str()).filter(|left| !left.is_empty()),
    };
    let got = finish::<KafkaCluster>(context, &done).await?;
    handle.state().apply_cluster_response(got);
    handle.wake_objects.notify_one();
    Ok(())
}
