//! Reconciles KafkaConnects and KafkaConnectors. Resources are reconciled concurrently, so a connector whose
//! database hangs does not delay others. A KafkaConnect's reconciler applies the workers' objects, and
//! publishes [`Workers`] for the connectors' reconcilers.

mod access;
mod admission;
mod apply;
mod connector;
mod connector_api;
mod decide;
mod diagnostics;
mod lag;
mod objects;
mod pod;
mod properties;
mod references;
mod rest;
mod status;
mod worker_secrets;
mod workers;

#[cfg(test)]
mod tests;

use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use backon::ExponentialBuilder;
use futures::{StreamExt as _, stream};
use kube::{Resource, ResourceExt as _};
use milena_crds::{KafkaConnect, KafkaConnector, names};
use milena_reasons::Reason;

use crate::cache::Cache;
use crate::cluster::Invalid;
use crate::cluster::failures::Failure;
use crate::context::Context;
use crate::leader::NamespaceClaims;
use crate::reconciler;
use crate::state::Clusters;
use crate::watch::{ObjectName, name_of};
use connector::ConnectorReconciler;
use workers::ConnectReconciler;

/// Polling interval while a change is in progress. Workers send no notifications.
const BUSY_INTERVAL: Duration = Duration::from_secs(1);
/// Polling interval in the steady state.
const IDLE_INTERVAL: Duration = Duration::from_secs(10);
/// Delays between reconciles of a KafkaConnect or KafkaConnector that is not ready. They grow slowly, because
/// workers commonly take a minute to start.
const NOT_READY_BACKOFF: ExponentialBuilder = ExponentialBuilder::new()
    .with_min_delay(BUSY_INTERVAL)
    .with_factor(1.03)
    .with_max_delay(Duration::from_secs(5))
    .without_max_times();

/// The reason and message of a false `Ready` condition.
#[derive(Clone, Debug, PartialEq, Eq)]
struct NotReady {
    reason: Reason,
    message: String,
}

impl NotReady {
    fn new(reason: Reason, message: impl Into<String>) -> Self {
        Self { reason, message: message.into() }
    }
}

impl From<NotReady> for Failure {
    fn from(NotReady { reason, message }: NotReady) -> Self {
        Self::Spec(Invalid { reason, message })
    }
}

/// The state of one KafkaConnect that its connectors need.
#[derive(Default)]
struct Workers {
    /// REST API addresses of the ready workers, by pod name.
    ready: BTreeMap<String, SocketAddr>,
    /// Values of the Secret keys that configs refer to as `${secrets:NAME:KEY}`. None if the workers have
    /// their own config provider named `secrets`.
    secrets: Option<references::Values>,
    /// Lag in records, by consumer group.
    lags: BTreeMap<String, i64>,
}

/// State shared by the KafkaConnect and KafkaConnector reconcilers.
struct Shared {
    clusters: Arc<Clusters>,
    claimed: NamespaceClaims,
    connects: Arc<Cache<KafkaConnect>>,
    connectors: Arc<Cache<KafkaConnector>>,
    /// Workers by KafkaConnect.
    workers: Mutex<BTreeMap<ObjectName, Arc<Workers>>>,
}

impl Shared {
    fn workers(&self) -> MutexGuard<'_, BTreeMap<ObjectName, Arc<Workers>>> {
        self.workers.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Fails if the KafkaCluster that the workers use is hibernated.
    fn check_cluster_is_awake(&self, connect: &KafkaConnect) -> Result<(), NotReady> {
        match access::cluster_name(connect).filter(|cluster| self.clusters.is_hibernated(cluster)) {
            Some((_, name)) => {
                Err(NotReady::new(Reason::Hibernated, format!("the KafkaCluster {name} is hibernated")))
            }
            None => Ok(()),
        }
    }

    fn connectors_of(&self, connect: &ObjectName) -> Vec<Arc<KafkaConnector>> {
        self.connectors.store().state_filter(|connector| connect_of(connector) == *connect)
    }
}

/// Starts the KafkaConnect and KafkaConnector controllers. If their CRDs or RBAC permissions are missing, the
/// rest of the operator keeps working.
pub(crate) fn start(
    context: &Context,
    clusters: &Arc<Clusters>,
    claimed: &NamespaceClaims,
    connects: Arc<Cache<KafkaConnect>>,
) {
    let connectors = Cache::<KafkaConnector>::watch(context);
    let shared = Arc::new(Shared {
        clusters: Arc::clone(clusters),
        claimed: claimed.clone(),
        connects: Arc::clone(&connects),
        connectors: Arc::clone(&connectors),
        workers: Mutex::default(),
    });
    // A change to a KafkaConnector also triggers a reconcile of its KafkaConnect. That reconcile provides the
    // connector's Secrets, and deletes connectors that have no KafkaConnector.
    let parents = Arc::clone(&connects);
    let parents = connectors
        .subscribe()
        .filter_map(move |connector| std::future::ready(parents.get(&connect_of(&connector))));
    let (triggers, for_connects) = (stream::select(connects.subscribe(), parents), Arc::clone(&shared));
    reconciler::spawn(connects, triggers, move |connect| ConnectReconciler::new(&for_connects, connect));
    let triggers = connectors.subscribe();
    reconciler::spawn(connectors, triggers, move |connector| ConnectorReconciler::new(&shared, connector));
}

/// Returns the [`names::metric_name`] of each topic in which Connect workers store their state in `cluster`,
/// together with their KafkaConnect.
pub(crate) fn storage_topics(
    connects: &Cache<KafkaConnect>,
    cluster: &ObjectName,
) -> Vec<(String, ObjectName)> {
    let mut topics = Vec::new();
    for connect in connects.store().state_filter(|it| access::cluster_name(it).as_ref() == Some(cluster)) {
        let storage = properties::Storage::of(&connect);
        topics.extend(storage.topics.map(|(_, topic)| (names::metric_name(&topic), name_of(&*connect))));
    }
    topics.sort();
    topics
}

/// Returns whether an object is paused or being deleted.
fn is_paused_or_deleting(object: &impl Resource) -> bool {
    object.meta().deletion_timestamp.is_some()
        || object.annotations().get(names::PAUSED).is_some_and(|value| value == "true")
}

fn connect_of(connector: &KafkaConnector) -> ObjectName {
    (connector.namespace().unwrap_or_default(), connector.spec.connect.clone())
}
