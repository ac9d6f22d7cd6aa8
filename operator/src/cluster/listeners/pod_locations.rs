//! Finds the brokers' pods, which are the endpoints of the external Services.

use std::collections::BTreeMap;
use std::net::IpAddr;
use std::time::{Duration, Instant};

use k8s_openapi::api::core::v1::{Node, Pod};
use kube::{Api, ResourceExt as _};
use milena_crds::names;

use super::addresses;
use crate::api::with_timeout;
use crate::brokers::is_broker_ready;
use crate::cluster::stateful_sets;
use crate::cluster::validate::ResolvedCluster;
use crate::context::Context;
use crate::error::Error;

/// How long a node's address is cached.
const NODE_ADDRESS_TTL: Duration = Duration::from_secs(600);

/// A broker pod that clients can be routed to.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct PodLocation {
    /// Broker id.
    pub broker: i32,
    /// Name of the pod.
    pub pod: String,
    /// UID of the pod.
    pub uid: Option<String>,
    /// The pod's addresses, one per IP family.
    pub addresses: Vec<IpAddr>,
    /// Name of the pod's node.
    pub node: String,
    /// Whether the pod is ready.
    pub is_ready: bool,
    /// Whether the broker's container is ready.
    pub is_broker_ready: bool,
    /// Whether the pod is withdrawn from its Services. The broker keeps its advertised address.
    pub is_withdrawn: bool,
}

/// Lists the brokers' pods, bypassing the cache because clients are routed by the result.
pub(crate) async fn find(context: &Context, cluster: &ResolvedCluster) -> Result<Vec<PodLocation>, Error> {
    let pods = stateful_sets::list_pods(context, &cluster.namespace, &cluster.name).await?;
    let mut locations: Vec<PodLocation> = pods.iter().filter_map(|pod| read(&cluster.name, pod)).collect();
    locations.sort_by_key(|location| location.broker);
    Ok(locations)
}

/// Returns None for terminating pods, which might never respond to a new connection.
fn read(cluster: &str, pod: &Pod) -> Option<PodLocation> {
    let (spec, status) = (pod.spec.as_ref()?, pod.status.as_ref()?);
    if pod.metadata.deletion_timestamp.is_some()
        || matches!(status.phase.as_deref(), Some("Failed" | "Succeeded"))
    {
        return None;
    }
    let mut addresses = vec![status.pod_ip.as_ref()?.parse().ok()?];
    addresses.extend(status.pod_ips.iter().flatten().skip(1).filter_map(|one| one.ip.parse::<IpAddr>().ok()));
    Some(PodLocation {
        broker: names::broker_of_pod(cluster, &pod.name_any())?,
        pod: pod.name_any(),
        uid: pod.uid(),
        addresses,
        node: spec.node_name.clone()?,
        is_ready: stateful_sets::is_ready(pod),
        is_broker_ready: is_broker_ready(pod),
        is_withdrawn: !pod.labels().contains_key(names::REACHABLE),
    })
}

/// A cache of node addresses.
#[derive(Default)]
pub(crate) struct NodeAddressCache(BTreeMap<String, (Instant, Option<String>)>);

impl NodeAddressCache {
    /// Returns the address of each broker's node, if known.
    pub(crate) async fn hosts(
        &mut self,
        context: &Context,
        locations: &[PodLocation],
    ) -> BTreeMap<i32, String> {
        let api: Api<Node> = Api::all(context.client.clone());
        self.0.retain(|name, (read, _)| {
            read.elapsed() < NODE_ADDRESS_TTL && locations.iter().any(|location| location.node == *name)
        });
        for location in locations {
            if self.0.contains_key(&location.node) {
                continue;
            }
            match with_timeout(api.get(&location.node)).await {
                Ok(node) => {
                    self.0.insert(location.node.clone(), (Instant::now(), addresses::of_node(&node)));
                }
                Err(error) => {
                    tracing::warn!(node = location.node, %error, "cannot read a node's address");
                }
            }
        }
        let host = |location: &PodLocation| Some((location.broker, self.0.get(&location.node)?.1.clone()?));
        locations.iter().filter_map(host).collect()
    }
}
