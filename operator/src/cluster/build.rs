//! Builds the desired Kubernetes objects of a KafkaCluster. Does no I/O.

mod config;
mod external_access;
mod network;
mod pod;
mod pod_extensions;
mod rbac;
mod stateful_set;

use std::collections::BTreeMap;
use std::fmt::Debug;

use k8s_openapi::apimachinery::pkg::apis::meta::v1::{LabelSelector, ObjectMeta};
use kube::api::ListParams;
use kube::core::{ApiResource, DynamicObject};
use milena_controller::Evictable;
use milena_crds::names;
use serde::Serialize;
use serde_json::Value;

use super::listeners::ResolvedListeners;
use super::pools::Pool;
use super::validate::ResolvedCluster;
use crate::api::{MANAGER, owner};

pub(crate) use config::{FILE, properties, restart_settings};
pub(crate) use external_access::{
    BOOTSTRAP_PORT, broker_port, has_service_for_each_broker, is_superseded_slice, service_of_broker,
};
pub(crate) use pod::{IMAGE, NODE, is_log_volume, template};
pub(crate) use pod_extensions::check_additions;
pub(crate) use rbac::{account_name, grants_connectors};

/// Returns the kinds that a KafkaCluster owns.
pub(crate) fn kinds() -> [ApiResource; 7] {
    use k8s_openapi::api::{apps::v1 as apps, core::v1 as core, policy::v1 as policy, rbac::v1 as rbac};
    [
        ApiResource::erase::<core::ServiceAccount>(&()),
        ApiResource::erase::<rbac::Role>(&()),
        ApiResource::erase::<rbac::RoleBinding>(&()),
        ApiResource::erase::<core::ConfigMap>(&()),
        ApiResource::erase::<core::Service>(&()),
        ApiResource::erase::<policy::PodDisruptionBudget>(&()),
        ApiResource::erase::<apps::StatefulSet>(&()),
    ]
}

/// Returns the kinds that a KafkaCluster only owns if it has external listeners. The operator also works
/// without permission to read them.
pub(crate) fn external_kinds() -> [ApiResource; 1] {
    [ApiResource::erase::<k8s_openapi::api::discovery::v1::EndpointSlice>(&())]
}

/// The desired state of one object.
#[derive(Clone, Debug)]
pub(crate) struct DesiredObject {
    /// The kind of the object.
    pub resource: ApiResource,
    /// The object as it is sent to the API server.
    pub object: DynamicObject,
    /// A reduced object to apply instead if the operator may not apply `object`, such as a Role with fewer
    /// permissions.
    pub fallback: Option<DynamicObject>,
}

/// Builds all objects of the cluster. `evictable` says which brokers can currently be evicted
/// without making a partition unavailable.
///
/// # Errors
/// Fails if an object cannot be serialized.
pub(crate) fn build(
    cluster: &ResolvedCluster,
    evictable: Evictable,
    served: Option<&ResolvedListeners>,
) -> Result<Vec<DesiredObject>, serde_json::Error> {
    let role = to_dynamic(rbac::role(cluster)).and_then(|role| {
        Ok(DesiredObject { fallback: Some(to_dynamic(rbac::role_without_users(cluster))?.object), ..role })
    });
    let before = [
        to_dynamic(rbac::service_account(cluster)),
        role,
        to_dynamic(rbac::role_binding(cluster)),
        config::config_map(cluster).and_then(to_dynamic),
        to_dynamic(network::headless_service(cluster)),
        to_dynamic(network::bootstrap_service(cluster)),
        disruption_budget(cluster, evictable),
    ];
    let brokers = cluster
        .pools
        .pods
        .iter()
        .map(|(broker, pod)| to_dynamic(network::broker_service(cluster, *broker, pod)));
    let zookeeper = cluster
        .spec
        .zookeeper
        .as_ref()
        .map(|requested| to_dynamic(network::zookeeper_service(cluster, requested)));
    let for_listeners =
        served.map(|served| listener_objects(cluster, served)).transpose()?.unwrap_or_default();
    before
        .into_iter()
        .chain(brokers)
        .chain(zookeeper)
        .chain(for_listeners.into_iter().map(Ok))
        .chain(cluster.pools.wanted.iter().map(|pool| with_template(cluster, pool)))
        .collect()
}

/// Builds the PodDisruptionBudget with its unused limit set to null. The API server rejects a budget with both limits,
/// and server-side apply keeps an omitted field if another field manager also owns it.
fn disruption_budget(
    cluster: &ResolvedCluster,
    evictable: Evictable,
) -> Result<DesiredObject, serde_json::Error> {
    let mut budget = to_dynamic(network::disruption_budget(cluster, evictable))?;
    if let Some(Value::Object(spec)) = budget.object.data.get_mut("spec") {
        for limit in ["maxUnavailable", "minAvailable"] {
            spec.entry(limit).or_insert(Value::Null);
        }
    }
    Ok(budget)
}

fn with_template(cluster: &ResolvedCluster, pool: &Pool) -> Result<DesiredObject, serde_json::Error> {
    let mut set = to_dynamic(stateful_set::stateful_set(cluster, pool))?;
    if let Some(location) = set.object.data.pointer_mut("/spec/template") {
        *location = template(cluster, pool, &pool.basis)?;
    }
    Ok(set)
}

fn to_dynamic<K>(mut object: K) -> Result<DesiredObject, serde_json::Error>
where
    K: kube::Resource<DynamicType = ()> + Serialize,
{
    let annotations = object.meta_mut().annotations.get_or_insert_default();
    for (name, value) in names::NOT_FROM_GIT {
        annotations.entry(name.to_owned()).or_insert_with(|| value.to_owned());
    }
    let object = serde_json::from_value(serde_json::to_value(object)?)?;
    Ok(DesiredObject { resource: ApiResource::erase::<K>(&()), object, fallback: None })
}

/// Builds the objects for `spec.listeners`: the ConfigMap with the CA certificate, and the Services and
/// EndpointSlices for external clients.
pub(crate) fn listener_objects(
    cluster: &ResolvedCluster,
    served: &ResolvedListeners,
) -> Result<Vec<DesiredObject>, serde_json::Error> {
    let mut all = Vec::new();
    if let Some(certificates) = &served.authority {
        all.push(to_dynamic(config::ca_config_map(cluster, certificates))?);
    }
    for listener in cluster.external_listeners() {
        for service in external_access::services(cluster, listener, served) {
            all.push(to_dynamic(service)?);
        }
        for slice in external_access::endpoint_slices(cluster, listener, served) {
            all.push(to_dynamic(slice)?);
        }
    }
    Ok(all)
}

/// Returns the label of a pool's StatefulSet, pods and PVCs.
fn pool_label(pool: &Pool) -> Option<(String, String)> {
    pool.name.clone().map(|name| (names::POOL.to_owned(), name))
}

/// Returns list parameters that select the brokers' pods or PVCs.
pub(crate) fn list_params(cluster: &str) -> ListParams {
    ListParams::default().labels(&selector_text(cluster))
}

/// Returns the [`selector`] in kubectl syntax.
pub(crate) fn selector_text(cluster: &str) -> String {
    selector(cluster).iter().map(|(key, value)| format!("{key}={value}")).collect::<Vec<_>>().join(",")
}

/// Returns the labels that select the brokers' pods. They must not change, because a StatefulSet's selector
/// is immutable.
fn selector(cluster: &str) -> BTreeMap<String, String> {
    [(names::CLUSTER, cluster), (names::COMPONENT, "broker")]
        .into_iter()
        .map(|(key, value)| (key.to_owned(), value.to_owned()))
        .collect()
}

/// Returns the labels of every object of a cluster.
fn labels(cluster: &str) -> BTreeMap<String, String> {
    let mut labels = selector(cluster);
    for (key, value) in
        [(names::APP_NAME, "milena"), (names::APP_INSTANCE, cluster), (names::MANAGED_BY, MANAGER)]
    {
        labels.insert(key.to_owned(), value.to_owned());
    }
    labels
}

/// Returns the metadata of an object that the KafkaCluster owns.
pub(crate) fn metadata(cluster: &ResolvedCluster, name: String) -> ObjectMeta {
    ObjectMeta {
        name: Some(name),
        namespace: Some(cluster.namespace.clone()),
        labels: Some(labels(&cluster.name)),
        owner_references: Some(vec![owner(&cluster.name, &cluster.uid)]),
        ..ObjectMeta::default()
    }
}

fn label_selector(cluster: &str) -> LabelSelector {
    LabelSelector { match_labels: Some(selector(cluster)), match_expressions: None }
}
