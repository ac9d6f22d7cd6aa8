//! Probes brokers with overdue renewals, and confirms expired Leases.
//!
//! A broker is probed before its Lease expires, because a hanging admission webhook blocks all writes even
//! though brokers are healthy. Standby replicas probe too, so that they have full information when they become active.
//!
//! An expired Lease is confirmed before an election relies on it, because the watch may lag or the API server
//! may have been down.

use std::collections::BTreeSet;
use std::io;
use std::sync::Arc;
use std::time::Duration;

use futures::StreamExt as _;
use futures::stream::FuturesUnordered;
use k8s_openapi::api::coordination::v1::Lease;
use kube::Api;
use milena_crds::names;
use tokio::net::TcpStream;
use tokio::time::{sleep, timeout};

use super::{ExitedProcess, FailureDetector};
use crate::api::with_timeout;
use crate::brokers::Process;
use crate::clock::Clock;
use crate::identity::Identity;
use crate::state::Handle;

/// Timeout for probing a broker.
const PROBE_TIMEOUT: Duration = Duration::from_millis(1500);
/// Delay before the same broker is probed again.
const PROBE_INTERVAL: Duration = Duration::from_millis(250);
/// Maximum interval between checks for overdue Lease renewals. No Lease becomes overdue in less than this
/// time, so even a Lease that is created just after a check is noticed in time.
const LONGEST_WAIT: Duration = Duration::from_millis(1500);

/// Probes the brokers of one cluster whose Lease renewal is overdue, until the cluster is gone. This is a
/// separate task from leader elections, because that task is blocked while its writes to the API server hang.
pub(crate) async fn probe_overdue_brokers(handle: Arc<Handle>, identity: Identity, clock: Clock) {
    let (mut probed, mut probes) = (BTreeSet::new(), FuturesUnordered::new());
    let (handle, identity) = (&*handle, &identity);
    while !handle.is_closed() {
        let now = clock.now();
        let (overdue, vanished, next) = {
            let mut state = handle.state();
            (state.brokers.begin_probes(now), state.brokers.vanished(), state.brokers.next_overdue(now))
        };
        let overdue = overdue.into_iter().map(|broker| (broker, false));
        for ((broker, process), is_dead) in overdue.chain(vanished.into_iter().map(|broker| (broker, true))) {
            if probed.insert(broker) {
                probes.push(async move {
                    if is_dead {
                        probe_reachability(handle, identity, clock, broker, &process).await;
                    } else {
                        probe_broker(handle, identity, clock, broker, &process).await;
                    }
                    sleep(PROBE_INTERVAL).await;
                    broker
                });
            }
        }
        tokio::select! {
            () = sleep(next.map_or(LONGEST_WAIT, |next| next.saturating_sub(now))) => {}
            Some(broker) = probes.next() => {
                probed.remove(&broker);
            }
        }
    }
}

/// Probes one broker to decide whether Services should route to it. Returns whether it responded.
async fn probe_reachability(
    handle: &Handle,
    identity: &Identity,
    clock: Clock,
    broker: i32,
    process: &Process,
) -> bool {
    let begun = clock.now();
    let has_responded = responds(identity, broker, process).await;
    handle.state().brokers.apply_reachability(broker, has_responded, begun);
    handle.wake_pod_labels.notify_one();
    has_responded
}

/// Probes one broker, and also counts a response as a sign of life for elections.
async fn probe_broker(handle: &Handle, identity: &Identity, clock: Clock, broker: i32, process: &Process) {
    if probe_reachability(handle, identity, clock, broker, process).await
        && handle.state().brokers.apply_running(broker, process.epoch, clock.now())
    {
        handle.wake_partitions.notify_one();
    }
}

/// Returns whether a broker process responds in time.
async fn responds(identity: &Identity, broker: i32, process: &Process) -> bool {
    let result = timeout(PROBE_TIMEOUT, check_responds(identity, process))
        .await
        .unwrap_or_else(|late| Err(late.into()));
    result.inspect_err(|error| tracing::debug!(broker, %error, "liveness probe of a broker failed")).is_ok()
}

/// Checks that a broker process responds. Connecting is not enough, because the kernel accepts connections
/// for a frozen process, and the proxy of a service mesh accepts them for a lost pod.
///
/// The probe is a TLS handshake, because that works even if the broker does not know this operator's key. A
/// newly elected operator replica cannot publish its key while writes to the API server hang.
async fn check_responds(identity: &Identity, process: &Process) -> io::Result<()> {
    let (address, endpoint) = process.target().ok_or(io::ErrorKind::AddrNotAvailable)?;
    let stream = TcpStream::connect(address).await?;
    match identity.peer_key(stream).await? == endpoint.key {
        true => Ok(()),
        false => Err(io::Error::other("a different process responded at the broker's address")),
    }
}

impl FailureDetector {
    /// Reads each broker Lease that has newly expired in the cache from the API server, to confirm that it
    /// was not renewed. Returns false if the API server does not respond, in which case no election could be
    /// written anyway.
    pub(crate) async fn confirm_expired_leases(&mut self) -> bool {
        let now = self.clock.now();
        let (expired, is_suspicious) = {
            let state = self.handle.state();
            (state.brokers.expired(now), state.brokers.is_suspicious(now))
        };
        let still_expired: BTreeSet<ExitedProcess> =
            expired.iter().map(|(id, process)| (*id, process.epoch)).collect();
        self.confirmed.retain(|gone| still_expired.contains(gone));
        let new = expired
            .into_iter()
            .filter(|(id, process)| is_suspicious || !self.confirmed.contains(&(*id, process.epoch)));
        let all = new.map(|(id, process)| self.confirm_expired_lease(id, process, is_suspicious));
        let confirmed: Vec<Option<ExitedProcess>> = futures::future::join_all(all).await;
        let has_response = confirmed.iter().all(Option::is_some);
        self.is_confirmation_failing = !has_response;
        self.confirmed.extend(confirmed.into_iter().flatten());
        has_response
    }

    /// Reads a broker's Lease, bypassing the cache. `is_suspicious` means that several Leases expired
    /// together, which suggests an API server problem. The broker is then also probed directly.
    async fn confirm_expired_lease(
        &self,
        id: i32,
        process: Process,
        is_suspicious: bool,
    ) -> Option<ExitedProcess> {
        let (namespace, cluster) = &self.handle.name;
        let api: Api<Lease> = Api::namespaced(self.context.client.clone(), namespace);
        let lease = match with_timeout(api.get_opt(&names::lease(cluster, id))).await {
            Ok(lease) => lease,
            Err(error) => {
                if !self.is_confirmation_failing {
                    tracing::warn!(namespace, cluster, broker = id, %error, "cannot read an expired Lease; elections wait for the API server");
                }
                return None;
            }
        };
        // While the read of another Lease keeps failing, no ISR change is stored.
        if !self.is_confirmation_failing {
            self.handle.progress.send_replace(());
        }
        let is_renewed = lease.is_some_and(|lease| {
            self.handle.state().brokers.apply_lease_response(cluster, &lease, self.clock.now())
        });
        if is_suspicious && !is_renewed {
            if responds(&self.context.identity, id, &process).await {
                self.handle.state().brokers.apply_probe_response(id, self.clock.now());
            } else {
                self.handle.state().brokers.apply_exit(id, process.epoch, self.clock.now());
            }
        }
        let is_unprobed = self.handle.state().brokers.has_expired_unprobed(id, self.clock.now());
        if is_unprobed {
            probe_broker(&self.handle, &self.context.identity, self.clock, id, &process).await;
        }
        Some((id, process.epoch))
    }
}
