//! Reads the external addresses that Kubernetes assigned to a listener's Service. Does no I/O.

use std::collections::BTreeMap;

use k8s_openapi::api::core::v1::{Node, Service};
use milena_crds::listeners::RouteStatus;

use crate::cluster::build::{BOOTSTRAP_PORT, broker_port};
use crate::cluster::validate::ResolvedCluster;

/// Node address types, from most to least widely reachable.
const NODE_ADDRESS_TYPES: [&str; 5] = ["ExternalDNS", "ExternalIP", "InternalDNS", "InternalIP", "Hostname"];

/// An address whose parts may not be known yet.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct PartialAddress {
    /// Host name or IP address.
    pub host: Option<String>,
    /// Port.
    pub port: Option<u16>,
}

/// The external addresses of a listener.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct ExternalAddresses {
    /// Bootstrap addresses.
    pub bootstrap: Vec<PartialAddress>,
    /// Address of each broker.
    pub brokers: BTreeMap<i32, PartialAddress>,
    /// The routes that lead to these addresses, if the listener has any.
    pub routes: Vec<RouteStatus>,
}

/// Returns the addresses of a load balancer listener. A broker's address comes from its own Service if
/// `of_broker` returns one, and otherwise from the broker's port on the `bootstrap` Service.
pub(crate) fn of_load_balancer(
    cluster: &ResolvedCluster,
    bootstrap: Option<&Service>,
    of_broker: impl Fn(i32) -> Option<Service>,
) -> ExternalAddresses {
    let found = |service: Option<&Service>, port: &str| {
        let ingress = service
            .and_then(|service| service.status.as_ref()?.load_balancer.as_ref()?.ingress.as_ref()?.first());
        let host = ingress.and_then(|ingress| ingress.ip.clone().or_else(|| ingress.hostname.clone()));
        PartialAddress { host, port: port_of(service, port, false) }
    };
    let broker =
        |broker: i32| (broker, found(of_broker(broker).as_ref().or(bootstrap), &broker_port(broker)));
    ExternalAddresses {
        bootstrap: vec![found(bootstrap, BOOTSTRAP_PORT)],
        brokers: cluster.brokers().map(broker).collect(),
        routes: Vec::new(),
    }
}

/// Returns the addresses of a NodePort listener. Clients are sent to each broker's own node, whose address is
/// in `hosts`.
pub(crate) fn of_node_ports(
    cluster: &ResolvedCluster,
    service: Option<&Service>,
    hosts: &BTreeMap<i32, String>,
) -> ExternalAddresses {
    let found = |host: Option<&String>, port: &str| PartialAddress {
        host: host.cloned(),
        port: port_of(service, port, true),
    };
    let mut all: Vec<&String> = hosts.values().collect();
    all.sort();
    all.dedup();
    ExternalAddresses {
        bootstrap: all.into_iter().map(|host| found(Some(host), BOOTSTRAP_PORT)).collect(),
        brokers: cluster
            .brokers()
            .map(|broker| (broker, found(hosts.get(&broker), &broker_port(broker))))
            .collect(),
        routes: Vec::new(),
    }
}

fn port_of(service: Option<&Service>, name: &str, on_nodes: bool) -> Option<u16> {
    let mut ports = service?.spec.as_ref()?.ports.iter().flatten();
    let port = ports.find(|port| port.name.as_deref() == Some(name))?;
    let number = if on_nodes { port.node_port? } else { port.port };
    u16::try_from(number).ok().filter(|number| *number > 0)
}

/// Returns the node address that external clients are most likely to reach.
pub(crate) fn of_node(node: &Node) -> Option<String> {
    let addresses: Vec<_> = node.status.iter().flat_map(|status| status.addresses.iter().flatten()).collect();
    let of_kind =
        |kind: &&str| addresses.iter().find(|address| address.type_ == **kind && !address.address.is_empty());
    NODE_ADDRESS_TYPES.iter().find_map(of_kind).map(|address| address.address.clone())
}
