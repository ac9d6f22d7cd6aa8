//! How clients find the brokers, and how many may be away at once.

use std::collections::BTreeMap;

use k8s_openapi::api::core::v1::{Service, ServicePort, ServiceSpec};
use k8s_openapi::api::policy::v1::{PodDisruptionBudget, PodDisruptionBudgetSpec};
use k8s_openapi::apimachinery::pkg::util::intstr::IntOrString;
use milena_controller::Evictable;
use milena_crds::cluster::ZooKeeper;
use milena_crds::listeners::Listener;
use milena_crds::names;

use super::{label_selector, metadata, selector};
use crate::cluster::validate::Resolved;

/// Label that a StatefulSet gives to each of its pods.
const POD_NAME: &str = "statefulset.kubernetes.io/pod-name";

/// Gives each pod its name. Also to pods that are not ready: brokers and clients that know one must reach it.
pub fn headless_service(cluster: &Resolved) -> Service {
    Service {
        metadata: metadata(cluster, names::headless_service(&cluster.name)),
        spec: Some(ServiceSpec {
            cluster_ip: Some("None".to_owned()),
            publish_not_ready_addresses: Some(true),
            ports: Some(client_ports(cluster).chain([port("http", names::HTTP_PORT)]).collect()),
            selector: Some(selector(&cluster.name)),
            type_: Some("ClusterIP".to_owned()),
            ..with_families(cluster.internal_listeners())
        }),
        status: None,
    }
}

/// Where clients begin, and people who look at the page: any broker that serves.
pub fn bootstrap_service(cluster: &Resolved) -> Service {
    Service {
        metadata: metadata(cluster, names::bootstrap_service(&cluster.name)),
        spec: Some(ServiceSpec {
            ports: Some(client_ports(cluster).chain([port("http", names::HTTP_PORT)]).collect()),
            selector: Some(reachable(&cluster.name)),
            type_: Some("ClusterIP".to_owned()),
            ..with_families(cluster.internal_listeners())
        }),
        status: None,
    }
}

/// Where clients find one broker, whatever address its pod has: one that is made anew has another, and a client that
/// still asks for the old one waits for minutes. Also while it is not ready: it is refused there at once while it does
/// not listen, and served as soon as it does.
pub fn broker_service(cluster: &Resolved, broker: i32, pod: &str) -> Service {
    Service {
        metadata: metadata(cluster, names::broker_service(&cluster.name, broker)),
        spec: Some(ServiceSpec {
            publish_not_ready_addresses: Some(true),
            ports: Some(client_ports(cluster).collect()),
            selector: Some(one_pod(cluster, pod)),
            type_: Some("ClusterIP".to_owned()),
            ..with_families(cluster.internal_listeners())
        }),
        status: None,
    }
}

/// Where old tools find the ZooKeeper that they ask for. What its clients keep is in the memory of one broker, so that it
/// leads to the first one alone.
pub fn zookeeper_service(cluster: &Resolved, asked: &ZooKeeper) -> Service {
    let first = cluster.pools.pods.values().next().cloned().unwrap_or_else(|| names::pod(&cluster.name, 0));
    Service {
        metadata: metadata(cluster, names::zookeeper_service(&cluster.name)),
        spec: Some(ServiceSpec {
            ports: Some(vec![ServicePort {
                port: i32::from(asked.port),
                ..port("zookeeper", names::ZOOKEEPER_PORT)
            }]),
            selector: Some(one_pod(cluster, &first)),
            type_: Some("ClusterIP".to_owned()),
            ..with_families(cluster.internal_listeners())
        }),
        status: None,
    }
}

/// Evictions take one broker at a time, and none while partitions need all that serve. One that does not serve holds up the
/// drain of a node only where partitions need even that: where it still catches up with others.
pub fn disruption_budget(cluster: &Resolved, evictable: Evictable) -> PodDisruptionBudget {
    let (at_once, unready) = match evictable {
        Evictable::Any => (1, "AlwaysAllow"),
        Evictable::Unready => (0, "AlwaysAllow"),
        Evictable::None => (0, "IfHealthyBudget"),
    };
    PodDisruptionBudget {
        metadata: metadata(cluster, cluster.name.clone()),
        spec: Some(PodDisruptionBudgetSpec {
            max_unavailable: Some(IntOrString::Int(at_once)),
            selector: Some(label_selector(&cluster.name)),
            unhealthy_pod_eviction_policy: Some(unready.to_owned()),
            ..PodDisruptionBudgetSpec::default()
        }),
        status: None,
    }
}

/// Pods that stay. One that is being deleted has to be out of a Service before it is gone: a client that connects in between
/// is never answered.
fn reachable(cluster: &str) -> BTreeMap<String, String> {
    let mut pods = selector(cluster);
    pods.insert(names::REACHABLE.to_owned(), true.to_string());
    pods
}

/// That pod, while it stays.
pub fn one_pod(cluster: &Resolved, name: &str) -> BTreeMap<String, String> {
    let mut pod = reachable(&cluster.name);
    pod.insert(POD_NAME.to_owned(), name.to_owned());
    pod
}

/// A Service with the address families of the first of its listeners that says; else with the cluster's first family.
pub fn with_families<'a>(listeners: impl Iterator<Item = &'a Listener>) -> ServiceSpec {
    let mut all = listeners.filter_map(|listener| listener.configuration.as_ref());
    let options = all.find(|options| options.ip_family_policy.is_some() || !options.ip_families.is_empty());
    ServiceSpec {
        ip_family_policy: options.and_then(|options| options.ip_family_policy.clone()),
        ip_families: options.map(|options| options.ip_families.clone()).filter(|all| !all.is_empty()),
        ..ServiceSpec::default()
    }
}

/// The ports of Kafka clients: one, or one a listener. Those have numbers for targets, for the pods know nothing of them. The
/// registry's has a name, so that during a roll it leads only to pods that serve it.
fn client_ports(cluster: &Resolved) -> impl Iterator<Item = ServicePort> + use<> {
    let ports = match &cluster.spec.listeners {
        None => vec![port("kafka", names::KAFKA_PORT)],
        Some(listeners) => listeners.iter().map(|one| listener_port(&one.name, one.port, one.port)).collect(),
    };
    let registry = cluster.spec.schema_registry.as_ref().map(|registry| ServicePort {
        name: Some("tcp-schema-registry".to_owned()),
        ..port("schemas", registry.port)
    });
    ports.into_iter().chain(registry)
}

/// A port that leads to a listener. The beginning of its name tells service meshes what it carries.
pub fn listener_port(name: &str, number: u16, target: u16) -> ServicePort {
    ServicePort {
        target_port: Some(IntOrString::Int(i32::from(target))),
        ..port(&format!("tcp-{name}"), number)
    }
}

/// The target is the port's name in the pod, which is the same.
fn port(name: &str, number: u16) -> ServicePort {
    ServicePort {
        name: Some(name.to_owned()),
        port: i32::from(number),
        protocol: Some("TCP".to_owned()),
        target_port: Some(IntOrString::String(name.to_owned())),
        ..ServicePort::default()
    }
}
