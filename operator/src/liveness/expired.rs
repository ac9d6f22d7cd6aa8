//! An expired Lease is confirmed before an election rests on it: the watch may lag, or the API server may have been the one
//! that was away.

use std::collections::BTreeSet;
use std::time::Duration;

use k8s_openapi::api::coordination::v1::Lease;
use kube::Api;
use milena_crds::names;
use tokio::time::timeout;

use super::overdue::ask_broker;
use super::{Gone, Liveness, ProbeOutcome, Process, probe};

/// How long the API server may take to show one Lease.
const LEASE_READ_TIMEOUT: Duration = Duration::from_secs(1);

impl Liveness {
    /// Confirms Leases that have expired since. `false`: the API server does not answer now, and no election could be
    /// written anyway.
    pub async fn confirm_expired_leases(&mut self) -> bool {
        let now = self.clock.now();
        let (expired, is_suspicious) = {
            let state = self.handle.state();
            (state.brokers.expired(now), state.brokers.is_suspicious(now))
        };
        let standing: BTreeSet<Gone> = expired.iter().map(|(id, process)| (*id, process.epoch)).collect();
        self.confirmed.retain(|gone| standing.contains(gone));
        let new = expired
            .into_iter()
            .filter(|(id, process)| is_suspicious || !self.confirmed.contains(&(*id, process.epoch)));
        let all = new.map(|(id, process)| self.confirm_expired_lease(id, process, is_suspicious));
        let confirmed: Vec<Option<Gone>> = futures::future::join_all(all).await;
        let is_answered = confirmed.iter().all(Option::is_some);
        self.confirmed.extend(confirmed.into_iter().flatten());
        is_answered
    }

    /// Reads one Lease past every cache. Where so many have expired together that the API server is the likelier culprit,
    /// the broker itself is tried.
    async fn confirm_expired_lease(&self, id: i32, process: Process, is_suspicious: bool) -> Option<Gone> {
        let (namespace, cluster) = &self.handle.name;
        let api: Api<Lease> = Api::namespaced(self.context.client.clone(), namespace);
        let lease = timeout(LEASE_READ_TIMEOUT, api.get_opt(&names::lease(cluster, id))).await.ok()?.ok()?;
        let is_renewed = lease.is_some_and(|lease| {
            self.handle.state().brokers.apply_lease(cluster, &lease, false, self.clock.now())
        });
        if is_suspicious && !is_renewed {
            let probed = match process.address() {
                Some(address) => probe(address).await,
                None => ProbeOutcome::Silence,
            };
            let mut state = self.handle.state();
            match probed {
                ProbeOutcome::Listens(_) => state.brokers.apply_answer(id, self.clock.now()),
                ProbeOutcome::Refused | ProbeOutcome::Silence => {
                    state.brokers.apply_end(id, process.epoch, self.clock.now());
                }
            }
        }
        let is_unasked = self.handle.state().brokers.has_expired_unasked(id, self.clock.now());
        if is_unasked {
            ask_broker(&self.handle, &self.context.identity, self.clock, id, &process).await;
        }
        Some((id, process.epoch))
    }
}
