//! Watches the brokers' Leases, but skips routine renewals. If every broker received every renewal, the
//! traffic would grow with the square of the broker count.
//!
//! A broker adds a *renewal label* to its Lease when a write changes only the renewal time. This watch's
//! selector excludes Leases with that label, whereas the operator watches all Leases. When a broker dies, the
//! operator marks its Lease as dead and removes the label, so the other brokers see the change.

use std::time::Duration;

use futures::{StreamExt as _, stream};
use k8s_openapi::api::coordination::v1::Lease;
use kube::{
    Api, Client,
    api::ListParams,
    runtime::watcher::{self, Config, Event},
};
use milena_crds::names;
use milena_kubeclient::Guarded;
use tokio::time::sleep;
use tracing::debug;

use super::{
    super::{broker_identity::BrokerIdentity, lease::record},
    Events, events,
};

/// Delay before a failed list is retried.
const LIST_RETRY_DELAY: Duration = Duration::from_secs(1);

/// Starts Lease watches.
#[derive(Clone)]
pub(crate) struct Leases {
    api: Api<Guarded<Lease>>,
    of_cluster: String,
}

impl Leases {
    /// Creates the watcher for this broker's cluster.
    pub(crate) fn new(client: &Client, place: &BrokerIdentity) -> Leases {
        Leases {
            api: Api::namespaced(client.clone(), &place.namespace),
            of_cluster: format!("{}={}", names::CLUSTER, place.cluster),
        }
    }

    /// Starts a watch.
    pub(crate) fn events(&self) -> Events<Lease> {
        let changed_only = Config::default().labels(&format!("{},!{}", self.of_cluster, names::RENEWAL));
        let leases = self.clone();
        events(&self.api, changed_only)
            .then(move |event| leases.clone().into_unfiltered_events(event))
            .flat_map(stream::iter)
            .boxed()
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
