//! Builds the in-cluster Services and the PodDisruptionBudget.

use std::collections::BTreeMap;

use k8s_openapi::api::core::v1::{Service, ServicePort, ServiceSpec};
use k8s_openapi::api::policy::v1::{PodDisruptionBudget, PodDisruptionBudgetSpec};
use k8s_openapi::apimachinery::pkg::apis::meta::v1::LabelSelectorRequirement;
use k8s_openapi::apimachinery::pkg::util::intstr::IntOrString;
use milena_controller::Evictable;
use milena_crds::cluster::ZooKeeper;
use milena_crds::listeners::Listener;
use milena_crds::names;

use super::{label_selector, metadata, selector};
use crate::cluster::validate::ResolvedCluster;

/// Label that the StatefulSet controller sets on each pod.
const POD_NAME: &str = "statefulset.kubernetes.io/pod-name";

/// Builds the headless Service that gives each pod a DNS name. It includes unready pods, which brokers and
/// clients must still reach, but no terminating or withdrawn pods.
pub(crate) fn headless_service(cluster: &ResolvedCluster) -> Service {
    Service {
        metadata: metadata(cluster, names::headless_service(&cluster.name)),
        spec: Some(ServiceSpec {
            cluster_ip: Some("None".to_owned()),
            publish_not_ready_addresses: Some(true),
            ports: Some(client_ports(cluster).chain([port("http", names::HTTP_PORT)]).collect()),
            selector: Some(reachable_selector(&cluster.name)),
            type_: Some("ClusterIP".to_owned()),
            ..spec_with_ip_families(cluster.internal_listeners())
        }),
        status: None,
    }
}

/// Builds the Service for bootstrapping clients and for the web console. It routes to any ready pod. If
/// sidecars leave no pod ready, it routes to all pods instead of none.
pub(crate) fn bootstrap_service(cluster: &ResolvedCluster) -> Service {
    Service {
        metadata: metadata(cluster, names::bootstrap_service(&cluster.name)),
        spec: Some(ServiceSpec {
            publish_not_ready_addresses: cluster.serves_only_in_unready_pods.then_some(true),
            ports: Some(client_ports(cluster).chain([port("http", names::HTTP_PORT)]).collect()),
            selector: Some(reachable_selector(&cluster.name)),
            type_: Some("ClusterIP".to_owned()),
            ..spec_with_ip_families(cluster.internal_listeners())
        }),
        status: None,
    }
}

/// Builds the Service that gives one broker a stable address. A re-created pod gets a new IP address, and a
/// client that still uses the old address waits for minutes. The Service also routes to an unready pod, so
/// that connections are refused immediately until the broker listens, and accepted as soon as it does.
pub(crate) fn broker_service(cluster: &ResolvedCluster, broker: i32, pod: &str) -> Service {
    Service {
        metadata: metadata(cluster, names::broker_service(&cluster.name, broker)),
        spec: Some(ServiceSpec {
            publish_not_ready_addresses: Some(true),
            ports: Some(client_ports(cluster).collect()),
            selector: Some(pod_selector(cluster, pod)),
            type_: Some("ClusterIP".to_owned()),
            ..spec_with_ip_families(cluster.internal_listeners())
        }),
        status: None,
    }
}

/// Builds the Service for legacy tools that need ZooKeeper, which brokers emulate. It routes only to the
/// first broker, because the znodes that clients create are kept in one broker's memory.
pub(crate) fn zookeeper_service(cluster: &ResolvedCluster, requested: &ZooKeeper) -> Service {
    let first = cluster.pools.pods.values().next().cloned().unwrap_or_else(|| names::pod(&cluster.name, 0));
    Service {
        metadata: metadata(cluster, names::zookeeper_service(&cluster.name)),
        spec: Some(ServiceSpec {
            ports: Some(vec![ServicePort {
                port: i32::from(requested.port),
                ..port("zookeeper", names::ZOOKEEPER_PORT)
            }]),
            publish_not_ready_addresses: cluster.serves_only_in_unready_pods.then_some(true),
            selector: Some(pod_selector(cluster, &first)),
            type_: Some("ClusterIP".to_owned()),
            ..spec_with_ip_families(cluster.internal_listeners())
        }),
        status: None,
    }
}

/// Builds the PodDisruptionBudget. It allows one eviction at a time, or none if evicting a ready broker would
/// leave a partition with too few in-sync replicas. Unready pods are exempt from the budget only while the
/// partitions need none of them.
///
/// The budget omits drained brokers. On a local volume, an evicted pod stays pending, and would use up the budget
/// before the next drained broker on its node is evicted.
pub(crate) fn disruption_budget(cluster: &ResolvedCluster, evictable: Evictable) -> PodDisruptionBudget {
    let (at_once, unready) = match evictable {
        Evictable::Any => (1, "IfHealthyBudget"),
        Evictable::Unready => (0, "AlwaysAllow"),
        Evictable::None => (0, "IfHealthyBudget"),
    };
    let mut selector = label_selector(&cluster.name);
    let mut spec = PodDisruptionBudgetSpec {
        unhealthy_pod_eviction_policy: Some(unready.to_owned()),
        ..PodDisruptionBudgetSpec::default()
    };
    let pods = &cluster.pools.pods;
    let protected: Vec<String> =
        pods.iter().filter(|(id, _)| !cluster.drained.contains(id)).map(|(_, pod)| pod.clone()).collect();
    if protected.len() == pods.len() {
        spec.max_unavailable = Some(IntOrString::Int(at_once));
    } else {
        // `maxUnavailable` counts from the size of the StatefulSets, so omitted pods would count as unavailable.
        let count = i32::try_from(protected.len()).unwrap_or(i32::MAX);
        spec.min_available = Some(IntOrString::Int(count.saturating_sub(at_once).max(0)));
        // `In` needs at least one value, and no pod has an empty name.
        let values = if protected.is_empty() { vec![String::new()] } else { protected };
        selector.match_expressions = Some(vec![LabelSelectorRequirement {
            key: POD_NAME.to_owned(),
            operator: "In".to_owned(),
            values: Some(values),
        }]);
    }
    spec.selector = Some(selector);
    PodDisruptionBudget { metadata: metadata(cluster, cluster.name.clone()), spec: Some(spec), status: None }
}

/// Returns a selector for pods that are neither terminating nor withdrawn, because a client that is routed to
/// a pod that no longer exists never gets a response.
fn reachable_selector(cluster: &str) -> BTreeMap<String, String> {
    let mut pods = selector(cluster);
    pods.insert(names::REACHABLE.to_owned(), true.to_string());
    pods
}

/// Returns a selector for one pod, unless it is terminating or withdrawn.
pub(crate) fn pod_selector(cluster: &ResolvedCluster, name: &str) -> BTreeMap<String, String> {
    let mut pod = reachable_selector(&cluster.name);
    pod.insert(POD_NAME.to_owned(), name.to_owned());
    pod
}

/// Returns a Service spec with the IP families of the first listener that sets them. The default is the
/// cluster's primary family.
pub(crate) fn spec_with_ip_families<'a>(listeners: impl Iterator<Item = &'a Listener>) -> ServiceSpec {
    let mut all = listeners.filter_map(|listener| listener.configuration.as_ref());
    let options = all.find(|options| options.ip_family_policy.is_some() || !options.ip_families.is_empty());
    ServiceSpec {
        ip_family_policy: options.and_then(|options| options.ip_family_policy.clone()),
        ip_families: options.map(|options| options.ip_families.clone()).filter(|all| !all.is_empty()),
        ..ServiceSpec::default()
    }
}

/// Returns the Service ports for clients: the default Kafka port or one port per listener, plus the schema
/// registry's port.
///
/// A listener's `targetPort` is a number, because the pods do not declare listener ports. The schema
/// registry's `targetPort` is a name, so that during a rolling update the Service only routes to pods that
/// already declare that port.
fn client_ports(cluster: &ResolvedCluster) -> impl Iterator<Item = ServicePort> + use<> {
    let ports = match &cluster.spec.listeners {
        None => vec![port("kafka", names::KAFKA_PORT)],
        Some(listeners) => listeners.iter().map(|one| listener_port(&one.name, one.port, one.port)).collect(),
    };
    let registry = cluster.spec.schema_registry.as_ref().map(|registry| ServicePort {
        name: Some("tcp-schema-registry".to_owned()),
        ..port("schemas", registry.port)
    });
    let rest = cluster
        .spec
        .rest_api
        .as_ref()
        .map(|api| ServicePort { name: Some("tcp-rest-api".to_owned()), ..port("rest", api.port) });
    ports.into_iter().chain(registry).chain(rest)
}

/// Returns a Service port for a listener. The name prefix tells service meshes the protocol.
pub(crate) fn listener_port(name: &str, number: u16, target: u16) -> ServicePort {
    ServicePort {
        target_port: Some(IntOrString::Int(i32::from(target))),
        ..port(&format!("tcp-{name}"), number)
    }
}

/// Returns a Service port that targets the container port of the same name.
fn port(name: &str, number: u16) -> ServicePort {
    ServicePort {
        name: Some(name.to_owned()),
        port: i32::from(number),
        protocol: Some("TCP".to_owned()),
        target_port: Some(IntOrString::String(name.to_owned())),
        ..ServicePort::default()
    }
}
