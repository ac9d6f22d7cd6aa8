//! Watches the brokers' Leases, but skips routine renewals. If every broker received every renewal, the
//! traffic would grow with the square of the broker count.
//!
//! A broker adds a *renewal label* to its Lease when a write changes only the renewal time. This watch's
//! selector excludes Leases with that label, whereas the operator watches all Leases. When a broker dies, the
//! operator marks its Lease as dead and removes the label, so the other brokers see the change.
//!
//! An operator of version 0.1.0 does not remove the label. So a broker watches all Lease writes until the
//! KafkaCluster's status shows that a newer operator is running. Brokers of version 0.1.0 set no label and
//! watch all writes.

use std::time::Duration;

use futures::{StreamExt as _, stream};
use k8s_openapi::api::coordination::v1::Lease;
use kube::{
    Api, Client,
    api::ListParams,
    runtime::watcher::{self, Config, Event},
};
use milena_cluster_protocol::introduction::members;
use milena_crds::{KafkaCluster, names};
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
    // The KafkaCluster's `Members` condition proves that the running operator is newer than 0.1.0. Only newer
    // operators set the condition, and operator 0.1.0 removes it with its first status update.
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

    /// Handles a change of the KafkaCluster. Its status shows whether the operator is too old to tell brokers
    /// about each other's failures (see [`operator_detects_failures`]). If so, this broker must also watch
    /// the other brokers' routine Lease renewals.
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
            // This cannot fail, because the channel's sender outlives the Lease watches.
            let _ = judges.changed().await;
        };
        let events = match now {
            Some(true) => {
                let changed_only =
                    Config::default().labels(&format!("{},!{}", self.of_cluster, names::RENEWAL));
                events(&self.api, changed_only)
                    .then(move |event| self.clone().into_unfiltered_events(event))
                    .flat_map(stream::iter)
                    .boxed()
            }
            _ => events(&self.api, Config::default().labels(&self.of_cluster)),
        };
        events.take_until(Box::pin(is_over)).boxed()
    }

    /// Translates an event of the filtered watch, which omits Leases with the renewal label, into the events
    /// that a watch of all Leases would produce.
    async fn into_unfiltered_events(
        self,
        event: watcher::Result<Event<Guarded<Lease>>>,
    ) -> Vec<watcher::Result<Event<Guarded<Lease>>>> {
        match event {
            Ok(Event::Init | Event::InitApply(_)) => Vec::new(),
            // The watch's label selector excludes Leases whose last write was a routine renewal, so its
            // initial list is incomplete. Deliver a new list of all Leases instead. The watch continues from
            // the `resourceVersion` of its own list, which is older, so no change is missed.
            Ok(Event::InitDone) => {
                let all = self.list_all().await.into_iter().map(Event::InitApply);
                [Event::Init].into_iter().chain(all).chain([Event::InitDone]).map(Ok).collect()
            }
            // A routine renewal adds a label that the watch's selector excludes, so the watch reports the
            // Lease as deleted. Ignore that. If a live broker's Lease was really deleted, the broker
            // re-creates it.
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
