//! Builds the Services for external clients: one per listener, with a bootstrap port and one port per broker.
//! A selector would route every port to every broker, so the operator manages the EndpointSlices itself.

use std::collections::BTreeMap;
use std::net::IpAddr;

use k8s_openapi::api::core::v1::{ObjectReference, Service, ServicePort, ServiceSpec};
use k8s_openapi::api::discovery::v1::{Endpoint, EndpointConditions, EndpointPort, EndpointSlice};
use kube::ResourceExt as _;
use kube::core::DynamicObject;
use milena_crds::listeners::{Listener, ListenerType};
use milena_crds::names;

use super::{metadata, network};
use crate::api::MANAGER;
use crate::cluster::listeners::{PodLocation, ResolvedListeners};
use crate::cluster::validate::ResolvedCluster;
use crate::state::SERVICE_NAME_LABEL;

pub(crate) use crate::state::broker_port;

/// Name of the port that routes to any broker.
pub(crate) const BOOTSTRAP_PORT: &str = "tcp-bootstrap";
/// EndpointSlice label that names its controller.
const SLICE_MANAGED_BY: &str = "endpointslice.kubernetes.io/managed-by";
/// Annotation of an EndpointSlice that is taking over from another one. Its removal rewrites the slice.
const MIGRATING: &str = "milena.dev/migrating";

/// Returns whether each broker needs its own Service. A load balancer checks per Service which nodes have a
/// pod. With `externalTrafficPolicy: Local`, a shared Service would send one broker's clients to another
/// broker's node.
pub(crate) fn has_service_for_each_broker(listener: &Listener) -> bool {
    let policy =
        listener.configuration.as_ref().and_then(|options| options.external_traffic_policy.as_deref());
    listener.kind == ListenerType::LoadBalancer && policy == Some("Local")
}

/// Returns the name of the Service through which a listener's external clients reach `broker`.
pub(crate) fn service_of_broker(cluster: &ResolvedCluster, listener: &Listener, broker: i32) -> String {
    let shared = names::external_service(&cluster.name, &listener.name);
    if has_service_for_each_broker(listener) { format!("{shared}-{broker}") } else { shared }
}

/// Builds the Services of an external listener. If possible, all brokers share one Service and therefore one
/// load balancer. That Service has the listener's port for bootstrapping, followed by one port per broker.
pub(crate) fn services(
    cluster: &ResolvedCluster,
    listener: &Listener,
    served: &ResolvedListeners,
) -> Vec<Service> {
    let options = listener.configuration.clone().unwrap_or_default();
    let bootstrap = options.bootstrap.clone().unwrap_or_default();
    let port = |name: &str, after: i32, node_port: Option<u16>| ServicePort {
        port: i32::from(listener.port).saturating_add(after),
        node_port: node_port.map(i32::from),
        ..network::listener_port(name, listener.port, listener.port)
    };
    let own = |broker: i32| options.brokers.iter().find(|own| own.broker == broker)?.node_port;
    let of_broker = |broker: i32| port(&format!("broker-{broker}"), broker.saturating_add(1), own(broker));
    let is_balanced = listener.kind == ListenerType::LoadBalancer;
    let service = |name: String, ports: Vec<ServicePort>, selector: Option<BTreeMap<String, String>>| {
        let mut metadata = metadata(cluster, name);
        if !bootstrap.annotations.is_empty() {
            metadata.annotations.get_or_insert_default().extend(bootstrap.annotations.clone());
        }
        let spec = ServiceSpec {
            ports: Some(ports),
            publish_not_ready_addresses: selector.as_ref().map(|_| true),
            selector,
            type_: Some(if is_balanced { "LoadBalancer" } else { "NodePort" }.to_owned()),
            load_balancer_source_ranges: Some(options.load_balancer_source_ranges.clone())
                .filter(|ranges| is_balanced && !ranges.is_empty()),
            load_balancer_class: options.load_balancer_class.clone().filter(|_| is_balanced),
            external_traffic_policy: options.external_traffic_policy.clone(),
            ..network::spec_with_ip_families([listener].into_iter())
        };
        Service { metadata, spec: Some(spec), status: None }
    };
    let (name, first) =
        (names::external_service(&cluster.name, &listener.name), port("bootstrap", 0, bootstrap.node_port));
    if !has_service_for_each_broker(listener) {
        return vec![service(
            name,
            [first].into_iter().chain(cluster.brokers().map(of_broker)).collect(),
            None,
        )];
    }
    let each = cluster.pools.pods.iter().map(|(broker, pod)| {
        let name = service_of_broker(cluster, listener, *broker);
        let mut selector = network::pod_selector(cluster, pod);
        // Both withdrawn and terminating pods lose the label, but only a terminating pod may leave this Service.
        if served.locations.iter().any(|location| location.broker == *broker) {
            selector.remove(names::REACHABLE);
        }
        service(name, vec![of_broker(*broker)], Some(selector))
    });
    [service(name, vec![first], None)].into_iter().chain(each).collect()
}

/// Builds the EndpointSlices for an external listener's shared Service, which has no selector. The bootstrap
/// port routes to ready brokers. A broker's own port routes to that broker as soon as its pod has an address.
/// A withdrawn broker stays behind its own port of a load balancer, which may need minutes to register it again.
///
/// Each pod is in only one slice per IP family, because Cilium 1.18 keeps the ports of only the last slice that
/// has an address.
pub(crate) fn endpoint_slices(
    cluster: &ResolvedCluster,
    listener: &Listener,
    served: &ResolvedListeners,
) -> Vec<EndpointSlice> {
    let is_balanced = listener.kind == ListenerType::LoadBalancer;
    let routed = || served.locations.iter().filter(|location| is_balanced || !location.is_withdrawn);
    // An unready sidecar may block traffic, so its pod is only a last resort.
    let has_ready_pod = routed().any(|location| location.is_ready && !location.is_withdrawn);
    let bootstraps = |location: &PodLocation| {
        !location.is_withdrawn && if has_ready_pod { location.is_ready } else { location.is_broker_ready }
    };
    let mut all = if has_service_for_each_broker(listener) {
        let ready: Vec<&PodLocation> = routed().filter(|location| bootstraps(location)).collect();
        slices(cluster, listener, "bootstrap", &[BOOTSTRAP_PORT.to_owned()], &ready)
    } else {
        let of_pod = |location: &PodLocation| {
            let mut ports = vec![broker_port(location.broker)];
            ports.extend(bootstraps(location).then(|| BOOTSTRAP_PORT.to_owned()));
            slices(cluster, listener, &location.broker.to_string(), &ports, &[location])
        };
        routed().flat_map(of_pod).collect()
    };
    if served.is_migrating_slices {
        for slice in &mut all {
            slice.annotations_mut().insert(MIGRATING.to_owned(), true.to_string());
        }
    }
    all
}

/// Returns whether a live EndpointSlice is shared although its listener needs one per pod, or the reverse.
pub(crate) fn is_superseded_slice(cluster: &ResolvedCluster, slice: &DynamicObject) -> bool {
    cluster.external_listeners().any(|listener| {
        let service = names::external_service(&cluster.name, &listener.name);
        let is_shared = slice.name_any().starts_with(&format!("{service}-bootstrap"));
        slice.labels().get(SERVICE_NAME_LABEL) == Some(&service)
            && is_shared != has_service_for_each_broker(listener)
    })
}

/// Builds one EndpointSlice per IP family that both the Service and the pods have. Returns none if there are
/// no endpoints.
fn slices(
    cluster: &ResolvedCluster,
    listener: &Listener,
    name: &str,
    ports: &[String],
    locations: &[&PodLocation],
) -> Vec<EndpointSlice> {
    let service = names::external_service(&cluster.name, &listener.name);
    let requested = network::spec_with_ip_families([listener].into_iter());
    let is_dual = requested.ip_family_policy.is_some_and(|policy| policy != "SingleStack");
    // A pod's first address belongs to the cluster's primary IP family.
    let families = locations
        .first()
        .into_iter()
        .flat_map(|location| location.addresses.iter().map(family_of))
        .enumerate();
    let is_served = |(index, family): &(usize, &str)| {
        is_dual
            || requested.ip_families.as_ref().map_or(*index == 0, |all| all.iter().any(|one| one == family))
    };
    let port = |name: &String| EndpointPort {
        name: Some(name.clone()),
        port: Some(i32::from(listener.port)),
        protocol: Some("TCP".to_owned()),
        ..EndpointPort::default()
    };
    let slice = |(index, family): (usize, &str)| {
        let suffix = if index == 0 { String::new() } else { format!("-{}", family.to_lowercase()) };
        let mut metadata = metadata(cluster, format!("{service}-{name}{suffix}"));
        metadata.labels.get_or_insert_default().extend(BTreeMap::from([
            (SERVICE_NAME_LABEL.to_owned(), service.clone()),
            (SLICE_MANAGED_BY.to_owned(), MANAGER.to_owned()),
        ]));
        EndpointSlice {
            metadata,
            address_type: family.to_owned(),
            endpoints: locations.iter().filter_map(|location| endpoint(cluster, location, family)).collect(),
            ports: Some(ports.iter().map(port).collect()),
        }
    };
    families.filter(is_served).map(slice).collect()
}

fn family_of(address: &IpAddr) -> &'static str {
    if address.is_ipv6() { "IPv6" } else { "IPv4" }
}

fn endpoint(cluster: &ResolvedCluster, location: &PodLocation, family: &str) -> Option<Endpoint> {
    let address = location.addresses.iter().find(|address| family_of(address) == family)?;
    Some(Endpoint {
        addresses: vec![address.to_string()],
        conditions: Some(EndpointConditions {
            ready: Some(true),
            serving: Some(true),
            terminating: Some(false),
        }),
        node_name: Some(location.node.clone()),
        // Load balancers that target pods directly, such as AWS's in IP mode, ignore endpoints without a
        // `targetRef`.
        target_ref: Some(ObjectReference {
            kind: Some("Pod".to_owned()),
            namespace: Some(cluster.namespace.clone()),
            name: Some(location.pod.clone()),
            uid: location.uid.clone(),
            ..ObjectReference::default()
        }),
        ..Endpoint::default()
    })
}
