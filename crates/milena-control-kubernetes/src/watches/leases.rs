//! Watches the brokers' Leases without their renewals, whose traffic would grow with the square of the broker
//! count.
//!
//! A renewal that changes nothing else carries a label that this watch excludes. The operator sees all writes
//! and marks the Leases of dead brokers. Operator 0.1.0 leaves the label on when it does so, and therefore
//! all writes are watched until the KafkaCluster shows that a later operator is running. Brokers of
//! version 0.1.0 set no label and watch all writes.

use std::time::Duration;

use futures::{StreamExt as _, stream};
use k8s_openapi::api::coordination::v1::Lease;
use kube::{
    Api, Client,
    api::ListParams,
    runtime::watcher::{self, Config, Event},
};
use milena_crds::{KafkaCluster, names};
use milena_internal::introduction::members;
use milena_kubeclient::Guarded;
use tokio::{sync::watch, time::sleep};
use tracing::debug;

use super::{
    super::{broker_identity::BrokerIdentity, lease::record},
    Events, ObjectChange, events,
};

/// Delay before a failed list is retried.
const LIST_RETRY_DELAY: Duration = Duration::from_secs(1);

/// Returns whether the operator is new enough to remove the renewal label when it marks a Lease as dead.
/// Brokers then need not watch each other's renewals.
pub fn operator_detects_failures(cluster: &KafkaCluster) -> bool {
    // Older operators drop the `Members` condition with their first status update, so the condition proves
    // that a newer operator is running.
    members::are_known(cluster)
}

/// Starts Lease watches. Clones share their state.
#[derive(Clone)]
pub struct Leases {
    api: Api<Guarded<Lease>>,
    of_cluster: String,
    /// The last result of [`operator_detects_failures`]; `None` before the first KafkaCluster event.
    operator_detects_failures: watch::Sender<Option<bool>>,
}

impl Leases {
    /// Creates the watcher for this broker's cluster.
    pub fn new(client: &Client, place: &BrokerIdentity) -> Leases {
        Leases {
            api: Api::namespaced(client.clone(), &place.namespace),
            of_cluster: format!("{}={}", names::CLUSTER, place.cluster),
            operator_detects_failures: watch::Sender::new(None),
        }
    }

    /// Decides from the KafkaCluster whether renewals must be watched.
    pub fn note_cluster(&self, change: &ObjectChange<KafkaCluster>) {
        self.operator_detects_failures.send_if_modified(|before| {
            let now = match change {
                ObjectChange::Applied(cluster) => operator_detects_failures(cluster),
                _ => before.unwrap_or(false),
            };
            before.replace(now) != Some(now)
        });
    }

    /// Starts a watch, which ends when the label selector has to change.
    pub fn events(&self) -> Events<Lease> {
        stream::once(self.clone().begin()).flatten().boxed()
    }

    async fn begin(self) -> Events<Lease> {
        let mut judges = self.operator_detects_failures.subscribe();
        let now = judges.wait_for(Option::is_some).await.ok().and_then(|now| *now);
        let is_over = async move {
            // The sender lives as long as the watches.
            let _ = judges.changed().await;
        };
        let events = match now {
            Some(true) => {
                let news = Config::default().labels(&format!("{},!{}", self.of_cluster, names::RENEWAL));
                events(&self.api, news)
                    .then(move |event| self.clone().widen(event))
                    .flat_map(stream::iter)
                    .boxed()
            }
            _ => events(&self.api, Config::default().labels(&self.of_cluster)),
        };
        events.take_until(Box::pin(is_over)).boxed()
    }

    /// Translates an event of the watch that excludes renewals into events about all Leases.
    async fn widen(
        self,
        event: watcher::Result<Event<Guarded<Lease>>>,
    ) -> Vec<watcher::Result<Event<Guarded<Lease>>>> {
        match event {
            Ok(Event::Init | Event::InitApply(_)) => Vec::new(),
            // The watch resumes from a version before this list, so it misses no later change.
            Ok(Event::InitDone) => {
                let all = self.list_all().await.into_iter().map(Event::InitApply);
                [Event::Init].into_iter().chain(all).chain([Event::InitDone]).map(Ok).collect()
            }
            // The watch reports a Lease that got the renewal label as deleted, so ignore the event. If the
            // Lease was really deleted, its broker re-creates it.
            Ok(Event::Delete(Guarded(Ok(lease)))) if !record::is_holder_gone(&lease) => Vec::new(),
            event => vec![event],
        }
    }

    async fn list_all(&self) -> Vec<Guarded<Lease>> {
        loop {
            match self.api.list(&ListParams::default().labels(&self.of_cluster)).await {
                Ok(all) => return all.items,
                Err(error) => debug!(%error, "failed to list Leases; retrying"),
            }
            sleep(LIST_RETRY_DELAY).await;
        }
    }
}
