//! Computes a group's lag from its coordinator and the leaders of its partitions. If any of them does not
//! respond, the request fails and the autoscaler keeps the current replica count.

use std::collections::BTreeMap;
use std::io;
use std::time::Duration;

use futures::StreamExt as _;
use futures::future::try_join_all;
use futures::stream::FuturesUnordered;
use hyper::StatusCode;
use kube::api::ListParams;
use kube::{Api, ResourceExt as _};
use milena_cluster_protocol::{
    lag::{GroupName, MAX_RESPONSE, Position, Request, Response},
    read_frame,
};
use milena_crds::namespaces::NamespaceRights;
use milena_crds::v1alpha1::{KafkaCluster, KafkaClusterSpec};
use tokio::io::AsyncWriteExt as _;
use tokio::time::timeout;

use super::ErrorResponse;
use super::query::{Metric, Query};
use crate::api::with_timeout;
use crate::brokers::Process;
use crate::context::Context;
use crate::error::Error;
use crate::failure_detector::{ProbeOutcome, probe};
use crate::identity::Identity;
use crate::namespaces::check_namespace;
use crate::state::Clusters;

/// Timeout of one request to a broker.
const REQUEST_TIMEOUT: Duration = Duration::from_secs(5);

/// Returns the lag as a Kubernetes quantity, for an autoscaler in `namespace`.
pub(crate) async fn find(
    context: &Context,
    clusters: &Clusters,
    namespace: &str,
    metric: Metric,
    query: &Query,
) -> Result<String, ErrorResponse> {
    let home = query.cluster_namespace.as_deref().unwrap_or(namespace);
    let name = match &query.cluster {
        Some(name) => (home.to_owned(), name.clone()),
        None if home == namespace => (home.to_owned(), only_cluster(context, namespace).await?),
        None => {
            return Err(ErrorResponse::new(
                StatusCode::BAD_REQUEST,
                "the label cluster-namespace also requires the label cluster",
            ));
        }
    };
    let (cluster, processes) = clusters.find(&name).map_or_else(Default::default, |handle| {
        let state = handle.state();
        (state.cluster.clone(), state.brokers.processes())
    });
    let Some(cluster) = cluster else {
        let message = format!("the operator manages no KafkaCluster {} in the namespace {home}", name.1);
        return Err(ErrorResponse::new(StatusCode::NOT_FOUND, message));
    };
    let refusal = check_namespace(context, &name, Some(cluster.clone()), namespace).await;
    if let Some(refusal) = refusal.map_err(ErrorResponse::unavailable)? {
        return Err(ErrorResponse::new(StatusCode::FORBIDDEN, refusal.message));
    }
    if cluster.spec.hibernates() {
        return Err(ErrorResponse::unavailable(format!("the KafkaCluster {} is hibernated", name.1)));
    }
    let only_of = (home != namespace && isolates_namespaces(&cluster.spec)).then_some(namespace);
    let brokers = Brokers { identity: &context.identity, processes };
    let mut positions = brokers.positions(query, only_of).await?;
    positions.retain(|position| query.counts_uncommitted || position.offset.is_some());
    let (records, age_ms) = brokers.lag(positions, metric == Metric::Seconds).await?;
    Ok(match metric {
        Metric::Records => records.to_string(),
        Metric::Seconds => format!("{age_ms}m"),
    })
}

async fn only_cluster(context: &Context, namespace: &str) -> Result<String, ErrorResponse> {
    let api: Api<KafkaCluster> = Api::namespaced(context.client.clone(), namespace);
    // List at most 2 clusters, because a second cluster already makes the query ambiguous.
    let names: Vec<String> = match with_timeout(api.list_metadata(&ListParams::default().limit(2))).await {
        Ok(list) => list.iter().map(|cluster| cluster.name_any()).collect(),
        // The operator has no RBAC permission to list KafkaClusters in this namespace, so it manages none
        // there.
        Err(Error::Refused(_)) => Vec::new(),
        Err(error) => return Err(ErrorResponse::unavailable(error)),
    };
    let (status, advice) = match &names[..] {
        [only] => return Ok(only.clone()),
        [] => (
            StatusCode::NOT_FOUND,
            "no KafkaCluster: add the labels cluster and cluster-namespace to the metric selector",
        ),
        _ => (StatusCode::BAD_REQUEST, "several KafkaClusters: add the label cluster to the metric selector"),
    };
    Err(ErrorResponse::new(status, format!("the namespace {namespace} has {advice}")))
}

/// Returns whether the cluster restricts each application namespace to the consumer groups that are named
/// after it.
fn isolates_namespaces(spec: &KafkaClusterSpec) -> bool {
    spec.authorization.is_some()
        && spec.namespaces.as_ref().is_none_or(|them| them.rights != NamespaceRights::Any)
}

/// Returns whether a consumer group belongs to a namespace: its id is the namespace's name, optionally
/// followed by `.` or `_` and a suffix.
fn is_group_of(namespace: &str, group: &str) -> bool {
    group.strip_prefix(namespace).is_some_and(|rest| rest.is_empty() || rest.starts_with(['.', '_']))
}

struct Brokers<'a> {
    identity: &'a Identity,
    processes: BTreeMap<i32, Process>,
}

impl Brokers<'_> {
    /// Asks all brokers for the group's committed offsets, and returns those from the first broker that has
    /// the group. If `only_of` names a namespace, a group that does not belong to that namespace is treated
    /// as missing.
    async fn positions(&self, query: &Query, only_of: Option<&str>) -> Result<Vec<Position>, ErrorResponse> {
        let request = Request::Offsets { group: query.group.clone(), topic: query.topic.clone() };
        let mut responses: FuturesUnordered<_> =
            self.processes.keys().map(|id| self.send(*id, &request)).collect();
        let mut failure = self.processes.is_empty().then(|| "no broker is running".to_owned());
        while let Some(response) = responses.next().await {
            match response {
                Ok(Response::Offsets { group, is_share_group, positions })
                    if only_of.is_none_or(|namespace| is_group_of(namespace, &group)) =>
                {
                    return match &query.topic {
                        _ if is_share_group => Err(ErrorResponse::new(
                            StatusCode::BAD_REQUEST,
                            "the group is a share group, which has no committed offsets",
                        )),
                        // An autoscaler in an application's namespace gets a topic's lag only if its group
                        // has committed an offset for that topic. The commit proves that the application may
                        // read the topic. Without this check, the application could see the offsets of any
                        // topic.
                        Some(topic)
                            if only_of.is_some() && positions.iter().all(|one| one.offset.is_none()) =>
                        {
                            Err(ErrorResponse::new(
                                StatusCode::NOT_FOUND,
                                format!("the group has no committed offset for the topic {topic}"),
                            ))
                        }
                        Some(topic) if positions.is_empty() => Err(ErrorResponse::new(
                            StatusCode::NOT_FOUND,
                            format!("the cluster has no topic {topic}"),
                        )),
                        _ => Ok(positions),
                    };
                }
                Ok(_) => {}
                Err(why) => failure = Some(why),
            }
        }
        let group = match &query.group {
            GroupName::Id(id) => id.clone(),
            GroupName::Sha256(hash) => format!("whose id has the SHA-256 {hash}…"),
        };
        Err(match (failure, only_of) {
            (Some(why), _) => ErrorResponse::unavailable(format!(
                "none of the responding brokers has a group {group}; {why}"
            )),
            (None, None) => {
                ErrorResponse::new(StatusCode::NOT_FOUND, format!("the cluster has no group {group}"))
            }
            (None, Some(own)) => ErrorResponse::new(
                StatusCode::NOT_FOUND,
                format!(
                    "the cluster has no group {group} that this namespace may read; allowed names are \
                     {own}, {own}.* and {own}_*"
                ),
            ),
        })
    }

    /// Returns the lag of a group whose committed offsets are `positions`: the number of unconsumed records,
    /// and the age of the oldest of them in milliseconds.
    async fn lag(&self, positions: Vec<Position>, with_age: bool) -> Result<(i64, i64), ErrorResponse> {
        let mut by_leader = BTreeMap::<i32, Vec<Position>>::new();
        for position in positions {
            let Position { topic, partition, leader, .. } = &position;
            let leaderless =
                || ErrorResponse::unavailable(format!("partition {partition} of {topic} has no leader"));
            by_leader.entry(leader.ok_or_else(leaderless)?).or_default().push(position);
        }
        let parts = by_leader.into_iter().map(|(id, positions)| async move {
            match self.send(id, &Request::Behind { positions, with_age }).await? {
                Response::Behind { records, age_ms } => Ok((records, age_ms)),
                _ => Err(format!("broker {id} sent an unexpected response")),
            }
        });
        let parts = try_join_all(parts).await.map_err(ErrorResponse::unavailable)?;
        Ok(parts
            .into_iter()
            .fold((0, 0), |(sum, most), (records, age_ms)| (records.saturating_add(sum), age_ms.max(most))))
    }

    async fn send(&self, id: i32, request: &Request) -> Result<Response, String> {
        let response = timeout(REQUEST_TIMEOUT, self.exchange(id, request)).await;
        match response.unwrap_or_else(|late| Err(late.into())) {
            Ok(Response::Unknown(why)) => Err(format!("broker {id}: {why}")),
            Ok(response) => Ok(response),
            Err(error) if error.kind() == io::ErrorKind::UnexpectedEof => {
                Err(format!("broker {id} closed the connection; it may run a release without lag metrics"))
            }
            Err(error) => Err(format!("the request to broker {id} failed: {error}")),
        }
    }

    async fn exchange(&self, id: i32, request: &Request) -> io::Result<Response> {
        let known = self.processes.get(&id).and_then(Process::target);
        let (address, endpoint) = known.ok_or(io::ErrorKind::AddrNotAvailable)?;
        let ProbeOutcome::Connected(stream) = probe(address).await else {
            return Err(io::ErrorKind::NotConnected.into());
        };
        let mut stream = self.identity.authenticate(stream, id, endpoint).await?;
        stream.write_all(&request.encode()).await?;
        stream.flush().await?;
        Response::decode(&read_frame(&mut stream, MAX_RESPONSE).await?).map_err(io::Error::other)
    }
}
