//! Builds the Kubernetes objects of a KafkaConnect. Does no I/O.

use std::collections::{BTreeMap, BTreeSet};

use k8s_openapi::ByteString;
use kube::core::{ApiResource, DynamicObject, GroupVersionKind};
use kube::{Resource as _, ResourceExt as _};
use milena_crds::connect::CONNECT;
use milena_crds::{GROUP, KafkaConnect, VERSION, names};
use serde_json::{Value, json};

use super::pod::PORT;
use super::properties::REST_PORT;
use crate::api::MANAGER;

/// Ports through which Istio's ambient mode and Linkerd tunnel to every other port of a pod.
const MESH_TUNNEL_PORTS: [u16; 2] = [15008, 4143];

/// The desired state of one object.
pub(crate) struct DesiredObject {
    pub resource: ApiResource,
    pub object: DynamicObject,
}

/// Returns `<name>-connect`, the name of most Kubernetes objects that belong to a KafkaConnect.
pub(crate) fn base_name(connect: &KafkaConnect) -> String {
    format!("{}-connect", connect.name_any())
}

/// Returns the name of the Secret that collects all Secret keys referenced by workers and connectors.
pub(crate) fn secret_name(connect: &KafkaConnect) -> String {
    format!("{}-secrets", base_name(connect))
}

pub(crate) fn service_name(connect: &KafkaConnect) -> String {
    format!("{}-api", base_name(connect))
}

pub(crate) fn account_name(connect: &KafkaConnect) -> String {
    let given = connect.spec.pod.as_ref().and_then(|pod| pod.service_account_name.clone());
    given.unwrap_or_else(|| base_name(connect))
}

/// Returns the labels for all Kubernetes objects of a KafkaConnect. They omit the KafkaCluster label, because
/// the operator takes pods with that label for brokers.
pub(crate) fn labels(connect: &KafkaConnect) -> BTreeMap<String, String> {
    let name = connect.name_any();
    let all = [
        (CONNECT, name.as_str()),
        (names::APP_NAME, "kafka-connect"),
        (names::COMPONENT, "connect"),
        (names::MANAGED_BY, MANAGER),
    ];
    all.map(|(name, value)| (name.to_owned(), value.to_owned())).into()
}

/// Returns the label selector for the workers' pods.
pub(crate) fn selector(connect: &KafkaConnect) -> String {
    format!("{CONNECT}={}", connect.name_any())
}

pub(crate) fn user(connect: &KafkaConnect, spec: &Value) -> DesiredObject {
    object(connect, (GROUP, VERSION, "KafkaUser"), &base_name(connect), json!({ "spec": spec }))
}

pub(crate) fn secret(connect: &KafkaConnect, data: &BTreeMap<String, ByteString>) -> DesiredObject {
    let data = Some(data).filter(|data| !data.is_empty());
    object(connect, ("", "v1", "Secret"), &secret_name(connect), json!({ "data": data }))
}

/// Builds the objects that must exist before the workers' pods. `operator` is the operator's namespace.
pub(crate) fn supporting_objects(
    connect: &KafkaConnect,
    files: &BTreeMap<&str, String>,
    operator: &str,
) -> Vec<DesiredObject> {
    let (name, pods) = (base_name(connect), json!({ CONNECT: connect.name_any() }));
    let port = json!({ "name": "http-rest", "port": REST_PORT, "targetPort": PORT, "protocol": "TCP" });
    let service = json!({ "spec": { "selector": pods, "ports": [port] } });
    let budget = json!({ "spec": {
        "selector": { "matchLabels": pods }, "maxUnavailable": 1, "unhealthyPodEvictionPolicy": "AlwaysAllow",
    } });
    let mut all = vec![
        object(
            connect,
            ("networking.k8s.io", "v1", "NetworkPolicy"),
            &name,
            network_policy(connect, operator),
        ),
        object(connect, ("", "v1", "ConfigMap"), &name, json!({ "data": files })),
        object(connect, ("", "v1", "Service"), &service_name(connect), service),
        object(connect, ("policy", "v1", "PodDisruptionBudget"), &name, budget),
    ];
    if connect.spec.pod.as_ref().is_none_or(|pod| pod.service_account_name.is_none()) {
        all.push(object(connect, ("", "v1", "ServiceAccount"), &name, json!({})));
    }
    all
}

/// Builds the NetworkPolicy that protects the REST API. The API has no authentication, and a connector can access
/// everything that the workers can.
///
/// A service mesh reaches the API through a port of its own. Trusted peers therefore get all ports, and others get
/// only the ports that the user has declared.
fn network_policy(connect: &KafkaConnect, operator: &str) -> Value {
    let workers = json!({ "matchLabels": { CONNECT: connect.name_any() } });
    let mut peers = vec![
        json!({ "podSelector": workers }),
        json!({
            "namespaceSelector": { "matchLabels": { "kubernetes.io/metadata.name": operator } },
            "podSelector": { "matchLabels": { names::APP_NAME: MANAGER } },
        }),
    ];
    peers.extend(connect.spec.network_policy_peers.iter().map(|peer| peer.0.clone()));
    let mut ingress = vec![json!({ "from": peers })];
    ingress.extend(public_ports(connect).into_iter().map(|port| json!({ "ports": [{ "port": port }] })));
    json!({ "spec": { "podSelector": workers, "policyTypes": ["Ingress"], "ingress": ingress } })
}

/// Returns the ports of the user's sidecars and the port that Prometheus scrapes, unless they lead to the REST API.
fn public_ports(connect: &KafkaConnect) -> BTreeSet<u16> {
    let Some(pod) = &connect.spec.pod else { return BTreeSet::new() };
    let containers = pod.sidecars.iter().chain(&pod.init_containers);
    let declared = containers.filter_map(|container| container.0.get("ports")?.as_array()).flatten();
    declared
        .filter_map(|port| u16::try_from(port.get("containerPort")?.as_u64()?).ok())
        .chain(pod.annotations.get("prometheus.io/port").and_then(|port| port.parse().ok()))
        .filter(|port| ![0, REST_PORT].contains(port) && !MESH_TUNNEL_PORTS.contains(port))
        .collect()
}

/// Builds the StatefulSet. A Deployment would run old and new workers together, and every join or leave
/// rebalances tasks.
pub(crate) fn stateful_set(connect: &KafkaConnect, template: &Value) -> DesiredObject {
    let spec = json!({
        "replicas": connect.spec.replicas,
        "serviceName": base_name(connect),
        "podManagementPolicy": "Parallel",
        "selector": { "matchLabels": { CONNECT: connect.name_any() } },
        "template": template,
    });
    object(connect, ("apps", "v1", "StatefulSet"), &base_name(connect), json!({ "spec": spec }))
}

fn object(
    connect: &KafkaConnect,
    (group, version, kind): (&str, &str, &str),
    name: &str,
    mut data: Value,
) -> DesiredObject {
    let resource = ApiResource::from_gvk(&GroupVersionKind::gvk(group, version, kind));
    drop_nulls(&mut data);
    let mut object = DynamicObject::new(name, &resource).data(data);
    object.metadata.namespace = connect.namespace();
    object.metadata.labels = Some(labels(connect));
    object.metadata.owner_references = Some(connect.controller_owner_ref(&()).into_iter().collect());
    DesiredObject { resource, object }
}

/// Removes null fields recursively.
pub(crate) fn drop_nulls(value: &mut Value) {
    match value {
        Value::Object(fields) => {
            fields.retain(|_, field| !field.is_null());
            fields.values_mut().for_each(drop_nulls);
        }
        Value::Array(items) => items.iter_mut().for_each(drop_nulls),
        _ => {}
    }
}
