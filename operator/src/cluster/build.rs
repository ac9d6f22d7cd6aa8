//! Step three: the objects that a KafkaCluster is made of. Pure.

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

use super::listeners::Prepared;
use super::pools::Pool;
use super::validate::Resolved;
use crate::api::{MANAGER, owner};

pub use config::{FILE, properties, restart_settings};
pub use external_access::{BOOTSTRAP_PORT, broker_port, has_service_for_each_broker, service_of_broker};
pub use pod::{IMAGE, NODE, is_log_volume, template};
pub use pod_extensions::check_additions;
pub use rbac::account_name;

/// Kinds of objects that a KafkaCluster owns, in the order in which they are applied: what others need comes first.
pub fn kinds() -> [ApiResource; 7] {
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

/// Kinds of objects that a KafkaCluster owns only where clients come from outside. An operator that may not read them looks after
/// all others.
pub fn outside_kinds() -> [ApiResource; 1] {
    [ApiResource::erase::<k8s_openapi::api::discovery::v1::EndpointSlice>(&())]
}

/// An object as it should be.
#[derive(Clone, Debug)]
pub struct Desired {
    /// Its kind.
    pub resource: ApiResource,
    /// Its content, as it is sent.
    pub object: DynamicObject,
    /// What is better than nothing where the API server does not let the operator make the object so.
    pub otherwise: Option<DynamicObject>,
}

/// Every object of the cluster, in the order in which they are applied; partitions can spare the brokers that are `evictable`.
///
/// # Errors
/// When an object cannot be written as JSON.
pub fn build(
    cluster: &Resolved,
    evictable: Evictable,
    served: Option<&Prepared>,
) -> Result<Vec<Desired>, serde_json::Error> {
    let role = erase(rbac::role(cluster)).and_then(|role| {
        Ok(Desired { otherwise: Some(erase(rbac::role_without_users(cluster))?.object), ..role })
    });
    let before = [
        erase(rbac::service_account(cluster)),
        role,
        erase(rbac::role_binding(cluster)),
        config::config_map(cluster).and_then(erase),
        erase(network::headless_service(cluster)),
        erase(network::bootstrap_service(cluster)),
        erase(network::disruption_budget(cluster, evictable)),
    ];
    let brokers =
        cluster.pools.pods.iter().map(|(broker, pod)| erase(network::broker_service(cluster, *broker, pod)));
    let zookeeper =
        cluster.spec.zookeeper.as_ref().map(|asked| erase(network::zookeeper_service(cluster, asked)));
    let for_listeners = served.map(|served| for_listeners(cluster, served)).transpose()?.unwrap_or_default();
    before
        .into_iter()
        .chain(brokers)
        .chain(zookeeper)
        .chain(for_listeners.into_iter().map(Ok))
        .chain(cluster.pools.wanted.iter().map(|pool| with_template(cluster, pool)))
        .collect()
}

fn with_template(cluster: &Resolved, pool: &Pool) -> Result<Desired, serde_json::Error> {
    let mut set = erase(stateful_set::stateful_set(cluster, pool))?;
    if let Some(place) = set.object.data.pointer_mut("/spec/template") {
        *place = template(cluster, pool, &pool.basis)?;
    }
    Ok(set)
}

fn erase<K>(mut object: K) -> Result<Desired, serde_json::Error>
where
    K: kube::Resource<DynamicType = ()> + Serialize,
{
    let annotations = object.meta_mut().annotations.get_or_insert_default();
    for (name, value) in names::NOT_FROM_GIT {
        annotations.entry(name.to_owned()).or_insert_with(|| value.to_owned());
    }
    let object = serde_json::from_value(serde_json::to_value(object)?)?;
    Ok(Desired { resource: ApiResource::erase::<K>(&()), object, otherwise: None })
}

/// The objects by which clients are served who come by listeners: the certificate that they trust, and how those from outside get
/// to the brokers.
fn for_listeners(cluster: &Resolved, served: &Prepared) -> Result<Vec<Desired>, serde_json::Error> {
    let mut all = Vec::new();
    if let Some(certificates) = &served.authority {
        all.push(erase(config::authority(cluster, certificates))?);
    }
    for listener in cluster.outside_listeners() {
        for service in external_access::services(cluster, listener) {
            all.push(erase(service)?);
        }
        for slice in external_access::endpoint_slices(cluster, listener, &served.places) {
            all.push(erase(slice)?);
        }
    }
    Ok(all)
}

/// The label of a pool's StatefulSet, pods and claims.
fn pool_label(pool: &Pool) -> Option<(String, String)> {
    pool.name.clone().map(|name| (names::POOL.to_owned(), name))
}

/// Asks for the brokers' pods, or their claims.
pub fn selected(cluster: &str) -> ListParams {
    ListParams::default().labels(&selector_text(cluster))
}

/// The [`selector`] as kubectl takes it.
pub fn selector_text(cluster: &str) -> String {
    selector(cluster).iter().map(|(key, value)| format!("{key}={value}")).collect::<Vec<_>>().join(",")
}

/// Labels by which the brokers' pods are found. They cannot change in the life of a StatefulSet.
fn selector(cluster: &str) -> BTreeMap<String, String> {
    [(names::CLUSTER, cluster), (names::COMPONENT, "broker")]
        .into_iter()
        .map(|(key, value)| (key.to_owned(), value.to_owned()))
        .collect()
}

/// Labels of every object of a cluster.
fn labels(cluster: &str) -> BTreeMap<String, String> {
    let mut labels = selector(cluster);
    for (key, value) in
        [(names::APP_NAME, "milena"), (names::APP_INSTANCE, cluster), (names::MANAGED_BY, MANAGER)]
    {
        labels.insert(key.to_owned(), value.to_owned());
    }
    labels
}

/// Metadata of an object of the cluster, which goes when the KafkaCluster does.
pub fn metadata(cluster: &Resolved, name: String) -> ObjectMeta {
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
