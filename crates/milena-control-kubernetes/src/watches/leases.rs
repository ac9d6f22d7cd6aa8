//! The Leases of a cluster's brokers, without their renewals: sent to every broker, those would grow with the square of the brokers.
//!
//! A write that says nothing new has a label, which this watch leaves out; the operator sees them all, and marks the Leases of the
//! dead. An operator of version 0.1.0 leaves the label on when it does: until the KafkaCluster says that a later one works, everything is
//! watched. Brokers of that version set no label and watch everything, as they always did.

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
    super::{lease::record, place::Place},
    Events, ObjectChange, events,
};

/// Wait after a list that failed.
const LIST_RETRY_DELAY: Duration = Duration::from_secs(1);

/// Whether the operator of that cluster is one whose word on dead brokers reaches a watch without renewals.
pub fn operator_judges(cluster: &KafkaCluster) -> bool {
    // Earlier ones drop that condition with their first status.
    members::are_known(cluster)
}

/// Begins watches of Leases. A clone is the same thing.
#[derive(Clone)]
pub struct Leases {
    api: Api<Guarded<Lease>>,
    of_cluster: String,
    /// None before the KafkaCluster was looked for.
    operator_judges: watch::Sender<Option<bool>>,
}

impl Leases {
    /// Of the cluster of the broker in that place.
    pub fn new(client: &Client, place: &Place) -> Leases {
        Leases {
            api: Api::namespaced(client.clone(), &place.namespace),
            of_cluster: format!("{}={}", names::CLUSTER, place.cluster),
            operator_judges: watch::Sender::new(None),
        }
    }

    /// Takes from the KafkaCluster what is to be watched.
    pub fn note_cluster(&self, change: &ObjectChange<KafkaCluster>) {
        self.operator_judges.send_if_modified(|before| {
            let now = match change {
                ObjectChange::Applied(cluster) => operator_judges(cluster),
                _ => before.unwrap_or(false),
            };
            before.replace(now) != Some(now)
        });
    }

    /// One watch, which ends when another kind is needed.
    pub fn events(&self) -> Events<Lease> {
        stream::once(self.clone().begin()).flatten().boxed()
    }

    async fn begin(self) -> Events<Lease> {
        let mut judges = self.operator_judges.subscribe();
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

    /// What an event among the Leases without the label means for all.
    async fn widen(
        self,
        event: watcher::Result<Event<Guarded<Lease>>>,
    ) -> Vec<watcher::Result<Event<Guarded<Lease>>>> {
        match event {
            Ok(Event::Init | Event::InitApply(_)) => Vec::new(),
            // The watch goes on from before this list, so it misses nothing after it.
            Ok(Event::InitDone) => {
                let all = self.list_all().await.into_iter().map(Event::InitApply);
                [Event::Init].into_iter().chain(all).chain([Event::InitDone]).map(Ok).collect()
            }
            // It has got the label. A broker whose Lease was deleted indeed makes another.
            Ok(Event::Delete(Guarded(Ok(lease)))) if !record::says_gone(&lease) => Vec::new(),
            event => vec![event],
        }
    }

    async fn list_all(&self) -> Vec<Guarded<Lease>> {
        loop {
            match self.api.list(&ListParams::default().labels(&self.of_cluster)).await {
                Ok(all) => return all.items,
                Err(error) => debug!(%error, "Leases cannot be listed; trying again"),
            }
            sleep(LIST_RETRY_DELAY).await;
        }
    }
}
