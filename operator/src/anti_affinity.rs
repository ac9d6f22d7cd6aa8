//! Moves brokers that share a node onto separate nodes, so that one node failure does not take down several
//! brokers.
//!
//! The scheduler only spreads pods when it places them. When a free node appears later, this module restarts
//! one broker at a time, as soon as its partitions can tolerate that. If no node is free, the status reports
//! it.

mod nodes;

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use k8s_openapi::api::apps::v1::StatefulSet;
use k8s_openapi::api::core::v1::{Node, PersistentVolume, PersistentVolumeClaim, Pod};
use k8s_openapi::jiff::Timestamp;
use kube::api::{Api, ListParams, Patch, PatchParams};
use kube::runtime::events::EventType;
use kube::{Resource as _, ResourceExt as _};
use milena_controller::roll::Next;
use milena_crds::names;
use milena_crds::v1alpha1::KafkaCluster;
use milena_reasons::Reason;
use serde_json::json;
use tokio::sync::Semaphore;
use tokio::time::timeout;
use tracing::Instrument as _;

use crate::api::{MANAGER, NODES_PER_PAGE, list_paged, with_timeout};
use crate::cluster::{StatefulSets, find_new_pod, is_paused, list_pods, pod_options};
use crate::context::Context;
use crate::error::Error;
use crate::reconciler;
use crate::state::Handle;

/// StatefulSet annotation that records failed attempts to move a broker off a shared node. It lists each
/// broker that was restarted but scheduled onto the same node again, with the nodes that were free at the
/// time. The operator only tries again when a different node is free.
const ATTEMPTS_ANNOTATION: &str = "milena.dev/tried-to-part";
/// Interval between checks for brokers that share a node.
const CHECK_INTERVAL: Duration = Duration::from_secs(30);
/// Maximum number of free nodes considered per broker. Their names go into an annotation and a condition.
const MAX_CANDIDATES: usize = 20;

/// Lets only one cluster at a time list all Nodes in search of a free node, because the list is large.
static NODE_SCANS: Semaphore = Semaphore::const_new(1);

/// Periodically checks whether any of a cluster's brokers share a node, until the cluster is gone or the
/// operator stops.
pub(crate) async fn run(handle: Arc<Handle>, context: Context) {
    loop {
        if !context.wait_until_active().await || handle.is_closed() {
            return;
        }
        let span = reconciler::span("anti-affinity", &handle.name);
        match check_shared_nodes(&handle, &context).instrument(span).await {
            Ok(shared) => update_shared_node_message(&handle, shared),
            Err(error) if error.is_benign() => {}
            Err(error) => tracing::debug!(%error, "cannot check whether brokers share a node"),
        }
        if timeout(CHECK_INTERVAL, context.wait_until_standby()).await.is_ok() {
            update_shared_node_message(&handle, None);
        }
    }
}

/// Stores the message about brokers that share a node. If it changed, wakes the cluster reconciler to update
/// the status.
fn update_shared_node_message(handle: &Handle, shared: Option<String>) {
    let mut state = handle.state();
    if state.shared_nodes != shared {
        state.shared_nodes = shared;
        drop(state);
        handle.wake_objects.notify_one();
    }
}

/// Returns a message that says which brokers share a node and what the operator does about it, or None if no
/// brokers do.
async fn check_shared_nodes(handle: &Handle, context: &Context) -> Result<Option<String>, Error> {
    let Some(cluster) = handle.state().cluster.clone() else { return Ok(None) };
    if is_paused(&cluster) || cluster.metadata.deletion_timestamp.is_some() {
        return Ok(None);
    }
    let (namespace, name) = &handle.name;
    let pods = list_pods(context, namespace, name).await?;
    let shared = find_shared_nodes(name, &pods);
    let Some(set) = stateful_set(handle) else { return Ok(None) };
    let mut tried = parse_attempts(set.annotations().get(ATTEMPTS_ANNOTATION));
    let before = tried.len();
    tried.retain(|broker, _| {
        shared.values().any(|brokers| brokers.contains(broker))
            || !is_scheduled(&cluster.spec.pod_name(name, *broker), &pods)
    });
    if tried.len() < before {
        record_attempts(handle, context, &set, &tried).await?;
    }
    if shared.is_empty() {
        return Ok(None);
    }
    let text: Vec<String> = shared
        .iter()
        .map(|(node, brokers)| format!("brokers {} run on node {node}", format_brokers(brokers)))
        .collect();
    let text = format!("{}: one node failure would take down several brokers", text.join(", "));
    let mut options = cluster.spec.pools.iter().map(|pool| &pool.pod).chain([&cluster.spec.pod]);
    if options.any(|options| options.affinity.is_some() || options.topology_spread_constraints.is_some()) {
        return Ok(Some(format!(
            "{text}. The operator does not move them, because spec.pod sets their placement"
        )));
    }
    let why = separate_brokers(handle, context, &cluster, &pods, &shared, (set, tried)).await?;
    Ok(Some(format!("{text}; {why}")))
}

/// Returns the nodes that run more than one broker, with the ids of those brokers.
fn find_shared_nodes(cluster: &str, pods: &[Pod]) -> BTreeMap<String, BTreeSet<i32>> {
    let mut all: BTreeMap<String, BTreeSet<i32>> = BTreeMap::new();
    for pod in pods.iter().filter(|pod| pod.metadata.deletion_timestamp.is_none()) {
        let node = pod.spec.as_ref().and_then(|spec| spec.node_name.clone());
        if let Some((node, broker)) = node.zip(names::broker_of_pod(cluster, &pod.name_any())) {
            all.entry(node).or_default().insert(broker);
        }
    }
    all.retain(|_, brokers| brokers.len() > 1);
    all
}

fn format_brokers(brokers: &BTreeSet<i32>) -> String {
    brokers.iter().map(ToString::to_string).collect::<Vec<_>>().join(", ")
}

/// Restarts a broker if another node is free for it. Returns a message that describes the action or the
/// obstacle.
async fn separate_brokers(
    handle: &Handle,
    context: &Context,
    cluster: &KafkaCluster,
    pods: &[Pod],
    shared: &BTreeMap<String, BTreeSet<i32>>,
    (set, tried): (StatefulSet, Attempts),
) -> Result<String, Error> {
    let _permit = NODE_SCANS.acquire().await;
    let api: Api<Node> = Api::all(context.client.clone());
    let pages = ListParams::default().limit(NODES_PER_PAGE);
    let nodes = match list_paged(&api, pages, |node| Some(nodes::trim(node))).await {
        Ok(nodes) => nodes,
        Err(Error::Refused(reason)) => {
            return Ok(format!("the operator has no permission to look for free nodes ({reason})"));
        }
        Err(error) => return Err(error),
    };
    let taken: BTreeSet<&str> =
        pods.iter().filter_map(|pod| pod.spec.as_ref()?.node_name.as_deref()).collect();
    let mut kept = Vec::new();
    for broker in
        shared.values().flat_map(|brokers| brokers.iter().rev().take(brokers.len().saturating_sub(1)))
    {
        let pool = cluster.spec.pools.iter().find(|pool| pool.ids().contains(broker));
        let options = pod_options(&cluster.spec, pool);
        let is_free =
            |node: &&Node| !taken.contains(node.name_any().as_str()) && nodes::accepts_pods(node, &options);
        let free: Vec<&Node> = nodes.iter().filter(is_free).collect();
        if free.is_empty() {
            continue;
        }
        let volumes = read_volumes(context, cluster, *broker, pods).await?;
        let fits = free.iter().filter(|node| volumes.iter().all(|volume| nodes::can_mount(node, volume)));
        let fits: BTreeSet<String> = fits.take(MAX_CANDIDATES).map(|node| node.name_any()).collect();
        let new = fits.iter().any(|node| !tried.get(broker).is_some_and(|tried| tried.contains(node)));
        if !new {
            kept.push(match fits.is_empty() {
                true => format!("the volumes of broker {broker} are bound to its node"),
                false => format!(
                    "broker {broker} was restarted but returned to the same node: it was not scheduled on \
                     {}",
                    format_nodes(&fits)
                ),
            });
            continue;
        }
        return restart(handle, context, cluster, &set, *broker, pods, (tried, fits)).await;
    }
    Ok(if kept.is_empty() { "no suitable node is free: add a node".to_owned() } else { kept.join(", ") })
}

/// Restarts a broker if its partitions can tolerate that now, so that the scheduler places it on another
/// node.
async fn restart(
    handle: &Handle,
    context: &Context,
    cluster: &KafkaCluster,
    set: &StatefulSet,
    broker: i32,
    pods: &[Pod],
    (mut tried, free): (Attempts, BTreeSet<String>),
) -> Result<String, Error> {
    let sets = StatefulSets::among(&handle.state().owned);
    if sets.have_old_pods() || cluster.status.as_ref().is_some_and(|status| status.replacing.is_some()) {
        return Ok("the operator will move a broker after the current rolling restart or volume replacement"
            .to_owned());
    }
    let mut pods_now = sets.read_pods(pods, Timestamp::now());
    for (id, pod) in &mut pods_now.by_broker {
        pod.is_current = *id != broker;
    }
    let name = cluster.spec.pod_name(&handle.name.1, broker);
    let next = match find_new_pod(&cluster.spec, &name, pods, Timestamp::now()) {
        Some(why) => Next::Wait(why),
        None => handle.state().controller.next_restart(&pods_now),
    };
    match next {
        Next::Restart(_) => {}
        Next::Wait(why) => return Ok(format!("broker {broker} is waiting to move to another node: {why}")),
        Next::Nothing => return Ok(String::new()),
    }
    context.may_write()?;
    // Record the attempt before deleting the pod. If the pod is scheduled onto the same node again, the
    // record keeps the operator from restarting it over and over.
    tried.entry(broker).or_default().extend(free.clone());
    record_attempts(handle, context, set, &tried).await?;
    let uid = pods.iter().find(|pod| pod.name_any() == name).and_then(|pod| pod.uid());
    let api: Api<Pod> = Api::namespaced(context.client.clone(), &handle.name.0);
    let same = kube::api::Preconditions { uid, resource_version: None };
    with_timeout(api.delete(&name, &kube::api::DeleteParams::default().preconditions(same))).await?;
    let note = format!(
        "Restarting {name} to move it to {}, because it shares its node with another broker",
        format_nodes(&free)
    );
    context
        .publish_event(
            &cluster.object_ref(&()),
            EventType::Normal,
            Reason::BrokerLeavesNode,
            "RestartBroker",
            note,
        )
        .await;
    Ok(format!("broker {broker} is restarting to move to another node"))
}

/// Returns the StatefulSet that has the same name as the cluster, from the cache.
fn stateful_set(handle: &Handle) -> Option<StatefulSet> {
    let key = ("statefulsets".to_owned(), handle.name.1.clone());
    let set = handle.state().owned.get(&key).cloned()?;
    set.as_ref().clone().try_parse().ok()
}

/// Returns whether the pod exists, is scheduled and is not terminating.
fn is_scheduled(name: &str, pods: &[Pod]) -> bool {
    pods.iter().any(|pod| {
        pod.name_any() == name
            && pod.metadata.deletion_timestamp.is_none()
            && pod.spec.as_ref().is_some_and(|spec| spec.node_name.is_some())
    })
}

/// By broker: the nodes that were free when a restart failed to move it off a shared node.
type Attempts = BTreeMap<i32, BTreeSet<String>>;

async fn record_attempts(
    handle: &Handle,
    context: &Context,
    set: &StatefulSet,
    tried: &Attempts,
) -> Result<(), Error> {
    context.may_write()?;
    let text = if tried.is_empty() { None } else { Some(serde_json::to_string(tried)?) };
    let patch = Patch::Merge(
        json!({ "metadata": { "uid": set.uid(), "annotations": { ATTEMPTS_ANNOTATION: text } } }),
    );
    let parameters = PatchParams { field_manager: Some(MANAGER.to_owned()), ..PatchParams::default() };
    let sets: Api<StatefulSet> = Api::namespaced(context.client.clone(), &handle.name.0);
    with_timeout(sets.patch(&handle.name.1, &parameters, &patch)).await?;
    Ok(())
}

fn parse_attempts(noted: Option<&String>) -> Attempts {
    noted.and_then(|text| serde_json::from_str(text).ok()).unwrap_or_default()
}

fn format_nodes(nodes: &BTreeSet<String>) -> String {
    nodes.iter().map(String::as_str).collect::<Vec<_>>().join(" or ")
}

/// Returns a broker's PersistentVolumes, whose node affinity may restrict where it can run.
async fn read_volumes(
    context: &Context,
    cluster: &KafkaCluster,
    broker: i32,
    pods: &[Pod],
) -> Result<Vec<PersistentVolume>, Error> {
    let name = cluster.spec.pod_name(&cluster.name_any(), broker);
    let spec = pods.iter().find(|pod| pod.name_any() == name).and_then(|pod| pod.spec.as_ref());
    let claims = spec.into_iter().flat_map(|spec| spec.volumes.iter().flatten());
    let claims: BTreeSet<&str> = claims
        .filter_map(|volume| Some(volume.persistent_volume_claim.as_ref()?.claim_name.as_str()))
        .collect();
    let api: Api<PersistentVolumeClaim> =
        Api::namespaced(context.client.clone(), &cluster.namespace().unwrap_or_default());
    let selector = ListParams::default().labels(&format!("{}={}", names::CLUSTER, cluster.name_any()));
    let found = with_timeout(api.list(&selector)).await?;
    let bound = found.into_iter().filter(|claim| claims.contains(claim.name_any().as_str()));
    let volumes: Api<PersistentVolume> = Api::all(context.client.clone());
    let mut all = Vec::new();
    for volume in bound.filter_map(|claim| claim.spec?.volume_name) {
        all.push(with_timeout(volumes.get(&volume)).await?);
    }
    Ok(all)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn finds_brokers_that_share_a_node() {
        let pod = |name: &str, node: &str| -> Pod {
            serde_json::from_value(json!({
                "metadata": { "name": name }, "spec": { "nodeName": node, "containers": [] },
            }))
            .unwrap()
        };
        let mut pods = vec![pod("demo-0", "a"), pod("demo-1", "b"), pod("demo-2", "a"), pod("other", "b")];
        assert_eq!(find_shared_nodes("demo", &pods), [("a".to_owned(), [0, 2].into())].into());
        pods[0].metadata.deletion_timestamp =
            Some(serde_json::from_value(json!("2026-01-01T00:00:00Z")).unwrap());
        assert!(find_shared_nodes("demo", &pods).is_empty());
    }

    #[test]
    fn attempts_annotation_round_trips() {
        let noted: Attempts = [(1, ["a".to_owned()].into())].into();
        assert_eq!(parse_attempts(Some(&serde_json::to_string(&noted).unwrap())), noted);
        assert_eq!(
            (parse_attempts(None), parse_attempts(Some(&"x".to_owned()))),
            (Attempts::new(), Attempts::new())
        );
    }
}
