//! Leader election among the operator's replicas, with a Lease.
//!
//! Safety does not depend on it, because every write is a compare-and-swap or an apply. It only keeps
//! replicas from interfering with each other. [`NamespaceClaims`] does the same for separate installations of the
//! operator.

mod claim;
mod latency;
mod namespaces;

use std::sync::OnceLock;
use std::time::Duration;

use k8s_openapi::api::coordination::v1::{Lease, LeaseSpec};
use k8s_openapi::apimachinery::pkg::apis::meta::v1::{MicroTime, ObjectMeta};
use k8s_openapi::jiff::Timestamp;
use kube::api::PostParams;
use kube::{Api, ResourceExt as _};
use milena_crds::names;
use tokio::sync::watch;
use tokio::time::{Instant, MissedTickBehavior, interval, sleep, sleep_until, timeout};

use crate::api::{Scope, with_timeout};
use crate::clock::record_api_server_time;
use crate::context::Context;
use crate::error::Error;
use crate::logging;
use crate::metrics::Metrics;
use crate::upgrade_gate::UpgradeGate;
use claim::{Claim, ObservedLease};
use latency::Latency;

pub(crate) use namespaces::NamespaceClaims;

/// Label on the Lease of an operator that watches all namespaces.
const WATCHES_ALL: &str = "milena.dev/watches-all-namespaces";

/// Duration of the leader election Lease. It is one second shorter than a broker's Lease, because a failed
/// node may run both the active operator replica and a broker. Another replica is then already active when
/// the broker's Lease expires, and can elect new partition leaders immediately. The duration is
/// extended while the API server is slow, or replicas would keep taking the Lease from each other.
const DURATION: Duration = Duration::from_secs(2);
/// Interval between renewals or checks of the Lease.
const PERIOD: Duration = Duration::from_millis(500);
/// A leader that gets no response for this long steps down. It must outlast a slow response, or no replica would
/// lead while the API server is overloaded. A leader that was replaced sooner learns that from its next renewal.
const DEADLINE: Duration = Duration::from_secs(10);

/// Number of reads, one per [`PERIOD`], that must find the Lease unchanged before a replica leads despite a closed
/// [`UpgradeGate`]. They outlast a restart of the previous operator. Counting reads ignores an API server outage.
const READS_UNTIL_ABANDONED: u32 = 30;

/// An operator replica that competes for the leader election Lease.
pub(crate) struct Candidate {
    api: Api<Lease>,
    name: String,
    identity: String,
    watches_all: bool,
    /// Until this gate opens, the replica leaves the Lease to the previous operator.
    gate: watch::Receiver<UpgradeGate>,
    /// The Lease as it was last read while the gate was closed, and the number of reads that found it unchanged.
    unchanged: (Option<LeaseSpec>, u32),
    /// Whether this replica holds the Lease, sent after every response from the API server.
    holds_lease: watch::Sender<bool>,
    /// The Lease as this process last wrote it.
    held: Option<Lease>,
    seen: Option<ObservedLease>,
    latency: Latency,
    /// The highest resourceVersion of the Lease seen so far.
    version: u64,
    /// Whether the Lease's resourceVersion has gone backward, which means that etcd was restored.
    restored: bool,
    /// The last seen value of the Lease's log level annotation.
    log_levels: Option<String>,
}

impl Candidate {
    /// Creates a candidate that reports through `leader` whether this replica is the leader.
    pub(crate) fn new(
        context: &Context,
        identity: String,
        gate: watch::Receiver<UpgradeGate>,
        leader: watch::Sender<bool>,
    ) -> Self {
        let (namespace, name) = context.lease.clone();
        let (holds_lease, found) = watch::channel(false);
        tokio::spawn(track_leadership(found, leader, identity.clone(), context.metrics.clone()));
        Self {
            api: Api::namespaced(context.client.clone(), &namespace),
            name,
            identity,
            watches_all: context.scope == Scope::All,
            gate,
            unchanged: (None, 0),
            holds_lease,
            held: None,
            seen: None,
            latency: Latency::default(),
            version: 0,
            restored: false,
            log_levels: None,
        }
    }

    /// Acquires and renews the Lease until `stop`, then releases it so that another replica need not wait.
    /// Returns earlier only if etcd was restored.
    pub(crate) async fn run(mut self, mut stop: watch::Receiver<bool>) {
        let mut ticks = interval(PERIOD);
        ticks.set_missed_tick_behavior(MissedTickBehavior::Delay);
        loop {
            let free_at = self.seen.as_ref().map(|seen| Instant::from_std(seen.free_at(DURATION)));
            let now = Instant::now();
            tokio::select! {
                _ = ticks.tick() => {}
                Ok(()) = self.gate.changed() => {}
                () = sleep_until(free_at.unwrap_or(now)), if free_at.is_some_and(|at| at > now) => {}
                () = stopped(&mut stop, Duration::ZERO) => break,
            }
            tokio::select! {
                () = self.renew() => {}
                // If the operator is asked to stop during the renewal, wait for it only briefly, because the
                // Lease update may hang.
                () = stopped(&mut stop, PERIOD) => break,
            }
            if self.restored {
                tracing::error!(
                    "the resourceVersion of the operator's Lease went backward: etcd was restored from a \
                     backup"
                );
                self.holds_lease.send_replace(false);
                return;
            }
        }
        self.release().await;
    }

    /// Makes one attempt to acquire or renew the Lease. If the write is slow, keeps waiting for it as long as
    /// the API server still responds to reads of the Lease.
    async fn renew(&mut self) {
        let (began, first_response) = (Instant::now(), OnceLock::new());
        let reads = self.poll_during_write(&first_response);
        let held = tokio::select! {
            held = self.attempt() => held,
            error = reads => Err(error),
        };
        match held {
            Ok(holds) => {
                self.holds_lease.send_replace(holds);
                self.record_latency(first_response.get_or_init(Instant::now).duration_since(began));
            }
            Err(error) => {
                tracing::warn!(%error, "failed to acquire or renew the leader election Lease");
                self.held = None;
            }
        }
    }

    /// Records a response time, and logs when the API server becomes slow or recovers.
    fn record_latency(&mut self, took: Duration) {
        let was_fast = self.latency.allowance().is_zero();
        self.latency.record(took);
        match (was_fast, self.latency.allowance().is_zero()) {
            (true, false) => tracing::warn!(?took, "the API server is slow; failover will take longer"),
            (false, true) => tracing::info!("the API server is no longer slow"),
            _ => {}
        }
    }

    /// Reads the Lease repeatedly while a write to it is slow, and returns the error when a read fails.
    ///
    /// A hanging admission webhook blocks the writes of all operator replicas, but not their reads. This
    /// replica therefore stays the leader as long as the reads show that it still holds the Lease.
    fn poll_during_write<'a>(
        &self,
        first_response: &'a OnceLock<Instant>,
    ) -> impl Future<Output = Error> + use<'a> {
        let (api, name, identity) = (self.api.clone(), self.name.clone(), self.identity.clone());
        let (holds_lease, known, may_lead) = (self.holds_lease.clone(), self.version, self.may_lead());
        async move {
            sleep(PERIOD / 2).await;
            loop {
                let lease = match with_timeout(api.get_opt(&name)).await {
                    Ok(lease) => lease,
                    Err(error) => return error,
                };
                first_response.get_or_init(Instant::now);
                let lease = lease.filter(|lease| version(lease).is_none_or(|version| version >= known));
                let holder = lease.and_then(|lease| lease.spec?.holder_identity);
                holds_lease.send_replace(may_lead && holder.as_ref() == Some(&identity));
                sleep(PERIOD).await;
            }
        }
    }

    fn may_lead(&self) -> bool {
        *self.gate.borrow() == UpgradeGate::Open || self.unchanged.1 >= READS_UNTIL_ABANDONED
    }

    /// Counts a read of the Lease while the gate is closed. Without a previous operator, waiting would leave every
    /// cluster without elections, and nothing could upgrade the old brokers.
    fn count_read(&mut self, spec: Option<&LeaseSpec>) {
        let is_ours = spec.and_then(|spec| spec.holder_identity.as_ref()) == Some(&self.identity);
        if is_ours || !matches!(*self.gate.borrow(), UpgradeGate::Closed(_)) {
            return;
        }
        let reads = if self.unchanged.0.as_ref() == spec { self.unchanged.1.saturating_add(1) } else { 0 };
        self.unchanged = (spec.cloned(), reads);
        if reads == READS_UNTIL_ABANDONED {
            tracing::warn!("no other operator is running; leading although some brokers are too old");
        }
    }

    /// Acquires or renews the Lease. Returns whether this replica holds it.
    async fn attempt(&mut self) -> Result<bool, Error> {
        if let Some(held) = self.held.take() {
            match self.replace(held, false).await {
                Ok(()) => return Ok(true),
                Err(Error::Conflict | Error::NotFound) => {}
                Err(error) => return Err(error),
            }
        }
        let lease = with_timeout(self.api.get_opt(&self.name)).await?;
        self.count_read(lease.as_ref().and_then(|lease| lease.spec.as_ref()));
        let Some(lease) = lease else {
            return if self.may_lead() { self.create().await } else { Ok(false) };
        };
        if self.is_behind(&lease) {
            return Ok(false);
        }
        let log_levels = lease.metadata.annotations.as_ref().and_then(|all| all.get(names::LOG_LEVELS));
        if log_levels != self.log_levels.as_ref() {
            self.log_levels = log_levels.cloned();
            logging::follow_annotation(self.log_levels.as_deref());
        }
        let spec = lease.spec.clone().unwrap_or_default();
        let claim =
            claim::decide(&self.identity, &spec, self.seen.take(), Instant::now().into_std(), DURATION);
        let (new_holder, seen) = match claim {
            Claim::Wait(seen) => (None, Some(seen)),
            Claim::Renew => (Some(false), None),
            Claim::Take => (Some(true), None),
        };
        self.seen = seen;
        let Some(new_holder) = new_holder.filter(|_| self.may_lead()) else { return Ok(false) };
        match self.replace(lease, new_holder).await {
            Ok(()) => Ok(true),
            Err(Error::Conflict | Error::NotFound) => Ok(false),
            Err(error) => Err(error),
        }
    }

    async fn create(&mut self) -> Result<bool, Error> {
        let metadata = ObjectMeta { name: Some(self.name.clone()), ..ObjectMeta::default() };
        let lease = self.renewed(Lease { metadata, spec: None }, true);
        match with_timeout(self.api.create(&PostParams::default(), &lease)).await {
            Ok(lease) if self.is_behind(&lease) => Ok(false),
            Ok(lease) => {
                self.held = Some(lease);
                Ok(true)
            }
            Err(Error::Conflict) => Ok(false),
            Err(error) => Err(error),
        }
    }

    /// Updates the Lease, with its resourceVersion as a precondition.
    async fn replace(&mut self, lease: Lease, new_holder: bool) -> Result<(), Error> {
        let lease = self.renewed(lease, new_holder);
        let lease = with_timeout(self.api.replace(&self.name, &PostParams::default(), &lease)).await?;
        self.is_behind(&lease);
        record_api_server_time(&lease.metadata);
        self.held = Some(lease);
        Ok(())
    }

    /// Returns whether the Lease is older than a version seen before. Versions only increase, so an older
    /// version means that etcd was restored, which watches do not detect.
    fn is_behind(&mut self, lease: &Lease) -> bool {
        let version = version(lease);
        self.restored |= version.is_some_and(|version| version < self.version);
        self.version = version.unwrap_or(self.version);
        self.restored
    }

    fn renewed(&self, lease: Lease, new_holder: bool) -> Lease {
        let mut lease = held_by(&self.identity, lease, DURATION + self.latency.allowance(), new_holder);
        match self.watches_all {
            true => lease.labels_mut().insert(WATCHES_ALL.to_owned(), true.to_string()),
            false => lease.labels_mut().remove(WATCHES_ALL),
        };
        lease
    }

    /// Steps down, then releases the Lease.
    async fn release(mut self) {
        self.holds_lease.send_replace(false);
        let Some(mut lease) = self.held.take() else { return };
        let Some(spec) = lease.spec.as_mut() else { return };
        spec.holder_identity = None;
        spec.lease_duration_seconds = Some(1);
        let parameters = PostParams::default();
        let released = self.api.replace(&self.name, &parameters, &lease);
        if let Ok(Err(error)) = timeout(DURATION, released).await {
            tracing::warn!(%error, "failed to release the leader election Lease");
        }
    }
}

/// Completes once the delay `after` has passed since the operator was asked to stop.
async fn stopped(stop: &mut watch::Receiver<bool>, after: Duration) {
    // A dropped sender also means shutdown.
    let _ = stop.wait_for(|stop| *stop).await;
    sleep(after).await;
}

/// Keeps `leader` true as long as this replica regularly confirms that it holds the Lease.
async fn track_leadership(
    mut holds_lease: watch::Receiver<bool>,
    leader: watch::Sender<bool>,
    identity: String,
    metrics: Metrics,
) {
    loop {
        let found = timeout(DEADLINE, holds_lease.changed()).await;
        let leads = matches!(found, Ok(Ok(()))) && *holds_lease.borrow_and_update();
        if leader.send_if_modified(|led| std::mem::replace(led, leads) != leads) {
            metrics.leader.set(i64::from(leads));
            let what = if leads {
                "acquired the Lease; this replica is the leader"
            } else {
                "lost the Lease; this replica is on standby"
            };
            tracing::info!(identity, "{what}");
        }
        if matches!(found, Ok(Err(_))) {
            return;
        }
    }
}

fn version(lease: &Lease) -> Option<u64> {
    lease.metadata.resource_version.as_deref()?.parse().ok()
}

/// Returns the Lease with `holder` as its holder and a new renew time.
fn held_by(holder: &str, mut lease: Lease, duration: Duration, is_new: bool) -> Lease {
    let (old, now) = (lease.spec.take().unwrap_or_default(), MicroTime(Timestamp::now()));
    lease.metadata.managed_fields = None;
    lease.spec = Some(LeaseSpec {
        holder_identity: Some(holder.to_owned()),
        lease_duration_seconds: i32::try_from(duration.as_secs()).ok(),
        acquire_time: if is_new { Some(now.clone()) } else { old.acquire_time },
        renew_time: Some(now),
        lease_transitions: Some(old.lease_transitions.unwrap_or(0).saturating_add(i32::from(is_new))),
        ..LeaseSpec::default()
    });
    lease
}
