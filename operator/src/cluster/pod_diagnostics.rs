//! Finds the reason that Kubernetes gives for a broker pod not running: quotas, admission, scheduling,
//! volumes or images.

use k8s_openapi::api::core::v1::{Event, Pod};
use kube::ResourceExt as _;
use kube::api::{Api, ListParams};
use milena_kubeclient::explain_unready_pod;

use super::validate::ResolvedCluster;
use crate::api::with_timeout;
use crate::brokers::is_broker_ready;
use crate::context::Context;
use crate::error::Error;

/// The reason why a broker is not running.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct PodFailure {
    /// Whether the API server rejects the pod.
    pub is_refusal: bool,
    /// The pod's name and the cause.
    pub message: String,
}

/// Returns the first reason that Kubernetes gives for a broker pod not running. `pods` are the existing pods.
pub(crate) async fn find(
    context: &Context,
    cluster: &ResolvedCluster,
    pods: &[Pod],
) -> Result<Option<PodFailure>, Error> {
    let pod_of = |name: &str| pods.iter().find(|pod| pod.name_any() == name);
    // Look up Events only for the first missing pod, because a StatefulSet stops creating pods at the first
    // one that is rejected.
    if let Some(name) = cluster.pools.pods.values().find(|name| pod_of(name).is_none()) {
        let set = name.rsplit_once('-').map_or("", |(set, _)| set);
        if let Some(why) =
            last_warning(context, cluster, &format!("involvedObject.name={set},reason=FailedCreate")).await?
        {
            return Ok(Some(PodFailure {
                is_refusal: true,
                message: format!("{name} cannot be created: {why}"),
            }));
        }
    }
    let mut waiting = cluster.pools.pods.values().filter_map(|name| pod_of(name));
    let Some(pod) = waiting.find(|pod| is_pending(pod) || explain_unready_pod(pod).is_some()) else {
        return Ok(None);
    };
    let name = pod.name_any();
    let mut why = explain_unready_pod(pod);
    if why.as_ref().is_none_or(|why| why.contains("unbound")) {
        let about = match is_scheduled(pod) {
            true => format!("involvedObject.uid={}", pod.uid().unwrap_or_default()),
            false => format!("involvedObject.name=data-{name}"),
        };
        why = last_warning(context, cluster, &about).await?.or(why);
    }
    let state = if is_broker_ready(pod) { "ready" } else { "running" };
    Ok(why.map(|why| PodFailure { is_refusal: false, message: format!("{name} is not {state}: {why}") }))
}

fn is_pending(pod: &Pod) -> bool {
    pod.status.as_ref().is_some_and(|status| status.phase.as_deref() == Some("Pending"))
}

fn is_scheduled(pod: &Pod) -> bool {
    pod.spec.as_ref().is_some_and(|spec| spec.node_name.is_some())
}

/// Returns the message of the newest Warning Event that matches `fields`, or None if the operator may not
/// read Events.
async fn last_warning(
    context: &Context,
    cluster: &ResolvedCluster,
    fields: &str,
) -> Result<Option<String>, Error> {
    let api: Api<Event> = Api::namespaced(context.client.clone(), &cluster.namespace);
    let events = match with_timeout(
        api.list(&ListParams::default().fields(&format!("type=Warning,{fields}"))),
    )
    .await
    {
        Ok(events) => events.items,
        Err(Error::Refused(_)) => return Ok(None),
        Err(error) => return Err(error),
    };
    let when = |event: &Event| {
        event.last_timestamp.as_ref().or(event.metadata.creation_timestamp.as_ref()).map(|time| time.0)
    };
    Ok(events.into_iter().max_by_key(when).and_then(|event| event.message))
}
