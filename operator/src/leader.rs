//! One of several replicas works: the one that holds the Lease.
//!
//! Safety does not rest on it, every write is a compare-and-swap or an apply; it keeps replicas from working against
//! each other. [`Namespaces`] does the same for operators that were installed side by side.

mod claim;
mod legacy_operator;
mod namespaces;

use std::time::Duration;

use k8s_openapi::api::coordination::v1::{Lease, LeaseSpec};
use k8s_openapi::apimachinery::pkg::apis::meta::v1::{MicroTime, ObjectMeta};
use k8s_openapi::jiff::Timestamp;
use kube::api::PostParams;
use kube::{Api, ResourceExt as _};
use milena_crds::names;
use tokio::sync::watch;
use tokio::time::{Instant, MissedTickBehavior, interval, sleep, sleep_until, timeout};

use crate::api::{Scope, within};
use crate::clock::note_api_server_time;
use crate::context::Context;
use crate::error::Error;
use crate::logging;
use crate::metrics::Metrics;
use claim::{Claim, Seen};

pub use namespaces::Namespaces;

/// Label on the Lease of an operator that watches all namespaces.
const WATCHES_ALL: &str = "milena.dev/watches-all-namespaces";

/// A Lease that was not renewed for so long is free. A broker's lasts a second longer: a node that is lost may have both,
/// and the next holder, which has watched brokers all along, is to work by then.
const DURATION: Duration = Duration::from_secs(2);
/// How often it is renewed, or looked at.
const PERIOD: Duration = Duration::from_millis(500);
/// A replica that has not seen for so long that it holds the Lease stops working, well before another begins.
const DEADLINE: Duration = Duration::from_millis(1500);

/// A candidate for the Lease.
pub struct Candidate {
    api: Api<Lease>,
    name: String,
    identity: String,
    watches_all: bool,
    /// Whether this replica holds the Lease, each time that the API server says so.
    findings: watch::Sender<bool>,
    /// The Lease as it was last written by this process.
    held: Option<Lease>,
    seen: Option<Seen>,
    /// The highest resourceVersion of the Lease.
    version: u64,
    /// A lower one came after it: etcd was restored.
    restored: bool,
    /// What the Lease said of log levels when it was read last.
    log_levels: Option<String>,
}

impl Candidate {
    /// Will run for the operator's Lease, and tell `leader` whether this replica is to work.
    pub fn new(context: &Context, identity: String, leader: watch::Sender<bool>) -> Self {
        let (namespace, name) = context.lease.clone();
        let (findings, found) = watch::channel(false);
        tokio::spawn(follow_findings(found, leader, identity.clone(), context.metrics.clone()));
        Self {
            api: Api::namespaced(context.client.clone(), &namespace),
            name,
            identity,
            watches_all: context.scope == Scope::All,
            findings,
            held: None,
            seen: None,
            version: 0,
            restored: false,
            log_levels: None,
        }
    }

    /// Runs for the Lease, and renews it, until `stop`; then gives it back, so that another need not wait. Ends before that
    /// only where the API server has gone back in time.
    pub async fn run(mut self, mut stop: watch::Receiver<bool>) {
        let mut ticks = interval(PERIOD);
        ticks.set_missed_tick_behavior(MissedTickBehavior::Delay);
        loop {
            let free_at = self.seen.as_ref().map(|seen| Instant::from_std(seen.free_at(DURATION)));
            let now = Instant::now();
            tokio::select! {
                _ = ticks.tick() => {}
                () = sleep_until(free_at.unwrap_or(now)), if free_at.is_some_and(|at| at > now) => {}
                () = stopped(&mut stop, Duration::ZERO) => break,
            }
            tokio::select! {
                () = self.round() => {}
                // A write that hangs is not waited for.
                () = stopped(&mut stop, PERIOD) => break,
            }
            if self.restored {
                tracing::error!(
                    "the API server shows an older version of the operator's Lease than before: etcd was restored from a \
                     backup"
                );
                self.findings.send_replace(false);
                return;
            }
        }
        self.release().await;
    }

    /// One attempt to hold the Lease, for as long as the API server answers at all.
    async fn round(&mut self) {
        let reads = self.read_meanwhile();
        let held = tokio::select! {
            held = self.attempt() => held,
            error = reads => Err(error),
        };
        match held {
            Ok(holds) => {
                self.findings.send_replace(holds);
            }
            Err(error) => {
                tracing::warn!(%error, "the operator's Lease could not be renewed");
                self.held = None;
            }
        }
    }

    /// Reads the Lease while an attempt takes long, until that fails. Admission webhooks hold up writes alone, those of other replicas
    /// as well: the holder works on for as long as it reads its own name.
    fn read_meanwhile(&self) -> impl Future<Output = Error> + use<> {
        let (api, name, identity) = (self.api.clone(), self.name.clone(), self.identity.clone());
        let (findings, known) = (self.findings.clone(), self.version);
        async move {
            sleep(PERIOD / 2).await;
            loop {
                let lease = match timeout(DURATION, api.get_opt(&name)).await {
                    Ok(Ok(lease)) => lease,
                    Ok(Err(error)) => return error.into(),
                    Err(_) => return Error::Silent,
                };
                let lease = lease.filter(|lease| version(lease).is_none_or(|version| version >= known));
                let holder = lease.and_then(|lease| lease.spec?.holder_identity);
                findings.send_replace(holder.as_ref() == Some(&identity));
                sleep(PERIOD).await;
            }
        }
    }

    /// Whether this replica holds the Lease now.
    async fn attempt(&mut self) -> Result<bool, Error> {
        if let Some(held) = self.held.take() {
            match self.replace(held, false).await {
                Ok(()) => return Ok(true),
                Err(Error::Conflict | Error::NotFound) => {}
                Err(error) => return Err(error),
            }
        }
        let Some(lease) = within(self.api.get_opt(&self.name)).await? else { return self.create().await };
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
        let Some(new_holder) = new_holder else { return Ok(false) };
        match self.replace(lease, new_holder).await {
            Ok(()) => Ok(true),
            Err(Error::Conflict | Error::NotFound) => Ok(false),
            Err(error) => Err(error),
        }
    }

    async fn create(&mut self) -> Result<bool, Error> {
        let metadata = ObjectMeta { name: Some(self.name.clone()), ..ObjectMeta::default() };
        let lease = self.renewed(Lease { metadata, spec: None }, true);
        match within(self.api.create(&PostParams::default(), &lease)).await {
            Ok(lease) if self.is_behind(&lease) => Ok(false),
            Ok(lease) => {
                self.held = Some(lease);
                Ok(true)
            }
            Err(Error::Conflict) => Ok(false),
            Err(error) => Err(error),
        }
    }

    /// Writes the Lease over the version that was read: the resourceVersion is the test.
    async fn replace(&mut self, lease: Lease, new_holder: bool) -> Result<(), Error> {
        let lease = self.renewed(lease, new_holder);
        let lease = within(self.api.replace(&self.name, &PostParams::default(), &lease)).await?;
        self.is_behind(&lease);
        note_api_server_time(&lease.metadata);
        self.held = Some(lease);
        Ok(())
    }

    /// Whether the Lease is of an older version than one that was seen. Versions of one API server rise: what is behind is
    /// of a restored backup, and watches know nothing of that.
    fn is_behind(&mut self, lease: &Lease) -> bool {
        let version = version(lease);
        self.restored |= version.is_some_and(|version| version < self.version);
        self.version = version.unwrap_or(self.version);
        self.restored
    }

    fn renewed(&self, lease: Lease, new_holder: bool) -> Lease {
        let mut lease = held_by(&self.identity, lease, DURATION, new_holder);
        match self.watches_all {
            true => lease.labels_mut().insert(WATCHES_ALL.to_owned(), true.to_string()),
            false => lease.labels_mut().remove(WATCHES_ALL),
        };
        lease
    }

    /// Stops working, then gives the Lease back.
    async fn release(mut self) {
        self.findings.send_replace(false);
        let Some(mut lease) = self.held.take() else { return };
        let Some(spec) = lease.spec.as_mut() else { return };
        spec.holder_identity = None;
        spec.lease_duration_seconds = Some(1);
        let parameters = PostParams::default();
        let released = self.api.replace(&self.name, &parameters, &lease);
        if let Ok(Err(error)) = timeout(DURATION, released).await {
            tracing::warn!(%error, "the operator's Lease could not be given back");
        }
    }
}

/// Ends so long after the operator is asked to stop.
async fn stopped(stop: &mut watch::Receiver<bool>, after: Duration) {
    // Where the sender is gone, that is the end too.
    let _ = stop.wait_for(|stop| *stop).await;
    sleep(after).await;
}

/// Lets this replica work while it is found, again and again, to hold the Lease.
async fn follow_findings(
    mut findings: watch::Receiver<bool>,
    leader: watch::Sender<bool>,
    identity: String,
    metrics: Metrics,
) {
    loop {
        let found = timeout(DEADLINE, findings.changed()).await;
        let leads = matches!(found, Ok(Ok(()))) && *findings.borrow_and_update();
        if leader.send_if_modified(|led| std::mem::replace(led, leads) != leads) {
            metrics.leader.set(i64::from(leads));
            let what = if leads {
                "this replica works: it holds the Lease"
            } else {
                "this replica waits: it does not hold the Lease"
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

/// The Lease as its holder writes it now.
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
